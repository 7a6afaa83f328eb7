"""Every way of asking about a job. Each puts its answers into the history, in the words of the glossary."""

import asyncio
from contextlib import suppress
from datetime import timedelta
from typing import Any

from tests.simulation.product.jobs.application import GROUP, Application, topic_of
from tests.simulation.product.jobs.history import History, Job, Summary
from tests.simulation.product.jobs.orders import HANDLER_GROUP
from tests.simulation.product.simulation import Simulation

import logmq

ASKER = "status-page"
_WAIT_S = 20
_FEW_JOBS = 10
"""So many are asked about in every way, which leaves nothing to chance in a scenario."""


class Questions:
    """Most are asked by a process that knows only the uuids."""

    def __init__(self, simulation: Simulation, application: Application, history: History) -> None:
        self.awaited: list[Job] = []
        """The jobs whose `result` has not returned."""
        self._simulation = simulation
        self._application = application
        self._history = history
        self._process = application.process(ASKER)
        self._ways_for_one = (self._by_handle, self._by_uuid, self._by_http, self._by_history)
        self._ways_for_all = (self._by_search, self._by_lists)

    async def ask_at_random(self) -> None:
        random = self._simulation.random
        while True:
            await asyncio.sleep(random.uniform(0, random.choice([0.05, 3])))
            if jobs := [job for job in self._history.jobs if job.uuid]:
                way = random.choice(2 * self._ways_for_one + self._ways_for_all)
                await self._ask(way() if way in self._ways_for_all else way(random.choice(jobs[-8:])))

    async def ask_everything(self) -> None:
        for way in self._ways_for_all:
            await self._ask(way())
        way_count = len(self._ways_for_one) if len(self._history.jobs) <= _FEW_JOBS else 2
        for job in self._history.jobs:
            for way in self._simulation.random.sample(self._ways_for_one, way_count):
                await self._ask(way(job))

    async def ask_for_duplicates(self) -> None:
        """Ask about each job that may be one."""
        for job in self._history.jobs:
            if job.call.unique or job.call.dedup_id:
                await self._ask(self._simulation.random.choice(self._ways_for_one)(job))

    async def ask_for_failures(self) -> None:
        await self._ask(self._by_failures())
        for group in (GROUP, HANDLER_GROUP) if self._history.orders else (GROUP,):
            await self._ask(self._by_summary(group))

    async def wait_for(self, job: Job) -> None:
        """Wait for the job's end in one of the ways that block."""
        await self._ask(self._simulation.random.choice([self._by_result, self._by_long_poll])(job))

    async def _ask(self, question: Any) -> None:
        """It may get no answer: a plain HTTP request is not repeated, and weeks can pass during any other."""
        with suppress(ConnectionError, logmq.TimedOut):
            await self._process.party.start(question)

    def _handle(self, job: Job) -> logmq.AsyncTaskJob:
        return self._process.tasks[job.call.task].job(job.uuid)

    # -- ways that follow a unique job to the one that does its work ---------------------------------------------------

    async def _by_handle(self, job: Job) -> None:
        await self._application.web.party.start(self._status(job, "status", self._application.handles[job]))

    async def _by_uuid(self, job: Job) -> None:
        await self._status(job, "status by uuid", self._handle(job))

    async def _status(self, job: Job, way: str, handle: logmq.AsyncTaskJob) -> None:
        asked_s = self._history.now_s()
        try:
            self._note_status(job, way, asked_s, await handle.status())
        except logmq.UnknownJob:
            self._history.answer(job, way, asked_s, "unknown")

    async def _by_result(self, job: Job) -> None:
        asked_s = self._history.now_s()
        self.awaited.append(job)
        try:
            self._history.answer(job, "result", asked_s, "done", await self._handle(job).result())
        except logmq.TaskFailed as failure:
            self._note_status(job, "result", asked_s, failure.status)
        except logmq.UnknownJob:
            self._history.answer(job, "result", asked_s, "unknown")
        finally:
            self.awaited.remove(job)

    def _note_status(self, job: Job, way: str, asked_s: float, status: logmq.TaskStatus) -> None:
        if status.ended is not None and status.ended.outcome == "duplicate":
            self._history.answer(job, way, asked_s, "duplicate", original_uuid=status.ended.duplicate_of)
        else:
            remark = status.waits_for or _first_line(status.error)
            self._history.answer(job, way, asked_s, status.state, status.result, remark=remark)

    # -- ways that tell of the job itself ------------------------------------------------------------------------------

    async def _by_http(self, job: Job) -> None:
        await self._get(job, "HTTP", f"/groups/{GROUP}/jobs/{job.uuid}")

    async def _by_long_poll(self, job: Job) -> None:
        target = f"/groups/{GROUP}/queues/{topic_of(job.call.queue)}/jobs/{job.uuid}?timeout_ms={1000 * _WAIT_S}"
        await self._get(job, "long poll", target)

    async def _get(self, job: Job, way: str, target: str) -> None:
        history, asked_s = self._history, self._history.now_s()
        status, found = await self._simulation.http("GET", target)
        if status == 404:
            history.answer(job, way, asked_s, "unknown")
        elif status == 200:
            ended = found.get("ended") or {}
            state = found["state"]
            history.answer(
                job,
                way,
                asked_s,
                state,
                found.get("result"),
                original_uuid=ended.get("duplicate_of"),
                remark=_first_line(found["error"]),
            )
            if found.get("uuid") not in {None, job.uuid}:
                history.errors.append(f"{way} has answered a question about {job} with another job")
        elif status != 503:
            history.errors.append(f"GET {target} has the status {status}: {found}")

    async def _by_history(self, job: Job) -> None:
        """Its last record says how a job has ended, unless the operator has retried it since."""
        asked_s = self._history.now_s()
        with suppress(logmq.UnknownJob):
            records = await self._handle(job).history()
            if not records or records[-1].outcome == "retried":
                self._history.answer(job, "history", asked_s, "unrecorded")
            elif records[-1].outcome != "failed" or not job.operations_of("retry", "hurry"):
                self._history.answer(
                    job, "history", asked_s, records[-1].outcome, original_uuid=records[-1].duplicate_of
                )

    async def _by_search(self) -> None:
        asked_s = self._history.now_s()
        jobs = [job for job in self._history.jobs if job.uuid]
        found = {one.uuid: one for one in await self._process.mq.search_jobs(limit=1000)}
        for job in jobs:
            if (one := found.get(job.uuid)) is None:
                self._history.answer(job, "search", asked_s, "unknown")
            elif one.ended is not None and one.ended.outcome == "duplicate":
                self._history.answer(job, "search", asked_s, "duplicate", original_uuid=one.ended.duplicate_of)
            else:
                self._history.answer(job, "search", asked_s, one.state, remark=_first_line(one.error))

    async def _by_failures(self) -> None:
        """Each job that a queue holds as failed is in exactly one group. Nothing else may happen meanwhile."""
        mq, asked_s = self._process.mq, self._history.now_s()
        groups = await mq.list_failures()
        held_count = sum(
            [(await mq.queue(GROUP, topic_of(name)).info()).failed for name in self._history.settings.queues]
        )
        if sum(group.retryable for group in groups) != held_count:
            self._history.errors.append(f"the queues hold {held_count} failed jobs, but the groups are {groups}")

        for group in groups:
            found = await mq.search_jobs(failure=group.id, limit=1000)
            if len(found) < group.retryable:
                self._history.errors.append(f"a search finds only {len(found)} jobs of {group}")
            for one in found:
                for job in [job for job in self._history.jobs if job.uuid == one.uuid]:
                    self._history.answer(job, "search", asked_s, one.state, remark=_first_line(one.error))

    async def _by_summary(self, group: str) -> None:
        groups = await self._process.mq.list_failures(group=group, attempts=True, since=timedelta(days=100))
        tasks = await self._process.mq.list_tasks(group=group)
        self._history.summaries[group] = Summary(
            done=sum(task.done for task in tasks),
            failed=sum(task.retried + task.failed for task in tasks),
            grouped=sum(one.attempts for one in groups),
            retrying_jobs=sum(one.retrying for one in groups),
            dead_jobs=sum(one.retryable for one in groups),
        )

    async def _by_lists(self) -> None:
        for queue in self._history.settings.queues:
            for state in (self._simulation.random.choice(["ready", "delayed", "waiting", "running"]), "failed"):
                asked_s = self._history.now_s()
                for one in await self._process.mq.queue(GROUP, topic_of(queue)).list_jobs(state):
                    for job in [job for job in self._history.jobs if job.uuid == one.uuid]:
                        self._history.answer(job, "list", asked_s, one.state)


def _first_line(error: str | None) -> str | None:
    return error.partition("\n")[0] if error else None
