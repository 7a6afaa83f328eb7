"""The operations of workers: taking jobs and acknowledging them. They work on any broker of a cluster.

A *receipt* is the token of the lock under which a worker has got its jobs. A take is *unanswered* if its response has
not reached the worker, who names that take in the next one so that its jobs are given back.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.acknowledgements import acknowledge, note_runs, release_worker, unknown_attempt
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.locks import TOKEN_MIN
from logmq.broker.queues.operations.ack_checks import check_acks, with_invalid
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.serving.from_memory import reserve_jobs
from logmq.broker.queues.serving.reservation import Reservation
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import JobFinished, LogMQError, Unavailable, UnknownGroup, UnknownQueue, UnknownTopic
from logmq.limits import ROUTE_TIME_MAX_S, UNKNOWN_TASKS_NAMED_MAX
from logmq.model import TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.sources import RANDOM
from logmq.storage.engine import LogStore
from logmq.wire.failures import EncodedError, error_of, failure_of
from logmq.wire.jobs import (
    Ack,
    Cancellations,
    JobId,
    Outcome,
    RunReport,
    Taken,
    TakeRequest,
    check_release,
    check_take,
    check_worker,
)

WAIT_SLICE_MS = 10_000
"""A long poll is sent to the coordinator in parts, each well within the time that a broker has to answer another."""
_TAKE_TIME_S = 0.05
"""What a take may need to lock its jobs in a cluster, where it asks the leaders of their partitions."""

type Acknowledged = Callable[[list[LogMQError | None] | LogMQError], None]


class WorkerOperations:
    """Not thread-safe. Callers check the client's rights, see `protocols/jobs.py`.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self,
        coordinators: Coordinators[QueueCoordinator],
        preconditions: Preconditions,
        context: QueueContext,
        store: LogStore,
    ) -> None:
        """`store` must be this broker's own."""
        self.coordinators = coordinators
        self.returning = Tasks()
        """The work for which a broker that stops has to wait."""
        self._preconditions = preconditions
        self._context = context
        self._logs = context.logs
        self._registry = context.registry
        self._store = store

    async def prepare_take(self, group: str, request: TakeRequest) -> None:
        """Check a request, so that a wrong one creates no queue. Raises: InvalidJobRequest, UnknownTopic."""
        await self._preconditions.prepare(group, check_take(request).topics)

    async def take(self, group: str, request: TakeRequest) -> list[Taken]:
        """Lock jobs for a worker; empty if none was ready within `wait_ms`. Missing queues are created.

        Cancel the call if the client goes away: it then holds no jobs.
        Raises: InvalidJobRequest, UnknownPartition, and as `QueueChanges.open`.
        """
        topics = check_take(request).topics
        has_all_queues = self._registry.of_group(group).keys() >= topics.keys()
        if not (self.coordinators.is_open and has_all_queues):  # otherwise `prepare` has nothing to do
            await self._preconditions.prepare(group, topics)

        take = self._take if self.coordinators.router is None else self._take_in_cluster
        # A long wait is made of several takes, each of which waits for one slice.
        while request.wait_ms > WAIT_SLICE_MS:
            began_s = self._context.clock.monotonic()
            slice_end = asyncio.get_running_loop().time() + WAIT_SLICE_MS / 1000
            taken = await take(group, replace(request, wait_ms=WAIT_SLICE_MS))
            if taken:
                return taken
            # A take that its worker has given up ends at once. Waiting out the slice keeps this loop from spinning.
            await asyncio.sleep(slice_end - asyncio.get_running_loop().time())
            waited_ms = max(WAIT_SLICE_MS, round((self._context.clock.monotonic() - began_s) * 1000))
            request = replace(request, wait_ms=max(0, request.wait_ms - waited_ms))
        return await take(group, request)

    async def wait_for_jobs(self, group: str, demand: Demand) -> None:
        """Let a worker's demand receive new jobs until it is woken. There may be jobs for it to `take` then.

        The worker counts as serving its queues until `Demand.unregister` is called.
        Raises: UnknownQueue, UnknownTopic; NotCoordinator, unless this broker has the group's queues.
        """
        await self.coordinators.of(group).takes.wait_for_jobs(group, demand)

    def may_prefetch(self, group: str, topics: Collection[str]) -> bool:
        """Whether a take with `prefetch` could find jobs here."""
        with suppress(LogMQError):
            return self.coordinators.of(group).takes.may_prefetch(group, topics)
        return False

    def unknown_tasks(self, group: str, request: TakeRequest) -> tuple[tuple[str, str], ...]:
        """The topics and tasks of the parked jobs whose tasks neither the worker of a take nor any other worker has.

        The result is empty unless this broker has the group's queues.
        """
        found = []
        with suppress(LogMQError):
            for topic in request.topics:
                served = self.coordinators.of(group).find(group, topic)
                found += [(topic, task) for task in served.unknown_tasks.lacked_by(request.profile)]
        return tuple(found[:UNKNOWN_TASKS_NAMED_MAX])

    async def wait_to_take(self) -> None:
        """Wait for as long as the locks of a take would have to wait for their commit anyway."""
        until_commit_s = self._store.linger_left_s()  # an append that is made now waits so long for others
        spare_s = until_commit_s - _TAKE_TIME_S
        if spare_s > 0:
            await asyncio.sleep(spare_s)

    async def _take_in_cluster(self, group: str, request: TakeRequest) -> list[Taken]:
        """Make a take at the group's coordinator, and repeat it while the coordinator is unavailable.

        If a try fails or is cancelled, any jobs that it has locked are given back in the background. A failed try may
        also reach the coordinator late, so the next try names it as unanswered. That is not done for an id that came
        from the worker, since the worker may use that id again.
        """
        router = self.coordinators.router
        clock = self._context.clock
        assert router is not None
        deadline_s = clock.monotonic() + ROUTE_TIME_MAX_S
        while True:
            take_id = request.id or RANDOM.getrandbits(63)
            try:
                return await self._take(group, replace(request, id=take_id))
            except (Unavailable, asyncio.CancelledError) as error:
                returning = self.return_in_background(self._return_if_possible(group, list(request.topics), take_id))
                if isinstance(error, asyncio.CancelledError) or clock.monotonic() >= deadline_s:
                    raise
            # `asyncio.wait` keeps a cancellation of this call from cancelling the return of the jobs.
            await asyncio.gather(asyncio.wait([returning]), router.leaders_changed())
            unanswered = request.unanswered if request.id else [*request.unanswered, take_id]
            request = replace(request, id=0, unanswered=unanswered)  # with 0, the next try gets a random id

    def return_in_background(self, returning: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run work that gives jobs back. A broker that stops waits for it, as the jobs would otherwise stay locked."""
        return self.returning.start(returning)

    async def _return_if_possible(self, group: str, topics: list[str], request_id: int) -> None:
        """Give back the jobs of an abandoned take, unless the coordinator cannot be reached."""
        with suppress(LogMQError):  # then the locks expire
            await self._return_unanswered(group, topics, request_id)

    @routed("queues.return_unanswered")
    async def _return_unanswered(self, group: str, topics: list[str], request_id: int) -> None:
        """On the group's coordinator, give back the jobs of the take with this id."""
        self.coordinators.of(group).takes.abandon_take(group, set(topics), request_id)

    @routed("queues.take", once=True)
    async def _take(self, group: str, request: TakeRequest) -> list[Taken]:
        """On the group's coordinator, lock and read jobs for a worker."""
        return await self.coordinators.of(group).takes.take(group, request)

    async def acknowledge(self, group: str, worker: str, acks: Sequence[Ack]) -> list[LogMQError | None]:
        """Apply acknowledgements in order, and return the error of each, or None.

        The errors are LockLost, JobFinished, UnknownJob, UnknownQueue, UnknownTopic, InvalidJobRequest and
        MessageTooLarge. A result can also get Throttled, and should then be sent again.

        A client that repeats a request learns the outcome of the first: RETRY and REJECT succeed again, and DONE gets
        exactly JobFinished if it was applied, but JobFinishedElsewhere or LockLost if it was not.
        A receipt from before a loss of data gets LockLost, even if the group or the topic was lost too.
        Durability: when it returns, as for an append. Raises: InvalidJobRequest, UnknownGroup.
        """
        checked, invalid = check_acks(acks)  # the valid ones, and the errors of the others by their indexes
        if invalid:  # apply only the valid ones, and put the other errors in between
            errors = await self.acknowledge(group, worker, checked) if checked else []
            return with_invalid(errors, invalid)

        # From here on, `checked` has the same acknowledgements as `acks`, only in the form in which they are stored.
        try:
            is_known_here = self.coordinators.is_open and self._registry.of_group(group)
            if not is_known_here:  # otherwise `check_exists` has nothing to do
                await self._preconditions.check_exists(group)
        except UnknownGroup as error:
            # Receipts show that the group has existed, and was lost or deleted. The worker then gets LockLost.
            if not acks or not all(map(_has_receipt, acks)):
                raise
            return [_error_for_worker(ack, error) for ack in acks]

        try:
            failures = await self._acknowledge(group, worker, checked)
        except Unavailable:
            # Another coordinator may take over in a cluster. Only receipts make it safe to repeat the request there.
            if self._logs.alone or not all(map(_has_receipt, acks)):
                raise
            return await self._acknowledge_again(group, worker, checked)
        if any(failures):
            return _errors_for_worker(acks, failures)
        return [None] * len(acks)

    def acknowledge_here(
        self,
        group: str,
        acks: Sequence[Ack],
        topics: Collection[str],
        then: Acknowledged,
        *,
        is_urgent: bool,
        reserve: Callable[[], bool] = bool,
    ) -> None:
        """Apply the acknowledgements of a worker of these topics, and call `then` once they are stored.

        `then` gets the error of each acknowledgement, or the failure to store them. Unlike `acknowledge`, this needs no
        asyncio task. `reserve` may be called in between, to lock the worker's next jobs in the same commit. It returns
        whether it has locked any, so its default, `bool`, locks none.

        If no job waits for the worker, the acknowledgements wait a moment for a commit to share, unless `is_urgent`.
        Raises: InvalidJobRequest; NotCoordinator, unless this broker has the group's queues.
        """
        coordinator = self.coordinators.of(group)
        # The queues in which these acknowledgements make dead letters. `apply` adds them.
        failing: list[ServedQueue] = []
        checked, invalid = check_acks(acks)  # the valid ones, and the errors of the others by their indexes
        errors = coordinator.acks.apply(group, "", checked, failing)  # with tokens, no worker's name is needed
        if invalid or any(errors):
            errors = with_invalid(errors, invalid)
            errors = [error and _error_for_worker(ack, error) for ack, error in zip(acks, errors, strict=True)]

        if failing:  # storing dead letters takes a task after all
            self.returning.start(_store_dead_letters(coordinator, failing, errors, then))
        else:
            # On a single broker, the worker gets its next jobs only after this commit, so the commit must not wait if
            # there are any. In a cluster those jobs do not wait, and the commit should be shared with their locks.
            holds_up_jobs = self._logs.alone and (reserve() or coordinator.takes.has_backlog(group, topics))
            may_wait = not (is_urgent or holds_up_jobs)
            coordinator.log.when_stored(lambda failure: then(failure or errors), may_wait=may_wait)

    def reserve(self, group: str, demand: Demand, count: int) -> Reservation | None:
        """Lock up to `count` jobs for a worker of a single broker, if they can share the commit of its outcomes.

        A worker of several queues gets none, since a take has to choose among its queues.
        """
        if len(demand.request.topics) == 1:
            (topic,) = demand.request.topics
            with suppress(LogMQError):  # a take gets the error
                return reserve_jobs(self.coordinators.of(group).find(group, topic), demand, count)
        return None

    async def _acknowledge_again(self, group: str, worker: str, acks: list[Ack]) -> list[LogMQError | None]:
        """Repeat acknowledgements whose outcome is unknown, as after a change of coordinators.

        Each job is acknowledged on its own, since JobFinished would not tell whether all jobs of a lock are finished.
        """
        router = self.coordinators.router
        clock = self._context.clock
        assert router is not None
        singles: list[Ack] = []
        ack_indexes: list[int] = []  # for each of the singles, the index of its acknowledgement in `acks`
        for ack_index, ack in enumerate(acks):
            for offset in set(ack.offsets):
                singles.append(replace(ack, offsets=[offset]))
                ack_indexes.append(ack_index)

        deadline_s = clock.monotonic() + ROUTE_TIME_MAX_S
        while True:
            try:
                failures = await self._acknowledge(group, worker, singles)
                break
            except Unavailable:
                if clock.monotonic() >= deadline_s:
                    raise
            await router.leaders_changed()

        errors: list[LogMQError | None] = [None] * len(acks)
        for ack_index, ack, error in zip(ack_indexes, singles, _errors_for_worker(singles, failures), strict=True):
            # Only exactly JobFinished says that the first try has finished the job, and not another worker.
            was_applied_before = type(error) is JobFinished and ack.outcome is Outcome.DONE
            if error is not None and not was_applied_before:
                errors[ack_index] = error
        return errors

    @routed("queues.acknowledge", once=True)
    async def _acknowledge(self, group: str, worker: str, acks: list[Ack]) -> list[EncodedError | None]:
        """On the group's coordinator, apply and store acknowledgements. Returns the encoded error of each, or None."""
        errors = await self.coordinators.of(group).acks.acknowledge(group, worker, acks)
        return [None if error is None else failure_of(error) for error in errors]

    async def report_runs(self, group: str, report: RunReport) -> None:
        """Record how some tasks have run after they were acknowledged. Runs that fit no finished job are ignored.

        Durability: none yet. Raises: InvalidJobRequest, UnknownGroup.
        """
        check_worker(report.worker)
        check_release(report.release)
        await self._preconditions.check_exists(group)
        await self._report_runs(group, report)

    @routed("queues.report_runs", once=True)
    async def _report_runs(self, group: str, report: RunReport) -> None:
        """On the group's coordinator, give a report to the queue of each of its topics, unless that queue is gone."""
        coordinator = self.coordinators.of(group)
        for topic in dict.fromkeys([run.topic for run in report.runs]):
            with suppress(UnknownQueue, UnknownTopic):
                note_runs(coordinator.find(group, topic).queue, report)

    def extend_overdue(self, group: str, ack: Ack) -> None:
        """Extend a lock of a queue here, even if its time has passed since the event loop last ran.

        Raises: NotCoordinator, CoordinatorLoading, and the errors that `acknowledge` returns.
        """
        acknowledge(self.coordinators.of(group).find(group, ack.topic).queue, "", ack)

    async def cancellations(self, group: str, worker: str, version: int, wait_ms: int) -> Cancellations:
        """The cancelled jobs that a worker holds, as soon as they have another version, or else after `wait_ms`.

        Durability: when it returns. Raises: UnknownGroup; NotCoordinator, unless this broker has the group's queues.
        """
        await self._preconditions.check_exists(group)
        return await self.coordinators.of(group).jobs.cancellations(group, worker, version, wait_ms)

    async def release_worker(
        self, group: str, worker: str, outcome: Outcome, partitions: list[TopicPartition] | None = None
    ) -> None:
        """End the locks of a worker that has left, in these partitions or in all, with RETRY or RETURN."""
        with suppress(UnknownGroup):
            await self._preconditions.check_exists(group)
            await self._release_worker(group, worker, outcome, partitions)

    @routed("queues.release_worker")
    async def _release_worker(
        self, group: str, worker: str, outcome: Outcome, partitions: list[TopicPartition] | None
    ) -> None:
        """On the group's coordinator, end a worker's locks in these partitions, or with None in all."""
        chosen = None if partitions is None else set(partitions)
        for one in self.coordinators.of(group).of_group(group):
            release_worker(one.queue, worker, outcome, chosen)

    @routed("queues.return_earlier")
    async def return_earlier(self, group: str, worker: str, partition: TopicPartition, token_max: int) -> None:
        """Give back the jobs that a worker holds in a partition under locks up to this token."""
        for one in self.coordinators.of(group).of_group(group, partition.topic):
            release_worker(one.queue, worker, Outcome.RETURN, {partition}, token_max)


async def _store_dead_letters(
    coordinator: QueueCoordinator, failing: list[ServedQueue], errors: list[LogMQError | None], then: Acknowledged
) -> None:
    """Store the outcomes and the dead letters of the `failing` queues, and then pass on `errors` or the failure."""
    try:
        await coordinator.acks.store(failing)
    except LogMQError as failure:
        then(failure)
    else:
        then(errors)


def _has_receipt(ack: Ack) -> bool:
    """Whether an acknowledgement names the lock under which its jobs were handed out."""
    return ack.token >= TOKEN_MIN and bool(ack.offsets)  # no lock has a lower token


def _errors_for_worker(acks: Sequence[Ack], failures: Sequence[EncodedError | None]) -> list[LogMQError | None]:
    """Decode the errors that the coordinator has returned for these acknowledgements."""
    pairs = zip(acks, failures, strict=True)
    return [None if failure is None else _error_for_worker(ack, error_of(failure)) for ack, failure in pairs]


def _error_for_worker(ack: Ack, error: LogMQError) -> LogMQError:
    """The error for an acknowledgement. A worker whose queue is gone has lost its lock, and can take other jobs."""
    if _has_receipt(ack) and isinstance(error, UnknownGroup | UnknownQueue | UnknownTopic):
        return unknown_attempt(ack.topic, JobId(ack.partition, ack.offsets[0]))
    return error
