"""Makes sure that the logs and the telemetry of a worker process arrive."""

import logging
import pickle
import queue
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from logging.handlers import BufferingHandler, QueueHandler
from typing import Any

from logmq.api.jobs import observing
from logmq.api.worker.slots.process.messages import Logged
from logmq.diagnostics.log_relay import logger

type HandlerKey = tuple[str, int]
"""A logger's name, and the position of one of its handlers. That is the same in a spawned child and in its parent."""

_log = logger("logmq.jobs")

_PROVIDERS = {
    "opentelemetry.trace": "get_tracer_provider",
    "opentelemetry._logs": "get_logger_provider",
    "opentelemetry.metrics": "get_meter_provider",
}


def flush_output() -> None:
    """Flush standard output and standard error."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):
            stream.flush()


def flush_logs() -> None:
    """Flush the handlers of all loggers."""
    for _, handler in _handlers():
        with suppress(Exception):  # there is nowhere to report it
            handler.flush()


def flush_all() -> None:
    """Write or send what is buffered, because this process may soon be killed. For any thread."""
    flush_output()
    flush_logs()
    for flush in (observing.flush, *_global_telemetry()):
        try:
            flush()
        except Exception:
            _log.exception("cannot flush the telemetry of a worker process")


def _global_telemetry() -> Iterator[Callable[[], object]]:
    """What flushes OpenTelemetry's global providers, which a program may use without LogMQ's instrumentor."""
    for module_name, getter in _PROVIDERS.items():
        get_provider = getattr(sys.modules.get(module_name), getter, None)
        if get_provider is not None and (flush := getattr(get_provider(), "force_flush", None)):
            yield flush


def drop_inherited_records() -> None:
    """In a forked child, forget the records that its parent had buffered. The parent writes those."""
    for _, handler in _handlers():
        if isinstance(handler, BufferingHandler):
            handler.buffer.clear()


def listener_handlers() -> dict[HandlerKey, QueueHandler]:
    """The handlers that pass records to a thread of this process, usually that of a `QueueListener`."""
    return {
        key: handler
        for key, handler in _handlers()
        if isinstance(handler, QueueHandler) and isinstance(handler.queue, queue.Queue | queue.SimpleQueue)
    }


def forward_records(keys: Collection[HandlerKey], send: Callable[[Logged], None]) -> None:
    """In a child, send the records of these handlers to the parent. A fork does not have the listener's thread."""
    for key, handler in listener_handlers().items():
        if key in keys:
            handler.queue = _ParentQueue(key, handler, send)  # type: ignore[assignment]


def deliver(logged: Logged, handlers: dict[HandlerKey, QueueHandler]) -> None:
    """In the parent, put a child's record into its queue."""
    record = logging.makeLogRecord({})
    for name, value in pickle.loads(logged.pickled).items():
        with suppress(Exception):  # the value's class may not be loadable here
            setattr(record, name, pickle.loads(value))
    handler = handlers[logged.handler_key]
    try:
        handler.queue.put_nowait(record)
    except queue.Full:
        handler.handleError(record)


class _ParentQueue:
    """Stands in for the queue of a `QueueHandler`."""

    def __init__(self, key: HandlerKey, handler: QueueHandler, send: Callable[[Logged], None]) -> None:
        self._key = key
        self._handler = handler
        self._send = send

    def put_nowait(self, record: logging.LogRecord) -> None:
        if record.args or record.exc_info:  # a subclass has left these for the listener
            record = QueueHandler.prepare(self._handler, record)
        attributes = {name: _pickled(value) for name, value in vars(record).items()}
        self._send(Logged(self._key, pickle.dumps(attributes)))

    def put(self, record: logging.LogRecord, *_: object, **__: object) -> None:
        self.put_nowait(record)


def _pickled(value: Any) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception:  # such as a request or a socket in `extra`
        return pickle.dumps(str(value))


def _handlers() -> Iterator[tuple[HandlerKey, logging.Handler]]:
    for one in [logging.root, *logging.root.manager.loggerDict.copy().values()]:
        if isinstance(one, logging.Logger):
            for position, handler in enumerate(one.handlers):
                yield (one.name, position), handler
