"""Tells the broker how tasks have run, for their records and counts. Acknowledgements say nothing about that.

Runs are sent in batches, on a thread that exists only while there are any. No task waits for this, and a run that
cannot be reported leaves its job `acknowledged`.
"""

import threading
import time
from collections import deque
from collections.abc import Callable

import logmq
from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.kafka.retry import is_in_doubt, is_transient
from logmq.celery.following import start_thread
from logmq.diagnostics.log_relay import logger
from logmq.limits import RUNS_REPORTED_MAX, RUNS_UNREPORTED_MAX
from logmq.wire.jobs import JobReceipt, Outcome, Run, RunOutcome, RunReport

_log = logger(__name__)

type Report = Callable[[RunOutcome, str, float], None]
"""Takes the outcome of a task that has just ended, its error, and for how many seconds it has run."""

_INTERVAL_S = 0.5


class RunReporter:
    """Reports the runs of the jobs that one worker has taken. Thread-safe."""

    def __init__(self, worker: logmq.Worker) -> None:
        self._handle = worker._handle
        self._ended: deque[tuple[Attempt, Run]] = deque(maxlen=RUNS_UNREPORTED_MAX)
        """With `acks_late`, the acknowledgements of these may still be under way."""
        self._acknowledged: deque[Run] = deque(maxlen=RUNS_UNREPORTED_MAX)
        self._has_thread = False
        self._lock = threading.Lock()
        """Guards `_ended` and `_has_thread`."""
        self._flushing = threading.Lock()

    def add(self, attempt: Attempt, outcome: RunOutcome, error: str, running_s: float) -> None:
        """Note how a task has ended, for a background thread to report. This does not wait for the broker."""
        now_ms = _now_ms()
        receipt = JobReceipt(attempt.partition, attempt.record.offset, attempt.token)
        run = Run(
            attempt.topic, receipt, attempt.number, outcome, max(0, now_ms - round(running_s * 1000)), now_ms, error
        )
        with self._lock:
            self._ended.append((attempt, run))
            if not self._has_thread:
                start_thread(self._run, "reports")
                self._has_thread = True

    def flush(self) -> None:
        """Make one attempt to report the runs whose acknowledgements are confirmed."""
        with self._flushing:
            self._collect_acknowledged()
            while self._acknowledged:
                count = min(len(self._acknowledged), RUNS_REPORTED_MAX)
                if not self._send([self._acknowledged.popleft() for _ in range(count)]):
                    return

    def _run(self) -> None:
        while True:
            time.sleep(_INTERVAL_S)
            self.flush()
            with self._lock:
                if not (self._ended or self._acknowledged):
                    self._has_thread = False
                    return

    def _collect_acknowledged(self) -> None:
        """A job that was rejected has its record already, and one whose lock was lost belongs to another worker."""
        with self._lock:
            for _ in range(len(self._ended)):
                attempt, run = self._ended.popleft()
                if attempt.ack is None or attempt.state is not CONCLUDED:
                    self._ended.append((attempt, run))
                elif attempt.ack.outcome is Outcome.DONE and attempt.error is None:
                    self._acknowledged.append(run)

    def _send(self, runs: list[Run]) -> bool:
        """Returns whether it has succeeded. Runs that may have arrived are not kept, as they would count twice."""
        worker = self._handle.worker
        try:
            report = RunReport(worker.plan.name, _now_ms(), runs, worker.plan.profile.release)
            self._handle.runner.call(worker.report(report))
        except logmq.LogMQError as error:
            if is_transient(error) and not is_in_doubt(error):
                self._acknowledged.extendleft(reversed(runs))
            else:
                _log.warning("cannot report how %d tasks have run, so they may stay acknowledged: %s", len(runs), error)
            return False
        return True


def _now_ms() -> int:
    return round(time.monotonic() * 1000)
