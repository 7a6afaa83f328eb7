"""The spans of producers. `send` lasts until the messages are durable; `create` is for one that is sent later."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from opentelemetry import propagate, trace

from logmq.api.arguments.values import header_bytes
from logmq.api.async_client import AsyncBuffer, AsyncTopic
from logmq.api.client import Buffer, Topic
from logmq.api.record import Receipt
from logmq.api.session.handles import TransactionBlock
from logmq.opentelemetry import conventions
from logmq.opentelemetry.patches import Function, Patches
from logmq.opentelemetry.plain_topics import OptionalHeaders


def trace_sending(patches: Patches, tracer: trace.Tracer) -> None:
    """Give each call that sends messages a span, and put its context into their headers."""

    def send(original: Function, topic: Topic[Any], *values: Any, **options: Any) -> Any:
        with _producing(tracer, "send", topic, options) as span:
            result = original(topic, *values, **options)
            span.set_attributes(_result_attributes(result))
            if values:
                span.set_attributes(conventions.task_attributes(topic.name, values[0]))
            return result

    async def send_async(original: Function, topic: AsyncTopic[Any], *values: Any, **options: Any) -> Any:
        with _producing(tracer, "send", topic, options) as span:
            result = await original(topic, *values, **options)
            span.set_attributes(_result_attributes(result))
            return result

    def add_to_buffer(original: Function, buffer: Buffer[Any], *values: Any, **options: Any) -> None:
        with _producing(tracer, "create", buffer._topic, options):
            original(buffer, *values, **options)

    async def add_to_async_buffer(original: Function, buffer: AsyncBuffer[Any], *values: Any, **options: Any) -> None:
        with _producing(tracer, "create", buffer._topic, options):
            await original(buffer, *values, **options)

    def add_to_transaction(original: Function, block: TransactionBlock, topic: Any, value: Any, **options: Any) -> None:
        with _producing(tracer, "create", topic, options):
            original(block, topic, value, **options)

    for method in ("send", "send_many"):
        patches.wrap(Topic, method, send)
        patches.wrap(AsyncTopic, method, send_async)
    patches.wrap(Buffer, "send", add_to_buffer)
    patches.wrap(AsyncBuffer, "send", add_to_async_buffer)
    patches.wrap(TransactionBlock, "send", add_to_transaction)


@contextmanager
def _producing(tracer: trace.Tracer, operation: str, topic: Any, options: dict[str, Any]) -> Iterator[trace.Span]:
    """A span around a call. The headers among its `options` are replaced by a copy that has the span's context."""
    if not conventions.is_traced(topic):
        yield trace.INVALID_SPAN
        return

    headers = [] if options.get("headers") is None else header_bytes(options["headers"])
    links = conventions.links_to([conventions.context_of(headers)]) if headers else []
    with tracer.start_as_current_span(
        f"{operation} {topic.name}",
        kind=trace.SpanKind.CLIENT if links else trace.SpanKind.PRODUCER,
        attributes=conventions.operation_attributes(operation, topic.name),
        links=links,
    ) as span:
        if not links:  # a message that comes with a context keeps it
            options["headers"] = _with_current_context(headers)
        try:
            yield span
        except Exception as error:
            span.set_attribute("error.type", type(error).__qualname__)
            raise


def _with_current_context(headers: list[tuple[str, bytes | None]]) -> object:
    added = OptionalHeaders()
    propagate.inject(added)
    if not headers:
        return added
    for name, _ in headers:
        added.pop(name, None)
    return [*headers, *added.items()]


def _result_attributes(result: Receipt | int) -> dict[str, Any]:
    if isinstance(result, Receipt):
        return conventions.position_attributes(result.partition, result.offset)
    return {conventions.MESSAGE_COUNT: result}
