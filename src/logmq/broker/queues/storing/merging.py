"""Joins the two states of a queue whose unreadable rows have come back.

While rows are unreadable, a single broker's queues continue from an earlier state. Once the rows are back, there are
two states, and each knows of finished jobs that the other does not. The one that has read further continues, without
the jobs that the other has finished. Whatever else the other knew is given up, which can only repeat a job.
"""

from itertools import chain

from logmq.broker.queues.state.changes import Finished
from logmq.broker.queues.state.state import QueueState
from logmq.runtime.turns import in_turns

_TURN_JOB_COUNT = 1000
"""How many jobs are compared before other clients get their turn."""


async def merge_states(restored: dict[int, QueueState], current: dict[int, QueueState]) -> dict[int, QueueState]:
    """Merge each of the `current` queues with its `restored` state, and return the results by queue number.

    `restored` has the states from the rows that are back. The states in both arguments are changed in place.
    """
    by_identity = {_identity(state): state for state in restored.values()}
    merged = {}
    for number, state in current.items():
        other = by_identity.get(_identity(state))
        merged[number] = state if other is None else await _merge(other, state)
    return merged


def _identity(state: QueueState) -> tuple[str, str, int, int]:
    """What is equal for two states of one queue, unless it was created again or its offsets were moved."""
    return state.group, state.topic, state.topic_id, state.version


async def _merge(restored: QueueState, current: QueueState) -> QueueState:
    """Return the state that has read further, without the jobs that the other state has finished.

    That is `current` if it is ahead in any partition. Otherwise it is `restored`, which then takes over the queue
    number, the pause and the settings of `current`.
    """
    restored_cursors = {index: jobs.cursor for index, jobs in restored.partitions.items()}
    if any(jobs.cursor > restored_cursors.get(index, -1) for index, jobs in current.partitions.items()):
        await _drop_finished(current, other=restored)
        return current

    await _drop_finished(restored, other=current)
    restored.number = current.number
    restored.is_paused = current.is_paused
    restored.settings = current.settings or restored.settings
    return restored


async def _drop_finished(state: QueueState, other: QueueState) -> None:
    """Remove the running and waiting jobs from `state` that `other` has finished, which means read and forgotten."""
    for index in state.partitions.keys() & other.partitions.keys():
        jobs = state.partitions[index]
        other_jobs = other.partitions[index]
        waiting = (offset for job_list in jobs.waiting for offset, _, _ in job_list.entries())
        finished = [
            offset
            async for offset in in_turns(chain(jobs.running, waiting), _TURN_JOB_COUNT)
            if other_jobs.has_read(offset) and other_jobs.state_of(offset) is None
        ]
        state.apply(Finished(state.number, index, sorted(finished)))
