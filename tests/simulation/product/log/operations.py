"""What happens to the topic. Each operation draws its arguments, and is applied to the product and to the model."""

from __future__ import annotations

import asyncio
from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import count
from random import Random
from typing import Any

from tests.simulation.parties import current_party
from tests.simulation.product.log.connections import TOPIC, ask, until
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup, stored
from tests.simulation.product.log.model import Message, Topic
from tests.simulation.product.simulation import Simulation

from logmq.records.batches import Compression, with_producer
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.moves import SETTLED_S

KEYS = "abcd"
_PRODUCERS = ["ann", "bob"]
_COMPACTING = ["compact", "compact,delete"]
_PARTITIONS_MAX = 3
_TIMEOUT = timedelta(minutes=15)
_SETTINGS = {
    "compression.type": ["gzip", "zstd", "uncompressed", None],
    "delete.retention.ms": ["1s", "1h"],
    "message.timestamp.type": ["LogAppendTime", None],
    "min.cleanable.dirty.ratio": ["0", "0.9"],
    "min.compaction.lag.ms": ["1s", None],
    "segment.ms": ["500ms", None],
}


@dataclass
class _Transaction:
    producer_id: int
    epoch: int
    sequences: Counter[int] = field(default_factory=Counter)


class Operations:
    def __init__(self, simulation: Simulation, random: Random, story: list[str]) -> None:
        self.model: Topic
        self._simulation = simulation
        self._random = random
        self._story = story
        self._mq = simulation.client()
        self._keys = KEYS[: random.randint(2, len(KEYS))]
        self._keyless_share = random.choice([0, 0.1, 0.1, 0.8])
        self._http_share = random.choice([0, 0.3, 0.7])
        self._numbers = count()
        self._transactions: dict[str, _Transaction] = {}
        self._backup: tuple[DiskBackup | ClusterBackup, Topic] | None = None

    def note(self, text: str) -> None:
        self._story.append(f"{self._simulation.now_s:8.3f}  {text}")

    async def compare_with_storage(self) -> None:
        """Raises: Violation."""
        self.model.follow([await stored(self._simulation, index) for index in range(len(self.model.logs))])

    # -- writing -----------------------------------------------------------------------------------------------------

    async def append(self) -> None:
        """Only the Python client's batches have a producer, which decides what compaction leaves of them."""
        partition, messages = self._draw_batch()
        over_http = self._random.random() < self._http_share
        self.note(f"append {'over HTTP' if over_http else 'from Python'} {self._describe(partition, messages)}")

        if over_http:
            records = [{"partition": partition, **message._asdict()} for message in messages]
            await self._http("POST", "/records", {"records": records})
        else:
            async with self._mq.topic(TOPIC, str).buffered() as buffer:
                for key, value in messages:
                    await buffer.send(value, key=key, partition=partition)
        self.model.append(partition, messages)

    async def append_in_transaction(self) -> None:
        if self.model.is_plain:
            return
        producer = self._random.choice(_PRODUCERS)
        partition, messages = self._draw_batch()
        self.note(f"append in {producer}'s transaction {self._describe(partition, messages)}")
        if producer not in self._transactions:
            self._transactions[producer] = await self._start_producer(producer)
        transaction = self._transactions[producer]

        records = [
            BatchRecord(number, current_party().now_ms(), key and key.encode(), value and value.encode())
            for number, (key, value) in enumerate(messages)
        ]
        batch = encode(records, self._random.choice([Compression.NONE, Compression.LZ4]))
        batch = with_producer(batch, transaction.producer_id, transaction.epoch, transaction.sequences[partition])
        await ask(
            self._simulation,
            "produce",
            12,
            lambda response: response.responses[0].partition_responses[0],
            transactional_id=producer,
            acks=-1,
            timeout=_TIMEOUT,
            topic_data=[{"name": TOPIC, "partition_data": [{"index": partition, "records": batch}]}],
        )
        transaction.sequences[partition] += len(messages)
        self.model.append(partition, messages, producer)

    async def end_transaction(self) -> None:
        if not self._transactions:
            return
        producer = self._random.choice(list(self._transactions))
        transaction = self._transactions.pop(producer)
        commits = self._random.random() < 0.5
        self.note(f"{'commit' if commits else 'abort'} {producer}'s transaction")

        identity = {"producer_id": transaction.producer_id, "producer_epoch": transaction.epoch}
        await ask(self._simulation, "end_txn", 5, transactional_id=producer, committed=commits, **identity)
        self.model.end_transaction(producer, commits=commits)
        await until(self._has_all_markers)

    def _draw_batch(self) -> tuple[int, list[Message]]:
        partition = self._random.randrange(len(self.model.logs))
        counts = [1, 2] if self.model.is_plain else [1, 1, 1, 1, 2, 2, 3, 6]
        return partition, [self._draw_message() for _ in range(self._random.choice(counts))]

    def _draw_message(self) -> Message:
        """A value ends with a semicolon, since a durable stream joins values."""
        random = self._random
        number = next(self._numbers)
        if self.model.is_plain:
            return Message(None, f"{number}{'.' * random.choice([0, 100])};")
        value = f"{number}{'.' * random.choice([0, 0, 0, 100, 100, 2500])};"
        if not self.model.is_compacted and random.random() < self._keyless_share:
            return Message(None, value)
        return Message(random.choice(self._keys), None if random.random() < 0.15 else value)

    def _describe(self, partition: int, messages: list[Message]) -> str:
        pairs = [f"{key}={value and value.rstrip('.;')}" for key, value in messages]
        return f"to partition {partition} at {self.model.logs[partition].end}: {' '.join(pairs)}"

    async def _start_producer(self, name: str) -> _Transaction:
        answer = await ask(self._simulation, "init_producer_id", 5, transactional_id=name, transaction_timeout=_TIMEOUT)
        return _Transaction(answer.producer_id, answer.producer_epoch)

    async def _has_all_markers(self) -> bool:
        logs = enumerate(self.model.logs)
        return all([(await stored(self._simulation, index)).end >= log.end for index, log in logs])

    # -- administration ----------------------------------------------------------------------------------------------

    async def create(self) -> None:
        format = self._random.choice(["plain", "batch"])
        self.note(f"create a {format} topic")
        response = await self._simulation.http("POST", "/topics", {"name": TOPIC, "format": format, "partitions": 1})
        assert response.status == 201, response
        self.model = Topic(is_plain=format == "plain")
        await self._let_brokers_agree()

    async def convert(self) -> None:
        if self.model.is_plain:
            self.note("convert")
            await self._mq.convert_topic(TOPIC)
            self.model.is_plain = False
            await self._let_brokers_agree()

    async def add_partition(self) -> None:
        if len(self.model.logs) < _PARTITIONS_MAX:
            self.note("add a partition")
            self.model.grow()
            await self._mq.alter_topic(TOPIC, len(self.model.logs))
            await self._let_brokers_agree()

    async def change_setting(self) -> None:
        name = self._random.choice(list(_SETTINGS))
        await self._set(name, self._random.choice(_SETTINGS[name]))

    async def change_policy(self) -> None:
        await self._set_policy(self._random.choice(["delete", None] if self.model.is_compacted else _COMPACTING))

    async def compact(self) -> None:
        """Compact once, and return to the policy that the topic had."""
        policy = self.model.policy
        await self._set_policy("compact")
        await asyncio.sleep(2)
        await self.compare_with_storage()
        await self._set_policy(policy)

    async def wait(self) -> None:
        await asyncio.sleep(self._random.uniform(0, 3))

    async def _set_policy(self, policy: str | None) -> None:
        if not self.model.is_plain:
            await self._set("cleanup.policy", policy)
            self.model.policy = policy

    async def _set(self, name: str, value: str | None) -> None:
        self.note(f"set {name}={value or 'default'}")
        await self._http("PATCH", "", {"settings": {name: value}})
        await self._let_brokers_agree()

    async def _let_brokers_agree(self) -> None:
        """The other brokers of a cluster hear of a change within half a second."""
        if len(self._simulation.hosts) > 1:
            await asyncio.sleep(0.7)

    async def _http(self, method: str, path: str, body: Any = None) -> None:
        response = await self._simulation.http(method, f"/topics/{TOPIC}{path}", body)
        assert response.status < 300, response

    # -- deletion ----------------------------------------------------------------------------------------------------

    async def delete_records(self) -> None:
        """Delete up to an early record. One more than its offset is inside its frame, if it had one."""
        partition = self._random.randrange(len(self.model.logs))
        log = self.model.logs[partition]
        if self.model.policy == "compact" or not log.records:
            return
        offset = self._random.choice(log.records[:6]).offset + self._random.randrange(2)
        self.note(f"delete the records of partition {partition} before {offset}")

        await ask(
            self._simulation,
            "delete_records",
            2,
            lambda response: response.topics[0].partitions[0],
            topics=[{"name": TOPIC, "partitions": [{"partition_index": partition, "offset": offset}]}],
            timeout=_TIMEOUT,
        )
        log.delete_before(offset)

    async def expire(self) -> None:
        """Turn retention on for a moment. How far it gets depends on the segments."""
        if self.model.policy == "compact":
            return
        await self._set("retention.ms", self._random.choice(["3s", "10s"]))
        await asyncio.sleep(2)
        await self._set("retention.ms", None)
        await asyncio.sleep(1)

        for index, log in enumerate(self.model.logs):
            log.delete_before(min((await stored(self._simulation, index)).start, log.stable_end))
        self.note(f"the partitions start at {[log.start for log in self.model.logs]}")

    async def empty(self) -> None:
        self.note("empty the topic")
        await self._http("DELETE", "/records")
        for log in self.model.logs:
            log.delete_before(log.stable_end)

    async def create_again(self) -> None:
        while self._transactions:
            await self.end_transaction()
        self.note("delete the topic")
        await self._mq.delete_topic(TOPIC)
        await self.create()

    # -- restarts and restores ---------------------------------------------------------------------------------------

    async def restart(self) -> None:
        host = self._random.choice(self._simulation.hosts)
        end = self._random.choice([host.restart, host.kill, host.cut_power])
        self.note(f"{end.__name__} {host.name}")
        await end()
        await self.let_leaders_settle()

    async def back_up(self) -> None:
        self.note("back up")
        backup = (DiskBackup if len(self._simulation.hosts) == 1 else ClusterBackup)(self._simulation)
        await backup.make()
        self._backup = backup, deepcopy(self.model)

    async def restore(self) -> None:
        """The transactional producers start again, which aborts what was open in the backup."""
        if self._backup is None:
            return
        self.note("restore")
        backup, model = self._backup
        await backup.restore()
        await self.let_leaders_settle()

        self.model = deepcopy(model)
        self._transactions.clear()
        for producer in _PRODUCERS:
            await self._start_producer(producer)
            self.model.end_transaction(producer, commits=False)
        await until(self._has_all_markers)

    async def let_leaders_settle(self) -> None:
        """Wait until a cluster has spread its lanes, so that no later operation has an unknown outcome."""

        async def is_settled() -> bool:
            before = self._lanes_led()
            await asyncio.sleep(SETTLED_S / 2)
            return all(before) and sum(before) == LANE_COUNT and before == self._lanes_led()

        if len(self._simulation.hosts) > 1:
            await asyncio.sleep(SETTLED_S)
            await until(is_settled)

    def _lanes_led(self) -> list[int]:
        return [host.broker.led.store_statistics().cluster.lanes_led for host in self._simulation.hosts]
