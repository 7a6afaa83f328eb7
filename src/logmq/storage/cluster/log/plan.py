"""The state of the lanes after the commits in progress: offsets are assigned before anything is stored.

    appends -> Plan.batch -> an object and, for each lane in it, a section -> committed in the order of the batches

The plan is ahead of the lanes by the batches in progress. Nothing is ever rolled back: a batch is retried until it is
committed, and a broker that can no longer commit discards its plan. A lane is only given away when none of its batches
is in progress.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from logmq.errors import LogMQError
from logmq.limits import CLUSTER_EXTENT_SIZE_MAX, RETAINED_SEGMENT_SIZE_MIN
from logmq.model import Format, Octets
from logmq.records.codec import CODECS
from logmq.runtime.clock import moved_date
from logmq.storage.calls import PendingCall
from logmq.storage.cluster.formats import (
    LANE_COUNT,
    Piece,
    ProducerMark,
    Section,
    encode_header,
    lane_of,
)
from logmq.storage.cluster.log.buffers import Buffers
from logmq.storage.cluster.log.lane import Lane, produced
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.conversion import fitted
from logmq.storage.engine import Append, Appended, AppendResult
from logmq.storage.guards import Guards
from logmq.storage.producers import Producers

NOTHING: Mapping[int, int] = {}

AHEAD_MAX_MS = 3_600_000
"""A record that is dated further ahead is a mistake, and must not keep later ones from expiring."""


@dataclass(slots=True)
class CommitBatch:
    """Appends and changes that are committed together."""

    name: str
    header: bytes
    """The object's beginning; empty if there is nothing to store."""
    body: dict[int, Buffers]
    """The rest of the object: the records of each extent, by their position in the body."""
    sections: list[Section]
    calls: list[PendingCall]
    results: list[list[AppendResult]]
    changes: list[asyncio.Future[None]]
    """Completed with the batch, for callers of trims, drops, skips and the like."""
    relied_on: set[int]
    """Lanes that a verdict on a batch or a guard relies on: this broker must still lead them when it is returned."""
    put: asyncio.Task[None] | None = None
    is_joint: bool = False
    """Whether the object is written by the transaction that commits it."""
    began: float = 0.0
    record_count: int = 0
    record_size: int = 0

    def parts(self) -> list[Octets]:
        """Return the buffers that make up the batch's object, or an empty list if there is nothing to store."""
        return [self.header, *(part for records in self.body.values() for part in records)] if self.header else []


@dataclass(slots=True)
class _Written:
    """The records that a batch appends to one log."""

    first_offset: int
    next_offset: int
    extent_size_max: int
    data: list[Octets] = field(default_factory=list)
    cuts: list[int] = field(default_factory=list)
    """The first offset of each piece in `data`."""
    timestamps_ms: list[int] = field(default_factory=list)
    """The latest time of any record of the log, up to the end of each piece."""
    record_count: int = 0


class CommitPlan:
    """The lanes in their state after all batches are committed."""

    def __init__(self, partitions: Partitions) -> None:
        self._partitions = partitions
        self._open: set[int] = set()
        """Lanes that accept appends."""
        self._retired: set[int] = set()
        """Lanes that are no longer open, but get the appends that wait."""
        self._commit_numbers: dict[int, int] = {}
        self._objects: dict[int, str | None] = {}
        self._terms: dict[int, int] = {}
        self._next_offsets: dict[int, int] = {}
        self._producers: dict[int, Producers] = {}
        self._latest_ms: dict[int, int] = {}
        """The latest time of any record, by log id. It never decreases, so that logs can be searched by time, except
        after a record from the future."""
        self._labelled: set[int] = set()
        """The ids of the logs that have a label."""
        self._guards = Guards()
        self._now_ms = 0
        partitions.has_records = lambda log_id: self._next_offsets.get(log_id, 0) > 0

    def begin(self, lane: Lane, last_object: str | None, term: int = 0) -> None:
        """Accept appends for a lane whose last commit is in `last_object`."""
        self._open.add(lane.id)
        self._terms[lane.id] = term
        self._commit_numbers[lane.id] = lane.commit_number
        self._objects[lane.id] = last_object
        for log_id, log in lane.logs.items():
            self._next_offsets[log_id] = log.next_offset
            self._latest_ms[log_id] = log.last_append_ms
            if log.label is not None:
                self._labelled.add(log_id)
            if len(log.producers):
                self._producers[log_id] = log.producers.copy()
                self._producers[log_id].lost_from = self._partitions.lost_from.get(log_id, -1)

    def is_open(self, lane: int) -> bool:
        """Whether appends are accepted for the lane."""
        return lane in self._open

    def _accepts(self, log_id: int) -> bool:
        """Whether a batch may contain appends for a log: its lane is open, or is retired but not closed yet."""
        lane = lane_of(log_id)
        return lane in self._open or lane in self._retired

    def retire(self, lanes: Collection[int]) -> None:
        """Let these lanes no longer count as open; batches may still contain appends for them until `close`."""
        self._open -= set(lanes)
        self._retired |= set(lanes)

    def close(self, lanes: Collection[int]) -> None:
        """Refuse all appends for retired lanes that have no offsets yet."""
        self._retired -= set(lanes)

    def open(self, lanes: Collection[int]) -> None:
        """Let these lanes take part in commits, also if they were retired or closed."""
        self._open |= set(lanes)

    def end(self, lanes: Collection[int]) -> None:
        """Forget closed lanes without batches in progress."""
        for lane in lanes:
            del self._commit_numbers[lane], self._objects[lane]
        logs: tuple[dict[int, Any], ...] = (self._next_offsets, self._producers, self._latest_ms)
        for one in logs:
            for log_id in [log_id for log_id in one if lane_of(log_id) in lanes]:
                del one[log_id]
        self._labelled = {log_id for log_id in self._labelled if lane_of(log_id) not in lanes}

    def batch(
        self,
        calls: list[PendingCall],
        trims: Mapping[int, int],
        drops: Iterable[int],
        changes: list[asyncio.Future[None]],
        name: str,
        now_ms: int,
        skips: Mapping[int, int] = NOTHING,
        marks: Iterable[ProducerMark] = (),
    ) -> CommitBatch:
        """Assign offsets and build the object. Trims, drops and skips are by log id; skips come after the appends."""
        self._now_ms = max(self._now_ms, now_ms)
        sections: dict[int, Section] = {}
        written: dict[int, _Written] = {}
        relied_on: set[int] = set()
        results = [self._place_call(call, sections, written, relied_on) for call in calls]
        for log_id, offset in trims.items():
            self._section(sections, log_id).trims[log_id] = offset
            if log_id in self._producers:
                self._producers[log_id].trim(offset)
        for log_id in drops:
            if self._next_offsets.pop(log_id, None) is not None:
                self._section(sections, log_id).drops.append(log_id)
            self._producers.pop(log_id, None)
            self._latest_ms.pop(log_id, None)
            self._labelled.discard(log_id)
        body = self._lay_out(sections, written)
        for log_id, offset in skips.items():
            self._skip(sections, log_id, offset)
        for mark in marks:
            self._remember(sections, mark)
        header = encode_header(list(sections.values())) if sections else b""
        for section in sections.values():
            self._commit_numbers[section.lane] = section.commit_number
            self._objects[section.lane] = name
        batch = CommitBatch(name, header, body, list(sections.values()), calls, results, changes, relied_on)
        batch.record_count = sum([one.record_count for one in written.values()])
        batch.record_size = sum([records.size for records in body.values()])
        return batch

    def _section(self, sections: dict[int, Section], log_id: int) -> Section:
        """Return the batch's section for the lane of a log. A missing section is added as the lane's next commit."""
        lane = lane_of(log_id)
        if lane not in sections:
            sections[lane] = Section(
                lane, self._commit_numbers[lane] + 1, self._objects[lane], [], [], {}, [], self._terms[lane],
                self._partitions.metadata_version(),
            )  # fmt: skip
        return sections[lane]

    def _place_call(
        self, call: PendingCall, sections: dict[int, Section], written: dict[int, _Written], relied_on: set[int]
    ) -> list[AppendResult]:
        """Place each append of a call in the batch, and return the results.

        If the call is atomic and `_refusal` finds an error, all its appends get that error.
        """
        refusal = self._refusal(call, relied_on) if call.atomic else None
        if refusal is not None:
            return [refusal] * len(call.appends)
        return [self._place(append, sections, written, relied_on) for append in call.appends]

    def _refusal(self, call: PendingCall, relied_on: set[int]) -> LogMQError | None:
        """Return the first error that keeps an append of an atomic call from being stored, or None."""
        for append in call.appends:
            spec = self._partitions.get(append.partition)
            if spec is None:
                return self._partitions.unknown(append.partition)
            if not self._accepts(spec.log_id):
                return self._partitions.refusal(spec)
            if isinstance(misfit := fitted(append, spec.format, self._time_ms), LogMQError):
                return misfit
            known = self._producers.get(spec.log_id)
            if append.producer is not None and known is not None:
                verdict = known.check(append.producer)
                if isinstance(verdict, LogMQError):
                    relied_on.add(lane_of(spec.log_id))
                    return verdict
        return None

    def _place(
        self, append: Append, sections: dict[int, Section], written: dict[int, _Written], relied_on: set[int]
    ) -> AppendResult:
        """Assign offsets to an append, add its records to `written`, and return its result.

        If the append is refused, the result is the error. If an idempotent producer has sent the same batch before, the
        result has the offsets of the first copy. Nothing is added in either case.
        """
        spec = self._partitions.get(append.partition)
        if spec is None:
            return self._partitions.unknown(append.partition)
        log_id = spec.log_id
        if not self._accepts(log_id):
            return self._partitions.refusal(spec)
        fitting = fitted(append, spec.format, self._time_ms)
        if isinstance(fitting, LogMQError):
            return fitting
        append, first = fitting, self._next_offsets.get(log_id, 0)
        appended = Appended(first, first + append.offset_count, self._now_ms)
        verdict = self._check(log_id, append, first)
        if verdict is not None:
            relied_on.add(lane_of(log_id))
            return verdict

        self._guards.note(append, log_id, first)
        if append.producer is not None:
            self._producers[log_id].add(append.producer, appended)
            self._section(sections, log_id).marks.append(ProducerMark.of(log_id, append.producer, appended))
        section = self._section(sections, log_id)
        if log_id not in self._labelled:
            self._labelled.add(log_id)
            section.labels[log_id] = self._partitions.label(spec)
        piece = written.setdefault(log_id, _Written(first, first, spec.segment_size_max_bytes))
        piece.data.append(CODECS[spec.format].place(append.data, append.starts, first, self._partitions.leader_epoch))
        piece.cuts.append(first)
        own_ms = append.timestamp_ms
        if own_ms is None or own_ms < 0:
            own_ms = self._now_ms
        if own_ms < self._latest_ms.get(log_id, 0) <= self._now_ms + AHEAD_MAX_MS:
            own_ms = self._latest_ms[log_id]
        self._latest_ms[log_id] = own_ms
        piece.timestamps_ms.append(own_ms)
        piece.record_count += len(append.starts) if spec.format is Format.PLAIN else append.offset_count
        piece.next_offset = self._next_offsets[log_id] = appended.next_offset
        return appended

    def _time_ms(self) -> int:
        """Return the time that the appends of the current batch get."""
        return self._now_ms

    def _check(self, log_id: int, append: Append, offset: int) -> Appended | LogMQError | None:
        """Check an append against its producer's sequence and its guard. Returns None if it may be stored at `offset`.

        For a repeated batch, this returns the offsets of the first copy. For a refused append, it returns the error.
        """
        verdict = None
        if append.producer is not None:
            verdict = self._producers.setdefault(log_id, Producers()).check(append.producer)
        if verdict is None and append.guard is not None:
            return self._guards.refusal(append.guard, log_id, offset)
        return verdict

    def _lay_out(self, sections: dict[int, Section], written: Mapping[int, _Written]) -> dict[int, Buffers]:
        """Arrange each log's new records as extents in the object's body, and list the extents in the sections.

        Returns the records of each extent by their position, for `CommitBatch.body`.
        """
        body: dict[int, Buffers] = {}
        position = 0
        for log_id, one in written.items():
            for records, first, following, timestamp_ms in _extents(one):
                piece = Piece(log_id, first, following, position, records.size, records.checksum(), timestamp_ms)
                sections[lane_of(log_id)].pieces.append(piece)
                body[position] = records
                position += records.size
        return body

    def _skip(self, sections: dict[int, Section], log_id: int, offset: int) -> None:
        first = self._next_offsets.get(log_id, 0)
        if offset > first:
            piece = Piece(log_id, first, offset, 0, 0, 0, self._latest_ms.get(log_id, 0))
            self._section(sections, log_id).pieces.append(piece)
            self._next_offsets[log_id] = offset

    def _remember(self, sections: dict[int, Section], mark: ProducerMark) -> None:
        self._section(sections, mark.log_id).marks.append(mark)
        batch, appended = produced(mark)
        self._producers.setdefault(mark.log_id, Producers()).add(batch, appended)

    def follow_date(self, change_ms: int, now_ms: int) -> None:
        """Let later appends have times by the new date, after it was set by `change_ms`."""
        self._now_ms = now_ms
        for log_id, latest_ms in self._latest_ms.items():
            self._latest_ms[log_id] = moved_date(latest_ms, change_ms, now_ms)

    def expire_producers(self, before_ms: int) -> None:
        """Forget producers whose last batch is older than `before_ms`, and aborted transactions, which lanes know."""
        for log_id, producers in self._producers.items():
            producers.expire(before_ms)
            producers.forget_aborted(self._next_offsets.get(log_id, 0))


def _extents(written: _Written) -> list[tuple[Buffers, int, int, int]]:
    """Join a log's appends into extents, and return the records, first offset, next offset and time of each extent.

    An extent ends once it has reached `CLUSTER_EXTENT_SIZE_MAX` bytes. Extents are deleted as a whole, so a log with a
    smaller segment size gets smaller extents.
    """
    size_max = max(RETAINED_SEGMENT_SIZE_MIN, min(CLUSTER_EXTENT_SIZE_MAX, written.extent_size_max))
    extents: list[tuple[Buffers, int, int, int]] = []
    begin = size = 0
    ends = [*written.cuts[1:], written.next_offset]
    for number, data in enumerate(written.data):
        size += len(data)
        if size >= size_max or number == len(ends) - 1:
            records = Buffers(written.data[begin : number + 1])
            extents.append((records, written.cuts[begin], ends[number], written.timestamps_ms[number]))
            begin, size = number + 1, 0
    return extents


assert LANE_COUNT <= 127, "etcd takes at most 128 operations a transaction, one of them for the broker's own key"
