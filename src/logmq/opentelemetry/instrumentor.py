"""`LogMQInstrumentor`, which `opentelemetry-instrument` finds through an entry point."""

from collections.abc import Collection
from typing import Any

from opentelemetry import trace
from opentelemetry.instrumentation.instrumentor import BaseInstrumentor  # type: ignore[attr-defined]

import logmq
from logmq.api import hooks
from logmq.api.jobs import observing
from logmq.opentelemetry.hooks import JobTracing, MessageTracing


class LogMQInstrumentor(BaseInstrumentor):  # type: ignore[misc]
    """Traces sending, subscriptions and jobs for all clients and brokers in this process.

        LogMQInstrumentor().instrument()

    `instrument` uses the global tracer provider unless it is given `tracer_provider=`. `uninstrument` turns it off.
    """

    def instrumentation_dependencies(self) -> Collection[str]:
        """There are none, since it is part of the library that it instruments."""
        return ()

    def _instrument(self, tracer_provider: trace.TracerProvider | None = None, **_: Any) -> None:
        tracer = trace.get_tracer("logmq", logmq.__version__, tracer_provider)
        hooks.install(MessageTracing(tracer))
        observing.install(JobTracing(tracer, tracer_provider))

    def _uninstrument(self, **_: Any) -> None:
        hooks.install(None)
        observing.install()
