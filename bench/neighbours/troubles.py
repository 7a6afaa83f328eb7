"""Each function causes one trouble at a given size, probes beside it, and raises `NoTrouble` unless it has happened."""

import subprocess
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from itertools import batched, pairwise, repeat

import logmq
from bench.neighbours.app import HANDLER_GROUP, HOUR_S, MEMBER_COUNT, PLACE_COUNT, SHARE
from bench.neighbours.site import Site, require, wait_for

_BATCH_SIZE = 50_000
"""Bounds the memory of the producer."""
_LOST_WORKER_COUNT = 10
"""After so many, an event is tried only once an hour."""
_LOCK_TIME_S = 1
"""With the default, it would take the broker 30 seconds to notice each lost worker."""
_PATIENCE_S = 60
_WAKE_UP_COUNT = 3
_BOOKMARK_JOB_COUNT = 20


def none(site: Site, size: int) -> None:
    site.start_worker()
    with site.probed():
        pass


def hanging_deliveries(site: Site, size: int, *, snoozes: bool) -> None:
    """The probe begins once the deliveries have come back from their lost worker, and have timed out."""
    app = site.app
    app.queue().configure(lock_time=2 * _LOCK_TIME_S)
    worker = site.start_worker()
    app.mq.enqueue_many(app.deliver.bind(number, snoozes) for number in range(size))
    wait_for(lambda: app.notes.count("hung") == size, "all deliveries hang")
    worker.kill()

    site.start_worker()
    wait_for(lambda: len(app.notes.first_times_s("timed out")) == size, "all deliveries have come back")
    before = app.notes.count("timed out")
    with site.probed():
        wait_for(lambda: app.notes.count("timed out") >= before + size, "the deliveries have run again")


def killing_event(site: Site, size: int) -> None:
    """The probe begins once the event has killed ten workers. If it kills the next one too, no healthy job starts."""
    app = site.app
    app.events.send_many(range(size), key="large")
    queue = app.mq.queue(HANDLER_GROUP, app.events)
    queue.configure(key_order=True, lock_time=_LOCK_TIME_S, backoff=0.1, max_backoff=0.1)

    for lost_count in range(1, _LOST_WORKER_COUNT + 1):
        worker = site.start_worker(f"--group={HANDLER_GROUP}")
        with suppress(subprocess.TimeoutExpired):
            worker.wait(_PATIENCE_S)
        require(app.notes.count("killed") == lost_count, f"the event has killed {lost_count} workers")

    site.start_worker(f"--group={HANDLER_GROUP}")
    with site.probed():
        time.sleep(_LOCK_TIME_S)  # until then, the last dead worker holds the event


def backlog(site: Site, size: int, *, as_roots: bool) -> None:
    """The healthy job has the same limit, and is a root if the backlog's jobs are."""
    export = site.app.export.using(tree=as_roots)
    site.start_worker()
    with site.probed(as_roots=as_roots):
        _enqueue(site, repeat(export.bind("large"), size))
    require(_unstarted_count(site.app.queue()) > size / 2, "most of the backlog is left")


def unread_roots(site: Site, size: int) -> None:
    """The roots are in a queue that has no worker."""
    queue = site.app.queue("unserved")
    queue.create()
    root = site.app.empty.using(queue="unserved", tree=True)
    site.start_worker()
    with site.probed(as_roots=True):
        _enqueue(site, repeat(root.bind(), size))
    require(_unstarted_count(queue) == size, "all roots wait")


def ended_trees(site: Site, size: int) -> None:
    """Once the trees have ended, other jobs save bookmarks until the broker has written a snapshot."""
    app = site.app
    worker = site.start_worker("--prefetch=auto")
    roots = app.mq.enqueue_many(repeat(app.fan_out.using(tree=True).bind(), size))
    wait_for(lambda: _unfinished_count(app.queue()) == 0, "all trees have ended")
    for root in (roots[0], roots[-1]):
        require(app.mq.tree(root).wait(_PATIENCE_S).done == MEMBER_COUNT, "a tree has run all its members")
    worker.terminate()
    worker.wait()

    def state_start() -> int:
        """It moves when a snapshot has replaced the older rows."""
        return sum(one.start_offset for one in app.mq.describe_topic("__share_group_state").partitions)

    def save_bookmarks() -> bool:
        for job in app.mq.enqueue_many(repeat(app.save_bookmarks.bind(20), _BOOKMARK_JOB_COUNT)):
            job.result(_PATIENCE_S)
        return state_start() > before

    site.start_worker()
    with site.probed():
        before = state_start()
        wait_for(save_bookmarks, "the broker has written a snapshot")


def waiting_keys(site: Site, size: int) -> None:
    """Each key has one place. A job that has snoozed holds that place, and a second job waits for it."""
    app = site.app
    postpone = app.postpone.using(limit=replace(SHARE, max_in_progress=1))
    site.start_worker()
    _enqueue(site, (postpone.bind(f"customer {number // 2}") for number in range(2 * size)))
    wait_for(lambda: app.queue().info().delayed == size, "a job of each key has snoozed")

    paused = app.queue("paused")
    paused.create()
    paused.pause()
    app.export.using(queue="paused", limit=replace(SHARE, name="other")).enqueue("large")
    with site.probed():
        pass
    require(app.queue().info().waiting >= size, "a job of each key waits")
    require(_unstarted_count(paused) == 1, "the paused queue has its job")


def chain_of_trees(site: Site, size: int) -> None:
    """A member of each tree runs after the tree before it. The healthy job's wait includes the restart."""
    app = site.app
    site.start_worker()
    roots = app.mq.enqueue_many(repeat(app.empty.using(tree=True, delay=HOUR_S).bind(), size))
    _enqueue(site, (app.empty.using(tree=root, after=earlier).bind() for earlier, root in pairwise(roots)))
    wait_for(lambda: app.queue().info().waiting == size - 1, "the trees wait for each other")

    with site.probed():
        site.restart_brokers()
    require(app.queue().info().waiting >= size - 1, "the trees still wait for each other")


def retry_among_waiting_jobs(site: Site, size: int) -> None:
    app = site.app
    site.start_worker()
    _enqueue(site, repeat(app.postpone.bind("large"), PLACE_COUNT + size))

    def has_settled() -> bool:
        info = app.queue().info()
        return info.delayed == PLACE_COUNT and info.waiting >= size

    wait_for(has_settled, "the backlog waits for places")
    with site.probed():
        for _ in range(_WAKE_UP_COUNT):
            woken_count = app.mq.retry_jobs("postpone", "delayed", argument=("customer", "large"))
            require(woken_count == PLACE_COUNT, f"{PLACE_COUNT} jobs are woken, not {woken_count}")
            time.sleep(0.25)
            wait_for(has_settled, "the woken jobs have snoozed again")


def paused_key(site: Site, size: int) -> None:
    """The probe begins once the backlog is stored, since another row measures its arrival."""
    app = site.app
    call_api = app.call_api.using(limit=replace(SHARE, max_in_progress=100, rate=10))
    _enqueue(site, repeat(call_api.bind("large"), size))
    site.start_worker()
    wait_for(lambda: app.notes.count("paused"), "a job has paused its key")

    with site.probed():
        pass
    # Without the pause, ten of the jobs would start each second.
    require(app.notes.count("paused") < 5, "the pause holds the customer's jobs back")


def _enqueue(site: Site, calls: Iterable[logmq.BoundTask]) -> None:
    for batch in batched(calls, _BATCH_SIZE, strict=False):
        site.app.mq.enqueue_many(batch)


def _unstarted_count(queue: logmq.Queue) -> int:
    info = queue.info()
    return info.ready + info.waiting


def _unfinished_count(queue: logmq.Queue) -> int:
    info = queue.info()
    return info.ready + info.waiting + info.delayed + info.running
