"""What all protocols do around operations on queues: check rights, and return jobs that cannot reach their worker.

| to                                           | on the group  | on the topic                     |
|----------------------------------------------|---------------|----------------------------------|
| take, acknowledge, retry, cancel, open, seek | read          | read                             |
| see counts                                   | describe      | describe                         |
| list jobs, which shows their messages        | describe      | read                             |
| change settings                              | alter_configs | write, on a dead-letter topic    |
| delete queues                                | delete        | read, to delete a single queue   |
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.broker.queues.jobs import Ack, Outcome, Receipt, Taken, TakeRequest
from logmq.config.groups import AUTOMATIC, DEAD_LETTER_TOPIC
from logmq.errors import LogMQError, NotAuthorized
from logmq.security.access import Access, Operation, ResourceType
from logmq.security.session import Session


def require_work(access: Access, group: str, topics: Iterable[str]) -> None:
    """Check that a client may work on these queues.

    After a long poll, call it again before sending the jobs, and return them if it fails. Raises: NotAuthorized.
    """
    if access.limited:
        access.require(Operation.READ, ResourceType.GROUP, group)
        for topic in topics:
            access.require(Operation.READ, ResourceType.TOPIC, topic)


def require_listing(access: Access, group: str, topic: str) -> None:
    """Check that a client may see the jobs of a queue. Raises: NotAuthorized."""
    access.require(Operation.DESCRIBE, ResourceType.GROUP, group)
    access.require(Operation.READ, ResourceType.TOPIC, topic)


def require_settings(access: Access, group: str, changes: Mapping[str, str | None]) -> None:
    """Check that a client may change these settings of a group. Raises: NotAuthorized.

    The broker writes dead letters on behalf of whoever names their topic.
    """
    access.require(Operation.ALTER_CONFIGS, ResourceType.GROUP, group)
    topic = (changes.get(DEAD_LETTER_TOPIC) or "").strip()
    if topic.lower() not in {"", "none", AUTOMATIC}:
        access.require(Operation.WRITE, ResourceType.TOPIC, topic)


async def take_for(broker: BrokerCore, session: Session, group: str, request: TakeRequest) -> list[Taken]:
    """Take jobs for a client that had the rights when it asked, unless it has lost them while it waited.

    Raises: NotAuthorized, and as `Queues.take`.
    """
    if session.rates.produce is not None:
        request = replace(request, user=str(session.principal))
    taken = await broker.queues.take(group, request)
    try:
        require_work(session.access, group, request.topics)
    except NotAuthorized:
        await give_back(broker, group, returns_of(taken))
        raise
    return taken


async def give_back(broker: BrokerCore, group: str, returns: Sequence[Ack]) -> None:
    """Make jobs ready again that never reached their worker. If that fails, they come back when their locks expire."""
    if returns:
        with suppress(LogMQError):
            await broker.queues.acknowledge(group, "", returns)


def returns_of(taken: Iterable[Taken]) -> list[Ack]:
    """The acknowledgements that give these jobs back."""
    return [Ack(one.topic, one.partition, one.offsets, Outcome.RETURN, one.token) for one in taken]


def ack_of(topic: str, receipt: Receipt, outcome: Outcome, duration_ms: int | None = None, reason: str = "") -> Ack:
    """The acknowledgement of the job that a receipt names."""
    return Ack(topic, receipt.partition, [receipt.offset], outcome, receipt.token, duration_ms, reason)
