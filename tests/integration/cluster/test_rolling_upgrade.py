"""A cluster is upgraded from the last release while its clients go on, as docs/running/clusters.md promises."""

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.compatibility.releases import last_release
from tests.compatibility.shop_processes import WORKER, running
from tests.integration.broker import run
from tests.integration.cluster.asking import PARTITIONS, answers, http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.commit_load import CommitLoad
from tests.integration.cluster.kafka_load import TOPIC, KafkaLoad
from tests.integration.cluster.on_postgresql import url_of
from tests.integration.output import Output
from tests.support.waiting import until

import logmq

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.needs("git-history")]

FLAGS = ("--checkpoint-interval-ms=3s", "--cluster-lease-ms=30s")


@pytest.fixture(
    params=[
        pytest.param("etcd", marks=pytest.mark.needs("etcd")),
        # In CI, test_way_back.py runs both releases on one database.
        pytest.param("postgresql", marks=[pytest.mark.needs("postgresql"), pytest.mark.release]),
    ]
)
def brokers(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Brokers]:
    """None of them is started yet."""
    if request.param == "etcd":
        brokers = Brokers(tmp_path, request.getfixturevalue("etcd").address, flags=FLAGS)
    else:
        brokers = Brokers(tmp_path, "", "none", flags=FLAGS)
        brokers.cluster = url_of(request.getfixturevalue("postgresql_directory"))
    with brokers:
        yield brokers


def test_an_application_goes_on_while_two_releases_share_a_cluster(brokers: Brokers, tmp_path_factory) -> None:
    """The short form of the next test. test_way_back.py and the simulations have the rise of the protocol number."""
    old = last_release(tmp_path_factory)
    brokers.await_share(*[brokers.start(variables=old) for _ in range(2)])
    shop = old | {"LOGMQ_SERVER": brokers.servers}

    with running(WORKER, shop) as (worker, _), running(("shop.py", "trade"), shop) as (application, trades):
        await_trades(trades, 1)
        brokers.upgrade(brokers.ports[0])
        brokers.await_share(*brokers.running.values())
        await_trades(trades, 6)
        application.stdin.close()
        assert application.wait(240) == 0
        assert worker.poll() is None

    assert_both_releases_work_together(brokers, old)
    for broker in brokers.running.values():
        assert "Traceback" not in broker.output.text


@pytest.mark.release
def test_brokers_of_the_last_release_are_replaced_one_after_the_other(brokers: Brokers, tmp_path_factory) -> None:
    """The last release's worker and application go on, and so do Kafka's clients. Nothing is lost or doubled, also
    when a broker dies while there are two releases."""
    old = last_release(tmp_path_factory)
    brokers.await_share(*[brokers.start(variables=old) for _ in range(3)])
    first, *others = brokers.ports
    shop = old | {"LOGMQ_SERVER": brokers.servers}

    with ExitStack() as stack:
        load = stack.enter_context(KafkaLoad(brokers.servers, interval_s=0.05))
        commits = stack.enter_context(CommitLoad(brokers.servers, TOPIC, pause_s=0.1))
        worker, _ = stack.enter_context(running(WORKER, shop))
        application, trades = stack.enter_context(running(("shop.py", "trade"), shop))

        def await_progress() -> None:
            brokers.await_share(*brokers.running.values())
            load.await_more(20)
            await_trades(trades, 5)

        await_progress()
        brokers.upgrade(first)
        await_progress()
        assert_both_releases_work_together(brokers, old)

        brokers.running[first].kill()
        await_trades(trades, 5)
        brokers.revive()
        await_progress()

        for port in others:
            brokers.upgrade(port)
            await_progress()
        until(lambda: all(map(accepts_todays_client, brokers.ports)), timeout_s=200)

        application.stdin.close()
        assert application.wait(240) == 0
        assert worker.poll() is None
    load.audit()
    assert commits.errors == [] and commits.acknowledged > 0
    for broker in brokers.running.values():
        assert "Traceback" not in broker.output.text

    code, words = command(old, "serve", f"--cluster={brokers.cluster}", f"--objects={brokers.objects}", "--port=0")
    assert code == 1 and "run the newer LogMQ" in words and "Traceback" not in words, words


def command(variables: dict[str, str], *arguments: str) -> tuple[int, str]:
    return run([sys.executable, "-m", "logmq", *arguments], variables=variables)


def await_trades(trades: Output, count: int) -> None:
    trades.wait_for(f"traded {trades.text.count('traded') + count}\n", 120)


def accepts_todays_client(port: int) -> bool:
    with logmq.Client(f"127.0.0.1:{port}", timeout=120) as mq:
        try:
            mq.topic("news").send(b"x")
        except logmq.ServerError as error:
            if error.code != "PROTOCOL_MISMATCH":
                raise
            return False
    return True


def assert_both_releases_work_together(brokers: Brokers, old: dict[str, str]) -> None:
    """The first broker is of today, and the others are of the last release."""
    for asked in brokers.ports:
        assert not accepts_todays_client(asked)
        assert_all_do_what_one_is_asked(asked, brokers.ports, f"by-{asked}")
        assert_jobs_are_found(asked)
        assert_states_are_exchanged(asked)
        for variables in ({}, old):
            code, words = command(variables, "cluster", "status", f"--server=127.0.0.1:{asked}")
            assert code == 0 and all(f"127.0.0.1:{port}" in words for port in brokers.ports), words

    last = brokers.ports[-1]
    http(last, "PUT", "/topics/orders/schedules/yearly", {"cron": "@yearly", "value": "0"})
    assert http(last, "POST", "/subjects/orders-value/versions", {"schema": '"int"'})["id"] == 1


def found_jobs(asked: int, query: str) -> list[dict]:
    """All pages of a search. On a busy machine, a page may use up its time before it has a job."""
    pages = [http(asked, "GET", f"/jobs?{query}")]
    while cursor := pages[-1].get("next"):
        pages.append(http(asked, "GET", f"/jobs?{query}&after={cursor}"))
    return [job for page in pages for job in page["jobs"]]


def assert_jobs_are_found(asked: int) -> None:
    """Of so many applications, each broker has the queues of some."""
    for group in (f"app-{asked}-{number}" for number in range(8)):
        topic = f"{group}.queue.default"
        http(asked, "POST", f"/topics/{topic}/records", {"records": [{"value": '{"task": "t"}'}]})
        http(asked, "PUT", f"/groups/{group}/queues/{topic}")
        assert len(found_jobs(asked, f"group={group}&state=ready")) == 1
        assert found_jobs(asked, f"group={group}&release=1") == []


def assert_states_are_exchanged(asked: int) -> None:
    """Every broker shows and changes the jobs of a queue, whichever broker coordinates that queue."""
    record = {"value": '{"task": "t"}', "headers": [{"name": "logmq-job-dedup-id", "value": "once"}]}
    for group in (f"states-{asked}-{number}" for number in range(8)):
        topic = f"{group}.queue.default"
        queue = f"/groups/{group}/queues/{topic}"
        http(asked, "POST", f"/topics/{topic}/records", {"records": [record, record]})
        (job,) = http(asked, "POST", f"{queue}/take?timeout_ms=30000")["jobs"]
        http(asked, "POST", f"{queue}/reject", {"receipts": [job["receipt"]]})

        assert http(asked, "GET", queue)["failed"] == 1
        assert [one["state"] for one in http(asked, "GET", f"{queue}/jobs?state=failed")["jobs"]] == ["failed"]
        assert sorted(one["state"] for one in found_jobs(asked, f"group={group}")) == ["duplicate", "failed"]
        assert http(asked, "POST", f"{queue}/jobs/cancel", {"states": ["failed"]}) == {"count": 1}


def assert_all_do_what_one_is_asked(asked: int, ports: Sequence[int], name: str) -> None:
    """One broker gets each kind of request that it has to forward; all others see what became of it."""
    assert answers(asked, [f"CREATE {name} {PARTITIONS}"])[0] == b"OK"
    for number, port in enumerate(ports):
        stored = answers(port, [f"PRODUCE {name}/{index} from-{number}" for index in range(PARTITIONS)])
        assert stored[:-1] == [b"OK %d" % (10 * number)] * PARTITIONS
    records = [{"value": "by-http", "partition": index} for index in range(PARTITIONS)]
    placed = http(asked, "POST", f"/topics/{name}/records", {"records": records})["offsets"]
    end = 10 * len(ports)  # each broker's message has taken ten bytes
    assert placed == [{"partition": index, "offset": end} for index in range(PARTITIONS)]
    reads = [f"CONSUME {name}/{index} 0 9" for index in range(PARTITIONS)]
    (told,) = {tuple(answers(port, reads)) for port in ports}
    last_by_text = b"MESSAGE %d 6 from-%d" % (end - 10, len(ports) - 1)
    assert told.count(last_by_text) == told.count(b"MESSAGE %d 7 by-http" % end) == PARTITIONS
    an_hour_ago = int(time.time() * 1000) - 3_600_000
    for index in range(PARTITIONS):
        read = http(asked, "GET", f"/topics/{name}/records?partition={index}&offset=@{an_hour_ago}")
        assert [one["offset"] for one in read["records"]] == list(range(0, end + 1, 10))

    assert answers(asked, [f"ALTER {name} partitions={PARTITIONS + 1} retention.ms=7d"])[0] == b"OK"
    for port in ports:
        assert answers(port, [f"PRODUCE {name}/{PARTITIONS} x"])[0].startswith(b"OK ")
        until(lambda port=port: b"SETTING retention.ms 604800000 topic" in answers(port, [f"DESCRIBE {name}"]))

    groups = sorted(f"{name}-{number}" for number in range(12))
    assert answers(asked, [f"COMMIT {group} {name}/1 10" for group in groups])[:-1] == [b"OK"] * len(groups)
    for port in ports:
        told = answers(port, [f"GROUP {group}" for group in groups])
        assert told.count(f"OFFSET {name}/1 10 {end + 11} {end + 1}".encode()) == len(groups)
        assert [one["group"] for one in http(port, "GET", f"/groups?search={name}")["groups"]] == groups
    for group in groups:
        http(asked, "POST", f"/groups/{group}/reset", {"topic": name, "to": "latest"})
    for port in ports:
        told = answers(port, [f"COMMITTED {group} {name}/1" for group in groups])
        assert told[:-1] == [b"OFFSET %d" % (end + 11)] * len(groups)
    assert answers(asked, [f"FORGET {group}" for group in groups[1:]])[:-1] == [b"OK"] * (len(groups) - 1)

    assert answers(asked, [f"DROP {name}"])[0] == b"OK"
    for port in ports:
        until(lambda port=port: answers(port, [f"DESCRIBE {name}"])[0].startswith(b"ERR UNKNOWN_TOPIC"))
        assert answers(port, [f"GROUP {groups[0]}"])[0].startswith(b"ERR UNKNOWN_GROUP"), "it had no other offsets"
