"""Follows the key under which a job publishes its output, and ends when that job has.

One watch waits for the key and another for the job, so an idle follower makes no requests. The last page is read after
the end is known, so it has all that the job has sent.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import ReadPlan, RecordFeed
from logmq.api.reading.followed_key import FollowedKeyFeed
from logmq.api.reading.key_watches import KeyWatches
from logmq.errors import Conflict, UnknownJob
from logmq.runtime.background import Tasks
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import KeyRecordsQuery
from logmq.wire.job_state import TaskState


class Sighting(NamedTuple):
    """The job that does the work of a call, as it was at one moment. For a duplicate, that is its original."""

    uuid: str
    state: TaskState
    wait_for_next: Callable[[], Awaitable[Sighting]] | None = None
    """Waits until it has ended, or has turned out to be a duplicate. None if it has ended."""
    unknown: UnknownJob | None = None
    """Set if the broker has no such job. Only its output can then show that it has existed."""
    look_again: Callable[[], Awaitable[Sighting]] | None = None
    """Set if the broker has reported its end, which a restore can undo."""


class JobOutputFeed(FollowedKeyFeed):
    """The messages whose key is a job's uuid."""

    def __init__(
        self,
        cluster: ClusterClient,
        plan: ReadPlan,
        opening: Tasks,
        open_feeds: set[RecordFeed],
        watches: KeyWatches,
        find_job: Callable[[], Awaitable[Sighting]],
        after: LastIs | None,
    ) -> None:
        self.job_state: TaskState | None = None
        """How the job has ended, once all its messages have been passed on."""
        self._find_job = find_job
        self._has_last_page = False
        super().__init__(cluster, plan, opening, open_feeds, watches, b"", after)

    async def _open(self) -> None:
        self._job = await self._find_job()
        self._key = self._job.uuid.encode()
        await self._cluster.retry(f"follow a job in {self.plan.topic}").run(self._read_first_page)

    async def _read_first_page(self, timeout_s: float) -> None:
        query = self._query
        if self._job.unknown is not None:
            self._start_over()
            await self._read_page(timeout_s)
            if not self._page:
                raise self._job.unknown
            self._query = query
        await self._read_page(timeout_s)

    def _start_over(self) -> None:
        self._query = KeyRecordsQuery(position="earliest")

    async def _read_page(self, timeout_s: float) -> None:
        if self._has_begun:
            await self._confirm_end()
        has_job_ended = self._job.wait_for_next is None and not self._has_other_key()
        try:
            await super()._read_page(timeout_s)
        except Conflict:  # a restore has lost output, which the job sends again
            self._start_over()
            await super()._read_page(timeout_s)
        self._has_last_page = has_job_ended and (self._is_at_end or not self._has_topic)

    async def _confirm_end(self) -> None:
        """Watch the job again if a restore has undone its end while the reader was behind. Raises: UnknownJob."""
        if self._job.look_again is None:
            return
        job = await self._job.look_again()
        if job.wait_for_next is not None:
            self._job = job
            self._start(self._watch_job())

    async def _watch(self) -> None:
        self._start(self._watch_job())
        await super()._watch()
        while self._has_other_key():
            self._key = self._job.uuid.encode()
            self._start_over()
            await self._cluster.retry(f"follow a job in {self.plan.topic}").run(self._read_page)
            await super()._watch()

        self.job_state = self._job.state
        self._changes.notify()

    async def _watch_job(self) -> None:
        while self._job.wait_for_next is not None:
            self._job = await self._job.wait_for_next()
            self._key_watch.demand_read()

    def _has_other_key(self) -> bool:
        return self._job.uuid.encode() != self._key

    def _is_done_with_key(self) -> bool:
        return self._has_last_page or self._has_other_key()

    def _wait_s(self, began_s: float) -> float:
        return super()._wait_s(began_s) if self.job_state is None else 0
