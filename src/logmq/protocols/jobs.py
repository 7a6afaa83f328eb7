"""What all protocols do around operations on queues: check rights, and return jobs that cannot reach their worker.

| to                                           | on the group  | on the topic                     |
|----------------------------------------------|---------------|----------------------------------|
| take, acknowledge, retry, cancel, open, seek | read          | read                             |
| pause, resume                                | read          | read                             |
| see counts                                   | describe      | describe                         |
| list jobs, which shows their messages        | describe      | read                             |
| change settings                              | alter_configs |                                  |
| name a dead-letter topic                     | alter_configs | read; write on the named topic   |
| hold retention back without a limit          | read          | read; write or alter_configs     |
| delete queues                                | delete        | read, to delete a single queue   |
"""

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.config.groups import AUTOMATIC, DEAD_LETTER_TOPIC, NEVER_SKIP, QUEUE_LIMITS, short_name_problem
from logmq.errors import InvalidSetting, InvalidTopicName, LogMQError, NotAuthorized, UnknownTopic
from logmq.security.access import Access, Operation, ResourceType
from logmq.security.security import Security
from logmq.security.session import Session
from logmq.wire.jobs import Ack, JobReceipt, Outcome, Taken, TakeRequest


def require_work(access: Access, group: str, topics: Iterable[str]) -> None:
    """Check that a client may work on these queues.

    After a long poll, call it again before sending the jobs, and return them if it fails. Raises: NotAuthorized.
    """
    if access.limited:
        access.require(Operation.READ, ResourceType.GROUP, group)
        for topic in topics:
            access.require(Operation.READ, ResourceType.TOPIC, topic)


def require_settings(
    broker: BrokerCore, session: Session, group: str, changes: Mapping[str, str | None]
) -> Sequence[str]:
    """Check that a client may change these settings of a group, and return its `NAMED_BY`. Raises: NotAuthorized.

    The broker copies dead letters on behalf of whoever names their topic, also for queues that are created later.
    """
    access = session.access
    topic = (changes.get(DEAD_LETTER_TOPIC) or "").strip()
    access.require(Operation.ALTER_CONFIGS, ResourceType.GROUP, group)
    if topic.lower() in {"", "none", AUTOMATIC}:
        return ()
    access.require(Operation.WRITE, ResourceType.TOPIC, topic)
    if access.may(Operation.ALTER, ResourceType.CLUSTER):  # it could give itself any right
        return ()
    for source in broker.queue_registry.of_group(group):
        access.require(Operation.READ, ResourceType.TOPIC, source)
    return str(session.principal), session.address


async def refuse_short_names(broker: BrokerCore, group: str, changes: Mapping[str, str | None]) -> None:
    """Refuse a limit for a missing topic that has the short name of a queue of the group. Raises: InvalidSetting."""
    for name, value in changes.items():
        setting, _, subject = name.partition(":")
        # A handler sets NEVER_SKIP by itself, perhaps ahead of its topic.
        is_limit = setting in QUEUE_LIMITS and setting != NEVER_SKIP and value is not None
        if is_limit and f"{group}.queue.{subject}" in broker.topics.by_name:
            with suppress(InvalidTopicName):  # the check of the settings reports it
                try:
                    await broker.topics.find(subject)
                except UnknownTopic:
                    raise InvalidSetting(name, short_name_problem(group, subject)) from None


def unopened_for(broker: BrokerCore, access: Access, group: str, topics: Iterable[str]) -> list[str]:
    """The topics whose queues are missing, or for which `opening` has something else to do for this client."""
    entries = broker.queue_registry.of_group(group)
    return [one for one in topics if one not in entries or (entries[one].is_limited and _may_keep(access, one))]


def _may_keep(access: Access, topic: str) -> bool:
    """Whether a client may keep a topic's messages from being deleted."""
    return any(access.may(right, ResourceType.TOPIC, topic) for right in (Operation.WRITE, Operation.ALTER_CONFIGS))


@asynccontextmanager
async def opening(
    broker: BrokerCore, security: Security, session: Session, group: str, topic: str
) -> AsyncIterator[None]:
    """Surround a client's operation that may create a queue, and call `opened` afterwards.

    Raises: DiskFull, Unavailable.
    """
    registry = broker.queue_registry
    if topic not in registry.of_group(group):
        await broker.groups.refresh_queues()
    is_new = topic not in registry.of_group(group)
    try:
        yield
    finally:
        await opened(broker, security, session, group, topic, is_new=is_new)


async def opened(
    broker: BrokerCore, security: Security, session: Session, group: str, topic: str, *, is_new: bool
) -> None:
    """Audit a new queue, and lift the limit on its hold if the client has the right. Raises: DiskFull, Unavailable."""
    if is_new:
        await broker.groups.refresh_queues()
        if topic in broker.queue_registry.of_group(group):
            security.audit.done(session, "queue.create", f"{group}/{topic}")
    if broker.queue_registry.is_limited(group, topic) and _may_keep(session.access, topic):
        await broker.queues.lift_limit(group, topic)


async def take_for(
    broker: BrokerCore, security: Security, session: Session, group: str, request: TakeRequest
) -> list[Taken]:
    """Take jobs for a client whose rights the caller has checked, after creating any missing queues.

    If the client has lost its rights during the wait, the jobs are given back. Raises: NotAuthorized, and as
    `WorkerOperations.take`.
    """
    if unopened := unopened_for(broker, session.access, group, request.topics):
        await broker.queues.workers.prepare_take(group, request)
        for topic in unopened:
            async with opening(broker, security, session, group, topic):
                await broker.queues.open(group, topic, is_kafka=request.is_kafka)
    taken = await broker.queues.workers.take(group, with_payer(request, session))
    try:
        require_work(session.access, group, request.topics)
    except NotAuthorized:
        await give_back(broker, group, returns_of(taken))
        raise
    return taken


async def sync_for_take(broker: BrokerCore, topics: Iterable[str]) -> bool:
    """After a take that does not wait has found nothing, make all acknowledged jobs visible.

    Returns whether to take again. Raises: UnknownTopic, Unavailable.
    """
    if broker.has_sync_interval:
        await broker.sync_acknowledged(one for topic in topics for one in broker.topics.get(topic).partitions())
    return broker.has_sync_interval


def with_payer(request: TakeRequest, session: Session) -> TakeRequest:
    """The request with the user who pays for the dead letters of its jobs, if that user has a quota."""
    if session.rates.produce is None:
        return request
    return replace(request, user=str(session.principal))


async def give_back(broker: BrokerCore, group: str, returns: Sequence[Ack]) -> None:
    """Make jobs ready again that never reached their worker. If that fails, they come back when their locks expire."""
    if returns:
        with suppress(LogMQError):
            await broker.queues.workers.acknowledge(group, "", returns)


def returns_of(taken: Iterable[Taken]) -> list[Ack]:
    """The acknowledgements that give these jobs back, one for each job."""
    return [ack for one in taken for ack in one.returns()]


def ack_of(topic: str, receipt: JobReceipt, outcome: Outcome, duration_ms: int | None = None, reason: str = "") -> Ack:
    """The acknowledgement of the job that a receipt names."""
    return Ack(topic, receipt.partition, [receipt.offset], outcome, receipt.token, duration_ms, reason)
