"""The state of a call of `send`: on the event loop, and on the caller's own thread."""

import asyncio
from collections.abc import Sequence

from msgspec import Struct

from logmq.api.arguments.conditions import receipt_of
from logmq.api.arguments.values import Outgoing, Single
from logmq.api.kafka.produce import ProduceResult
from logmq.api.kafka.requests import refusal
from logmq.api.kafka.retry import is_in_doubt
from logmq.api.record import Receipt
from logmq.errors import LogMQError


class AwaitedSend(asyncio.Future[Receipt | None]):
    """The `SendListener` of a single message. Its result is None if the message has failed.

    The error is not the future's exception, which a future keeps. The error's traceback leads back to the future, and
    that cycle would hold the message and the caller's frames until the garbage collector happens to run.
    """

    waiting_since_s = 0.0
    is_withdrawn = False
    _error: Exception | None = None

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """Give the caller its receipt, unless it has stopped waiting."""
        if not self.done():
            self.set_result(receipt_of(messages[0], partition, first_offset, time_ms))

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        """Wake the caller for `take_error`, unless it has stopped waiting."""
        if not self.done():
            self._error = error
            self.set_result(None)

    def take_error(self) -> Exception:
        """Return why the message has failed, and forget that error."""
        error, self._error = self._error, None
        assert error is not None
        return error


class DirectAttempt(Struct, eq=False):
    """An attempt at one message on its caller's thread. That thread notes each step before it takes it."""

    topic: str
    message: Single
    thread: int = 0
    began_s: float = 0.0
    partition: int | None = None
    """Set before the partition's `Numbering` is claimed."""
    layout_version: int = 0
    """The version of the layout by which its key was placed; 0 if it was not."""
    sequence: int | None = None
    """Set before the message is written to the connection."""
    failure: ProduceResult | LogMQError | None = None
    is_suspended: bool = False
    """Whether a signal handler or a finalizer on the same thread waits for a later message."""
    awaited: AwaitedSend | None = None
    """Set by the event loop when it takes the message over."""

    @property
    def is_in_doubt(self) -> bool:
        """Whether this attempt may have stored the message, or may still do so."""
        failure = self.failure
        if isinstance(failure, ProduceResult):
            failure = refusal(failure.code, "", failure.reason, failure.cause)
        return failure is None or is_in_doubt(failure)
