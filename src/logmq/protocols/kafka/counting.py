"""The metrics of Kafka requests: how many, how long they took, and the errors in their responses."""

from collections import Counter
from collections.abc import Iterator, Mapping

from kio.schema.errors import ErrorCode

from logmq.diagnostics.metrics import RequestMetrics
from logmq.protocols.kafka.api import APIS, OWN_APIS
from logmq.protocols.kafka.auditing import audit_error
from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.encoding import has_nested
from logmq.protocols.kafka.messages import Fields

_KINDS = {key: api.title for key, api in {**APIS, **OWN_APIS}.items()}


def requests_of(key: int, context: ClientContext) -> RequestMetrics:
    """The metrics for an API's requests. Unknown APIs are counted together."""
    return context.broker.metrics.kafka[_KINDS.get(key, "Unknown")]


def count_error(key: int, code: ErrorCode, context: ClientContext, count: int = 1) -> None:
    """Count errors in a response of this API, and audit them if they are authorization errors."""
    requests_of(key, context).failed(code.name.upper(), count)
    audit_error(key, code, context, count)


def counted(key: int, fields: Fields, context: ClientContext) -> Fields:
    """Count the errors in a response's fields, and return the fields."""
    count_errors(key, errors_in(fields), context)
    return fields


def count_errors(key: int, codes: Counter[ErrorCode], context: ClientContext) -> None:
    """Count what `errors_in` has found."""
    for code, count in codes.items():
        count_error(key, code, context, count)


def errors_in(fields: Fields) -> Counter[ErrorCode]:
    """The errors in a response's fields. Needs nothing else, so that a thread can do it."""
    return Counter(_errors_in(fields))


def _errors_in(fields: Fields) -> Iterator[ErrorCode]:
    for name, value in fields.items():
        if name in {"error_code", "partition_error_code"}:
            if value is not ErrorCode.none:
                yield value
        elif isinstance(value, Mapping):
            yield from _errors_in(value)
        elif isinstance(value, list | tuple) and value and has_nested(value):
            for nested in value:
                yield from _errors_in(nested)
