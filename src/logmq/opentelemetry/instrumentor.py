"""`LogMQInstrumentor`, which `opentelemetry-instrument` finds through an entry point."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from opentelemetry import trace
from opentelemetry.instrumentation.instrumentor import BaseInstrumentor  # type: ignore[attr-defined]

import logmq
from logmq.opentelemetry.patches import Patches
from logmq.opentelemetry.plain_topics import allow_plain_topics
from logmq.opentelemetry.receiving import flush_in_children, trace_jobs, trace_subscriptions
from logmq.opentelemetry.sending import trace_sending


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
        self._patches = Patches()
        allow_plain_topics(self._patches)
        trace_sending(self._patches, tracer)
        trace_subscriptions(self._patches, tracer)
        trace_jobs(self._patches, tracer)
        flush_in_children(self._patches, tracer_provider)

    def _uninstrument(self, **_: Any) -> None:
        self._patches.undo()
