"""A queue together with its intake and its dead letters, and the way from ready jobs to a worker's response."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from math import inf
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.queues.core.acknowledgements import acknowledge
from logmq.broker.queues.core.batch_timing import batching_of, full_batch_count
from logmq.broker.queues.core.choosing import is_suspect, next_ordinary_jobs
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.locking import lock_batch, lock_jobs, lock_reserved, note_batch_read, start_ordinary
from logmq.broker.queues.core.parking import JobsByKey
from logmq.broker.queues.core.prefetch import PrefetchRules
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.taken import build_taken
from logmq.broker.queues.core.unfit_jobs import park_locked, unpark_for
from logmq.broker.queues.core.unreadable_jobs import set_aside
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.intake.intake import READ_FAILURES, Intake
from logmq.broker.queues.intake.key_reader import KeyReader
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.letters.erasure import LetterErasure
from logmq.broker.queues.messages.reading import Selection
from logmq.broker.queues.messages.split import reason_for
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.records.task_names import TaskNames
from logmq.broker.queues.records.uuids import Uuids
from logmq.broker.queues.serving.attendance import Attendance
from logmq.broker.queues.serving.history import History
from logmq.broker.queues.serving.release_points import ReleasePoints
from logmq.broker.queues.serving.reservation import Reservation
from logmq.broker.queues.serving.senders import Senders
from logmq.broker.queues.serving.unknown_tasks import UnknownTasks
from logmq.broker.queues.state.values import Lock, Range
from logmq.errors import LogMQError
from logmq.limits import TRANSIT_SMALL_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.records import encode
from logmq.runtime.transit import Share, Transit
from logmq.runtime.turns import in_turns
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import Ack, JobId, Outcome, Prefetch, Taken, TakeRequest, credit_used
from logmq.wire.masking import SecretParameters

_LOCKS_PER_TURN = 4
"""Jobs with the same priority may be far apart, so that each lock takes many reads."""


class Handout:
    """The jobs that one request has collected so far, from any number of queues."""

    __slots__ = (
        "commit",
        "count_left",
        "failure",
        "has_parked",
        "locks",
        "refreshed",
        "request",
        "share",
        "size_left",
        "slow_count",
        "taken",
    )

    def __init__(self, request: TakeRequest, transit: Transit) -> None:
        self.request = request
        self.share = Share(transit.answers)
        self.count_left = request.count_max
        self.size_left = min(request.size_max, transit.answer_size_max)
        self.taken: list[Taken] = []
        self.locks: list[tuple[Queue, Lock]] = []
        self.commit: asyncio.Future[LogMQError | None] | None = None
        """The outcome of a commit that has all its locks as they are, if one was requested before the last read."""
        self.failure: LogMQError | None = None
        """Why a partition could not be read. The worker gets this error only if there is no job for it elsewhere."""
        self.refreshed: Collection[ServedQueue] = ()
        """The queues whose leaders have been asked for new messages already."""
        self.has_parked = False
        """Whether jobs have just been parked, so that the most urgent one has to be looked for again."""
        self.slow_count = 0
        """For a request with `prefetch`: how many of the worker's slots these jobs will keep busy."""

    def turn_to_prefetch(self, prefetch: Prefetch) -> None:
        """Switch from collecting jobs for free slots to collecting prefetched jobs, which wait at the worker.

        The number of jobs is reduced by the share of the worker's slots that slow jobs will keep busy.
        """
        self.count_left = prefetch.count * max(0, prefetch.slots - self.slow_count) // prefetch.slots
        self.size_left = min(self.size_left, prefetch.size_max)

    @property
    def is_full(self) -> bool:
        """Whether the request can take no more jobs."""
        return self.count_left <= 0 or self.size_left <= 0

    @contextmanager
    def noting_failure(self) -> Iterator[None]:
        """A block in which an error from an unreadable partition is kept in `failure` instead of being raised."""
        try:
            yield
        except READ_FAILURES as error:
            self.failure = error

    async def load(self, select: Callable[[int], Awaitable[Selection]], *, is_first: bool, is_batch: bool) -> Selection:
        """Read the messages of a lock by calling `select` with a size limit that fits the broker's memory for answers.

        Only the handout's first lock may wait for memory. A later lock gets a smaller limit instead.
        """

        def size_of(selection: Selection) -> float:
            """The memory that a selection needs; infinite for a batch of jobs that was cut short."""
            return inf if is_batch and selection.is_full else selection.size  # a batch should stay whole

        if is_first:
            return await self.share.load(select, size_of, self.size_left)
        if self.share.take_for_answer(self.size_left) is None:
            return await select(min(self.size_left, TRANSIT_SMALL_SIZE - self._size()))
        return await select(self.size_left)

    def _size(self) -> int:
        """The size in bytes of the messages that have been collected so far."""
        return sum([len(one.data) for one in self.taken])

    def note_size(self) -> None:
        """Reduce the handout's share of the broker's memory to the size of the messages that it has collected."""
        self.share.hold(self._size())

    def is_too_late(self) -> bool:
        """Whether one of the jobs has expired while its lock was being stored, or its message read."""
        return any(queue.locks.is_too_late(lock) for queue, lock in self.locks)

    def deliver(self) -> None:
        """Start the timers of all locks and release the handout's memory, as the jobs are now being sent."""
        self.share.release()
        for queue, lock in self.locks:
            queue.locks.deliver(lock)

    def give_back(self) -> None:
        """Make the jobs ready again, because the worker will not get them. Those that have expired are dropped."""
        for queue, lock in self.locks:
            queue.locks.withdraw(lock)


class ServedQueue:
    """A queue together with its intake and its dead letters. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.damage = Damage(queue)
        self.intake = Intake(queue, self.damage, self._hand_out)
        self.dead_letters = DeadLetters(queue, self.damage)
        self.letter_erasure = LetterErasure(queue, self.dead_letters.lock)
        self._keys = KeyReader(queue, self.intake, self.dead_letters.keys)
        self.prefetch_rules = PrefetchRules(queue)
        self.results = Results(queue, self.dead_letters)
        self.uuids = Uuids(queue, self.results, self.dead_letters)
        self.task_names = TaskNames(queue, self.dead_letters)
        self.attendance = Attendance(queue)
        self.senders = Senders(queue)
        self.unknown_tasks = UnknownTasks(queue)
        self.release_points = ReleasePoints(queue, self.dead_letters, self.results)
        self.loaded_ms = queue.context.clock.now_ms()
        self.history = History(self.loaded_ms)
        self.requests_lock = asyncio.Lock()
        """Held by a request that retries or cancels jobs."""
        self.tidied_s = float("-inf")
        """When its dead letters were last looked after."""
        self._turn = 0
        """The partition after the one that has handed out jobs last, which is asked first."""

    def close(self, error: LogMQError) -> None:
        """Stop all background work. Calls that are in progress fail with `error`."""
        self.queue.close(error)
        self.dead_letters.close()
        self.results.close()
        self._ask_for_takes()
        for demand in list(self.queue.workers.registered):
            demand.drop_registration(self.queue.state.topic)

    @property
    def is_drained(self) -> bool:
        """Whether a take would find nothing to do, and will not before the queue gets a message, changes or is due."""
        queue = self.queue
        try:
            if not self.intake.has_read_all(queue.topic()) or queue.parking.is_in_use:
                return False
        except LogMQError:
            return False
        return not any(one.count for jobs in queue.state.occupied.values() for one in (*jobs.due, jobs.gated))

    @property
    def is_empty(self) -> bool:
        """Whether the queue has no jobs, and remembers nothing that its periodic work has to drop or to check."""
        queue = self.queue
        state = queue.state
        has_memories = state.endings or state.dedup_ids or state.unmoved_results or state.trees.by_root
        if has_memories or queue.problems or self.results.has_size_limit:
            return False
        for jobs in state.partitions.values():
            if jobs.waiting_count or jobs.running or jobs.failed_count or jobs.gaps or jobs.cancellations.count:
                return False
        has_unstable_jobs = any(map(self.intake.unstable.jobs, state.partitions))
        return not has_unstable_jobs and self.letter_erasure.is_settled

    def dismiss_workers(self) -> None:
        """Take the streams of workers out of the line, since the queue falls asleep."""
        for demand in self.queue.workers.registered:
            demand.remove_queue(self)

    def recall_workers(self) -> None:
        """Put the waiting streams back in line, since the queue has woken up."""
        for demand in sorted(self.queue.workers.registered, key=attrgetter("turn")):
            if demand.add_queue(self):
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
        if (has_jobs or queue.parking.is_in_use or not self.intake.is_at_end) and not queue.state.is_paused:
            self._ask_for_takes()

    def _ask_for_takes(self) -> None:
        """Mark every worker of the queue, busy or waiting, so that its next heartbeat or poll makes a take."""
        for demand in (*self.queue.workers.registered, *self.queue.workers.waiting):
            demand.is_take_due = True

    def add_demand(self, demand: Demand) -> None:
        """Put a worker with credit in line for this queue's jobs, and serve it at once if jobs are ready.

        Raises: the reason why the queue has ended.
        """
        self.queue.workers.add_waiting(demand)
        self.attendance.note_asked()
        if self.queue.owner.on_activity is not None:  # as `is_asleep`, but without a call for each job
            return
        self.queue.advance()
        self.intake.enter_arrivals()
        if self.queue.context.logs.alone and len(demand.request.topics) == 1:
            self._hand_out(self.queue.topic())
        else:  # a take chooses among the worker's queues, and in a cluster it stores the lock first
            self.queue.wake()
        self.intake.watch_again()

    def _hand_out(self, topic: TopicMetadata) -> None:
        """Send ready jobs from memory to the waiting workers, and wake workers for the jobs that need a take.

        A take is the slower way, which may wait for a read or a commit. Workers and partitions are served in turn. Only
        a single broker calls this, since a cluster has to store each lock before it sends the jobs.
        Call `Queue.advance` first.
        """
        queue = self.queue
        partitions = queue.state.partitions
        ready = [index for index, jobs in queue.state.occupied.items() if jobs.ready.count]
        if len(ready) > 1:
            ready.sort(key=self._place_in_turn)
        for index in ready:
            while queue.workers.waiting and partitions[index].ready.count:
                if not self._send_from_memory(topic, index, next(iter(queue.workers.waiting))):
                    queue.wake()
                    return
                self._turn = (index + 1) % topic.partition_count
        if queue.parking.is_in_use or queue.settings.is_ordered:  # a take may find jobs although none is ready
            queue.wake()

    def _place_in_turn(self, index: int) -> tuple[bool, int]:
        """A key that sorts partitions in the order of their turns."""
        return index < self._turn, index

    def _send_from_memory(self, topic: TopicMetadata, index: int, demand: Demand) -> bool:
        """Lock the next jobs of a partition and send them to a worker, if they are ordinary and cached.

        Returns False if the jobs need a take instead. No job has then been locked.
        """
        queue = self.queue
        request = demand.request
        batching = batching_of(queue, request) if request.batching else None
        wanted_count = demand.credit if batching is None else batching.size
        if not (offsets := next_ordinary_jobs(queue, index, request, wanted_count, batching)):
            return False
        if batching is not None and len(offsets) < batching.size and not self.intake.is_at_end:
            return False  # a take reads more jobs for the batch
        if self.intake.may_have_urgent_jobs(topic, wanted_count):
            return False
        size_max = min(request.size_max, queue.context.logs.transit.answer_size_max)
        if (messages := self._cached_messages(topic, index, offsets, demand, size_max)) is None:
            return False

        self.intake.note_take()
        start_ordinary(queue, index, messages, demand, batching, is_plain=topic.format is Format.PLAIN)
        return True

    def _cached_messages(
        self, topic: TopicMetadata, index: int, offsets: list[int], demand: Demand, size_max: int
    ) -> Selection | None:
        """The messages of some ready jobs, if all are cached, fit into `size_max` bytes, and may go to this worker."""
        if not demand.may_receive(topic.name, index):
            return None
        messages = self.queue.context.reader.select_cached(topic, index, offsets, size_max)
        if messages is None or self.intake.isolation.is_in_doubt(index, messages):
            return None
        return None if self.queue.parking.unfit_for(demand.request.profile, index, messages) else messages

    def reserve(self, demand: Demand, count: int) -> Reservation | None:
        """Lock up to `count` jobs from memory for a worker whose outcomes are about to be stored.

        Returns None if no job has passed the gate, since other jobs need no commit, or if the jobs need a take. Only
        for a single broker. Raises: UnknownTopic.
        """
        queue = self.queue
        request = demand.request
        if request.batching or not any(jobs.cleared.count for jobs in queue.state.occupied.values()):
            return None
        queue.advance()
        self.intake.enter_arrivals()
        topic = queue.topic()
        if self.intake.may_have_urgent_jobs(topic, count):
            return None

        reservation = Reservation(queue)
        size_left = min(request.size_max, TRANSIT_SMALL_SIZE)  # which needs no share of the memory for answers
        ready = [index for index, jobs in queue.state.occupied.items() if jobs.ready.count]
        for index in sorted(ready, key=self._place_in_turn):
            offsets = next_ordinary_jobs(queue, index, request, count - reservation.count, None, will_commit=True)
            messages = self._cached_messages(topic, index, offsets, demand, size_left) if offsets else None
            if messages is None:
                break
            lock = lock_reserved(queue, index, offsets, demand)
            reservation.add(lock, build_taken(queue, lock, messages, request, is_plain=topic.format is Format.PLAIN))
            size_left -= messages.size
            self._turn = (index + 1) % topic.partition_count
        if not reservation.count:
            return None

        self.intake.note_take()
        self.intake.watch_again()
        return reservation

    def remove_demand(self, demand: Demand) -> None:
        """Take a worker's demand out of the line of those that wait for this queue's jobs, if it is there."""
        self.queue.workers.waiting.pop(demand, None)

    async def take(self, handout: Handout) -> None:
        """Lock the jobs that can start now, read their messages, and add them to a handout.

        This reads more of the topic if too few jobs are ready, but does not wait for new messages.
        Raises: UnknownPartition, and as `Intake.fill`.
        """
        queue = self.queue
        topic = self.queue.topic()
        partitions = handout.request.topics[topic.name]
        for index in partitions or ():
            if not 0 <= index < topic.partition_count:
                await queue.context.logs.topics.find_partition(TopicPartition(topic.name, index))
                topic = queue.topic()
        queue.workers.last_taker = handout.request.profile
        self.attendance.note_asked()
        self.intake.note_take()
        queue.advance()
        if queue.is_asleep and queue.context.logs.alone and self.intake.has_read_all(topic):
            return
        self.intake.enter_arrivals()
        if (batching := handout.request.batching.get(topic.name)) is not None:
            await self._read_ahead(topic, handout, batching.size)
            with suppress(*READ_FAILURES):  # the take reports it
                full_count = partial(full_batch_count, queue, request=handout.request, batching=batching)
                await self._keys.fill_batches(full_count)
                await self.intake.fill_batches(topic, full_count)
        await self._take_next(topic, partitions, handout)

    async def _take_next(self, topic: TopicMetadata, partitions: list[int] | None, handout: Handout) -> None:
        """Read messages and lock jobs until the handout has gained some, or no job of these partitions can start."""
        queue = self.queue
        count = len(handout.taken)
        while True:
            handout.has_parked = False
            if queue.parking.is_in_use:
                unpark_for(queue, handout.request, handout.count_left)
            if queue.settings.is_ordered:
                await self._keys.read(partitions)
            if any(jobs.conditional.count > jobs.gated.count for jobs in queue.state.occupied.values()):
                with handout.noting_failure():
                    await self.intake.read_duplicates()
            if queue.ready_count(partitions) < handout.count_left:
                with handout.noting_failure():
                    await self.intake.fill(partitions, handout.count_left, is_refreshed=self in handout.refreshed)
                if not queue.ready_count(partitions):
                    await queue.gate.settle(queue, until=lambda: queue.ready_count(partitions))
                if not queue.ready_count(partitions):
                    return
            if topic.format is Format.BATCH and queue.capacity.of_queue() > 0:
                try:
                    await self.intake.find_priorities(topic, partitions, handout.count_left)
                except READ_FAILURES as error:
                    handout.failure = error
            indexes = range(topic.partition_count) if partitions is None else partitions
            take_ready = self._take_by_priority if queue.state.has_priorities else self._take_in_turn
            await take_ready(topic, indexes, handout)
            if len(handout.taken) > count:
                return
            # None of the ready jobs could run after all, but others or unread messages may have some that can.
            if not handout.has_parked and queue.ready_count(partitions) and not queue.needs_keys(partitions):
                return

    async def _take_in_turn(self, topic: TopicMetadata, indexes: Sequence[int], handout: Handout) -> None:
        """Add ready jobs to a handout from one partition after another, starting with the one whose turn it is."""
        queue = self.queue
        first = self._turn % max(1, len(indexes))
        for index in filter(queue.state.occupied.__contains__, chain(indexes[first:], indexes[:first])):
            count = len(handout.taken)
            if queue.state.partitions[index].ready.count:
                await self._take_from(topic, index, handout)
                if len(handout.taken) > count:
                    self._turn = (indexes.index(index) + 1) % len(indexes)
                if handout.is_full or queue.capacity.of_queue() <= 0:
                    return

    async def _take_by_priority(self, topic: TopicMetadata, indexes: Sequence[int], handout: Handout) -> None:
        """Fill a handout by repeatedly taking from the partition with the most urgent ready jobs.

        Partitions whose jobs are equally urgent take turns.
        """
        queue = self.queue
        partitions = self.queue.state.partitions
        used = set[int]()
        in_turn = [*indexes[self._turn :], *indexes[: self._turn]]
        is_occupied = queue.state.occupied.__contains__
        while not handout.is_full and queue.capacity.of_queue() > 0:
            ready = [index for index in filter(is_occupied, in_turn) if partitions[index].ready.count]
            index = max(ready, key=lambda index: partitions[index].most_urgent()[0], default=None)
            if index is None or (index in used and handout.request.is_kafka):  # its response has a partition once
                return
            count = len(handout.taken)
            await self._take_from(topic, index, handout)
            if handout.has_parked:
                return
            if len(handout.taken) == count:
                if count and self._is_suspect_next(index):
                    return  # the next request gets it alone
                in_turn.remove(index)
                continue
            used.add(index)
            self._turn = (indexes.index(index) + 1) % len(indexes)
            if not len(handout.taken) % _LOCKS_PER_TURN:
                await asyncio.sleep(0)

    def _is_suspect_next(self, index: int) -> bool:
        """Whether a partition's most urgent ready job has failed so often that it has to be handed out alone."""
        jobs = self.queue.state.partitions[index]
        if not jobs.ready.count:
            return False
        _, ready = jobs.most_urgent()
        offsets, attempts = ready.front(1)
        return is_suspect(self.queue, index, offsets[0], attempts[0])

    async def _take_from(self, topic: TopicMetadata, index: int, handout: Handout) -> None:
        """Lock the next jobs of one partition, read their messages, and add them to a handout.

        If the worker cannot run some of the jobs, those are parked, and perhaps none is added. If the partition cannot
        be read, the jobs go back to the queue, and the error is kept in the handout.
        """
        queue = self.queue
        jobs = self.queue.state.partitions[index]
        batching = batching_of(queue, handout.request) if handout.request.batching else None
        count_max = handout.count_left
        while count_max > 0:
            ready_count = jobs.ready.count
            if batching is None:
                lock = lock_jobs(queue, index, handout.request, credit=handout.count_left, count_max=count_max)
            else:
                lock = lock_batch(queue, index, handout.request, batching)
            if lock is None:
                if jobs.ready.count in {0, ready_count}:
                    return
                await asyncio.sleep(0)  # it has blocked or paced jobs, and there may be more
                continue
            handout.locks.append((queue, lock))
            commit = None if queue.context.logs.alone else self._commit_if_last(lock, handout)
            try:
                read = self._read_batch if lock.is_batch else self._read
                selection = await read(topic, lock, handout, needs_one=not handout.taken)
            except READ_FAILURES as error:
                queue.outcomes.give_back(lock, list(lock.attempts))
                handout.failure = error
                return

            if unfit := queue.parking.unfit_for(handout.request.profile, index, selection):
                count_max = await self._park(topic, lock, unfit, handout)
            elif selection.found:
                self._add_to(handout, topic, lock, selection, commit, takes_batches=batching is not None)
                return
            elif selection.is_full:
                handout.size_left = 0
                return
            else:
                await asyncio.sleep(0)

    async def _park(self, topic: TopicMetadata, lock: Lock, unfit: JobsByKey, handout: Handout) -> int:
        """Undo a lock, and park its `unfit` jobs. Returns how many jobs the caller should lock again at once.

        If parked jobs give up their places, a key's whole backlog may follow them. The lock's other jobs must not wait
        for that, so only those are locked again.
        """
        fit_count = len(lock.attempts) - sum(map(len, unfit.values()))
        handout.has_parked = True
        if park_locked(self.queue, lock, unfit):
            await asyncio.sleep(0)
            return fit_count
        with handout.noting_failure():
            await self.unknown_tasks.park_ahead(topic, lock.partition, handout.request.profile, handout.count_left)
        return 0

    def _add_to(
        self,
        handout: Handout,
        topic: TopicMetadata,
        lock: Lock,
        selection: Selection,
        commit: asyncio.Future[LogMQError | None] | None,
        *,
        takes_batches: bool,
    ) -> None:
        """Add the jobs of a lock to a handout. `commit` is the result of `_commit_if_last`, if that was called."""
        queue = self.queue
        index = lock.partition
        taken = build_taken(queue, lock, selection, handout.request, is_plain=topic.format is Format.PLAIN)
        is_alone = taken.attempts[0] > 1 and is_suspect(queue, index, taken.offsets[0], taken.attempts[0] - 1)
        has_lost_worker = is_alone and JobId(index, selection.found[0]) in queue.state.crashes
        if has_lost_worker or (takes_batches and queue.batches.failures.is_suspect(index, selection.found[0])):
            is_alone = True
            taken = replace(taken, is_suspect=True)
        handout.taken.append(taken)
        if len(taken.offsets) == handout.count_left:  # none has gone back since it was locked
            handout.commit = commit
        handout.size_left -= handout.size_left if selection.is_full else selection.size
        handout.count_left -= handout.count_left if is_alone else credit_used([taken])
        if (prefetch := handout.request.prefetch) is not None:
            slow = self.prefetch_rules.slow_jobs(index, selection, prefetch)
            handout.slow_count += prefetch.slots if is_alone else len(slow[:1] if taken.is_batch else slow)

    def _commit_if_last(self, lock: Lock, handout: Handout) -> asyncio.Future[LogMQError | None] | None:
        """If a lock fills its handout, start to store the lock now, and return the future for that commit.

        The commit then overlaps with reading the messages; in a cluster, each takes a round trip. Returns None if the
        handout may get further locks.
        """
        if len(lock.attempts) != handout.count_left or lock.keeps_attempts or handout.request.prefetch is not None:
            return None
        commit = asyncio.get_running_loop().create_future()
        self.queue.log.when_stored(lambda error: set_outcome(commit, error, None))
        return commit

    async def prefetch(self, handout: Handout, prefetch: Prefetch) -> None:
        """Add jobs to a handout that may wait at the worker until a slot is free.

        The handout counts as full at the first job that may not wait like that. Raises: as `take`.
        """
        queue = self.queue
        topic = queue.topic()
        self.intake.note_take()
        queue.advance()
        self.intake.enter_arrivals()
        if queue.capacity.of_queue() <= 0 or topic.name in handout.request.batching:
            return
        await self._read_ahead(topic, handout, handout.count_left + self.prefetch_rules.idle_slot_count(prefetch))
        if self.requests_lock.locked() or not self.prefetch_rules.allow(prefetch):
            if queue.ready_count(None):
                handout.count_left = 0
            return

        for index in self._partitions_to_prefetch():
            lock, needs_slot = self.prefetch_rules.lock(index, handout.request, prefetch, handout.count_left)
            if lock is not None:
                needs_slot |= not await self._add_prefetched(topic, lock, handout, prefetch)
                self._turn = (index + 1) % topic.partition_count
            if needs_slot:
                self._turn = index
                handout.count_left = 0
            if handout.is_full:
                return

    async def _read_ahead(self, topic: TopicMetadata, handout: Handout, count: int) -> None:
        """Read enough of the topic to know the next `count` jobs, including those that wait for their keys."""
        queue = self.queue
        if queue.parking.is_in_use:
            unpark_for(queue, handout.request, count)
        if queue.settings.is_ordered:
            await self._keys.read(None)
        with suppress(*READ_FAILURES):  # the take for a free slot reports it
            if sum([jobs.ready.count + jobs.blocked.count for jobs in queue.state.occupied.values()]) < count:
                wanted = 0 if queue.settings.is_ordered else count  # with 0, it reads once
                await self.intake.fill(None, wanted, is_refreshed=self in handout.refreshed)
            if topic.format is Format.BATCH:
                await self.intake.find_priorities(topic, None, count)

    def _partitions_to_prefetch(self) -> list[int]:
        """The partitions with the most urgent jobs, in the order of their turns."""
        state = self.queue.state
        in_turn = {index: state.partitions[index] for index in sorted(state.occupied, key=self._place_in_turn)}
        if not any(jobs.priorities.count for jobs in in_turn.values()):
            return [index for index, jobs in in_turn.items() if jobs.ready.count or jobs.blocked.count]
        priorities = {index: jobs.most_urgent()[0] for index, jobs in in_turn.items() if jobs.ready.count}
        highest = max(priorities.values(), default=0)
        return [index for index, priority in priorities.items() if priority == highest]

    async def _add_prefetched(self, topic: TopicMetadata, lock: Lock, handout: Handout, prefetch: Prefetch) -> bool:
        """Read the messages of a lock, and add its jobs to a handout as prefetched jobs.

        The first job that is slow, or that the worker cannot run, goes back to the queue with all later ones. Returns
        True if jobs were added and none was unsuited.
        """
        queue = self.queue
        handout.locks.append((queue, lock))
        try:
            selection = await self._read(topic, lock, handout)
            unsuited = self.prefetch_rules.slow_jobs(lock.partition, selection, prefetch)
            if queue.parking.refusals.is_in_use:
                unfit = queue.parking.unfit_for(handout.request.profile, lock.partition, selection)
                unsuited = unsuited + [offsets[0] for offsets in unfit.values()]
            if unsuited:
                queue.outcomes.give_back(lock, selection.found[selection.found.index(min(unsuited)) :])
                selection = await self._read(topic, lock, handout) if lock.attempts else Selection(0)
        except READ_FAILURES:
            queue.outcomes.give_back(lock, list(lock.attempts))
            return False

        if selection.found:
            handout.taken.append(
                build_taken(queue, lock, selection, handout.request, is_plain=topic.format is Format.PLAIN)
            )
        handout.size_left -= handout.size_left if selection.is_full else selection.size
        handout.count_left -= len(selection.found)
        return bool(selection.found) and not unsuited

    async def _read_batch(self, topic: TopicMetadata, lock: Lock, handout: Handout, *, needs_one: bool) -> Selection:
        """Read the messages of a newly locked batch of jobs.

        If other jobs have left too little room for the batch, all of it waits for the next handout.
        """
        locked_count = len(lock.attempts)
        selection = await self._read(topic, lock, handout, needs_one=needs_one)
        if selection.is_full and not needs_one:
            self.queue.outcomes.give_back(lock, list(lock.attempts))
            note_batch_read(self.queue, lock, locked_count, Selection(0))
            self.queue.batches.filling.end_wait(lock.partition)
            return Selection(0, is_full=True)
        note_batch_read(self.queue, lock, locked_count, selection)
        return selection

    async def _read(self, topic: TopicMetadata, lock: Lock, handout: Handout, *, needs_one: bool = False) -> Selection:
        """Read the messages of a new lock, and reduce the lock to the jobs whose messages were found.

        Jobs with malformed messages are rejected, and those that do not fit into the handout go back to the queue. The
        selection is empty if the lock has lost jobs during the read. With `needs_one`, the first message is read
        whatever its size.
        """
        queue = self.queue
        offsets = list(lock.attempts)
        select = partial(queue.context.reader.select, topic, lock.partition, offsets, needs_one=needs_one)
        selection = await handout.load(select, is_first=needs_one, is_batch=topic.name in handout.request.batching)
        if selection.malformed:
            self._reject_malformed(lock, selection.malformed)
        if len(selection.missing) > len(selection.malformed):
            selection = await self._replace_missing(lock, selection)
        if self.intake.isolation.is_in_doubt(lock.partition, selection):
            await self.intake.isolation.check(lock, selection)
        queue.topic()  # it may have been replaced while it was read
        if selection.found == list(lock.attempts):
            return selection
        unsent = lock.attempts.keys() - selection.found
        queue.gate.rates.refund(queue.state.partitions[lock.partition], unsent)
        queue.outcomes.give_back(lock, unsent)  # their followers go with them
        if selection.is_full and not lock.keeps_attempts:
            queue.state.partitions[lock.partition].note_unsent(len(unsent))
        if len(lock.attempts) < len(selection.found):
            queue.outcomes.give_back(lock, list(lock.attempts))
            return Selection(0)
        return selection

    def _reject_malformed(self, lock: Lock, errors: dict[int, str]) -> None:
        """Reject the jobs of a lock whose messages no worker could decode. `errors` has the reasons, by offset."""
        by_reason: dict[str, list[int]] = {}
        for offset in sorted(errors.keys() & lock.attempts):
            by_reason.setdefault(reason_for(errors[offset]), []).append(offset)
        for reason, offsets in by_reason.items():
            ack = Ack(self.queue.state.topic, lock.partition, offsets, Outcome.REJECT, lock.token, reason=reason)
            acknowledge(self.queue, lock.worker, ack)
            self.intake.admission.report_malformed(lock.partition, offsets[0], reason)

    async def _replace_missing(self, lock: Lock, selection: Selection) -> Selection:
        """Deal with the jobs of a lock whose messages were not found, and return the selection to hand out.

        A job whose message is known to be deleted is dropped, and any other is set aside until it can be read. If a job
        was sent back from the dead letters, its dead letter replaces the message, and only that job is selected.
        """
        index = lock.partition
        lost = list[int]()
        kept = list[int]()
        unexplained = list[int]()
        for damaged in selection.damaged:
            self.damage.note(index, damaged)
        async for offset in in_turns([one for one in selection.missing if one not in selection.malformed], 1_000):
            if (record := await self.dead_letters.stand_in(index, offset)) is not None:
                selection = Selection(selection.size_max, selection.needs_one)
                batch = encode([record])
                selection.is_full = not selection.fits(len(batch))
                if not selection.is_full:
                    selection.add(batch, [offset])
                break
            if self.damage.around(index, offset) or self.dead_letters.lookup.is_lost(JobId(index, offset)):
                kept.append(offset)
            elif selection.is_deleted(offset):
                lost.append(offset)
            else:
                kept.append(offset)
                unexplained.append(offset)

        if unexplained:
            self.damage.note(index, Range(unexplained[0], unexplained[-1] + 1))
        if kept := [offset for offset in kept if offset in lock.attempts]:
            self.queue.outcomes.give_back(lock, kept)
            set_aside(self.queue, index, kept)
            self.damage.report()
            self.dead_letters.lookup.report()
        if lost := [offset for offset in lost if offset in lock.attempts]:
            self.queue.outcomes.finish(index, lost)
            self.intake.admission.report_lost(len(lost), f"in partition {index}, from offset {lost[0]} to {lost[-1]}")
        return selection
