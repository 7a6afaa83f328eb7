"""Where spans begin and end: around a send, a handler, the body of a loop, or the `with` block of a job."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from opentelemetry import trace
from opentelemetry.instrumentation.utils import is_instrumentation_enabled

from logmq.api.hooks import Received, SendCall
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import HeldJob
from logmq.api.jobs.hooks import JobHooks
from logmq.opentelemetry.processing import Processing, record_killed_job
from logmq.opentelemetry.sending import producing


class MessageTracing:
    """The `MessageHooks`. Exporters suppress instrumentation, to avoid tracing themselves."""

    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer
        self._blocks: dict[Attempt, Processing] = {}

    def sending(self, call: SendCall) -> AbstractContextManager[SendCall]:
        """Give the call a span, and put its context into the headers."""
        if call.topic._is_internal or not is_instrumentation_enabled():
            return nullcontext(call)
        return producing(self._tracer, call)

    def received(self, item: Received, group: str | None) -> None:
        """Record a span without duration."""
        if is_instrumentation_enabled():
            Processing(self._tracer, item, group, "receive").end()

    def loop_body_begins(self, item: Received, group: str | None) -> Callable[[], None] | None:
        """Begin the item's span."""
        return Processing(self._tracer, item, group).end if is_instrumentation_enabled() else None

    def block_begins(self, job: HeldJob[Any]) -> None:
        """Begin the job's span, unless a loop or a handler has done that."""
        if Processing.current(job) is None and is_instrumentation_enabled():
            self._blocks[job._attempt] = Processing(self._tracer, job, job._attempt.group)

    def block_ending(self, job: HeldJob[Any], error: BaseException | None) -> AbstractContextManager[object]:
        """Record the block's error, and end its span once the job has an outcome."""
        own = self._blocks.pop(job._attempt, None)
        processing = own or Processing.current(job)
        if processing is not None and isinstance(error, Exception):
            processing.fail(error)
        return own or nullcontext()


class JobTracing(JobHooks):
    """Gives each call of a handler a span."""

    def __init__(self, tracer: trace.Tracer, provider: trace.TracerProvider | None) -> None:
        self._tracer = tracer
        self._provider = provider

    def running(self, job: HeldJob[Any]) -> Processing | None:
        """Begin the span of the job, or of its batch."""
        if not is_instrumentation_enabled():
            return None
        attempt = job._attempt
        return Processing(self._tracer, attempt.records if attempt.others else job, attempt.group)

    def killed(self, attempt: Attempt, group: str, error: Exception, duration_s: float) -> None:
        """Record the span that the job's own process could not end."""
        if is_instrumentation_enabled():
            record_killed_job(self._tracer, attempt, group, error, duration_s)

    def flush(self) -> None:
        """Export the spans that have ended. A worker process flushes the global provider by itself."""
        if flush := getattr(self._provider, "force_flush", None):
            flush()
