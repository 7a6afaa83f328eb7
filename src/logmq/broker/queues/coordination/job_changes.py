"""Retries and cancels jobs for operators, once for each request, and tells workers of their cancelled jobs."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial

from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.coordination.life_cycle import LifeCycle
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import RequestsAnswered
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.queues.tools import changing, duplicates
from logmq.broker.queues.tools.changing import JobChoice
from logmq.broker.queues.tools.overtaking import check_not_overtaken
from logmq.broker.queues.tools.tree_retries import retry_tree
from logmq.errors import (
    InvalidJobRequest,
    JobFinished,
    NotCoordinator,
)
from logmq.wire.job_state import (
    held_as,
)
from logmq.wire.jobs import Cancellations


class JobChanges:
    """The retries and cancellations of one coordinator. tools/changing.py finds and changes the jobs."""

    def __init__(
        self, log: StateLog, directory: Directory, entries: Entries, life_cycle: LifeCycle, context: QueueContext
    ) -> None:
        self._log = log
        self._directory = directory
        self._entries = entries
        self._life_cycle = life_cycle
        self._context = context

    async def retry(
        self,
        group: str,
        topic: str,
        choice: JobChoice,
        *,
        request_id: str = "",
        other_topics: Collection[str] = (),
        is_fresh: bool = False,
        is_out_of_order: bool = False,
    ) -> int:
        """Let the chosen jobs be due now, and return how many there were.

        The id of a duplicate stands for its original. `Queues.retry` explains the arguments.
        """
        served = self._directory.find(group, topic)

        async def change() -> int:
            if "failed" in choice.states and not is_out_of_order:
                await check_not_overtaken(served, choice.ids)
            try:
                return await self._retry(served, choice, is_fresh=is_fresh)
            except JobFinished:
                # A finished job may be a duplicate that was merged into another job. That original is retried instead.
                target, originals = await duplicates.jobs_to_retry(
                    self._queues_of(group), served, choice.ids or [], held_as(choice.states), other_topics
                )
                return await self._retry(target, choice._replace(ids=originals), is_fresh=is_fresh)

        return await self._once(served, request_id, change)

    def _queues_of(self, group: str) -> list[ServedQueue]:
        """The open queues of a group."""
        return self._directory.group(group).gate.queues()

    async def _retry(self, served: ServedQueue, choice: JobChoice, *, is_fresh: bool) -> int:
        """Retry jobs of one queue, and keep retention from the dead letters, which may replace deleted messages."""
        async with self._holding_letters([served] if "failed" in choice.states else []):
            return await changing.retry(served, choice, is_fresh=is_fresh)

    @asynccontextmanager
    async def _holding_letters(self, queues: list[ServedQueue]) -> AsyncIterator[None]:
        """Keep retention from deleting the dead letters of these queues during the block."""
        for served in queues:
            served.release_points.retry_count += 1  # while this is above 0, the queue releases no failed job's letter
        try:
            # Store that each queue owns its dead-letter topics, and have their leaders fetch the lower release points.
            for served in queues:
                await self._entries.update(served)
                await self._context.renew_holds(list(served.dead_letters.needed(with_failed=True)))
            yield
        finally:
            for served in queues:
                served.release_points.retry_count -= 1

    async def retry_tree(self, group: str, root: str, request_id: str) -> int:
        """Retry the failed members of a tree, and the jobs that have failed with it. Returns their number."""
        trees = self._directory.trees_of(group)
        # This raises UnknownJob if there is no such tree.
        await trees.report(root)

        async def change() -> int:
            if trees.ledger.is_cancelled(root):
                raise InvalidJobRequest(f"the tree {root} was cancelled, so it cannot be retried")
            queues = [served for served in self._queues_of(group) if served.queue.state.trees.part_of(root)]
            async with self._holding_letters(queues):
                for served in queues:
                    await served.dead_letters.forget_deleted()  # a job whose letter was deleted is finished
                return await retry_tree(queues, root)

        # A tree has no queue of its own, so the group's first queue remembers the request.
        return await self._once(self._directory.of_group(group)[0], request_id, change)

    async def cancel(self, group: str, topic: str, choice: JobChoice, *, request_id: str = "") -> int:
        """Drop jobs, and return how many there were. A missing queue is created.

        If running jobs may be among them, the workers that wait for cancellations are woken. `Queues.cancel` explains
        the arguments.
        """
        served = await self._life_cycle.find_or_create(group, topic)
        change = partial(changing.cancel, served, choice)
        try:
            return await self._once(served, request_id, change)
        except JobFinished:
            # For a duplicate, this raises a better error, which names the original.
            await duplicates.refuse_to_cancel(self._queues_of(group), served, choice.ids or [])
            raise
        finally:
            if "running" in choice.states:
                self._directory.cancellation_waiters.wake([group])

    async def cancellations(self, group: str, worker: str, version: int, wait_ms: int) -> Cancellations:
        """The cancelled jobs that a worker holds, as soon as their list has another `version`, or after `wait_ms`.

        Durability: when it returns.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + wait_ms / 1000
        while (found := self._cancellations(group, worker)).version == version:
            with self._directory.cancellation_waiters.waiting([group]) as woken:
                await asyncio.wait([woken], timeout=deadline - loop.time())
            if not woken.done():  # the time is up
                break
        if found.jobs:
            await self._log.flush()
        return found

    def _cancellations(self, group: str, worker: str) -> Cancellations:
        """The cancelled jobs that a worker holds now, with a checksum as their version. Raises: NotCoordinator."""
        if self._log.is_closed:
            raise NotCoordinator(group)
        jobs = [job for served in self._directory.of_group(group) for job in served.queue.cancelled.held_by(worker)]
        # A sum does not depend on the order of the jobs. The remainder fits into a signed 64-bit number.
        return Cancellations(jobs, sum([hash((job.token, job.offset)) for job in jobs]) % (1 << 63))

    async def _once(self, served: ServedQueue, request_id: str, change: Callable[[], Awaitable[int]]) -> int:
        """Call `change` and return its number of jobs, or return the stored number if this request was answered before.

        A request with an empty id is never remembered. Durability: when it returns.
        """
        state = served.queue.state
        async with served.requests_lock:  # a repeated request may arrive while the first is in progress
            count = state.results.get(request_id)  # these results are the answers to recent requests
            if count is None:
                count = await change()
                if request_id:
                    served.queue.apply(RequestsAnswered(state.number, {request_id: count}))
        await self._log.flush()
        return count
