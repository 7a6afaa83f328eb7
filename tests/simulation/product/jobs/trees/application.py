"""The application whose tasks enqueue further tasks, and its workers with their relays."""

import asyncio
import traceback
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any

from tests.simulation.parties import current_party
from tests.simulation.product.jobs.application import GROUP, LIMIT, Application, Process, topic_of
from tests.simulation.product.jobs.history import Period, Run
from tests.simulation.product.jobs.program import DAY_S, LIMIT_PLACES
from tests.simulation.product.jobs.trees.history import Job, Tree, TreeHistory
from tests.simulation.product.jobs.trees.outboxes import Outbox, run_relay
from tests.simulation.product.jobs.trees.program import Node, Program
from tests.simulation.product.simulation import Simulation

import logmq

_PATIENCE_S = 1_000_000
_JOB_COUNT_MAX = 150
"""Beyond it, tasks make no calls. Fan-outs that are repeated on several levels multiply."""
_MESSAGE_SIZE_MAX = 3000
_PADDING = Random(0).randbytes(_MESSAGE_SIZE_MAX).hex()


class TreeApplication(Application):
    """It starts, stops and kills its workers as any `Application` does."""

    def __init__(self, simulation: Simulation, program: Program, history: TreeHistory) -> None:
        self.outboxes = {name: Outbox(name, history, simulation.random) for name in program.outboxes}
        self.relays: list[asyncio.Task[None]] = []
        self._program = program
        self._processes: dict[str, Process] = {}
        self._fate = current_party()
        super().__init__(simulation, program, history)

    def process(self, name: str, lacks: Sequence[str] = ()) -> Process:
        mq, settings = self._simulation.client(timeout=_PATIENCE_S), self._settings

        async def visit(number: int, padding: str = "") -> int:
            return await self._visit(self._history.jobs[number], process)

        options = {"queue": settings.queues[0], "other_queues": settings.queues[1:], "backoff": settings.backoff_s}
        tasks = {
            "visit": mq.task(name="visit", max_attempts=settings.max_attempts, **options)(visit),
            "visit_once": mq.task(name="visit_once", max_attempts=1, **options)(visit),
        }
        self._parties.append(party := self._simulation.party(name))
        process = self._processes[name] = Process(party, mq, tasks)
        return process

    async def set_up(self) -> None:
        await super().set_up()
        queue = self.web.mq.queue(GROUP, topic_of(self._settings.queues[0]))
        await queue.configure(max_backoff=1, result_retention=self._program.result_retention_s)
        if any(node.is_large for node in self._program.plan):
            await self.limit_messages(self.web.mq, _MESSAGE_SIZE_MAX)

    async def limit_messages(self, mq: logmq.AsyncClient, size: int | None) -> None:
        for queue in self._settings.queues:
            await mq.alter_topic(topic_of(queue), settings={"max.message.bytes": size})

    def start_worker(self, queues: Sequence[str]) -> None:
        super().start_worker(queues)
        party, mq, _ = self._processes[self.workers[-1].party.name]
        for outbox in self.outboxes.values():
            self.relays.append(party.start(run_relay(mq, outbox, self._program.poll_interval_s)))

    # -- enqueueing ----------------------------------------------------------------------------------------------------

    def new_job(self, call: Node, tree: Tree | None, run: Run | None = None, parents: Sequence[Job] = ()) -> Job:
        history = self._history
        job = Job(len(history.jobs), call, tree, history.now_s(), run, list(parents))
        history.jobs.append(job)
        if tree is not None:
            tree.members.append(job)
        after = f" after {job.parents}" if parents else ""
        sender = current_party().name if run is None else run.job
        history.note(f"{sender} enqueues {job} for {tree or 'no tree'} {call}{after}", job)
        return job

    async def enqueue(self, process: Process, jobs: Sequence[Job], **options: Any) -> None:
        """Enqueue jobs in one call. A job for an outbox comes alone. Raises: LogMQError."""
        self._history.announce("enqueue")
        calls = [_bound(process, job, options) for job in jobs]
        if outbox := jobs[0].call.outbox:
            await self.outboxes[outbox].enqueue(process.mq, calls[0], jobs[0])
        else:
            for job, handle in zip(jobs, await process.mq.enqueue_many(calls), strict=True):
                job.uuid = handle.uuid
        for job in jobs:
            job.confirmed_s = self._history.now_s()
            self._history.note(f"{job} is {'committed' if outbox else 'stored'}", job)

    # -- the task ------------------------------------------------------------------------------------------------------

    async def _visit(self, job: Job, process: Process) -> int:
        history, script = self._history, job.call.script
        if history.is_closed:
            raise asyncio.CancelledError
        behaviour = script[len(job.runs)] if len(job.runs) < len(script) else "return"
        run = Run(job, process.party.name, logmq.current_job().attempt, history.now_s())
        job.runs.append(run)
        history.note(f"{job} starts on {run.worker}, attempt {run.attempt}", job)

        try:
            await asyncio.sleep(job.call.duration_s)
            await self._fan_out(run, process, dies=behaviour == "die")
            if behaviour == "wait":
                await self._wait_for_own_tree(job, process.mq)
        except asyncio.CancelledError:
            self._end(run, "interrupted")
            raise
        except Exception as error:
            if not isinstance(error, logmq.LogMQError):
                history.errors.append(traceback.format_exc())
            self._end(run, "raise")
            raise

        self._end(run, "return" if behaviour == "wait" else behaviour)
        history.announce("rejection" if behaviour == "reject" else "end of a run")
        if all(other.outcome != "running" for one in history.jobs for other in one.runs):
            history.announce("end of all runs")
        if behaviour == "raise":
            raise RuntimeError("as planned")
        if behaviour == "reject":
            await logmq.current_job().reject("as planned")
            job.rejections.append(Period("reject", run.worker, run.ended_s, history.now_s()))
        return job.number

    async def _fan_out(self, run: Run, process: Process, *, dies: bool) -> None:
        """Make the calls of a run. Only a job that leaves the tree says anything about trees."""
        own = run.job.call
        calls = [self._program.plan[place] for place in own.children]
        if len(self._history.jobs) > _JOB_COUNT_MAX:
            calls = []
        if dies:
            calls = calls[: (len(calls) + 1) // 2]

        sibling = None
        for group in _groups(calls, one_by_one=own.pause_s > 0 and len(calls) < 10):
            await asyncio.sleep(own.pause_s)
            jobs = [self._new_child(call, run, sibling) for call in group]
            await self.enqueue(process, jobs)
            sibling = jobs[-1]
        if dies:
            self._fate.start(self._kill(run.worker))
            await asyncio.sleep(DAY_S)

    def _new_child(self, call: Node, run: Run, sibling: Job | None) -> Job:
        tree = run.job.tree
        parents = []
        if call.after == "root":
            parents = [tree.root]
        elif call.after == "last step":
            parents = [step for step in tree.last_steps if step.uuid][:1]
        elif call.after == "sibling" and sibling is not None and not (sibling.call.dedup_id or sibling.call.unique):
            parents = [sibling]
        return self.new_job(call, None if call.leaves_tree else tree, run, [one for one in parents if one.uuid])

    async def _wait_for_own_tree(self, job: Job, mq: logmq.AsyncClient) -> None:
        if job.tree.root.uuid:
            with suppress(RuntimeError):
                with suppress(logmq.LogMQError):
                    await mq.tree(job.tree.root.uuid).wait(1)
                self._history.own_waits.append(job)

    async def _kill(self, name: str) -> None:
        """A worker that has been told to stop is left to do that."""
        history = self._history
        for worker in [worker for worker in self.workers if worker.party.name == name]:
            history.faults.append(Period("kill", name, history.now_s(), history.now_s()))
            history.note(f"FAULT kill amid a fan-out: {name}")
            self.kill_worker(worker, silence_s=0)
            self.start_worker(worker.queues)


def _groups(calls: Sequence[Node], *, one_by_one: bool) -> list[list[Node]]:
    """The calls that are made together."""
    groups: list[list[Node]] = []
    for call in calls:
        if not groups or one_by_one or call.after or call.outbox or groups[-1][0].outbox:
            groups.append([])
        groups[-1].append(call)
    return groups


def _bound(process: Process, job: Job, options: dict[str, Any]) -> Any:
    call = job.call
    task = process.tasks["visit_once" if call.has_one_attempt else "visit"].using(
        queue=call.queue,
        dedup_id=call.dedup_id,
        unique=call.unique,
        after=[parent.uuid for parent in job.parents] or None,
        even_if_failed=(call.even_if_failed and bool(job.parents)) or None,
        priority=call.priority or None,
        limit=logmq.Limit(LIMIT, key="all", max_in_progress=LIMIT_PLACES) if call.has_limit else None,
        exclusive=call.exclusive,
        key=call.key,
        delay=call.delay_s or None,
        expires=call.expires_s,
        **({"tree": False} if call.leaves_tree else options),
    )
    return task.bind(job.number, _PADDING if call.is_large else "")
