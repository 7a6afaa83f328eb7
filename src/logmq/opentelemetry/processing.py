"""The span around the program's work on a message, a batch or a job."""

import time
from typing import Any, cast

from opentelemetry import context, trace

from logmq.api.hooks import Received
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import HeldJob
from logmq.api.jobs.reasons import reason_text
from logmq.opentelemetry import conventions
from logmq.wire.jobs import Outcome

_CURRENT = context.create_key("logmq-processing")
_GROUP = "messaging.consumer.group.name"
_ATTEMPT = "logmq.job.attempt"
_FAILURES = {Outcome.RETRY: "retried", Outcome.REJECT: "rejected"}


class Processing:
    """A span that is current from its creation until `end`, or the end of its `with` block.

    It does not refer to its job, because a worker notices a dropped job when the last reference is gone.
    """

    def __init__(self, tracer: trace.Tracer, item: Received, group: str | None, operation: str = "process") -> None:
        messages = item if isinstance(item, list) else [item]
        senders = [conventions.context_of(one.raw_headers) for one in messages]
        topic = messages[0].topic
        attributes = conventions.operation_attributes(operation, topic) | _attributes_of(item)
        if group is not None:
            attributes[_GROUP] = group

        self._attempt: Attempt | None = item._attempt if isinstance(item, HeldJob) else None
        self._has_failed = False
        self._is_abandoned = False
        """Whether it has ended while it was not current, so that its context may still be in use."""
        self._previous = context.get_current()
        parent = self._previous if isinstance(item, list) else senders[0]  # a batch has many senders
        self._span = tracer.start_span(
            f"{operation} {topic}",
            parent,
            trace.SpanKind.CONSUMER if operation == "process" else trace.SpanKind.CLIENT,
            attributes,
            conventions.links_to(senders),
        )
        context.attach(context.set_value(_CURRENT, self, trace.set_span_in_context(self._span, parent)))

    @staticmethod
    def current(job: HeldJob[Any]) -> Processing | None:
        """The job's span, if the caller is within it and it has not ended."""
        current = _processing_in(context.get_current())
        if current is not None and current._attempt is job._attempt:
            return current
        return None

    def fail(self, error: BaseException) -> None:
        """Record the exception that has ended the work."""
        if not self._has_failed:
            self._span.record_exception(error)
            self._set_error(type(error).__qualname__, reason_text(error))

    def end(self) -> None:
        """End the span, on any thread."""
        ack = None if self._attempt is None else self._attempt.ack
        if ack is not None and ack.outcome in _FAILURES and not self._has_failed:
            self._set_error(_FAILURES[ack.outcome], ack.reason)
        self._span.end()

        # Interleaved loops, as in `zip`, do not end their spans in reverse order.
        while (outer := _processing_in(self._previous)) and outer._is_abandoned and outer._is_innermost(self._previous):
            self._previous = outer._previous

        # A loop can go on in another thread or task, where `detach` would fail.
        if context.get_value(_CURRENT) is self:
            context.attach(self._previous)
            self._previous = context.Context()
        else:
            self._is_abandoned = True
        self._attempt = None

    def _is_innermost(self, within: context.Context) -> bool:
        return trace.get_current_span(within) is self._span

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, Exception):
            self.fail(error)
        self.end()

    def _set_error(self, kind: str, reason: str) -> None:
        self._has_failed = True
        _mark_failed(self._span, kind, reason)


def record_killed_job(tracer: trace.Tracer, attempt: Attempt, group: str, error: Exception, duration_s: float) -> None:
    """Record the failed span of a job that has run for `duration_s` in another process, which has just ended."""
    record = attempt.record
    senders = [conventions.context_of(one.raw_headers) for one in attempt.records]
    attributes = conventions.operation_attributes("process", attempt.topic) | {_GROUP: group}
    if attempt.others:
        attributes |= _attributes_of(attempt.records)
    else:
        attributes |= conventions.position_attributes(attempt.partition, record.offset)
        attributes |= conventions.task_attributes(attempt.topic, record.value)
        attributes[_ATTEMPT] = attempt.number
    span = tracer.start_span(
        f"process {attempt.topic}",
        context.Context() if attempt.others else senders[0],
        trace.SpanKind.CONSUMER,
        attributes,
        conventions.links_to(senders),
        start_time=time.time_ns() - round(duration_s * 1e9),
    )
    span.record_exception(error)
    _mark_failed(span, type(error).__qualname__, reason_text(error))
    span.end()


def _mark_failed(span: trace.Span, kind: str, reason: str) -> None:
    span.set_attribute("error.type", kind)
    span.set_status(trace.StatusCode.ERROR, reason.partition("\n")[0])


def _processing_in(within: context.Context) -> Processing | None:
    return cast("Processing | None", within.get(_CURRENT))


def _attributes_of(item: Received) -> dict[str, Any]:
    if isinstance(item, list):
        return {conventions.MESSAGE_COUNT: len(item)}
    attributes = conventions.position_attributes(item.partition, item.offset)
    if isinstance(item, HeldJob):
        attributes[_ATTEMPT] = item.attempt
        attributes |= conventions.task_attributes(item.topic, item.value)
    return attributes
