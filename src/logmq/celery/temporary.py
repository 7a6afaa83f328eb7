"""Queues that belong to one process, such as those for control commands, their replies, and events.

The broker knows nothing of them, so a process that dies leaves nothing behind. All messages for the temporary queues of
an exchange go to one topic. A queue is an offset in that topic, and skips the messages that its bindings do not match.
"""

import math
import re
import threading
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import NamedTuple

import kombu

import logmq
from logmq.celery.bindings import matches
from logmq.celery.following import Follower
from logmq.celery.messages import has_expired, incoming
from logmq.results.namespace import Namespace, end_offsets

_OF_ONE_PROCESS = re.compile(r"@|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_READY_MAX = 1000
"""Messages that a queue reads ahead of its consumer."""


def is_temporary(name: str, *, exclusive: bool, auto_delete: bool) -> bool:
    """Whether a queue belongs to one process.

    `auto_delete` alone does not tell: several workers may share such a queue, and each task must go to only one. The
    queues that Celery declares for one process have a node name or a UUID in their names.
    """
    return exclusive or name.endswith(".pidbox") or (auto_delete and _OF_ONE_PROCESS.search(name) is not None)


def carries_commands_or_events(name: str) -> bool:
    """Whether Celery has declared a queue for its own messages."""
    return name.endswith(".pidbox") or name.startswith("celeryev.")


def ensure_exchange_topic(namespace: Namespace, exchange: str) -> logmq.TopicInfo:
    """Describe the topic of an exchange, and create it if need be. That of the default one keeps `rpc://` results."""
    return namespace.ensure_topic(namespace.topic("exchange", exchange), {"retention.ms": "1h" if exchange else "1d"})


class _Source:
    """The messages that one exchange has for one queue."""

    def __init__(self, queue: TemporaryQueue, namespace: Namespace, exchange: str) -> None:
        self.bindings: frozenset[tuple[str, str]] = frozenset()
        """Pairs of the exchange's type and a routing key."""
        self._queue = queue
        self._topic = partial(namespace.topic, "exchange", exchange)
        self._describe = partial(ensure_exchange_topic, namespace, exchange)
        info = self._describe()
        self._offsets, self._loss_epoch = end_offsets(info), info.loss_epoch
        self._reached = datetime.now(UTC)
        """The time of the last record, from which to continue if the broker has lost data and reuses offsets."""
        self._follower: Follower | None = None
        self._catching_up = threading.Lock()

    def follow(self) -> None:
        if self._follower is None or self._follower.is_stopped:
            self._follower = Follower(self._topic(), dict(self._offsets), self)

    def stop(self) -> None:
        if self._follower is not None:
            self._follower.stop()

    def catch_up(self) -> None:
        """Read until the queue has a message, or the topic has no more, unless a follower is reading already."""
        if self._follower is not None and not self._follower.is_stopped:
            return
        with self._catching_up:
            info = self._describe()
            if (end_offsets(info), info.loss_epoch) == (self._offsets, self._loss_epoch):
                return
            with self._unread(info) as subscription:
                for records in subscription.batches():
                    self._add(records)
                    if self._queue.ready:
                        break

    def _unread(self, info: logmq.TopicInfo) -> logmq.Subscription[bytes]:
        if info.loss_epoch != self._loss_epoch:
            since = self._topic().read(start=self._reached + timedelta(milliseconds=1))
            self._offsets, self._loss_epoch = end_offsets(info), info.loss_epoch
            return since
        try:
            return self._topic().read(start=dict(self._offsets))
        except logmq.OffsetOutOfRange:  # retention has deleted the oldest
            return self._topic().read()

    def on_records(self, records: list[logmq.Record[bytes]]) -> None:
        self._add(records)
        self._queue.notify()
        with self._queue.changed:
            self._queue.changed.wait_for(lambda: len(self._queue.ready) < _READY_MAX or not self._queue.consumers)

    def on_failure(self, error: Exception) -> None:
        self._queue.failure = error
        self._queue.notify()

    def _add(self, records: list[logmq.Record[bytes]]) -> None:
        with self._queue.changed:
            for record in records:
                if any(matches(kind, pattern, record.key or "") for kind, pattern in self.bindings):
                    self._queue.ready.append(record)
                self._offsets[record.partition] = record.next_offset
            if records:
                self._reached = records[-1].timestamp or self._reached


class Delivery(NamedTuple):
    """A message, and where it came from."""

    queue: TemporaryQueue
    record: logmq.Record[bytes]
    message: kombu.Message


class TemporaryQueue:
    """A queue that gets the messages sent after it was declared. It reads them only when a consumer asks."""

    def __init__(self, namespace: Namespace) -> None:
        self.ready: deque[logmq.Record[bytes]] = deque()
        self.changed = threading.Condition()
        self.failure: Exception | None = None
        self.message_ttl_ms = math.inf
        self.consumers: list[Callable[[], None]] = []
        """For each consumer, the function that wakes it."""
        self._namespace = namespace
        self._sources: dict[str, _Source] = {}

    def bind(self, exchange: str, exchange_type: str, routing_key: str) -> None:
        """Get the matching messages of an exchange from now on."""
        if exchange not in self._sources:
            self._sources.setdefault(exchange, _Source(self, self._namespace, exchange))
        self._sources[exchange].bindings |= {(exchange_type, routing_key)}
        if self.consumers:
            self._sources[exchange].follow()

    def copy(self) -> TemporaryQueue:
        """An empty queue with the same bindings."""
        copy = TemporaryQueue(self._namespace)
        copy.message_ttl_ms = self.message_ttl_ms
        for exchange, source in list(self._sources.items()):
            for exchange_type, routing_key in source.bindings:
                copy.bind(exchange, exchange_type, routing_key)
        return copy

    def unbind(self, exchange: str, exchange_type: str, routing_key: str) -> None:
        """Stop receiving the messages of an exchange that match this routing key."""
        if exchange in self._sources:
            self._sources[exchange].bindings -= {(exchange_type, routing_key)}

    def add_consumer(self, wake: Callable[[], None]) -> None:
        """Read in the background, and call `wake` when there are messages."""
        self.consumers.append(wake)
        for source in list(self._sources.values()):
            source.follow()
        self.notify()

    def remove_consumer(self, wake: Callable[[], None]) -> None:
        """Remove a consumer. After the last one, the queue stops reading its sources."""
        with self.changed:
            self.consumers.remove(wake)
            self.changed.notify_all()
        if not self.consumers:
            for source in list(self._sources.values()):
                source.stop()

    def notify(self) -> None:
        """Wake the consumers if there is something for them."""
        if self.ready or self.failure is not None:
            for wake in list(self.consumers):
                wake()

    def pop_nowait(self) -> Delivery | None:
        """The next message that has been read, and has not expired."""
        with self.changed:
            self.changed.notify_all()
            while self.ready:
                record = self.ready.popleft()
                message = incoming(record.value, record.headers, redelivered=False)
                if not has_expired(message, record.timestamp_ms, self.message_ttl_ms):
                    return Delivery(self, record, message)
        return None

    def pop(self) -> Delivery | None:
        """The next message, for which it asks the broker if need be."""
        while (delivery := self.pop_nowait()) is None:
            for source in list(self._sources.values()):
                if not self.ready:
                    source.catch_up()
            if not self.ready:
                break
        return delivery

    def requeue(self, record: logmq.Record[bytes]) -> None:
        """Make a message the next one again."""
        self.ready.appendleft(record)
        self.notify()


class TemporaryQueues(dict[str, TemporaryQueue]):
    """The temporary queues of a process, by name. Celery may declare one on one connection and use it on another."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace

    def declare(self, name: str) -> TemporaryQueue:
        """The queue of this name, which is new if there was none."""
        if (queue := self.get(name)) is None:
            queue = TemporaryQueue(self._namespace)
            if not carries_commands_or_events(name) and not name.startswith("bcast."):  # never addressed by name
                queue.bind("", "direct", name)
            queue = self.setdefault(name, queue)
        return queue


class Broadcasts(dict[str, TemporaryQueue]):
    """For durable queues by name, the part that gets the messages of fanout exchanges. Each consumer gets them all."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace

    def declare(self, name: str) -> TemporaryQueue:
        """Return the broadcast part of a queue, and create it if there is none."""
        return self.setdefault(name, TemporaryQueue(self._namespace))

    def for_consumer(self, name: str) -> TemporaryQueue | None:
        """A queue for one consumer. The first also gets what has arrived since the queue was bound."""
        queue = self.get(name)
        return queue.copy() if queue is not None and queue.consumers else queue
