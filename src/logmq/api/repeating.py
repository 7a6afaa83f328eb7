"""Lets a caller repeat a send after `OutcomeUnknown`, as Celery does, without storing the message twice.

The sender normally gives up such a message together with its sequence number. Here it keeps trying with that number,
by which the broker recognizes the message, and the repeated call only waits for the outcome.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from math import inf
from typing import TYPE_CHECKING, Any, cast

from logmq.api.arguments.conditions import receipt_of
from logmq.api.arguments.values import Outgoing, Single
from logmq.api.record import Receipt
from logmq.client.errors import ClientClosed

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread
    from logmq.api.session.session import ClientSession
    from logmq.api.topic import Topic


class RepeatableSend:
    """One message, however often `topic.send` is called. Close it at the end. For one thread at a time.

    Between two calls it is the message's `SendListener`, on the event loop.
    """

    waiting_since_s = inf
    is_withdrawn = False

    def __init__(self, topic: Topic[bytes]) -> None:
        self._runner: SessionThread = topic._runner()
        self._message: Single | None = None
        self._receipt: Receipt | None = None
        self._original = topic

    @property
    def topic(self) -> Topic[bytes]:
        """The topic, with this object in the place of its runner."""
        topic: Any = copy(self._original)
        topic._runner = lambda: self
        return cast("Topic[bytes]", topic)

    def send(self, topic: str, message: Single) -> Receipt:
        """Send a message, and return its place once it is durable.

        From the second call on, the first message is sent again, and `message` is ignored.
        """
        if self._message is None:
            self._message = message
            message.heir = self
            self._receipt = self._runner.send(topic, message)
        else:
            self._receipt = self._runner.call(self._send_again(topic, self._message))
        return self._receipt

    async def _send_again(self, topic: str, message: Single) -> Receipt:
        if self._receipt is not None:
            return self._receipt
        session: ClientSession = self._runner.session
        if message.owner is self:
            return await session.wait_again(message)
        return await session.send(topic, message)

    def close(self) -> None:
        """Give the message up, unless it has been stored."""
        if self._message is None:
            return
        self.is_withdrawn = True
        self._message.heir = None
        self._message = None  # this object may be its owner, and the collector would not find that cycle
        if self._receipt is None:
            with suppress(ClientClosed):
                self._runner.call_soon(self._runner.session.drop_withdrawn)

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """Keep the receipt for the next call."""
        self._receipt = receipt_of(messages[0], partition, first_offset, time_ms)

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        """The sender has given the message up, so the next call sends it anew."""
