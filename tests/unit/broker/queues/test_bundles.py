"""A queue copies its old messages aside, so that retention and compaction go on, and nothing else changes."""

import asyncio
import json
from random import Random

import pytest
from tests.unit.broker.queues.old_jobs import (
    BUNDLES,
    PARTITION,
    RETENTION_S,
    age,
    both_formats,
    bounds,
    copies,
    create,
    expire_bundles,
    hurry,
    is_empty,
    leave,
    make_pass,
    problems,
    served,
    skip,
    use_small_bundles,
    work,
)
from tests.unit.broker.queues.rig import (
    DEAD,
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines,
    on_one_broker,
    record_calls,
)
from tests.unit.broker.queues.test_open_transactions import begin, end

from logmq.broker.producing.contents import Content
from logmq.broker.queues.bundles import copier, topic
from logmq.broker.queues.bundles.needed import old_after_ms
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.messages import bundle_cache
from logmq.broker.queues.messages.bundle import Bundle, decode_bundle
from logmq.broker.queues.messages.reading import JobReader
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.records import job_index
from logmq.broker.queues.state.bundle_places import place_from, replace_places
from logmq.broker.queues.state.changes import MessagesCopied
from logmq.broker.queues.state.values import BundlePlace, Range
from logmq.broker.queues.tools import search_logs
from logmq.broker.queues.tools.selection import JobSelection
from logmq.config.quantities import DAY, HOUR
from logmq.errors import InternalTopic
from logmq.limits import BUNDLE_CACHE_SIZE, KIB, MIB
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, batch_of, encode, encode_values
from logmq.storage.engine import Append
from logmq.storage.sole_member import SoleMember
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import JobId, Outcome


@pytest.fixture(autouse=True)
def small_bundles(monkeypatch: pytest.MonkeyPatch) -> None:
    use_small_bundles(monkeypatch)


# -- copying -----------------------------------------------------------------------------------------------------------


@both_formats
@on_both_engines
async def test_old_jobs_keep_their_ids_and_order_while_retention_goes_on(rig: Rig, format: Format) -> None:
    await create(rig, format)
    offsets = await leave(rig, b"a", b"done", b"b", b"c", b"done")
    offsets += await leave(rig, b"d", b"done")
    await age(rig)
    assert await is_empty(rig)

    await rig.restart(crash=True)
    await rig.send(b"new")
    await hurry(rig)
    jobs = await rig.take(9)
    assert [job.value for job in jobs] == [b"a", b"b", b"c", b"d", b"new"]
    assert [job.id.offset for job in jobs[:4]] == offsets
    assert await problems(rig) == ""


@pytest.mark.parametrize(
    ("settings", "age_ms"),
    [
        ({"retention_ms": "7d"}, 7 * DAY),
        ({"retention_ms": "7d", "retention_bytes": "1MiB"}, HOUR),
        ({"retention_ms": "1m", "retention_bytes": "1MiB"}, 60_000),
        ({"retention_ms": "1m", "cleanup_policy": "compact"}, DAY),
        ({"cleanup_policy": "compact", "max_compaction_lag_ms": "1m"}, 60_000),
    ],
)
@on_one_broker
async def test_when_a_message_is_old(rig: Rig, settings: dict[str, str], age_ms: int) -> None:
    await rig.create(**settings)
    assert old_after_ms(rig.broker.topics.get(TOPIC)) == age_ms


@both_formats
@on_one_broker
async def test_nothing_is_written_while_nothing_is_old_or_copying_frees_nothing(rig: Rig, format: Format) -> None:
    await create(rig, format)
    await leave(rig, b"done", b"a", b"b")
    await leave(rig, b"c")
    await age(rig)
    await leave(rig, b"done")
    await make_pass(rig)
    assert BUNDLES not in rig.broker.topics.names()


@on_one_broker
async def test_the_jobs_after_the_last_finished_one_are_not_copied(rig: Rig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done", b"b", b"c")
    await asyncio.sleep(RETENTION_S + 1)
    await make_pass(rig)
    assert (await copies(rig))[0] == [b"a"]


@on_one_broker
async def test_a_bundle_is_limited_in_size_unless_it_has_a_single_message(rig: Rig) -> None:
    await create(rig, retention_ms="1h", max_message_bytes="4MiB")
    values = [b"a" * 100 * KIB, b"b" * 100 * KIB, b"c" * 100 * KIB, b"d" * 3 * MIB, b"e"]
    for value in [*values, b"done"]:
        await leave(rig, value)
    skip(3601)
    await make_pass(rig)
    assert await copies(rig) == [values[:2], values[2:3], values[3:4], values[4:]]
    await rig.maintain(4)
    assert await is_empty(rig)
    assert await work(rig) == values


@on_both_engines
async def test_retention_inside_a_batch_takes_no_old_job_that_lacks_a_copy(rig: Rig) -> None:
    """As after an import, records that are long overdue share their batch with new ones."""
    await create(rig, retention_ms="1h")
    now_ms = rig.clock.now_ms()
    ages_ms = {b"done 1": DAY, b"a": DAY, b"done 2": DAY, b"b": 0, b"done 3": 0}
    records = [BatchRecord(at, now_ms - age_ms, None, value) for at, (value, age_ms) in enumerate(ages_ms.items())]
    await rig.broker.records.append([Append(PARTITION, encode(records), (0,), (0,), len(records), now_ms)])
    jobs = await rig.take(9, wait_ms=1000)
    await rig.ack(*jobs[::2])
    await rig.ack(*jobs[1::2], outcome=Outcome.RETURN, duration_ms=DAY)
    await age(rig)
    assert [record.value for record in await rig.read(TOPIC)] == [b"b", b"done 3"]

    await rig.restart(crash=True)
    assert await work(rig) == [b"a", b"b"]


@on_one_broker
async def test_a_limit_on_the_size_holds_again_after_an_hour(rig: Rig) -> None:
    await create(rig, retention_ms="none", retention_bytes="256KiB")
    await leave(rig, b"a")
    skip(3500)
    for _ in range(20):
        await leave(rig, b"done" * 25 * KIB)
    skip(200)
    await make_pass(rig)
    await rig.maintain(4)
    assert rig.broker.records.statistics(PARTITION).size_bytes < 500 * KIB
    assert await work(rig) == [b"a"]


async def compact_with_old_jobs(rig: Rig) -> None:
    """Leave two jobs whose messages compaction removes, around one whose message stays."""
    await create(rig, cleanup_policy="compact", max_compaction_lag_ms=f"{RETENTION_S}s")
    for key, value in [(b"1", b"a"), (b"2", b"b"), (b"3", b"c"), (b"1", b"done 1"), (b"3", b"done 3")]:
        await leave(rig, value, key=key)
    await age(rig)
    await rig.maintain(8)
    assert [record.value for record in await rig.read(TOPIC)] == [b"b", b"done 1", b"done 3"]


@on_one_broker
async def test_compaction_goes_on(rig: Rig) -> None:
    await compact_with_old_jobs(rig)
    await rig.restart()
    assert await work(rig) == [b"a", b"b", b"c"]
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))).state is None  # finished, rather than unknown


@on_one_broker
async def test_an_unread_backlog_still_holds_retention_and_is_reported(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)
    await create(rig)
    for value in (b"a", b"b", b"c"):
        await rig.send(value, priority=0)
    await asyncio.sleep(1)
    skip(3700)
    await age(rig)
    size = rig.broker.records.statistics(PARTITION).size_bytes
    sentence = f"job 0-0 keeps all later messages, so partition 0 exceeds retention.ms, and has {size} bytes"
    assert sentence in await problems(rig)
    assert f"the queue of group {GROUP} on topic {TOPIC}: {sentence}" in str(rig.store.metrics.problems.messages())

    assert await work(rig) == [b"a", b"b", b"c"]
    await make_pass(rig)
    assert await problems(rig) == ""


@on_one_broker
async def test_old_jobs_that_hold_nothing_else_are_no_problem(rig: Rig) -> None:
    await create(rig)
    await rig.send(b"reminder", delay="30d")
    await asyncio.sleep(1)
    skip(86_400)
    await age(rig)
    assert await problems(rig) == ""


@on_one_broker
async def test_nothing_is_copied_during_a_rolling_upgrade(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SoleMember, "has_previous_protocol", True)
    await create(rig)
    await leave(rig, b"a", b"done")
    skip(3700)
    await age(rig)
    assert BUNDLES not in rig.broker.topics.names()
    assert "cannot be copied aside: the cluster's rolling upgrade is not finished" in await problems(rig)


@on_one_broker
async def test_a_queue_without_a_hold_copies_nothing_and_lets_its_copies_expire(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    await rig.configure(queue_retention_hold=False)
    await leave(rig, b"b", b"done")
    await age(rig)
    await expire_bundles(rig)
    assert await is_empty(rig, BUNDLES)
    assert await rig.counts() == (0, 0, 0, 0)


@on_one_broker
async def test_a_message_that_cannot_be_decoded_is_not_taken_for_deleted(rig: Rig) -> None:
    """This broker may lack only the codec."""
    await create(rig)
    await leave(rig, b"a", b"done")
    await rig.broker.queues.set_paused(GROUP, TOPIC, is_paused=True)
    now_ms = rig.clock.now_ms()
    broken = batch_of(
        body=encode_values([b"broken"], [0])[:-1] + b"\x7f",
        base_offset=0,
        last_offset_delta=0,
        record_count=1,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms,
    )
    await rig.broker.records.append([Append(PARTITION, broken, (0,), (0,), 1, now_ms)])
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, await rig.send(b"cancelled"))])
    await age(rig)
    assert (await bounds(rig)).log_start_offset == 2


# -- renewing ----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_expired_bundles_are_merged_without_their_finished_jobs(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"secret", b"b", b"c", b"done")
    await age(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)])
    await expire_bundles(rig)
    assert {tuple(values) for values in await copies(rig)} == {(b"a", b"b", b"c")}

    assert await work(rig) == [b"a", b"b", b"c"]
    await expire_bundles(rig)
    assert await is_empty(rig, BUNDLES)
    assert not served(rig).bundles.has_work


@on_one_broker
async def test_bundles_are_kept_for_an_hour_and_outlast_a_long_stop(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    await age(rig)
    assert await copies(rig) == [[b"a"]]
    assert rig.broker.topics.get(BUNDLES).settings.retention_ms == HOUR

    await rig.stop()
    skip(30 * 86_400)
    await rig.start()
    await rig.store.maintain()
    await rig.maintain(4)
    assert await work(rig) == [b"a"]


@on_one_broker
async def test_an_overdue_bundle_stays_until_it_is_renewed(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    async with served(rig).bundles._lock:  # no pass can renew it
        skip(3 * 3600)
        await rig.maintain(6)
        assert await copies(rig) == [[b"a"]]
    assert await work(rig) == [b"a"]


# -- jobs that come back -----------------------------------------------------------------------------------------------


@on_one_broker
async def test_failed_attempts_do_not_move_the_release_point_back(rig: Rig) -> None:
    await create(rig)
    await rig.configure(queue_job_records="true")
    await leave(rig, b"a", b"done")
    await age(rig)
    await hurry(rig)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY)
    assert served(rig).queue.state.unmoved_results
    assert served(rig).release_points.get()[TOPIC] == {0: 2}


@on_one_broker
async def test_a_copied_job_gets_its_dead_letter_and_can_be_retried(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    await hurry(rig)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    assert [letter.value for letter in await rig.read(DEAD)] == [b"a"]
    await expire_bundles(rig)
    assert await is_empty(rig, BUNDLES)

    await leave(rig, b"done")
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0)])
    await age(rig)
    assert await is_empty(rig)
    assert await work(rig) == [b"a"]


@on_one_broker
async def test_a_retried_job_among_copied_ones_holds_its_message_until_that_is_copied(rig: SingleRig) -> None:
    """Its part of the batch then lies between two parts from a bundle, and all three have the same base offset."""
    await create(rig)
    await rig.broker.queues.open("slow", TOPIC)
    await leave(rig, b"a", b"b", b"c", b"done")
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 1)])
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await age(rig)
    assert served(rig).release_points.get()[TOPIC] == {0: 4}

    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 1)])
    assert served(rig).release_points.get()[TOPIC] == {0: 1}
    await make_pass(rig)
    await expire_bundles(rig)
    assert (await copies(rig))[-1] == [b"a", b"b", b"c"]
    await rig.broker.queues.delete("slow")
    await rig.broker.drop_topic(DEAD)
    await age(rig)
    assert await is_empty(rig)
    assert await work(rig) == [b"a", b"b", b"c"]


@on_one_broker
async def test_a_job_that_is_retried_during_a_copy_is_not_passed_over(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def retry_and_append(self: topic.BundlesTopic, bundle: Bundle) -> BundlePlace:
        monkeypatch.setattr(topic.BundlesTopic, "append", append)
        await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 1)])
        return await append(self, bundle)

    await create(rig)
    await leave(rig, b"a", b"b", b"done")
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 1)])
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    append = topic.BundlesTopic.append
    monkeypatch.setattr(topic.BundlesTopic, "append", retry_and_append)
    await age(rig)
    await rig.broker.drop_topic(DEAD)
    assert await is_empty(rig)
    assert await work(rig) == [b"a", b"b"]


# -- reading -----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_message_that_is_copied_and_deleted_during_its_read_is_found(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def select_late(*arguments: object) -> Selection:
        monkeypatch.setattr(JobReader, "select_into", select_into)
        await age(rig)
        assert await is_empty(rig)
        return await select_into(*arguments)

    await create(rig)
    await leave(rig, b"a", b"done")
    await rig.restart()
    await hurry(rig)
    await asyncio.sleep(1)
    select_into = JobReader.select_into
    monkeypatch.setattr(JobReader, "select_into", select_late)
    assert await rig.values() == [b"a"]
    assert JobReader.select_into is select_into


@on_one_broker
async def test_lookups_listings_and_searches_find_copied_jobs(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_index, "JOB_INDEX_BLOCK_COUNT", 2)
    await create(rig)
    uuids = [new_uuid(rig.clock.now_ms() + number) for number in range(5)]
    values = [json.dumps({"task": "mail", "id": one, "args": [f"to{n}"]}).encode() for n, one in enumerate(uuids)]
    await leave(rig, *values, b"done")
    queues = rig.broker.queues
    await queues.locate(GROUP, [TOPIC], uuids[0])  # this closes some blocks of the index
    await age(rig)
    assert await is_empty(rig)

    for _ in range(2):
        queues = rig.broker.queues
        assert [(await queues.locate(GROUP, [TOPIC], one))[1].offset for one in uuids] == [0, 1, 2, 3, 4]
        assert [job.record.value for job in await queues.jobs(GROUP, TOPIC, "delayed")] == values
        assert (await queues.job(GROUP, TOPIC, JobId(0, 3))).record.value == values[3]
        page = await queues.search.page(GROUP, [TOPIC], JobSelection(words=["to3"]), None, 9)
        assert [job.id for job in page.jobs] == ["0-3"]
        await rig.restart()


@on_one_broker
async def test_a_search_finds_a_copied_job_whose_message_is_compacted(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search_logs, "_UNFILTERED_COUNT", 0)
    await create(rig, cleanup_policy="compact", max_compaction_lag_ms=f"{RETENTION_S}s")
    await leave(rig, b"done first", key=b"other")
    for number in range(3):
        await leave(rig, b'{"task": "mail", "args": ["customer%d"]}' % number, key=b"key")
    await leave(rig, b"done", key=b"key")
    await age(rig)
    await rig.maintain(8)
    assert [record.value for record in await rig.read(TOPIC)] == [b"done first", b"done"]
    page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(words=["customer1"]), None, 9)
    assert [job.id for job in page.jobs] == ["0-2"]


@on_one_broker
async def test_copied_jobs_keep_the_order_of_their_keys(rig: Rig) -> None:
    await create(rig)
    await rig.configure(queue_key_order=True)
    await rig.send(*[Content(value, value[:1], ()) for value in (b"a1", b"a2", b"b1", b"a3", b"c1")])
    first, *others = await rig.take(9)
    await rig.ack(*others)
    await rig.ack(first, outcome=Outcome.RETURN)
    await age(rig)
    assert await is_empty(rig)

    await rig.restart()
    await rig.send(b"a4", key=b"a")
    for value in (b"a1", b"a2", b"a3", b"a4"):
        (job,) = await rig.take(9)
        assert job.value == value
        await rig.ack(job)


@pytest.mark.parametrize("isolation", ["read_committed", "read_uncommitted"])
@on_one_broker
async def test_a_bundle_remembers_which_transactions_were_aborted(rig: SingleRig, isolation: str) -> None:
    await create(rig)
    await rig.configure(share_isolation_level="read_uncommitted")
    await end(rig, "aborted", await begin(rig, "aborted"), commit=False)
    await end(rig, "committed", await begin(rig, "committed"), commit=True)
    await leave(rig, b"done")
    await age(rig)
    await expire_bundles(rig)
    assert await is_empty(rig)

    await rig.configure(share_isolation_level=isolation)
    await rig.restart()
    assert await work(rig) == [b"aborted", b"committed"][isolation == "read_committed" :]


@on_one_broker
async def test_a_message_of_an_open_transaction_is_not_copied(rig: Rig) -> None:
    await create(rig)
    await rig.configure(share_isolation_level="read_uncommitted")
    await begin(rig, "open")
    await leave(rig, b"done")
    await age(rig)
    assert BUNDLES not in rig.broker.topics.names()


@on_one_broker
async def test_handing_out_old_jobs_reads_each_bundle_once(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copier, "BUNDLE_COUNT_MAX", 1000)
    monkeypatch.setattr(bundle_cache, "BUNDLE_CACHE_SIZE", BUNDLE_CACHE_SIZE)
    await create(rig)
    await leave(rig, *[b"old"] * 2500, b"done")
    await age(rig)
    assert [len(decode_bundle(one.value).sections) for one in await rig.read(BUNDLES)] == [1, 1, 1]

    reads = record_calls(monkeypatch, bundle_cache, "read_bundle")
    assert len(await work(rig)) == 2500
    assert len(reads) <= 3


# -- deleting and seeking ----------------------------------------------------------------------------------------------


@on_both_engines
async def test_emptying_a_topic_whose_log_is_empty_deletes_the_copies(rig: Rig) -> None:
    await create(rig)
    await leave(rig, b"secret", b"done")
    await age(rig)
    await rig.broker.trim(PARTITION, 2)
    assert await copies(rig) == []
    await rig.restart(crash=True)
    assert await work(rig) == []
    assert await rig.counts() == (0, 0, 0, 0)


@on_one_broker
async def test_deleting_some_messages_keeps_the_other_copies(rig: Rig) -> None:
    await create(rig, partitions=2)
    await leave(rig, b"secret", b"a", b"done")
    await leave(rig, b"b", b"done", partition=1)
    await age(rig)
    await rig.broker.trim(PARTITION, 1)
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))).record is None

    await rig.restart(crash=True)
    await make_pass(rig)
    assert sorted(await copies(rig)) == [[b"a"], [b"b"]]
    await asyncio.sleep(2)
    assert await rig.counts() == (0, 2, 0, 0)
    assert sorted(await work(rig)) == [b"a", b"b"]


@on_one_broker
async def test_a_deletion_renews_no_bundle_after_the_last_that_has_deleted_messages(rig: Rig) -> None:
    await create(rig, partitions=3)
    await leave(rig, b"done", b"secret", b"done")
    await leave(rig, b"b", b"done", partition=1)
    await age(rig)
    for index, offset in [(0, 0), (0, 1), (2, 0)]:
        await rig.broker.trim(TopicPartition(TOPIC, index), offset)
        await make_pass(rig)
    assert [bundle.offset for bundle in await rig.read(BUNDLES)] == [0, 1]

    for _ in range(2):
        await rig.broker.trim(PARTITION, 2)
        await make_pass(rig)
        assert [bundle.offset for bundle in await rig.read(BUNDLES)] == [1]
    await asyncio.sleep(2)
    assert await work(rig) == [b"b"]


@on_one_broker
async def test_a_deletion_erases_a_replaced_bundle_between_others(rig: Rig) -> None:
    await create(rig, partitions=2)
    await leave(rig, b"a", b"done")
    await leave(rig, b"secret", b"done", partition=1)
    await age(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(1, 0)])
    queue = served(rig).queue
    queue.apply(MessagesCopied(queue.state.number, 1, Range(0, 2), [], 2))  # as a renewal of only that bundle would

    await rig.broker.trim(TopicPartition(TOPIC, 1), 2)
    await make_pass(rig)
    assert await copies(rig) == [[b"a"]]


@pytest.mark.parametrize("deleted", ["topic", "queue"])
@on_both_engines
async def test_the_bundles_go_with_their_topic_or_queue(rig: Rig, deleted: str) -> None:
    await create(rig)
    await leave(rig, b"secret", b"done")
    counts = rig.broker.topics.limited_counts()
    await age(rig)
    await (rig.broker.drop_topic(TOPIC) if deleted == "topic" else rig.broker.queues.delete(GROUP))
    await rig.broker.refresh_topics()
    assert BUNDLES not in rig.broker.topics.names()
    assert rig.broker.topics.limited_counts() == ((0, 0) if deleted == "topic" else counts)


@on_one_broker
async def test_no_client_can_change_the_topic_of_bundles(rig: Rig) -> None:
    broker = rig.broker
    with pytest.raises(InternalTopic):
        await broker.topics.ensure(BUNDLES, format=Format.BATCH)
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)

    partition = TopicPartition(BUNDLES, 0)
    with pytest.raises(InternalTopic):
        broker.check_producible(partition)
    for change in (
        broker.trim(partition, 1),
        broker.topics.alter(BUNDLES, overrides={"retention.ms": "1s"}),
        broker.topics.alter(BUNDLES, partition_count=2),
        broker.drop_topic(BUNDLES),
        broker.queues.open("other", BUNDLES),
    ):
        with pytest.raises(InternalTopic):
            await change
    await rig.create("__logmq_bundles")  # a name that only looks like it
    assert await work(rig) == [b"a"]


@pytest.mark.parametrize(
    ("offset", "values"),
    [(0, [b"a", b"b", b"new"]), (1, [b"b", b"new"]), (4, [b"new"]), (5, [])],
    ids=["zero", "among the copies", "start of the log", "end of the log"],
)
@on_one_broker
async def test_a_seek_drops_only_the_copied_jobs_that_it_skips(rig: Rig, offset: int, values: list[bytes]) -> None:
    await create(rig, partitions=2)
    await leave(rig, b"a", b"finished", b"b", b"done")
    await leave(rig, b"other", b"done", partition=1)
    await age(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)])
    await rig.send(b"new")

    await rig.broker.queues.seek(GROUP, TOPIC, {0: offset})
    await rig.restart(crash=True)
    await age(rig)
    assert sorted(await work(rig)) == sorted([*values, b"other"])


@pytest.mark.parametrize("offset", [2, 4], ids=["earlier start", "present start"])
@on_both_engines
async def test_a_seek_to_what_a_client_takes_for_the_start_keeps_all_copies(rig: Rig, offset: int) -> None:
    await create(rig)
    await leave(rig, b"a", b"done", b"b", b"done")
    await age(rig)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: offset}, keeps_copies_in=[0])
    assert await work(rig) == [b"a", b"b"]


@both_formats
@on_one_broker
async def test_copies_stand_in_for_messages_that_are_removed_just_after_a_seek(rig: SingleRig, format: Format) -> None:
    """Retention or compaction may have begun its work under the release point from before the seek."""
    await create(rig, format)
    await rig.broker.queues.open("slow", TOPIC)
    await leave(rig, b"a", b"done")
    await age(rig)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    assert await rig.counts() == (2, 0, 0, 0)

    await rig.store.trim(PARTITION, (await bounds(rig)).high_watermark)
    await rig.restart()
    assert b"a" in await work(rig)


@on_one_broker
async def test_a_seek_reads_the_copies_of_compacted_messages_in_their_order(rig: Rig) -> None:
    await compact_with_old_jobs(rig)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    await age(rig)
    assert await work(rig) == [b"a", b"b", b"c", b"done 1", b"done 3"]


@on_one_broker
async def test_copies_that_a_seek_has_left_unread_are_renewed(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    await compact_with_old_jobs(rig)
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    await expire_bundles(rig)
    await expire_bundles(rig)
    assert served(rig).queue.state.partitions[0].cursor == 1
    assert await work(rig) == [b"a", b"b", b"c", b"done 1", b"done 3"]


def test_replacing_places_changes_exactly_the_range() -> None:
    random = Random(1)
    places, expected = (), [None] * 30
    for number in range(500):
        start, stop = sorted(random.choices(range(31), k=2))
        new = [BundlePlace(start, stop, number, 0, 0)] if start < stop and random.random() < 0.7 else []
        places = replace_places(places, Range(start, stop), new)
        expected[start:stop] = [number if new else None] * (stop - start)
        found = [place_from(places, offset) for offset in range(30)]
        assert [one.offset if one and one.start <= at else None for at, one in enumerate(found)] == expected


@on_one_broker
async def test_ready_jobs_are_reported_as_holding_retention_only_while_they_are_not_copied(rig: Rig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    await hurry(rig)
    await asyncio.sleep(RETENTION_S + 1)
    assert await problems(rig) == ""

    await rig.send(b"b")
    await asyncio.sleep(RETENTION_S + 1)
    assert "the topic grows" in await problems(rig)
