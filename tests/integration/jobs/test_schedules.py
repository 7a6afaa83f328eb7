"""Schedules on a single broker, through the Python API, HTTP and the command line."""

import json
import logging
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from zoneinfo import ZoneInfo

import httpx2
import pytest
from tests.integration import broker as processes
from tests.integration.users_stage import PASSWORD, Stage, directory_with_root, stage  # noqa: F401 - fixtures
from tests.support.waiting import until

import logmq
from logmq.broker.tables import table
from logmq.errors import Unavailable
from logmq.limits import SCHEDULE_CLOCK_CHECK_S
from logmq.testing import Broker
from logmq.wire.acl import parse_rule

HOUR_S = 3600
HOURLY = {"every_ms": HOUR_S * 1000, "value": "x"}


@pytest.fixture
def broker(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Broker]:
    with Broker(tmp_path / "data", **getattr(request, "param", {})) as broker:
        yield broker


@pytest.fixture
def http(broker: Broker) -> Iterator[httpx2.Client]:
    with httpx2.Client(base_url=f"http://{broker.address}", trust_env=False, verify=False) as client:
        yield client


def tick_times(topic: logmq.Topic[Any]) -> list[int]:
    return [int(dict(one.raw_headers)["logmq-schedule-time"]) for one in topic.read()]


def next_ms(schedule: logmq.ScheduleInfo) -> int:
    return round(schedule.next_tick.timestamp() * 1000)


def test_a_tick_is_a_job_with_its_key_headers_and_scheduled_time(broker: Broker) -> None:
    broker.create_topic("reports", 4)
    reports = broker.topic("reports", type=dict)
    options = {"cron": "0 3 * * *", "timezone": "Asia/Tokyo", "key": "k", "headers": {"a": b"\xff"}}
    schedule = reports.schedule("nightly", {"kind": "sales"}, **options)
    assert (next_ms(schedule) // 1000 % 86_400, schedule.last_tick, schedule.problem) == (18 * HOUR_S, None, None)
    broker.queue("g", reports).create()
    broker.move_time(timedelta(days=1))
    assert broker.queue("g", reports).info().ready == 1
    (message,) = reports.read()
    added = {"logmq-schedule": b"nightly", "logmq-schedule-time": b"%d" % next_ms(schedule)}
    assert (message.value, message.key, dict(message.raw_headers)) == ({"kind": "sales"}, "k", {"a": b"\xff", **added})
    assert message.partition == reports.send({}, key="k").partition
    assert reports.schedules()[0].last_tick == schedule.next_tick


def test_a_tick_goes_to_the_partition_of_its_key(broker: Broker) -> None:
    """The name stays the same, so only the key can have spread the ticks."""
    broker.create_topic("t", partitions=8)
    topic = broker.topic("t")
    for key in "abcdef":
        topic.schedule("s", b"x", key=key, every=HOUR_S)
        broker.move_time(HOUR_S)
    partitions = {tick.key: tick.partition for tick in topic.read()}
    assert len(set(partitions.values())) > 1
    assert partitions == {key: topic.send(b"x", key=key).partition for key in partitions}


def test_setting_a_schedule_again_neither_moves_nor_repeats_a_tick(broker: Broker) -> None:
    topic = broker.topic("t")
    first = topic.schedule("s", b"old", every=HOUR_S)
    broker.move_time(HOUR_S / 2)
    assert topic.schedule("s", b"old", every=timedelta(hours=1)) == first
    assert topic.schedule("s", b"new", every=HOUR_S) == first
    broker.move_time(HOUR_S / 2)
    assert next_ms(topic.schedule("s", b"new", every=HOUR_S)) == next_ms(first) + HOUR_S * 1000
    topic.schedule("s", b"slower", every=3 * HOUR_S)
    broker.move_time(2 * HOUR_S)
    assert [one.value for one in topic.read()] == [b"new"]


def test_missed_ticks_become_one_message_and_restarts_repeat_none(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The table is also replaced by snapshots meanwhile."""
    monkeypatch.setattr(table, "OFFSETS_LOG_SIZE_MIN", 100)
    first_ms = next_ms(broker.topic("t").schedule("s", b"x", every=HOUR_S))
    for _ in range(30):
        broker.move_time(HOUR_S)
    broker.restart()
    broker.move_time(10.5 * HOUR_S)
    broker.restart()
    broker.move_time(HOUR_S)
    assert tick_times(broker.topic("t")) == [first_ms + n * HOUR_S * 1000 for n in (*range(30), 39, 40)]


def test_a_restarted_broker_sends_ticks_without_any_client(broker: Broker) -> None:
    broker.topic("t").schedule("s", b"x", every=HOUR_S)
    broker.restart()
    broker.move_time(HOUR_S)
    assert broker._thread().started.broker.records.bounds(("t", 0)).high_watermark == 1


def test_a_clock_that_is_set_back_is_reported_and_repeats_no_tick(broker: Broker) -> None:
    topic = broker.topic("t")
    topic.schedule("s", b"x", every=HOUR_S)
    broker.move_time(HOUR_S)
    now_ms = broker._clock.now_ms
    broker._clock.now_ms = lambda: now_ms() - 2 * HOUR_S * 1000
    broker.move_time(HOUR_S)
    assert "clock was set back" in topic.schedules()[0].problem
    broker.move_time(2 * HOUR_S)
    first_ms, second_ms = tick_times(topic)
    assert (second_ms - first_ms, topic.schedules()[0].problem) == (HOUR_S * 1000, None)


def test_a_new_timing_repeats_no_tick_after_the_clock_was_set_back(broker: Broker) -> None:
    broker.move_time((HOUR_S / 2 - time.time()) % HOUR_S)  # to half past, so that no hour ends by itself meanwhile
    topic = broker.topic("t")
    first_ms = next_ms(topic.schedule("s", b"x", cron="0 * * * *"))
    broker.move_time(HOUR_S)
    now_ms = broker._clock.now_ms
    broker._clock.now_ms = lambda: now_ms() - 2 * HOUR_S * 1000
    changed = topic.schedule("s", b"x", cron="0 */1 * * *")
    assert next_ms(changed) == first_ms + HOUR_S * 1000 and "clock was set back" in changed.problem
    broker.move_time(2 * HOUR_S)
    assert tick_times(topic) == [first_ms]


@pytest.mark.parametrize("timing", [{"cron": "0 0 29 2 *"}, {"every": 5 * HOUR_S}])
def test_a_new_timing_keeps_an_overdue_tick(broker: Broker, timing: dict[str, Any]) -> None:
    topic = broker.topic("t")
    first_ms = next_ms(topic.schedule("s", b"x", every=HOUR_S))
    broker.alter_topic("t", settings={"cleanup.policy": "compact"})  # which refuses a tick without a key
    broker.move_time(HOUR_S)
    topic.schedule("s", b"x", key="k", **timing)
    broker.move_time(2)
    assert tick_times(topic) == [first_ms]


def test_a_clock_that_is_set_forward_is_noticed(broker: Broker) -> None:
    topic, now_ms = broker.topic("t"), broker._clock.now_ms
    first_ms = next_ms(topic.schedule("s", b"x", every=HOUR_S))
    broker._clock.now_ms = lambda: now_ms() + 3 * HOUR_S * 1000
    broker._loop.move(SCHEDULE_CLOCK_CHECK_S)  # unlike move_time, this leaves the tick to the timer
    until(lambda: tick_times(topic) == [first_ms + 2 * HOUR_S * 1000])


def test_a_tick_that_cannot_be_stored_is_reported_and_sent_later(broker: Broker) -> None:
    topic = broker.topic("t")
    first_ms = next_ms(topic.schedule("s", b"x" * 2000, every=HOUR_S))
    broker.fill()
    broker.move_time(HOUR_S)
    assert "full" in topic.schedules()[0].problem
    broker.fill(False)
    broker.move_time(2)
    assert (tick_times(topic), topic.schedules()[0].problem) == ([first_ms], None)
    broker.alter_topic("t", settings={"max.message.bytes": 1024})
    broker.move_time(HOUR_S)
    assert "1024" in topic.schedules()[0].problem and len(tick_times(topic)) == 1


@pytest.mark.parametrize("stored_count", [0, 1])
def test_a_tick_in_the_outbox_is_stored_once_by_the_next_leader(broker: Broker, stored_count: int) -> None:
    """The broker acts as in a cluster, and stops before the append, or after it without having seen its result."""
    first_ms = next_ms(broker.topic("t").schedule("s", b"x", every=HOUR_S))
    core = broker._thread().started.broker
    records = core.records

    async def append(appends: Any) -> list[Unavailable]:
        if stored_count:
            await records.append(appends)
        return [Unavailable("no answer")]

    sender = core.schedules.coordinators.of(0)
    sender._logs = SimpleNamespace(alone=False, topics=core.topics, records=SimpleNamespace(append=append))
    broker.move_time(HOUR_S)
    until(lambda: "no answer" in (broker.topic("t").schedules()[0].problem or ""))
    assert len(tick_times(broker.topic("t"))) == stored_count
    broker.restart()
    broker.move_time(HOUR_S)
    until(lambda: len(tick_times(broker.topic("t"))) >= 2)
    assert tick_times(broker.topic("t")) == [first_ms, first_ms + HOUR_S * 1000]


def test_ticks_that_do_not_fit_one_batch_are_all_sent(broker: Broker, http: httpx2.Client) -> None:
    broker.create_topic("t", 2, {"max.message.bytes": 1024})
    names = [f"s{number:02}" for number in range(20)]
    for name in names:
        broker.topic("t").schedule(name, b"x" * 400, every=HOUR_S)
    broker.move_time(HOUR_S)
    assert sorted(one.headers["logmq-schedule"] for one in broker.topic("t").read()) == names
    first = http.get("/schedules?limit=15").json()
    rest = http.get("/schedules", params={"after": first["next"]}).json()
    assert ([one["name"] for one in first["schedules"] + rest["schedules"]], rest["next"]) == (names, None)
    lines = {'logmq_schedules{topic="t"} 20', 'logmq_schedule_ticks_total{topic="t"} 20'}
    assert lines | {'logmq_schedule_problems{topic="t"} 0'} <= set(http.get("/metrics").text.splitlines())


def test_schedules_are_deleted_by_name_or_with_their_topic(broker: Broker) -> None:
    topic = broker.topic("t")
    with pytest.raises(logmq.UnknownSchedule):
        topic.delete_schedule("a")
    for name in "ab":
        topic.schedule(name, b"x", every=HOUR_S)
    topic.delete_schedule("a")
    broker.move_time(HOUR_S)
    assert [one.headers["logmq-schedule"] for one in topic.read()] == ["b"]
    broker.delete_topic("t")
    broker.create_topic("t")
    broker.move_time(HOUR_S)
    assert (topic.schedules(), list(topic.read())) == ([], [])


def test_a_schedule_that_outlives_its_topic_does_not_write_to_the_next_one(broker: Broker) -> None:
    """That happens if the broker crashes while it deletes the topic."""
    topic, running = broker.topic("t"), broker._thread()
    topic.schedule("s", b"x", every=HOUR_S)
    running.call(running.started.broker.topics.drop("t"))
    broker.create_topic("t")
    broker.move_time(HOUR_S)
    assert "topic was deleted" in topic.schedules()[0].problem and not tick_times(topic)
    first_ms = next_ms(topic.schedule("s", b"x", every=HOUR_S))
    broker.move_time(HOUR_S)
    assert tick_times(topic) == [first_ms]


@pytest.mark.parametrize("broker", [{"schedules_max": 2}], indirect=True)
def test_invalid_schedules_are_refused(broker: Broker, http: httpx2.Client) -> None:
    topic = broker.topic("t")
    for name, options in [("a/b", {"every": 1}), ("s", {"every": 0.5}), ("s", {"cron": "0 25 * * *"}), ("s", {})]:
        with pytest.raises(logmq.InvalidSchedule):
            topic.schedule(name, b"x", **options)
    with pytest.raises(TypeError):
        topic.schedule("s", {}, every=1)
    assert broker.topics() == []

    http.post("/topics", json={"name": "plain", "format": "plain"})
    broker.create_topic("table", settings={"cleanup.policy": "compact"})
    for path, body, code in [
        ("plain/schedules/s", {}, "INVALID_SCHEDULE"),
        ("table/schedules/s", {}, "KEY_MISSING"),
        ("__consumer_offsets/schedules/s", {}, "INTERNAL_TOPIC"),
        ("t/schedules/s", {"headers": {"logmq-schedule-time": "1"}}, "INVALID_SCHEDULE"),
        ("t/schedules/s", {"headers": {"logmq-job-delay": "soon"}}, "INVALID_JOB_HEADER"),
        ("t/schedules/s", {"value": "x" * 70_000}, "MESSAGE_TOO_LARGE"),
        ("t/schedules/s", {"value": "x" * 10_000}, "TOO_MANY_SCHEDULES"),
        ("t/schedules/s", {"is_task": True}, "INVALID_SCHEDULE"),
        ("t/schedules/a", {}, None),
        ("t/schedules/b", {}, None),
        ("t/schedules/c", {}, "TOO_MANY_SCHEDULES"),
        ("t/schedules/b", {"value": "replaced"}, None),
    ]:
        assert http.put(f"/topics/{path}", json=HOURLY | body).json().get("code") == code, (path, code)


@pytest.mark.parametrize(
    ("body", "code", "words"),
    [
        (HOURLY | {"value": "x" * 70_000}, "MESSAGE_TOO_LARGE", "but a schedule allows at most 65536"),
        (HOURLY | {"headers": {"logmq-job-dedup-id": "a"}}, "INVALID_SCHEDULE", "as duplicates"),
        (HOURLY | {"headers": {"logmq-job-delay": "soon"}}, "INVALID_JOB_HEADER", "soon"),
        (HOURLY | {"every_ms": 367 * 86_400_000}, "INVALID_SCHEDULE", "at most 366 days"),
        ({"every_ms": 1000}, "INVALID_INPUT", "value"),
    ],
)
def test_an_invalid_schedule_is_explained_and_creates_no_topic(
    broker: Broker, http: httpx2.Client, body: dict[str, Any], code: str, words: str
) -> None:
    response = http.put("/topics/t/schedules/s", json=body)
    assert (response.json().get("code"), broker.topics()) == (code, [])
    assert words in response.text and "max.message.bytes" not in response.text


def test_a_null_value_is_a_tombstone(broker: Broker, http: httpx2.Client) -> None:
    http.put("/topics/t/schedules/a", json=HOURLY | {"value": None}).raise_for_status()
    broker.topic("t").schedule("b", None, every=HOUR_S)
    broker.move_time(HOUR_S)
    assert [one.value for one in broker.topic("t").read()] == [None, None]


def test_an_interval_out_of_range_is_explained(broker: Broker) -> None:
    for every, words in [(-1, "at least 1 second, not -1 seconds$"), (timedelta(days=367), "at most 366 days$")]:
        with pytest.raises(logmq.InvalidSchedule, match=words):
            broker.topic("t").schedule("s", b"x", every=every)


def test_a_time_zone_can_be_an_object(broker: Broker) -> None:
    topic = broker.topic("t")
    for zone, name in [(ZoneInfo("Asia/Tokyo"), "Asia/Tokyo"), (UTC, "UTC")]:
        assert topic.schedule("s", b"x", cron="0 3 * * *", timezone=zone).timezone == name
    with pytest.raises(TypeError, match="ZoneInfo"):
        topic.schedule("s", b"x", cron="0 3 * * *", timezone=9)


async def test_the_async_client_has_the_same_calls(broker: Broker) -> None:
    async with logmq.AsyncClient(broker.address) as log:
        topic = log.topic("t", type=str)
        schedule = await topic.schedule("s", "x", every=HOUR_S)
        assert await topic.schedules() == [schedule] and schedule.every == timedelta(hours=1)
        await topic.delete_schedule("s")
        assert await topic.schedules() == []


def test_a_schedule_can_have_a_priority(broker: Broker, http: httpx2.Client) -> None:
    topic = broker.topic("t")
    topic.send(b"backlog")
    topic.schedule("a", b"python", every=HOUR_S, priority=1)
    http.put("/topics/t/schedules/b", json={**HOURLY, "value": "http", "priority": 2}).raise_for_status()
    processes.logmq("schedule", "set", "t", "c", "cli", "--every=1h", "--priority=3", "--server", broker.address)
    broker.move_time(HOUR_S)
    assert [job.value for job in topic.jobs(group="g", timeout=0)] == [b"cli", b"http", b"python", b"backlog"]
    assert http.put("/topics/t/schedules/b", json={**HOURLY, "priority": 101}).status_code == 400


def test_the_command_line_sets_lists_and_deletes_schedules(broker: Broker) -> None:
    def run(*arguments: str) -> tuple[int, str]:
        return processes.logmq("schedule", *arguments, "--server", broker.address)

    assert run("set", "t", "s", "hello", "--every", "1h", "--key", "k", "--header", "a=b")[0] == 0
    broker.move_time(HOUR_S)
    assert [(one.value, one.key, one.headers["a"]) for one in broker.topic("t").read()] == [(b"hello", "k", "b")]
    assert "every 1h" in run("list", "t")[1]
    assert [one["name"] for one in json.loads(run("list", "--format", "json")[1])] == ["s"]
    assert run("delete", "t", "s")[0] == 0
    code, words = run("delete", "t", "s")
    assert code != 0 and "has no schedule 's'" in words
    assert run("list", "t")[0] == 0
    code, words = run("list", "typo")
    assert code != 0 and "there is no topic 'typo'" in words


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--topic=t"]])
def test_a_restored_backup_continues_its_schedules(broker: Broker, tmp_path: Path, options: list[str]) -> None:
    first_ms = next_ms(broker.topic("t").schedule("s", b"x", every=HOUR_S))
    broker.move_time(HOUR_S)
    url = f"file://{tmp_path / 'backup'}"
    for command in (
        ["backup", "--to", url, "--server", broker.address],
        ["restore", "--from", url, f"--data-dir={tmp_path}/new", *options],
    ):
        code, words = processes.logmq(*command)
        assert code == 0, words
    with Broker(tmp_path / "new") as restored:
        restored.move_time(2 * HOUR_S)
        assert tick_times(restored.topic("t")) == [first_ms, first_ms + HOUR_S * 1000]


def test_the_cron_library_is_loaded_with_the_first_expression() -> None:
    program = """if True:
        import sys, logmq
        with logmq.Broker() as broker:
            broker.topic("t").send(b"x")
            assert "logmq.broker.schedules.scheduler" not in sys.modules
            broker.topic("t").schedule("s", b"x", every=60)
            assert "cronsim" not in sys.modules
    """
    subprocess.run([sys.executable, "-c", program], check=True)


# -- with access rules -------------------------------------------------------------------------------------------------


def test_ticks_are_written_with_the_current_rights_of_the_owner(
    stage: Stage,  # noqa: F811
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "logmq.audit")
    stage.log.create_topic("t")
    stage.log.topic("secret").schedule("s", b"x", every=HOUR_S)
    topic, path = stage.log.topic("t"), "/topics/t/schedules/s"
    assert stage.call("PUT", path, "ada", json=HOURLY).status_code == 403
    stage.allow("write topic:t")
    assert stage.call("PUT", path, "ada", json=HOURLY).json()["owner"] == "User:ada"
    assert [one["topic"] for one in stage.call("GET", "/schedules", "ada").json()["schedules"]] == ["t"]
    audited = [(one.outcome, one.target) for one in caplog.records if one.msg == "schedule.set"]
    assert audited == [("done", "secret/s"), ("refused", "t/s"), ("done", "t/s")]

    stage.admin.remove_acl(parse_rule("allow User:ada write topic:t"))
    assert "may no longer write" in topic.schedules()[0].problem
    assert stage.call("DELETE", path, "ada").status_code == 403
    stage.broker.move_time(HOUR_S)
    stage.broker.move_time(2)
    assert stage.values("t") == []
    stage.allow("describe cluster")
    (problem,) = stage.call("GET", "/broker", "ada").json()["problems"]
    assert problem.startswith("schedules of topic t cannot send their ticks: its owner may no longer write")
    stage.allow("write topic:t")
    stage.broker.move_time(2)
    assert stage.values("t") == [b"x"]
    assert stage.call("GET", "/broker", "ada").json()["problems"] == []

    stage.admin.drop_user("ada")
    stage.broker.move_time(HOUR_S)
    assert stage.values("t") == [b"x"] and "ada" in topic.schedules()[0].problem
    topic.schedule("s", b"x", every=HOUR_S)  # the new owner gets the overdue tick
    stage.broker.move_time(0)
    assert stage.values("t") == [b"x", b"x"]


def test_messages_are_listed_on_request_to_those_who_may_read_them(stage: Stage) -> None:  # noqa: F811
    for name in ("open", "secret"):
        stage.log.topic(name).schedule("s", b"\xff", key="k", priority=5, every=HOUR_S)
    stage.allow("read topic:open")
    stage.allow("describe topic:secret")

    def messages(path: str) -> list[Any]:
        return [one.get("message") for one in stage.call("GET", path, "ada").json()["schedules"]]

    message = {"key": "k", "value": {"base64": "/w=="}, "headers": [{"name": "logmq-job-priority", "value": "5"}]}
    assert messages("/schedules?messages=true") == [message, None]
    assert messages("/schedules") == [None, None]


def test_one_user_cannot_use_up_the_shared_size_limit(stage: Stage) -> None:  # noqa: F811
    stage.log.create_topic("t")
    stage.allow("write topic:t")
    large = HOURLY | {"value": "x" * 64_000}
    with httpx2.Client(base_url=stage.http.base_url, trust_env=False, auth=("ada", PASSWORD)) as ada:
        answers = [ada.put(f"/topics/t/schedules/s{number}", json=large).json() for number in range(13)]
    assert [one.get("code") for one in answers] == [None] * 12 + ["TOO_MANY_SCHEDULES"]
    assert "1 MiB for the schedules of User:ada, who is not a superuser" in str(answers[-1])
    for number in range(13):
        stage.log.topic("t").schedule(f"root{number}", b"x" * 64_000, every=HOUR_S)


@pytest.mark.parametrize("stage", [{"schedules_per_owner_max": 1}], indirect=True)
def test_a_schedule_counts_against_the_limit_of_its_current_owner(stage: Stage) -> None:  # noqa: F811
    def set_as_ada(name: str, value: str = "x") -> int:
        return stage.call("PUT", f"/topics/t/schedules/{name}", "ada", json=HOURLY | {"value": value}).status_code

    topic = stage.log.topic("t")
    topic.schedule("roots", b"x", every=HOUR_S)
    stage.allow("write topic:t")
    assert [set_as_ada("a"), set_as_ada("b"), set_as_ada("roots"), set_as_ada("a", "new")] == [200, 409, 409, 200]
    topic.schedule("a", b"x", every=HOUR_S)
    assert set_as_ada("b") == 200
    topic.delete_schedule("b")
    assert set_as_ada("c") == 200


def test_ticks_are_charged_to_the_quota_of_the_owner(stage: Stage) -> None:  # noqa: F811
    stage.log.create_topic("t")
    stage.allow("write topic:t")
    stage.call("PUT", "/topics/t/schedules/s", "ada", json={"every_ms": HOUR_S * 1000, "value": "x" * 10_000})
    stage.call("PUT", "/quotas/users/ada", json={"produce": 1}).raise_for_status()
    for _ in range(2):
        stage.broker.move_time(HOUR_S)
    assert len(stage.values("t")) == 1 and "quota" in stage.log.topic("t").schedules()[0].problem
    stage.broker.move_time(2 * HOUR_S)
    assert len(stage.values("t")) == 2
