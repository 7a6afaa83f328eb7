"""Tracing with OpenTelemetry, which needs the extra `opentelemetry`. See docs/integrations/opentelemetry.md.

instrumentor.py  `LogMQInstrumentor`: turns it on and off
hooks.py         where spans begin and end; `logmq.api.hooks` calls these
conventions.py   the names and attributes of spans, and the trace context in headers
sending.py       the spans of producers
processing.py    the span around the program's work on a message
"""

from logmq.opentelemetry.instrumentor import LogMQInstrumentor

__all__ = ["LogMQInstrumentor"]
