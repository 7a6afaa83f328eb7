"""Clients whose workers store results and snooze jobs, while running jobs are cancelled and waited for."""

import asyncio
import json
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf
from typing import Any

from tests.faults.job_history import Ending, Handout, JobHistory
from tests.simulation.queues.clients import GROUP, LOCK_S, TOPIC, Clients, attempt

from logmq.broker.broker import BrokerCore
from logmq.errors import JobFinished, LockLost, UnknownJob, WrongJobState
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import Ack, JobId, JobReceipt, JobReport, JobState, Outcome

_ACTIONS = {"done": 55, "retry": 12, "snooze": 15, "die": 6, "stall": 8}


@dataclass
class ResultHistory(JobHistory):
    offered: defaultdict[JobId, set[bytes]] = field(default_factory=lambda: defaultdict(set))
    """The results that workers have sent, except those that were refused."""
    stored: dict[JobId, bytes] = field(default_factory=dict)
    """Those that were confirmed."""
    cancelled: set[JobId] = field(default_factory=set)
    """The jobs whose cancellation was confirmed."""
    awaited: list[JobReport] = field(default_factory=list)
    """The finished jobs that waits have returned."""
    final: dict[JobId, JobReport] = field(default_factory=dict)
    """Each job that was handed out, as it is in the end."""
    has_reported_loss: bool = False
    """Whether the queue has reported jobs as lost. After a full disk, these may be jobs with unconfirmed results."""

    def anomalies(self) -> list[str]:
        return [*super().anomalies(), *self._results(), *self._waits()]

    def _results(self) -> Iterator[str]:
        for id, job in self.final.items():
            if id in self.cancelled and not job.is_cancelled:
                yield f"not cancelled: {job}"
            if job.is_cancelled or job.state is JobState.FAILED:
                continue
            if job.result is None:
                if id in self.stored or not (self.has_reported_loss and self.offered[id]):
                    yield f"no result: {job}"
            elif job.result not in self.offered[id] or job.result != self.stored.get(id, job.result):
                yield f"wrong result: {job}"

    def _waits(self) -> Iterator[str]:
        for seen in self.awaited:
            job = self.final.get(seen.id, seen)
            if (seen.is_cancelled, seen.result) != (job.is_cancelled, job.result):
                yield f"changed after a wait: {seen} became {job}"


class ResultClients(Clients):
    history: ResultHistory

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.history = ResultHistory(self.plan.running_max)
        self._handled: set[JobId] = set()
        self._stalled: list[tuple[JobReceipt, Handout]] = []
        """The attempts that will send their results long after their locks have expired."""

    def start(self) -> list[asyncio.Task[None]]:
        return [*super().start(), *map(asyncio.ensure_future, [self._wait_for_jobs(), self._finish_stalled_jobs()])]

    # -- workers -----------------------------------------------------------------------------------------------------

    async def _handle(self, broker: BrokerCore, name: str, job: JobReceipt, handout: Handout) -> None:
        self._handled.add(JobId(job.partition, job.offset))
        (action,) = ["done"] if self.is_calm else self._random.choices(list(_ACTIONS), list(_ACTIONS.values()))
        await asyncio.sleep(self._random.uniform(0, 0.1))
        if action == "stall":
            self._stalled.append((job, handout))
        if action in {"die", "stall"}:
            return

        handout.held_until_s = min(handout.held_until_s, self._clock.monotonic())
        if action == "retry":
            await self._tell(broker, job, Outcome.RETRY)
        elif action == "snooze":
            await self._tell(broker, job, Outcome.RETURN, duration_ms=300)
        else:
            await self._finish_job(broker, job, handout)

    async def _finish_stalled_jobs(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            if self._stalled and self._clock.monotonic() > self._stalled[0][1].got_s + 2 * LOCK_S:
                async with attempt():
                    await self._finish_job(self._choose(), *self._stalled.pop(0))

    async def _finish_job(self, broker: BrokerCore, job: JobReceipt, handout: Handout) -> None:
        history, id = self.history, JobId(job.partition, job.offset)
        result = json.dumps([handout.value.decode(), str(job), self._clock.monotonic()]).encode()
        ending = Ending(handout.value, "done", handout.attempt, self._clock.monotonic())
        history.endings.append(ending)
        history.offered[id].add(result)
        try:
            await self._tell(broker, job, Outcome.DONE, json=result)
        except LockLost, UnknownJob, JobFinished:
            history.endings.remove(ending)
            history.offered[id].remove(result)
        else:
            ending.confirmed_s = self._clock.monotonic()
            history.stored[id] = result

    async def _tell(self, broker: BrokerCore, job: JobReceipt, outcome: Outcome, **fields: Any) -> None:
        ack = Ack(TOPIC, job.partition, [job.offset], outcome, job.token, **fields)
        (error,) = await broker.queues.workers.acknowledge(GROUP, "", [ack])
        if error is not None:
            raise error

    # -- callers -----------------------------------------------------------------------------------------------------

    async def _running_job(self) -> JobReport | None:
        jobs = [job for job in await self._choose().queues.jobs(GROUP, TOPIC, "running") if job.record]
        return self._random.choice(jobs) if jobs else None

    async def _administer(self) -> None:
        while not self.is_calm and not self.plan.is_ordered:  # it would change the order
            await asyncio.sleep(self._random.uniform(0, 0.6))
            async with attempt():
                if (job := await self._running_job()) is not None:
                    await self._cancel(job)

    async def _cancel(self, job: JobReport) -> None:
        ending = Ending(job.record.value, "cancel", inf, self._clock.monotonic())
        self.history.endings.append(ending)
        try:
            await self._choose().queues.cancel(GROUP, TOPIC, [job.id], COUNTED_STATES)
        except JobFinished, WrongJobState:
            self.history.endings.remove(ending)
        else:
            ending.confirmed_s = self._clock.monotonic()
            self.history.cancelled.add(job.id)

    async def _wait_for_jobs(self) -> None:
        while not self.is_calm:
            await asyncio.sleep(0.05)
            async with attempt():
                if (job := await self._running_job()) is not None:
                    job = await self._choose().queues.job(GROUP, TOPIC, job.id, 500)
                    self.history.awaited += [job] if job.state is None else []

    async def finish(self) -> None:
        await super().finish()
        for id in sorted(self._handled):
            self.history.final[id] = await self._choose().queues.job(GROUP, TOPIC, id)
