"""Workers that take one job at a time: what they ask for in the same turn of the loop becomes one request.

One commit confirms many such workers, so their next requests arrive together. Gathered, they share a lock, a read and
a row of the log, and in a cluster a call to the coordinator. Results are futures, which need no task to wait for them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Protocol

from logmq.broker.queues.jobs import Ack, Outcome, Receipt, Taken, TakenJob, TakeRequest, check_worker
from logmq.errors import LogMQError
from logmq.limits import JOBS_TAKEN_MAX
from logmq.storage.waiters import set_outcome

_Taker = tuple[str, "asyncio.Future[TakenJob | None]"]
_Finisher = tuple[Receipt, "asyncio.Future[None]"]


class Operations(Protocol):
    """What gathering needs from `Queues`."""

    async def take(self, group: str, request: TakeRequest) -> list[Taken]:
        """See `Queues.take`."""
        ...

    async def acknowledge(self, group: str, worker: str, acks: list[Ack]) -> list[LogMQError | None]:
        """See `Queues.acknowledge`."""
        ...


class Gathering:
    """Belongs to the event loop's thread."""

    def __init__(self, queues: Operations) -> None:
        self._queues = queues
        self._loop = asyncio.get_running_loop()
        self._takers: dict[tuple[str, str, int | None], list[_Taker]] = {}
        self._finishers: dict[tuple[str, str], list[_Finisher]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def take(self, group: str, topic: str, worker: str, lock_ms: int | None = None) -> asyncio.Future[TakenJob | None]:
        """Take one job; the result is None if none is ready. Cancel the future if the client goes away.

        Raises: InvalidJobRequest. The future has the errors of `Queues.take` and `Taken.records`.
        """
        check_worker(worker)
        future, key = self._loop.create_future(), (group, topic, lock_ms)
        if key not in self._takers:
            self._takers[key] = []
            self._start(self._take_all(*key))
        self._takers[key].append((worker, future))
        return future

    def done(self, group: str, topic: str, receipt: Receipt) -> asyncio.Future[None]:
        """Acknowledge a job as done. The future has the durability and the errors of `Queues.acknowledge`."""
        future, key = self._loop.create_future(), (group, topic)
        if key not in self._finishers:
            self._finishers[key] = []
            self._start(self._finish_all(*key))
        self._finishers[key].append((receipt, future))
        return future

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _take_all(self, group: str, topic: str, lock_ms: int | None) -> None:
        takers, unwanted = self._takers.pop((group, topic, lock_ms)), []
        try:
            while takers:
                workers = [worker for worker, _ in takers[:JOBS_TAKEN_MAX]]
                request = TakeRequest({topic: None}, workers[0], len(workers), 0, lock_ms, workers=workers)
                jobs = [job for taken in await self._queues.take(group, request) for job in taken.jobs()]
                if not jobs:
                    break
                for job, (_, future) in zip(jobs, takers, strict=False):
                    if future.cancelled():
                        unwanted.append(_ack(topic, [job.receipt], Outcome.RETURN))
                    else:
                        future.set_result(job)
                takers = takers[len(jobs) :]
        except Exception as error:
            for _, future in takers:
                set_outcome(future, None, error)
        for _, future in takers:
            set_outcome(future, None, None)
        if unwanted:
            with suppress(LogMQError):  # then their lock expires
                await self._queues.acknowledge(group, "", unwanted)

    async def _finish_all(self, group: str, topic: str) -> None:
        finishers = self._finishers.pop((group, topic))
        by_lock: dict[tuple[int, int], list[_Finisher]] = {}
        for finisher in finishers:
            by_lock.setdefault((finisher[0].partition, finisher[0].token), []).append(finisher)
        is_repeated = len({receipt for receipt, _ in finishers}) < len(finishers)
        parts = [[finisher] for finisher in finishers] if is_repeated else list(by_lock.values())
        try:
            while parts:
                parts = await self._finish(group, topic, parts)
        except Exception as error:
            for _, future in finishers:
                set_outcome(future, None, error)

    async def _finish(self, group: str, topic: str, parts: list[list[_Finisher]]) -> list[list[_Finisher]]:
        """Send one acknowledgement for each part. Returns the jobs of refused parts, to be tried singly."""
        acks = [_ack(topic, [receipt for receipt, _ in part], Outcome.DONE) for part in parts]
        again: list[list[_Finisher]] = []
        for part, error in zip(parts, await self._queues.acknowledge(group, "", acks), strict=True):
            if error is not None and len(part) > 1:
                again += [[finisher] for finisher in part]
                continue
            for _, future in part:
                set_outcome(future, None, error)
        return again


def _ack(topic: str, receipts: list[Receipt], outcome: Outcome) -> Ack:
    """The acknowledgement of jobs that have the same lock."""
    return Ack(topic, receipts[0].partition, [receipt.offset for receipt in receipts], outcome, receipts[0].token)
