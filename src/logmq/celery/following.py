"""A thread that reads a topic from given offsets, and carries on where it was after an outage."""

import threading
import time
from collections.abc import Callable
from typing import Protocol

import logmq
from logmq.celery.errors import RETRY_PAUSE_S
from logmq.diagnostics.log_relay import logger

_log = logger(__name__)


class Listener(Protocol):
    """What a `Follower` reports to, on its thread."""

    def on_records(self, records: list[logmq.Record[bytes]]) -> None:
        """Called with the next records of one partition."""

    def on_failure(self, error: Exception) -> None:
        """Called with an error that waiting will not resolve. The follower has stopped."""


class Follower:
    """Reads `topic` from `offsets` until `stop` is called."""

    def __init__(self, topic: logmq.Topic[bytes], offsets: dict[int, int], listener: Listener) -> None:
        self._topic = topic
        self._offsets = offsets
        self._listener = listener
        self._subscription: logmq.Subscription[bytes] | None = None
        self.is_stopped = False
        start_thread(self._run, topic.name)

    def stop(self) -> None:
        """Stop reading. The listener may still get one more call."""
        self.is_stopped = True
        if self._subscription is not None:
            self._subscription.close()

    def _run(self) -> None:
        while not self.is_stopped:
            try:
                self._read()
            except logmq.ClientClosed:
                return
            except logmq.TimedOut:  # the client has logged the outage
                time.sleep(RETRY_PAUSE_S)
            except logmq.OffsetOutOfRange:
                _log.warning("messages of topic %s were deleted before they were read", self._topic.name)
                self._offsets, self._subscription = {}, None
            except Exception as error:
                self.stop()
                self._listener.on_failure(error)

    def _read(self) -> None:
        """Read on. The subscription is kept through outages, as only it can tell whether the broker has lost data."""
        if self._subscription is None:
            self._subscription = self._topic.subscribe(start=self._offsets or "earliest")
        if not self.is_stopped:
            for records in self._subscription.batches():
                self._listener.on_records(records)
        self.stop()


def start_thread(run: Callable[[], None], name: str) -> threading.Thread:
    """Start a thread that does not keep the program from exiting. Under gevent it is a greenlet."""
    thread = threading.Thread(target=run, name=f"logmq-{name}", daemon=True)
    thread.start()
    return thread
