"""What happens to the topic. Each operation is applied to the product and to the model."""

import asyncio
from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import count
from typing import Any

from tests.simulation.parties import current_party
from tests.simulation.product.index_files import IndexFiles
from tests.simulation.product.log.connections import TOPIC, ask, until
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup, stored
from tests.simulation.product.log.model import Log, Message, Topic
from tests.simulation.product.simulation import Simulation

from logmq.records.batches import Compression, with_producer
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.membership.moves import SETTLED_S

KEYS = "abcd"
PRODUCERS = ["ann", "bob"]
_TIMEOUT = timedelta(minutes=15)

Draft = tuple[str | None, int | None]
"""A key, and by how many bytes to pad its value; None for a tombstone."""


@dataclass
class _Transaction:
    producer_id: int
    epoch: int
    sequences: Counter[int] = field(default_factory=Counter)


class Operations:
    def __init__(self, simulation: Simulation) -> None:
        self.model: Topic
        self._simulation = simulation
        self._mq = simulation.client()
        self._numbers = count()
        self._transactions: dict[str, _Transaction] = {}
        self._backup: tuple[DiskBackup | ClusterBackup, Topic] | None = None

    async def compare_with_storage(self) -> None:
        """Raises: Violation."""
        self.model.follow([await stored(self._simulation, index) for index in range(len(self.model.logs))])

    # -- writing -----------------------------------------------------------------------------------------------------

    async def append(self, partition: int, drafts: list[Draft], client: str = "python") -> None:
        """Only the Python client's batches have a producer, which decides what compaction leaves of them."""
        messages = self._messages(drafts)
        if client == "http":
            records = [{"partition": partition, **message._asdict()} for message in messages]
            await self._http("POST", "/records", {"records": records})
        elif client == "kafka":
            await self._produce(partition, _batch_of(messages, "NONE"), None)
        else:
            async with self._mq.topic(TOPIC, str).buffered() as buffer:
                for key, value in messages:
                    await buffer.send(value, key=key, partition=partition)
        self.model.append(partition, messages)

    async def append_in_transaction(
        self, producer: str, partition: int, drafts: list[Draft], codec: str = "NONE"
    ) -> None:
        messages = self._messages(drafts)
        if producer not in self._transactions:
            self._transactions[producer] = await self._start_producer(producer)
        transaction = self._transactions[producer]

        batch = _batch_of(messages, codec)
        batch = with_producer(batch, transaction.producer_id, transaction.epoch, transaction.sequences[partition])
        await self._produce(partition, batch, producer)
        transaction.sequences[partition] += len(messages)
        self.model.append(partition, messages, producer)

    async def _produce(self, partition: int, batch: bytes, producer: str | None) -> None:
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

    async def end_transaction(self, producer: str, decision: str) -> None:
        transaction = self._transactions.pop(producer)
        commits = decision == "commit"
        identity = {"producer_id": transaction.producer_id, "producer_epoch": transaction.epoch}
        await ask(self._simulation, "end_txn", 5, transactional_id=producer, committed=commits, **identity)
        self.model.end_transaction(producer, commits=commits)
        await until(self._has_all_markers)

    def _messages(self, drafts: list[Draft]) -> list[Message]:
        """A value ends with a semicolon, since a durable stream joins values."""
        return [
            Message(key, None if padding is None else f"{next(self._numbers)}{'.' * padding};")
            for key, padding in drafts
        ]

    async def _start_producer(self, name: str) -> _Transaction:
        answer = await ask(self._simulation, "init_producer_id", 5, transactional_id=name, transaction_timeout=_TIMEOUT)
        return _Transaction(answer.producer_id, answer.producer_epoch)

    async def _has_all_markers(self) -> bool:
        logs = enumerate(self.model.logs)
        return all([(await stored(self._simulation, index)).end >= log.end for index, log in logs])

    # -- administration ----------------------------------------------------------------------------------------------

    async def create(self, format: str, partition_count: int = 1, key_hash: str | None = None) -> None:
        """Create the topic, or replace it. `key_hash` is that of its producers, which the broker is not told."""
        for producer, decision in zip(list(self._transactions), ["commit", "abort"], strict=False):
            await self.end_transaction(producer, decision)
        if TOPIC in await self._mq.topics():
            await self._mq.delete_topic(TOPIC)

        body = {"name": TOPIC, "format": format, "partitions": partition_count}
        response = await self._simulation.http("POST", "/topics", body)
        assert response.status == 201, response
        self.model = Topic(format == "plain", [Log() for _ in range(partition_count)], key_hash)
        await self._let_brokers_agree()

    async def convert(self) -> None:
        await self._mq.convert_topic(TOPIC)
        self.model.is_plain = False
        await self._let_brokers_agree()

    async def add_partition(self) -> None:
        self.model.grow()
        await self._mq.alter_topic(TOPIC, len(self.model.logs))
        await self._let_brokers_agree()

    async def change_hash(self, key_hash: str) -> None:
        await self.change_setting("key.hash", key_hash)
        self.model.key_hash = key_hash
        self.model.is_hash_fixed = True

    async def change_setting(self, name: str, value: str | None) -> None:
        await self._http("PATCH", "", {"settings": {name: value}})
        await self._let_brokers_agree()

    async def change_policy(self, policy: str | None) -> None:
        if not self.model.is_plain:
            await self.change_setting("cleanup.policy", policy)
            self.model.policy = policy

    async def compact(self, seconds: float) -> None:
        """Compact for a time, and return to the policy that the topic had."""
        policy = self.model.policy
        await self.change_policy("compact")
        await asyncio.sleep(seconds)
        await self.compare_with_storage()
        await self.change_policy(policy)

    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def _let_brokers_agree(self) -> None:
        """The other brokers of a cluster hear of a change within half a second."""
        if len(self._simulation.hosts) > 1:
            await asyncio.sleep(0.7)

    async def _http(self, method: str, path: str, body: Any = None) -> None:
        response = await self._simulation.http(method, f"/topics/{TOPIC}{path}", body)
        assert response.status < 300, response

    # -- deletion ----------------------------------------------------------------------------------------------------

    async def delete_records(self, partition: int, offset: int) -> None:
        await ask(
            self._simulation,
            "delete_records",
            2,
            lambda response: response.topics[0].partitions[0],
            topics=[{"name": TOPIC, "partitions": [{"partition_index": partition, "offset": offset}]}],
            timeout=_TIMEOUT,
        )
        self.model.logs[partition].delete_before(offset)

    async def expire(self, retention: str) -> None:
        """Turn retention on for a moment. How far it gets depends on the segments."""
        await self.change_setting("retention.ms", retention)
        await asyncio.sleep(2)
        await self.change_setting("retention.ms", None)
        await asyncio.sleep(1)

        for index, log in enumerate(self.model.logs):
            log.delete_before(min((await stored(self._simulation, index)).start, log.stable_end))

    async def empty(self) -> None:
        await self._http("DELETE", "/records")
        for log in self.model.logs:
            log.delete_before(log.stable_end)

    async def damage_index(self) -> None:
        files = IndexFiles(self._simulation)
        for name in files.read():
            files.write(name, b"")

    # -- restarts and restores ---------------------------------------------------------------------------------------

    async def restart(self, how: str, host_number: int = 0) -> None:
        await getattr(self._simulation.hosts[host_number], how)()
        await self.let_leaders_settle()

    async def back_up(self) -> None:
        backup = (DiskBackup if len(self._simulation.hosts) == 1 else ClusterBackup)(self._simulation)
        await backup.make()
        self._backup = backup, deepcopy(self.model)

    async def restore(self) -> None:
        """The transactional producers start again, which aborts what was open in the backup."""
        if self._backup is None:
            return
        backup, model = self._backup
        await backup.restore()
        await self.let_leaders_settle()

        self.model = deepcopy(model)
        self._transactions.clear()
        for producer in PRODUCERS:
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


def _batch_of(messages: list[Message], codec: str) -> bytes:
    records = [
        BatchRecord(number, current_party().now_ms(), key and key.encode(), value and value.encode())
        for number, (key, value) in enumerate(messages)
    ]
    return encode(records, Compression[codec])
