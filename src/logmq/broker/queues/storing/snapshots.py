"""The rows that rebuild the state of a queue.

The queue keeps changing while its snapshot is written. So the functions that are given the state are no generators:
each captures its part when it is called, and returns an iterator that makes the rows later from what was captured.

Throughout, `number` is the number of the queue, and `index` that of a partition. A list's `packed` captures its jobs,
and returns an iterator of *pieces*, each of which becomes one row.
"""

from collections.abc import Iterable, Iterator
from copy import copy
from functools import partial
from itertools import batched, chain

from msgspec.structs import replace

from logmq.broker.queues.state.changes import (
    BundlesNoted,
    Buried,
    Created,
    ErrorsKept,
    FactsSet,
    Finished,
    Indexed,
    KeysPaused,
    Locked,
    MessagesCopied,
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
from logmq.broker.queues.state.values import Range, in_pieces
from logmq.broker.queues.storing.rows import Scanned, row_of
from logmq.wire.jobs import JobId

_ERRORS_PER_ROW = 50
_SNOOZE_REASONS_PER_ROW = 250
_BLOCKS_PER_ROW = 500
_BUNDLES_PER_ROW = 500
_TREES_PER_ROW = 500
_SUMMARY_ENTRIES_PER_ROW = 200


def snapshot_of(state: QueueState) -> Iterator[Created | Tagged | Scanned]:
    """Return the rows that rebuild a queue's state as it is now. The state may change while they are being iterated."""
    number = state.number
    created = Created(
        queue=number,
        group=state.group,
        topic=state.topic,
        topic_id=state.topic_id,
        version=state.version,
        tokens=list(state.tokens),
        last_start_ms=state.last_start_ms,
        upgraded_ms=state.upgraded_ms,
    )
    partitions = [_rows_of_partition(number, index, jobs) for index, jobs in state.partitions.items()]
    of_queue = _rows_of_queue(state)
    # Each unmoved result is stored as a `Finished` without offsets. That finishes no job, so the partition 0 is
    # arbitrary.
    results = [Finished.of(number, 0, [], [result]) for result in state.unmoved_results.values()]
    trees = _rows_of_trees(state)
    return chain(
        [created], *partitions, of_queue, trees, _rows_of_summary(state), results, [Moving(number, state.move)]
    )


def _rows_of_trees(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot for the counts of trees, and for the deduplication ids of their members."""
    if not state.trees.has_parts:
        return iter(())
    number = state.number
    cursor = state.cursor_of(0)  # rows about the whole queue repeat the cursor of partition 0 (rows.py)
    parts_by_row = batched(state.trees.parts_now(), _TREES_PER_ROW, strict=False)
    parts = (TreesSet(number, list(some_parts)) for some_parts in parts_by_row)
    # The ids are stored as reads of partition 0 that have no jobs.
    ids = (MessagesRead(number, 0, cursor, tree_ids=piece) for piece in state.trees.dedup_ids.pieces_now())
    return _rows(cursor, parts, ids)


def _rows_of_summary(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot for the summary, and for the kind of the last failure of each job that has one."""
    if state.summary == Summary():  # nothing has been counted yet
        return iter(())
    number = state.number
    # A *fate* is what has become of a job since its failure. Each partition has one list of jobs for each fate.
    packed_lists = [
        (index, fate, jobs.packed())
        for index, partition in state.partitions.items()
        for fate, jobs in partition.failure_kinds.items()
    ]
    job_updates = (
        SummaryUpdate(jobs=[(index, fate, piece)]) for index, fate, pieces in packed_lists for piece in pieces
    )
    updates = chain(_updates_for(copy(state.summary)), job_updates)
    # Updates of the summary are stored as `ResultsMoved` without keys, and with the cursor of partition 0.
    return _rows(state.cursor_of(0), (ResultsMoved.updating(number, update) for update in updates))


def _updates_for(summary: Summary) -> Iterator[SummaryUpdate]:
    """The updates that rebuild a summary, which must not change meanwhile."""
    yield SummaryUpdate(coverage=summary.coverage, handler=summary.handler)

    intervals = summary.intervals.items()
    cells = ((start_ms, slot, cell) for start_ms, interval in intervals for slot, cell in interval.items())
    for some_cells in batched(cells, _SUMMARY_ENTRIES_PER_ROW, strict=False):
        yield SummaryUpdate(cells=list(some_cells))
    for some_kinds in batched(summary.kinds.items(), _SUMMARY_ENTRIES_PER_ROW, strict=False):
        yield SummaryUpdate(kinds=list(some_kinds))


def _rows_of_queue(state: QueueState) -> Iterator[Scanned]:
    """The part of a snapshot for what belongs to no partition, apart from trees, the summary and unmoved results.

    Its rows have the deduplication ids, the settings, the recent outcomes, and details such as the errors of jobs.
    """
    number = state.number
    settings: list[Untagged] = []
    if state.settings is not None:
        settings.append(SettingsCopied(number, state.settings))
    if state.is_paused:
        settings.append(Paused(number, is_paused=True))
    settings += [KeysPaused(number, piece) for piece in in_pieces(state.key_pauses)]
    details = _details_of(state)
    # The outcomes are how the latest attempts have failed, and the answers to the latest requests to retry or cancel.
    has_outcomes = state.endings or state.results
    if not (state.dedup_ids or settings or has_outcomes or details):
        return iter(())

    cursor = state.cursor_of(0)  # rows about the whole queue repeat the cursor of partition 0 (rows.py)
    # The deduplication ids are stored in pieces, as reads of partition 0 that have no jobs.
    pieces = chain.from_iterable(map(in_pieces, state.dedup_ids.copies()))
    ids = (MessagesRead(number, 0, cursor, dedup_ids=times, dedup_jobs=jobs) for times, jobs in map(unpacked, pieces))
    outcomes = []
    if has_outcomes:  # one row stands for both `AttemptsEnded` and `RequestsAnswered`
        outcomes.append(Scanned(number, 0, cursor, endings=list(state.endings.values()), results=state.results))
    return chain(_rows(cursor, ids, settings), outcomes, _rows(cursor, details))


def _details_of(state: QueueState) -> list[Untagged]:
    """The changes that rebuild the errors and snooze reasons of jobs, the job indexes, and offsets in other topics."""
    number = state.number
    errors = [(id, error) for id, error in state.errors.items() if _is_unfinished(state, id)]
    snoozed = list(state.snooze_reasons.items())
    blocks = list(chain.from_iterable(state.blocks.values()))

    details: list[Untagged] = []
    for start in range(0, len(errors), _ERRORS_PER_ROW):
        details.append(ErrorsKept(number, errors[start : start + _ERRORS_PER_ROW], crashes=[]))
    for start in range(0, len(snoozed), _SNOOZE_REASONS_PER_ROW):
        details.append(SnoozesKept(number, snoozed[start : start + _SNOOZE_REASONS_PER_ROW]))
    for start in range(0, len(blocks), _BLOCKS_PER_ROW):
        details.append(Indexed(number, blocks[start : start + _BLOCKS_PER_ROW]))
    if state.duplicates_start:
        details.append(ResultsMoved(number, keys=[], duplicates_start=state.duplicates_start))
    if state.bundles_end:
        details.append(BundlesNoted(number, state.bundles_end, state.outdated_bundles_end))
    return details


def _is_unfinished(state: QueueState, id: JobId) -> bool:
    """Whether a job waits, runs or has failed."""
    return id.partition in state.partitions and state.partitions[id.partition].state_of(id.offset) is not None


def _rows(cursor: int, *changes: Iterable[Untagged]) -> Iterator[Scanned]:
    """The rows that store these changes, made lazily.

    Every row repeats a cursor (rows.py). These get the one that was captured, since the queue may have read on since.
    """
    return (row_of(change, lambda _: cursor) for change in chain(*changes))


def _rows_of_partition(number: int, index: int, jobs: PartitionState) -> Iterator[Tagged | Scanned]:
    """The part of a snapshot for one partition: its dead letters, locks, cursor, facts and jobs.

    The jobs of each lock are copied now. For a long list, `packed` captures the contents without copying them.
    """
    # Each item has a destination, its packed letters, and whether their jobs are revived.
    letters = [(destination, job_list.packed(), False) for destination, job_list in jobs.buried.items()]
    letters += [(destination, job_list.packed(), True) for destination, job_list in jobs.revived.items()]
    buried = (
        Buried(number, index, destination, piece, is_revived)
        for destination, pieces, is_revived in letters
        for piece in pieces
    )

    locks = jobs.locks()
    attempts = [lock.attempts.copy() for lock in locks]  # jobs leave their locks as they end
    locked = (Locked(number, replace(lock, attempts=held)) for lock, held in zip(locks, attempts, strict=True))

    cursor_row = Scanned(number, index, jobs.cursor, gaps=jobs.gaps, anchors=jobs.anchors, zones=list(jobs.zones))
    facts_and_jobs = _rows_of_lists(number, index, jobs)
    cancelled_pieces = jobs.cancelled.packed()
    # Jobs that were cancelled while unread are stored as finished jobs beyond the cursor, so these rows come after the
    # cursor's.
    cancelled = (Finished(number, index, packed_offsets(piece)) for piece in cancelled_pieces)
    return chain(buried, locked, [cursor_row], facts_and_jobs, cancelled)


def _rows_of_lists(number: int, index: int, jobs: PartitionState) -> Iterator[Scanned]:
    """The part of a snapshot for a partition's facts, and for its jobs that are neither running nor buried."""
    facts = [(name, jobs.fact(name).packed()) for name in ROW_FACTS]
    failed = in_pieces(jobs.failed)
    parked_at_gate = jobs.parked_at_gate
    # `due` has the ready jobs, and the blocked, paced, set-aside and parked ones. All are stored as ready, since a load
    # works those states out again. Only parked jobs that have given up their places are stored as gated.
    ready = chain(*[job_list.packed() for job_list in reversed(jobs.due) if job_list not in parked_at_gate])
    delayed = jobs.delayed.packed()
    gated = chain(jobs.gated.packed(), *[job_list.packed() for job_list in parked_at_gate])

    # The jobs are stored as if they had just been read, with a cursor that does not move.
    messages_read = partial(MessagesRead, number, index, jobs.cursor)
    return _rows(
        jobs.cursor,
        # The facts come first, since ready jobs are kept by priority.
        (FactsSet(number, index, {name: piece}) for name, pieces in facts for piece in pieces),
        (messages_read(failed=piece) for piece in failed),
        (messages_read(ready=piece) for piece in ready),
        (messages_read(delayed=piece) for piece in delayed),
        (messages_read(delayed=piece, gated=packed_offsets(piece)) for piece in gated),  # gated jobs count as delayed
        _copies_of(number, index, jobs),
    )


def _copies_of(number: int, index: int, jobs: PartitionState) -> list[MessagesCopied]:
    """The changes that rebuild the places of a partition's bundles, and its `copied_end`."""
    if not jobs.bundles:
        return [MessagesCopied(number, index, Range(0, 0), [], jobs.copied_end)] if jobs.copied_end else []
    return [
        MessagesCopied(number, index, Range(some[0].start, some[-1].end), list(some), jobs.copied_end)
        for some in batched(jobs.bundles, _BUNDLES_PER_ROW, strict=False)
    ]
