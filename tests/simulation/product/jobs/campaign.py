"""Runs the program of one seed on the whole product, and has the model judge what happened.

program.py       what happens, drawn from the seed; tiny_limits.py has the limits under which it does
application.py   the tasks, the code that enqueues them, and the workers
operating.py     the operator
faults.py        what goes wrong
questions.py     every way of asking about a job
events.py        subscriptions and long polls beside the tasks
orders.py        a declared handler beside the tasks
snapshots.py     the comparison of each snapshot of a queue with its state
handouts.py      which jobs the brokers let workers prefetch
history.py       what all these have done and seen
model.py         the rules that a history has to follow; facts.py has what they know about a job's end
scenarios.py     programs that are written out, for the next two
planted_bugs.py  the bugs that the model has to find
known_faults.py  the violations that the product still has
trees/           the same for trees of jobs
"""

import asyncio
import logging
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec import structs
from tests.simulation.parties import current_party
from tests.simulation.product.jobs import model
from tests.simulation.product.jobs.application import Application
from tests.simulation.product.jobs.events import Events
from tests.simulation.product.jobs.facts import PUT_OFF_S
from tests.simulation.product.jobs.faults import Faults
from tests.simulation.product.jobs.handouts import Handouts
from tests.simulation.product.jobs.history import History, Job, Period
from tests.simulation.product.jobs.operating import Operator
from tests.simulation.product.jobs.program import NEW_TASK, Phase, Program, Step, generate
from tests.simulation.product.jobs.questions import Questions
from tests.simulation.product.jobs.snapshots import checking_snapshots
from tests.simulation.product.jobs.tiny_limits import PARENT_WAIT_S, TinyLimits
from tests.simulation.product.simulation import Simulation, simulate

from logmq.config import Config, SyncMode
from logmq.wire.job_state import missing_task

CONFIG = Config(
    retention_check_interval_ms=1000,
    checkpoint_interval_ms=5000,
    consumer_session_timeout_ms=6000,
    consumer_heartbeat_interval_ms=2000,
)
_LAST_BACKLOG_COUNT = 30
_STANDSTILL_S = max(PARENT_WAIT_S, PUT_OFF_S) + 30
"""At the end, the run stops waiting for its jobs when nothing has changed for so long."""


class Outcome(NamedTuple):
    seed: int
    program: Program
    history: History
    violations: list[model.Violation]

    def report(self, violation: model.Violation) -> str:
        return "\n".join(
            [
                f"Seed {self.seed} breaks the rule `{violation.rule}`: {violation.message}",
                f"Features: {', '.join(self.program.features)}",
                f"{self.program.settings}, reads_whole_backlog={self.history.reads_whole_backlog}",
                self.history.story(violation.jobs, inf if violation.answer is None else violation.answer.answered_s),
            ]
        )


def run_seed(seed: int) -> Outcome:
    return run_program(seed, generate(seed))


def run_program(seed: int, program: Program, limits: TinyLimits | None = None, *, in_tunnels: bool = False) -> Outcome:
    """Without `limits`, they are drawn from the seed."""
    random = Random(f"run {seed}")
    settings = program.settings
    has_old_jobs = "old jobs" in program.features
    limits = limits or TinyLimits(random, has_slow_storage=settings.has_slow_storage, has_old_jobs=has_old_jobs)
    history = History(
        settings, lambda: asyncio.get_running_loop().time(), not limits.has_short_read_ahead, limits.prefetched_max
    )
    handouts = Handouts(history)

    async def main(simulation: Simulation) -> None:
        try:
            await _Run(simulation, program, history, handouts).play()
        finally:
            history.close()

    with (
        TemporaryDirectory() as directory,
        limits.in_force(),
        noting_tracebacks(history),
        checking_snapshots(history),
        handouts.being_noted(),
    ):
        try:
            simulate(
                main,
                random,
                Path(directory),
                broker_count=settings.broker_count,
                config=structs.replace(CONFIG, websocket_tunnel=in_tunnels, sync=sync_mode(settings.sync_interval_s)),
                skew_s=settings.skew_s,
            )
        except Exception:
            history.errors.append(traceback.format_exc())
            return Outcome(seed, program, history, list(model.violations(history, [model.nothing_goes_unhandled])))
    return Outcome(seed, program, history, list(model.violations(history)))


def sync_mode(interval_s: float) -> SyncMode:
    if interval_s == inf:
        return SyncMode("never")
    return SyncMode.every(round(1000 * interval_s)) if interval_s else SyncMode("always")


class _Run:
    def __init__(self, simulation: Simulation, program: Program, history: History, handouts: Handouts) -> None:
        self._simulation = simulation
        self._handouts = handouts
        self._program = program
        self._history = history
        self._application = application = Application(simulation, program, history)
        self._operator = Operator(application.process("operator"), history, simulation.random)
        self._faults = Faults(simulation, application, history)
        self._questions = Questions(simulation, application, history)
        self._events = Events(simulation, application, history)
        self._background: list[asyncio.Task[None]] = []
        self._alerts: list[asyncio.Task[None]] = []

    async def play(self) -> None:
        web, features = self._application.web.party, self._program.features
        await web.start(self._application.set_up())
        self._simulation.network.latency_s = self._program.settings.latency_s
        if "slow storage" in features:
            self._simulation.slow_down_storage(0.05)
        if "busy broker" in features:
            self._simulation.keep_brokers_busy(0.08)
            self._history.faults.append(Period("busy", "brokers", 0))  # it can take longer than a lock lasts
        if "events" in features:
            self._background += await web.start(self._events.start())
        if "alerts" in features:
            self._application.on_failure = self._alert
        if "questions" in features:
            self._background.append(asyncio.ensure_future(self._questions.ask_at_random()))

        for phase in self._program.phases:
            await asyncio.gather(
                web.start(follow(phase.application, self._enqueue)),
                self._operator.party.start(self._disturb(phase.operator, self._operator.do)),
                self._work_despite_faults(phase),
            )
            if phase.skipped_s:
                await self._skip(phase.skipped_s, phase.stop)
        self._application.on_failure = id
        await self._finish()
        await self._operator.party.start(self._operator.note_letters())

        for task in [*self._background, *(worker.working for worker in self._application.workers)]:
            if task.done():
                task.result()
        for host in self._simulation.hosts:
            for began_s, ended_s in host.downtimes[1:]:
                self._history.note_downtime(host.name, began_s, ended_s)

    async def _disturb(self, steps: Sequence[Step], do: Callable[[Step], Awaitable[None]]) -> None:
        """With `prefetch="auto"`, each step aims at the short time in which a worker holds jobs in advance."""
        if not self._program.settings.auto_prefetch:
            await follow(steps, do)
            return
        for step in steps:
            await self._handouts.wait_for_prefetch(step.pause_s + 5)
            await asyncio.sleep(self._simulation.random.uniform(0, 0.05))
            await do(step)

    def _alert(self, job: Job) -> None:
        self._alerts.append(self._operator.party.start(self._operator.react_to_failure(job)))

    async def _enqueue(self, step: Step) -> None:
        features = self._program.features
        for job in await self._application.enqueue(step.calls):
            if "waiters" in features and self._simulation.random.random() < 0.5:
                self._background.append(asyncio.ensure_future(self._questions.wait_for(job)))
        if "events" in features:
            await self._events.send()
        if "handlers" in features and ("auto" in features or "batches" in features):
            await self._application.orders.send_burst(self._application.web.mq)
        if "handlers" in features:
            await self._application.orders.send(self._application.web.mq)

    async def _work_despite_faults(self, phase: Phase) -> None:
        if phase.workers_start_s:
            for worker in list(self._application.workers):
                await self._application.stop_worker(worker)
        await asyncio.gather(self._run_workers(phase), self._disturb(phase.faults, self._faults.do))

    async def _run_workers(self, phase: Phase) -> None:
        """Some workers serve only one of the queues, so the others may have a backlog."""
        settings, random = self._program.settings, self._simulation.random
        await asyncio.sleep(phase.workers_start_s)
        while len(self._application.workers) < settings.worker_count:
            serves_all = random.random() < 0.7
            self._application.start_worker(settings.queues if serves_all else (random.choice(settings.queues),))
        await follow(phase.deployments, self._application.deploy)

    async def _skip(self, seconds: float, stop: str = "") -> None:
        """Let days pass. With `stop`, the brokers are off meanwhile, and often stop before their next periodic work."""
        random = self._simulation.random
        await asyncio.sleep(random.uniform(0, random.choice([0.1, 5]) if stop else 5))
        with self._faults.during(f"{seconds / 86_400:.0f} days pass", "everyone"):
            if stop:
                await self._simulation.stop_all_brokers(seconds, stop)
            else:
                self._simulation.skip(seconds)
        await asyncio.sleep(5)  # for retention
        await self._questions.ask_for_duplicates()

    async def _finish(self) -> None:
        """The faults have stopped. Let all jobs end, and ask about each in every way."""
        history, application = self._history, self._application
        await asyncio.gather(*self._alerts)
        await application.finish_deployment()
        current = [worker for worker in application.workers if not history.lacks[worker.party.name]]
        if not any(worker.queues == history.settings.queues for worker in current):
            application.start_worker(history.settings.queues)
        last_due_s = max(job.confirmed_s + job.call.delay_s for job in history.jobs)
        if last_due_s > history.now_s() + _STANDSTILL_S:
            await self._skip(last_due_s - history.now_s())

        await self._operator.party.start(self._wait_until_idle())
        await asyncio.sleep(2)  # for the last records to reach their topics
        history.idle_s = history.now_s()
        history.note("the faults have stopped, and nothing happens any more")
        history.awaited = list(self._questions.awaited)
        await self._questions.ask_everything()
        if self._simulation.random.random() < 0.2:
            await self._faults.do(Step(0, "restart"))
            await self._questions.ask_everything()
        if history.settings.has_slow_storage and history.orders:
            # Under tiny limits, each attempt is counted in a slow commit of its own, so a burst of events takes long.
            await asyncio.sleep(0.5 * len(history.orders))
        await self._questions.ask_for_failures()
        if history.orders:
            await application.web.party.start(application.orders.note_failures(application.web.mq))
        has_limits = history.settings.rate_limit or history.settings.max_in_progress
        if history.settings.auto_prefetch and not has_limits and "processes" not in self._program.features:
            await self._send_last_backlog()  # a child that retires after each job leaves no time to prefetch

    async def _send_last_backlog(self) -> None:
        """It shows whether the workers still prefetch, after all that they have been through."""
        history, application = self._history, self._application
        began_s = history.now_s()
        await application.web.party.start(application.ping(_LAST_BACKLOG_COUNT))
        history.last_backlog = Period("backlog", "workers", began_s, history.now_s())

    async def _wait_until_idle(self) -> None:
        history, last_seen, changed_s = self._history, None, 0.0
        while True:
            queues = await self._operator.queues()
            history.dead_counts = {name: queue.failed for name, queue in queues.items()}
            unfinished_count = sum(one.ready + one.delayed + one.waiting + one.running for one in queues.values())
            if history.orders:
                web = self._application.web
                unfinished_count += await web.party.start(self._application.orders.unfinished_count(web.mq))
            if not unfinished_count and self._events.are_all_delivered():
                return

            seen = unfinished_count, len(history.deliveries)
            if seen != last_seen:
                last_seen, changed_s = seen, history.now_s()
            if history.now_s() > changed_s + _STANDSTILL_S:
                return
            await asyncio.sleep(3)


async def follow(steps: Sequence[Step], do: Callable[[Step], Awaitable[None]]) -> None:
    for step in steps:
        await asyncio.sleep(step.pause_s)
        await do(step)


class _Tracebacks(logging.Handler):
    def __init__(self, history: History) -> None:
        super().__init__()
        self._history = history

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and not self._history.is_closed and current_party().name.startswith("broker"):
            self._history.errors.append(self.format(record))
        if missing_task(NEW_TASK) in record.getMessage():
            self._history.misrouted.append(f"{current_party().name}: {record.getMessage()}")


@contextmanager
def noting_tracebacks(history: History) -> Iterator[None]:
    """A traceback in a broker's log is an error, as is a job whose task a worker lacks. Other lines are dropped."""
    logger, handler = logging.getLogger("logmq"), _Tracebacks(history)
    logger.addHandler(handler)
    logger.propagate = False
    try:
        yield
    finally:
        logger.propagate = True
        logger.removeHandler(handler)
