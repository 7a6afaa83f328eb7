"""Reads the messages of a new lock, and deals with those that are malformed, missing or too large.

`Selection(0)` is an empty selection, which stands for no jobs.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from logmq.broker.queues.core.acknowledgements import acknowledge
from logmq.broker.queues.core.locking import note_batch_read
from logmq.broker.queues.core.unreadable_jobs import set_aside
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.split import reason_for
from logmq.broker.queues.serving.handout import Handout
from logmq.broker.queues.state.values import Lock, Range
from logmq.model import TopicMetadata
from logmq.records.records import BatchRecord, encode
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import Ack, JobId, Outcome

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue


async def read_batch(
    served: ServedQueue, topic: TopicMetadata, lock: Lock, handout: Handout, *, needs_one: bool
) -> Selection:
    """Read the messages of a newly locked batch of jobs. `needs_one` says that the handout has no other job yet.

    If other jobs have left too little room for the whole batch, the batch is given back. It then goes first in the next
    handout, without waiting again to get fuller.
    """
    locked_count = len(lock.attempts)
    selection = await read_lock(served, topic, lock, handout, needs_one=needs_one)
    if selection.is_full and not needs_one:  # `is_full`: the size limit has cut the selection short
        served.queue.outcomes.give_back(lock, list(lock.attempts))
        note_batch_read(served.queue, lock, locked_count, Selection(0))  # so that it does not count towards the rate
        served.queue.batches.filling.end_wait(lock.partition)
        return Selection(0, is_full=True)

    note_batch_read(served.queue, lock, locked_count, selection)
    return selection


async def read_lock(
    served: ServedQueue, topic: TopicMetadata, lock: Lock, handout: Handout, *, needs_one: bool = False
) -> Selection:
    """Read the messages of a new lock, and reduce the lock to the jobs whose messages were found.

    Jobs with malformed messages are rejected, and those that do not fit into the handout go back to the queue. The
    selection is empty if the lock has lost jobs during the read. With `needs_one`, the first message is read
    whatever its size.
    """
    queue = served.queue
    offsets = list(lock.attempts)
    select = partial(queue.context.reader.select, topic, lock.partition, offsets, needs_one=needs_one)
    selection = await handout.load(select, is_first=needs_one, is_batch=topic.name in handout.request.batching)

    if selection.malformed:
        _reject_malformed(served, lock, selection.malformed)
    if len(selection.missing) > len(selection.malformed):  # `missing` includes the malformed ones
        selection = await _replace_missing(served, lock, selection)
    if served.intake.isolation.is_in_doubt(lock.partition, selection):  # they may be of uncommitted transactions
        await served.intake.isolation.check(lock, selection)
    queue.topic()  # raises if the topic was replaced, or the queue closed, during the read
    if selection.found == list(lock.attempts):
        return selection

    # The selection and the lock differ, as when the handout had no room for all jobs. The jobs left out go back.
    unsent = lock.attempts.keys() - selection.found
    queue.gate.rates.refund(queue.state.partitions[lock.partition], unsent)  # they do not count as started
    queue.outcomes.give_back(lock, unsent)  # their followers go with them
    # Jobs with limits have to keep their turns, although the response had no room for them. That is not done for a
    # batch or for prefetched jobs, whose locks have `keeps_attempts`.
    if selection.is_full and not lock.keeps_attempts:
        queue.state.partitions[lock.partition].note_unsent(len(unsent))
    if len(lock.attempts) < len(selection.found):  # the lock has lost jobs whose messages were selected
        queue.outcomes.give_back(lock, list(lock.attempts))
        return Selection(0)
    return selection


def _reject_malformed(served: ServedQueue, lock: Lock, errors: dict[int, str]) -> None:
    """Reject the jobs of a lock whose messages no worker could decode. `errors` has the reasons, by offset."""
    by_reason: dict[str, list[int]] = {}
    for offset in sorted(errors.keys() & lock.attempts):
        by_reason.setdefault(reason_for(errors[offset]), []).append(offset)

    for reason, offsets in by_reason.items():
        ack = Ack(served.queue.state.topic, lock.partition, offsets, Outcome.REJECT, lock.token, reason=reason)
        acknowledge(served.queue, lock.worker, ack)
        served.intake.admission.report_malformed(lock.partition, offsets[0], reason)


async def _replace_missing(served: ServedQueue, lock: Lock, selection: Selection) -> Selection:
    """Deal with the jobs of a lock whose messages were not found, and return the selection to hand out.

    A job whose message is known to be deleted is dropped, and any other is set aside until it can be read. If a job
    was sent back from the dead letters, its dead letter replaces the message, and only that job is selected.
    """
    index = lock.partition
    for damaged in selection.damaged:
        served.damage.note(index, damaged)

    deleted = list[int]()
    unreadable = list[int]()
    unexplained = list[int]()  # the unreadable jobs for which no damage is known yet
    missing = [offset for offset in selection.missing if offset not in selection.malformed]
    async for offset in in_turns(missing, 1_000):
        letter = await served.dead_letters.stand_in(index, offset)
        if letter is not None:
            selection = _select_only(letter, offset, like=selection)
            break
        # The message is in a damaged range, or the job was revived and its dead letter is lost.
        if served.damage.around(index, offset) or served.dead_letters.lookup.is_lost(JobId(index, offset)):
            unreadable.append(offset)
        elif selection.is_deleted(offset):
            deleted.append(offset)
        else:
            unreadable.append(offset)
            unexplained.append(offset)

    if unexplained:  # without evidence that they are deleted, they count as damaged, and are tried again later
        served.damage.note(index, Range(unexplained[0], unexplained[-1] + 1))

    # The lock may have lost jobs during the waits above.
    unreadable = [offset for offset in unreadable if offset in lock.attempts]
    if unreadable:
        served.queue.outcomes.give_back(lock, unreadable)
        set_aside(served.queue, index, unreadable)
        served.damage.report()
        served.dead_letters.lookup.report()

    deleted = [offset for offset in deleted if offset in lock.attempts]
    if deleted:
        served.queue.outcomes.finish(index, deleted)
        where = f"in partition {index}, from offset {deleted[0]} to {deleted[-1]}"
        served.intake.admission.report_lost(len(deleted), where)
    return selection


def _select_only(letter: BatchRecord, offset: int, *, like: Selection) -> Selection:
    """A selection with a dead letter as the message of the job at `offset`, and the size limit of `like`.

    If the letter is too large, the selection is empty and marked as full.
    """
    selection = Selection(like.size_max, like.needs_one)
    batch = encode([letter])
    selection.is_full = not selection.fits(len(batch))
    if not selection.is_full:
        selection.add(batch, [offset])
    return selection
