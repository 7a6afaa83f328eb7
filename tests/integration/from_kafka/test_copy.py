"""What `logmq migrate from-kafka` copies, and what it does about each change in Kafka between two runs."""

import asyncio
import json
import re
import subprocess
import sys
import time
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

import aiokafka
import confluent_kafka
import pytest
from bench.kafka import apache
from confluent_kafka import TopicPartition
from tests.integration.broker import BrokerProcess, environment, logmq
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.move import Move
from tests.integration.kafka.clients import CLIENTS
from tests.integration.kafka.message import Message
from tests.oracle.kafka import running_kafka
from tests.support.waiting import attempts, until

from logmq import Client
from logmq.broker.migration.from_kafka.selection import Selection
from logmq.errors import MigrationRefused
from logmq.records import frames

DAY_S = 86_400
COMPACTED_SOON = {
    "cleanup.policy": "compact",
    "segment.ms": "100",
    "min.cleanable.dirty.ratio": "0.01",
    "max.compaction.lag.ms": "100",
}


def compact_until_gone(source: Cluster, topic: str, key: bytes, left_count: int = 0) -> None:
    """Send other keys, which closes segments, until only so many records of this key are left."""
    fillers = count()
    for _ in attempts(pause_s=0.15):
        source.send(topic, [{"key": b"filler-%d" % next(fillers), "value": b"x"}])
        if sum(record[2] == key for record in source.contents(topic)[0].records) <= left_count:
            return


def notes_of(error: pytest.ExceptionInfo) -> str:
    return "\n".join(error.value.__notes__)


# -- what is copied ----------------------------------------------------------------------------------------------------


def test_every_record_keeps_its_offset_time_and_fields(source: Cluster, move: Move, name: str) -> None:
    now_ms = int(time.time() * 1000)
    source.create(name, 3)
    source.send(
        name,
        [
            {"key": b"", "value": b"", "timestamp": now_ms},
            {"key": None, "value": None, "timestamp": now_ms - 7_000_000},
            {"key": b"\xff", "value": b"\x00", "headers": [("a", None), ("a", b""), ("é", b"\xfe"), ("", b"1")]},
            {"value": Random(1).randbytes(2_000_000)},
        ],
    )
    source.send_numbers(name, range(40_000), partition=1)
    source.delete_records(name, 12_345, partition=1)
    source.create(f"{name}-stamped", settings={"message.timestamp.type": "LogAppendTime"})
    for number in range(3):
        source.send_numbers(f"{name}-stamped", [number, number])
    source.create(f"{name}-emptied")
    source.send_numbers(f"{name}-emptied", range(10))
    source.delete_records(f"{name}-emptied", 10)

    assert move.run(finish=True).record_counts[name] == 4 + 40_000 - 12_345

    move.check_copy()
    assert logmq("verify", f"--data-dir={move.data_dir}")[0] == 0


def test_aborted_records_never_arrive_and_leave_gaps(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.transact(name, [b"aborted"] * 3, commit=False)
    source.transact(name, [b"a", b"b"])
    move.run()
    source.transact(name, [b"aborted"], commit=False)
    move.run()
    source.transact(name, [b"c"])
    source.transact(name, [b"aborted"], commit=False)
    move.run(finish=True)

    move.check_copy()
    with move.copy() as copy:
        with Client(copy.address) as client:
            records = [(one.offset, one.value) for one in client.topic(name).read()]
        assert records == [(4, b"a"), (5, b"b"), (9, b"c")]
        copy.transact(name, [b"new"])
        assert copy.contents(name)[0].records[-1][0] == source.ends(name)[0]


def test_a_compacted_topic_keeps_its_gaps_and_tombstones_and_is_compacted_on(
    source: Cluster, move: Move, name: str
) -> None:
    source.create(name, settings=COMPACTED_SOON)
    source.send(name, [{"key": b"k%d" % (number % 3), "value": b"%d" % number} for number in range(300)])
    source.send(name, [{"key": b"k0", "value": None}])
    compact_until_gone(source, name, b"k0", left_count=1)
    move.run(finish=True)

    move.check_copy()
    with move.copy("--retention-check-interval-ms=100") as copy:
        assert copy.values(name)[:3] == [b"298", b"299", None]
        copy.send(name, [{"key": b"k1", "value": b"newer"}])
        compact_until_gone(copy, name, b"k1", left_count=1)


def test_groups_continue_at_their_next_record(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.transact(name, [b"a", b"b"])
    source.transact(name, [b"aborted"], commit=False)
    source.transact(name, [b"c"])
    source.commit(f"connect-{name}", name, {0: 1})
    source.commit(f"{name}-in-a-gap", name, {0: 2})
    move.run()
    source.commit(f"{name}-late", name, {0: 0})
    move.run(finish=True)

    with move.copy() as copy:
        assert copy.commits(f"connect-{name}") == {(name, 0): 1}
        assert copy.next_value(f"connect-{name}", name) == (1, b"b")
        assert copy.next_value(f"{name}-in-a-gap", name) == (5, b"c")
        assert copy.next_value(f"{name}-late", name) == (0, b"a")
        with copy.consumer(f"{name}-late") as consumer:
            assert consumer.committed([TopicPartition(name, 0)])[0].leader_epoch is None


def test_the_metadata_of_commits_is_copied_exactly(source: Cluster, move: Move, name: str) -> None:
    """confluent-kafka commits a NUL after each text. Texts without one, as from Java, it reads with stray bytes."""
    texts = ["é" * (size % 2) + "x" * size for size in range(60)]
    source.create(name, len(texts))
    with source.consumer(name) as consumer:
        offsets = [TopicPartition(name, index, 0, text) for index, text in enumerate(texts)]
        consumer.commit(offsets=offsets, asynchronous=False)

    async def commit_without_nul() -> None:
        offsets = {aiokafka.TopicPartition(name, index): (0, text) for index, text in enumerate(texts)}
        async with aiokafka.AIOKafkaConsumer(
            bootstrap_servers=source.address, group_id=f"{name}-java", enable_auto_commit=False
        ) as consumer:
            consumer.assign(list(offsets))
            await consumer.commit(offsets)

    asyncio.run(commit_without_nul())
    move.run(finish=True)

    data = (move.data_dir / "__consumer_offsets.log").read_bytes()
    rows = [json.loads(row) for row in frames.cut(data, *frames.walk(data))]
    stored = {(row["group"], row["partition"]): row.get("metadata", "") for row in rows}
    assert [stored[name, index] for index in range(len(texts))] == [f"{text}\0" for text in texts]
    assert [stored[f"{name}-java", index] for index in range(len(texts))] == texts


@pytest.mark.release
@pytest.mark.needs("java-jars")
def test_javas_consumer_continues_at_its_next_record(source: Cluster, move: Move, name: str) -> None:
    """It has committed in Kafka, with leader epochs, before a marker and an aborted transaction."""
    (java,) = [client for client in CLIENTS if client.name == "java"]
    source.create(name)
    source.transact(name, [b"a", b"b"])
    with java.start(source.port) as driver:
        driver.join(name, name)
        until(lambda: len(driver.received()) == 2)
        driver.leave()
    source.transact(name, [b"aborted"], commit=False)
    source.transact(name, [b"c", b"d"])
    move.run(finish=True)

    with move.copy() as copy, java.start(copy.port) as driver:
        copy.create("source")
        driver.transaction(name, [Message(b"e")])
        driver.join(name, name)
        until(lambda: len(driver.received()) >= 3)
        assert [(one.offset, one.value) for one in driver.received()] == [(5, b"c"), (6, b"d"), (8, b"e")]


def test_settings_keep_their_effect(source: Cluster, move: Move, name: str) -> None:
    """Inherited ones too, and whatever defaults the new broker has."""
    source.create(name)
    source.create(f"{name}-own", settings={"retention.ms": "-1", "compression.type": "gzip"})
    move.run()
    source.create(f"{name}-late", settings={"cleanup.policy": "compact", "min.compaction.lag.ms": "5000"})
    move.run(finish=True)

    kept = ["retention.ms", "retention.bytes", "max.message.bytes", "cleanup.policy", "compression.type"]
    kept += ["message.timestamp.type", "message.timestamp.after.max.ms", "min.compaction.lag.ms", "segment.ms"]
    with move.copy("--retention-ms=1h", "--message-timestamp-type=LogAppendTime") as copy:
        for topic in copy.topics():
            ours, theirs = copy.settings(topic), source.settings(topic)
            assert [ours[setting] for setting in kept] == [theirs[setting] for setting in kept]
        assert copy.settings(name)["retention.ms"] == str(3 * DAY_S * 1000)


def test_retention_counts_from_the_original_times(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.send(name, [{"value": b"old", "timestamp": int(time.time() - 2 * DAY_S) * 1000}])
    move.run()
    source.transact(name, [b"aborted"], commit=False)
    move.run(finish=True)

    with move.copy("--retention-check-interval-ms=100") as copy:
        assert copy.values(name) == [b"old"]
        assert logmq("topic", "alter", name, "--set=retention.ms=1d", f"--server={copy.address}")[0] == 0
        until(lambda: not copy.values(name))


def test_old_records_expire_without_waiting_for_the_newest(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    ages_s = [70 * 3600, 48 * 3600, 60]
    source.send(name, [{"value": b"%d" % age_s, "timestamp": int(time.time() - age_s) * 1000} for age_s in ages_s])
    move.run(finish=True)

    with move.copy("--retention-check-interval-ms=100") as copy:
        assert logmq("topic", "alter", name, "--set=retention.ms=60h", f"--server={copy.address}")[0] == 0
        until(lambda: copy.values(name) == [b"172800", b"60"])


# -- between two runs --------------------------------------------------------------------------------------------------


def test_a_later_run_copies_only_what_is_new(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.send_numbers(name, range(100))
    move.run()
    assert not move.run().record_counts
    source.send_numbers(name, range(5))
    source.grow(name, 3)
    source.send_numbers(name, range(2), partition=2)
    assert move.run(finish=True).record_counts == {name: 7}
    move.check_copy()


def test_records_that_kafka_has_deleted_are_deleted_in_the_copy(source: Cluster, move: Move, name: str) -> None:
    source.create(name, 2)
    source.send_numbers(name, range(10))
    source.send_numbers(name, range(10), partition=1)
    move.run()
    source.send_numbers(name, range(20))
    source.delete_records(name, 25)
    source.delete_records(name, 4, partition=1)

    assert move.run(finish=True).notes == [
        f"Kafka has deleted the offsets 10 to 24 of {name}/0 before they were copied"
    ]
    move.check_copy()


def test_the_last_report_has_the_notes_of_killed_and_refused_runs(source: Cluster, move: Move, name: str) -> None:
    def kill() -> None:
        raise InterruptedError

    for topic in (name, f"{name}-recreated"):
        source.create(topic)
        source.send_numbers(topic, range(10))
    move.run()
    source.send_numbers(name, range(20))
    source.delete_records(name, 25)
    with pytest.raises(InterruptedError):
        move.run(before_copy=kill)
    source.delete(f"{name}-recreated")
    source.create(f"{name}-recreated")
    with pytest.raises(MigrationRefused, match="still in use"):
        move.run(finish=True, after_copy=lambda: source.send_numbers(name, [1]))

    assert move.run(finish=True).notes == [
        f"Kafka has deleted the offsets 10 to 24 of {name}/0 before they were copied",
        f"topic {name}-recreated was copied anew, because it was recreated in Kafka",
    ]


@pytest.mark.parametrize("start", [60, 100])
def test_kafka_deletes_records_during_a_run(source: Cluster, move: Move, name: str, start: int) -> None:
    source.create(name)
    source.send_numbers(name, range(100))
    notes = move.run(finish=True, before_copy=lambda: source.delete_records(name, start)).notes
    assert notes == [f"Kafka has deleted the offsets 0 to {start - 1} of {name}/0 while they were copied"]
    move.check_copy()


@pytest.mark.parametrize("count", [3, 10, 30])
def test_a_recreated_topic_is_copied_anew(source: Cluster, move: Move, name: str, count: int) -> None:
    source.create(name)
    source.send_numbers(name, range(10))
    move.run()
    source.delete(name)
    source.create(name)
    source.send_numbers(name, range(100, 100 + count))

    assert move.run(finish=True).notes == [f"topic {name} was copied anew, because it was recreated in Kafka"]
    move.check_copy()


@pytest.mark.parametrize("copied_count", [0, 10])
def test_a_topic_that_is_recreated_during_a_run_is_an_error(
    source: Cluster, move: Move, name: str, copied_count: int
) -> None:
    """With earlier records in the copy, the last of them gives it away. Otherwise the topic's id does."""

    def recreate() -> None:
        source.delete(name)
        source.create(name)
        source.send_numbers(name, range(100, 130))

    source.create(name)
    source.send_numbers(name, range(copied_count))
    move.run()
    source.send_numbers(name, range(10))
    with pytest.raises(MigrationRefused, match="another record at offset 9" if copied_count else "recreated"):
        move.run(finish=True, force=True, before_copy=recreate)
    move.run(finish=True)
    move.check_copy()


def test_a_topic_leaves_the_copy_if_it_is_deleted_or_excluded(source: Cluster, move: Move, name: str) -> None:
    for topic in (name, f"{name}-deleted", f"{name}-unwanted"):
        source.create(topic)
    move.run()
    source.delete(f"{name}-deleted")

    move.topics = Selection([name])
    with pytest.raises(MigrationRefused, match=f"--exclude-topic {name}-unwanted"):
        move.run()
    move.topics = Selection([name], ["*-unwanted"])
    assert len(move.run(finish=True).notes) == 2
    move.check_copy()


@pytest.mark.parametrize("when", ["between runs", "during a run"])
def test_a_dropped_tombstone_does_not_leave_its_key_in_the_copy(
    source: Cluster, move: Move, name: str, when: str
) -> None:
    source.create(name, settings={**COMPACTED_SOON, "delete.retention.ms": "500"})
    source.send(name, [{"key": b"gone", "value": b"secret"}])
    move.run()

    def delete_key() -> None:
        source.send(name, [{"key": b"gone", "value": None}])
        compact_until_gone(source, name, b"gone")

    delete_key()
    if when == "during a run":  # which begins in time, by its clock, but ends too late
        with pytest.raises(MigrationRefused) as refusal:
            move.run(finish=True, before_copy=lambda: move.clock.advance(1))
        assert "may lack tombstones" in notes_of(refusal)
    move.clock.advance(1)

    assert "copied anew" in move.run(finish=True).notes[0]
    move.check_copy()


def test_a_compacted_topic_is_not_copied_anew_without_need(source: Cluster, move: Move, name: str) -> None:
    """Not while it is idle, nor in time, nor after a slow run during which Kafka has removed nothing."""
    source.create(name, settings={"cleanup.policy": "compact"})
    source.send(name, [{"key": b"a", "value": b"1"}])
    assert not move.run(before_copy=lambda: move.clock.advance(2 * DAY_S)).notes
    assert not move.run().notes
    move.clock.advance(DAY_S - 1)
    source.send(name, [{"key": b"b", "value": b"2"}])
    assert move.run().record_counts == {name: 1}


def test_a_last_record_that_kafka_has_compacted_is_no_lost_tail(source: Cluster, move: Move, name: str) -> None:
    source.create(name, settings=COMPACTED_SOON)
    source.send(name, [{"key": b"a", "value": b"1"}])
    move.run()
    source.send(name, [{"key": b"a", "value": b"2"}])
    compact_until_gone(source, name, b"a", left_count=1)
    assert not move.run().notes


# -- the last run ------------------------------------------------------------------------------------------------------


def test_an_open_transaction_is_reported_and_prevents_the_finish(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.send_numbers(name, range(2))
    with source.transaction(name, [b"open"]):
        assert f"{name}/0 has an open transaction, so its offsets 2 to 2 are not copied" in move.run().notes[0]
        with pytest.raises(MigrationRefused) as refusal:
            move.run(finish=True)
        assert "open transaction" in notes_of(refusal)
    move.run(finish=True)
    move.check_copy()


def test_the_finish_is_refused_while_kafka_is_in_use(source: Cluster, move: Move, name: str) -> None:
    def objections(**steps) -> str:
        with pytest.raises(MigrationRefused, match="still in use") as refusal:
            move.run(finish=True, **steps)
        return notes_of(refusal).strip()

    source.create(name)
    source.send_numbers(name, range(5))
    written = f"topic {name} is still being written to; if you need no copy of it, add --exclude-topic {name}"
    assert objections(after_copy=lambda: source.send_numbers(name, [5])) == written
    assert objections(after_copy=lambda: source.create(f"{name}2")) == f"topic {name}2 has just been created"
    assert "still committing" in objections(after_copy=lambda: source.commit(name, name, {0: 1}))
    with source.consumer(name) as consumer:
        consumer.subscribe([name])
        until(lambda: consumer.poll(0.1))
        assert objections() == f"group {name} still has members"
        with pytest.raises(AssertionError, match="needs --finish"):
            BrokerProcess(move.data_dir)

        assert move.run(finish=True, force=True).notes == [
            f"finished by force, although group {name} still has members"
        ]
    move.check_copy()


def test_the_finish_is_refused_if_a_group_would_lose_records_that_kafka_still_has(
    source: Cluster, move: Move, name: str
) -> None:
    old = {"value": b"imported", "timestamp": int(time.time() - 30 * DAY_S) * 1000}
    source.create(name)
    source.send(name, [{"value": b"new"}, old, old, {"value": b"new"}])
    source.commit(name, name, {0: 1})
    with pytest.raises(MigrationRefused, match="would delete unread records") as refusal:
        move.run(finish=True)
    assert f"group {name} has not read {name}/0 from offset 1 on" in notes_of(refusal)

    source.commit(name, name, {0: 3})
    assert not move.run(finish=True).notes


def test_an_offset_beyond_the_end_moves_to_the_end(source: Cluster, move: Move, name: str) -> None:
    source.create(name)
    source.send_numbers(name, range(5))
    with source.transaction(name, [b"open"]):
        source.commit(name, name, {0: 6})
        assert "the group goes on at that end" in move.run(finish=True, force=True).notes[-1]
    with move.copy() as copy:
        assert copy.commits(name) == {(name, 0): 5}


# -- the command -------------------------------------------------------------------------------------------------------


def test_a_look_writes_nothing_and_names_what_is_not_kept(source: Cluster, move: Move, name: str) -> None:
    source.create(name, 2, {"min.insync.replicas": "1"})
    source.send(name, [{"value": Random(number).randbytes(1000)} for number in range(3000)])
    source.create(f"{name}-a")
    source.create(f"{name}-A")
    source.create(f"{name}-other")
    source.commit(name, name, {0: 1000})
    groups_before = {group.group_id for group in source.admin.list_consumer_groups().result().valid}

    code, output = move.command("--dry-run", "--exclude-topic=*-other")

    assert code == 0, output
    assert not move.data_dir.exists()
    assert {group.group_id for group in source.admin.list_consumer_groups().result().valid} <= groups_before
    size = int(re.search(rf"^{name} +2 +delete +3d +3000 +(\d+)$", output, re.MULTILINE)[1])
    assert 3_000_000 < size < 3_100_000
    assert re.search(rf"^{name} +1 +2000$", output, re.MULTILINE)
    assert re.search(rf"topics that were not chosen: .*{name}-other", output)
    assert f"min.insync.replicas=1, which makes no difference in LogMQ, of: {name}" in output
    assert f"topics {name}-A and {name}-a differ only in case" in output


def test_a_look_reads_no_records_of_a_kafka_that_has_never_had_a_consumer(
    kafka_version: str | None, tmp_path: Path
) -> None:
    """Kafka would create its topic for committed offsets."""
    if kafka_version is None:
        pytest.skip("LogMQ has that topic from its start")
    with running_kafka(tmp_path, kafka_version) as port:
        source = Cluster(port)
        source.create("orders")
        source.send_numbers("orders", range(10))
        code, output = Move(source, "orders", tmp_path / "copy").command("--dry-run")
        assert set(source.admin.list_topics(timeout=60).topics) == {"orders"}
    assert (code, "no records were read" in output) == (0, True), output


def test_a_share_group_is_named_as_not_copied(
    source: Cluster, move: Move, name: str, kafka_version: str | None
) -> None:
    if kafka_version == apache.VERSION_3 or not hasattr(confluent_kafka, "ShareConsumer"):
        pytest.skip("there are no share groups")
    source.create(name)
    with closing(confluent_kafka.ShareConsumer({"bootstrap.servers": source.address, "group.id": name})) as consumer:
        consumer.subscribe([name])
        for _ in attempts(pause_s=0):
            consumer.poll(0.5)
            if re.search(rf"^- share groups.*: .*{name}", move.command("--dry-run")[1], re.MULTILINE):
                break


def test_killed_runs_end_in_a_whole_copy(source: Cluster, move: Move, name: str) -> None:
    """Each run is killed as soon as the copy has grown."""
    rng = Random(2)
    source.create(name, 4)
    source.send(name, [{"value": rng.randbytes(1000), "partition": number % 4} for number in range(60_000)])
    source.commit(name, name, {0: 7, 3: 9})

    flags = ["--finish", f"--group={name}"]  # the share group of another test would count as running

    def size() -> int:
        return sum(path.stat().st_size for path in move.data_dir.glob(f"{name}*.log"))

    for _ in range(3):
        before = size()
        command = [sys.executable, "-m", "logmq", *move.arguments(*flags)]
        with subprocess.Popen(command, env=environment(None), stdout=subprocess.DEVNULL) as process:
            until(lambda before=before: size() > before or before > 60_000_000, pause_s=0.002)
            process.kill()

    code, output = move.command(*flags)
    assert code == 0, output
    assert "logmq schema import" in output
    move.check_copy()
    with move.copy() as copy:
        assert copy.commits(name) == source.commits(name)
    code, output = move.command("--finish")
    assert code == 1
    assert f"the target holds topics already ({name}). A finished copy looks like this" in output
