"""Tracing with OpenTelemetry, which needs the extra `opentelemetry`. docs/reference/python.md lists the spans.

It replaces methods of the Python API while it is turned on, so programs without it do not pay for it.

instrumentor.py  `LogMQInstrumentor`: turns it on and off
patches.py       replaces methods, and puts them back
conventions.py   the names and attributes of spans, and the trace context in headers
sending.py       the spans of producers
plain_topics.py  leaves the trace context out where a topic cannot store it
processing.py    the span around the program's work on a message
receiving.py     where those spans begin and end, for subscriptions and jobs
"""

from logmq.opentelemetry.instrumentor import LogMQInstrumentor

__all__ = ["LogMQInstrumentor"]
