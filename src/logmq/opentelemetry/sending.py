"""The spans of producers. `send` lasts until the messages are durable; `create` is for one that is sent later."""

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import propagate, trace

from logmq.api.arguments.values import OptionalHeaders, header_bytes
from logmq.api.hooks import SendCall
from logmq.api.record import Receipt
from logmq.opentelemetry import conventions


@contextmanager
def producing(tracer: trace.Tracer, call: SendCall) -> Iterator[SendCall]:
    """A span around a call, whose headers are replaced by a copy that has the span's context."""
    topic = call.topic.name
    operation = "create" if call.is_deferred else "send"
    headers = [] if call.headers is None else header_bytes(call.headers)
    links = conventions.links_to([conventions.context_of(headers)]) if headers else []

    with tracer.start_as_current_span(
        f"{operation} {topic}",
        kind=trace.SpanKind.CLIENT if links else trace.SpanKind.PRODUCER,
        attributes=conventions.operation_attributes(operation, topic) | conventions.task_attributes(topic, call.value),
        links=links,
    ) as span:
        if not links:  # a message that comes with a context keeps it
            call.headers = _with_current_context(headers)
        try:
            yield call
        except Exception as error:
            span.set_attribute("error.type", type(error).__qualname__)
            raise

        if isinstance(call.result, Receipt):
            span.set_attributes(conventions.position_attributes(call.result.partition, call.result.offset))
        elif call.result is not None:
            span.set_attribute(conventions.MESSAGE_COUNT, call.result)


def _with_current_context(headers: list[tuple[str, bytes | None]]) -> object:
    added = OptionalHeaders()
    propagate.inject(added)
    if not headers:
        return added
    for name, _ in headers:
        added.pop(name, None)
    return [*headers, *added.items()]
