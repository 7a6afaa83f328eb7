"""What may grow when a deployment gets ten times wider, counted on both engines.

Each row of `TABLE` multiplies one thing. At both sizes, the same deployment is idle for a minute, and does the same
small work: ten tasks up to their results, and ten messages up to a subscriber. Run with `-s` to see the counts.
"""

import asyncio
import cProfile
import gc
import tracemalloc
from base64 import b64encode
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from tests.simulation.cluster.world import Link
from tests.simulation.network import End
from tests.simulation.product.simulation import Simulation, on_one_broker, simulate
from tests.simulation.product.test_idle_queues import REST_S
from tests.support.profiles import is_python_function

import logmq
from logmq.api.admin.set_up import QUEUE_TOPIC_SETTINGS

REQUESTS = "requests"
"""Those of clients, between brokers, and to a cluster's services. Their responses count too."""
BYTES = "bytes read"
BROKER = "calls in brokers"
CLIENT = "calls in clients"


class Row(NamedTuple):
    """The smaller size, and by how much a count may grow for each further item. All others have to stay the same."""

    size: int
    idle: Mapping[str, int] = {}
    work: Mapping[str, int] = {}
    work_in_cluster: Mapping[str, int] = {}


TABLE = {
    # Retention and the search for hanging transactions visit each partition a few times a minute.
    "topics": Row(10, idle={BROKER: 150}),
    "partitions": Row(48, idle={BROKER: 120}),
    # A queue that has had jobs lately looks at each partition once a second. In a cluster, it does so for each event.
    "handled_partitions": Row(20, idle={BROKER: 300}, work_in_cluster={BROKER: 800}),
    "groups": Row(10),
    # A new queue is looked after once a second, until it rests.
    "queues": Row(3, idle={BROKER: 1500}),
    # Retention also visits their results topics.
    "gated_queues": Row(3, idle={BROKER: 2500}),
    # Their heartbeats. These workers have ten queues each, which must not show.
    "workers": Row(1, idle={REQUESTS: 210, BROKER: 5500, CLIENT: 5500}),
    # Their long polls, and in a cluster their checks that the broker is alive. They too have ten queues each.
    "pollers": Row(1, idle={REQUESTS: 180, BROKER: 5000, CLIENT: 4500}),
    # A reader that waits looks at its timeouts every two seconds.
    "followers": Row(5, idle={CLIENT: 300}),
    "schedules": Row(10),
    "users": Row(3),
    "delayed_jobs": Row(200),
    # Each of the 20 messages is read once, and that of a task again for the job's record.
    "message_size": Row(1000, work={BYTES: 30}),
}
CLUSTER_ROWS_IN_CI = ("topics", "handled_partitions", "pollers")
"""A cluster has costs of its own in these rows. The other rows run on a cluster only before a release."""
SAME = 1.25
"""A count stays the same if it grows by less than this, since timers and batches fall differently in each run."""
WORK_COUNT = 10
EMPTY_QUEUE_SIZE_MAX = 38_000
"""The bytes that `logmq.broker` may allocate for a queue without jobs. docs/reference/limits.md has the whole size."""
DAY_S = 86_400

_SOURCE = Path(logmq.__file__).parent
_SIDES = dict.fromkeys(["api", "client"], CLIENT)
_SIDES |= dict.fromkeys(["broker", "peers", "protocols", "security", "server", "storage"], BROKER)
_REQUESTS = {End.write.__code__, Link._delay.__code__}


class Sizes(NamedTuple):
    """How much a deployment has of everything."""

    topics: int = 0
    """Unused ones, as are the groups, schedules, users and delayed jobs."""
    partitions: int = 1
    """Of the subscriber's topic."""
    handled_partitions: int = 0
    """In place of `partitions`, if the workers' handler takes the place of the subscriber."""
    groups: int = 0
    queues: int = 1
    """Each worker serves all of them."""
    gated_queues: int = 0
    """In place of `queues`, for a task that is unique and has a limit. Each of them has had a job."""
    workers: int = 1
    pollers: int = 0
    """Workers of another group that call `take` for the unused topics."""
    followers: int = 0
    """Of keys in the subscriber's topic that get no messages."""
    schedules: int = 0
    users: int = 0
    delayed_jobs: int = 0
    message_size: int = 10


class Deployment:
    """An application with workers and a subscriber."""

    def __init__(self, simulation: Simulation, sizes: Sizes) -> None:
        self._simulation = simulation
        self._sizes = sizes
        self._mq, self._task = self._application()
        self._received = asyncio.Queue[object]()
        self._running: list[asyncio.Task[None]] = []

    def _application(self) -> tuple[logmq.AsyncClient, Any]:
        mq = self._simulation.client()

        conditions = (
            {"unique": True, "limit": logmq.Limit("all", max_in_progress=1)} if self._sizes.gated_queues else {}
        )

        @mq.task(name="length", other_queues=self._other_queues(), **conditions)
        async def length(text: str) -> int:
            return len(text)

        async def handle(event: bytes) -> None:
            self._received.put_nowait(event)

        if self._sizes.handled_partitions:
            mq.topic("events").handler(group="handler")(handle)
        return mq, length

    def _other_queues(self) -> list[str]:
        return [f"other{number}" for number in range(1, self._sizes.gated_queues or self._sizes.queues)]

    async def start(self) -> None:
        """What the work uses is created first, so that it has the same leaders at both sizes."""
        await self._task.enqueue("")
        await self._simulation.work(self._mq, queues=["default"], timeout=1)
        await self._mq.create_topic("events", self._sizes.handled_partitions or 1)
        await self._commit_offset("subscriber")
        if self._sizes.partitions > 1:
            await self._mq.alter_topic("events", partitions=self._sizes.partitions)
        await self._add_unused()

        followers = self._simulation.client().topic("events")
        loops = [self._read(followers.subscribe(key=f"key{number}")) for number in range(self._sizes.followers)]
        if not self._sizes.handled_partitions:
            loops.append(self._read(self._simulation.client().topic("events").subscribe("subscriber")))
        loops += [self._simulation.work(self._application()[0]) for _ in range(self._sizes.workers)]
        loops += [self._poll(f"poller{number}") for number in range(self._sizes.pollers)]
        self._running = [asyncio.create_task(one) for one in loops]
        for queue in self._other_queues() if self._sizes.gated_queues else ():
            await (await self._task.using(queue=queue).enqueue(queue)).result()

    async def _add_unused(self) -> None:
        sizes = self._sizes
        for number in range(sizes.topics):
            await self._mq.create_topic(f"topic{number}")
        for number in range(sizes.groups):
            await self._commit_offset(f"group{number}")
        for number in range(sizes.schedules):
            await self._mq.schedule(f"schedule{number}", self._task.bind(""), cron="0 0 29 2 *")
        for number in range(sizes.users):
            await self._simulation.hosts[0].broker._users().users.add(f"user{number}", "a long password")
        if sizes.delayed_jobs:
            await self._mq.enqueue_many([self._task.using(delay=DAY_S + n).bind("") for n in range(sizes.delayed_jobs)])

    async def _commit_offset(self, group: str) -> None:
        offsets = {"offsets": [{"topic": "events", "partition": 0, "offset": 0}]}
        assert (await self._simulation.http("PUT", f"/groups/{group}/offsets", offsets)).status == 200

    async def _read(self, subscription: Any) -> None:
        async for record in subscription:
            self._received.put_nowait(record)

    async def _poll(self, name: str) -> None:
        topics = [f"topic{number}" for number in range(self._sizes.topics)]
        await self._simulation.client().worker("pollers", topics, name=name).take()

    async def work(self) -> None:
        text = Random(0).randbytes(self._sizes.message_size // 2).hex()
        for _ in range(WORK_COUNT):
            job = await self._task.enqueue(text)
            assert await job.result() == len(text)
            await self._mq.topic("events").send(text.encode(), partition=0)
            await self._received.get()

    def stop(self) -> None:
        for task in self._running:
            assert task.cancel(), task.exception()


class Cost(NamedTuple):
    counts: Counter[str]
    calls: Counter[str]
    """By function, to show where a count has grown."""


async def cost_of(simulation: Simulation, phase: Callable[[], Awaitable[None]]) -> Cost:
    brokers = [host.broker for host in simulation.hosts]

    def read_size() -> int:
        return sum(broker.store.metrics.read_bytes for broker in brokers)

    def error_count() -> int:
        return sum(broker.metrics.kafka.error_count + broker.metrics.http.error_count for broker in brokers)

    size_before, errors_before = read_size(), error_count()
    with cProfile.Profile(subcalls=False, builtins=False) as profile:
        await phase()
    assert error_count() == errors_before

    cost = Cost(Counter({BYTES: read_size() - size_before}), Counter())
    for entry in filter(is_python_function, profile.getstats()):
        path = Path(entry.code.co_filename)
        if entry.code in _REQUESTS:
            cost.counts[REQUESTS] += entry.callcount
        elif path.is_relative_to(_SOURCE) and (side := _SIDES.get(path.relative_to(_SOURCE).parts[0])):
            cost.counts[side] += entry.callcount
            cost.calls[f"{path.stem}.{entry.code.co_qualname}"] += entry.callcount
    return cost


def costs_at(sizes: Sizes, broker_count: int, directory: Path) -> dict[str, Cost]:
    costs = {}

    async def main(simulation: Simulation) -> None:
        deployment = Deployment(simulation, sizes)
        await asyncio.sleep(3)  # the brokers share out their lanes
        await deployment.start()
        for _ in range(2):  # this opens connections and queues, and fills caches
            await deployment.work()
            await asyncio.sleep(6)
        costs["work"] = await cost_of(simulation, deployment.work)
        await asyncio.sleep(3)
        costs["idle"] = await cost_of(simulation, lambda: asyncio.sleep(60))
        deployment.stop()

    directory.mkdir()
    simulate(main, Random(1), directory, broker_count=broker_count)
    return costs


def on_each_engine(name: str) -> list[object]:
    cluster_marks = [] if name in CLUSTER_ROWS_IN_CI else [pytest.mark.release]
    return [
        pytest.param(name, 1, id=f"{name}-single"),
        pytest.param(name, 2, id=f"{name}-cluster", marks=cluster_marks),
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "broker_count"), [case for name in TABLE for case in on_each_engine(name)])
def test_only_what_the_table_allows_grows(name: str, broker_count: int, tmp_path: Path) -> None:
    row = TABLE[name]
    sizes = Sizes(queues=10 if name == "workers" else 1, topics=10 if name == "pollers" else 0)
    small = costs_at(sizes._replace(**{name: row.size}), broker_count, tmp_path / "small")
    large = costs_at(sizes._replace(**{name: 10 * row.size}), broker_count, tmp_path / "large")

    grown = []
    for phase in ("idle", "work"):
        pairs = {one: (small[phase].counts[one], large[phase].counts[one]) for one in (REQUESTS, BYTES, BROKER, CLIENT)}
        print(f"\n{name}, {phase}: {pairs}")
        cells = {**getattr(row, phase), **(row.work_in_cluster if phase == "work" and broker_count > 1 else {})}
        allowed = Counter({one: 9 * row.size * each for one, each in cells.items()})
        if over := [one for one, (before, after) in pairs.items() if after > SAME * before + allowed[one]]:
            grown.append((phase, over))
            print("  most of all:", dict((large[phase].calls - small[phase].calls).most_common(16)))
    assert not grown


async def create_queues(
    simulation: Simulation, numbers: range, pause_s: float = 0, headers: dict[str, str] | None = None
) -> None:
    """Create task queues, each with its topic."""
    for number in numbers:
        topic = f"tasks.queue.other{number}"
        new_topic = {"name": topic, "settings": dict(QUEUE_TOPIC_SETTINGS)}
        assert (await simulation.http("POST", "/topics", new_topic, headers)).status == 201
        assert (await simulation.http("PUT", f"/groups/tasks/queues/{topic}", None, headers)).status == 200
        await asyncio.sleep(pause_s)


async def require_logins(simulation: Simulation) -> dict[str, str]:
    """Restart the broker with a superuser, and return the headers for that user's requests."""
    await simulation.http("POST", "/users", {"user": "root", "password": "a long password", "superuser": True})
    simulation.hosts[0].replace_process(authentication="required")
    await asyncio.sleep(5)  # and no check of retention, which visits all queues, falls into a measurement
    return {"Authorization": "Basic " + b64encode(b"root:a long password").decode()}


@pytest.mark.parametrize("has_logins", [False, True])
@on_one_broker
async def test_a_new_queue_costs_the_same_beside_many_others(simulation: Simulation, has_logins: bool) -> None:
    headers = await require_logins(simulation) if has_logins else None

    async def calls_for(numbers: range) -> int:
        await asyncio.sleep(REST_S)
        cost = await cost_of(simulation, lambda: create_queues(simulation, numbers, 0.1, headers))
        return cost.counts[BROKER]

    await create_queues(simulation, range(20), headers=headers)
    beside_few = await calls_for(range(20, 50))
    await create_queues(simulation, range(50, 200), headers=headers)
    assert await calls_for(range(200, 230)) < SAME * beside_few


@on_one_broker
async def test_an_empty_queue_takes_little_memory(simulation: Simulation) -> None:
    await create_queues(simulation, range(5))  # this imports modules and fills caches
    await asyncio.sleep(REST_S)

    tracemalloc.start()
    try:
        await create_queues(simulation, range(5, 55))
        await asyncio.sleep(REST_S)
        gc.collect()
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()

    lines = snapshot.filter_traces([tracemalloc.Filter(True, f"{_SOURCE / 'broker'}/*")]).statistics("lineno")
    print(*lines[:20], sep="\n")
    assert sum(line.size for line in lines) / 50 < EMPTY_QUEUE_SIZE_MAX


@on_one_broker
async def test_nobody_asks_for_the_release_points_of_unused_queues(simulation: Simulation) -> None:
    await create_queues(simulation, range(5))
    await asyncio.sleep(REST_S)

    cost = await cost_of(simulation, lambda: asyncio.sleep(60))
    assert cost.calls["holds.Holds.update_all"]
    assert not cost.calls["release_points.ReleasePoints.get"]
