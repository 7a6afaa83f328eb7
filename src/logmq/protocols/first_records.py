"""Topics that are created by their first record, or because a client asks for them, in any protocol."""

from __future__ import annotations

from logmq.broker.broker import Broker
from logmq.model import Format, Topic
from logmq.security.audit import ActorBefore, Audit
from logmq.security.session import Session


async def ensure_topic(broker: Broker, audit: Audit, session: Session, name: str, format: Format) -> Topic:
    """Return the topic, creating it if necessary, which is audited. The caller must check the client's rights.

    Durability: the topic survives a power cut when this returns. Raises: as `Topics.ensure`.
    """
    principal = session.principal
    topic, is_new = await broker.topics.ensure(name, format=format)
    if is_new:
        audit.done(ActorBefore(principal, session.address, session.protocol), "topic.create", name)
    return topic
