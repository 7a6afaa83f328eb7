"""Writes the audit log for the Kafka protocol: successful changes, item by item, authorization errors and logins."""

from kio.schema.errors import ErrorCode

from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns
from logmq.security.audit import ActorBefore
from logmq.wire.principals import Principal

_REFUSALS = frozenset(
    {
        ErrorCode.topic_authorization_failed,
        ErrorCode.group_authorization_failed,
        ErrorCode.cluster_authorization_failed,
        ErrorCode.transactional_id_authorization_failed,
    }
)


async def audit_done(key: int, request: object, fields: Fields, context: ClientContext, principal: Principal) -> None:
    """Log the changes that a principal made by a request, according to its response's fields."""
    audited = APIS[key].audited
    if audited is None or getattr(request, "validate_only", False):
        return
    actor = ActorBefore(principal, context.session.client_address, context.session.protocol)
    async for item in in_turns(fields[audited.items] if audited.items else [fields]):
        action = item.get("action", audited.action)
        if action is not None and _has_changed(item):
            context.security.audit.done(actor, action, _target(item, audited.target))


def _has_changed(item: Fields) -> bool:
    """Whether an item has no error; one with topics or partitions, in one of them at least."""
    if item.get("error_code", ErrorCode.none) is not ErrorCode.none:
        return False
    parts = item.get("topics", item.get("responses", item.get("partitions")))
    return parts is None or any(map(_has_changed, parts))


def _target(item: Fields, name: str) -> str:
    if name == "entity":
        return ",".join([str(each["entity_name"] or "default") for each in item[name]])
    if name == "matching_acls":
        return f"remove {', '.join([each['rule'] for each in item[name]]) or 'nothing'}"
    return str(item[name])


def audit_error(key: int, code: ErrorCode, context: ClientContext, count: int = 1) -> None:
    """Log `count` equal errors in a response if they are authorization errors."""
    if code in _REFUSALS:
        api = APIS.get(key)
        action = "unknown" if api is None else api.name
        context.security.audit.refused(context.session, action, code.name.upper(), count=count)
