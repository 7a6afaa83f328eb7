"""The brokers, workers and probe of one measurement."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from math import inf
from pathlib import Path

from tests.support.waiting import until

from bench import results
from bench.neighbours.app import App, Notes
from bench.peers.logmq import LogMQServer
from bench.postgresql.servers import addresses, new_database
from bench.rounds import Run
from bench.tasks import work
from bench.tasks.measuring import running

_SLOT_COUNT = 100
_WINDOW_S = 3
_START_PATIENCE_S = 30
"""A healthy job that has not started so long after the probe's end counts as never started."""
_TROUBLE_PATIENCE_S = 300


class NoTrouble(RuntimeError):
    """The trouble has not happened, so the healthy job's waits would mean nothing."""


class Site:
    """`stack` ends all the processes that this starts."""

    def __init__(self, run: Run, stack: ExitStack, flags: Sequence[str], *, on_postgresql: bool) -> None:
        self._run = run
        self._stack = stack
        self._directory: Path = stack.enter_context(run.temporary())
        self._sent_s: dict[int, float] = {}

        if on_postgresql:
            database = stack.enter_context(new_database(run))
            self._flags = [*flags, "--cluster", database.url]
            self.brokers = [self._start_broker(), self._start_broker()]
            until(lambda: database.has_settled(2), pause_s=0.2)
        else:
            self._flags = flags
            self.brokers = [self._start_broker()]

        address = addresses(self.brokers)
        self._environment = {**os.environ, work.ADDRESS_VARIABLE: address, "PYTHONPATH": str(results.ROOT)}
        self.app = App(address, self._directory)
        stack.callback(self.app.mq.close)
        self.app.queue().create()

    def _start_broker(self, port: int | None = None) -> LogMQServer:
        broker = LogMQServer(self._directory, self._flags, port=port)
        self._stack.callback(broker.kill)  # a clean stop would only take time
        return broker

    def restart_brokers(self) -> None:
        """Stop and start one after the other."""
        for index, broker in enumerate(self.brokers):
            broker.stop()
            self.brokers[index] = self._start_broker(broker.address.port)

    def start_worker(self, *flags: str) -> subprocess.Popen[bytes]:
        """Return once the worker has connected, or has ended. It runs the default queue's tasks."""
        command = ["logmq", "worker", "bench.neighbours.app:client", f"--concurrency={_SLOT_COUNT}", "--queue=default"]
        worker = self._start([*command, "--log-level=warning", *flags], "worker.out")

        def has_connected() -> bool:
            return any(str(worker.pid) in one.name for one in self.app.mq.list_workers())

        until(lambda: worker.poll() is not None or has_connected(), pause_s=0.05)
        return worker

    def _start(self, command: Sequence[str], output: str) -> subprocess.Popen[bytes]:
        return self._stack.enter_context(running(command, self._directory / output, self._environment))

    @contextmanager
    def probed(self, *, as_roots: bool = False) -> Iterator[None]:
        """Enqueue healthy jobs during the block and for some seconds after it. Then give them time to start."""
        notes = self.app.notes
        probe = self._start(["bench.neighbours.probe", "root" if as_roots else "job"], "probe.out")
        until(lambda: notes.count("sent") or probe.poll() is not None, pause_s=0.05)
        yield
        time.sleep(max(1, self._run.seconds(_WINDOW_S)))

        # The probe goes on meanwhile, since it may still have to deliver the measured jobs.
        self._sent_s = notes.first_times_s("sent")
        _comes_true(lambda: inf not in self.waits_s(), _START_PATIENCE_S)
        if probe.poll() is not None:
            raise RuntimeError("the probe could not enqueue a job")
        probe.kill()

    def waits_s(self) -> list[float]:
        """The waits of the jobs that `probed` has enqueued."""
        return waits_s(self._sent_s, self.app.notes)


def waits_s(sent_s: dict[int, float], notes: Notes) -> list[float]:
    """The time from each call of `enqueue` to the job's first start, which is infinite if there was none."""
    started_s = notes.first_times_s("started")
    return [started_s.get(customer, inf) - time_s for customer, time_s in sent_s.items()]


def require(has_happened: object, trouble: str) -> None:
    """Raises: NoTrouble."""
    if not has_happened:
        raise NoTrouble(f"expected that {trouble}")


def wait_for(condition: Callable[[], object], trouble: str) -> None:
    """Raises: NoTrouble."""
    require(_comes_true(condition, _TROUBLE_PATIENCE_S), trouble)


def _comes_true(condition: Callable[[], object], timeout_s: float) -> bool:
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.25)
    return True
