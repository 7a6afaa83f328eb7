"""Tells the queues that wait at the end of a topic of each commit, and reads its messages from memory.

    commit --> the store's recent commits --> an Arrival --> ready jobs --> the worker that has waited longest

New messages stay where their commit has left them until a worker has credit. They are then read, checked and packed
once for all queues, and a queue needs no task to enter them. That works for ordinary messages, which are ready at once
and in their order. A queue stops waiting when any others arrive, or too many at once. It then reads them from the log,
as a queue that is behind does (intake/).

Nothing is kept here. The messages are in two caches of the whole broker, the store's and the `JobReader`'s, and those
that have been evicted are read from the log.

A queue with key order stops waiting at each commit. So the partitions of a topic stay watched for a moment after its
last queue has stopped, and a queue can ask which of them have had commits.

Under load, several commits are handed over together (coalescing.py).

A *hand-over* tells the waiting queues of a topic which of its partitions have had commits.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from itertools import takewhile

from msgspec import Struct

from logmq.broker.queues.messages.coalescing import Coalescing
from logmq.broker.queues.messages.reading import JobReader
from logmq.broker.queues.state.job_list import pack_run
from logmq.broker.queues.state.values import Anchor
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError
from logmq.limits import RECENT_COMMIT_SIZE_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.waiters import set_outcome

_LINGER_S = 1.0
"""For how long a topic with several partitions stays watched although no queue waits at its end."""


class Arrival(Struct, frozen=True):
    """The ordinary messages from some offset to the end of a partition."""

    next_offset: int
    log_start_offset: int
    time_ms: int
    """When they were read, which is since when their jobs are ready."""
    ready: bytes = b""
    """Their jobs, as packed `Columns`."""
    anchor: Anchor | None = None
    """The offset and the checksum of the last frame or batch; None if there are no messages."""


type ReadArrival = Callable[[TopicMetadata, int, int], Arrival | None]
"""Takes a topic, the index of a partition and an offset, and returns what `TopicEnds.read` does."""

type Receive = Callable[[Collection[int], ReadArrival], bool]
"""Takes the partitions that have had commits. Returns False if the queue has to read their messages from the log."""


class _SharedReads:
    """Reads the messages of one hand-over when the first queue asks for them, and gives other queues the same."""

    __slots__ = ("_found", "_read")

    def __init__(self, read: ReadArrival) -> None:
        self._read = read
        self._found: dict[tuple[int, int], Arrival | None] = {}
        """By partition and offset."""

    def read(self, topic: TopicMetadata, index: int, offset: int) -> Arrival | None:
        """Return what `TopicEnds.read` does, and reuse the result if another queue has asked for the same offset."""
        if (index, offset) not in self._found:
            self._found[index, offset] = self._read(topic, index, offset)
        return self._found[index, offset]


class _TopicEnd:
    """The queues that wait at the end of one topic, and the commits that have yet to be handed to them."""

    __slots__ = ("changed", "coalescing", "is_gathering", "last_commits", "lingering", "log_ids", "waiting", "watched")

    def __init__(self) -> None:
        self.waiting: dict[asyncio.Future[None], Receive] = {}
        """For each queue, the future that ends its `watch`, and its callback."""
        self.watched: list[TopicPartition] = []
        self.log_ids: tuple[int, ...] = ()
        """The ids of the logs of the watched partitions."""
        self.last_commits: dict[int, int] = {}
        """By partition, the number of its last commit, in ascending order. At first, that of the start of the watch."""
        self.lingering: asyncio.TimerHandle | None = None
        """Ends the watch unless a queue is waiting again by then."""
        self.changed: dict[int, int] = {}
        """How many commits have yet to be handed over, by partition."""
        self.is_gathering = False
        """Whether a hand-over is scheduled."""
        self.coalescing = Coalescing()


class TopicEnds:
    """The queues of a single broker that wait at the ends of their topics. Not thread-safe."""

    def __init__(self, logs: TopicLogs, reader: JobReader, clock: Clock) -> None:
        self._store = logs.led
        """The partitions that this broker leads, which on a single broker are all."""
        self._reader = reader
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._ends: dict[str, _TopicEnd] = {}
        """By topic."""
        self.commit_number = 0
        """Grows with each commit to a watched partition, and with each start of a watch."""

    async def watch(self, topic: TopicMetadata, receive: Receive) -> None:
        """Call `receive` after commits to a topic, until it returns False. Raises: what `receive` raises.

        When the last queue stops waiting, the watch ends. A topic with several partitions stays watched for
        `_LINGER_S`, so that `changed_since` can still tell which of them have had commits.
        """
        if (end := self._ends.get(topic.name)) is None:
            end = self._ends[topic.name] = _TopicEnd()
        if end.log_ids != topic.log_ids:
            self._watch_partitions(end, topic)

        fallen_behind: asyncio.Future[None] = self._loop.create_future()
        end.waiting[fallen_behind] = receive
        try:
            await fallen_behind
        finally:
            del end.waiting[fallen_behind]
            if not end.waiting and len(end.watched) == 1:  # nobody needs to ask which partition has changed
                self._end_watch(topic.name)
            elif not end.waiting:
                if end.lingering is not None:
                    end.lingering.cancel()
                end.lingering = self._loop.call_later(_LINGER_S, self._end_watch, topic.name)

    def _watch_partitions(self, end: _TopicEnd, topic: TopicMetadata) -> None:
        """Watch all partitions of a topic that is new here, or has been replaced or has grown."""
        for partition in end.watched:
            self._store.unwatch(partition, self._on_commit)
        end.watched = topic.partitions()
        for partition in end.watched:
            self._store.watch(partition, self._on_commit)

        self.commit_number += 1
        end.log_ids = topic.log_ids
        # Commits before the watch are unknown, so every partition counts as having had one just now.
        end.last_commits = dict.fromkeys(range(len(end.watched)), self.commit_number)

    def _end_watch(self, topic: str) -> None:
        """Stop watching the partitions of a topic, unless a queue waits at its end."""
        end = self._ends.get(topic)
        if end is not None and not end.waiting:
            del self._ends[topic]
            for partition in end.watched:
                self._store.unwatch(partition, self._on_commit)

    def changed_since(self, topic: TopicMetadata, commit_number: int) -> Iterable[int]:
        """The partitions of a topic that may have had commits since `self.commit_number` had this value."""
        end = self._ends.get(topic.name)
        if end is None or end.log_ids != topic.log_ids:
            return range(topic.partition_count)  # the topic is not watched, so any partition may have
        numbers = end.last_commits
        return takewhile(lambda index: numbers[index] > commit_number, reversed(numbers))  # newest first

    def has_pending_commit(self, topic: str) -> bool:
        """Whether a commit to a topic has yet to be handed over."""
        return topic in self._ends and bool(self._ends[topic].changed)

    def _on_commit(self, partition: TopicPartition) -> None:
        """Note a commit to a partition, and tell the waiting queues now, or together with other commits later."""
        end = self._ends[partition.topic]
        self.commit_number += 1
        end.last_commits.pop(partition.index, None)  # so that the partition moves to the end
        end.last_commits[partition.index] = self.commit_number
        if not end.waiting:  # the watch only lingers, for `changed_since`
            return

        end.changed[partition.index] = end.changed.get(partition.index, 0) + 1
        if end.is_gathering:  # the hand-over that is scheduled will include this commit
            return
        if len(end.watched) == 1:
            self._hand_over(end)
        else:  # in the next turn, since another partition of the commit may have more urgent jobs
            end.is_gathering = True
            self._loop.call_soon(self._hand_over, end)

    def _hand_over(self, end: _TopicEnd) -> None:
        """Tell the waiting queues of the commits since the last hand-over, and decide when the next hand-over is."""
        changed = end.changed
        end.changed = {}
        commit_count = max(changed.values(), default=0)
        read = _SharedReads(self.read).read if len(end.waiting) > 1 else self.read
        if commit_count:  # 0 if a pause has passed without commits
            for fallen_behind, receive in end.waiting.items():
                try:
                    # A queue that cannot take the messages from memory stops waiting, and reads them from the log.
                    if not fallen_behind.done() and not receive(changed, read):
                        fallen_behind.set_result(None)
                except Exception as error:
                    set_outcome(fallen_behind, None, error)  # that queue's `watch` raises it, and the others go on

        pause_s = end.coalescing.pause_after(self._loop.time(), commit_count, len(end.waiting))
        end.is_gathering = pause_s > 0
        if end.is_gathering:
            self._loop.call_later(pause_s, self._hand_over, end)

    def read(self, topic: TopicMetadata, index: int, offset: int) -> Arrival | None:
        """Read a partition from an offset to its end from memory, and describe those messages as ready jobs.

        The `JobReader` keeps the messages for the workers. Returns None if the messages have to be read from the log
        instead: they are too many, are not ordinary or not in memory, or a transaction is open. Raises: UnknownTopic.
        """
        partition = TopicPartition(topic.name, index)
        bounds = self._store.bounds(partition)
        now_ms = self._clock.now_ms()
        if offset == bounds.high_watermark:  # no new messages
            return Arrival(offset, bounds.log_start_offset, now_ms)
        has_open_transaction = bounds.last_stable_offset != bounds.high_watermark
        if has_open_transaction or not bounds.log_start_offset <= offset < bounds.high_watermark:
            return None

        try:
            chunk = self._store.read_nowait(partition, offset, RECENT_COMMIT_SIZE_MAX, uncommitted=True)
        except LogMQError:
            return None  # reading the log finds this again, and deals with it
        # The chunk must be in memory, and have exactly the messages from `offset` to the partition's end.
        if chunk is None or chunk.first_offset != offset or chunk.next_offset != bounds.high_watermark:
            return None

        window = self._reader.window_of(topic, index, chunk, bounds.compaction_version)
        messages = window.select_ordinary()
        if messages is None:
            return None
        anchor = window.anchor(len(window.offsets) - 1)
        if anchor is None:  # compaction or a conversion may have written the last batch
            return None

        self._reader.keep_new((topic.id, index), window, messages)
        ready = pack_run(messages.found, now_ms)
        return Arrival(chunk.next_offset, bounds.log_start_offset, now_ms, ready=ready, anchor=anchor)
