"""The application: its tasks, the code that enqueues them, and its workers. It uses only the public API."""

import asyncio
import traceback
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf
from typing import Any, NamedTuple

from pydantic import BaseModel
from tests.simulation.parties import Party, current_party
from tests.simulation.product.jobs.history import History, Job, Period, Run
from tests.simulation.product.jobs.orders import HANDLER_GROUP, Orders
from tests.simulation.product.jobs.program import (
    CHANGES,
    DAY_S,
    GRACE_S,
    KEY_INTERVAL_S,
    NEW_TASK,
    TASKS,
    Call,
    Program,
    Step,
)
from tests.simulation.product.simulation import Simulation
from tests.simulation.product.slots import Child, Crash, Thread, block_on, current_slot

import logmq

Result = tuple[int, int]
"""The number of the job, and the index of the run that has returned it."""

GROUP = "tasks"
LIMIT = "shared"
_DEBOUNCED = -1
_PATIENCE_S = 1_000_000
"""The longest timeout of a client, so that calls outlast every fault."""
_CANCELLATION_S = 0.05
"""A worker gives an attempt up a few turns of its loop before the task is cancelled."""


def topic_of(queue: str) -> str:
    return f"tasks.queue.{queue}"


def _task_function(run: Callable[[int], Awaitable[Result]], *, is_blocking: bool, is_old: bool) -> Callable[..., Any]:
    async def old(number: int) -> Result:
        return await run(number)

    async def new(number: int, *, is_express: bool = False) -> Result:
        return await run(number)

    def old_blocking(number: int) -> Result:
        return block_on(run(number))

    def new_blocking(number: int, *, is_express: bool = False) -> Result:
        return block_on(run(number))

    if is_blocking:
        return old_blocking if is_old else new_blocking
    return old if is_old else new


async def _ping() -> None:
    pass


def _keywords_of(call: Call) -> dict[str, bool]:
    return {"is_express": True} if call.has_new_argument else {}


def _argument_of(call: Call) -> int:
    """Debounced calls need equal arguments, so a header has their number."""
    return _DEBOUNCED if call.is_debounced else call.number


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
        self._undeployed = [feature for feature in program.features if feature in CHANGES]
        self.orders = Orders(history, simulation.random)
        self._parties: list[Party] = []
        self.web = self.process("web")

    def process(self, name: str, lacks: Sequence[str] = ()) -> Process:
        settings, random = self._settings, self._simulation.random
        wrong_by_s = random.choice([0, -40, 40, -1800, 1800]) if "wrong clocks" in self._features else 0
        mq = self._simulation.client(timeout=_PATIENCE_S)
        tasks = {}

        def run(number: int) -> Awaitable[Result]:
            if number == _DEBOUNCED:
                number = int(logmq.current_job().headers["call"])
            return self._run(self._history.jobs[number], tasks)

        for task in TASKS:
            is_blocking = not {"threads", "processes"}.isdisjoint(self._features) and random.random() < 0.75
            # An outdated worker does not run the new task, but can still ask about its jobs.
            client = self._simulation.client(timeout=_PATIENCE_S) if "new task" in lacks and task == NEW_TASK else mq
            tasks[task] = client.task(
                name=task,
                queue=settings.queues[0],
                other_queues=settings.queues[1:],
                max_attempts=settings.max_attempts,
                backoff=settings.backoff_s,
                time_limit=settings.time_limit_s,
                resumable=settings.is_resumable,
            )(_task_function(run, is_blocking=is_blocking, is_old="new argument" in lacks))
        if settings.auto_prefetch:
            mq.task(name="ping", queue=settings.queues[0])(_ping)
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
            max_attempts=1000,  # so that jobs fail only by the limit of their task, which lost locks use up too
            lock_time=settings.lock_s,
            max_backoff=4,
            key_order=settings.key_order,
            max_in_progress=settings.max_in_progress,
            rate_limit=settings.rate_limit,
            dedup_window=settings.dedup_window_s,
            result_retention=settings.retention_s,
        )
        if "handlers" in self._features:
            await self.orders.set_up(mq)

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
            handles = [await self._task_for(jobs[0]).enqueue(_argument_of(calls[0]), **_keywords_of(calls[0]))]
        else:
            bound = [self._task_for(job).bind(_argument_of(job.call), **_keywords_of(job.call)) for job in jobs]
            handles = await self.web.mq.enqueue_many(bound)

        for job, handle in zip(jobs, handles, strict=True):
            job.confirmed_s = history.now_s()
            job.uuid = handle.uuid
            job.place = tuple(map(int, handle.id.split("-")))
            self.handles[job] = handle
            history.note(f"{job} is stored at {handle.id}", job)
        return jobs

    async def ping(self, count: int) -> None:
        """Run a backlog of empty jobs, which are not among those of the history."""
        mq = self.web.mq
        task = mq.remote_task("ping").using(queue=self._settings.queues[0])
        jobs = await mq.enqueue_many([task.bind()] * count)
        await jobs[-1].result(timeout=60)

    def _task_for(self, job: Job) -> logmq.AsyncTask:
        call = job.call
        merging: dict[str, Any] = {"unique": call.unique, "delay": call.delay_s or None}
        if call.is_debounced:
            merging = {"debounce": call.delay_s, "max_debounce": call.max_debounce_s, "unique_headers": []}
            merging["headers"] = {"call": str(call.number)}
        rate = 1 / KEY_INTERVAL_S if call.has_rate else None
        return self.web.tasks[call.task].using(
            queue=call.queue,
            **merging,
            priority=call.priority or None,
            after=[parent.uuid for parent in job.parents] or None,
            even_if_failed=call.even_if_failed or None,
            exclusive=call.exclusive and (lambda _: ExclusiveKey.of(call.exclusive, call.number)),
            max_per_key=call.max_per_key if call.exclusive else None,
            rate_per_key=None if call.limit else rate,
            limit=call.limit and logmq.Limit(LIMIT, key=call.limit, max_in_progress=call.places, rate=rate),
            key=call.key,
            expires=call.expires_s,
            dedup_id=call.dedup_id,
        )

    # -- the task ------------------------------------------------------------------------------------------------------

    async def _run(self, job: Job, tasks: dict[str, logmq.AsyncTask]) -> Result:
        history, index = self._history, len(job.runs)
        if history.is_closed:
            raise asyncio.CancelledError
        run = Run(job, current_party().name, logmq.current_job().attempt, history.now_s())
        run.max_attempts = logmq.current_job().max_attempts
        if (bookmark := logmq.current_job().bookmark(int)) is not None:
            run.resumed = job.runs[bookmark]
        job.runs.append(run)
        history.note(f"{job} starts on {run.worker}, attempt {run.attempt}", job)

        behaviour = job.call.script[index] if index < len(job.call.script) else "return"
        random, slot = self._simulation.random, current_slot.get()
        hang_s = random.choice([self._settings.time_limit_s + 2, DAY_S])
        if isinstance(slot, Thread):
            slot.on_abandoned = partial(self._end, run, "interrupted")
            run.thread_ended_s = inf
            if job.call.has_key:  # which the thread keeps, so it has to end
                hang_s = min(hang_s, self._settings.time_limit_s + 2 * self._settings.lock_s)
        try:
            if job.call.saves and slot is None:  # a blocking save would need a real thread
                await self._save(run, index)
            if job.parents and "read parents" in self._features:
                await self._read_parents(run, tasks)
            await asyncio.sleep(hang_s if behaviour == "hang" else job.call.duration_s)
        except logmq.LogMQError as error:
            if not isinstance(error, logmq.TimedOut):
                self._miss_parents(run, str(error))
            self._end(run, "raise")
            raise
        except asyncio.CancelledError:
            self._end(run, "interrupted")
            if isinstance(slot, Child) and not history.is_closed:
                with history.occupying_slot("clean-up", run.worker) as run.clean_up:
                    await asyncio.sleep(random.choice([0, 0.5, DAY_S]))
            raise
        except Exception:
            history.errors.append(traceback.format_exc())
            raise
        finally:
            run.thread_ended_s = min(run.thread_ended_s, history.now_s())
        self._end(run, "return" if behaviour == "hang" else behaviour)

        if behaviour == "reject" or (behaviour == "raise" and run.attempt >= run.max_attempts):
            self.on_failure(job)
        if behaviour == "raise":
            raise Crash if isinstance(slot, Child) and random.random() < 0.5 else RuntimeError("as planned")
        if behaviour == "snooze":
            raise logmq.Snooze(self._settings.snooze_s, whole_key=job.call.pauses_key)
        if behaviour == "reject" and slot is None:
            await logmq.current_job().reject("as planned")
        elif behaviour == "reject":
            logmq.current_job().reject("as planned", wait=False)  # a blocking wait would need a real thread
        return job.call.number, index

    async def _save(self, run: Run, index: int) -> None:
        if self._settings.is_resumable:
            await asyncio.sleep(run.job.call.duration_s)
        with suppress(logmq.LockLost):
            await logmq.current_job().save_bookmark(index, may_stop=False)
            run.saved_s = self._history.now_s()
            run.max_attempts = logmq.current_job().max_attempts
            self._history.note(f"{run.job} has saved the bookmark {index}", run.job)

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
                self._miss_parents(run, f"it finds {len(statuses)} of {parents}")
                continue
            for parent, status in zip(parents, statuses, strict=True):
                history.answer(parent, "parents", asked_s, status.state, status.result, remark=f"to {job}")
                if status.state in {"finished", "duplicate"}:
                    self._miss_parents(run, f"{parent} is merely {status.state}")

    def _miss_parents(self, run: Run, reason: str) -> None:
        if run.outcome == "running":  # nothing is kept for an abandoned thread
            run.lacks_parents = True
            self._history.note(f"{run.job} cannot read its parents: {reason}", run.job)

    # -- workers -------------------------------------------------------------------------------------------------------

    def start_worker(self, queues: Sequence[str]) -> None:
        history, settings = self._history, self._settings
        lacks = self._undeployed
        party, mq, _ = self.process(f"worker-{next(self._worker_numbers)}", lacks)
        history.lacks[party.name] = lacks
        prefetch = "auto" if settings.auto_prefetch else settings.prefetch
        options = {**self._slot_options(party), "prefetch": prefetch, "grace_period": GRACE_S}
        if "weeks" in self._features:  # they may pass while a thread keeps its key
            options["stuck_timeout"] = None
        if "handlers" in self._features:
            self.orders.declare_handler(mq, lacks, takes_lists="batches" in self._features)
            options["groups"] = [HANDLER_GROUP]
        stop = asyncio.Event()

        async def work() -> None:
            async with mq:
                while not stop.is_set():
                    with suppress(logmq.TimedOut):  # weeks have passed while it was starting
                        await self._simulation.work(mq, queues, name=party.name, **options, stop=stop)
                        assert stop.is_set()

        history.workers += [Period(queue, party.name, history.now_s()) for queue in queues]
        history.note(f"{party.name} starts on {', '.join(queues)}" + (f", without {lacks}" if lacks else ""))
        self.workers.append(Worker(party, party.start(work()), stop, queues))

    def _slot_options(self, worker: Party) -> dict[str, Any]:
        random = self._simulation.random
        if "processes" not in self._features or ("threads" in self._features and random.random() < 0.5):
            return {"concurrency": self._settings.concurrency}
        return {
            "processes": self._settings.concurrency,
            "max_jobs_per_process": random.choice([None, None, 1, 3]),
            "lifespan": partial(self._history.occupying_slot, "start", worker.name),
        }

    async def deploy(self, step: Step) -> None:
        """Replace the workers, one after another, by those of a release with one more change."""
        self._undeployed = self._undeployed[1:]
        starts_first = self._simulation.random.random() < 0.6
        for worker in list(self.workers):
            if starts_first:
                self.start_worker(worker.queues)
            await self.wait_for_long_job(worker, 2 + step.seconds / 3)
            await self.stop_worker(worker)
            if not starts_first:
                self.start_worker(worker.queues)

    async def wait_for_long_job(self, worker: Worker, timeout_s: float) -> None:
        """Few stops would otherwise meet a job that outlasts the grace period."""
        history = self._history
        for _ in range(round(timeout_s / 0.25)):
            await asyncio.sleep(0.25)
            runs = [run for job in history.jobs for run in job.runs if run.worker == worker.party.name]
            if any(run.started_s + run.job.call.duration_s > history.now_s() + GRACE_S for run in runs):
                return

    async def finish_deployment(self) -> None:
        """New workers have all changes from now on. The old ones stay, unless they could put a job off for ever."""
        self._undeployed = []
        for worker in list(self.workers):
            if "new argument" in self._history.lacks[worker.party.name]:
                await self.stop_worker(worker)

    async def stop_worker(self, worker: Worker) -> None:
        """Stop it gracefully, unless it has been stopped or killed already."""
        if worker not in self.workers:
            return
        history, name = self._history, worker.party.name
        self._forget(worker)
        history.stops[name] = Period("stop", name, history.now_s())
        history.note(f"{name} is told to stop")
        worker.stop.set()
        await worker.working
        history.stops[name].ended_s = history.now_s()
        history.note(f"{name} has stopped")
        self._exit(worker, silence_s=0)

    def kill_worker(self, worker: Worker, silence_s: float) -> None:
        self._forget(worker)
        self._exit(worker, silence_s)

    def _exit(self, worker: Worker, silence_s: float) -> None:
        self._simulation.network.kill(worker.party, silence_s)
        for job in self._history.jobs:
            for run in job.runs:
                if run.worker == worker.party.name:
                    self._end(run, "killed")
        for period in self._history.other_work:
            if period.subject == worker.party.name:
                period.ended_s = min(period.ended_s, self._history.now_s())

    def _forget(self, worker: Worker) -> None:
        if worker.working.done():
            worker.working.result()
        self.workers.remove(worker)
        for period in self._history.workers:
            if period.subject == worker.party.name:
                period.ended_s = self._history.now_s()
