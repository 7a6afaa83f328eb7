"""Where commits run: usually on a dedicated thread, small ones on the event loop.

Handing a commit to a thread and its results back costs two switches, more than a sync of a good disk. So a commit runs
on the loop if the thread is idle, the commit is small, and recent commits were quick: a stalling disk must not stall
every client. While the thread is busy everything goes to it, which keeps the order; and while it waits for the disk,
the loop receives what will be the next commit.

A commit on the loop receives nothing meanwhile. So if several clients are appending, the loop first reads the
requests that have already arrived, and those share the commit. The loop never waits for a request.

A disk that has stalled once is likely to stall again, however quick it is in between. So after a stall, all commits go
to the thread for a minute.

A large commit is synced by a work thread while the commit thread writes the next one to the logs: both take about as
long, and would otherwise wait for each other.

Everything else that changes logs is a job on the commit thread, between two commits.
"""

import asyncio
import queue
import threading
from collections.abc import Callable
from math import inf
from typing import Any, Protocol

from msgspec import Struct

from logmq.config import SyncMode
from logmq.diagnostics.callbacks import call_each
from logmq.errors import LogMQError, Unavailable
from logmq.limits import COMMIT_SIZE_MAX, KIB, LOOP_COMMIT_CALLS_MAX, LOOP_COMMIT_SIZE_MAX
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.calls import PendingCall
from logmq.storage.local.commit import Commits
from logmq.storage.local.files import SyncFailed
from logmq.storage.waiters import set_outcome

QUICK_COMMIT_S = 0.001
"""If commits take longer than this on average, they go to the thread."""
STALL_S = 0.25
"""A commit that takes this long is a stall. Neither a large commit nor a busy machine usually explains so much."""
AFTER_STALL_S = 60.0
"""For how long after a stall no commit runs on the loop. So stalls stop the loop at most once in this time."""
GATHERING_COMMIT_COUNT = 8
"""After a commit of several calls, so many commits first gather requests. A lone client is spared that."""
GATHERING_TURNS_MAX = 3
"""The further turns of the loop that a commit may wait, as long as each brings more calls."""
OVERLAPPING_SIZE_MIN = 512 * KIB
"""From this size on, a commit's sync takes long enough to be worth another thread."""
_WEIGHT = 0.1
"""Weight of the last commit in the average: after one of 100 ms it takes some 20 quick ones to return to the loop."""


class CommitThreadJob(Struct):
    """Work for the commit thread between two commits."""

    function: Callable[[], Any]
    future: asyncio.Future[Any]


type Item = PendingCall | CommitThreadJob


class CommitListener(Protocol):
    """What the committer reports to, always on the loop."""

    def committed(self, calls: list[PendingCall]) -> None:
        """Answer the callers of a commit, whose calls now have their results.

        Unless there is a sync interval, readers already see what the calls have written.
        """
        ...

    def synced(self) -> None:
        """Note that everything written is now durable and visible. This is called only with a sync interval."""
        ...

    def failed(self, error: BaseException, items: list[Item]) -> None:
        """Note that nothing can be committed any more. `items` have an unknown outcome, or were not carried out."""
        ...


class Committer:
    """Accepts calls and jobs on the loop and carries them out in order."""

    def __init__(self, commits: Commits, sync: SyncMode, owner: CommitListener) -> None:
        self._commits = commits
        self._sync = sync
        self._owner = owner
        self._loop = asyncio.get_running_loop()
        self._waiting: list[Item] = []
        self._joining: list[Callable[[], None]] = []
        """The callbacks to call before the next commit, so that what they append shares it."""
        self._gathering_count = 0
        """How many more commits first gather the requests that have arrived."""
        self._given_count = 0
        """Items that the thread was given and has not finished. Counted on the loop."""
        self._syncing: list[PendingCall] = []
        """The calls that a work thread is syncing."""
        self._average_s = 0.0
        """How long commits take, on the loop or the thread."""
        self._stalled_at = -inf
        """When the last stall ended, on the monotonic clock."""
        self._ended = False
        self._queue: queue.SimpleQueue[list[Item] | None] = queue.SimpleQueue()  # gevent may replace it after import
        self._thread = threading.Thread(target=self._run, name="logmq-commit", daemon=True)
        self._thread.start()

    def submit(self, item: Item, *, at_once: bool = False) -> None:
        """Queue a call for the next commit, or a job for the commit thread.

        The items from one turn of the event loop are carried out together. With `at_once`, the waiting items are handed
        over now.
        """
        self._waiting.append(item)
        if at_once:
            self._hand_over()
        elif len(self._waiting) == 1:
            self._loop.call_soon(self._gather if self._gathering_count else self._hand_over)

    def before_next_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` once before the next commit, so that what it appends shares that commit."""
        self._joining.append(callback)

    async def job[T](self, function: Callable[[], T]) -> T:
        """Run `function` on the commit thread, between commits. Raises: what it raises."""
        future: asyncio.Future[T] = self._loop.create_future()
        self.submit(CommitThreadJob(function, future))
        return await future

    async def close(self) -> None:
        """End the thread once everything submitted has been carried out."""
        self._hand_over()
        self._queue.put(None)
        await self._loop.run_in_executor(None, self._thread.join)

    # -- on the loop -------------------------------------------------------------------------------------------------

    def _gather(self, turn_count: int = 0, known_count: int = 0) -> None:
        """Put the commit off for another turn of the loop, so that requests that have arrived can share it.

        The items are handed over once a turn has brought no more than the `known_count` that were waiting before, or
        after `GATHERING_TURNS_MAX` turns.
        """
        if len(self._waiting) > known_count and turn_count < GATHERING_TURNS_MAX:
            self._loop.call_soon(self._gather, turn_count + 1, len(self._waiting))
        else:
            self._hand_over()

    def _hand_over(self) -> None:
        """Carry out the waiting items on the loop, or give them to the thread."""
        has_several = len(self._waiting) > 1  # those that join below come from the broker itself
        while self._joining and self._waiting:
            call_each([self._joining.pop()])
        items = self._waiting
        self._waiting = []
        if not items:
            return
        if self._ended:
            self._owner.failed(Unavailable("the broker no longer accepts messages"), items)
        elif self._may_commit_here(items):
            self._gathering_count = GATHERING_COMMIT_COUNT if has_several else max(0, self._gathering_count - 1)
            self._commit_here(items)  # type: ignore[arg-type]
        else:
            self._gathering_count = 0  # the thread gathers by itself, while it waits for the disk
            self._given_count += len(items)
            self._queue.put(items)

    def _may_commit_here(self, items: list[Item]) -> bool:
        """Whether the event loop may commit these items itself: they are few and small, and the disk has been quick.

        The commit thread must be idle, and atomic calls and jobs always go to that thread.
        """
        if self._given_count or len(items) > LOOP_COMMIT_CALLS_MAX or self._sync.interval_ms is not None:
            return False
        part_count = size = 0
        for item in items:
            if type(item) is not PendingCall or item.atomic:
                return False
            part_count += len(item.appends)
            size += item.size
        if size > LOOP_COMMIT_SIZE_MAX or not self._is_disk_quick():
            return False
        # With space in the journal's file, a commit takes one write for each log, and one sync.
        return self._commits.journal.has_space(part_count, size)

    def _is_disk_quick(self) -> bool:
        """Whether recent commits were quick on average, and the last stall is long past."""
        return self._average_s < QUICK_COMMIT_S and SYSTEM_CLOCK.monotonic() - self._stalled_at >= AFTER_STALL_S

    def _commit_here(self, calls: list[PendingCall]) -> None:
        """Carry out a commit on the loop, and answer its callers."""
        try:
            self._commit(calls)
        except BaseException as error:
            self._end(error, list(calls))
        else:
            self._owner.committed(calls)

    def _calls_done(self, calls: list[PendingCall]) -> None:
        """On the event loop, pass the calls that the commit thread has finished on to the store, which answers them."""
        self._given_count -= len(calls)
        self._owner.committed(calls)

    def _job_done(self, job: CommitThreadJob, result: object, error: Exception | None) -> None:
        """On the event loop, pass the result or the error of a job on the commit thread to the job's caller."""
        self._given_count -= 1
        set_outcome(job.future, result, error)

    def _end(self, error: BaseException, items: list[Item]) -> None:
        """Stop committing after a final error, and report `items` and all items that still wait as failed."""
        # Nothing else takes from the queue now: the thread has ended, or it was idle.
        self._ended = True
        while not self._queue.empty():
            items += self._queue.get() or []
        waiting = self._waiting
        self._waiting = []
        self._owner.failed(error, items + waiting)

    # -- on the thread -----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        """The commit thread's loop: carry out the queued items, and sync when the sync interval has passed.

        The loop ends when the committer is closed, or after a final error, which it passes to the event loop.
        """
        interval_s = None if self._sync.interval_ms is None else self._sync.interval_ms / 1000
        sync_due: float | None = None  # only with a sync interval: when the next sync is due
        items: list[Item] | None = []
        try:
            while (items := self._take(sync_due)) is not None:
                if items:
                    self._carry_out(items)
                else:
                    self._commits.wait_for_sync()
                if interval_s is not None:
                    sync_due = self._sync_in_time(interval_s, sync_due)
            self._commits.wait_for_sync()
        except BaseException as error:
            self._loop.call_soon_threadsafe(self._end, error, [*self._syncing, *(items or [])])

    def _take(self, due: float | None) -> list[Item] | None:
        """Wait for items on the commit thread, until the time `due` at most, and return all that are queued.

        Returns an empty list if `due` came first or a background sync has failed, and None if the thread has to end.
        """
        try:
            items = self._queue.get(timeout=None if due is None else max(0.0, due - SYSTEM_CLOCK.monotonic()))
        except queue.Empty:
            return []
        while items is not None and not self._queue.empty():
            more = self._queue.get()
            if more is None:
                self._queue.put(None)
                break
            items += more
        return items

    def _carry_out(self, items: list[Item]) -> None:
        """On the commit thread, carry out items in order, and combine consecutive calls into one commit.

        An atomic call has a commit of its own, a job runs between two commits, and a commit ends at `COMMIT_SIZE_MAX`.
        """
        calls: list[PendingCall] = []
        size = 0
        for item in items:
            alone = isinstance(item, CommitThreadJob) or item.atomic
            if calls and (alone or size >= COMMIT_SIZE_MAX):
                self._commit_and_notify(calls, size)
                calls = []
                size = 0
            if isinstance(item, CommitThreadJob):
                self._commits.wait_for_sync()
                self._do(item)
            else:
                calls.append(item)
                size += item.size
                if alone:
                    self._commit_and_notify(calls, size)
                    calls = []
                    size = 0
        if calls:
            self._commit_and_notify(calls, size)

    def _commit_and_notify(self, calls: list[PendingCall], size: int) -> None:
        """Carry out a commit of `size` bytes on the thread, and let the loop answer its callers."""
        if size >= OVERLAPPING_SIZE_MIN and self._sync.name == "always":
            self._commit_overlapping(calls)
        else:
            self._commit(calls)
            self._loop.call_soon_threadsafe(self._calls_done, calls)

    def _commit_overlapping(self, calls: list[PendingCall]) -> None:
        """Write a large commit and leave its sync to a work thread, so that the next commit can overlap with it."""
        began = SYSTEM_CLOCK.monotonic()

        def synced(error: BaseException | None) -> None:
            """Let the event loop answer the callers, or wake the commit thread if the sync has failed."""
            if error is None:
                self._observe(began)
                self._loop.call_soon_threadsafe(self._calls_done, calls)
                self._syncing = []  # only now: at every moment these calls are either here or answered
            else:
                self._queue.put([])  # wakes the commit thread, which meets the error in `wait_for_sync`

        self._commits.write(calls)
        self._syncing = calls
        self._commits.begin_sync(synced)

    def _commit(self, calls: list[PendingCall]) -> None:
        """Write a commit, sync or publish it as the sync mode demands, and note how long that took."""
        began = SYSTEM_CLOCK.monotonic()
        self._commits.write(calls)
        if self._sync.name == "always":
            self._commits.sync()
        elif self._sync.name == "never":
            self._commits.publish()
        self._observe(began)

    def _observe(self, began: float) -> None:
        """Count a commit that has just ended. Its duration decides where the next commits run."""
        now = SYSTEM_CLOCK.monotonic()
        took_s = now - began
        self._average_s += _WEIGHT * (took_s - self._average_s)
        if took_s >= STALL_S:
            self._stalled_at = now
        self._commits.metrics.commit_seconds.observe(took_s)

    def _sync_in_time(self, interval_s: float, due: float | None) -> float | None:
        """With a sync interval, sync if the time `due` has come.

        Returns the time of the next sync, or None if nothing is left to sync.
        """
        if not self._commits.unsynced:
            return None
        now = SYSTEM_CLOCK.monotonic()
        if due is None:
            return now + interval_s
        if now < due:
            return due
        self._commits.sync()
        self._loop.call_soon_threadsafe(self._owner.synced)
        return None

    def _do(self, job: CommitThreadJob) -> None:
        """Run a job on the commit thread, and send its result or error to the event loop. Raises: SyncFailed."""
        try:
            result = job.function()
        except SyncFailed:
            raise
        except Exception as error:
            self._loop.call_soon_threadsafe(self._job_done, job, None, error)
        else:
            if self._sync.interval_ms is not None:  # it may have synced what was written before it
                self._loop.call_soon_threadsafe(self._owner.synced)
            self._loop.call_soon_threadsafe(self._job_done, job, result, None)


def fail(item: Item, error: LogMQError) -> None:
    """Give an item's caller this error, if the item has no result yet."""
    if isinstance(item, CommitThreadJob):
        set_outcome(item.future, None, error)
    elif not item.done():
        item.complete([error] * len(item.appends))
