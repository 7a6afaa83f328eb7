"""OpenTelemetry's semantic conventions for messaging spans, and the trace context in a message's headers.

The attributes are spelled out, since their constants are in a private package until the conventions are stable.
"""

from collections.abc import Iterable
from typing import Any

from opentelemetry import propagate, trace
from opentelemetry.context import Context

from logmq.wire.job_records import identity_in

MESSAGE_COUNT = "messaging.batch.message_count"


def operation_attributes(operation: str, topic: str) -> dict[str, Any]:
    """The attributes that every span has."""
    return {
        "messaging.system": "logmq",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
    }


def position_attributes(partition: int, offset: int) -> dict[str, Any]:
    """Where a message is stored. Its id is the one that it has as a job."""
    return {"messaging.destination.partition.id": str(partition), "messaging.message.id": f"{partition}-{offset}"}


def task_attributes(topic: str, value: object) -> dict[str, Any]:
    """The name of a task and the uuid of its job, since all tasks of a queue share their topic."""
    if ".queue." not in topic or not isinstance(value, bytes):
        return {}
    task, uuid = identity_in(value)
    return {name: text for name, text in {"logmq.task.name": task, "logmq.job.uuid": uuid}.items() if text is not None}


def context_of(headers: Iterable[tuple[str, bytes | None]]) -> Context:
    """The context in which a message was created. It is empty if the headers have none, or an invalid one."""
    # Kafka's instrumentors append to the headers of a forwarded message, so the last of a name is the newest.
    carrier = {name: value.decode(errors="replace") for name, value in headers if value is not None}
    return propagate.extract(carrier, Context())


def links_to(contexts: Iterable[Context]) -> list[trace.Link]:
    """One link for each span in these contexts."""
    spans = [trace.get_current_span(one).get_span_context() for one in contexts]
    distinct = {span.span_id: span for span in spans if span.is_valid}
    return [trace.Link(span) for span in distinct.values()]
