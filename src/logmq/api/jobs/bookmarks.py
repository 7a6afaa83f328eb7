"""Sends the bookmarks of a worker's jobs. Saves that come while a request is under way share the next one."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice
from typing import Protocol

from msgspec import Struct

from logmq.api.jobs.attempt import Attempt
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink
from logmq.api.kafka.job_links import JobLinks
from logmq.api.kafka.retry import Retry, is_in_doubt
from logmq.client.errors import refusal_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.loops import running_task
from logmq.wire.job_messages import JobsRequest, TimeLimit
from logmq.wire.jobs import Ack, JobId

_log = logger("logmq.jobs")

PARALLEL_STEPS_ADVICE = "run parallel steps in an asyncio.TaskGroup or a pool's `with` block, so that they end together"
_SAVES_AT_ONCE = 200
"""The most bookmarks in one request. Together they are smaller than the largest result."""


class StoppedAtBookmark(BaseException):
    """Ends the run of a job whose worker is stopping. Like KeyboardInterrupt, `except Exception` does not catch it."""


class CancelledAtBookmark(StoppedAtBookmark):
    """Ends the run of a resumable job that was cancelled."""


class SaveHost(Protocol):
    """What a save needs of the process in which `work` runs its job. Thread-safe."""

    def has_uncommitted_work(self) -> bool:
        """Whether the calling job may have uncommitted work in its own database. This may wait for a query."""

    async def has_uncommitted_work_async(self) -> bool:
        """Whether the calling job may have uncommitted work, found without blocking the event loop."""

    def restart_time_limit(self, attempt: Attempt) -> None:
        """Let a job's time limit count from now."""


def warn_once(attempt: Attempt, problem: str) -> None:
    """Log a problem with a job's saves, unless this run has had it before."""
    if problem not in attempt.warnings:
        attempt.warnings += (problem,)
        _log.warning("%s %s", attempt, problem)


def is_stop_at_bookmark(error: BaseException | None) -> bool:
    """Whether this is `StoppedAtBookmark`, or a group of nothing else, as from a TaskGroup."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_stop_at_bookmark, error.exceptions))
    return isinstance(error, StoppedAtBookmark)


@contextmanager
def as_saving_task(attempt: Attempt) -> Iterator[None]:
    """Count the current task among the `saving_tasks` during the block, and for good once the run is stopped."""
    task = running_task()
    if task is None:
        yield
        return
    tasks = attempt.saving_tasks = attempt.saving_tasks or set()
    tasks.add(task)
    try:
        yield
    finally:
        if attempt.stop_at_bookmark is None:
            tasks.discard(task)


class _Save(Struct, eq=False):
    ack: Ack
    error: LogMQError | None = None


class BookmarkSender:
    """The saves of one worker. Only `save_directly` is thread-safe."""

    def __init__(self, cluster: ClusterClient, links: JobLinks, group: str) -> None:
        self._cluster = cluster
        self._links = links
        self._group = group
        self._unanswered: dict[_Save, None] = {}
        self._turn = asyncio.Lock()

    def save_directly(self, ack: Ack, *, keeps_locks: bool) -> bool:
        """Try to save on the caller's thread; False if `save` is needed. With `keeps_locks`, idle links stay open."""
        if self._unanswered:
            return False
        twin = self._links.reached.get(self._group)
        return bool(self._links.direct.attempt(twin, partial(self._save_on, ack), keeps_locks=keeps_locks))

    def _save_on(self, ack: Ack, link: DirectLink) -> bool:
        with suppress(LogMQError):
            return self._links.ask_directly(link, self._request_for([ack])).refusals == [None]
        return False

    async def save(self, ack: Ack) -> None:
        """Store a bookmark. Durability: when it returns. Raises: the broker's refusal, TimedOut."""
        id = JobId(ack.partition, ack.offsets[0])
        retry = self._cluster.retry(f"save the bookmark of job {id} of topic {ack.topic}")
        await retry.run(partial(self._try, ack, retry))

    def _request_for(self, acks: list[Ack]) -> JobsRequest:
        """The new time limits cannot wait for a renewal, since a job's next step may freeze the worker."""
        limits = [
            TimeLimit(one.topic, one.partition, one.token, one.offsets[0], one.keep_ms) for one in acks if one.keep_ms
        ]
        return JobsRequest(self._group, acks, None, time_limits=limits)

    async def _try(self, ack: Ack, retry: Retry, timeout_s: float) -> None:
        save = _Save(ack)
        self._unanswered[save] = None
        try:
            async with self._turn:
                while save in self._unanswered:
                    await self._send(list(islice(self._unanswered, _SAVES_AT_ONCE)), timeout_s)
        finally:
            self._unanswered.pop(save, None)
        if save.error is not None:
            retry.in_doubt |= is_in_doubt(save.error)
            raise save.error

    async def _send(self, saves: list[_Save], timeout_s: float) -> None:
        errors: list[LogMQError | None]
        try:
            response = await self._links.ask(self._request_for([save.ack for save in saves]), timeout_s)
            errors = [None if one is None else refusal_of(one.kinds, one.sentence) for one in response.refusals]
        except LogMQError as failure:
            errors = [failure] * len(saves)
        for save, error in zip(saves, errors, strict=True):
            save.error = error
            self._unanswered.pop(save, None)
