"""Keeps jobs from the workers that lack their tasks.

    ready --- a worker that lacks the task gets to the job --> parked, by task
          <-- a worker that has it asks for jobs -------------

A queue does not know the tasks of its jobs, so it looks at the messages that it is about to send to a worker that
lists its tasks. A parked job is still shown as ready, and keeps its place, its priority and its keys. Parking is not
stored: a queue that has been loaded finds out again. `serving/unknown_tasks.py` has the parts that take time.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeAlias

from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.messages.reading import Selection
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.state.state import QueueState
from logmq.limits import PARKED_TASKS_MAX
from logmq.wire.job_records import task_in
from logmq.wire.jobs import WorkerProfile

JobsByTask: TypeAlias = dict[str, list[int]]
"""Ascending offsets in one partition."""


class Parking:
    """Moves the jobs of a queue between `ready` and `parked`. Not thread-safe."""

    def __init__(self, state: QueueState, chains: Chains) -> None:
        self.is_in_use = False
        """False only if no job is parked."""
        self._state = state
        self._chains = chains

    def unfit_for(self, profile: WorkerProfile, index: int, messages: Selection) -> JobsByTask:
        """Those of these jobs that have to be parked instead of being sent to a worker."""
        unfit: JobsByTask = {}
        if profile.tasks is None:
            return unfit
        parked = self._state.partitions[index].parked
        room = PARKED_TASKS_MAX - len(parked)
        for offset, value in zip(messages.found, messages.values(), strict=True):
            if (task := task_in(value)) is None or task in profile.tasks:
                continue
            if task in unfit or task in parked:
                unfit.setdefault(task, []).append(offset)
            elif room > 0:
                unfit[task] = [offset]
                room -= 1
        return unfit

    def park(self, index: int, unfit: JobsByTask) -> None:
        """Park those of these jobs that are ready."""
        for task, offsets in unfit.items():
            self._chains.block_followers(index, offsets)  # only blocked jobs lend their exclusive keys
            self._state.partitions[index].park(task, offsets)
            self.is_in_use = True

    def lists(self) -> Iterator[tuple[int, str, RankedList]]:
        """The parked jobs, each list with its partition and its task."""
        for index, jobs in list(self._state.partitions.items()) if self.is_in_use else ():
            for task, parked in list(jobs.parked.items()):
                yield index, task, parked

    def tidy(self) -> None:
        """Drop the empty lists."""
        for index, task, parked in self.lists():
            if not parked.count:
                del self._state.partitions[index].parked[task]
        self.is_in_use = any(True for _ in self.lists())


def parked_tasks_for(profile: WorkerProfile, jobs: PartitionState) -> list[str]:
    """The tasks of a partition's parked jobs that a worker can run."""
    return [task for task, parked in jobs.parked.items() if parked.count and profile.can_run(task)]
