"""Kills, suspends and redeploys real workers, one of each kind, while jobs keep arriving.

Nothing depends on the machine's speed. Each step waits for jobs to start, and locks last until the storm lets them
expire. So the history knows exactly which attempts a fault has cost, and excuses no others.
"""

import json
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, product
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.faults.storm.application import TIMEOUT_S, declare_tasks
from tests.faults.storm.history import History, Run
from tests.faults.storm.worker_process import KINDS, WorkerProcess
from tests.support.waiting import attempts, until

import logmq
from logmq.testing import Broker

_BACKLOG = 30
"""More jobs than all workers can hold, unless they have `--prefetch auto`."""
_DAY_S = 86_400


def play(directory: Path, seed: int, round_count: int) -> History:
    """In each round, each kind of worker meets each fault, and stops with a long and with a short grace period."""
    print(f"seed {seed}; the workers' logs are in {directory}")
    random = Random(seed)
    with ExitStack() as stack:
        storm = Storm(directory, random, stack)
        faults = [storm.kill, storm.suspend, storm.suspend_until_locks_expire]
        steps = [partial(fault, kind) for fault, kind in product(faults, KINDS)] + [storm.deploy] * 2
        for number in range(round_count):
            storm.holds_jobs = number % 2 == 0
            for step in random.sample(steps, len(steps)):
                step()
        return storm.finish()


class _Producer(NamedTuple):
    mq: logmq.Client
    tasks: list[logmq.Task]


class Storm:
    """A broker, a producer and the workers, which all end with `stack`."""

    def __init__(self, directory: Path, random: Random, stack: ExitStack) -> None:
        self.holds_jobs = True
        """Whether a fault waits until a job is held in its worker. Otherwise it meets a worker at full speed."""
        self._random = random
        self._job_random = Random(random.random())
        """The number of jobs depends on the timing, and must not change the faults of a seed."""
        self._stack = stack
        self._history = History()
        self._jobs: dict[int, logmq.TaskJob] = {}
        self._backlog: set[int] = set()
        """The jobs that any worker could run, and none has started."""
        self._runs = directory / "runs"
        self._runs.touch()
        self._read_size = 0

        self._broker = stack.enter_context(Broker())
        self._broker.create_topic("tasks.queue.default")
        self._version = 0
        self._producer = self._new_producer()
        self._queue = self._producer.mq.queue("tasks", "tasks.queue.default")
        self._queue.configure(lock_time=_DAY_S, backoff=0, max_attempts=100)
        self._worker_numbers = count()
        self._workers = {kind: self._start(kind) for kind in KINDS}

    def finish(self) -> History:
        """Wait for all results, and stop the workers."""
        for worker in self._workers.values():
            self._work_until_run_by(worker)
        for number, job in self._jobs.items():
            value, run = job.result(TIMEOUT_S)
            self._history.results[number] = value, Run(*run)

        for worker in self._workers.values():
            worker.process.terminate()
            assert worker.wait() == 0, worker.log.read_text()
        info = self._queue.info()
        assert (info.ready, info.delayed, info.waiting, info.running, info.failed) == (0, 0, 0, 0, 0)
        self._read_runs()
        return self._history

    # -- faults ------------------------------------------------------------------------------------------------------

    def kill(self, kind: str) -> None:
        worker = self._workers[kind]
        self._make_busy(worker, "kill")
        worker.process.kill()
        worker.wait()
        self._workers[kind] = self._start(kind)

        for _ in attempts(TIMEOUT_S):  # it may be sent more jobs until the broker has noticed its end
            self._expire_locks(worker)
            if not any(worker.is_known_as(one.name) for one in self._broker.list_workers()):
                break

    def suspend(self, kind: str) -> None:
        """The worker keeps its jobs, so this excuses nothing."""
        with self._suspended(self._workers[kind]):
            self._work_for_a_while()

    def suspend_until_locks_expire(self, kind: str) -> None:
        """The worker then goes on with jobs that are no longer its own."""
        with self._suspended(self._workers[kind]):
            self._expire_locks(self._workers[kind])
            self._work_for_a_while()

    def deploy(self) -> None:
        """Replace the workers one by one. Jobs that need the new version arrive before its first worker."""
        self._version += 1
        producer = self._new_producer()
        for kind in self._random.sample(KINDS, len(KINDS)):
            self._enqueue(producer.mq, producer.tasks[-2:], 10)
            old = self._workers[kind]
            self._make_busy(old, "stop")
            self._workers[kind] = self._start(kind)
            self._stop(old)
        self._producer = producer

    def _stop(self, worker: WorkerProcess) -> None:
        worker.process.terminate()
        if worker.has_short_grace_period:
            self._history.releases_max[worker.name] = worker.slot_count
        elif self.holds_jobs:
            until(worker.has_noticed_signal, TIMEOUT_S, failure=worker.log.read_text)
            worker.gate.unlink()

        assert worker.wait() == 0, worker.log.read_text()
        kept = [job for job in self._queue.list_jobs("running") if worker.is_known_as(job.worker)]
        assert not kept, f"{worker.name} has stopped without releasing {kept}"

    @contextmanager
    def _suspended(self, worker: WorkerProcess) -> Iterator[None]:
        self._make_busy(worker, "suspend")
        pids = {worker.process.pid, *(run.pid for run in self._history.runs if run.worker == worker.name)}
        with ExitStack() as stack:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
                stack.callback(os.kill, pid, signal.SIGCONT)
            yield
        worker.gate.unlink(missing_ok=True)

    def _expire_locks(self, worker: WorkerProcess) -> None:
        """The broker can only let all locks expire, so the other workers finish their jobs first."""
        self._queue.pause()
        for _ in attempts(TIMEOUT_S, failure=lambda: f"jobs do not end: {self._queue.list_jobs('running')}"):
            running = self._queue.list_jobs("running")
            if all(worker.is_known_as(job.worker) for job in running):
                break

        numbers = {job.uuid: number for number, job in self._jobs.items()}
        self._history.lost_attempts |= {(numbers[job.uuid], job.attempts) for job in running}
        if worker.prefetch == "auto":
            self._history.spared_attempts.update((numbers[job.uuid], job.attempts, worker.name) for job in running)
        self._broker.expire_locks()
        self._queue.resume()

    # -- workers and jobs --------------------------------------------------------------------------------------------

    def _start(self, kind: str) -> WorkerProcess:
        name = f"{kind}-{next(self._worker_numbers)}"
        worker = WorkerProcess(name, kind, self._version, self._broker.address, self._runs, self._random)
        self._stack.enter_context(worker.process)
        self._stack.callback(worker.process.kill)
        return worker

    def _make_busy(self, worker: WorkerProcess, fault: str) -> None:
        self._work_for_a_while()
        if self.holds_jobs:
            worker.gate.touch()
        self._work_until_run_by(worker, is_held=self.holds_jobs)
        print(f"{fault} {worker.name} after {len(self._history.runs)} runs")

    def _work_for_a_while(self) -> None:
        run_count = self._random.randint(10, 40)
        self._work_until(lambda runs: len(runs) >= run_count)

    def _work_until_run_by(self, worker: WorkerProcess, *, is_held: bool = False) -> None:
        """After that, the worker has certainly installed its signal handlers."""
        self._work_until(lambda runs: any((run.worker, run.is_held) == (worker.name, is_held) for run in runs))

    def _work_until(self, is_enough: Callable[[list[Run]], bool]) -> None:
        """Keep the queue filled. `is_enough` gets the runs that are new."""
        start = len(self._history.runs)
        for _ in attempts(TIMEOUT_S, failure=lambda: f"jobs do not start: {self._queue.info()}"):
            for worker in self._workers.values():
                assert worker.process.poll() is None, worker.log.read_text()
            self._read_runs()
            if len(self._backlog) < _BACKLOG:
                self._backlog.update(self._enqueue(self._producer.mq, self._producer.tasks, _BACKLOG))
            if is_enough(self._history.runs[start:]):
                return

    def _new_producer(self) -> _Producer:
        mq = self._stack.enter_context(logmq.Client(self._broker.address, timeout=TIMEOUT_S))
        return _Producer(mq, declare_tasks(mq, self._version))

    def _enqueue(self, mq: logmq.Client, tasks: list[logmq.Task], job_count: int) -> range:
        numbers = range(len(self._jobs), len(self._jobs) + job_count)
        calls = []
        for number in numbers:
            task = self._job_random.choice(tasks)
            added = {} if task is tasks[-1] else {"plus": self._job_random.randint(1, 9)}
            calls.append(task.bind(number, **added))
            self._history.expected[number] = number**2 + added.get("plus", 0)
        self._jobs.update(zip(numbers, mq.enqueue_many(calls), strict=True))
        return numbers

    def _read_runs(self) -> None:
        with self._runs.open("rb") as file:
            file.seek(self._read_size)
            lines = file.read().rpartition(b"\n")[0]
        self._read_size += len(lines)

        runs = [Run(*json.loads(line)) for line in lines.splitlines() if line.endswith(b"]")]
        self._history.runs += runs
        self._backlog -= {run.number for run in runs}
