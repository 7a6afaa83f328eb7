"""Runs a program with trees on the whole product, and has the model judge what happened.

The members of a tree are not known before they run, so trees have their own program and rules. The workers, the faults
and the tiny limits are those of the other jobs.

program.py       the plan of the trees, and what happens to them, drawn from the seed
application.py   the task that fans out, and the workers
outboxes.py      the product's relay on a simulated table
operating.py     the operator
history.py       what all these have done and seen
model.py         the rules that a history has to follow; facts.py works out when a tree can have ended
planted_bugs.py  the bugs that the model has to find, with their scenarios
"""

import asyncio
import json
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import patch

from msgspec import structs
from tests.simulation.product.jobs.campaign import CONFIG, Outcome, follow, noting_tracebacks, sync_mode
from tests.simulation.product.jobs.faults import Faults
from tests.simulation.product.jobs.handouts import Handouts
from tests.simulation.product.jobs.history import Period
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.snapshots import checking_snapshots
from tests.simulation.product.jobs.tiny_limits import PARENT_WAIT_S, TinyLimits
from tests.simulation.product.jobs.trees import model
from tests.simulation.product.jobs.trees.application import TreeApplication
from tests.simulation.product.jobs.trees.history import MOMENTS, Restore, Tree, TreeHistory
from tests.simulation.product.jobs.trees.operating import Operator
from tests.simulation.product.jobs.trees.outboxes import simulated_threads
from tests.simulation.product.jobs.trees.program import Node, Program, generate
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import Simulation, simulate

import logmq
from logmq.broker.queues.storing.stored_ends import Enqueued
from logmq.records.records import BatchRecord
from logmq.storage.local.loss_check import LossCheck

_AIMING_S = 4
_BACKLOG_S = 12
"""For how long the queue with a backlog is paused."""
_STANDSTILL_S = 3 * PARENT_WAIT_S
"""At the end, the run stops waiting for its jobs when nothing has changed for so long."""


def run_seed(seed: int) -> Outcome:
    return run_program(seed, generate(seed))


def run_program(seed: int, program: Program, limits: TinyLimits | None = None) -> Outcome:
    """Without `limits`, they are drawn from the seed."""
    random, settings = Random(f"run {seed}"), program.settings
    has_old_jobs = "old jobs" in program.features
    limits = limits or TinyLimits(random, has_slow_storage=settings.has_slow_storage, has_old_jobs=has_old_jobs)
    history = TreeHistory(
        settings, lambda: asyncio.get_running_loop().time(), not limits.has_short_read_ahead, limits.prefetched_max
    )
    history.result_retention_s = program.result_retention_s
    history.has_outboxes = bool(program.outboxes)
    config = structs.replace(CONFIG, sync=sync_mode(settings.sync_interval_s))

    async def main(simulation: Simulation) -> None:
        try:
            await _Run(simulation, program, history).play()
        finally:
            history.close()

    with TemporaryDirectory() as directory, limits.in_force(), _observed(program, history):
        try:
            simulate(
                main, random, Path(directory), broker_count=settings.broker_count, config=config, skew_s=settings.skew_s
            )
        except Exception:
            history.errors.append(traceback.format_exc())
            return Outcome(seed, program, history, list(model.violations(history, [model.nothing_goes_unhandled])))
    return Outcome(seed, program, history, list(model.violations(history)))


@contextmanager
def _observed(program: Program, history: TreeHistory) -> Iterator[None]:
    with ExitStack() as stack:
        stack.enter_context(noting_tracebacks(history))
        stack.enter_context(checking_snapshots(history))
        stack.enter_context(Handouts(history).being_noted())
        stack.enter_context(simulated_threads())
        stack.enter_context(_noting_uuids(history))
        yield


@contextmanager
def _noting_uuids(history: TreeHistory) -> Iterator[None]:
    original = Enqueued.of

    def note(message: BatchRecord | None) -> Enqueued:
        enqueued = original(message)
        if enqueued.uuid is not None:
            history.jobs_by_uuid[enqueued.uuid] = history.jobs[json.loads(message.value)["args"][0]]
        return enqueued

    with patch.object(Enqueued, "of", note):
        yield


class _TreeFaults(Faults):
    do_workers_survive = False

    async def _stall_database(self, seconds: float) -> None:
        """No relay gets an answer from the database, while the application still commits rows."""
        with self.during("stalled database", "relays"):
            for outbox in self._application.outboxes.values():
                outbox.stalled_until_s = self._history.now_s() + seconds
            await asyncio.sleep(seconds)

    async def _back_up(self, _seconds: float) -> None:
        history, simulation = self._history, self._simulation
        self._backup = (DiskBackup if len(simulation.hosts) == 1 else ClusterBackup)(simulation)
        for host in simulation.hosts:
            await host.wait_until_listening()
        began_s = history.now_s()
        await self._backup.make()
        self._backup_period = Period("backup", "brokers", began_s, history.now_s())
        history.note(f"a backup is made, since {began_s:.3f}")

    async def _restore(self, _seconds: float) -> None:
        """The brokers are lost, and often the workers too. The database, the producers and the operator go on."""
        application = self._application
        workers = [] if self.do_workers_survive else list(application.workers)
        # A real directory has a seal, from which its broker learns that it is a copy.
        unsealed = patch.object(LossCheck, "_reason_for_loss", lambda *_: "the directory was restored")
        with self.during("restore", "brokers"), unsealed:
            self._history.restore = Restore(self._backup_period, self._history.faults[-1])
            for worker in workers:
                application.kill_worker(worker, silence_s=0)
            await self._backup.restore()
        for worker in workers:
            application.start_worker(worker.queues)


class _Run:
    def __init__(self, simulation: Simulation, program: Program, history: TreeHistory) -> None:
        self._simulation = simulation
        self._program = program
        self._history = history
        self._application = application = TreeApplication(simulation, program, history)
        self._operator = Operator(application, history, simulation.random)
        self._faults = _TreeFaults(simulation, application, history)
        self._faults.do_workers_survive = "workers survive" in program.features
        self._background: list[asyncio.Task[None]] = []

    async def play(self) -> None:
        program, application, operator = self._program, self._application, self._operator
        await application.web.party.start(application.set_up())
        for _ in range(program.settings.worker_count):
            application.start_worker(program.settings.queues)
        await operator.party.start(self._wait_for_relays())
        self._simulation.network.latency_s = program.settings.latency_s
        if program.settings.has_slow_storage:
            self._simulation.slow_down_storage(0.05)

        if program.backlog_count:
            await operator.party.start(operator.pause(program.settings.queues[-1]))
        await asyncio.gather(
            application.web.party.start(self._start_trees()),
            operator.party.start(self._disturb(program.operator, operator.do)),
            self._disturb(program.faults, self._faults.do),
            asyncio.sleep(_BACKLOG_S if program.backlog_count else 0),
        )
        await self._finish()

        for task in [*self._background, *application.relays, *(worker.working for worker in application.workers)]:
            if task.done():
                task.result()
        for host in self._simulation.hosts:
            for began_s, ended_s in host.downtimes[1:]:
                self._history.note_downtime(host.name, began_s, ended_s)

    async def _disturb(self, steps: Sequence[Step], do: Callable[[Step], Awaitable[None]]) -> None:
        """Most races last for milliseconds. So an aimed step comes just after a moment at which a tree changes."""
        if "aimed" not in self._program.features:
            await follow(steps, do)
            return
        random = self._simulation.random
        for step in steps:
            await asyncio.sleep(step.pause_s / 2)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._history.wait_for(random.choice(MOMENTS)), _AIMING_S)
            await asyncio.sleep(random.uniform(0, random.choice([0.003, 0.03, 0.1])))
            await do(step)

    async def _wait_for_relays(self) -> None:
        """A real worker takes no job before its relays have reported."""
        while len(await self._operator.mq.list_outboxes()) < len(self._application.outboxes):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def _start_trees(self) -> None:
        program, application, history = self._program, self._application, self._history
        for _ in range(program.backlog_count):
            await self._enqueue(Node(program.settings.queues[-1]))

        for start in program.starts:
            await asyncio.sleep(start.pause_s)
            history.trees.append(tree := Tree(len(history.trees)))
            with suppress(logmq.SendError):
                await application.enqueue(application.web, [application.new_job(program.plan[0], tree)], tree=True)
            if not tree.root.uuid:
                continue
            for asking in (self._operator.wait_for(tree), self._operator.watch(tree)):
                self._background.append(self._operator.party.start(asking))

            await asyncio.sleep(start.steps_pause_s)
            for call in start.last_steps:
                await self._enqueue(call, after=tree)

    async def _enqueue(self, call: Node, after: Tree | None = None) -> None:
        """Enqueue a job outside all trees. A restore can leave the outcome of the call unknown."""
        application = self._application
        job = application.new_job(call, None, parents=[after.root] if after else [])
        if after:
            after.last_steps.append(job)
        with suppress(logmq.SendError):
            await application.enqueue(application.web, [job])

    async def _finish(self) -> None:
        """The faults have stopped. Let all jobs end, look at each, retry the trees, and do that again."""
        history, operator = self._history, self._operator
        await operator.party.start(self._remove_obstacles())
        await operator.party.start(self._survey_when_idle())
        if "short retention" not in self._program.features:  # or a tree may be forgotten before the retry
            await operator.party.start(operator.retry_cancelled_members())

        if self._simulation.random.random() < 0.3:
            await self._faults.do(Step(0, "kill broker"))
        await operator.party.start(operator.do(Step(0, "retry trees")))
        await operator.party.start(self._survey_when_idle())
        history.idle_s = history.now_s()

    async def _remove_obstacles(self) -> None:
        await self._operator.resume_all()
        if any(node.is_large for node in self._program.plan):
            await asyncio.sleep(3)  # for some rows to be refused
            await self._application.limit_messages(self._operator.mq, None)
            self._history.note("the operator has allowed large messages")

    async def _survey_when_idle(self) -> None:
        history, last_seen, changed_s = self._history, None, 0.0
        while history.now_s() < changed_s + _STANDSTILL_S or last_seen is None:
            activity = sum(1 + len(job.runs) for job in history.jobs)
            open_count = await self._open_count()
            if not open_count and last_seen == (activity, 0):
                break
            if last_seen != (activity, open_count):
                last_seen, changed_s = (activity, open_count), history.now_s()
            await asyncio.sleep(2 if open_count else 1)
        await self._operator.survey()

    async def _open_count(self) -> int:
        """The rows, the unfinished jobs and the open trees."""
        count = sum(len(outbox.stored) for outbox in self._application.outboxes.values())
        count += await self._operator.unfinished_count()
        for tree in self._operator.trees():
            status = await self._operator.ask(tree)
            count += status is not None and not status.has_ended
        return count
