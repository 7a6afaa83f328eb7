"""A queue together with all its parts, such as its intake, its dead letters and its results.

A queue without jobs to hand out falls *asleep*: the streams of its workers stop waiting at it (coordination/roster.py).
"""

import asyncio
from functools import partial
from operator import attrgetter

from logmq.broker.queues.bundles.bundles import Bundles
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.prefetch import PrefetchRules
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.intake import Intake
from logmq.broker.queues.intake.key_reader import KeyReader
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.letters.erasure import LetterErasure
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.records.task_names import TaskNames
from logmq.broker.queues.records.uuids import Uuids
from logmq.broker.queues.serving.attendance import Attendance
from logmq.broker.queues.serving.from_memory import hand_out
from logmq.broker.queues.serving.history import History
from logmq.broker.queues.serving.release_points import ReleasePoints
from logmq.broker.queues.serving.senders import Senders
from logmq.broker.queues.serving.unknown_tasks import UnknownTasks
from logmq.errors import LogMQError
from logmq.wire.masking import SecretParameters


class ServedQueue:
    """A queue together with its intake and its dead letters. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.damage = Damage(queue)
        self.intake = Intake(queue, self.damage, partial(hand_out, self))
        self.dead_letters = DeadLetters(queue, self.damage)
        self.letter_erasure = LetterErasure(queue, self.dead_letters.lock)
        self.key_reader = KeyReader(queue, self.intake, self.dead_letters.keys)
        self.prefetch_rules = PrefetchRules(queue)
        self.results = Results(queue, self.dead_letters)
        self.uuids = Uuids(queue, self.results, self.dead_letters)
        self.task_names = TaskNames(queue, self.dead_letters)
        self.bundles = Bundles(queue)

        self.attendance = Attendance(queue)
        self.senders = Senders(queue)
        self.unknown_tasks = UnknownTasks(queue)
        self.release_points = ReleasePoints(queue, self.dead_letters, self.results, self.bundles)

        self.loaded_ms = queue.context.clock.now_ms()
        self.history = History(self.loaded_ms)
        self.requests_lock = asyncio.Lock()
        """Held by a request that retries or cancels jobs."""
        self.tidied_s = float("-inf")
        """When its dead letters were last looked after."""
        self.partition_turn = 0
        """The partition after the one that has handed out jobs last, which is asked first."""

    def close(self, error: LogMQError) -> None:
        """Stop all background work. Calls that are in progress fail with `error`."""
        self.queue.close(error)
        self.dead_letters.close()
        self.results.close()
        self._ask_for_takes()  # a take gets the error
        for demand in list(self.queue.workers.registered):
            demand.drop_registration(self.queue.state.topic)

    @property
    def is_drained(self) -> bool:
        """Whether the queue may fall asleep: it has read all messages, and has no ready, parked or gated job."""
        queue = self.queue
        try:
            if not self.intake.has_read_all(queue.topic()) or queue.parking.is_in_use:
                return False
        except LogMQError:  # stay awake, so that a take reports the error
            return False
        # `due` has the lists of all jobs that are shown as ready, such as the blocked ones.
        return not any(one.count for jobs in queue.state.occupied.values() for one in (*jobs.due, jobs.gated))

    @property
    def is_empty(self) -> bool:
        """Whether the queue has no jobs, and nothing else that its periodic work has to drop or to check."""
        queue = self.queue
        state = queue.state
        # `endings` has the attempts that failed lately, and `trees.by_root` the queue's parts of trees.
        has_data_to_expire = state.endings or state.dedup_ids or state.unmoved_results or state.trees.by_root
        if has_data_to_expire or queue.problems or self.results.has_size_limit or self.bundles.has_work:
            return False

        for jobs in state.partitions.values():
            if jobs.waiting_count or jobs.running or jobs.failed_count or jobs.gaps or jobs.cancellations.count:
                return False
        has_unstable_jobs = any(map(self.intake.unstable.jobs, state.partitions))
        return not has_unstable_jobs and self.letter_erasure.is_settled  # settled: no dead letter has to be erased

    def dismiss_workers(self) -> None:
        """Stop the streams of workers from waiting at the queue, since the queue falls asleep."""
        for demand in self.queue.workers.registered:
            demand.remove_queue(self)

    def recall_workers(self) -> None:
        """Let the waiting streams wait at the queue again, since the queue has woken up."""
        for demand in sorted(self.queue.workers.registered, key=attrgetter("turn")):
            is_waiting_with_credit = demand.add_queue(self)
            if is_waiting_with_credit:
                self.queue.workers.add_waiting(demand)

    @property
    def secret_parameters(self) -> SecretParameters:
        """What has to be masked in the queue's jobs, besides the secrets that their calls list."""
        return self.queue.context.registry.secret_parameters(self.queue.state.topic)

    def remind_workers(self) -> None:
        """Have each worker's next heartbeat or poll make a take, if the queue may have jobs or an error for it.

        Call this every second.
        """
        queue = self.queue
        has_jobs = any(jobs.ready.count or jobs.blocked.count for jobs in queue.state.occupied.values())
        may_have_jobs = has_jobs or queue.parking.is_in_use or not self.intake.is_at_end
        if may_have_jobs and not queue.state.is_paused:
            self._ask_for_takes()

    def _ask_for_takes(self) -> None:
        """Mark every worker of the queue, busy or waiting, so that its next heartbeat or poll makes a take."""
        for demand in (*self.queue.workers.registered, *self.queue.workers.waiting):
            demand.is_take_due = True

    def add_demand(self, demand: Demand) -> None:
        """Let a worker with credit wait for this queue's jobs, and serve it at once if jobs are ready.

        Raises: the reason why the queue has ended.
        """
        self.queue.workers.add_waiting(demand)
        self.attendance.note_asked()
        # A sleeping queue has no job to hand out. The test is that of `Queue.is_asleep`, written out to save a call.
        if self.queue.owner.on_activity is not None:
            return

        self.queue.advance()
        self.intake.enter_arrivals()  # the new messages in memory become jobs
        if self.queue.context.logs.alone and len(demand.request.topics) == 1:
            hand_out(self, self.queue.topic())
        else:  # a take chooses among the worker's queues, and in a cluster it stores the lock first
            self.queue.wake()
        self.intake.watch_again()  # with fewer ready jobs, the intake may have room for more partitions

    def remove_demand(self, demand: Demand) -> None:
        """Remove a worker's demand from those that wait for this queue's jobs, if it is there."""
        self.queue.workers.waiting.pop(demand, None)

    def turn_order(self, index: int) -> tuple[bool, int]:
        """A sort key that puts the partitions from `partition_turn` on first, and then the lower ones."""
        return index < self.partition_turn, index
