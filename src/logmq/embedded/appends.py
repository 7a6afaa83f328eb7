"""Appends made by the threads of a program that embeds the broker.

Each thread checks and encodes its messages itself. The event loop only stores them, and what arrives while it waits for
the disk becomes the next commit. The thread sleeps on a lock, which costs a fraction of a coroutine and its future.
"""

import threading
from collections.abc import Callable, Coroutine, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Protocol

from logmq.broker.broker import BrokerCore
from logmq.broker.producing import contents, values
from logmq.broker.producing.contents import Content
from logmq.broker.producing.rules import RecordRefused, check_size
from logmq.errors import LogMQError, UnknownTopic
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, Appending, AppendResult

_CHECK_INTERVAL_S = 1.0
"""How often a waiting thread checks that the broker is still running."""


class Thread(Protocol):
    """The broker's thread. All methods raise BrokerClosed."""

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the broker's event loop and wait for its result."""
        ...

    def call_soon(self, work: Callable[[], None]) -> None:
        """Let the loop run `work`, and do not wait."""
        ...

    def check(self) -> None:
        """Check that the loop still runs."""
        ...


class Appends:
    """Prepares appends and waits for them. Its methods may be called from any thread but the broker's.

    They return the offsets of what was stored. Raises: LogMQError: nothing was stored.
    """

    def __init__(self, thread: Thread, broker: BrokerCore, clock: Clock) -> None:
        self._thread = thread
        self._broker = broker
        self.clock = clock

    def message(self, topic_name: str, content: Content, partition: int | None) -> int:
        """Store a message with a key or headers. Without a `partition` it goes to that of its key, or to the first."""
        topic = self._topic(topic_name, Format.BATCH)
        if partition is not None or content.key is None:
            return self._contents(topic, partition or 0, [content])[0]

        check_size(topic, content.size)  # before the event loop hashes the key
        until_stored = ExitStack()
        try:
            topic, partition = self._thread.call(self._place(topic_name, content.key, until_stored))
            return self._contents(topic, partition, [content])[0]
        finally:
            with suppress(LogMQError):  # the broker has stopped, but the message may be stored
                self._thread.call_soon(until_stored.close)

    async def _place(self, topic_name: str, key: bytes, until_stored: ExitStack) -> tuple[TopicMetadata, int]:
        placement = self._broker.key_placement
        until_stored.enter_context(await placement.hold(topic_name))
        topic = self._broker.topics.get(topic_name)
        place = await placement.for_keys(topic, [key])
        return topic, place(key)

    def payloads(self, topic_name: str, payloads: Sequence[bytes], partition: int) -> list[int]:
        """Store messages without keys and headers, at least one, in one commit: all or none."""
        topic = self._topic(topic_name, Format.PLAIN)
        if topic.format is Format.BATCH:
            return self._contents(topic, partition, [Content(payload) for payload in payloads])
        where = TopicPartition(topic.name, partition)
        self._broker.check_producible(where)
        for error in values.too_large(topic, payloads).values():
            raise error
        return self._store(topic, values.append_of(topic, where, payloads, self.clock.now_ms()))

    def _topic(self, name: str, format: Format) -> TopicMetadata:
        """The topic for messages that need `format`. The event loop is asked only if it is missing or does not fit."""
        try:
            topic = self._broker.topics.get(name)
        except UnknownTopic:
            pass
        else:
            if topic.format is format or format is Format.PLAIN:
                return topic
        return self._thread.call(self._open_topic(name, format))

    async def _open_topic(self, name: str, format: Format) -> TopicMetadata:
        topic, _ = await self._broker.topics.ensure(name, format=format)
        return await self._broker.choose_format(topic, lambda _: format is Format.BATCH)

    def _contents(self, topic: TopicMetadata, partition: int, several: Sequence[Content]) -> list[int]:
        where = TopicPartition(topic.name, partition)
        self._broker.check_producible(where, keyed=True)
        try:
            append = contents.append_of(topic, where, several, self.clock.now_ms())
        except RecordRefused as refused:
            raise refused.cause from None
        return self._store(topic, append)

    def _store(self, topic: TopicMetadata, append: Append) -> list[int]:
        (place,) = all_stored(self._wait_for(append))
        return [place.first_offset + offset for offset in values.offsets_of(topic, append)]

    def _wait_for(self, append: Append) -> list[AppendResult]:
        results: list[AppendResult] = []
        waiting = threading.Lock()  # looked up now, as gevent may have replaced it
        waiting.acquire()

        def begin() -> None:
            try:
                self._broker.records.append([append]).add_done_callback(end)
            except BaseException:  # a bug, which the loop logs
                waiting.release()
                raise

        def end(appending: Appending) -> None:
            results.extend(appending.result())
            waiting.release()

        self._thread.call_soon(begin)
        while not waiting.acquire(timeout=_CHECK_INTERVAL_S):
            self._thread.check()
        return results
