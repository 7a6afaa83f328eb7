"""SaslAuthenticate (36): one message of a client's login. Source: KIP-152.

Sessions do not expire (KIP-368: a lifetime of 0), so clients need not log in again on the same connection.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields


async def handle(request: Any, context: Context) -> Fields:
    """Answer the message. After an error the connection is closed."""
    audit, session = context.security.audit, context.session
    before = session.method
    try:
        answer = await context.sasl.answer(request.auth_bytes, context.security.authenticator, context.session)
    except LogMQError as error:
        audit.refused(session, "login", str(error), claimed=session.claimed)
        return {"auth_bytes": b"", "session_lifetime": timedelta(0), **failure(error)}
    if session.method is not before:
        audit.done(session, "login")
    return {"auth_bytes": answer, "session_lifetime": timedelta(0), **SUCCESS}
