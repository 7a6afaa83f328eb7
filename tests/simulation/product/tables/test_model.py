"""Tables and `get` agree with a dictionary, through compaction, outages, restarts and added partitions."""

import asyncio
from collections import defaultdict
from pathlib import Path
from random import Random

import pytest
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.simulation import Simulation, simulate
from tests.simulation.product.tables.topics import BROKER, create, names, until

from logmq.api.tables import contents, source
from logmq.config import Config

KEYS = names(25)


class Run:
    """One writer, which knows the truth, and a reader in another process."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.random = simulation.random
        self.mq = simulation.client(timeout=300)
        self.reader = simulation.party("reader")
        self.partition_count = self.random.randint(1, 2)
        self.model: dict[str, int] = {}
        self.history: dict[str, list[tuple[float, int | None]]] = defaultdict(lambda: [(-1.0, None)])
        """For each key its values, with the times at which they were acknowledged."""
        self.faults: list[asyncio.Task[None]] = []

    async def run(self, step_count: int) -> None:
        retention = self.random.choice(["0s", "1s", "3s"])
        self.topic = await create(self.mq, self.partition_count, **{"delete.retention.ms": retention})
        self.table = await self.reader.start(self.simulation.client().topic("prices", int).table().__aenter__())
        told: dict[str, int | None] = {}
        listening = self.reader.start(self.listen(self.table.changes(), told))

        steps = [self.write] * 6 + [self.wait, self.wait, self.grow, self.disturb_reader, self.end_broker, self.load]
        if self.random.random() < 0.5:
            steps.append(self.write_by_crc32)
        for _ in range(step_count):
            await self.random.choice(steps)()
            await self.check_staleness()
        await asyncio.gather(*self.faults)

        await self.reader.start(self.table.catch_up(timeout=60))
        assert self.table == self.model
        if len(self.simulation.hosts) == 1:
            self.simulation.skip(1000)  # a broker takes the other uptime of its next process for a change of the date
        await until(self.is_compacted, 70)  # a moved key's tombstone takes several rounds, 15 s apart in a cluster
        await self.load()
        assert self.table == self.model == {key: value for key, value in told.items() if value is not None}
        await asyncio.sleep(2)
        assert await self.reader.start(self.staleness()) < 3
        listening.cancel()

    async def is_compacted(self) -> bool:
        """Whether each key has one message in a partition, and the only tombstones left are those that hide a value."""
        messages = [message async for message in self.topic.read()]
        with_value = {message.key for message in messages if message.value is not None}
        hiding = {message.key for message in messages if message.value is None}
        is_single = len({(message.key, message.partition) for message in messages}) == len(messages)
        return is_single and hiding == with_value - self.model.keys()

    async def listen(self, changes, told: dict[str, int | None]) -> None:
        async for key in changes:
            told[key] = self.table.get(key)

    async def staleness(self) -> float:
        """Call it in the reader's process, which has its own clock."""
        return self.table.staleness

    async def check_staleness(self) -> None:
        """Each key has a value that it had within the time that the table admits to."""
        staleness = await self.reader.start(self.staleness())
        since_s = self.simulation.now_s - staleness - 1e-6
        for key in KEYS:
            history = self.history[key]
            oldest = max(number for number, (time_s, _) in enumerate(history) if time_s < since_s)
            assert self.table.get(key) in [value for _, value in history[oldest:]], key

    async def write(self) -> None:
        await asyncio.sleep(0.002)  # a key that has moved is ordered by its timestamps
        keys = self.random.sample(KEYS, self.random.randint(1, 8))
        values = {key: self.random.choice([None, self.random.randrange(10**9)]) for key in keys}
        if self.random.random() < 0.2 and all(fault.done() for fault in self.faults):
            async with self.mq.transaction() as transaction:
                for key, value in values.items():
                    transaction.send(self.topic, value, key=key)
        else:
            await asyncio.gather(*[self.topic.send(value, key=key) for key, value in values.items()])

        self.note(values)

    async def write_by_crc32(self) -> None:
        """Another producer writes some of the keys, and enough others for the topic to follow its hash."""
        await asyncio.gather(asyncio.sleep(0.002), *self.faults)
        keys = [*self.random.sample(KEYS, 3), *[f"other-{number}" for number in range(40)]]
        values = {key: self.random.randrange(10**9) for key in keys}
        await send_by_crc32(self.simulation, "prices", self.partition_count, values)
        self.note(values)

    def note(self, values: dict[str, int | None]) -> None:
        for key, value in values.items():
            self.history[key].append((self.simulation.now_s, value))
        self.model = {key: value for key, value in (self.model | values).items() if value is not None}

    async def wait(self) -> None:
        await asyncio.sleep(self.random.uniform(0, 3))

    async def grow(self) -> None:
        self.partition_count += 1
        await self.mq.alter_topic("prices", self.partition_count)
        await asyncio.sleep(1)  # until the writer has heard of it, whichever broker it asks

    async def disturb_reader(self) -> None:
        seconds = self.random.uniform(1, 10)
        self.random.choice([self.simulation.network.cut_off, self.simulation.network.lose_answers])(
            self.reader, seconds
        )

    async def end_broker(self) -> None:
        await asyncio.gather(*self.faults)
        host = self.random.choice(self.simulation.hosts)
        end = self.random.choice([host.restart, host.kill, host.cut_power])
        self.faults.append(asyncio.create_task(end(self.random.uniform(0, 2))))

    async def load(self) -> None:
        async with self.topic.table() as table:
            assert table == self.model
        for key in self.random.sample(KEYS, 5):
            message = await self.topic.get(key)
            assert (message and message.value) == self.model.get(key), key


def run_seed(seed: int, broker_count: int, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(seed)
    monkeypatch.setattr(source, "_FETCH_SIZE", random.choice([1, 300, 1 << 20]))
    monkeypatch.setattr(source, "TURN_RECORD_COUNT", random.choice([1, 2000]))
    monkeypatch.setattr(contents, "TURN_RECORD_COUNT", source.TURN_RECORD_COUNT)
    simulate(lambda one: Run(one).run(40), random, directory, broker_count=broker_count, config=Config(**BROKER))


def _cases(seeds: range, broker_count: int, *marks: pytest.MarkDecorator) -> list[object]:
    return [pytest.param(seed, broker_count, marks=marks) for seed in seeds]


@pytest.mark.parametrize(
    ("seed", "broker_count"),
    [
        *_cases(range(1), 1),
        *_cases(range(1, 3), 1, pytest.mark.slow),
        *_cases(range(1), 3, pytest.mark.slow),
        *_cases(range(3, 8), 1, pytest.mark.release),
        *_cases(range(1, 3), 3, pytest.mark.release),
        *_cases(range(8, 60), 1, pytest.mark.long),
        *_cases(range(3, 20), 3, pytest.mark.long),
    ],
)
def test_tables_agree_with_the_model(
    seed: int, broker_count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_seed(seed, broker_count, tmp_path, monkeypatch)
