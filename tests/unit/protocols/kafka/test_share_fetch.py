"""Share consumers, beyond the comparison with Kafka (tests/oracle/sharing.py): plain topics, other workers, limits."""

import asyncio
import logging
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.support.waiting import eventually, turns
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.kafka_session import (
    Stage,
    batch,
    decode_response,
    encode_request,
    fetch_fields,
    framed,
    produce_fields,
)
from tests.unit.protocols.kafka.share_requests import acquired, share_fields

from logmq.broker.producing.contents import Content, append_of
from logmq.config import Config
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka import share_sessions
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.records.records import BatchRecord, encode
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.jobs import Ack, Outcome, TakeRequest, records_of
from logmq.wire.principals import ANONYMOUS

WAITING = {"max_wait": timedelta(seconds=15)}
JOINING = {"group_id": "g", "member_epoch": 0, "subscribed_topic_names": ["t"]}


class Consumer:
    """A member of group `g` that reads topic `t`, on a connection of its own."""

    def __init__(self, staged: Stage, member: str = "m") -> None:
        self.session, self._staged, self._member, self._epoch = staged.session(), staged, member, 0
        self._id = topic_id(staged.broker.topics.get("t"))

    def fields(self, *acks: str, **more: Any) -> dict[str, Any]:
        self._epoch += 1
        return share_fields("g", self._member, self._epoch - 1, self._id, acks, **more)

    async def fetch(self, *acks: str, **more: Any) -> Any:
        return (await self.session.ask("share_fetch", 2, **self.fields(*acks, **more))).responses[0].partitions[0]

    async def ack(self, *acks: str) -> Any:
        return (await self.session.ask("share_acknowledge", 2, **self.fields(*acks))).responses[0].partitions[0]

    async def begin_to_wait(self) -> None:
        self.session.send("share_fetch", 2, **self.fields(**WAITING))
        await eventually(lambda: self._member in [one.worker for one in waiters(self._staged)])

    async def answer(self) -> Any:
        return decode_response("share_fetch", 2, await self.session.response()).responses[0].partitions[0]


def waiters(staged: Stage) -> list[TakeRequest]:
    return [one.request for served in staged.broker.queues.coordinators.of("g") for one in served.queue.workers.waiting]


async def prepare(staged: Stage, *values: bytes, format: Format = Format.BATCH) -> Consumer:
    await staged.broker.topics.create("t", format=format, partition_count=1)
    await staged.session().ask("share_group_heartbeat", 1, member_id="m", **JOINING)
    if values:
        await produce(staged, batch(*values))
    return Consumer(staged)


async def produce(staged: Stage, data: bytes) -> Any:
    answer = await staged.session().ask("produce", 9, **produce_fields("t", data))
    return answer.responses[0].partition_responses[0]


@pytest.fixture(autouse=True)
async def stopped(staged: Stage) -> AsyncIterator[None]:
    yield
    await staged.broker.stop()


# -- plain topics ------------------------------------------------------------------------------------------------------


async def test_messages_of_a_plain_topic_have_the_offsets_that_fetch_shows(staged: Stage) -> None:
    """Every type of acknowledgement finds its job by that offset, also after a refusal. So do the offset calls."""
    consumer = await prepare(staged, b"one", b"", b"three" * 100, format=Format.PLAIN)
    fetched = (await staged.session().ask("fetch", 12, **fetch_fields("t", {0: 0}))).responses[0].partitions[0]
    taken = await consumer.fetch()
    assert records_of(taken.records) == records_of(fetched.records)
    one, two, three = [record.offset for record in records_of(taken.records)]
    assert acquired(taken) == f"{one}-{one}#1 {two}-{two}#1 {three}-{three}#1"
    assert (await consumer.ack(f"{one}a", f"{three + 1}a")).error_code is ErrorCode.invalid_record_state
    assert (await consumer.ack(f"{one}n", f"{two}r")).error_code is ErrorCode.none
    again = await consumer.fetch(f"{one}a", f"{three}x")
    assert (again.acknowledge_error_code, acquired(again)) == (0, f"{two}-{two}#2")
    assert (await consumer.ack(f"{two}a")).error_code is ErrorCode.none

    admin = staged.session()
    await admin.ask("share_group_heartbeat", 1, group_id="g", member_id="m", member_epoch=-1)
    topics = [{"topic_name": "t", "partitions": [{"partition_index": 0, "start_offset": two}]}]
    await admin.ask("alter_share_group_offsets", 0, group_id="g", topics=topics)
    described = await admin.ask("describe_share_group_offsets", 1, groups=[{"group_id": "g", "topics": None}])
    progress = described.groups[0].topics[0].partitions[0]
    assert (progress.start_offset, progress.lag) == (one + 1, 2)
    assert acquired(await consumer.fetch()) == f"{two}-{two}#1 {three}-{three}#1"


async def test_a_job_of_a_plain_topic_can_be_acknowledged_after_a_conversion(staged: Stage) -> None:
    """The session still knows the offset under which it was handed out."""
    consumer = await prepare(staged, b"one", format=Format.PLAIN)
    (record,) = records_of((await consumer.fetch()).records)
    await staged.broker.topics.conversions.convert("t")
    assert (await consumer.ack(f"{record.offset}a")).error_code is ErrorCode.none


# -- waiting, and the end of a connection ------------------------------------------------------------------------------


async def test_a_job_goes_to_a_consumer_that_is_still_there(staged: Stage) -> None:
    """The long poll of a lost connection ends, so it costs the job no attempt."""
    gone = await prepare(staged)
    alive = Consumer(staged, "n")
    await gone.begin_to_wait()
    await alive.begin_to_wait()
    gone.session.transport.lose()
    await eventually(lambda: len(waiters(staged)) == 1)
    await produce(staged, batch(b"a"))
    assert acquired(await alive.answer()) == "0-0#1"


@pytest.mark.parametrize(("by_broker", "attempt"), [(False, 2), (True, 1)])
async def test_the_jobs_of_a_lost_connection_go_to_a_waiting_consumer(
    staged: Stage, by_broker: bool, attempt: int
) -> None:
    """All 500 at once. The attempt counts, unless it was the broker that closed the connection."""
    dying = await prepare(staged, *[b"x"] * 500)
    other = Consumer(staged, "n")
    assert acquired(await dying.fetch(max_records=500)) == "0-499#1"
    await other.begin_to_wait()
    (dying.session.connection.shutdown if by_broker else dying.session.transport.lose)()
    assert acquired(await other.answer()) == f"0-99#{attempt}"
    assert acquired(await other.fetch(max_records=1000)) == f"100-499#{attempt}"


async def test_a_session_outlives_the_connection_of_the_one_that_it_replaced(staged: Stage) -> None:
    """A client that has reconnected keeps its jobs when the broker notices the end of the old connection."""
    old = await prepare(staged, b"a")
    await old.fetch()
    new = Consumer(staged)
    await new.fetch()
    old.session.transport.lose()
    await turns()
    assert (await new.ack("0a")).error_code is ErrorCode.none


async def test_deleting_the_topic_ends_a_long_poll(staged: Stage) -> None:
    """A new topic of that name has another id, so the session does not reach it."""
    consumer = await prepare(staged)
    await consumer.begin_to_wait()
    await staged.broker.drop_topic("t")
    assert (await consumer.answer()).error_code is ErrorCode.unknown_topic_or_partition
    await prepare(staged, b"new")
    assert (await consumer.fetch()).error_code is ErrorCode.unknown_topic_id


# -- the same queue as other workers -----------------------------------------------------------------------------------


async def test_a_share_consumer_and_another_worker_share_one_queue(staged: Stage) -> None:
    """The other holds offset 0, and the consumer gets all the rest: more than Kafka's window of 2,000 records."""
    consumer = await prepare(staged, *[b"x"] * 3000)
    (held,) = await staged.broker.queues.workers.take("g", TakeRequest({"t": None}, "other"))
    assert acquired(await consumer.fetch(max_records=1500)) == "1-1500#1"
    assert acquired(await consumer.fetch("1-1500a", max_records=1500)) == "1501-2999#1"
    refused = await consumer.ack("0a")
    assert refused.error_code is ErrorCode.invalid_record_state
    assert "job 0-0 of topic t" in refused.error_message
    assert await staged.broker.queues.workers.acknowledge(
        "g", "other", [Ack("t", 0, [0], Outcome.DONE, held.token)]
    ) == [None]


async def test_a_producer_delays_a_job_with_a_header(staged: Stage) -> None:
    """A malformed delay is refused, with a message that names the header."""
    consumer = await prepare(staged)
    for delay in (b"10m", b"soon", b"0"):
        answer = await produce(staged, encode([BatchRecord(0, 0, None, b"v", (("logmq-job-delay", delay),))]))
        assert answer.error_code is (ErrorCode.invalid_record if delay == b"soon" else ErrorCode.none)
        assert ("logmq-job-delay" in (answer.error_message or "")) == (delay == b"soon")
    assert acquired(await consumer.fetch()) == "1-1#1"
    staged.clock.ms += 600_000
    assert acquired(await consumer.fetch()) == "0-0#1"


# -- limits ------------------------------------------------------------------------------------------------------------


async def test_the_size_limit_lets_one_record_through(staged: Stage) -> None:
    """What does not fit stays ready, and has no attempt counted."""
    consumer = await prepare(staged, *[bytes(1000)] * 3)
    assert acquired(await consumer.fetch(max_bytes=1)) == "0-0#1"
    assert acquired(await consumer.fetch()) == "1-2#1"


@pytest.mark.parametrize("format", list(Format))
async def test_only_the_first_record_may_exceed_the_size_limit(staged: Stage, format: Format) -> None:
    """However the records are spread over batches and partitions."""
    await staged.broker.topics.create("t", format=format, partition_count=2)
    await staged.broker.queues.open("g", "t")
    for partition in (0, 0, 1, 1):
        contents = [Content(bytes(1000))] * 2
        append = append_of(staged.broker.topics.get("t"), TopicPartition("t", partition), contents, 0)
        await staged.broker.records.append([append])
    for size_max, count in ((2500, 2), (1500, 1), (3500, 3), (10, 1)):
        taken = await staged.broker.queues.workers.take("g", TakeRequest({"t": None}, "m", 99, size_max=size_max))
        assert sum([len(one.offsets) for one in taken]) == count
        assert count == 1 or sum([len(one.data) for one in taken]) <= size_max


async def test_an_enormous_range_is_refused_at_once(staged: Stage) -> None:
    """The session and the lock stay valid."""
    consumer = await prepare(staged, b"a")
    await consumer.fetch()
    refused = await consumer.ack(f"0-{2**63 - 1}a")
    assert (refused.error_code, "at most 100000" in refused.error_message) == (ErrorCode.invalid_request, True)
    assert (await consumer.ack("0a")).error_code is ErrorCode.none


async def test_sessions_are_limited(staged: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """In their partitions, also over several requests, and in their memory, which a lost connection frees."""
    consumer = await prepare(staged)
    for first, code in ((0, ErrorCode.none), (6000, ErrorCode.invalid_request)):
        fields = consumer.fields(max_records=0)
        partitions = [{"partition_index": first + index, "acknowledgement_batches": ()} for index in range(6000)]
        fields["topics"][0]["partitions"] = partitions
        assert (await consumer.session.ask("share_fetch", 2, **fields)).error_code is code
    monkeypatch.setattr(share_sessions, "GROUPS_SIZE_MAX", 600_000)
    opening = Consumer(staged, "n").fields()
    assert (await staged.session().ask("share_fetch", 2, **opening)).error_code is ErrorCode.share_session_limit_reached
    consumer.session.transport.lose()
    await turns()
    assert (await staged.session().ask("share_fetch", 2, **opening)).error_code is ErrorCode.none


async def test_forgotten_partitions_are_not_fetched(staged: Stage) -> None:
    """Until a request names them again. Those that stay in the session need not be named."""
    consumer = await prepare(staged, b"a", b"b", b"c")
    await consumer.fetch(max_records=1)
    assert acquired(await consumer.fetch(max_records=1, topics=())) == "1-1#1"
    forgotten = [{"topic_id": topic_id(staged.broker.topics.get("t")), "partitions": [0]}]
    assert acquired(await consumer.fetch("0-1a", forgotten_topics_data=forgotten)) == ""
    assert acquired(await consumer.fetch()) == "2-2#1"


async def test_a_request_that_is_cut_off_closes_its_connection(staged: Stage, caplog: pytest.LogCaptureFixture) -> None:
    """Wherever it ends, and without an error in the broker's log."""
    forgotten = [{"topic_id": None, "partitions": [1]}]
    request = encode_request("share_fetch", 2, (await prepare(staged)).fields("0-1ar", forgotten_topics_data=forgotten))
    for end in range(19, len(request)):
        session = staged.session()
        session.receive(framed(request[4:end]))
        await turns(5)
        assert session.transport.closed, end
        assert not session.responses()
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


async def test_records_count_against_the_fetch_quota(staged: Stage) -> None:
    """An answer has about one second's worth, and says how long to wait. Only the next ShareFetch has to."""
    consumer = await prepare(staged, bytes(3000), bytes(3000))
    await staged.security.quotas.change({ANONYMOUS: {"fetch": 1000}})
    answer = await consumer.session.ask("share_fetch", 2, **consumer.fields())
    assert (acquired(answer.responses[0].partitions[0]), answer.throttle_time.seconds) == ("0-0#1", 2)
    assert (await consumer.ack("0a")).error_code is ErrorCode.none
    consumer.session.send("share_fetch", 2, **consumer.fields())
    await turns()
    assert not consumer.session.transport.reading


# -- rights and the audit log ------------------------------------------------------------------------------------------


@pytest.fixture
async def alice(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path, Config(data_dir=tmp_path, authentication="required")) as session:
        await session.make("t")
        await session.allow("allow alice all group:g")
        yield session.as_user("alice")
        await session.broker.stop()


async def test_only_a_client_that_may_read_a_topic_creates_its_queue(alice: AdminSession) -> None:
    """A queue holds retention back. The topic is assigned all the same, so that ShareFetch reports what is missing."""
    await alice.allow("allow alice describe topic:t")
    assert (await alice.ask("share_group_heartbeat", member_id="m", **JOINING)).assignment.topic_partitions
    assert not alice.broker.queue_registry.of_group("g")
    await alice.allow("allow alice read topic:t")
    await alice.ask("share_group_heartbeat", member_id="m", **JOINING)
    assert list(alice.broker.queue_registry.of_group("g")) == ["t"]


async def test_a_right_that_is_revoked_during_a_long_poll_yields_no_job(alice: AdminSession) -> None:
    """The job stays ready for its first attempt."""
    await alice.allow("allow alice read topic:t")
    await alice.ask("share_group_heartbeat", member_id="m", **JOINING)
    fields = share_fields("g", "m", 0, topic_id(alice.broker.topics.get("t")), **WAITING)
    waiting = asyncio.ensure_future(alice.ask("share_fetch", **fields))
    await eventually(lambda: waiters(alice))
    await alice.context.security.rules.remove([EVERY_RULE])
    await alice.allow("allow alice read group:g")
    await alice.put("t", 1)
    (answer,) = (await waiting).responses[0].partitions
    assert (answer.error_code, answer.records) == (ErrorCode.topic_authorization_failed, b"")
    (taken,) = await alice.broker.queues.workers.take("g", TakeRequest({"t": None}, "other"))
    assert taken.attempts == [1]


async def test_naming_a_dead_letter_topic_needs_the_right_to_write_to_it(alice: AdminSession) -> None:
    """The broker writes there on the client's behalf."""
    config = {"name": "errors.deadletterqueue.topic.name", "config_operation": 0, "value": "t"}
    request = {"resources": [{"resource_type": 32, "resource_name": "g", "configs": [config]}], "validate_only": False}
    refused = await alice.ask("incremental_alter_configs", **request)
    assert refused.responses[0].error_code is ErrorCode.topic_authorization_failed
    await alice.allow("allow alice write topic:t")
    assert (await alice.ask("incremental_alter_configs", **request)).responses[0].error_code is ErrorCode.none


async def test_changes_of_offsets_are_audited(alice: AdminSession, caplog: pytest.LogCaptureFixture) -> None:
    """Only those that took place."""
    await alice.allow("allow alice read topic:t")
    caplog.set_level(logging.INFO, "logmq.audit")
    for offset in (5, 0):
        topics = [{"topic_name": "t", "partitions": [{"partition_index": 0, "start_offset": offset}]}]
        await alice.ask("alter_share_group_offsets", group_id="g", topics=topics)
    for _ in range(2):
        await alice.ask("delete_share_group_offsets", group_id="g", topics=[{"topic_name": "t"}])
    audited = [(one.message, one.target) for one in caplog.records if one.name == "logmq.audit"]
    assert audited == [("queue.create", "g/t"), ("offsets.set", "g"), ("queue.delete", "g")]
