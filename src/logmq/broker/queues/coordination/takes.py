"""Gives jobs to workers that ask for them, and lets those workers wait while there are none.

A worker that has lost its connection never receives the answer to its take. The jobs of such a take go back at once,
instead of waiting for their locks to expire.

Such a take is *unanswered*, and the worker *gives it up* by naming its id in a later take. A *poll* is a take that
waits for jobs. A poll that has ended empty may be *kept* at its queues, so that the worker's next request can resume
it. A *stream* is a worker's connection on which jobs are pushed.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Collection, Sequence

from logmq.broker.queues.coordination.acks import Acks
from logmq.broker.queues.coordination.collecting import take_ready
from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.coordination.life_cycle import LifeCycle
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.serving.polls import KeptPolls, Poll
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.waiting import KeyedWaiters
from logmq.limits import GIVEN_UP_TAKES_MAX
from logmq.wire.jobs import Taken, TakeRequest


class Takes:
    """The takes, polls and streams of one coordinator's workers. Not thread-safe."""

    def __init__(
        self,
        log: StateLog,
        *,
        directory: Directory,
        entries: Entries,
        life_cycle: LifeCycle,
        acks: Acks,
        context: QueueContext,
    ) -> None:
        self._log = log
        self._directory = directory
        self._roster = directory.roster
        self._entries = entries
        self._life_cycle = life_cycle
        self._acks = acks
        self._logs = context.logs
        self._kept_polls = KeptPolls()
        self._given_up_takes: OrderedDict[tuple[str, int], None] = OrderedDict()
        """The groups and ids of the latest takes that workers have named as unanswered. A stream's start is a take."""
        self._running_takes = KeyedWaiters[tuple[str, int], None]()
        """By group and id. A take is notified if the broker that has forwarded it no longer waits for the answer."""

    async def take(self, group: str, request: TakeRequest) -> list[Taken]:
        """Lock and read jobs for a worker, waiting up to `wait_ms` for the first. Raises: as `open`.

        A worker that has lost its connection names its unanswered takes in the next take, which may overtake them. So a
        take that has been named or abandoned by the time it ends gives its jobs back, since nobody would receive them.
        """
        if request.names_unanswered:
            # Each range has the id of one take, or the ids of the deliveries that a lost stream may have made.
            self._note_given_up(group, [ids.start for ids in request.unanswered_ids()])
            self._end_lost_streams(group, request)
            self._return_unanswered(group, request.topics, request.unanswered_ids())

        key = (group, request.id)
        with self._running_takes.waiting([key]) as abandonment:
            taken = await self._take_or_wait(group, request)
        is_unwanted = abandonment.done() or key in self._given_up_takes
        if not is_unwanted:
            return taken

        # The jobs are given back by their tokens, and not by the take's id, which a later take may have too.
        for one in taken:
            self._acks.apply(group, "", one.returns(), [])  # with tokens, no worker's name is needed
        self._wake_queues(group, request.topics)
        return []

    async def _take_or_wait(self, group: str, request: TakeRequest) -> list[Taken]:
        """Take the jobs that are ready, or else wait at the queues for up to `wait_ms`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + request.wait_ms / 1000
        # Only polls of several queues are kept. A poll `is_over` if it has jobs or has timed out; otherwise it was
        # woken to make a take.
        may_resume = len(request.topics) > 1 and not self._life_cycle.deleting
        poll = self._kept_polls.resume(group, request) if may_resume else None
        if poll is not None:
            await self._wait(group, poll, deadline)
            if poll.is_over:
                return poll.taken

        while True:
            queues: list[ServedQueue] = []
            try:
                await self._open_queues(group, request, queues)
                taken = await take_ready(queues, request, self._log, self._logs)
                if taken is None:
                    # Storage has stalled until a job expired, and the jobs were given back to be taken again.
                    continue
                self._roster.note_take(queues)  # this may put the drained queues to sleep
                if taken or loop.time() >= deadline:
                    return taken

                poll = Poll(request, queues)
                await self._wait(group, poll, deadline)
                if poll.is_over:
                    return poll.taken
            except BaseException:
                polled = [] if poll is None else poll.queues
                for served in [*queues, *polled]:
                    served.queue.wake()  # the request may have been woken for a job that it will not take
                raise
            finally:
                for served in queues:
                    served.queue.workers.take_count -= 1  # `_open_queues` has counted this take

    async def _open_queues(self, group: str, request: TakeRequest, opened: list[ServedQueue]) -> None:
        """Add the queues that a take has to ask to `opened`, and count the take in each.

        The caller ends the count for all of `opened`, also after an error. A stream skips sleeping queues.
        """
        topics: Collection[str] = request.topics
        if request.is_streamed:
            topics = [served.queue.state.topic for served in self._roster.awake(group, request.topics)]

        for topic in topics:
            served = await self._life_cycle.open(group, topic, is_kafka=request.is_kafka)
            served.queue.workers.take_count += 1
            opened.append(served)
            if request.profile.secret_parameters:
                await self._entries.remember_secrets(served, request.profile.secret_parameters)

    async def _wait(self, group: str, poll: Poll, deadline: float) -> None:
        """Wait until the request has received jobs, its time is over, or there may be a job for it to take.

        A queue wakes only as many workers as it has jobs for. So a poll that ends without a further take passes its
        wake-up on with `wake_others`, or a job could stay ready while other workers wait.
        """
        timer = asyncio.get_running_loop().call_at(deadline, poll.time_out)
        self._directory.polls.add(poll)  # so that a seek or a deletion finds that its queues have a worker
        try:
            await poll.wait(poll.queues)
        except asyncio.CancelledError:
            poll.wake()  # this makes the poll leave its queues, where it would stay if it has just timed out
            # The jobs that the poll has received will not reach its worker.
            for taken in poll.taken:
                self._acks.apply(group, "", taken.returns(), [])  # with tokens, no worker's name is needed
            poll.wake_others()
            raise
        finally:
            timer.cancel()
            self._directory.polls.remove(poll)

        if poll.is_between_polls:
            # The poll has timed out but still waits at its queues, where the worker's next request can resume it.
            self._kept_polls.keep(group, poll)
        elif poll.is_over:
            poll.wake_others()

    # -- streams -------------------------------------------------------------------------------------------------------

    async def wait_for_jobs(self, group: str, demand: Demand) -> None:
        """Register a worker's demand with its queues, and let it receive new jobs until it is woken.

        If the worker has given up the stream before that stream's first request arrived, the demand is ended.
        """
        topics = demand.request.topics
        if not demand.is_registered:
            for served in [self._directory.find(group, topic) for topic in topics]:
                demand.register(served.queue.state.topic, served.queue.workers.registered)

        queues = self._roster.awake(group, topics)
        if not demand.credit:  # the worker may have been woken for a job that it can no longer take, so wake others
            for served in queues:
                served.queue.wake()
        if (group, demand.request.id) in self._given_up_takes:
            demand.end()
        try:
            await demand.wait(queues)
        except asyncio.CancelledError:
            for served in self._roster.awake(group, topics):
                served.queue.wake()  # the worker may have been woken for a job that it will not take
            raise

    def has_backlog(self, group: str, topics: Collection[str]) -> bool:
        """Whether any of these queues may have jobs for a worker."""
        for served in self._roster.awake(group, topics):
            # It has unread messages, ready jobs in any partition, or possibly parked jobs.
            if not served.intake.is_at_end or served.queue.ready_count(None) or served.queue.parking.is_in_use:
                return True
        return False

    def may_prefetch(self, group: str, topics: Collection[str]) -> bool:
        """Whether any of these queues may have jobs for a worker that also takes jobs which wait for their keys."""
        if self.has_backlog(group, topics):
            return True
        states = [served.queue.state for served in self._roster.awake(group, topics)]
        return any(jobs.blocked.count for state in states for jobs in state.partitions.values())

    # -- answers that never arrive -------------------------------------------------------------------------------------

    def abandon_take(self, group: str, topics: Collection[str], request_id: int) -> None:
        """Give back the jobs of a take whose answer nobody waits for, also those that the take has yet to lock.

        After a silent drop between two brokers, such a take is still waiting here. The id may be used again.
        """
        self._running_takes.notify((group, request_id), None)
        self._return_unanswered(group, topics, [range(request_id, request_id + 1)])

    def _note_given_up(self, group: str, request_ids: list[int]) -> None:
        """Remember the takes that a worker no longer waits for, and forget the oldest of them beyond the limit."""
        for request_id in filter(None, request_ids):  # 0 is the id of every take that has none
            self._given_up_takes[group, request_id] = None
        while len(self._given_up_takes) > GIVEN_UP_TAKES_MAX:
            self._given_up_takes.popitem(last=False)

    def _end_lost_streams(self, group: str, request: TakeRequest) -> None:
        """End the streams that a worker has given up. After a silent drop they look alive, and would be sent jobs."""
        lost = request.unanswered_ids()
        for served in self._directory.of_group(group):
            if served.queue.state.topic not in request.topics:
                continue
            for demand in list(served.queue.workers.registered):
                # Each delivery of a stream has a new id: `request.id` is the first, and `request_id` the present one.
                if demand.request.worker == request.worker and any(demand.request_id in ids for ids in lost):
                    demand.end()

    def _return_unanswered(self, group: str, topics: Collection[str], request_ids: Sequence[range]) -> None:
        """Give back the jobs of these requests, whose answers never reached their worker."""
        for served in self._directory.of_group(group):
            if served.queue.state.topic in topics:
                served.queue.locks.return_unanswered(request_ids)
        self._wake_queues(group, topics)

    def _wake_queues(self, group: str, topics: Collection[str]) -> None:
        """Let the next waiting request of each of these queues look for jobs."""
        for served in self._directory.of_group(group):
            if served.queue.state.topic in topics:
                served.queue.wake()
