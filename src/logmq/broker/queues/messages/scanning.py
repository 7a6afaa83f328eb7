"""Finds the jobs in a chunk of a topic, with their keys and job headers. Only batches with such headers are decoded.

A *run* stands for consecutive messages that become jobs in the same way, which is much cheaper than one `Message` for
each. Runs and messages are the *items* that a scan finds, and a *step* is as many items as a queue enters in one turn.
A negative time means that a message has no timestamp.

*Job headers* are the headers that a queue acts on, such as a delay, a priority or a key. The functions `may_have_...`,
`priorities_in` and `roots_in` search the bytes of records for them without decoding. A window *expands* if it is so
much larger without compression that it has to be searched on a thread.
"""

import asyncio
from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import reduce
from operator import attrgetter
from typing import NamedTuple

from logmq.broker.queues.messages.split import Split, body_of, reason_for
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.state.zones import Zone, append_zone
from logmq.errors import InvalidJobHeader, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.records.batches import CONTROL, BatchHeader
from logmq.records.compression import CannotDecompress
from logmq.records.job_headers import (
    NO_CONDITIONS,
    OUTBOX_ID,
    Conditions,
    Headers,
    counts_from_arrival,
    may_have_dedup_ids,
    may_have_delays,
    may_have_job_headers,
    may_have_lines,
    priorities_in,
    read_arrival,
    read_conditions,
    read_job_headers,
    roots_in,
    trailing_priorities,
)
from logmq.records.records import KNOWN_HEADERS_MAX, BatchRecord, KnownHeaders, MalformedRecord
from logmq.wire.celery_messages import call_in
from logmq.wire.http.schedules import is_tick
from logmq.wire.job_records import JobIdentity, identity_of, task_in

_INLINE_COUNT_MAX = 500
"""Records that are decoded on the event loop, in some 5 ms."""
_STEP_COUNT = 500
"""The items in a step."""
_RUN_COUNT = 200
"""The messages in most kinds of run. A single compressed batch can have millions of messages."""
_RANKED_PER_ITEM = 10
"""Entering so many messages of a `RankedRun` takes as long as one `Message`."""
_KEYS_PER_ITEM = 4
"""Entering so many messages of a `KeyedRun`, or of a `Run` with keys, takes as long as one `Message`."""
_ZONES_PER_CHUNK = 8
"""A chunk whose batches differ more often becomes a single zone."""
_SAME_AGE_MS = 100
"""Jobs that were sent one by one within this time are entered together, with the time of the first."""
_attributes = attrgetter("attributes")
_record_count = attrgetter("record_count")
_DUE_MAX_MS = 253_402_300_799_999
"""The end of the year 9999, after which clients cannot show a date."""


class Run(NamedTuple):
    """Consecutive messages that are ready at once."""

    offsets: Sequence[int]
    time_ms: int
    keys: Sequence[bytes | None] = ()
    """One for each message, if they were asked for. Those of a plain topic have none."""

    @property
    def first_offset(self) -> int:
        """The offset of the first message."""
        return self.offsets[0]

    @property
    def next_offset(self) -> int:
        """Where reading continues after them."""
        return self.offsets[-1] + 1


class RankedRun(NamedTuple):
    """Consecutive messages that are ready at once, with the priority of each."""

    offsets: range
    time_ms: int
    priorities: list[int]

    @property
    def first_offset(self) -> int:
        """The offset of the first message."""
        return self.offsets.start

    @property
    def next_offset(self) -> int:
        """Where reading continues after them."""
        return self.offsets.stop


class KeyedRun(NamedTuple):
    """Consecutive messages that are due at once, and whose only job headers concern exclusive keys, limits and trees.

    Either all of them have a key or a limit, or none has. `tasks` is filled only if they have.
    """

    offsets: list[int]
    times_ms: list[int]
    tasks: list[str | None]
    conditions: list[Conditions]
    """Each list has one item for each message, unless it is the empty `tasks`."""

    @property
    def is_gated(self) -> bool:
        """Whether the jobs have keys or limits. Otherwise they are members of trees, and ready at once."""
        return bool(self.tasks)

    @property
    def first_offset(self) -> int:
        """The offset of the first message."""
        return self.offsets[0]

    @property
    def next_offset(self) -> int:
        """Where reading continues after them."""
        return self.offsets[-1] + 1

    @property
    def time_ms(self) -> int:
        """The timestamp of the last message, or 0 if it has none."""
        return max(0, self.times_ms[-1])


class Message(NamedTuple):
    """A message that is entered by itself, and not in a run. With an `error`, its job can never run."""

    first_offset: int
    time_ms: int
    key: bytes | None
    due_ms: int | None = None
    dedup_id: bytes | None = None
    priority: int = 0
    error: str = ""
    conditions: Conditions = NO_CONDITIONS
    relative_headers: Headers = ()
    """The message's headers, if they have durations that count from an arrival whose time is not stored."""
    identity: JobIdentity | None = None
    """The task and uuid of a job with a key and no parents, unless a schedule has sent it. It saves the gate a read."""
    is_root: bool = False
    """Whether the job is the root of its tree."""
    is_id_of_tree: bool = False
    """Whether `dedup_id` is compared only within the job's tree. The id that an outbox gives to its row is not."""
    task_of_id: str | None = None
    """The task among whose jobs `dedup_id` is compared. The id that an outbox gives to its row needs none."""

    def arrived_at(self, arrived_ms: int) -> Message:
        """A copy of the message whose delay and expiry count from `arrived_ms`, and not from its timestamp."""
        message = _message(BatchRecord(self.first_offset, arrived_ms, self.key, None, self.relative_headers))
        # These two were found with the message's value, which is no longer at hand.
        return message._replace(identity=self.identity, is_root=self.is_root)

    @property
    def next_offset(self) -> int:
        """Where reading continues after it."""
        return self.first_offset + 1


type Found = Run | RankedRun | KeyedRun | Message | UnreadableBatch


async def scan(window: Window, unread: Range, *, needs_keys: bool) -> AsyncIterator[tuple[list[Found], int]]:
    """Find the jobs among a window's messages in the range `unread`, and yield them in small steps.

    Each step comes with the offset at which reading continues. If decoding takes long, it is done on a thread. With
    `needs_keys`, the key of every message is read too.
    """
    items = _examine(window, unread, needs_keys)
    takes_long = _takes_long(window, needs_keys)
    while True:
        if takes_long:
            found, is_last = await asyncio.to_thread(_step, items)
        else:
            found, is_last = _step(items)
        if is_last:
            yield found, window.chunk.next_offset
            return
        yield found, found[-1].next_offset


def _step(items: Iterator[Found]) -> tuple[list[Found], bool]:
    """Take as many items as can be entered in some milliseconds. Returns them, and whether they are the last."""
    found = []
    weight = 0  # the time that entering them takes, where one `Message` counts as 1
    for item in items:
        found.append(item)
        weight += 1
        if isinstance(item, RankedRun):
            weight += len(item.offsets) // _RANKED_PER_ITEM
        elif isinstance(item, Run):
            weight += len(item.keys) // _KEYS_PER_ITEM
        elif isinstance(item, KeyedRun):
            weight += len(item.offsets) // _KEYS_PER_ITEM
        if weight >= _STEP_COUNT:
            return found, False
    return found, True


async def zones_of(window: Window, start: int) -> list[Zone]:
    """Describe a window's messages from the offset `start` on as zones (state/zones.py). No record is decoded."""
    end = window.chunk.next_offset
    if end <= start:
        return []
    if not window.headers:  # a plain topic has no job headers
        return [Zone(start, end, has_ids=False, has_delays=False)]
    # Without compression, the whole chunk can be searched at once. That is enough if it has only one priority.
    if not any(header.compression for _, header in window.headers):
        whole = _zone(start, end, window.chunk.data, sum([header.record_count for _, header in window.headers]))
        if whole.lowest == whole.highest:
            return [whole]
    if window.expands:
        return await asyncio.to_thread(_zones_by_batch, window, start)
    return _zones_by_batch(window, start)


async def header_names_in(window: Window, names: Sequence[str]) -> set[str]:
    """The headers among `names` that the messages of a chunk may have.

    No record is decoded, so a name that merely occurs in a value counts too.
    """

    def search() -> set[str]:
        bodies = (_searchable_body(window, position, header) for position, header in window.headers)
        return {name for body in bodies for name in names if name.encode() in body}

    return await asyncio.to_thread(search) if window.expands else search()


async def members_in(window: Window, unread: Range) -> Counter[str]:
    """How many members each tree has among a chunk's messages in the range `unread`, by root.

    No record is decoded.
    """

    def search() -> Counter[str]:
        counts = Counter[str]()
        for position, header in window.headers:
            body = _searchable_body(window, position, header)
            roots = Counter(roots_in(body))
            is_wholly_unread = unread.start <= header.base_offset < header.next_offset <= unread.end
            if roots and not is_wholly_unread:
                roots = _roots_within(header, body, unread)
            counts.update({root.decode(): count for root, count in roots.items()})
        return counts

    return await asyncio.to_thread(search) if window.expands else search()


def _roots_within(header: BatchHeader, body: bytes, offsets: Range) -> Counter[bytes]:
    """Count the members of each tree among a batch's records in the range `offsets`. A malformed batch has none."""
    try:
        split = Split(header, body)
    except MalformedRecord:
        return Counter()

    whole_count = len(split.positions) - 1  # a batch that is cut off has fewer whole records than offsets
    # The numbers of the records at the range's start and end, and then their positions in `body`.
    numbers = [min(bisect_left(split.offsets, offset), whole_count) for offset in offsets]
    start, end = [split.positions[number] for number in numbers]
    return Counter(roots_in(body[start:end]))


def _searchable_body(window: Window, position: int, header: BatchHeader) -> bytes:
    """The uncompressed records of a batch. It is empty if they cannot be read, and so never become jobs."""
    try:
        return body_of(header, window.chunk.data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
    except MalformedRecord, CannotDecompress:
        return b""


def _zones_by_batch(window: Window, start: int) -> list[Zone]:
    """The zones of a window from `start` on, found batch by batch; a single zone if there are many. Thread-safe."""
    zones: list[Zone] = []
    for position, header in window.headers:
        if header.attributes & CONTROL or header.next_offset <= start:
            continue
        zone = _zone(start, header.next_offset, _searchable_body(window, position, header), header.record_count)
        if len(zones) > _ZONES_PER_CHUNK:
            zones[-1] = zones[-1].merged(zone)  # all will be merged below anyway
        else:
            append_zone(zones, zone)
        start = header.next_offset

    if not zones:  # the window has only transaction markers from `start` on
        return [Zone(start, window.chunk.next_offset, has_ids=False, has_delays=False)]
    zones[-1] = zones[-1]._replace(end=window.chunk.next_offset)  # markers and aborted batches may follow
    if len(zones) > _ZONES_PER_CHUNK:
        return [reduce(Zone.merged, zones)]
    return zones


def _zone(start: int, end: int, body: bytes, record_count: int) -> Zone:
    """The zone `[start, end)` for these records: their range of priorities, and whether they may have ids or delays."""
    if not may_have_job_headers(body):
        return Zone(start, end, has_ids=False, has_delays=False)
    priorities = priorities_in(body, record_count)
    has_ids = may_have_dedup_ids(body) or may_have_lines(body)  # the second looks for exclusive keys
    has_delays = may_have_delays(body)
    return Zone(start, end, lowest=min(priorities), highest=max(priorities), has_ids=has_ids, has_delays=has_delays)


def _takes_long(window: Window, needs_keys: bool) -> bool:
    """Whether `_examine` may have to decode or decompress so much that other clients would notice."""
    if window.expands:
        return True
    if sum([header.record_count for _, header in window.headers]) <= _INLINE_COUNT_MAX:
        return False
    is_compressed = any(header.compression for _, header in window.headers)
    return needs_keys or is_compressed or may_have_job_headers(window.chunk.data)


def _examine(window: Window, unread: Range, needs_keys: bool) -> Iterator[Found]:
    """Yield the jobs among a window's messages in the range `unread`, decoding as little as possible. Thread-safe.

    A batch becomes runs from its header alone, unless it has job headers or gaps, or the keys are needed. A compressed
    batch is decompressed to look for job headers. A batch that cannot be split yields an `UnreadableBatch`.
    """
    start, end = unread
    if window.is_plain:
        if offsets := [offset for offset in window.offsets if start <= offset < end]:
            yield Run(offsets, window.commit_time_ms(offsets[0]))
        return

    data = window.chunk.data
    may_need_records = needs_keys or may_have_job_headers(data)
    # A shortcut for many small batches, as from a producer that sends its jobs one by one.
    if not may_need_records and len(window.headers) > 1 and _is_one_run(window):
        _, earliest = window.headers[0]
        yield from _runs(earliest, max(start, earliest.base_offset), min(end, window.chunk.next_offset))
        return

    for position, header in window.headers:
        first = max(start, header.base_offset)
        stop = min(end, header.next_offset)
        if header.attributes & CONTROL or not header.record_count or first >= stop:
            continue
        has_gaps = header.record_count <= header.last_offset_delta  # it has fewer records than offsets
        if not (may_need_records or has_gaps or header.compression):
            yield from _runs(header, first, stop)
            continue

        try:
            body = body_of(header, data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
            has_job_headers = may_have_job_headers(body)
            if needs_keys and not has_job_headers:
                yield from _runs_with_keys(Split(header, body), first, stop)
            elif needs_keys or has_gaps:
                yield from _messages(Split(header, body), first, stop, needs_keys=needs_keys)
            elif has_job_headers:
                # Only a batch whose job headers are all priorities can do without decoding.
                split = Split(header, body)
                yield from _ranked_runs(split, first, stop) or _messages(split, first, stop, needs_keys=False)
            else:
                yield from _runs(header, first, stop)
        except (MalformedRecord, CannotDecompress) as error:
            yield UnreadableBatch(first, stop, str(error))


def _is_one_run(window: Window) -> bool:
    """Whether a window's batches are ordinary, have no gaps and are of about the same age, and so form one run."""
    headers = [header for _, header in window.headers]
    times_ms = [header.max_timestamp_ms for header in headers]
    # An ordinary batch has no attributes, which mark compression and transactions, for example.
    if max(times_ms) - min(times_ms) > _SAME_AGE_MS or any(map(_attributes, headers)):
        return False
    return sum(map(_record_count, headers)) == window.chunk.next_offset - headers[0].base_offset


def _runs(header: BatchHeader, first: int, stop: int) -> Iterator[Run]:
    """Yield the offsets `[first, stop)` as runs of ready jobs, dated with the latest time in the batch's header."""
    for start in range(first, stop, _RUN_COUNT):
        yield Run(range(start, min(start + _RUN_COUNT, stop)), header.max_timestamp_ms)


def _runs_with_keys(split: Split, first: int, stop: int) -> Iterator[Found]:
    """Yield the messages in `[first, stop)` of a batch without job headers as runs, with their keys.

    Like the messages of other runs, they are checked only when they are taken.
    """
    for start in range(first, stop, _STEP_COUNT):
        offsets = range(start, min(start + _STEP_COUNT, stop))
        if (keys := split.keys(offsets)) is None:  # the quick way has failed, so the rest is decoded
            yield from _messages(split, start, stop, needs_keys=True)
            return
        yield Run(offsets, split.header.max_timestamp_ms, keys)


def _ranked_runs(split: Split, first: int, stop: int) -> list[RankedRun] | None:
    """Return the messages of a large batch whose only job headers are priorities as runs; None for any other batch.

    This costs a tenth of decoding the messages.
    """
    header = split.header
    # `positions` has the start of each record and the end of the last one, unless the batch is cut off.
    if header.record_count < _RUN_COUNT or len(split.positions) <= header.record_count:
        return None
    priorities = trailing_priorities(split.body, split.positions[1:])  # these positions are the ends of the records
    if priorities is None:
        return None

    runs = []
    for start in range(first, stop, _STEP_COUNT * _RANKED_PER_ITEM):
        offsets = range(start, min(start + _STEP_COUNT * _RANKED_PER_ITEM, stop))
        some = priorities[offsets.start - header.base_offset : offsets.stop - header.base_offset]
        runs.append(RankedRun(offsets, header.max_timestamp_ms, some))
    return runs


def _messages(split: Split, first: int, stop: int, *, needs_keys: bool) -> Iterator[Message | KeyedRun]:
    """Decode the records in `[first, stop)` of a batch. A malformed record yields a message with an `error`.

    Consecutive messages that fit a `KeyedRun` are yielded as one, unless `needs_keys` asks for their message keys,
    which such a run lacks.
    """
    known: KnownHeaders = {}  # lets the records share equal headers, instead of decoding them again
    # The conditions of the headers that are known to fit a run, so that those are read only once.
    run_conditions: dict[Headers, Conditions] = {}
    run = KeyedRun([], [], [], [])
    for number in range(bisect_left(split.offsets, first), bisect_left(split.offsets, stop)):
        try:
            record = split.record(number, known)
        except MalformedRecord as error:
            message = Message(split.offsets[number], time_ms=-1, key=None, error=reason_for(error))
            conditions = None
        else:
            conditions = run_conditions.get(record.headers)
            if conditions is None:
                message = _message(record)
                conditions = None if needs_keys else _conditions_in_run(message, record.headers)
                if conditions is not None and len(run_conditions) < KNOWN_HEADERS_MAX:
                    run_conditions[record.headers] = conditions

        # `conditions` is None if the message has to be yielded by itself.
        # Otherwise it joins the run, or starts a new one if the run is full or differs in being gated.
        is_gated = conditions is not None and conditions.involve_other_jobs
        if run.offsets and (conditions is None or is_gated != run.is_gated or len(run.offsets) >= _RUN_COUNT):
            yield run
            run = KeyedRun([], [], [], [])
        if conditions is None:
            yield message
        else:
            run.offsets.append(record.offset)
            run.times_ms.append(record.timestamp_ms)
            run.conditions.append(conditions)
            if is_gated:
                run.tasks.append(task_in(record.value))
    if run.offsets:
        yield run


def _conditions_in_run(message: Message, headers: Headers) -> Conditions | None:
    """Return a message's conditions if all messages with the same headers fit a `KeyedRun`; otherwise None.

    A run has only conditions, times and task names. So its jobs have either an exclusive key or a limit, or only a
    tree, and no other option.
    """
    conditions = message.conditions
    has_only_keys = message.identity is not None and conditions.unique is None  # with parents, it has no identity
    is_only_member = conditions.tree is not None and not conditions.involve_other_jobs
    has_options = message.priority or (message.due_ms, message.dedup_id, conditions.expires_ms) != (None, None, None)
    # A run takes the name of a task from the message's value, but Celery puts that name into a header.
    names_task_in_headers = call_in(headers) is not None
    fits = (has_only_keys or is_only_member) and not (has_options or names_task_in_headers or message.is_root)
    return conditions if fits else None


def _message(record: BatchRecord) -> Message:
    """Read a record's job headers: its due time, deduplication id, priority and conditions.

    If a header is invalid, the returned message has an `error`.
    """
    sent_ms = max(0, record.timestamp_ms)
    try:
        due_ms, dedup_id, priority = read_job_headers(record.headers, sent_ms)
        conditions = read_conditions(record.headers, due_ms or sent_ms)
    except InvalidJobHeader as error:
        return Message(record.offset, sent_ms, key=None, error=str(error))
    if due_ms:
        due_ms = min(due_ms, _DUE_MAX_MS)

    # Durations may count from the arrival. Unless the message says when that was, `Message.arrived_at` applies them.
    has_times = due_ms or conditions.expires_ms
    relative_headers = record.headers if has_times and counts_from_arrival(record.headers) else ()
    if relative_headers and not due_ms:
        arrived_ms = read_arrival(relative_headers, record.timestamp_ms)
        if arrived_ms is not None:
            conditions = read_conditions(record.headers, arrived_ms)
            relative_headers = ()
    if dedup_id is not None:
        sent_ms = read_arrival(record.headers, record.timestamp_ms) or sent_ms  # the id is remembered from then on

    # `involve_other_jobs` stands for parents, a unique key, an exclusive key or a limit. `after` names the parents.
    has_only_keys = conditions.involve_other_jobs and not conditions.after
    # A tick is a message that a schedule has sent.
    identity = identity_of(record) if has_only_keys and not is_tick(record.headers) else None

    tree = conditions.tree
    is_root = tree is not None and tree.enqueued_by is None and identity_of(record).uuid == tree.root
    has_own_id = dedup_id is not None and (OUTBOX_ID, dedup_id) not in record.headers

    return Message(
        first_offset=record.offset,
        time_ms=sent_ms,
        key=record.key,
        due_ms=due_ms,
        dedup_id=dedup_id,
        priority=priority,
        conditions=conditions,
        relative_headers=relative_headers,
        identity=identity,
        is_root=is_root,
        is_id_of_tree=has_own_id and tree is not None,
        task_of_id=(identity or identity_of(record)).task if has_own_id else None,
    )
