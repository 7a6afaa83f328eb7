"""A cluster is upgraded one broker after the other while its clients go on, as docs/running/clusters.md promises."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.integration.cluster import releases
from tests.integration.cluster.asking import PARTITIONS, answers, http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.commit_load import CommitLoad
from tests.integration.cluster.kafka_load import TOPIC, KafkaLoad
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.text_load import Writer
from tests.support.waiting import until

earlier = releases.earlier


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.needs("git-history")
@pytest.mark.parametrize(
    ("earlier", "has_older_format"),
    [
        (commit, commit in releases.EARLIER)
        for commit in (*releases.EARLIER, releases.WITHOUT_RESULTS, releases.WITHOUT_RECORDS)
    ],
    indirect=["earlier"],
    ids=lambda value: str(value)[:8],
)
def test_brokers_are_replaced_one_after_the_other(
    etcd: Etcd, tmp_path: Path, earlier: dict[str, str], has_older_format: bool
) -> None:
    """Nothing acknowledged is lost, doubled or out of order, also when a broker dies while there are two versions; and
    whichever is asked, brokers of both versions do it."""
    with Brokers(tmp_path, etcd.address, flags=("--checkpoint-interval-ms=3s",)) as brokers:
        for _ in range(3):
            brokers.start(variables=earlier)
        brokers.await_share(*brokers.running.values())
        with ExitStack() as stack:
            load = stack.enter_context(KafkaLoad(brokers.servers, interval_s=0.01))
            commits = stack.enter_context(CommitLoad(brokers.servers, TOPIC))
            writers = [stack.enter_context(Writer()) for _ in brokers.ports]
            for writer, broker in zip(writers, brokers.running.values(), strict=True):
                writer.broker = broker  # and its successors, which have the same port
            for port in brokers.ports:
                load.await_more(100)
                brokers.upgrade(port)
                brokers.await_share(*brokers.running.values())
                for asked in brokers.ports:
                    assert_all_do_what_one_is_asked(asked, brokers.ports, f"by-{asked}-after-{port}")
                assert_status_is_told(brokers, earlier)
                brokers.running[port].kill()
                load.await_more(100)
                brokers.revive()
                brokers.await_share(*brokers.running.values())
            for writer in writers:
                writer.await_count(20)
        load.audit()
        assert commits.errors == [] and commits.acknowledged > 50
        for writer in writers:
            writer.audit(brokers.running[brokers.ports[0]])
        if has_older_format:
            flags = [f"--cluster={brokers.cluster}", f"--objects={brokers.objects}", "--port=0"]
            code, words = run([sys.executable, "-m", "logmq", "serve", *flags], variables=earlier)
            assert code != 0 and "format 3" in words, "the earlier version can no longer join"


def assert_status_is_told(brokers: Brokers, earlier: dict[str, str]) -> None:
    """`logmq cluster status` of both versions knows all brokers, and a leader for each lane."""
    for variables in ({}, earlier):
        code, words = run(
            [sys.executable, "-m", "logmq", "cluster", "status", "--cluster", brokers.cluster], variables=variables
        )
        assert code == 0 and all(f"127.0.0.1:{port}" in words for port in brokers.ports), words


def assert_all_do_what_one_is_asked(asked: int, ports: Sequence[int], name: str) -> None:
    """One broker gets each kind of request that it has to forward; all others see what became of it."""
    assert answers(asked, [f"CREATE {name} {PARTITIONS}"])[0] == b"OK"
    for number, port in enumerate(ports):
        stored = answers(port, [f"PRODUCE {name}/{index} from-{number}" for index in range(PARTITIONS)])
        assert stored[:-1] == [b"OK %d" % (10 * number)] * PARTITIONS
    records = [{"value": "by-http", "partition": index} for index in range(PARTITIONS)]
    placed = http(asked, "POST", f"/topics/{name}/records", {"records": records})["offsets"]
    assert placed == [{"partition": index, "offset": 30} for index in range(PARTITIONS)]
    reads = [f"CONSUME {name}/{index} 0 9" for index in range(PARTITIONS)]
    (told,) = {tuple(answers(port, reads)) for port in ports}
    assert told.count(b"MESSAGE 20 6 from-2") == told.count(b"MESSAGE 30 7 by-http") == PARTITIONS
    an_hour_ago = int(time.time() * 1000) - 3_600_000
    for index in range(PARTITIONS):
        read = http(asked, "GET", f"/topics/{name}/records?partition={index}&offset=@{an_hour_ago}")
        assert [one["offset"] for one in read["records"]] == [0, 10, 20, 30]

    assert answers(asked, [f"ALTER {name} partitions={PARTITIONS + 1} retention.ms=7d"])[0] == b"OK"
    for port in ports:
        assert answers(port, [f"PRODUCE {name}/{PARTITIONS} x"])[0].startswith(b"OK ")
        until(lambda port=port: b"SETTING retention.ms 604800000 topic" in answers(port, [f"DESCRIBE {name}"]))

    groups = sorted(f"{name}-{number}" for number in range(12))
    assert answers(asked, [f"COMMIT {group} {name}/1 10" for group in groups])[:-1] == [b"OK"] * len(groups)
    for port in ports:
        told = answers(port, [f"GROUP {group}" for group in groups])
        assert told.count(f"OFFSET {name}/1 10 41 31".encode()) == len(groups)
        assert [one["group"] for one in http(port, "GET", f"/groups?search={name}")["groups"]] == groups
    for group in groups:
        http(asked, "POST", f"/groups/{group}/reset", {"topic": name, "to": "latest"})
    for port in ports:
        told = answers(port, [f"COMMITTED {group} {name}/1" for group in groups])
        assert told[:-1] == [b"OFFSET 41"] * len(groups)
    assert answers(asked, [f"FORGET {group}" for group in groups[1:]])[:-1] == [b"OK"] * (len(groups) - 1)

    assert answers(asked, [f"DROP {name}"])[0] == b"OK"
    for port in ports:
        until(lambda port=port: answers(port, [f"DESCRIBE {name}"])[0].startswith(b"ERR UNKNOWN_TOPIC"))
        assert answers(port, [f"GROUP {groups[0]}"])[0].startswith(b"ERR UNKNOWN_GROUP"), "it had no other offsets"
