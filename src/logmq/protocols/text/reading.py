"""Answers CONSUME and FOLLOW step by step, without waiting: each step returns what the caller has to do next.

    while not reading.done and (step := reading.step()) is not Step.DONE:
        bytes          write them; continue once the output has drained
        Step.READ      `await cursor.read(reading.partition, reading.offset, reading.size)`, then `take` or `fail`
        Step.CONFIRM   `await cursor.confirm(reading.partition)`; call `fail` if that raises
        Step.SYNC      `await broker.sync_acknowledged([reading.partition])`; call `fail` if that raises
        Step.UNPACK    call `unpack` in a thread
        Step.WAIT      `await records.wait_any({reading.partition: reading.offset}, None)`; call `fail` if that raises

reading_loop.py is that caller. Lines for successive offsets are answered from decoded chunks, many in one operation.
"""

import asyncio
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Protocol

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.chunks import unpacked_size
from logmq.broker.consuming.values import ChunkMessages, LargeBatch, messages_of
from logmq.errors import LogMQError, NotLeader, OffsetOutOfRange, UnknownPartition
from logmq.limits import KIB, READ_SIZE, TRANSIT_SMALL_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.text.answers import EOF, code_of, end, error_line, messages
from logmq.protocols.text.errors import TopicReplaced
from logmq.protocols.text.requests import Edge, Start
from logmq.runtime.transit import Share
from logmq.security.access import Access, Operation, ResourceType
from logmq.storage.engine import Chunk


class ReadingStep(Enum):
    """What a reading needs next."""

    READ = "read"
    CONFIRM = "confirm"
    SYNC = "sync"
    UNPACK = "unpack"
    WAIT = "wait"
    DONE = "done"


type Progress = bytes | ReadingStep

_FEW = 8
"""A small read is enough for up to this many messages."""

_STEP_COUNT = 4_000
"""Messages in one step, so that small ones let other clients have their turn."""

_STEP_SIZE = READ_SIZE
"""Bytes of the messages in one step, on average. A client that stops reading leaves as many in memory."""

_CONFIRMED_S = 0.1
"""For so long, a broker that does not lead a partition relies on the leader's word that no message was deleted."""

_SMALL_READ_SIZE = 4 * KIB
_RUN_MIN = 8
"""The number of messages in the first comparison that checks whether lines ask for successive ones."""


class Reading(Protocol):
    """A request that reads messages, and its progress."""

    @property
    def partition(self) -> TopicPartition:
        """The partition to read."""
        ...

    @property
    def offset(self) -> int:
        """The next offset to read."""
        ...

    @property
    def size(self) -> int:
        """The number of bytes to read."""
        ...

    @property
    def done(self) -> bool:
        """Whether the whole answer has been returned."""
        ...

    def step(self) -> Progress:
        """The next lines of the answer, or what the reading needs next."""
        ...

    def take(self, chunk: Chunk) -> None:
        """Accept the chunk that `ReadingStep.READ` asked for."""
        ...

    def fail(self, error: LogMQError) -> None:
        """Accept the error of the read or wait that was asked for."""
        ...

    def pause(self) -> None:
        """The client has to read first. Keep no messages meanwhile, apart from those that the cursor has."""
        ...

    @property
    def unpack(self) -> Callable[[], None]:
        """Decodes the batch that `ReadingStep.UNPACK` was about."""
        ...


class ChunkCursor:
    """The chunk that a connection decoded last: the next CONSUME lines usually ask for the messages that follow in it.

    The chunk is not used once its messages may have been deleted: the topic was dropped and created again, trimmed or
    compacted. Only the partition's leader notices that, so any other broker asks it for the bounds now and then.

    A large chunk has a share of the memory in transit. Other readers wait for that share only until it is set aside.
    """

    __slots__ = (
        "_compaction_version", "_confirmed_until", "_is_set_aside", "_messages", "_partition", "_share", "_topic_id",
        "broker",
    )  # fmt: skip

    def __init__(self, broker: BrokerCore) -> None:
        self.broker = broker
        self._confirmed_until = 0.0
        """Until then, the chunk is used without asking the partition's leader."""
        self._partition: TopicPartition | None = None
        self._topic_id = -1
        self._compaction_version: int | None = None
        """The partition's compaction version before the chunk was read."""
        self._messages: ChunkMessages | None = None
        self._share = Share(broker.transit.answers)
        self._is_set_aside = True

    def messages(self, partition: TopicPartition, offset: int, size: int) -> ChunkMessages | ReadingStep:
        """The messages from the first one at or after `offset` on, or what the caller has to wait for first.

        Raises: LogMQError, as `RecordStore.read`.
        """
        held = self._held(partition, offset)
        if held is not None:
            is_current = self.broker.leads_all([partition]) or asyncio.get_running_loop().time() < self._confirmed_until
            return held if is_current else ReadingStep.CONFIRM
        self.forget()
        self._compaction_version = self.broker.compaction_version(partition)
        chunk = self.broker.records.read_nowait(partition, offset, size)
        line = self._share.line
        if chunk is None or (line.is_full and not line.passes(unpacked_size(chunk))):
            return ReadingStep.READ
        return self.hold(partition, chunk)

    async def read(self, partition: TopicPartition, offset: int, size: int) -> Chunk:
        """Read a chunk for `hold`. A large chunk waits for memory. Raises: LogMQError, as `RecordStore.read`."""
        self._is_set_aside = False
        read = partial(self.broker.records.read, partition, offset)
        return await self._share.load(read, unpacked_size, size, topic=partition.topic)

    async def confirm(self, partition: TopicPartition) -> None:
        """Ask the leader for the bounds, which show whether the chunk is still valid. Raises: LogMQError."""
        await self.broker.refresh_bounds([partition])
        self._confirmed_until = asyncio.get_running_loop().time() + _CONFIRMED_S

    async def wait_to_unpack(self) -> None:
        """Wait for the memory to decode a large batch."""
        self._is_set_aside = False
        await self._share.wait_for_answer(READ_SIZE)

    def hold(self, partition: TopicPartition, chunk: Chunk) -> ChunkMessages:
        """Decode a chunk that was just read, and keep it. Raises: LogMQError, if the topic or partition is gone."""
        topic = self.broker.topics.get(partition.topic)
        decoded = messages_of(topic, chunk)
        if chunk.data:
            self._partition = partition
            self._topic_id = topic_id(topic, partition)
            self._messages = decoded
            self._confirmed_until = asyncio.get_running_loop().time() + _CONFIRMED_S
        self._share.hold(decoded.size)
        self._is_set_aside = False
        return decoded

    def count_decoded(self) -> None:
        """Charge the share for what has been decompressed since the chunk was read."""
        if self._messages is not None and (size := self._messages.size) > max(self._share.size, TRANSIT_SMALL_SIZE):
            self._share.hold(size)
            self._is_set_aside = False

    def set_aside(self) -> None:
        """Keep the chunk for the client's next request, without letting other readers wait for its memory."""
        if not self._is_set_aside:
            self._is_set_aside = True
            self._share.release()
            self._share.hold_for_client(0 if self._messages is None else self._messages.size)

    def wait_for_client(self) -> None:
        """The client has to read first, which may take long. Keep the chunk only if there is ample memory."""
        if self._messages is not None and self.broker.transit.is_scarce:
            self.forget()
        elif self._messages is not None:
            self.set_aside()

    def forget(self) -> None:
        """Release the chunk. A read that waits for memory goes on waiting."""
        self._messages = None
        if self._share.size:
            self._share.release()

    def _held(self, partition: TopicPartition, offset: int) -> ChunkMessages | None:
        held = self._messages
        if held is None or partition != self._partition or not held.first_offset <= offset < held.next_offset:
            return None
        if topic_id(self.broker.topics.get(partition.topic), partition) != self._topic_id:
            return None
        try:
            bounds = self.broker.records.bounds(partition)
        except NotLeader:  # this broker has handed the partition over since
            return None
        if bounds.log_start_offset > held.first_offset or bounds.compaction_version != self._compaction_version:
            return None
        # After the start of the last message, the next one is in the next chunk.
        return held if held.find(offset, 1) < len(held.offsets) else None


def topic_id(topic: TopicMetadata, partition: TopicPartition) -> int:
    """The id of the topic that has the partition now. Raises: UnknownPartition."""
    if partition.index >= topic.partition_count:
        raise UnknownPartition(topic.name, partition.index, topic.partition_count)
    return topic.id


def resolve(broker: BrokerCore, partition: TopicPartition, start: Start) -> int:
    """The offset of a start. Raises: UnknownTopic, UnknownPartition."""
    if not isinstance(start, Edge):
        return start
    bounds = broker.records.bounds(partition)
    if start is Edge.EARLIEST:
        return bounds.log_start_offset
    return bounds.last_stable_offset


class ConsumeRun:
    """CONSUME lines without a count: one MESSAGE, EOF or ERR for each offset."""

    __slots__ = (
        "_cursor", "_has_synced", "_index", "_is_at_earliest", "_offsets", "_passed", "_result", "partition", "unpack",
    )  # fmt: skip

    unpack: Callable[[], None]

    def __init__(
        self, cursor: ChunkCursor, partition: TopicPartition, offsets: list[int], *, is_at_earliest: bool = False
    ) -> None:
        """With `is_at_earliest`, the only offset stands for the start of the log, and moves with it."""
        self._cursor = cursor
        self._is_at_earliest = is_at_earliest
        self.partition = partition
        self._offsets = offsets
        self._index = 0
        """The number of offsets that are answered."""
        self._passed = 0
        """There are no messages between the offset asked for next and this one."""
        self._result: ChunkMessages | LogMQError | None = None
        """The result of the last read or wait."""
        self._has_synced = False

    @property
    def offset(self) -> int:
        """The offset asked for next."""
        return max(self._offsets[self._index], self._passed)

    @property
    def size(self) -> int:
        """A small read for few lines."""
        if len(self._offsets) - self._index <= _FEW:
            return _SMALL_READ_SIZE
        return READ_SIZE

    @property
    def done(self) -> bool:
        """Whether every CONSUME line of the run has been answered."""
        return self._index == len(self._offsets)

    def step(self) -> Progress:
        """The answers to the next CONSUME lines, or what the caller has to do first, such as a read."""
        if self.done:
            return ReadingStep.DONE
        held = None
        try:
            found = self._next_messages()
            if isinstance(found, ReadingStep):
                return found
            held = found
            return self._answer(held)
        except LargeBatch as large:
            self._result = held  # the cursor would drop it if it has no message from the offset on
            self.unpack = large.unpack
            return ReadingStep.UNPACK
        except LogMQError as error:
            if self._is_at_earliest and isinstance(error, OffsetOutOfRange):
                self._passed = error.log_start_offset
                return b""
            self._next_line(1)
            self._cursor.broker.metrics.text["CONSUME"].failed(code_of(error))
            return error_line(error)

    def take(self, chunk: Chunk) -> None:
        """Accept the chunk that `ReadingStep.READ` has asked for, and keep it for the next step."""
        try:
            self._result = self._cursor.hold(self.partition, chunk)
        except LogMQError as error:
            self._result = error

    def fail(self, error: LogMQError) -> None:
        """Accept the error of the read that was asked for. The next step reports it."""
        self._result = error

    def pause(self) -> None:
        """Do nothing, since only the cursor has messages between two steps."""

    def _next_messages(self) -> ChunkMessages | ReadingStep:
        result = self._result
        self._result = None
        if isinstance(result, LogMQError):
            raise result
        return result or self._cursor.messages(self.partition, self.offset, self.size)

    def _answer(self, held: ChunkMessages) -> Progress:
        first = self._index
        if held.first_offset == held.next_offset:
            reached = max(self.offset, held.next_offset)
            if not self._has_synced and reached < self._cursor.broker.acknowledged_end(self.partition):
                self._has_synced = True
                return ReadingStep.SYNC
            self._next_line(1)
            return EOF
        index = held.find(self.offset, len(self._offsets) - first)
        if index == len(held.offsets):  # it was inside the chunk's last message
            self._passed = held.next_offset
            return b""
        count = _matching(self._offsets, first, held.offsets, index)
        if count > 1:
            count = min(count, held.count_within(_STEP_SIZE))
        self._next_line(count)
        return messages(held.offsets[index : index + count], held.payloads(index, index + count))

    def _next_line(self, count: int) -> None:
        self._index += count
        self._passed = 0


def _matching(requested: list[int], i: int, found: list[int], j: int) -> int:
    """The number of offsets from `requested[i]` on that match those from `found[j]` on. The first pair always counts.

    Compares slices that grow as long as they are equal and shrink when they are not, so lines that jump about in the
    log cost only a few comparisons each.
    """
    limit = min(len(requested) - i, len(found) - j)
    count = 1
    width = _RUN_MIN
    grows = True
    while count < limit and width:
        stop = min(count + width, limit)
        if requested[i + count : i + stop] == found[j + count : j + stop]:
            count = stop
            width *= 4 if grows else 1
        else:
            grows = False
            width //= 4
    return count


class MessageReading:
    """CONSUME with a count, or FOLLOW (a count of None): MESSAGE lines, then END, or ERR if it fails."""

    __slots__ = (
        "_access",
        "_broker",
        "_cursor",
        "_found",
        "_has_synced",
        "_is_at_earliest",
        "_left",
        "_result",
        "_topic_id",
        "_until",
        "done",
        "offset",
        "partition",
        "unpack",
    )  # fmt: skip

    unpack: Callable[[], None]

    def __init__(
        self, cursor: ChunkCursor, access: Access, partition: TopicPartition, start: Start, count: int | None
    ) -> None:
        """Prepare to read `count` messages from `start` on, or to follow the partition if `count` is None.

        Raises: UnknownTopic, UnknownPartition.
        """
        self._access = access
        self._cursor = cursor
        self._broker = broker = cursor.broker
        self._topic_id = topic_id(broker.topics.get(partition.topic), partition)
        self.partition = partition
        self.offset = resolve(broker, partition, start)
        self._is_at_earliest = start is Edge.EARLIEST
        """Until the first read has succeeded, the offset moves with the start of the log."""
        self._left = count
        self._until: int | None = None
        """The offset at which a FOLLOW ends if its client does not wait for more."""
        self._result: Chunk | LogMQError | None = None
        self._found: ChunkMessages | None = None
        """The last chunk, until all of its messages are in the answer."""
        self._has_synced = False
        self.done = False
        """Whether the whole answer has been returned."""

    @property
    def size(self) -> int:
        """A small read for few messages."""
        if self._left is None or self._left > _FEW:
            return READ_SIZE
        return _SMALL_READ_SIZE

    def step(self) -> Progress:
        """The next lines of the answer, or what the caller has to do first, such as a read or a wait."""
        if self.done:
            return ReadingStep.DONE
        try:
            return self._advance()
        except LargeBatch as large:
            self.unpack = large.unpack
            return ReadingStep.UNPACK
        except LogMQError as error:
            if self._is_at_earliest and isinstance(error, OffsetOutOfRange):
                self.offset = error.log_start_offset
                return b""
            self.done = True
            self._broker.metrics.text["FOLLOW" if self._left is None else "CONSUME"].failed(code_of(error))
            return error_line(error)

    def take(self, chunk: Chunk) -> None:
        """Accept the chunk that `ReadingStep.READ` has asked for, and keep it for the next step."""
        self._result = chunk

    def fail(self, error: LogMQError) -> None:
        """Accept the error of the read or the wait that was asked for. The next step reports it."""
        self._result = error

    def pause(self) -> None:
        """Drop the chunk. The next step gets it from the cursor, or reads it again."""
        self._found = None

    def finish(self) -> bytes:
        """End it here. Returns the last line of the answer, or nothing if it has ended already."""
        if self.done:
            return b""
        self.done = True
        return end(self.offset)

    def finish_at_end(self) -> None:
        """End it where the partition ends now: the client has sent another line or closed its side."""
        try:
            visible_end = self._broker.records.bounds(self.partition).last_stable_offset
            self._until = max(visible_end, self._broker.acknowledged_end(self.partition))
        except LogMQError:
            self._until = self.offset

    def _advance(self) -> Progress:
        if self._access.limited:  # the right may have been revoked during a wait
            self._access.require(Operation.READ, ResourceType.TOPIC, self.partition.topic)
        topic = self._broker.topics.get(self.partition.topic)
        if topic_id(topic, self.partition) != self._topic_id:
            raise TopicReplaced(topic.name)
        if self._left == 0 or (self._until is not None and self.offset >= self._until):
            return self.finish()
        found = self._found or self._next_messages()
        if isinstance(found, ReadingStep):
            return found
        self._is_at_earliest = False
        if found.first_offset == found.next_offset:
            self.offset = max(self.offset, found.next_offset)  # it may have been inside the last message
            if self._left is not None or self._until is not None:
                return self._sync_or_finish()
            self._cursor.forget()  # the wait may be long
            return ReadingStep.WAIT
        self._found = found
        return self._answer(found)

    def _sync_or_finish(self) -> Progress:
        """At the end of the visible messages, sync once if more have been acknowledged."""
        if self._has_synced or self.offset >= self._broker.acknowledged_end(self.partition):
            return self.finish()
        self._has_synced = True
        return ReadingStep.SYNC

    def _next_messages(self) -> ChunkMessages | ReadingStep:
        result = self._result
        self._result = None
        if isinstance(result, LogMQError):
            raise result
        if result is not None:
            return self._cursor.hold(self.partition, result)
        return self._cursor.messages(self.partition, self.offset, self.size)

    def _answer(self, found: ChunkMessages) -> bytes:
        count_max = _STEP_COUNT if self._left is None else min(_STEP_COUNT, self._left)
        found.find(self.offset, 1)  # so that the sizes of some messages are known
        count_max = min(count_max, found.count_within(_STEP_SIZE))
        index = found.find(self.offset, count_max + 1)
        stop = min(len(found.offsets), index + count_max)
        if stop < len(found.offsets):
            self.offset = found.offsets[stop]
        else:
            self.offset = found.next_offset
            self._found = None
        lines = messages(found.offsets[index:stop], found.payloads(index, stop))
        if self._left is not None:
            self._left -= stop - index
            if not self._left:
                return lines + self.finish()
        return lines
