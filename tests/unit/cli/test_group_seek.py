"""`logmq group seek` by time, on a real broker. New groups need `--force`, since other tests leave similar names."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq import Client
from logmq.cli.jobs.group_positions import prepare_for_handlers
from logmq.client.address import parse_address
from logmq.testing import Broker

ZONE = timezone(timedelta(hours=9))


@pytest.fixture
def http(logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx2.Client]:
    """A client of the broker that commands use. The local time is nine hours ahead of UTC."""
    with monkeypatch.context() as patch, httpx2.Client(base_url=f"http://{logmq_broker.address}") as client:
        patch.setenv("LOGMQ_SERVER", logmq_broker.address)
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield client
    time.tzset()


@pytest.fixture
def yesterday(http: httpx2.Client, logmq_topic: str) -> str:
    """Yesterday's date. Partition 0 has a message for each of its hours, and partition 1 only for the first three."""
    start = datetime.now(ZONE).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=1)
    records = [
        {"value": "x", "partition": partition, "timestamp_ms": int(start.timestamp() + hour * 3600) * 1000}
        for partition, count in enumerate([24, 3])
        for hour in range(count)
    ]
    http.patch(f"/topics/{logmq_topic}", json={"partitions": 2}).raise_for_status()
    http.post(f"/topics/{logmq_topic}/records", json={"records": records}).raise_for_status()
    return f"{start:%Y-%m-%d}"


def offsets(http: httpx2.Client, group: str) -> list[int]:
    return [each["offset"] for each in http.get(f"/groups/{group}/offsets").json()["offsets"]]


@pytest.mark.parametrize(
    ("position", "expected"),
    [
        ("yesterday 14:00", [14, 3]),
        ("Yesterday at 1:30", [2, 2]),
        ("yesterday 00:00", [0, 0]),
        ("today 0:00", [24, 3]),
        ("{}T14:00", [14, 3]),
        ("{} 14:00Z", [23, 3]),
        ("yesterday 14:00+08:00", [15, 3]),
        ("3d", [0, 0]),
        ("-2", [22, 1]),
    ],
)
def test_seek_finds_a_time_in_every_partition(
    http: httpx2.Client, logmq_topic: str, yesterday: str, position: str, expected: list[int]
) -> None:
    """The group need not exist. A time without a zone is local."""
    assert logmq("group", "seek", logmq_topic, logmq_topic, "--force", "--", position.format(yesterday)) == 0
    assert offsets(http, logmq_topic) == expected


def test_seek_replays_a_queue_and_says_how_it_read_the_time(
    http: httpx2.Client, logmq_topic: str, yesterday: str, capsys: pytest.CaptureFixture[str]
) -> None:
    queue = f"/groups/{logmq_topic}/queues/{logmq_topic}"
    http.put(queue).raise_for_status()
    assert logmq("group", "seek", logmq_topic, logmq_topic, "latest", "--force") == 0
    assert logmq("group", "seek", logmq_topic, logmq_topic, "yesterday 14:00") == 0

    assert f"seeking to {yesterday} 14:00:00 JST ({yesterday}T05:00:00Z)" in capsys.readouterr().err
    jobs = http.get(f"{queue}/jobs", params={"state": "ready"}).json()["jobs"]
    assert [job["id"] for job in jobs] == [f"0-{hour}" for hour in range(14, 24)]


@pytest.mark.usefixtures("yesterday")
def test_seek_refuses_a_time_in_the_future(http: httpx2.Client, logmq_topic: str) -> None:
    """It would skip every message."""
    assert logmq("group", "seek", logmq_topic, logmq_topic, "earliest", "--force") == 0
    assert logmq("group", "seek", logmq_topic, logmq_topic, (datetime.now(UTC) + timedelta(hours=1)).isoformat()) == 2
    assert offsets(http, logmq_topic) == [0, 0]


def test_a_handler_goes_on_where_a_consumer_has_stopped(http, logmq_broker, logmq_topic, capsys) -> None:
    """The consumer has committed nothing in partition 1. The handler also gets the repeated deduplication id."""
    old, new = f"{logmq_topic}-loop", f"{logmq_topic}-handler"
    handled = []
    with Client(logmq_broker.address) as mq:
        mq.alter_topic(logmq_topic, 2)
        topic = mq.topic(logmq_topic, int)
        for number in range(4):
            topic.send(number, key="k", partition=0, dedup_id="same")
        topic.send(9, key="other", partition=1)
        with topic.subscribe(old, auto_commit=False) as messages:
            second = next(one for one in messages if one.value == 1)
            messages.commit(second)
            assert logmq("group", "seek", new, logmq_topic, "--handler", "--from-group", old) == 2
            assert "has active members" in capsys.readouterr().err

        assert logmq("group", "seek", new, logmq_topic, "--handler", "--from-group", old) == 0
        assert f"has committed nothing in {logmq_topic}/1" in capsys.readouterr().err

        @topic.handler(group=new, name="handle")
        def handle(number: int) -> None:
            handled.append(number)

        mq.work(timeout=0, raise_errors=True)
    assert sorted(handled) == [2, 3, 9]


@pytest.mark.parametrize("first_call", ["whole", "interrupted"])
@pytest.mark.parametrize("failing", [None, 2])
def test_repeating_the_move_to_a_handler_runs_no_event_again(
    http, logmq_broker, logmq_topic, capsys, first_call, failing
) -> None:
    """If the handler's first event waits for a retry, the queue still begins at the old group's position."""
    old, new = f"{logmq_topic}-loop", f"{logmq_topic}-handler"
    move = ("group", "seek", new, logmq_topic, "--handler", "--from-group", old)
    handled = []
    with Client(logmq_broker.address) as mq:
        topic = mq.topic(logmq_topic, int)
        for number in range(5):
            topic.send(number, key=str(number))
        assert logmq("group", "seek", old, logmq_topic, "2", "--force") == 0
        if first_call == "interrupted":
            prepare_for_handlers(parse_address(logmq_broker.address), new, logmq_topic)
        assert logmq(*move) == 0

        @topic.handler(group=new, name="handle")
        def handle(number: int) -> None:
            if number == failing:
                raise ValueError(number)
            handled.append(number)

        mq.work(timeout=0)
        capsys.readouterr()
        assert logmq(*move) == 0
        assert "nothing was changed" in capsys.readouterr().err
        mq.work(timeout=0)
    assert sorted(handled) == [number for number in (2, 3, 4) if number != failing]


def test_a_group_of_consumers_is_not_changed_for_handlers(http, logmq_topic, capsys) -> None:
    group = f"{logmq_topic}-loop"
    assert logmq("group", "seek", group, logmq_topic, "earliest", "--force") == 0
    assert logmq("group", "seek", group, logmq_topic, "earliest", "--handler") == 2
    assert "choose another name, or delete the group" in capsys.readouterr().err
    assert all(one["source"] == "default" for one in http.get(f"/groups/{group}/settings").json()["settings"])


@pytest.mark.parametrize("words", [[], ["latest", "--from-group", "other"]])
def test_seek_needs_exactly_one_position(http, logmq_topic, words) -> None:
    assert logmq("group", "seek", "g", logmq_topic, *words) == 2
