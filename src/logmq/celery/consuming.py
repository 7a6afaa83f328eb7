"""Takes the jobs of a channel's durable queues on a thread, so that Celery never waits for the broker.

An outage is not reported to Celery, which would drop its prefetched tasks and could no longer acknowledge the running
ones. Locks outlive a restart of the broker, so the thread just tries again.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import kombu

import logmq
from logmq.api.jobs.attempt import Attempt
from logmq.celery.bindings import Bindings
from logmq.celery.celery_state import waiting_task_count
from logmq.celery.durable import DurableQueues
from logmq.celery.errors import RETRY_PAUSE_S, TASK_OUTAGE_MAX_S, ConnectionFailed
from logmq.celery.expiry import QueueExpiry
from logmq.celery.following import start_thread
from logmq.celery.messages import has_expired, incoming, start_now
from logmq.celery.reporting import RunReporter
from logmq.celery.revocations import Revocations, Verdict
from logmq.celery.time_limits import TIME_LIMITS
from logmq.celery.urgency import UrgentQueues
from logmq.diagnostics.log_relay import logger
from logmq.results.namespace import CHECK_INTERVAL_S, Namespace

_log = logger(__name__)

_DUE = "logmq-job-due"
_READY_MAX = 1000
"""Jobs that are taken ahead of their delivery, whatever the prefetch count."""
_GATHER_S = 0.02
"""For how long a worker that still has tasks to start puts off taking more, so that one request gets several."""
_HEAD_START_S = 0.003
"""For how long at most it takes nothing after it has emptied its queues, while it holds unacknowledged tasks."""
_SUSPECT_S = 30.0
"""For how long at most it takes nothing after a task that may have killed its earlier workers."""


class Taken(NamedTuple):
    """A job, and its message."""

    job: logmq.Job[bytes]
    message: kombu.Message
    verdict: Verdict


class JobTaker:
    """Holds up to the prefetch count of jobs. The client renews their locks until they are acknowledged.

    With `urgent`, that chooses among several topics instead of the broker.
    """

    def __init__(
        self,
        namespace: Namespace,
        options: Mapping[str, Any],
        wake: Callable[[], None],
        urgent: UrgentQueues | None = None,
    ) -> None:
        self._namespace = namespace
        self._urgent = urgent
        self._worker = namespace.log.worker(namespace.name, lock_time=options.get("lock_time"))
        self.reporter = RunReporter(self._worker)
        self._wake = wake
        self._changed = threading.Condition()
        self._topics: list[str] = []
        self._limit = 0
        self._held_count = 0
        self._ready: deque[Taken] = deque()
        self._suspect: Attempt | None = None
        self._failure: Exception | None = None
        self._is_running = self._was_interrupted = self._is_closed = False

    def set_limit(self, count: int) -> None:
        """Set the prefetch count; 0 is no limit."""
        with self._changed:
            self._limit = count
            self._changed.notify()

    def set_topics(self, topics: list[str]) -> None:
        """Take from these topics from now on, and give back the undelivered jobs of others."""
        with self._changed:
            self._topics = topics
            ready, self._ready = self._ready, deque()
            self._add(list(ready))
            self._changed.notify()
            if topics and not self._is_running:
                if self._urgent is not None:
                    self._wake()  # `pop` starts the thread, once the consumer has named all of its queues
                else:
                    self._start()
                return
        self._was_interrupted = True
        with suppress(logmq.ClientClosed):
            self._worker.interrupt()

    def _start(self) -> None:
        self._is_running = True
        start_thread(self._run, "tasks")

    def pop(self) -> Taken | None:
        """The next job to deliver. Raises: ConnectionFailed, if the broker has refused to hand out more."""
        self._limit_silence()  # the last task may have come with a limit of its own
        with self._changed:
            if self._topics and not self._is_running:
                self._start()
            while self._ready:
                if len(self._ready) >= _READY_MAX:
                    self._changed.notify()
                if not self._discard_if_obsolete(taken := self._ready.popleft()):
                    return taken
        if self._failure is not None:
            raise ConnectionFailed(str(self._failure)) from self._failure
        return None

    def take_one(self, topic: str) -> Taken | None:
        """Take a job that is ready now, regardless of the prefetch count."""
        take = partial(self._worker.take, 1, timeout=0, topics=[topic])
        was_interrupted, self._was_interrupted = self._was_interrupted, False
        jobs = take() or (take() if was_interrupted else [])  # an unused interruption ends the next take
        while jobs:
            with self._changed:
                self._held_count += 1
            if not self._discard_if_obsolete(taken := self._taken(jobs[0])):
                return taken
            jobs = take()
        return None

    def _discard_if_obsolete(self, taken: Taken) -> bool:
        job, message, verdict = taken
        ttl_ms = self._namespace.shared(DurableQueues).message_ttls_ms.get(job.topic, math.inf)
        if verdict is Verdict.FORGOTTEN or has_expired(message, _ready_since_ms(job), ttl_ms):
            why = "was revoked" if verdict is Verdict.FORGOTTEN else "has expired"
            _log.info("discarding message %s of topic %s, which %s", job.id, job.topic, why)
            self.done(job)
            return True
        return False

    def done(self, job: logmq.Job[bytes]) -> None:
        """Acknowledge a job in the background."""
        job.done(wait=False)
        self._let_go()

    def done_durably(self, job: logmq.Job[bytes]) -> bool:
        """Acknowledge a job, and wait through any outage. Returns whether the broker has confirmed it."""
        try:
            self._confirm(job)
        except logmq.LogMQError as error:
            _log.warning("a task was not started, because it could not be acknowledged: %s", error)
            return False
        finally:
            self._let_go()
        return True

    def _confirm(self, job: logmq.Job[bytes]) -> None:
        deadline_s = time.monotonic() + TASK_OUTAGE_MAX_S
        while True:
            try:
                return job.done()
            except logmq.TimedOut:
                if self._is_closed or time.monotonic() >= deadline_s:
                    raise
            except logmq.JobFinished:
                if not _was_confirmed(job):  # the confirmation may have arrived between two calls
                    raise
                return None

    def reject(self, job: logmq.Job[bytes], reason: str | BaseException | None, *, requeue: bool) -> None:
        """Have a job delivered again, or fail it."""
        if requeue:
            job.retry(reason=reason or "requeued by Celery", wait=False)
        else:
            job.reject(reason or "rejected by Celery; see the worker's log", wait=False)
        self._let_go()

    def close(self) -> None:
        """Send the last acknowledgements, and give back all other jobs. If that fails, their locks expire."""
        self._is_closed = True
        self.set_topics([])
        with suppress(logmq.LogMQError):
            self._worker.close()
        self.reporter.flush()

    def _let_go(self) -> None:
        with self._changed:
            self._held_count -= 1
            if self._room() == 1 or self._is_running_low() or self._suspect is not None:
                self._changed.notify()

    def _is_running_low(self) -> bool:
        """Whether there is room for at least as many jobs as are waiting to start."""
        return self._room() >= len(self._ready) + waiting_task_count()

    def _room(self) -> int:
        room = _READY_MAX - len(self._ready)
        return min(room, self._limit - self._held_count) if self._limit else room

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: not self._topics or self._room() > 0)
                self._changed.wait_for(lambda: not self._topics or self._is_running_low(), _GATHER_S)
                count, topics = self._room(), self._topics
                if not topics:
                    self._is_running = False
                    return
            if count <= 0:  # the limit has been lowered meanwhile
                continue
            try:
                self._take(count, topics)
            except logmq.TimedOut:  # the client has logged the outage
                time.sleep(RETRY_PAUSE_S)
            except Exception as error:
                self._failure = error
                self._wake()
                return

    def _take(self, count: int, topics: list[str]) -> None:
        self._namespace.shared(Bindings).check_for_loss()
        self._namespace.shared(QueueExpiry).sweep()
        self._limit_silence()
        jobs = self._take_jobs(count, topics)
        try:
            taken = [self._taken(job) for job in jobs]
        except logmq.LogMQError:
            for job in jobs:
                job.release(wait=False)
            raise
        with self._changed:
            self._held_count += len(taken)
            self._add(taken)
        if taken:
            self._wake()
        if jobs and jobs[0]._attempt.is_suspect:
            self._wait_for_outcome(jobs[0]._attempt)
        elif 0 < len(jobs) < count:
            self._give_head_start()

    def _take_jobs(self, count: int, topics: list[str]) -> list[logmq.Job[bytes]]:
        """The most urgent jobs if any are ready, or else the next ones that arrive."""
        if self._urgent is not None and len(topics) > 1 and (choice := self._urgent.choose(topics)) is not None:
            jobs = self._worker.take(min(count, choice.ready), timeout=0, topics=[choice.topic])
            if jobs or topics is not self._topics:  # that take may have used up the interruption
                return jobs
        return self._worker.take(count, timeout=CHECK_INTERVAL_S, topics=topics)

    def _give_head_start(self) -> None:
        """Asking again at once would slow the start of these tasks, and get those of a busy sender one at a time."""
        with self._changed:
            self._changed.wait_for(lambda: not (self._topics and self._held_count), _HEAD_START_S)

    def _limit_silence(self) -> None:
        self._worker._handle.worker.state.limit_silence(TIME_LIMITS.silence_max_s)

    def _wait_for_outcome(self, suspect: Attempt) -> None:
        """Otherwise the tasks that were lost together would run together again, and none would ever finish."""
        with self._changed:
            self._suspect = suspect
            self._changed.wait_for(lambda: not self._topics or suspect.ack is not None, _SUSPECT_S)
            self._suspect = None
        self._worker.flush()

    def _taken(self, job: logmq.Job[bytes]) -> Taken:
        headers = job.headers
        message = incoming(job.value, headers, redelivered=job.attempt > 1)
        if _DUE in headers:
            start_now(message)
        return Taken(job, message, self._namespace.shared(Revocations).verdict(message, job.timestamp_ms or 0))

    def _add(self, taken: list[Taken]) -> None:
        for one in taken:
            if one.job.topic in self._topics:
                self._ready.append(one)
            else:
                self._held_count -= 1
                with suppress(logmq.ClientClosed):
                    one.job.release(wait=False)


def _ready_since_ms(job: logmq.Job[bytes]) -> int | None:
    due = job.headers.get(_DUE) or ""
    return int(due) if due.isdecimal() else job.timestamp_ms


def _was_confirmed(job: logmq.Job[bytes]) -> bool:
    """Without waiting, `done` raises only if an earlier call has succeeded, and not if the broker has refused it."""
    try:
        job.done(wait=False)
    except logmq.JobFinished:
        return True
    return False
