"""What moving time means for queues and schedules.

A worker of the Python API renews its locks by its own clock, which does not move. Had the time really passed, it would
have renewed them, so their ends move along with the broker's clock. The locks of all other workers expire.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import NamedTuple, cast

from logmq.broker.broker import BrokerCore
from logmq.runtime.clock import Clock
from logmq.wire.jobs import Outcome


class Unfinished(NamedTuple):
    """The jobs that some groups have yet to run."""

    counts: dict[str, int]
    """By the topics of the queues that have any."""
    wait_s: float
    """The time until the next due time, or until a key's rate allows a start; infinite if no job waits for either."""
    taken_count: int
    """How many jobs the queues have handed out so far."""


async def unfinished_jobs(broker: BrokerCore, groups: Iterable[str], clock: Clock) -> Unfinished:
    """Count the jobs of these groups that have neither ended nor failed."""
    counts = Counter[str]()
    wait_s = inf
    taken_count = 0
    for group in groups:
        for report in await broker.queues.reports(group):
            counts[report.topic] += report.ready + report.delayed + report.running
            taken_count += report.counters.taken
            rates = broker.queues.coordinators.of(group).gate_of(group).rates
            wait_s = min(wait_s, rates.next_release_s() - clock.monotonic())
            if report.next_due_ms is not None:
                wait_s = min(wait_s, (report.next_due_ms - clock.now_ms()) / 1000)
    return Unfinished(dict(+counts), wait_s, taken_count)


def connected_workers(broker: BrokerCore) -> set[str]:
    """The names of the Python API's workers that have a connection to the broker."""
    connections = cast(Iterable[object], broker.metrics.connections.open.get("kafka", ()))
    return {name for connection in connections for name in getattr(connection, "job_workers", ())}


async def move_time(broker: BrokerCore, move: Callable[[], None], seconds: float, alive: Collection[str]) -> None:
    """Call `move`, and return when schedules and queues have caught up. Workers that are `alive` keep their locks."""
    if not len(broker.queue_registry):
        move()
        await _send_ticks(broker)
        return
    await _catch_up(broker)  # messages that were sent before the move are read by the old time
    alive = {*alive, *connected_workers(broker)}
    for coordinator in broker.queues.coordinators.all().values():
        for lock in [lock for served in coordinator for lock in served.queue.state.locks()]:
            if lock.worker in alive:
                lock.expires_s += seconds
    move()
    await _send_ticks(broker)
    await _catch_up(broker)


async def _send_ticks(broker: BrokerCore) -> None:
    if broker.has_schedules:
        for scheduler in broker.schedules.coordinators.all().values():
            await scheduler.catch_up()


async def expire_locks(broker: BrokerCore) -> None:
    """End the locks of all running jobs, each with a failed attempt."""
    for group in list(broker.queue_registry):
        reports = await broker.queues.reports(group)
        for name in {worker.name for report in reports for worker in report.workers}:
            await broker.queues.workers.release_worker(group, name, Outcome.RETRY)
    if len(broker.queue_registry):
        await _catch_up(broker)


async def _catch_up(broker: BrokerCore) -> None:
    """Let every queue read its topic, expire its locks, make due jobs ready, and store its dead letters."""
    for group in list(broker.queue_registry):
        await broker.queues.reports(group)
    for served in [one for coordinator in broker.queues.coordinators.all().values() for one in coordinator]:
        await served.dead_letters.wait()
