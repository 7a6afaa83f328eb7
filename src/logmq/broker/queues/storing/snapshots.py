"""The rows that rebuild the state of a queue."""

from collections.abc import Iterable, Iterator
from copy import copy
from functools import partial
from itertools import chain, islice

from msgspec.structs import replace

from logmq.broker.queues.state.changes import (
    Buried,
    Created,
    ErrorsKept,
    FactsSet,
    Finished,
    Indexed,
    Locked,
    MessagesRead,
    Moving,
    Paused,
    ResultsMoved,
    SettingsCopied,
    SnoozesKept,
    Tagged,
    TreesSet,
    Untagged,
)
from logmq.broker.queues.state.dedup_ids import unpacked
from logmq.broker.queues.state.facts import ROW_FACTS
from logmq.broker.queues.state.job_list import packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.summary import Summary, SummaryUpdate
from logmq.broker.queues.state.values import in_pieces
from logmq.broker.queues.storing.rows import Scanned, row_of
from logmq.wire.jobs import JobId

_ERRORS_PER_ROW = 50
_SNOOZE_REASONS_PER_ROW = 250
_BLOCKS_PER_ROW = 500
_TREES_PER_ROW = 500
_SUMMARY_ENTRIES_PER_ROW = 200


def snapshot_of(state: QueueState) -> Iterator[Created | Tagged | Scanned]:
    """The rows that rebuild the state as it is now. It may change while they are being iterated."""
    number = state.number
    tokens = list(state.tokens)
    first = Created(
        number, state.group, state.topic, state.topic_id, state.version, tokens, state.last_start_ms, state.upgraded_ms
    )
    partitions = [_rows_of_partition(number, index, jobs) for index, jobs in state.partitions.items()]
    rest = _rows_of_queue(state)
    results = [Finished.of(number, 0, [], [result]) for result in state.unmoved_results.values()]
    trees = _rows_of_trees(state)
    return chain([first], *partitions, rest, trees, _rows_of_summary(state), results, [Moving(number, state.move)])


def _rows_of_trees(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot for the counts of trees, and for the deduplication ids of their members."""
    if not state.trees.by_root:
        return iter(())
    number = state.number
    cursor = state.cursor_of(0)
    parts = state.trees.parts_now()
    counts = (TreesSet(number, parts[at : at + _TREES_PER_ROW]) for at in range(0, len(parts), _TREES_PER_ROW))

    copies = [(root, ids.copies()) for root, ids in state.trees.dedup_ids.items()]
    pieces = ((root, *unpacked(piece)) for root, shards in copies for shard in shards for piece in in_pieces(shard))
    ids = ({root: dict(zip(names, jobs, strict=True))} for root, names, jobs in pieces)
    return _rows(cursor, counts, (MessagesRead(number, 0, cursor, tree_ids=some) for some in ids))


def _rows_of_summary(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot for the summary, and for why jobs have failed."""
    if state.summary == Summary():
        return iter(())
    number = state.number
    lists = [
        (index, fate, jobs.packed())
        for index, partition in state.partitions.items()
        for fate, jobs in partition.failure_kinds.items()
    ]
    of_jobs = (SummaryUpdate(jobs=[(index, fate, piece)]) for index, fate, pieces in lists for piece in pieces)
    updates = chain(_updates_for(copy(state.summary)), of_jobs)
    return _rows(state.cursor_of(0), (ResultsMoved.updating(number, update) for update in updates))


def _updates_for(summary: Summary) -> Iterator[SummaryUpdate]:
    yield SummaryUpdate(coverage=summary.coverage, handler=summary.handler)
    cells = ((start_ms, *pair) for start_ms, interval in summary.intervals.items() for pair in interval.items())
    while some_cells := list(islice(cells, _SUMMARY_ENTRIES_PER_ROW)):
        yield SummaryUpdate(cells=some_cells)
    kinds = iter(summary.kinds.items())
    while some_kinds := list(islice(kinds, _SUMMARY_ENTRIES_PER_ROW)):
        yield SummaryUpdate(kinds=some_kinds)


def _rows_of_queue(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot that belongs to no partition."""
    number = state.number
    errors = [one for one in state.errors.items() if _is_unfinished(state, one[0])]
    snoozed = list(state.snooze_reasons.items())
    blocks = list(chain.from_iterable(state.blocks.values()))

    settings: list[Untagged] = [] if state.settings is None else [SettingsCopied(number, state.settings)]
    if state.is_paused:
        settings.append(Paused(number, is_paused=True))

    details: list[Untagged] = []
    for start in range(0, len(errors), _ERRORS_PER_ROW):
        some = errors[start : start + _ERRORS_PER_ROW]
        details.append(ErrorsKept(number, some, [id for id, _ in some if id in state.crashes]))
    for start in range(0, len(snoozed), _SNOOZE_REASONS_PER_ROW):
        details.append(SnoozesKept(number, snoozed[start : start + _SNOOZE_REASONS_PER_ROW]))
    for start in range(0, len(blocks), _BLOCKS_PER_ROW):
        details.append(Indexed(number, blocks[start : start + _BLOCKS_PER_ROW]))
    if state.duplicates_start:
        details.append(ResultsMoved(number, [], state.duplicates_start))

    has_outcomes = state.endings or state.results
    if not (state.dedup_ids or settings or has_outcomes or details):
        return iter(())
    cursor = state.cursor_of(0)
    pieces = chain.from_iterable(map(in_pieces, state.dedup_ids.copies()))
    ids = (MessagesRead(number, 0, cursor, dedup_ids=times, dedup_jobs=jobs) for times, jobs in map(unpacked, pieces))
    outcomes = Scanned(number, 0, cursor, endings=list(state.endings.values()), results=state.results)  # two in one
    return chain(_rows(cursor, ids, settings), [outcomes] if has_outcomes else [], _rows(cursor, details))


def _is_unfinished(state: QueueState, id: JobId) -> bool:
    return id.partition in state.partitions and state.partitions[id.partition].state_of(id.offset) is not None


def _rows(cursor: int, *changes: Iterable[Untagged]) -> Iterator[Scanned]:
    """The rows have this cursor, wherever the queue is by the time they are made."""
    return (row_of(change, lambda _: cursor) for change in chain(*changes))


def _rows_of_partition(number: int, index: int, jobs: PartitionState) -> Iterator[Tagged | Scanned]:
    """The part of a snapshot for one partition. It copies now only what is quick to copy."""
    cursor = jobs.cursor
    locks = jobs.locks()
    failed = in_pieces(jobs.failed)
    attempts = [lock.attempts.copy() for lock in locks]
    position = Scanned(number, index, cursor, gaps=jobs.gaps, anchors=jobs.anchors, zones=list(jobs.zones))
    buried = [(one, letters.packed(), False) for one, letters in jobs.buried.items()]
    buried += [(one, letters.packed(), True) for one, letters in jobs.revived.items()]
    parked_at_gate = jobs.parked_at_gate
    ready = chain(*[one.packed() for one in reversed(jobs.due) if one not in parked_at_gate])
    gated = chain(jobs.gated.packed(), *[one.packed() for one in parked_at_gate])
    facts = [(name, jobs.fact(name).packed()) for name in ROW_FACTS]  # first, since ready jobs are kept by priority
    read = partial(MessagesRead, number, index, cursor)
    lists = _rows(
        cursor,
        (FactsSet(number, index, {name: piece}) for name, pieces in facts for piece in pieces),
        (read(failed=piece) for piece in failed),
        (read(ready=piece) for piece in ready),
        (read(delayed=piece) for piece in jobs.delayed.packed()),
        (read(delayed=piece, gated=packed_offsets(piece)) for piece in gated),
    )
    return chain(
        (Buried(number, index, one, piece, is_revived) for one, pieces, is_revived in buried for piece in pieces),
        (Locked(number, replace(lock, attempts=held)) for lock, held in zip(locks, attempts, strict=True)),
        [position],
        lists,
        (Finished(number, index, packed_offsets(piece)) for piece in jobs.cancelled.packed()),
    )
