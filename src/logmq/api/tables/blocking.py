"""`logmq.Table`: a live table for programs without asyncio."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Self

from logmq.api.arguments.values import Duration, wait_seconds
from logmq.api.record import Receipt
from logmq.api.session.handles import TopicHandle
from logmq.api.session.runner import SessionThread
from logmq.api.tables.mapping import TableMapping, text_of
from logmq.api.tables.replica import ChangedKeys, Replica
from logmq.client.errors import ClientClosed
from logmq.values.arguments import checked


class Table[T](TableMapping[T]):
    """A read-only mapping of a compacted topic's keys to their newest values. Get one from `Topic.table`.

    Its `with` block begins once it is complete, and it follows changes until the block ends. Beginning raises
    `UnknownTopic`, `RequestError` if the topic is not compacted, or `TimedOut`. Reading a value that does not have the
    topic's type raises `DecodeError`.

    It is thread-safe. A forked process loads its own copy when it first uses the table.
    """

    def __init__(self, topic: TopicHandle[T], runner: Callable[[], SessionThread]) -> None:
        super().__init__(topic)
        self._runner = runner
        self._following_process: int | None = None
        """The process whose thread keeps the replica current; None outside the block."""
        self._fork_locks: dict[int, threading.RLock] = {}
        """By process, since a child could inherit a lock that is held."""

    def __enter__(self) -> Self:
        self._check_unopened()
        self._open()
        return self

    def __exit__(self, *_: object) -> None:
        is_following = self._following_process == os.getpid()
        self._following_process = None
        replica = self._current()
        if is_following:
            with suppress(ClientClosed):
                self._runner().call(replica.close())
        replica.is_closed = True

    def _open(self) -> None:
        runner = self._runner()
        self._replica = runner.call(Replica.open(runner.session, self._topic.name))
        self._following_process = os.getpid()

    def _current(self) -> Replica:
        if self._is_inherited():
            with self._fork_locks.setdefault(os.getpid(), threading.RLock()):
                if self._is_inherited():
                    self._open()
        return super()._current()

    def _is_inherited(self) -> bool:
        return self._following_process not in {None, os.getpid()}

    def wait_for(self, receipt: Receipt, *, timeout: Duration | None = None) -> None:
        """Wait until the table has a message that you have sent, or a newer one of its key.

        `receipt` is what `send` has returned for this topic. Raises `TimedOut` after `timeout`, which is the client's
        timeout by default, and `ClientClosed` if the table is closed.
        """
        self._runner().call(self._current().wait_for(checked(receipt, Receipt, "receipt"), wait_seconds(timeout)))

    def catch_up(self, *, timeout: Duration | None = None) -> None:
        """Wait until the table has all messages that were stored before this call.

        Raises `TimedOut` after `timeout`, which is the client's timeout by default, and `ClientClosed` if the table is
        closed.
        """
        self._runner().call(self._current().wait_for(None, wait_seconds(timeout)))

    def changes(self, *, timeout: Duration | None = None) -> Iterator[str]:
        """Return an iterator over the keys that are set or deleted after this call.

        The table already has the change when you get its key. A key that changes several times before you get it may
        come only once. The iterator ends when the table is closed, or after `timeout` without a change.
        """
        timeout_s = wait_seconds(timeout)
        replica = self._current()
        runner = self._runner()

        async def listen() -> ChangedKeys:
            return replica.listen()

        def changed_keys(listener: ChangedKeys) -> Iterator[str]:
            while not replica.is_closed and (keys := runner.call(replica.take_changes(listener, timeout_s))):
                yield from map(text_of, keys)

        return changed_keys(runner.call(listen()))
