"""Applies `compression.type` to appends on their way to the store, whichever protocol they came by.

It runs after all checks, so size limits and quotas apply to what the client sent. Only the codec of a batch changes: it
keeps its records, its producer and its sequence numbers. A batch is stored as it came if it would not shrink, or would
grow beyond `max.message.bytes`. One that cannot be decompressed, or whose records disagree with its header, is refused.

Small appends are compressed at once, and others on a thread. Meanwhile later appends to the same partitions wait for
their turn, and those to other partitions pass.

A high level can take seconds for one batch, so such topics share a thread of their own. They get a fast level while
everybody is waiting for them: when their backlog causes backpressure, and when the broker stops.
"""

import asyncio
import threading
from collections.abc import Sequence
from itertools import accumulate

from msgspec.structs import replace

from logmq.broker.topics import Topics
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, Throttled, Unavailable, UnknownPartition
from logmq.limits import DECOMPRESSED_SIZE_MAX, KIB, SHOWN_BATCH_SIZE_MAX
from logmq.model import Format, Octets, TopicMetadata, TopicPartition, TopicSettings
from logmq.records import batches
from logmq.records.batches import CONTROL, HEADER_SIZE, BatchHeader, Compression
from logmq.records.compression import CODECS, CannotDecompress, ExpandsTooMuch, decompress, is_small, shrink, with_codec
from logmq.records.records import MalformedRecord, check_count
from logmq.runtime.background import Tasks, shielded
from logmq.storage.calls import PendingCall
from logmq.storage.engine import Append, Appending, RecordStore
from logmq.storage.waiters import set_outcome

_log = logger(__name__)

_INLINE_SIZE_MAX = 16 * KIB
"""Compressing this much takes about as long as handing the work to a thread and back, except at a high level."""
_HIGH_LEVELS_FROM = {"gzip": 7, "lz4": 10, "zstd": 10}
_FAST_LEVEL = 1
_THREAD_COUNT_MAX = 2

type _Target = tuple[Append, TopicMetadata | None]
"""An append, and its topic at the time of the call."""
type _Outcome = Append | LogMQError
"""An append with the codec of its topic, or why it is refused."""


class Compressor:
    """Compresses the appends to a store. Not thread-safe."""

    def __init__(self, store: RecordStore, topics: Topics) -> None:
        self._store = store
        self._topics = topics
        self._size_max = topics.config.append_queue_size_bytes
        self._refusal_size = topics.config.append_refusal_size
        self._held_size = 0
        self._last_held: dict[TopicPartition, asyncio.Task[None]] = {}
        """For each partition with appends that are held here, the task that passes the last one on."""
        self._capacity: asyncio.Future[None] | None = None
        self._threads = asyncio.Semaphore(_THREAD_COUNT_MAX)
        self._high_level_thread = asyncio.Semaphore(1)
        self._hurry = threading.Event()
        """While it is set, high levels are replaced. It is cleared when no append is held any more."""
        self._tasks = Tasks()

    async def compress(self, appends: Sequence[Append]) -> Sequence[Append]:
        """Compress in advance, for commits that also have rows of a table and so go to the broker's own store.

        Raises: UnknownPartition: a topic was dropped meanwhile; CannotDecompress, MalformedRecord.
        """
        targets = self._targets(appends)
        if _is_quick(targets):
            outcomes = self._recode(targets)
        else:
            async with self._threads_for(targets):
                outcomes = await asyncio.to_thread(self._recode, targets)
        kept, errors = self._sort_out(targets, outcomes)
        for error in errors.values():
            raise error
        return kept

    async def flush(self) -> None:
        """Wait until the appends that are held now have reached the store."""
        self._hurry.set()
        await self._tasks.wait()

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> Appending:
        """Compress the appends whose topics ask for it, and pass all of them on to the store, in order per partition.

        Arguments and results are those of `RecordStore.append`. A result may also be CannotDecompress or
        MalformedRecord.
        """
        for append in appends:  # every message passes here, so this makes no Python calls
            topic = self._topics.by_name.get(append.partition.topic)
            if self._last_held or (topic is not None and topic.settings.compression_type != "producer"):
                break
        else:
            return self._store.append(appends, atomic=atomic, at_once=at_once)

        targets = self._targets(appends)
        earlier = {self._last_held[one.partition] for one in appends if one.partition in self._last_held}
        call = PendingCall(appends, sum([len(one.data) for one in appends]), atomic=atomic)
        if not earlier and _is_quick(targets):
            self._pass_on(call, targets, self._recode(targets), at_once=at_once)
            return call

        if self._held_size >= self._refusal_size:
            call.complete([Throttled("too many messages are waiting to be compressed")] * len(appends))
            return call
        self._held_size += call.size
        if self._held_size >= self._size_max:
            self._hurry.set()
        task = self._tasks.start(self._append_later(call, targets, earlier))
        for append in appends:
            self._last_held[append.partition] = task
        return call

    def backpressure(self) -> asyncio.Future[None] | None:
        """None while more appends are welcome; otherwise a future that completes when they are again.

        Too many bytes may be waiting for compression here, or for a commit in the store.
        """
        if self._held_size < self._size_max:
            return self._store.backpressure()
        if self._capacity is None:
            self._capacity = asyncio.get_running_loop().create_future()
        return self._capacity

    async def _append_later(self, call: PendingCall, targets: list[_Target], earlier: set[asyncio.Task[None]]) -> None:
        try:
            for task in earlier:
                await task
            if _is_quick(targets):
                await self._pass_on_later(call, targets, self._recode(targets))
            else:
                # The thread is kept until the store has the result, which may be larger than the call.
                async with self._threads_for(targets):
                    await self._pass_on_later(call, targets, await asyncio.to_thread(self._recode, targets))
        except Exception as error:  # the caller must get an answer
            _log.exception("an append could not be compressed")
            call.complete([Unavailable(f"the messages could not be compressed: {error}")] * len(targets))
        finally:
            self._release(call)

    async def _pass_on_later(self, call: PendingCall, targets: list[_Target], outcomes: list[_Outcome]) -> None:
        if (drained := self._store.backpressure()) is not None:
            await shielded(drained)
        self._pass_on(call, targets, outcomes, at_once=False)

    def _pass_on(self, call: PendingCall, targets: list[_Target], outcomes: list[_Outcome], *, at_once: bool) -> None:
        kept, errors = self._sort_out(targets, outcomes)
        if errors and (call.atomic or not kept):
            first_error = errors[min(errors)]
            call.complete([errors.get(number, first_error) for number in range(len(targets))])
            return

        def complete(appending: Appending) -> None:
            results = iter(appending.result())
            call.complete([errors.get(number) or next(results) for number in range(len(targets))])

        self._store.append(kept, atomic=call.atomic, at_once=at_once).add_done_callback(complete)

    def _release(self, call: PendingCall) -> None:
        for append in call.appends:
            if self._last_held.get(append.partition) is asyncio.current_task():
                del self._last_held[append.partition]
        self._held_size -= call.size
        if not self._held_size:
            self._hurry.clear()
        if self._capacity is not None and self._held_size < self._size_max:
            set_outcome(self._capacity, None, None)
            self._capacity = None

    def _threads_for(self, targets: list[_Target]) -> asyncio.Semaphore:
        if any(topic is not None and _has_high_level(topic.settings) for _, topic in targets):
            return self._high_level_thread
        return self._threads

    def _recode(self, targets: list[_Target]) -> list[_Outcome]:
        """The appends with the codecs of their topics. For any thread."""
        recoder = _Recoder(self._hurry)
        return [recoder.append(append, topic) for append, topic in targets]

    def _targets(self, appends: Sequence[Append]) -> list[_Target]:
        return [(append, self._topic_of(append)) for append in appends]

    def _topic_of(self, append: Append) -> TopicMetadata | None:
        """Its topic, without a codec that is to be ignored."""
        topic = self._topics.by_name.get(append.partition.topic)
        if topic is not None and self._topics.codecs.is_ignored(topic):
            return replace(topic, settings=replace(topic.settings, compression_type="producer"))
        return topic

    def _sort_out(self, targets: list[_Target], outcomes: list[_Outcome]) -> tuple[list[Append], dict[int, LogMQError]]:
        """The appends to store, and the errors of the others by position."""
        kept = []
        errors: dict[int, LogMQError] = {}
        for number, ((append, topic), outcome) in enumerate(zip(targets, outcomes, strict=True)):
            if topic is not None and self._topics.with_id(topic.id) is None:  # a new one of its name must not get it
                errors[number] = UnknownPartition(topic.name, append.partition.index, 0)
            elif isinstance(outcome, LogMQError):
                errors[number] = outcome
            else:
                kept.append(outcome)
        return kept, errors


class CompressingStore:
    """A `RecordStore` whose appends pass through a compressor.

    It has the bound methods of both, since forwarding would add a Python call to every read and append.
    """

    def __init__(self, store: RecordStore, compressor: Compressor) -> None:
        self.append = compressor.append
        self.backpressure = compressor.backpressure

        self.is_remote = store.is_remote
        self.read = store.read
        self.read_nowait = store.read_nowait
        self.read_around = store.read_around
        self.prefetch = store.prefetch
        self.wait_any = store.wait_any
        self.bounds = store.bounds
        self.statistics = store.statistics
        self.find_timestamp = store.find_timestamp
        self.undecided = store.undecided
        self.aborted = store.aborted
        self.producers = store.producers
        self.trim = store.trim


def _codec_for(append: Append, topic: TopicMetadata) -> Compression | None:
    """The codec that an append has to get; None if it stays as it is."""
    name = topic.settings.compression_type
    has_frames = topic.format is Format.PLAIN or append.timestamp_ms is None  # also if encoded before a conversion
    if name == "producer" or has_frames or topic.internal:
        return None
    codec = CODECS.get(name, Compression.NONE)
    if len(append.starts) == 1 and batches.header_at(append.data, 0).compression == codec:
        return None
    return codec


def _is_quick(targets: list[_Target]) -> bool:
    """Whether `_recode` may run on the event loop."""
    pieces = []
    for append, topic in targets:
        if topic is not None and _codec_for(append, topic) is not None:
            if _has_high_level(topic.settings):
                return False
            pieces.append(append.data)
    return sum(map(len, pieces)) <= _INLINE_SIZE_MAX and is_small(b"".join(pieces), _INLINE_SIZE_MAX)


def _has_high_level(settings: TopicSettings) -> bool:
    level = settings.compression_level
    return level is not None and level >= _HIGH_LEVELS_FROM[settings.compression_type]


class _Recoder:
    """Changes the codec of one call's batches. They share a limit on decompression, as each may expand enormously."""

    def __init__(self, hurry: threading.Event) -> None:
        self._hurry = hurry
        self._size_left = DECOMPRESSED_SIZE_MAX

    def append(self, append: Append, topic: TopicMetadata | None) -> _Outcome:
        if topic is None or (codec := _codec_for(append, topic)) is None:
            return append
        view = memoryview(append.data)
        try:
            pieces = [
                self._batch(header, view[position : position + header.size], codec, topic.settings)
                for position, header in batches.headers(view)
            ]
        except (CannotDecompress, MalformedRecord) as error:
            return error
        starts = list(accumulate(map(len, pieces[:-1]), initial=0))
        return replace(append, data=b"".join(pieces), starts=starts)

    def _batch(self, header: BatchHeader, batch: Octets, codec: Compression, settings: TopicSettings) -> Octets:
        if header.compression == codec or header.attributes & CONTROL:
            return batch
        body = self._body(header, batch)
        if body is not None and codec is not Compression.NONE:
            body = shrink(codec, body, self._level(settings))
        if body is None or len(body) > max(settings.message_size_max_bytes, len(batch) - HEADER_SIZE):
            return batch
        return with_codec(header, codec, body)

    def _level(self, settings: TopicSettings) -> int | None:
        if self._hurry.is_set() and _has_high_level(settings):
            return _FAST_LEVEL
        return settings.compression_level

    def _body(self, header: BatchHeader, batch: Octets) -> bytes | None:
        """The uncompressed records; None if they are too large. Raises: CannotDecompress, MalformedRecord."""
        body = bytes(batch[HEADER_SIZE:])
        if header.compression:
            size_max = min(self._size_left, SHOWN_BATCH_SIZE_MAX)
            self._size_left -= size_max  # a failed attempt counts in full
            try:
                body = decompress(header.compression, body, size_max)
            except ExpandsTooMuch:
                return None
            self._size_left += size_max - len(body)
        check_count(body, header.record_count)
        return body
