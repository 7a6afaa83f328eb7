"""Transactional producers and group members that follow Kafka's protocol, on a network that does not.

Requests are delayed and duplicated, and a client that waits too long gives up and aborts while its request is still on
its way. Nobody tells a producer that another has taken its transactional id: it goes on as a zombie until it is fenced.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from random import Random
from typing import Any

from kio.schema.errors import ErrorCode
from tests.simulation.interleaving.brokers import Cluster, Single
from tests.simulation.interleaving.history import Attempt, History, Outcome

from logmq.broker.tables.coordinators import index_of
from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicPartition
from logmq.records.batches import with_producer
from logmq.records.records import BatchRecord, encode

INPUT = "input"
OUTPUTS = [TopicPartition("output", index) for index in range(3)]
TIMEOUT = timedelta(seconds=2)

_RETRIABLE = {
    ErrorCode.not_coordinator,
    ErrorCode.coordinator_not_available,
    ErrorCode.coordinator_load_in_progress,
    ErrorCode.not_leader_or_follower,
    ErrorCode.not_enough_replicas,
    ErrorCode.kafka_storage_error,
    ErrorCode.unknown_topic_or_partition,
    ErrorCode.unstable_offset_commit,
}


class Failed(Exception):
    """A request was refused, or the client has stopped waiting for its response."""


@dataclass
class Scene:
    """What all clients share."""

    brokers: Single | Cluster
    random: Random
    history: History
    is_over: bool = False

    def coordinator(self, topic: str, name: str) -> TopicPartition:
        return TopicPartition(topic, index_of(name, self.brokers.servers[0].broker.groups.coordinators.partition_count))

    async def pause(self) -> None:
        """Mostly a moment; now and then for longer than a transaction may take."""
        is_long = self.random.random() < 0.01
        await asyncio.sleep(self.random.uniform(1.5, 3.5) if is_long else self.random.uniform(0, 0.01))


class Connections:
    """One client's requests."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._on_the_way: list[asyncio.Task[Any]] = []

    async def ask(
        self,
        partition: TopicPartition,
        api: str,
        version: int,
        fields: dict[str, Any],
        code_in: Callable[[Any], ErrorCode] = lambda response: response.error_code,
        *,
        is_reliable: bool = False,
    ) -> Any:
        """Send a request to the leader of a partition until it is answered. Raises: Failed."""
        random = self._scene.random
        for _ in range(200):
            request = self._send(partition, api, version, fields, random.uniform(0, 0.004))
            if not is_reliable and random.random() < 0.1:
                self._send(partition, api, version, fields, random.expovariate(30))
            is_impatient = not is_reliable and random.random() < 0.06
            await asyncio.wait([request], timeout=random.uniform(0, 0.004) if is_impatient else 10)
            if not request.done():
                break
            code = code_in(request.result())
            if code is ErrorCode.none:
                return request.result()
            if code not in _RETRIABLE:
                raise Failed(code)
            await asyncio.sleep(0.1)
        raise Failed(None)

    def _send(
        self, partition: TopicPartition, api: str, version: int, fields: dict[str, Any], delay_s: float
    ) -> asyncio.Task[Any]:
        server = self._scene.brokers.leader(partition)

        async def travel() -> Any:
            await asyncio.sleep(delay_s)
            return await server.ask(api, version, fields)

        self._on_the_way = [task for task in self._on_the_way if not task.done() or task.exception()]
        self._on_the_way.append(asyncio.ensure_future(travel()))
        return self._on_the_way[-1]

    async def settle(self) -> bool:
        """Wait for the requests that are still on their way; returns whether all were answered."""
        return not (await asyncio.wait(self._on_the_way, timeout=10))[1]


class Member:
    """A member of a KIP-848 group. It gives partitions up at once, even in the middle of a transaction."""

    def __init__(self, scene: Scene, group: str, name: str) -> None:
        self._scene = scene
        self._group = group
        self._name = name
        self._connections = Connections(scene)
        self.id, self.epoch, self.inputs = "", 0, []

    async def run(self) -> None:
        """Join and leave again and again."""
        random = self._scene.random
        while not self._scene.is_over:
            self.id, self.epoch, self.inputs, owned = f"{self._name}-{random.getrandbits(32)}", 0, [], ()
            try:
                for _ in range(random.randrange(3, 30)):
                    response = await self._heartbeat(self.epoch, owned)
                    owned = owned if response.assignment is None else response.assignment.topic_partitions
                    self.epoch, self.inputs = response.member_epoch, [n for one in owned for n in one.partitions]
                    await asyncio.sleep(random.uniform(0.01, 0.1))
                self.inputs = []
                await self._heartbeat(-1, ())
            except Failed:
                await asyncio.sleep(0.1)

    async def _heartbeat(self, epoch: int, owned: Any) -> Any:
        fields = {
            "group_id": self._group,
            "member_id": self.id,
            "member_epoch": epoch,
            "rebalance_timeout": timedelta(seconds=5),
            "subscribed_topic_names": (INPUT,),
            "topic_partitions": [{"topic_id": one.topic_id, "partitions": one.partitions} for one in owned],
        }
        coordinator = self._scene.coordinator(OFFSETS_TOPIC, self._group)
        return await self._connections.ask(coordinator, "consumer_group_heartbeat", 1, fields, is_reliable=True)


class Producer:
    """Copies an input, one offset in each transaction. `is_new` selects the protocol of Kafka 4 (KIP-890).

    Its input is one of those that `member` has at the moment; without a member, the first of a group of its own.
    """

    def __init__(self, scene: Scene, name: str, id: str, group: str, member: Member | None, *, is_new: bool) -> None:
        self._scene = scene
        self._name = name
        self._id = id
        self._group = group
        self._member = member
        self._is_new = is_new
        self._connections = Connections(scene)
        self._identity = {"producer_id": -1, "producer_epoch": -1}
        self._sequences: dict[TopicPartition, int] = {}

    async def run(self, input_of: Callable[[str, int], int]) -> None:
        """Work until the producer is fenced. `input_of` numbers the inputs of all groups for the history."""
        try:
            await self._init()
            while not self._scene.is_over:
                await self._scene.pause()
                if self._member is None or self._member.inputs:
                    await self._transact(input_of)
        except Failed:
            pass

    async def _transact(self, input_of: Callable[[str, int], int]) -> None:
        """One transaction, and the recovery if it fails. Raises: Failed: the producer cannot go on."""
        random, member = self._scene.random, self._member
        index = 0 if member is None else random.choice(member.inputs)
        caller = {} if member is None else {"member_id": member.id, "generation_id_or_member_epoch": member.epoch}
        offset = await self._fetch_offset(index)
        attempt = self._scene.history.begin(self._name, input_of(self._group, index), offset)
        try:
            for _ in range(random.randint(1, 3)):
                await self._produce(random.choice(OUTPUTS), attempt)
                await self._scene.pause()
            await self._commit_offset(index, offset + 1, caller)
            if random.random() < 0.15:
                raise Failed(None)
        except Failed:
            await self._abort()
            return
        attempt.outcome = Outcome.UNKNOWN
        try:
            await self._end(commit=True)
            attempt.outcome = Outcome.COMMITTED
        except Failed:
            await self._init()

    async def _abort(self) -> None:
        """Old producers need a new epoch afterwards, as they do not know which of their batches were stored."""
        try:
            await self._end(commit=False)
            if self._is_new:
                return
        except Failed:
            pass
        await self._init()

    async def _ask_coordinator(self, api: str, version: int, fields: dict[str, Any], *more: Any, **how: bool) -> Any:
        coordinator = self._scene.coordinator(TRANSACTIONS_TOPIC, self._id)
        return await self._connections.ask(coordinator, api, version, fields, *more, **how)

    @property
    def _fields(self) -> dict[str, Any]:
        return {"transactional_id": self._id, **self._identity}

    def _become(self, response: Any) -> None:
        self._identity = {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}
        self._sequences.clear()
        self._scene.history.granted(self._name, response.producer_id, response.producer_epoch)

    async def _init(self) -> None:
        fields = {**self._fields, "transaction_timeout": TIMEOUT}
        self._become(await self._ask_coordinator("init_producer_id", 4, fields, is_reliable=True))

    async def _end(self, *, commit: bool) -> None:
        fields = {**self._fields, "committed": commit}
        response = await self._ask_coordinator("end_txn", 5 if self._is_new else 3, fields)
        if self._is_new:
            self._become(response)
        elif commit and not await self._connections.settle():
            # With one epoch for all transactions, no broker can tell a late request from one of the next transaction.
            await self._init()

    async def _fetch_offset(self, index: int) -> int:
        def code_in(response: Any) -> ErrorCode:
            (group,) = response.groups
            return group.error_code if group.error_code else group.topics[0].partitions[0].error_code

        group = {"group_id": self._group, "topics": ({"name": INPUT, "partition_indexes": (index,)},)}
        response = await self._connections.ask(
            self._scene.coordinator(OFFSETS_TOPIC, self._group),
            *("offset_fetch", 8, {"groups": (group,), "require_stable": True}, code_in),
            is_reliable=True,
        )
        return max(0, response.groups[0].topics[0].partitions[0].committed_offset)

    async def _produce(self, partition: TopicPartition, attempt: Attempt) -> None:
        if not self._is_new:
            await self._add_partition(partition)
        sequence = self._sequences.get(partition, 0)
        batch = encode([BatchRecord(0, 0, None, attempt.new_value().encode())])
        data = {"index": partition.index, "records": with_producer(batch, *self._identity.values(), sequence)}
        topic = {"name": partition.topic, "partition_data": (data,)}
        fields = {"transactional_id": self._id, "acks": -1, "timeout": TIMEOUT, "topic_data": (topic,)}
        await self._connections.ask(
            *(partition, "produce", 12 if self._is_new else 9, fields),
            lambda response: response.responses[0].partition_responses[0].error_code,
        )
        self._sequences[partition] = sequence + 1

    async def _add_partition(self, partition: TopicPartition) -> None:
        fields = {**self._fields, "topics": ({"name": partition.topic, "partitions": (partition.index,)},)}
        await self._ask_coordinator(
            *("add_partitions_to_txn", 3, {f"v3_and_below_{name}": value for name, value in fields.items()}),
            lambda response: response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
            is_reliable=True,
        )

    async def _commit_offset(self, index: int, offset: int, caller: dict[str, Any]) -> None:
        fields = {**self._fields, "group_id": self._group}
        if not self._is_new:
            await self._ask_coordinator("add_offsets_to_txn", 3, fields, is_reliable=True)
        committed = {"partition_index": index, "committed_offset": offset, "committed_metadata": ""}
        fields |= {**caller, "topics": ({"name": INPUT, "partitions": (committed,)},)}
        await self._connections.ask(
            *(self._scene.coordinator(OFFSETS_TOPIC, self._group), "txn_offset_commit", 5 if self._is_new else 3),
            *(fields, lambda response: response.topics[0].partitions[0].error_code),
        )
