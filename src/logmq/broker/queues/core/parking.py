"""Keeps jobs from the workers whose code cannot run them.

    ready --- a worker that cannot run the job gets to it --> parked, by `ParkingKey`
          <-- a worker that can run it asks for jobs --------

A worker cannot run a job if it does not list its task, or has refused the job or its *shape*: the task with the number
and the names of its arguments (refusals.py). A queue does not know what its jobs call, so it looks at the messages that
it is about to send. A parked job is still shown as ready, and keeps its turn, its priority and its keys. Parking is not
stored: a queue that has been loaded finds out again. `serving/unknown_tasks.py` has the parts that take time.

A job gives up its place in a limit if no connected worker can run it. That job is sent back to the gate, which is
stored, and is parked from there. It returns to the gate too, for a new place.
"""

from collections.abc import Callable, Iterator
from math import ceil

from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.core.refusals import Refusals
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import ParkingKey
from logmq.limits import PARKED_TASKS_MAX
from logmq.wire.job_records import task_in
from logmq.wire.jobs import JobId, WorkerProfile

type JobsByKey = dict[ParkingKey, list[int]]
"""Ascending offsets in one partition."""

_CALLS_PER_ROUND = 60
"""`offer_again` aims to offer each refused job once within so many calls."""
_OFFERED_USUAL_MAX = 20
_OFFERED_MAX = 500
_GROWTH = 8
"""For each offered job that has run or failed, so many more are offered next time."""


class Parking:
    """Moves the jobs of a queue between `ready` and `parked`. Not thread-safe."""

    def __init__(
        self,
        state: QueueState,
        owner: StateOwner,
        chains: Chains,
        outcomes: Outcomes,
        refusals: Refusals,
        tell_gate: Callable[[int, list[int]], None],
    ) -> None:
        """`tell_gate` gets the partition and the offsets of jobs with limits that were parked or are back."""
        self.is_in_use = False
        """False only if no job is parked."""
        self.refusals = refusals
        self._state = state
        self._apply = owner.apply
        self._chains = chains
        self._outcomes = outcomes
        self._tell_gate = tell_gate

        self._offered: list[JobId] = []
        """The jobs that `offer_again` has unparked last."""
        self._calls_to_skip = 0
        """For how many calls `offer_again` pauses after the jobs that it has offered were taken."""

    def can_run(self, profile: WorkerProfile, index: int, key: ParkingKey) -> bool:
        """Whether a worker may be sent the jobs of a partition that have this key."""
        return profile.can_run(key.task) and not self.refusals.refuses(profile.instance, index, key)

    def unfit_for(self, profile: WorkerProfile, index: int, messages: Selection) -> JobsByKey:
        """Select the jobs that a worker cannot run from these messages, grouped by the key under which to park them.

        If a partition has too many parking keys, a job that needs a new key is left out, and goes to the worker anyway.
        """
        unfit: JobsByKey = {}
        refusals = self.refusals
        if profile.tasks is None and not refusals.is_in_use:  # a worker that lists no tasks is taken to have them all
            return unfit

        parked = self._state.partitions[index].parked
        free_key_count = PARKED_TASKS_MAX - len(parked)
        for offset, value in zip(messages.found, messages.values(), strict=True):
            task = task_in(value)
            if task is None:  # the message calls no task, so any worker may get it
                continue
            if not refusals.is_in_use and task in (profile.tasks or ()):
                continue  # the usual case, without the cost of a key
            key = refusals.key_of(JobId(index, offset), task, value)
            if self.can_run(profile, index, key):
                continue

            # Each combination of refusing workers makes a key of its own, so such keys may use only half of the limit.
            reserved_key_count = PARKED_TASKS_MAX // 2 if key.refused_by else 0
            # A key that is in use already, also for jobs parked at the gate, does not count as a new key.
            if key in unfit or key in parked or key._replace(is_gated=True) in parked:
                unfit.setdefault(key, []).append(offset)
            elif free_key_count > reserved_key_count:
                unfit[key] = [offset]
                free_key_count -= 1
        return unfit

    def park(self, index: int, unfit: JobsByKey, workers: list[WorkerProfile]) -> bool:
        """Park those of these jobs that are ready. Returns whether any has given up its place.

        `workers` are the connected workers. If one of those can run a job, the job keeps its place for that worker.
        """
        has_freed_places = False
        for key, offsets in unfit.items():
            # A job behind another in key order is blocked instead of being parked. Only a blocked job lends its
            # exclusive key, which the job before it may need.
            self._chains.block_followers(index, offsets)
            if not any(self.can_run(profile, index, key) for profile in workers):
                has_freed_places |= self._park_at_gate(index, key._replace(is_gated=True), offsets)

            jobs = self._state.partitions[index]
            parked = jobs.park(key, offsets)
            with_limits = jobs.limit_keys.taking_turns(parked)  # the jobs that take turns are those with limits
            if with_limits:
                self._tell_gate(index, with_limits)
            if key.shape:  # a worker has refused these jobs or their shape
                self.refusals.note_waiting(index, parked)
            self.is_in_use = True
        return has_freed_places

    def _park_at_gate(self, index: int, key: ParkingKey, offsets: list[int]) -> bool:
        """Send the ready jobs that hold places to the gate, and park them there. Returns whether there were any."""
        jobs = self._state.partitions[index]
        with_limits = jobs.limit_keys.taking_turns(offsets)
        ready_with_limits = list(filter(jobs.ready.get, with_limits))
        # This selects the jobs that hold places, and stores that they keep their exclusive keys at the gate.
        holders = self._outcomes.leave_places(index, ready_with_limits)
        leaving = Columns.of(filter(None, map(jobs.ready.get, holders)))
        if not leaving.offsets:
            return False

        self._apply(Requeued(self._state.number, index, leaving.pack(), is_delayed=True, is_gated=True))
        parked = jobs.park(key, leaving.offsets.tolist())
        if key.shape:  # a worker has refused these jobs or their shape
            self.refusals.note_waiting(index, parked)
        self._tell_gate(index, parked)
        return True

    def unpark(self, index: int, key: ParkingKey, count: int) -> None:
        """Unpark up to `count` of the most urgent jobs with a parking key."""
        parked = self._state.partitions[index].parked[key]
        while count and parked.count:
            _, most_urgent = parked.top()
            offsets, _ = most_urgent.front(count)
            self._unpark_jobs(index, key, sorted(offsets))
            count -= len(offsets)

    def _unpark_jobs(self, index: int, key: ParkingKey, offsets: list[int]) -> None:
        """Make parked jobs ready. Jobs that have given up their places return to the gate instead."""
        self._state.partitions[index].unpark(key, offsets)
        if key.is_gated:
            self._tell_gate(index, offsets)

    def keys_for(self, profile: WorkerProfile, index: int) -> list[ParkingKey]:
        """The keys of a partition's parked jobs that a worker can run."""
        lists = self._state.partitions[index].parked
        return [key for key, parked in lists.items() if parked.count and self.can_run(profile, index, key)]

    def find(self, id: JobId) -> ParkingKey | None:
        """The key under which a job is parked, if it is."""
        lists = self._state.partitions[id.partition].parked
        return next((key for key, parked in lists.items() if parked.get(id.offset)), None)

    def lists(self) -> Iterator[tuple[int, ParkingKey, RankedList]]:
        """The parked jobs, each list with its partition and its key."""
        if not self.is_in_use:
            return
        for index, jobs in list(self._state.partitions.items()):
            for key, parked in list(jobs.parked.items()):
                yield index, key, parked

    def offer_again(self) -> None:
        """Unpark some of the jobs that were refused for their argument values. Call it every second or so.

        Each job is offered about once a minute, unless there are very many. If workers need several calls to take the
        offered jobs, an equally long pause follows, so that these jobs use at most half of the workers' time.
        """
        partitions = self._state.partitions
        still_refused = list(filter(self.refusals.is_waiting, self._offered))
        if any(partitions[id.partition].ready.get(id.offset) for id in still_refused):  # some are not taken yet
            self._calls_to_skip = min(self._calls_to_skip + 1, _CALLS_PER_ROUND)
            return
        if self._calls_to_skip:
            self._calls_to_skip -= 1
            return

        # If the jobs of the last offer have run or failed, the next ones probably will too, so more are offered.
        ended_count = len(self._offered) - len(still_refused)
        refused_count = self.refusals.value_count  # the jobs that are refused for their argument values
        usual_count = min(ceil(refused_count / _CALLS_PER_ROUND), _OFFERED_USUAL_MAX)
        count = min(usual_count + _GROWTH * ended_count, _OFFERED_MAX)
        # The oldest of these refusals are forgotten, so that the same workers may be sent those jobs again.
        self._offered = self.refusals.expire_values(count, is_parked=self.find)
        for id in self._offered:
            key = self.find(id)
            if key is not None:
                self._unpark_jobs(id.partition, key, [id.offset])

    def tidy(self) -> None:
        """Drop the empty lists, and the refusals that have expired."""
        for index, key, parked in self.lists():
            if not parked.count:
                del self._state.partitions[index].parked[key]
        keys = [key for _, key, _ in self.lists()]
        self.is_in_use = bool(keys)
        if self.refusals.is_in_use:
            self.refusals.tidy(keys)
