"""Which jobs a worker with `prefetch="auto"` may hold before it has a slot for them. See decision 26.

A job *needs a slot* if it must not wait at a worker, for example because its *kind*, which is its task or its topic,
is not known to be quick. Prefetching never skips such a job. It stops there, so that the job soon gets a slot.

A `Prefetch` is what one worker accepts. Its `kinds` are the quick ones, and after `wait_ms` the worker gives back a job
that has not started. Its `stream_ids` are the request ids by which that worker's locks and demand are recognized.
"""

import asyncio
from collections import Counter
from heapq import heapify, heappop, heappush
from itertools import chain
from math import ceil, inf

from msgspec import Struct

from logmq.broker.queues.core.choosing import next_jobs
from logmq.broker.queues.core.locking import lock_chosen
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import Lock
from logmq.config.groups import is_task_queue
from logmq.limits import JOB_PREFETCHED_WAIT_MAX_MS
from logmq.wire.job_records import task_in
from logmq.wire.jobs import Prefetch, TakeRequest, job_kind

_PAUSE_S = 1.0
"""For how long after `settle` nothing is prefetched. That covers the time between two steps of a search."""
_SETTLE_CHECK_S = 0.01


class _Choice(Struct):
    """The jobs of one partition that were chosen so far. The first two fields become those of their `Lock`."""

    attempts: dict[int, int] = {}
    """The number of each job's attempt, by offset."""
    after: dict[int, int] = {}
    """For each follower, the job with the same key that has to succeed before it."""
    needs_slot: bool = False
    """Whether the job after these needs a free slot."""


class PrefetchRules:
    """Chooses and locks the prefetched jobs of one queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._clock = queue.context.clock
        self._has_tasks = is_task_queue(queue.state.group, queue.state.topic)
        """Whether the jobs are calls of tasks. Otherwise they are events, whose kind is their topic."""
        self._slow_kinds: dict[int, dict[int, str]] = {}
        """The kinds of the jobs last found to need a slot, by partition and offset. This saves reading them again."""

        self._settled_s = -inf
        """By when the jobs that are prefetched now have started or are back, unless their workers are frozen."""
        self._paused_until_s = -inf

        if self._has_prefetched_jobs():  # from before a restart or a failover
            self._note_held_for(JOB_PREFETCHED_WAIT_MAX_MS)

    def _has_prefetched_jobs(self) -> bool:
        return any(lock.is_prefetched for lock in self._queue.state.locks())

    def _note_held_for(self, wait_ms: int) -> None:
        """Note that a worker may hold jobs for `wait_ms`. The queue allows as much again for the way there and back."""
        self._settled_s = max(self._settled_s, self._clock.monotonic() + 2 * wait_ms / 1000)

    def pause(self) -> None:
        """Prefetch nothing until the jobs that are prefetched now have started or are back, and for a moment longer."""
        self._paused_until_s = max(self._clock.monotonic(), self._settled_s) + _PAUSE_S

    async def settle(self) -> None:
        """Pause prefetching, and wait for a limited time until no worker holds a prefetched job.

        A request to cancel the ready jobs calls this, or it would miss the jobs that workers are about to give back.
        """
        self.pause()
        now_s = self._clock.monotonic()
        for _ in range(ceil(max(0, self._settled_s - now_s) / _SETTLE_CHECK_S)):
            if not self._has_prefetched_jobs():
                break
            await asyncio.sleep(_SETTLE_CHECK_S)

    def allow(self, prefetch: Prefetch) -> bool:
        """Whether the queue may prefetch for a worker now.

        A queue with a rate limit or a limit on running jobs never does, since those count a job once it is locked.
        """
        settings = self._queue.settings
        if settings.rate_max is not None or settings.running_max is not None:
            return False
        if self._clock.monotonic() < self._paused_until_s:
            return False
        return self._has_tasks or self._queue.state.topic in prefetch.kinds  # all events of a topic are of one kind

    def idle_slot_count(self, prefetch: Prefetch) -> int:
        """The total credit of the other workers. So many jobs are left to those workers instead of being prefetched."""
        queue = self._queue
        asking = {demand for demand in chain(queue.workers.registered, queue.workers.waiting_now()) if demand.credit}
        return sum([demand.credit for demand in asking if demand.request_id not in prefetch.stream_ids])

    def slow_jobs(self, index: int, messages: Selection, prefetch: Prefetch) -> list[int]:
        """The offsets of the locked jobs that need a slot: those not known to be quick, and those in a last attempt.

        Their kinds are remembered, so that `_needs_slot` recognizes these jobs without their messages.
        """
        topic = self._queue.state.topic
        if self._has_tasks:
            kinds = [job_kind(topic, task_in(value)) for value in messages.values()]
        else:
            kinds = [topic] * len(messages.found)

        slow = {offset: kind for offset, kind in zip(messages.found, kinds, strict=True) if kind not in prefetch.kinds}
        # Some quick kinds have so few attempts that a job which has failed may be in its last one.
        if prefetch.two_attempt_kinds:
            jobs = self._queue.state.partitions[index]
            for offset, kind in zip(messages.found, kinds, strict=True):
                if not prefetch.allows(kind, jobs.failed_attempts(offset) + 1):
                    slow[offset] = kind
        if slow:
            self._slow_kinds[index] = slow
        return list(slow)

    def lock(self, index: int, request: TakeRequest, prefetch: Prefetch, count: int) -> tuple[Lock | None, bool]:
        """Lock up to `count` jobs of a partition. Also returns whether the next one needs a free slot.

        Nothing is prefetched while half of the partition's `share.partition.max.record.locks` are in use.
        """
        queue = self._queue
        jobs = queue.state.partitions[index]
        spare_count = queue.settings.partition_locks_max // 2 - len(jobs.running)
        count = min(count, spare_count, queue.capacity.eligible_count(jobs))
        idle_count = self.idle_slot_count(prefetch)
        # If the worker dies, the jobs are ready again by `back_ms`. A job that would expire before then needs a slot.
        back_ms = queue.context.clock.now_ms() + prefetch.wait_ms + 2 * (request.lock_ms or queue.settings.lock_ms)

        choice = _Choice()
        surplus_count = queue.ready_count(None) - idle_count  # the others are left to idle workers
        offsets, used_attempts = next_jobs(queue, index, min(count, surplus_count))
        for offset, tried in zip(offsets, used_attempts, strict=True):
            if self._needs_slot(index, offset, tried, prefetch, back_ms):
                choice.needs_slot = True
                break
            choice.attempts[offset] = tried + 1

        if jobs.blocked.count and not (choice.needs_slot or jobs.priorities.count):
            # Add *followers*: blocked jobs that wait only for earlier jobs of their keys at this worker. If other
            # workers are idle, that is done for only one key per slot, so that the other keys can move to them.
            key_count = prefetch.slots if idle_count else None
            self._add_followers(index, choice, prefetch, count=count, key_count=key_count, back_ms=back_ms)
        if not choice.attempts:
            return None, choice.needs_slot

        self._note_held_for(prefetch.wait_ms)
        ascending = dict(sorted(choice.attempts.items()))  # jobs with limits start in another order
        lock = lock_chosen(queue, index, request, attempts=ascending, after=choice.after, is_batch=False)
        return lock, choice.needs_slot

    def _needs_slot(self, index: int, offset: int, tried: int, prefetch: Prefetch, back_ms: int) -> bool:
        """Whether a job must not be prefetched.

        `tried` is the number of its used attempts. `back_ms` is when it would be ready again if the worker died.
        """
        queue = self._queue
        jobs = queue.state.partitions[index]
        if tried + 1 >= queue.settings.attempts_max:  # this is its last attempt, and a crash would give it another
            return True
        if tried > 1 or (tried and jobs.setbacks.of(offset).crashes_in_a_row):  # it has failed twice, or has crashed
            return True
        if tried and offset in jobs.bookmarks.by_offset:  # it is a long job, however quickly its attempts fail
            return True
        if jobs.batch_limits.count and jobs.batch_limits.get(offset):  # it has failed in a batch or lost a worker
            return True
        if jobs.conditional.count and jobs.conditional.get(offset) and not self._may_prefetch_from_gate(jobs, offset):
            return True
        if jobs.deadlines.count and jobs.deadlines.deadline_ms(offset) < back_ms:  # it could expire at the worker
            return True
        # The job's kind is known only if `slow_jobs` has seen its message.
        slow = self._slow_kinds.get(index)
        return slow is not None and offset in slow and not prefetch.allows(slow[offset], tried + 1)

    def _may_prefetch_from_gate(self, jobs: PartitionState, offset: int) -> bool:
        """Whether a job that has passed the gate may be prefetched: only if it has an exclusive key or a limit.

        A unique job may not, since calls are merged into it only until it is handed out. Nor may a job with a rate,
        since it counts as started once it is handed out, or a job whose key is paused.
        """
        pauses = self._queue.gate.rates.pauses
        if pauses.ends and pauses.paused_jobs(jobs, [offset]):
            return False
        numbers = self._queue.gate.numbers
        if jobs.unique_keys.count and jobs.unique_keys.get(offset):
            return False
        if numbers.may_have_rates(jobs) and numbers.interval_s(jobs, offset):
            return False
        exclusive_key = jobs.cleared.key_of(offset)
        return bool(exclusive_key or jobs.limit_keys.get(offset))

    # -- several jobs of one key ---------------------------------------------------------------------------------------

    def _add_followers(
        self, index: int, choice: _Choice, prefetch: Prefetch, *, count: int, key_count: int | None, back_ms: int
    ) -> None:
        """Add blocked jobs to `choice` that wait only for jobs of the same worker, the oldest first.

        `choice` grows to at most `count` jobs. Only the `key_count` keys with the most jobs at the worker get
        followers, or with None all its keys. `back_ms` is when the jobs would be ready again if the worker died.
        """
        chains = self._queue.chains
        blocked = self._queue.state.partitions[index].blocked
        candidates = []  # a heap with each key's next job, the job before it, and the jobs after it
        for last_held, held_count in self._held_keys(index, choice, prefetch)[:key_count]:
            # The worker holds at most `prefetch.depth` jobs of one key.
            followers = chains.next_in_chain(index, last_held, prefetch.depth - held_count)
            first = next(followers, None)
            if first is not None:
                candidates.append((first, last_held, followers))
        heapify(candidates)

        while candidates and len(choice.attempts) < count:
            offset, previous, followers = heappop(candidates)
            tried = blocked.attempts_of(offset)  # None if the job is not blocked, as when it is delayed
            if tried is None or self._needs_slot(index, offset, tried, prefetch, back_ms):
                continue  # this ends the key's chain: its later jobs are not pushed, since none may overtake this one
            choice.attempts[offset] = tried + 1
            choice.after[offset] = previous
            following = next(followers, None)
            if following is not None:
                heappush(candidates, (following, offset, followers))

    def _held_keys(self, index: int, choice: _Choice, prefetch: Prefetch) -> list[tuple[int, int]]:
        """For each message key whose first job this worker has: the offset of its last job there, and its job count.

        The jobs in `choice` count, as do those that the worker has got lately. A key whose first job has been there for
        longer is slow, and is left out. The keys with the most jobs come first.
        """
        queue = self._queue
        orders = queue.chains.orders
        if orders is None or index not in orders:
            return []
        order = orders[index]

        since_ms = queue.context.clock.now_ms() - 2 * prefetch.wait_ms
        locks = queue.state.partitions[index].locks()
        # The worker's recent locks. Iterating over `attempts` gives the offsets of their jobs.
        own = [lock.attempts for lock in locks if lock.request_id in prefetch.stream_ids and lock.started_ms > since_ms]
        hash_by_offset = order.hashes_of(sorted(chain(choice.attempts, *own)))

        # The offsets ascend, so the last one of each key remains.
        last_offsets = {hashed: offset for offset, hashed in hash_by_offset.items()}
        counts = Counter(hash_by_offset.values())
        hashes = sorted(last_offsets, key=counts.__getitem__, reverse=True)
        return [(last_offsets[hashed], counts[hashed]) for hashed in hashes if order.first_of(hashed) in hash_by_offset]
