"""The application: its tasks, the code that enqueues them, and its workers. It uses only the public API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import NamedTuple

from pydantic import BaseModel
from tests.simulation.parties import Party, current_party
from tests.simulation.product.jobs.history import History, Job, Period, Run
from tests.simulation.product.jobs.program import DAY_S, NEW_TASK, TASKS, Call, Program
from tests.simulation.product.simulation import Simulation

import logmq

GROUP = "tasks"
_PATIENCE_S = 1_000_000
"""The longest timeout of a client, so that calls outlast every fault."""
_CANCELLATION_S = 0.05
"""A worker gives an attempt up a few turns of its loop before the task is cancelled."""


def topic_of(queue: str) -> str:
    return f"tasks.queue.{queue}"


class Process(NamedTuple):
    """A process that has imported the application."""

    party: Party
    mq: logmq.AsyncClient
    tasks: dict[str, logmq.AsyncTask]


class Worker(NamedTuple):
    party: Party
    working: asyncio.Task[None]
    stop: asyncio.Event
    queues: Sequence[str]


class ExclusiveKey(BaseModel):
    """Equal keys come in three spellings."""

    name: str
    region: str = "eu"
    shard: int = 0

    @classmethod
    def of(cls, name: str, spelling: int) -> ExclusiveKey:
        return [cls(name=name), cls(name=name, region="eu"), cls(name=name, shard=0)][spelling % 3]


class Application:
    def __init__(self, simulation: Simulation, program: Program, history: History) -> None:
        self.workers: list[Worker] = []
        self.handles: dict[Job, logmq.AsyncTaskJob] = {}
        """What `enqueue` has returned. They belong to the process `web`."""
        self.on_failure: Callable[[Job], object] = id
        """Called when a task is about to fail for good."""
        self._simulation = simulation
        self._features = program.features
        self._settings = program.settings
        self._history = history
        self._worker_numbers = count(1)
        self._is_deploying = "deployment" in program.features
        self._parties: list[Party] = []
        self.web = self.process("web")

    def process(self, name: str, *, is_outdated: bool = False) -> Process:
        settings, random = self._settings, self._simulation.random
        wrong_by_s = random.choice([0, -40, 40, -1800, 1800]) if "wrong clocks" in self._features else 0
        mq = self._simulation.client(timeout=_PATIENCE_S)
        tasks = {}

        async def run(number: int) -> tuple[int, int]:
            return await self._run(self._history.jobs[number], tasks)

        for task in TASKS:
            # An outdated worker does not run the new task, but can still ask about its jobs.
            client = self._simulation.client(timeout=_PATIENCE_S) if is_outdated and task == NEW_TASK else mq
            tasks[task] = client.task(
                name=task,
                queue=settings.queues[0],
                other_queues=settings.queues[1:],
                max_attempts=settings.max_attempts,
                backoff=settings.backoff_s,
                time_limit=settings.time_limit_s,
            )(run)
        self._parties.append(party := self._simulation.party(name, wrong_by_s))
        return Process(party, mq, tasks)

    def parties(self) -> list[Party]:
        """The processes that are running."""
        return [party for party in self._parties if not party.is_dead]

    async def set_up(self) -> None:
        mq, settings = self.web.mq, self._settings
        for queue in settings.queues:
            retention = {"retention.ms": f"{settings.retention_s}s"}
            await mq.create_topic(topic_of(queue), settings.partition_count, retention)
            await mq.convert_topic(topic_of(queue))
            await mq.queue(GROUP, topic_of(queue)).create()
        await mq.queue(GROUP, topic_of(settings.queues[0])).configure(
            max_attempts=1000,  # so that jobs fail only by the limit of their task, and never by lost locks
            lock_time=settings.lock_s,
            max_backoff=4,
            key_order=settings.key_order,
            max_in_progress=settings.max_in_progress,
            rate_limit=settings.rate_limit,
            dedup_window=settings.dedup_window_s,
            result_retention=settings.retention_s,
        )

    # -- enqueueing ----------------------------------------------------------------------------------------------------

    async def enqueue(self, calls: Sequence[Call]) -> list[Job]:
        """Enqueue calls, together unless one is the parent of another."""
        history = self._history
        if any(parent >= calls[0].number for call in calls for parent in call.parents):
            return [job for call in calls for job in await self.enqueue([call])]

        jobs = [Job(call, history.now_s(), parents=[history.jobs[one] for one in call.parents]) for call in calls]
        history.jobs += jobs
        for job in jobs:
            history.note(f"enqueue {job.call}", job)
        if len(jobs) == 1:
            handles = [await self._task_for(jobs[0]).enqueue(calls[0].number)]
        else:
            handles = await self.web.mq.enqueue_many([self._task_for(job).bind(job.call.number) for job in jobs])

        for job, handle in zip(jobs, handles, strict=True):
            job.confirmed_s = history.now_s()
            job.uuid = handle.uuid
            job.place = tuple(map(int, handle.id.split("-")))
            self.handles[job] = handle
            history.note(f"{job} is stored at {handle.id}", job)
        return jobs

    def _task_for(self, job: Job) -> logmq.AsyncTask:
        call = job.call
        return self.web.tasks[call.task].using(
            queue=call.queue,
            delay=call.delay_s or None,
            priority=call.priority or None,
            after=[parent.uuid for parent in job.parents] or None,
            even_if_failed=call.even_if_failed or None,
            unique=call.unique,
            exclusive=call.exclusive and (lambda _: ExclusiveKey.of(call.exclusive, call.number)),
            max_per_key=call.max_per_key if call.exclusive else None,
            key=call.key,
            expires=call.expires_s,
            dedup_id=call.dedup_id,
        )

    # -- the task ------------------------------------------------------------------------------------------------------

    async def _run(self, job: Job, tasks: dict[str, logmq.AsyncTask]) -> tuple[int, int]:
        """The result says which run of which job has returned it."""
        history, index = self._history, len(job.runs)
        if history.is_closed:
            raise asyncio.CancelledError
        run = Run(job, current_party().name, logmq.current_job().attempt, history.now_s())
        job.runs.append(run)
        history.note(f"{job} starts on {run.worker}, attempt {run.attempt}", job)

        behaviour = job.call.script[index] if index < len(job.call.script) else "return"
        outcome = "interrupted"
        try:
            if job.parents and "read parents" in self._features:
                await self._read_parents(run, tasks)
            await asyncio.sleep(DAY_S if behaviour == "hang" else job.call.duration_s)
            outcome = behaviour
        except logmq.LogMQError as error:
            outcome = "raise"
            run.lacks_parents = not isinstance(error, logmq.TimedOut)
            history.note(f"{job} cannot read its parents: {error}", job)
            raise
        finally:
            self._end(run, outcome)

        if behaviour == "reject" or (behaviour == "raise" and run.attempt >= self._settings.max_attempts):
            self.on_failure(job)
        if behaviour == "raise":
            raise RuntimeError("as planned")
        if behaviour == "snooze":
            raise logmq.Snooze(self._settings.snooze_s)
        if behaviour == "reject":
            await logmq.current_job().reject("as planned")
        return job.call.number, index

    def _end(self, run: Run, outcome: str) -> None:
        if run.outcome == "running":
            run.outcome = outcome
            early_s = _CANCELLATION_S if outcome == "interrupted" else 0
            run.ended_s = max(run.started_s, self._history.now_s() - early_s)
            self._history.note(f"{run.job} ends on {run.worker}: {outcome}", run.job)

    async def _read_parents(self, run: Run, tasks: dict[str, logmq.AsyncTask]) -> None:
        history, job = self._history, run.job
        for name in TASKS:
            asked_s = history.now_s()
            parents = [parent for parent in job.parents if parent.call.task == name]
            handles = await tasks[name].aparents() if parents else []
            statuses = [await handle.status() for handle in handles]
            if len(statuses) != len(parents):
                run.lacks_parents = True
                history.note(f"{job} finds {len(statuses)} of its parents {parents}", job)
                continue
            for parent, status in zip(parents, statuses, strict=True):
                if status.state == "finished" and status.ended is not None and status.ended.task != name:
                    continue  # it was skipped for the deduplication id of another task's job, and so has no result
                history.answer(parent, "parents", asked_s, status.state, status.result, remark=f"to {job}")
                run.lacks_parents |= status.state == "finished"

    # -- workers -------------------------------------------------------------------------------------------------------

    def start_worker(self, queues: Sequence[str]) -> None:
        history, settings = self._history, self._settings
        is_outdated = self._is_deploying and self._simulation.random.random() < 0.6
        party, mq, _ = self.process(f"worker-{next(self._worker_numbers)}", is_outdated=is_outdated)
        if is_outdated:
            history.outdated_workers.add(party.name)
        stop = asyncio.Event()

        async def work() -> None:
            options = {"concurrency": settings.concurrency, "prefetch": settings.prefetch, "grace_period": 2}
            async with mq:
                while not stop.is_set():
                    with suppress(logmq.TimedOut):  # weeks have passed while it was starting
                        await self._simulation.work(mq, queues, name=party.name, **options, stop=stop)
                        assert stop.is_set()

        history.workers += [Period(queue, party.name, history.now_s()) for queue in queues]
        history.note(f"{party.name} starts on {', '.join(queues)}" + (f", without {NEW_TASK}" if is_outdated else ""))
        self.workers.append(Worker(party, party.start(work()), stop, queues))

    def finish_deployment(self) -> None:
        """The workers that start from now on have all tasks."""
        self._is_deploying = False

    async def stop_worker(self, worker: Worker) -> None:
        self._forget(worker)
        worker.stop.set()
        await worker.working
        self._simulation.network.kill(worker.party)

    def kill_worker(self, worker: Worker, silence_s: float) -> None:
        self._forget(worker)
        self._simulation.network.kill(worker.party, silence_s)
        for job in self._history.jobs:
            for run in job.runs:
                if run.worker == worker.party.name:
                    self._end(run, "killed")

    def _forget(self, worker: Worker) -> None:
        if worker.working.done():
            worker.working.result()
        self.workers.remove(worker)
        for period in self._history.workers:
            if period.subject == worker.party.name:
                period.ended_s = self._history.now_s()
