"""A key keeps its order in histories, conditions and handlers while its topic grows and its hash changes."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from random import Random

import pytest
from msgspec.structs import replace
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker, simulate
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import NoChance, check_exposed

import logmq
from logmq.broker.key_layouts import KeyLayouts
from logmq.broker.queues.core.chains import Chains
from logmq.wire.partitioner import crc32_partition_of, partition_of

KEYS = [f"key-{number}" for number in range(12)]
MOVING = next(key for key in KEYS if partition_of(key.encode(), 2) > partition_of(key.encode(), 3))
PLANTED_BUGS = pytest.mark.parametrize(("kind", "method"), [(KeyLayouts, "refusal"), (Chains, "_holds_up")])


async def history(topic, key: str, **options) -> list[int]:
    return [message.value async for message in topic.read(key=key, **options)]


async def send_all(topic, value: int) -> list[int]:
    receipts = await asyncio.gather(*[topic.send(value, key=key) for key in KEYS])
    return [receipt.partition for receipt in receipts]


class Projection:
    """A handler that notes the first time that it ends each event. It fails those in `failing`."""

    def __init__(self, simulation: Simulation, group: str) -> None:
        self.seen: defaultdict[str, list[int]] = defaultdict(list)
        self.failing: set[tuple[str, int]] = set()
        mq = simulation.client(timeout=300)

        @mq.topic("t", int).handler(group, backoff=0.1, max_attempts=1000)
        async def handle(event: logmq.Record[int]) -> None:
            await asyncio.sleep(simulation.random.choice([0, 0.01, 0.1]))
            if (event.key, event.value) in self.failing:
                raise ConnectionError("the database is away")
            if event.key in KEYS and event.value not in self.seen[event.key]:
                self.seen[event.key].append(event.value)

        simulation.party(group).start(simulation.work(mq, concurrency=8))

    async def after(self, count: int) -> dict[str, list[int]]:
        async with asyncio.timeout(200):
            while sum(map(len, self.seen.values())) < count:  # noqa: ASYNC110 - in virtual time
                await asyncio.sleep(0.1)
        return self.seen


class Storm:
    """Each key counts upwards through several producers, while the topic is changed and brokers fail."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.random = simulation.random
        self.mq = simulation.client(timeout=300)
        self.parties = [simulation.party(f"producer-{number}") for number in range(3)]
        self.topics = [simulation.client(timeout=300).topic("t", int) for _ in self.parties]
        self.sent: dict[str, list[int]] = {key: [] for key in KEYS[:6]}
        self.is_over = False

    async def run(self) -> None:
        count = self.random.randint(1, 3)
        await self.mq.create_topic("t", count, settings={"key.hash": self.random.choice(["auto", "auto", "crc32"])})
        await self.mq.topic("t", int).send(0, key="first")
        self.simulation.slow_down_storage(self.random.choice([0.002, 0.03]))
        live = Projection(self.simulation, "live")
        await asyncio.gather(self.change(count), self.disturb(), *map(self.write, self.sent))

        assert {key: await history(self.mq.topic("t", int), key) for key in self.sent} == self.sent
        for projection in (live, Projection(self.simulation, "rebuilt")):
            assert await projection.after(sum(map(len, self.sent.values()))) == self.sent

    async def change(self, count: int) -> None:
        for step in self.random.sample(["grow", "grow", "grow", "foreign", "hash"], 5):
            await asyncio.sleep(self.random.uniform(0, 1))
            if step == "grow":
                count += 1
                await self.mq.alter_topic("t", count)
            elif step == "hash":
                await self.mq.alter_topic("t", settings={"key.hash": self.random.choice(["auto", "murmur2", "crc32"])})
            else:
                with suppress(OSError, AssertionError):  # its broker is down
                    await send_by_crc32(self.simulation, "t", count, {f"other-{number}": 0 for number in range(40)})
        await asyncio.sleep(1)
        self.is_over = True

    async def disturb(self) -> None:
        for _ in range(8):
            await asyncio.sleep(self.random.uniform(0, 0.8))
            self.simulation.network.lose_answers(self.random.choice(self.parties), 0.3)
            if self.random.random() < 0.15:
                host = self.random.choice(self.simulation.hosts)
                await self.random.choice([host.kill, host.cut_power, host.restart])(0.1)

    async def write(self, key: str) -> None:
        while not self.is_over:
            number = self.random.randrange(len(self.parties))
            send = self.random.choice([self.send_several, self.send_several, self.send_if])
            await self.parties[number].start(send(self.topics[number], key))
            await asyncio.sleep(self.random.choice([0, 0.2, 0.6]))

    def next_value(self, key: str) -> int:
        self.sent[key].append(len(self.sent[key]))
        return self.sent[key][-1]

    async def send_several(self, topic, key: str) -> None:
        async with topic.buffered() as buffer:
            for _ in range(self.random.randint(1, 3)):
                await buffer.send(self.next_value(key), key=key)
                await asyncio.sleep(0.02)

    async def send_if(self, topic, key: str) -> None:
        messages = [message async for message in topic.read(key=key)]
        assert [message.value for message in messages] == self.sent[key]
        await topic.send(self.next_value(key), key=key, if_last=messages[-1] if messages else None)


@pytest.mark.parametrize("broker_count", [1, 3], ids=["single", "cluster"])
@pytest.mark.parametrize("seed", more_at_length(1, 40))
@pytest.mark.slow
def test_keys_keep_their_order_through_a_storm(seed, broker_count, tmp_path, monkeypatch):
    monkeypatch.setattr("logmq.broker.producing.placement._KEPT_S", 0.2)
    simulate(lambda simulation: Storm(simulation).run(), Random(seed), tmp_path, broker_count=broker_count)


@pytest.mark.release
@PLANTED_BUGS
def test_a_stored_scenario_exposes_a_planted_bug(kind, method, tmp_path_factory):
    async def outdated_client_and_stuck_event(simulation: Simulation) -> None:
        topic = await grown(simulation)
        await simulation.client().alter_topic("t", 5)
        assert await send_all(topic, 2) == [partition_of(key.encode(), 5) for key in KEYS]

        projection = Projection(simulation, "g")
        projection.failing.add((MOVING, 0))
        await asyncio.sleep(10)
        assert projection.seen == {key: [0, 1, 2] for key in KEYS if key != MOVING}

    check_exposed(
        lambda patch: patch.setattr(kind, method, lambda *_: None),
        lambda: simulate(outdated_client_and_stuck_event, NoChance(), tmp_path_factory.mktemp("scenario")),
    )


@pytest.mark.long
@PLANTED_BUGS
def test_the_storm_finds_a_planted_bug(kind, method, tmp_path_factory, monkeypatch):
    monkeypatch.setattr(kind, method, lambda *_: None)

    def run_storms() -> None:
        for seed in range(8):
            simulate(lambda simulation: Storm(simulation).run(), Random(seed), tmp_path_factory.mktemp("storm"))

    with pytest.raises(AssertionError):
        run_storms()


@on_either_engine
async def test_only_new_keys_follow_a_foreign_hash(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 4)
    before = await send_all(mq.topic("t", int), 0)
    await send_by_crc32(simulation, "t", 4, {f"other-{number}": 0 for number in range(300)})
    await simulation.hosts[0].cut_power()

    for topic in (simulation.client().topic("t", int), mq.topic("t", int)):
        assert await send_all(topic, 1) == before
        for key in ("other-1", "other-2", "new", "newer"):
            assert (await topic.send(1, key=key)).partition == crc32_partition_of(key.encode(), 4)


@on_one_broker
async def test_a_fixed_hash_ignores_other_producers(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 4, settings={"key.hash": "murmur2"})
    await send_by_crc32(simulation, "t", 4, {f"other-{number}": 0 for number in range(300)})
    assert await send_all(mq.topic("t", int), 0) == [partition_of(key.encode(), 4) for key in KEYS]


async def grown(simulation: Simulation):
    """A topic with the events 0 and 1 of each key, and a growth between them."""
    mq = simulation.client()
    await mq.create_topic("t", 2)
    topic = mq.topic("t", int)
    await send_all(topic, 0)
    await simulation.client().alter_topic("t", 3)
    async with mq.transaction() as transaction:
        for key in KEYS:
            transaction.send(topic, 1, key=key)
    return topic


@on_one_broker
async def test_a_stuck_event_holds_up_only_its_own_key(simulation):
    topic = await grown(simulation)
    projection = Projection(simulation, "g")
    projection.failing.add((MOVING, 0))
    await projection.after(2 * len(KEYS) - 2)
    await simulation.hosts[0].restart()
    await send_all(topic, 2)
    assert not (await projection.after(3 * len(KEYS) - 3))[MOVING]

    projection.failing.clear()
    assert await projection.after(3 * len(KEYS)) == {key: [0, 1, 2] for key in KEYS}


@on_both_engines
async def test_pages_of_a_history_follow_the_key(simulation):
    await grown(simulation)
    await simulation.http("PATCH", "/topics/t", {"partitions": 4})
    await simulation.http("POST", "/topics/t/records", {"records": [{"key": key, "value": "2"} for key in KEYS]})
    for key in KEYS:
        cursor = ""
        for value in "012":
            _, page = await simulation.http("GET", f"/topics/t/keys/{key}/records?count=1{cursor}")
            assert [record["value"] for record in page["records"]] == [value]
            cursor = f"&cursor={page['next_cursor']}"
        assert page["next_cursor"] is None


@on_both_engines
async def test_a_pause_ends_if_its_broker_is_gone(simulation):
    topic = await grown(simulation)
    host = simulation.hosts[0]
    await host.party.start(host.broker.topics.revise_layout("t", lambda one: replace(one.key_layout, pause_id=1)))
    await host.restart()
    await send_all(topic, 2)
    assert await history(topic, MOVING) == [0, 1, 2]


@on_one_broker
async def test_a_growth_without_a_boundary_is_ordered_by_the_hash(simulation):
    """That is how releases before 0.8 have left it."""
    mq = simulation.client()
    await mq.create_topic("t", 2)
    topic = mq.topic("t", int)
    first = await topic.send(0, key=MOVING)
    await asyncio.sleep(1)
    host = simulation.hosts[0]
    await host.party.start(host.broker.topics.add_partitions("t", 3))

    await topic.send(2, key=MOVING, if_last=await topic.send(1, key=MOVING))
    with pytest.raises(logmq.Conflict):
        await topic.send(3, key=MOVING, if_last=first)
    assert await history(topic, MOVING) == [0, 1, 2]


@on_one_broker
async def test_a_lost_answer_is_no_conflict_after_its_key_has_moved(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 2, settings={"key.hash": "murmur2"})
    writer = simulation.party("writer")
    topic = simulation.client().topic("t", int)
    first = await writer.start(topic.send(0, key=MOVING, if_last=None))

    simulation.network.lose_answers(writer, 1)
    sending = writer.start(topic.send(1, key=MOVING, if_last=first))
    await asyncio.sleep(0.5)
    await mq.alter_topic("t", 3)
    assert await sending == (first.partition, 1)
    assert await history(mq.topic("t", int), MOVING) == [0, 1]
