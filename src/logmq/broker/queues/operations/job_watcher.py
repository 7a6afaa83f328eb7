"""The jobs that one client waits for, and the reports that it has not been sent yet.

    opened ----> looked up ----> reported, if it has finished or failed
                  ^  |  |
                  |  |  +------> polled, together with other jobs of its queue, until it has ended
                  |  +---------> deferred, while its queue does not exist or has no coordinator
                  +------------- and then looked up again

The lookup of a client's only job waits for its end, which saves the poll and the second lookup.

Lookups and polls go to the queue's coordinator, wherever that is. After any other error the watch is dropped, and the
client learns the reason by asking over HTTP.

A *watch* is one job that the client waits for, and *news* is a report that the client has not taken yet. A watch is
*pending* while it waits for a lookup, and *unpolled* while it waits for the next poll of its queue.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.operations.queues import Queues
from logmq.errors import LogMQError, RetriableError, Unavailable, UnknownGroup, UnknownQueue
from logmq.limits import AWAITED_JOBS_MAX, TRANSIT_SMALL_SIZE, WATCHER_UNSENT_SIZE_MAX
from logmq.runtime.background import Tasks
from logmq.runtime.transit import Share, Transit
from logmq.wire.jobs import JobId, JobReport
from logmq.wire.key_messages import JobNews, NewJobWatch

type _QueueName = tuple[str, str]
"""A group and a topic."""

_TRANSIENT_ERRORS = (UnknownGroup, UnknownQueue, RetriableError, Unavailable)
_NAMES_LENGTH_MAX = 600
"""More than any group and topic have together."""
_NEWS_SIZE = 300
"""The memory for one report, besides its message, result and error."""
_LOOKUPS_MAX = 32
"""The lookup of a job that has ended waits for a commit, which concurrent ones share."""
_POLL_MS = 5_000
_POLL_JOBS_MAX = 200
"""When one job ends, the others of its poll are polled again."""
_PROMPT_POLLS_MAX = 100
_GATHER_S = 0.02
"""How long a poll waits for more jobs once there are that many polls."""
_QUEUE_CHECK_S = 0.1
_QUEUE_CHECKS_PER_S = 100


@dataclass(frozen=True, slots=True, eq=False)
class _Watch:
    """One job that the client waits for, under the id that the client has chosen for the watch."""

    id: int
    queue: _QueueName
    job: JobId


class JobWatcher:
    """The watches of one client, by ids that the client chooses. A watch ends with its report. Not thread-safe."""

    def __init__(self, queues: Queues, drop: Callable[[int], None], has_news: asyncio.Event, transit: Transit) -> None:
        """Make the watcher of one client.

        `drop` is called with the id of each watch that ends without a report. `has_news` is set when `take` has
        reports.
        """
        self._queues = queues
        self._tell_dropped = drop
        self._has_news = has_news
        self._transit = transit
        """The broker's limits on the memory for answers."""
        self._tasks = Tasks()

        self._watches: dict[int, _Watch] = {}
        """All open watches, by their ids."""
        self._to_look_up: OrderedDict[int, _Watch] = OrderedDict()
        """The watches whose jobs have yet to be looked up."""
        self._unpolled: dict[_QueueName, list[_Watch]] = {}
        """The watches that wait for a poll. A queue is listed for as long as a task is about to poll them."""
        self._deferred: dict[_QueueName, dict[int, _Watch]] = {}
        """By queue and id, the watches whose queues do not answer. `_await_queue` runs for each of these queues."""

        self._lookup_count = 0
        """The tasks that are looking up jobs."""
        self._lookups_max = _LOOKUPS_MAX
        """Fewer after a large report, so that they fit into one answer together."""
        self._poll_count = 0
        """The polls that are under way."""

        self._news: list[tuple[_QueueName, JobNews]] = []
        self._news_size = 0
        """The bytes of that news."""
        self._share = Share(transit.answers)
        """Counts those bytes towards the broker's memory for answers."""

    def open(self, new: NewJobWatch) -> None:
        """Begin to watch a job, so that `take` returns the job's report once it has ended.

        The new watch replaces any watch with the same id. It is dropped at once if the broker already has
        `AWAITED_JOBS_MAX` watches, or the names are too long to be those of a queue.
        """
        self.close(new.id)
        if self._queues.awaited_count >= AWAITED_JOBS_MAX or len(new.group) + len(new.topic) > _NAMES_LENGTH_MAX:
            self._tell_dropped(new.id)
            return
        watch = _Watch(new.id, (new.group, new.topic), JobId(new.partition, new.offset))
        self._queues.awaited_count += 1
        self._watches[new.id] = self._to_look_up[new.id] = watch
        self._start_lookups()

    def close(self, id: int) -> None:
        """End a watch, if there is one with this id."""
        watch = self._watches.pop(id, None)
        if watch is not None:
            self._queues.awaited_count -= 1
            self._to_look_up.pop(id, None)
            self._deferred.get(watch.queue, {}).pop(id, None)

    def close_all(self) -> None:
        """End all watches."""
        self._queues.awaited_count -= len(self._watches)
        for collection in (self._watches, self._to_look_up, self._news):
            collection.clear()
        self._tasks.cancel_nowait()
        self._share.release()

    def take(self, may_read: Callable[[str, str], bool]) -> list[JobNews]:
        """Return and forget the reports of the jobs that have ended since the last call.

        `may_read` takes a group and a topic. If it returns False, the watch is dropped instead of being reported.
        """
        allowed = []
        for queue, news in self._news:
            if may_read(*queue):
                allowed.append(news)
            else:
                self._tell_dropped(news.id)
        self._news = []
        self._news_size = 0
        self._share.release()
        self._start_lookups()  # they may have stopped for lack of room for their reports
        return allowed

    def _is_open(self, watch: _Watch) -> bool:
        """Whether this watch is still in use, and has been neither closed nor replaced."""
        return self._watches.get(watch.id) is watch

    def _fail(self, watches: Iterable[_Watch], error: LogMQError) -> None:
        """Handle an error of a lookup or a poll: defer these watches if the error may pass, and otherwise drop them."""
        for watch in filter(self._is_open, watches):
            if isinstance(error, _TRANSIENT_ERRORS):
                self._defer(watch)
            else:
                self.close(watch.id)
                self._tell_dropped(watch.id)

    # -- looking up --------------------------------------------------------------------------------------------------

    def _look_up_soon(self, watches: Iterable[_Watch]) -> None:
        """Have the jobs of these watches looked up before those of new watches, which are less likely to have ended."""
        for watch in filter(self._is_open, watches):
            self._to_look_up[watch.id] = watch
            self._to_look_up.move_to_end(watch.id, last=False)
        self._start_lookups()

    def _start_lookups(self) -> None:
        """Start tasks that look up the jobs of pending watches, up to the limit on concurrent lookups."""
        for _ in range(min(len(self._to_look_up), self._lookups_max - self._lookup_count)):
            self._lookup_count += 1
            self._tasks.start(self._look_up_pending())

    async def _look_up_pending(self) -> None:
        """Look up the jobs of pending watches one after another, while there is room for their reports."""
        try:
            while self._to_look_up and self._lookup_count <= self._lookups_max and self._has_room():
                _, watch = self._to_look_up.popitem(last=False)
                await self._look_up(watch)
                if self._to_look_up:
                    await asyncio.sleep(0)
        finally:
            self._lookup_count -= 1

    def _has_room(self) -> bool:
        """Whether the reports that the client has yet to take leave room for another."""
        return self._news_size < min(WATCHER_UNSENT_SIZE_MAX, self._transit.answer_size_max)

    async def _look_up(self, watch: _Watch) -> None:
        """Look up a watch's job, and report it if it has ended. Otherwise leave the watch to the poll of its queue.

        The lookup for a connection's only watch is a long poll itself.
        """
        if watch.queue in self._deferred:  # the queue is known not to answer
            self._defer(watch)
            return
        is_alone = len(self._watches) == 1 and self._lookup_count == 1
        try:
            job = await self._queues.job(*watch.queue, watch.job, _POLL_MS if is_alone else 0)
        except LogMQError as error:
            self._fail([watch], error)
            return
        if not job.has_ended:
            self._poll_soon(watch.queue, [watch])
        elif self._is_open(watch):
            self._report(watch, job)

    def _report(self, watch: _Watch, job: JobReport) -> None:
        """Close the watch of a job that has ended, and keep the job's report for the client to take."""
        size = _NEWS_SIZE + len(job.result or b"") + len(job.error)
        if job.record is not None:
            size += size_of(job.record)
        # Allow only as many concurrent lookups as reports of this size fit into one answer.
        fitting_count = self._transit.answer_size_max // size
        self._lookups_max = min(_LOOKUPS_MAX, max(2, fitting_count))  # at least two, since one may be a long poll
        if size > TRANSIT_SMALL_SIZE and not self._has_room():  # a small report is always kept
            self._to_look_up[watch.id] = watch  # it is looked up again once the client has taken the others
            return

        self.close(watch.id)
        self._news.append((watch.queue, JobNews(watch.id, job)))
        self._news_size += size
        self._share.hold_for_client(self._news_size)
        self._has_news.set()

    # -- polling -----------------------------------------------------------------------------------------------------

    def _poll_soon(self, queue: _QueueName, watches: Iterable[_Watch]) -> None:
        """Add watches whose jobs have not ended to the next poll of their queue, and start that poll if necessary."""
        still_open = list(filter(self._is_open, watches))
        if still_open:
            if queue not in self._unpolled:
                self._unpolled[queue] = []
                self._tasks.start(self._poll(queue))
            self._unpolled[queue] += still_open

    async def _poll(self, queue: _QueueName) -> None:
        """Wait up to `_POLL_MS` until any of a queue's watched jobs ends, for at most `_POLL_JOBS_MAX` watches.

        The jobs that have ended are then looked up for their reports, and the others are polled again.
        """
        unpolled = self._unpolled[queue]
        # With many polls under way, wait a moment so that more watches share this poll.
        if self._poll_count >= _PROMPT_POLLS_MAX and len(unpolled) < _POLL_JOBS_MAX:
            await asyncio.sleep(_GATHER_S)
        watches = unpolled[:_POLL_JOBS_MAX]
        del unpolled[:_POLL_JOBS_MAX]
        if unpolled:  # the remaining watches get a poll of their own
            self._tasks.start(self._poll(queue))
        else:
            del self._unpolled[queue]

        jobs = list({watch.job for watch in watches})
        self._poll_count += 1
        try:
            ended = set(await self._queues.ended_jobs(*queue, jobs, _POLL_MS))
        except LogMQError as error:
            self._fail(watches, error)
        else:
            self._look_up_soon([watch for watch in watches if watch.job in ended])
            self._poll_soon(queue, [watch for watch in watches if watch.job not in ended])
        finally:
            self._poll_count -= 1

    # -- a queue that is not there -----------------------------------------------------------------------------------

    def _defer(self, watch: _Watch) -> None:
        """Set a watch aside until its queue exists and has a coordinator."""
        if watch.queue not in self._deferred:
            self._deferred[watch.queue] = {}
            self._tasks.start(self._await_queue(watch.queue))
        self._deferred[watch.queue][watch.id] = watch

    async def _await_queue(self, queue: _QueueName) -> None:
        """Check a missing or unavailable queue repeatedly until it answers, and then look up its deferred watches."""
        while self._deferred[queue]:
            # The pause grows with the number of missing queues, which limits the checks of all of them together.
            await asyncio.sleep(max(_QUEUE_CHECK_S, len(self._deferred) / _QUEUE_CHECKS_PER_S))
            try:
                # A poll for no jobs and without a wait only tells whether the queue answers.
                await self._queues.ended_jobs(*queue, [], 0)
            except LogMQError as error:
                if isinstance(error, _TRANSIENT_ERRORS):
                    continue
            # After a lasting error, the lookups get that error too, and drop their watches.
            break
        self._look_up_soon(self._deferred.pop(queue).values())
