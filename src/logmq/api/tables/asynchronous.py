"""`logmq.AsyncTable`: a live table for asyncio."""

from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Self

from logmq.api.arguments.values import Duration, wait_seconds
from logmq.api.record import Receipt
from logmq.api.session.handles import TopicHandle
from logmq.api.session.session import ClientSession
from logmq.api.tables.mapping import TableMapping, text_of
from logmq.api.tables.replica import Replica
from logmq.values.arguments import checked


class AsyncTable[T](TableMapping[T]):
    """A read-only mapping of a compacted topic's keys to their newest values. Get one from `AsyncTopic.table`.

    Its `async with` block begins once it is complete, and it follows changes until the block ends. Beginning raises
    `UnknownTopic`, `RequestError` if the topic is not compacted, or `TimedOut`. Reading a value that does not have the
    topic's type raises `DecodeError`.

    Any thread may look up keys. `wait_for`, `catch_up` and `changes` belong to the event loop of the block.
    """

    def __init__(self, topic: TopicHandle[T], session: Callable[[], ClientSession]) -> None:
        super().__init__(topic)
        self._session = session

    async def __aenter__(self) -> Self:
        self._check_unopened()
        self._replica = await Replica.open(self._session(), self._topic.name)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._current().close()

    async def wait_for(self, receipt: Receipt, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Wait until the table has a message that you have sent, or a newer one of its key.

        `receipt` is what `send` has returned for this topic. Raises `TimedOut` after `timeout`, which is the client's
        timeout by default, and `ClientClosed` if the table is closed.
        """
        await self._current().wait_for(checked(receipt, Receipt, "receipt"), wait_seconds(timeout))

    async def catch_up(self, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Wait until the table has all messages that were stored before this call.

        Raises `TimedOut` after `timeout`, which is the client's timeout by default, and `ClientClosed` if the table is
        closed.
        """
        await self._current().wait_for(None, wait_seconds(timeout))

    def changes(self, *, timeout: Duration | None = None) -> AsyncIterator[str]:
        """Return an iterator over the keys that are set or deleted after this call.

        The table already has the change when you get its key. A key that changes several times before you get it may
        come only once. The iterator ends when the table is closed, or after `timeout` without a change.
        """
        return _Changes(self._current(), wait_seconds(timeout))


class _Changes(AsyncIterator[str]):
    """Unlike a generator, it can go on after a wait for its next key was cancelled."""

    def __init__(self, replica: Replica, timeout_s: float | None) -> None:
        self._replica = replica
        self._timeout_s = timeout_s
        self._listener = replica.listen()
        self._taken: deque[bytes] = deque()

    async def __anext__(self) -> str:
        if not self._taken:
            self._taken += await self._replica.take_changes(self._listener, self._timeout_s)
        if not self._taken:
            raise StopAsyncIteration
        return text_of(self._taken.popleft())
