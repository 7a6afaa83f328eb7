"""Queues whose broker starts on files that are incomplete, or from different moments (G8 and G10)."""

import asyncio
from collections.abc import Mapping

import pytest
from tests.unit.broker.queues.rig import DEAD, GROUP, TOPIC, Job, Rig, SingleRig, on_both_engines, on_one_broker

from logmq.errors import JobFinished, LockLost, UnknownJob
from logmq.model import QUEUES_TOPIC, Format, TopicPartition
from logmq.storage.local.names import META, log_name
from logmq.wire.jobs import JobId, Outcome

PARTITION = TopicPartition(TOPIC, 0)
Files = Mapping[str, bytes]

both_formats = pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN], ids=["batch", "plain"])


def logs_alone(files: Files) -> dict[str, bytes]:
    return {name: data for name, data in files.items() if name.endswith(".log")}


def only(files: Files, start: str) -> dict[str, bytes]:
    return {name: data for name, data in files.items() if name.startswith(start)}


def without(files: Files, start: str) -> dict[str, bytes]:
    return {name: data for name, data in files.items() if not name.startswith(start)}


async def problems(rig: Rig) -> str:
    return "\n".join((await rig.report()).problems)


async def work(rig: Rig) -> list[bytes]:
    """Finish all ready jobs, and return their values without padding."""
    values = []
    while jobs := await rig.take(100):
        await rig.ack(*jobs)
        values += [job.value.rstrip() for job in jobs]
    return values


async def bury(rig: Rig, *values: bytes) -> list[Job]:
    await rig.send(*values)
    await rig.ack(*(jobs := await rig.take(9)), outcome=Outcome.REJECT)
    return jobs


async def recreate(rig: Rig, format: Format = Format.BATCH) -> None:
    await rig.broker.drop_topic(TOPIC)
    await rig.create(format=format)


# -- Meta is lost or older ---------------------------------------------------------------------------------------------


@on_one_broker
async def test_an_empty_dead_letter_topic_takes_letters_after_only_its_log_was_left(rig: SingleRig) -> None:
    """An empty file does not tell its format, so the first message decides."""
    await rig.create()
    await rig.create(DEAD)
    await rig.restart_on(logs_alone(await rig.files()))
    await rig.broker.topics.conversions.prepare_for_keys(TOPIC)
    await bury(rig, b"a")
    assert [letter.value for letter in await rig.read()] == [b"a"]


@both_formats
@on_one_broker
async def test_the_logs_alone_keep_every_job(rig: SingleRig, format: Format) -> None:
    """So does putting `meta.sqlite` back afterwards. The dead-letter topic keeps its letters for ever again."""
    await rig.create("other")
    await rig.create(format=format)
    await bury(rig, b"dead")
    await rig.send(b"done", b"running", b"ready")
    done, running = await rig.take(2)
    await rig.ack(done)
    files = await rig.files()
    await rig.restart_on(logs_alone(files))
    await asyncio.sleep(12)
    assert await rig.counts() == (1, 0, 1, 1)
    assert await problems(rig) == "meta.sqlite was lost or replaced; the queue continues with the topic's files"
    assert rig.broker.topics.get(DEAD).overrides["retention.ms"] is None
    await rig.ack(running)
    await rig.restart_on(without(await rig.files(), META) | only(files, META))
    await rig.broker.trim(PARTITION, done.id.offset)
    await rig.broker.queues.retry(GROUP, TOPIC, None)
    assert await work(rig) == [b"dead", b"ready"]
    await rig.restart()
    assert await problems(rig) == ""


@on_one_broker
async def test_a_kafka_group_skips_nothing_and_keeps_its_defaults(rig: SingleRig) -> None:
    await rig.create("other")
    await rig.create()
    await rig.take(is_kafka=True)
    await rig.send(b"a", b"b")
    await rig.restart_on(logs_alone(await rig.files()))
    assert await rig.values(is_kafka=True) == [b"a", b"b"]
    assert rig.broker.queue_registry.is_kafka_only(GROUP)


@pytest.mark.parametrize("meta", ["lost", "older"])
@on_one_broker
async def test_settings_come_back_from_the_queue(rig: SingleRig, meta: str) -> None:
    await rig.create()
    await rig.configure(share_delivery_count_limit=7)
    await rig.take()
    older = only(await rig.files(), META) if meta == "older" else {}
    await rig.configure(share_delivery_count_limit=2, queue_key_order=True)
    await rig.restart(crash=True)
    await rig.restart_on(without(await rig.files(), META) | older)
    assert rig.broker.groups.settings.own(GROUP) == {"share.delivery.count.limit": 2, "queue.key.order": True}
    assert "latest settings" in await problems(rig)


@on_one_broker
async def test_an_older_state_does_not_undo_settings(rig: SingleRig) -> None:
    await rig.create()
    await rig.take()
    older = only(await rig.files(), QUEUES_TOPIC)
    await rig.configure(share_delivery_count_limit=2)
    await rig.restart_on(logs_alone(without(files := await rig.files(), QUEUES_TOPIC) | older) | only(files, META))
    assert rig.broker.queues.settings_of(GROUP).attempts_max == 2


@on_one_broker
async def test_a_meta_from_before_the_topic_was_recreated_keeps_the_new_queue(rig: SingleRig) -> None:
    await rig.create()
    await rig.take()
    older = only(await rig.files(), META)
    await recreate(rig)
    await rig.send(b"done", b"ready")
    await rig.ack(*await rig.take())
    await rig.restart_on(without(await rig.files(), META) | older)
    await asyncio.sleep(2)
    assert await work(rig) == [b"ready"]


@both_formats
@pytest.mark.parametrize("count", [2, 4])
@pytest.mark.parametrize("has_meta", [True, False])
@on_one_broker
async def test_a_recreated_topic_inherits_no_progress(
    rig: SingleRig, format: Format, count: int, has_meta: bool
) -> None:
    """Even from a state that was copied before the deletion, whether the new topic is shorter or longer."""
    await rig.create(format=format)
    for value in (b"old0", b"old1", b"old2"):
        await rig.send(value)
        await work(rig)
    older = only(await rig.files(), QUEUES_TOPIC)
    await recreate(rig, format)
    values = [b"old0" if has_meta else b"new0", b"old1", b"old2", b"old3"][:count]
    await rig.send(*values)
    files = await rig.files()
    await rig.restart_on(logs_alone(without(files, QUEUES_TOPIC) | older) | only(files if has_meta else {}, META))
    assert await work(rig) == values


@on_one_broker
async def test_a_queue_waits_for_the_files_of_its_topic(rig: SingleRig) -> None:
    """Without Meta nothing says that the topic was deleted."""
    await rig.create()
    await rig.send(b"done", b"ready")
    await rig.ack(*await rig.take())
    files = logs_alone(await rig.files())
    await rig.restart_on(without(files, TOPIC))
    await rig.restart()
    await asyncio.sleep(12)
    assert "the topic's files are missing" in await problems(rig)
    assert len((await rig.broker.queues.reports_here())[0].problems) == 1  # as the metrics see it
    assert [problem.kind for problem in rig.broker.metrics.storage.problems.current()] == ["queue"]
    await rig.restart_on(await rig.files() | only(files, TOPIC))
    assert await work(rig) == [b"ready"]


@on_one_broker
async def test_a_missing_last_partition_is_read_again(rig: SingleRig) -> None:
    await rig.create(partitions=2)
    await rig.send(b"a")
    await rig.send(b"b", partition=1)
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.counts()
    files = logs_alone(await rig.files())
    await rig.restart_on(without(files, last := log_name(TopicPartition(TOPIC, 1), 0)))
    assert "partition 1 ends at offset 0" in await problems(rig)
    assert (await work(rig), await rig.take(wait_ms=1000)) == ([b"a"], [])
    await rig.restart_on(logs_alone(await rig.files()) | only(files, last))
    assert await work(rig) == [b"b"]


# -- a segment is missing ----------------------------------------------------------------------------------------------


async def fill_segments(rig: SingleRig, format: Format = Format.BATCH, **settings: str) -> list[int]:
    """Three segments with the messages a and b, c and d, e and f. Returns their base offsets."""
    await rig.create(format=format, segment_bytes="1048576", **settings)
    pairs = [(b"a", b"b"), (b"c", b"d"), (b"e", b"f")]
    return [await rig.send(*[value.ljust(300_000) for value in pair]) for pair in pairs]


@both_formats
@pytest.mark.parametrize("was_read", [False, True], ids=["unread", "read"])
@on_one_broker
async def test_the_jobs_of_a_missing_segment_run_when_it_is_back(
    rig: SingleRig, format: Format, was_read: bool
) -> None:
    """Meanwhile the others run, the problem is shown from the start, and retention waits."""
    bases = await fill_segments(rig, format)
    if was_read:
        await rig.broker.queues.open(GROUP, TOPIC)
        await rig.counts()
    files = await rig.files()
    await rig.restart_on(without(files, segment := log_name(PARTITION, bases[1])))
    await rig.broker.queues.open(GROUP, TOPIC)
    for expected in ([b"a", b"b", b"e", b"f"], []):
        assert f"missing or damaged from offset {bases[1]} to {bases[2]}" in await problems(rig)
        assert await work(rig) == expected
        await rig.broker.topics.alter(TOPIC, overrides={"retention.ms": "1s"})
        await rig.maintain(40)
        await rig.restart(crash=True)
    await rig.restart_on(await rig.files() | only(files, segment))
    assert await work(rig) == [b"c", b"d"]
    assert (await problems(rig), await rig.counts()) == ("", (0, 0, 0, 0))


@pytest.mark.parametrize("records", ["false", "true"])
@pytest.mark.parametrize("was_read", [False, True], ids=["unread", "read"])
@on_one_broker
async def test_cancelling_all_jobs_includes_those_of_a_missing_segment(
    rig: SingleRig, was_read: bool, records: str
) -> None:
    bases = await fill_segments(rig)
    await rig.configure(queue_job_records=records)
    if was_read:
        await rig.broker.queues.open(GROUP, TOPIC)
        await rig.counts()
    name = log_name(PARTITION, bases[1])
    files = await rig.files()
    await rig.restart_on(without(files, name))
    await work(rig)

    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, ["ready", "delayed", "waiting"]) == 2
    await rig.restart_on(await rig.files() | {name: files[name]})
    assert await work(rig) == []


@pytest.mark.parametrize("was_read", [False, True], ids=["unread", "read"])
@on_one_broker
async def test_deleting_the_records_gives_up_a_missing_segment(rig: SingleRig, was_read: bool) -> None:
    bases = await fill_segments(rig)
    if was_read:
        await rig.broker.queues.open(GROUP, TOPIC)
        await rig.counts()
    await rig.restart_on(without(await rig.files(), log_name(PARTITION, bases[1])))
    await work(rig)
    assert await rig.counts() == (2, 0, 0, 0)
    if not was_read:
        with pytest.raises(UnknownJob):
            await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 2)])
    await rig.broker.trim(PARTITION, bases[2])
    await asyncio.sleep(2)
    report = await rig.report()
    assert (report.ready, report.counters.lost, report.partitions[0].start_offset) == (0, 2, 6)
    assert "missing or damaged" not in await problems(rig)


@on_one_broker
async def test_jobs_run_when_damage_goes_away(rig: SingleRig) -> None:
    """Without a restart, and without losing an attempt. A failed job waits for its message before it is moved."""
    bases = await fill_segments(rig)
    *_, failing = jobs = await rig.take(3)
    await rig.ack(*jobs[:2])
    await rig.restart()
    rig.disk.flip(log_name(PARTITION, bases[1]), 1000, 0)
    await rig.ack(failing, outcome=Outcome.REJECT)
    assert (await work(rig), await rig.read()) == ([b"e", b"f"], [])
    assert "missing or damaged" in await problems(rig)
    rig.disk.flip(log_name(PARTITION, bases[1]), 1000, 0)
    assert [(job.value[:1], job.attempt) for job in await rig.take(wait_ms=40_000)] == [(b"d", 1)]
    assert ([letter.value[:1] for letter in await rig.read()], await problems(rig)) == ([b"c"], "")


@both_formats
@on_one_broker
async def test_messages_that_replace_finished_ones_are_not_skipped(rig: SingleRig, format: Format) -> None:
    """The newer log is put back after the older one has given its offsets to other messages."""
    await rig.create(format=format)
    await rig.send(b"both")
    await work(rig)
    older = await rig.files()
    await rig.send(b"lost")
    newer = logs_alone(only(await rig.files(), TOPIC))
    await rig.restart_on(older)
    await rig.send(b"next")
    assert await work(rig) == [b"next"]
    await rig.restart_on(logs_alone(files := await rig.files()) | only(files, META) | newer)
    assert "does not have the messages that the queue has read" in await problems(rig)
    assert await work(rig) == [b"both", b"lost"]


# -- dead letters ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kept", ["everything else", "meta", "logs"])
@on_one_broker
async def test_only_its_own_letter_stands_in_for_a_job(rig: SingleRig, kept: str) -> None:
    """The job of a lost letter waits for it, although another letter may have its offset by now."""
    await rig.create()
    await bury(rig, b"first")
    await rig.broker.trim(PARTITION, 1)
    files = await rig.files()
    rest = {"everything else": files, "meta": logs_alone(files) | only(files, META), "logs": logs_alone(files)}[kept]
    await rig.restart_on(without(rest, DEAD))
    await asyncio.sleep(12)
    assert f"dead letters are missing from {DEAD}" in await problems(rig)
    await bury(rig, b"second")
    await rig.restart(crash=True)
    dead = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert [job.record and job.record.value for job in dead] == [None, b"second"]
    assert await rig.broker.queues.retry(GROUP, TOPIC, None) == 2
    assert await work(rig) == [b"second"]
    assert f"dead letters are missing from {DEAD}" in await problems(rig)
    await rig.restart_on(logs_alone(now := await rig.files()) | only(now, META) | logs_alone(only(files, DEAD)))
    assert await work(rig) == [b"first"]
    assert await problems(rig) == ""


@on_one_broker
async def test_a_letter_of_another_moment_is_noticed_when_it_is_read(rig: SingleRig) -> None:
    """Nothing else tells that the topic's file was replaced."""
    await rig.create()
    await rig.send(b"a", b"b")
    a, b = await rig.take(2)
    await bury(rig, b"c")
    before = await rig.files()
    await rig.ack(a, outcome=Outcome.REJECT)
    other = logs_alone(only(await rig.files(), DEAD))
    await rig.restart_on(before)
    await rig.ack(a)
    await rig.ack(b, outcome=Outcome.REJECT)
    await rig.restart_on(logs_alone(files := await rig.files()) | only(files, META) | other)
    await rig.broker.trim(PARTITION, 3)
    await rig.broker.queues.retry(GROUP, TOPIC, None)
    assert await work(rig) == [b"c"]
    assert "dead letters are missing" in await problems(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [b.id])
    assert await problems(rig) == ""


@on_one_broker
async def test_retention_keeps_the_message_of_a_lost_letter(rig: SingleRig) -> None:
    await rig.create(retention_ms="5s")
    await bury(rig, b"a")
    await rig.restart_on(without(await rig.files(), DEAD))
    await rig.maintain(15)
    await rig.broker.queues.retry(GROUP, TOPIC, None)
    assert await work(rig) == [b"a"]


@on_one_broker
async def test_an_interrupted_move_makes_one_letter_from_the_logs_alone(rig: SingleRig) -> None:
    await rig.create("other")
    await rig.create()
    await bury(rig, b"a")
    crashed = {name: rig.disk.content(name) for name in rig.disk.sizes()}
    assert len(await rig.read()) == 1
    await rig.restart_on(logs_alone(crashed))  # the queue had not stored yet that the letter has arrived
    await asyncio.sleep(1)
    assert ([letter.value for letter in await rig.read()], await rig.counts()) == ([b"a"], (0, 0, 0, 1))


@pytest.mark.parametrize("policy", ["delete", "compact"])
@on_both_engines
@pytest.mark.slow
async def test_the_letter_of_a_job_that_was_sent_back_is_kept(rig: Rig, policy: str) -> None:
    """Retention and compaction go on when the job is done."""
    await rig.create()
    settings = {"retention_ms": "5s", "segment_ms": "1s", "min_cleanable_dirty_ratio": "0"}
    await rig.create("graves", cleanup_policy=policy, **settings)
    await rig.configure(errors_deadletterqueue_topic_name="graves")
    await rig.send(b"a", b"b", key=b"k")
    await rig.ack(*(jobs := await rig.take(2)), outcome=Outcome.REJECT)
    await rig.broker.trim(PARTITION, 2)
    await rig.broker.queues.retry(GROUP, TOPIC, [jobs[0].id])
    await rig.maintain(12)
    await rig.restart()
    await rig.maintain(3)
    assert await work(rig) == [b"a"]
    await rig.maintain(25)
    assert b"a" not in [letter.value for letter in await rig.read("graves")]


# -- receipts from before a loss ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("restored", ["an older copy", "the topic only", "nothing", "a newer state"])
@on_one_broker
async def test_an_old_receipt_affects_no_job_with_the_same_id(rig: SingleRig, restored: str) -> None:
    """Its lock is lost, whether the new job is not sent yet, ready, running under the same name, or done."""
    await rig.create()
    files = await rig.files() if restored == "the topic only" else {}
    await rig.take()
    files = await rig.files() if restored in {"an older copy", "a newer state"} else files
    await rig.send(b"lost")
    (old,) = await rig.take()
    if restored == "a newer state":
        files = logs_alone(files | only(await rig.files(), QUEUES_TOPIC)) | only(files, META)
    await rig.restart_on(files)

    async def check_refused() -> None:
        for outcome in Outcome:
            with pytest.raises(LockLost, match="no record of this attempt"):
                await rig.ack(old, outcome=outcome)

    await check_refused()
    if restored == "nothing":
        await rig.create()
    await rig.send(b"new")
    await check_refused()
    (new,) = await rig.take()
    assert (new.id, new.attempt, new.value) == (old.id, old.attempt, b"new")
    await check_refused()
    await rig.ack(new)
    await rig.restart()
    await check_refused()
    with pytest.raises(JobFinished):
        await rig.ack(new)
