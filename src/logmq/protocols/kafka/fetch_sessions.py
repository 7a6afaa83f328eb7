"""Fetch sessions (KIP-227): the broker remembers a consumer's partitions, so that a fetch names only what has changed.

    request: id, epoch    effect
    any, -1               a full fetch without a session; it closes the session with that id
    any, 0                a full fetch that asks for a new session; the id 0 in the response declines that
    id, 1, 2, ...         an incremental fetch, with the partitions that are new, have new offsets, or are forgotten

An incremental response has the partitions with records, an error or new bounds. A session watches its partitions, and
reads only those that are *due*: named by a request, changed in the store, or not read to their end.

A *small* session, of a consumer that has few partitions and keeps up, only remembers the request. Its responses have
all partitions, so consumers of the same records can share them.

Unlike in Kafka, a session belongs to its connection and ends with it. So no other client can use it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import groupby
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode
from msgspec.structs import replace

from logmq.errors import LogMQError
from logmq.limits import FETCH_SESSION_PARTITIONS_MIN, FETCH_SESSION_UNUSED_S, FETCH_SESSIONS_SIZE_MAX
from logmq.model import Bounds, TopicPartition
from logmq.protocols.kafka.client_software import PYTHON_CLIENT_ID
from logmq.protocols.kafka.fetch_request import IDS_SINCE, FetchPartition, FetchRequest, FetchTopic
from logmq.runtime.turns import in_turns

if TYPE_CHECKING:
    from logmq.protocols.kafka.client_context import ClientContext
    from logmq.protocols.kafka.fetch_reading import Requested
    from logmq.protocols.kafka.fetch_response import Fetched
    from logmq.protocols.kafka.framing import Frame

_FINAL_EPOCH = -1
_INITIAL_EPOCH = 0
_INT32_MAX = 2**31 - 1
_ENTRY_SIZE = 1000
"""The memory for one partition of a session, with its watch in the store, besides the name of its topic."""
_TURN_ENTRY_COUNT = 50
"""Partitions that are added or forgotten before other clients get their turn."""
_EVICTION_INTERVAL_S = 1.0
"""A consumer that was declined asks again with each fetch, and must not make each look at all sessions."""


class SessionRefused(Exception):
    """An incremental fetch does not fit its session. The client starts again with a full one."""

    def __init__(self, code: ErrorCode) -> None:
        self.code = code


def concerns_session(frame: Frame, request: FetchRequest) -> bool:
    """Whether a request may open, use or close a session."""
    return request.session_id != 0 or _is_incremental(request) or _may_open(frame, request)


def is_short(request: FetchRequest) -> bool:
    """Whether `FetchSessions.begin` applies a request without suspending."""
    return request.partition_count + len(request.forgotten) <= _TURN_ENTRY_COUNT


def _is_incremental(request: FetchRequest) -> bool:
    return request.session_epoch not in (_FINAL_EPOCH, _INITIAL_EPOCH)


def _may_open(frame: Frame, request: FetchRequest) -> bool:
    """Whether a request should get a new session.

    A fetch for few partitions is cheaper without a session. But only our own client is known to ask again once it has
    been declined; franz-go concludes that the broker has no sessions.
    """
    count_min = FETCH_SESSION_PARTITIONS_MIN if frame.client_id == PYTHON_CLIENT_ID else 1
    return request.session_epoch == _INITIAL_EPOCH and request.partition_count >= count_min


def _size_of(name_or_id: str | bytes) -> int:
    return _ENTRY_SIZE + len(name_or_id)


class _Entry:
    """One partition of a session. It is also that partition's watcher."""

    __slots__ = ("_session", "name_or_id", "reported", "wanted", "watched")

    def __init__(self, session: FetchSession, name_or_id: str | bytes, wanted: FetchPartition) -> None:
        self._session = session
        self.name_or_id = name_or_id
        self.wanted = wanted
        self.watched: TopicPartition | None = None
        self.reported: Bounds | None = None
        """The bounds in the last response that had the partition."""

    def __call__(self, partition: TopicPartition) -> None:
        if self.watched is not None:
            self._session.note_change(self, partition)


class FetchSession:
    """The partitions of one consumer. It serves one request at a time, and is not thread-safe.

    A request calls `due_topics` and `watch` before each read, and `report` after the last.
    """

    def __init__(self, id: int, context: ClientContext, *, has_topic_ids: bool) -> None:
        self.id = id
        self.has_topic_ids = has_topic_ids
        self.next_epoch = _INITIAL_EPOCH
        self.size = 0
        """The memory that it is charged for."""
        self.unused_since_s = inf
        self.on_change: Callable[[TopicPartition], None] | None = None
        """Set while a request waits."""
        self.appended: dict[TopicPartition, int] = {}
        """For a consumer that waits for many bytes: those that each partition had got when they were last counted."""
        self._context = context
        self._store = context.broker.led
        self._entries: dict[tuple[str | bytes, int], _Entry] = {}
        self._due: dict[_Entry, None] = {}
        """The partitions to read, in order. One that has got records goes to the end, so that none starves."""
        self._read: list[_Entry] = []
        self._changed: set[_Entry] = set()
        """The entries of the current read, and those that have changed since it began."""
        self._terms: object = None
        """What the result of any partition depends on, apart from its log."""
        self.is_behind = False
        """Whether the last response has left records out."""
        self._are_short_backlogs_next = False

    @property
    def is_empty(self) -> bool:
        """Whether the client has forgotten all partitions."""
        return not self._entries

    @property
    def is_small(self) -> bool:
        """Whether the next response may simply have all partitions, in the order in which they were added."""
        return len(self._entries) < FETCH_SESSION_PARTITIONS_MIN and not self.is_behind

    @property
    def has_changed(self) -> bool:
        """Whether the last read may be out of date."""
        return bool(self._changed)

    async def update(self, request: FetchRequest, charge: Callable[[int], None]) -> None:
        """Begin a request. `charge` is called before each change of the size. Raises: what that raises."""
        self.unused_since_s = inf
        self.next_epoch = self.next_epoch % _INT32_MAX + 1
        named = ((topic.name_or_id, wanted) for topic in request.topics for wanted in topic.partitions)
        async for name_or_id, wanted in in_turns(named, _TURN_ENTRY_COUNT):
            if (entry := self._entries.get((name_or_id, wanted.index))) is None:
                charge(_size_of(name_or_id))
                entry = self._entries[name_or_id, wanted.index] = _Entry(self, name_or_id, wanted)
            entry.wanted = wanted
            self._due[entry] = None

        async for key in in_turns(request.forgotten, _TURN_ENTRY_COUNT):
            if (entry := self._entries.pop(key, None)) is not None:
                charge(-_size_of(entry.name_or_id))
                self._forget(entry)

    def close(self) -> None:
        """Forget all partitions."""
        self._read = []
        while self._entries:
            self._forget(self._entries.popitem()[1])

    def _forget(self, entry: _Entry) -> None:
        self._due.pop(entry, None)
        self._changed.discard(entry)
        if entry.watched is not None:
            self._store.unwatch(entry.watched, entry)
            self.appended.pop(entry.watched, None)
            entry.watched = None

    def as_full_request(self, request: FetchRequest) -> FetchRequest:
        """The request as it would be without a session."""
        return replace(request, topics=_topics_of(self._entries.values()))

    def note_full_response(self) -> None:
        """End a request whose response has all partitions. A later incremental response starts afresh."""
        self._terms = None
        self.unused_since_s = self._context.clock.monotonic()

    def due_topics(self, request: FetchRequest) -> list[FetchTopic]:
        """Begin a read, and return its partitions."""
        broker = self._context.broker
        access = self._context.access
        terms = broker.topics.version, broker.epochs.current, access, access.version, request.isolation_level
        if terms != self._terms:
            self._terms = terms
            self._due.update(dict.fromkeys(self._entries.values()))

        self._changed.clear()
        self._read = list(self._due)
        return _topics_of(self._read)

    async def in_reading_order(self, requested: list[Requested | None]) -> list[Requested | None]:
        """The partitions that `due_topics` has returned, in the order in which to read them.

        While a consumer is behind, every other response begins with the shortest backlogs. So a new message of a quiet
        partition arrives within two responses. The other responses take the partitions in turn, so that none starves.
        """
        if not self._are_short_backlogs_next:
            return requested
        sizes = [self._backlog_size(one) async for one in in_turns(requested)]
        order = sorted(range(len(sizes)), key=sizes.__getitem__)
        self._read = [self._read[number] for number in order]
        return [requested[number] for number in order]

    def _backlog_size(self, requested: Requested | None) -> float:
        """About how many bytes the consumer has yet to read; 0 for a partition that will report an error."""
        if requested is None:
            return 0
        try:
            bounds = self._store.bounds(requested.partition)
            log_size = self._store.statistics(requested.partition).size_bytes
        except LogMQError:
            return 0
        unread_count = bounds.high_watermark - requested.offset
        return log_size * unread_count / max(1, bounds.high_watermark - bounds.log_start_offset)

    async def watch(self, requested: Sequence[Requested | None], *, counts_bytes: bool) -> None:
        """Watch the partitions that `due_topics` has returned, now that their topics have been looked up."""
        async for entry, one in in_turns(zip(self._read, requested, strict=True)):
            if one is None:
                continue
            entry.watched = one.partition
            self._store.watch(one.partition, entry)
            self.appended.pop(one.partition, None)
            if counts_bytes:
                self._count_appended(one.partition)

    def _count_appended(self, partition: TopicPartition) -> None:
        with suppress(LogMQError):  # the read reports it
            bounds = self._store.bounds(partition)
            if bounds.last_stable_offset == bounds.high_watermark:  # or a marker could make much more visible
                self.appended[partition] = self._store.statistics(partition).appended_bytes

    def note_change(self, entry: _Entry, partition: TopicPartition) -> None:
        """Make a partition due, and tell the request that waits."""
        self._due[entry] = None
        self._changed.add(entry)
        if self.on_change is not None:
            self.on_change(partition)

    async def report(self, fetched: Sequence[Fetched]) -> tuple[list[FetchTopic], list[Fetched]]:
        """End a request with the results of its last read. Returns what belongs into the response."""
        news: dict[_Entry, Fetched] = {}
        async for entry, one in in_turns(zip(self._read, fetched, strict=True)):
            if one.records or one.code or one.bounds != entry.reported:
                entry.reported = one.bounds
                news[entry] = one
            if one.records:
                self._due[entry] = self._due.pop(entry)  # the client may ask for the same offset again
            elif not (one.more or one.code or entry in self._changed):
                del self._due[entry]

        self._due = dict(self._due.items())  # going through a dict takes as long as when it was largest
        self._read = []
        self.is_behind = any(one.more for one in fetched)
        self._are_short_backlogs_next = self.is_behind and not self._are_short_backlogs_next
        self.unused_since_s = self._context.clock.monotonic()
        return _topics_of(news), list(news.values())


def _topics_of(entries: Iterable[_Entry]) -> list[FetchTopic]:
    """The order is kept, so a topic may appear several times, as in Kafka."""
    runs = groupby(entries, attrgetter("name_or_id"))
    return [FetchTopic(name_or_id, [entry.wanted for entry in run]) for name_or_id, run in runs]


class FetchSessions:
    """The sessions of one broker, which share a limited amount of memory. Not thread-safe."""

    def __init__(self) -> None:
        self.size = 0
        self._sessions: dict[ClientContext, FetchSession] = {}
        self._last_id = 0
        self._evicted_s = -inf

    async def begin(self, frame: Frame, request: FetchRequest, context: ClientContext) -> FetchSession | None:
        """Apply a request to its session, which may be new. None if it gets none. Raises: SessionRefused."""
        if _is_incremental(request):
            session = self._find(request, context, has_topic_ids=frame.version >= IDS_SINCE)
        elif (opened := self._open(frame, request, context)) is not None:
            session = opened
        else:
            return None

        def charge(size: int) -> None:
            if not self._make_room(size, context):
                self._close(context)
                raise SessionRefused(ErrorCode.fetch_session_id_not_found)
            session.size += size
            self.size += size

        try:
            await session.update(request, charge)
        except SessionRefused:
            if _is_incremental(request):
                raise
            return None  # others have taken the memory meanwhile
        return session

    def _find(self, request: FetchRequest, context: ClientContext, *, has_topic_ids: bool) -> FetchSession:
        session = self._sessions.get(context)
        if session is None or session.id != request.session_id:
            raise SessionRefused(ErrorCode.fetch_session_id_not_found)
        if session.next_epoch != request.session_epoch:
            raise SessionRefused(ErrorCode.invalid_fetch_session_epoch)
        if session.has_topic_ids != has_topic_ids:
            raise SessionRefused(ErrorCode.fetch_session_topic_id_error)
        return session

    def _open(self, frame: Frame, request: FetchRequest, context: ClientContext) -> FetchSession | None:
        self._close(context)
        size = sum([_size_of(topic.name_or_id) * len(topic.partitions) for topic in request.topics])
        if not (_may_open(frame, request) and context.outlet.is_open() and self._make_room(size, context)):
            return None

        self._last_id = self._last_id % _INT32_MAX + 1
        has_topic_ids = frame.version >= IDS_SINCE
        session = self._sessions[context] = FetchSession(self._last_id, context, has_topic_ids=has_topic_ids)
        context.on_close[FetchSession] = lambda _: self._close(context)
        return session

    def _close(self, context: ClientContext) -> None:
        if (session := self._sessions.pop(context, None)) is not None:
            self.size -= session.size
            session.close()

    def _make_room(self, size: int, context: ClientContext) -> bool:
        """Whether so many more bytes fit, if need be after closing the unused sessions."""
        size_max = context.config.scaled(FETCH_SESSIONS_SIZE_MAX)
        if self.size + size > size_max:
            self._evict(context.clock.monotonic())
        return self.size + size <= size_max

    def _evict(self, now_s: float) -> None:
        if now_s < self._evicted_s + _EVICTION_INTERVAL_S:
            return
        self._evicted_s = now_s
        for owner, session in list(self._sessions.items()):
            if now_s >= session.unused_since_s + FETCH_SESSION_UNUSED_S:
                self._close(owner)
