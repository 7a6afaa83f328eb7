"""The calls by which brokers ask each other about transactional ids: `Coordination` in a cluster."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from logmq.broker.transactions.coordinator import Identity
from logmq.broker.transactions.transactions import Transactions
from logmq.model import TopicPartition
from logmq.peers.link import Procedure
from logmq.peers.peers import Asking
from logmq.peers.routes import Routes
from logmq.peers.service import PeerService, Reply
from logmq.storage.engine import Node


class BeginQuestion(msgspec.Struct, frozen=True, array_like=True):
    """See `Coordination.begin`."""

    id: str
    timeout_ms: int


class PartQuestion(msgspec.Struct, frozen=True, array_like=True):
    """See `Coordination.take_part`."""

    id: str
    producer: Identity
    partitions: list[TopicPartition]
    group: str | None
    adds: bool


class EndQuestion(msgspec.Struct, frozen=True, array_like=True):
    """See `Coordination.end`."""

    id: str
    producer: Identity
    commit: bool


class ProducerAnswer(msgspec.Struct, frozen=True, array_like=True):
    """What the producer is from now on."""

    producer: Identity


class PartAnswer(msgspec.Struct, frozen=True, array_like=True):
    """The number of the producer's last decision; 0 from brokers of earlier versions."""

    last_decision: int = 0


BEGIN = Procedure("transactions.begin", BeginQuestion, ProducerAnswer)
TAKE_PART = Procedure("transactions.take_part", PartQuestion, PartAnswer)
END = Procedure("transactions.end", EndQuestion, ProducerAnswer)


class TransactionService:
    """Answers these calls for what this broker coordinates."""

    def __init__(self, transactions: Transactions, service: PeerService) -> None:
        self._transactions = transactions
        service.serve(BEGIN, self._begin)
        service.serve(TAKE_PART, self._take_part)
        service.serve(END, self._end)

    async def _begin(self, question: BeginQuestion, _: bytes) -> Reply:
        return Reply(ProducerAnswer(await self._transactions.begin(question.id, question.timeout_ms)))

    async def _take_part(self, question: PartQuestion, _: bytes) -> Reply:
        last_decision = await self._transactions.take_part(
            question.id, question.producer, question.partitions, question.group, adds=question.adds
        )
        return Reply(PartAnswer(last_decision))

    async def _end(self, question: EndQuestion, _: bytes) -> Reply:
        producer = await self._transactions.end(question.id, question.producer, commit=question.commit)
        return Reply(ProducerAnswer(producer))


class RoutedTransactions:
    """`Coordination` of all transactional ids of a cluster. A request that may have been carried out is repeated: the
    coordinator recognises it."""

    def __init__(self, here: Transactions, routes: Routes, peers: Asking) -> None:
        self._here = here
        self._routes = routes
        self._peers = peers

    async def begin(self, id: str, timeout_ms: int) -> Identity:
        """See `Coordination.begin`."""

        async def there(node: Node) -> Identity:
            return (await self._peers.ask(node, BEGIN, BeginQuestion(id, timeout_ms))).fields.producer

        return await self._routes.ask_leader(
            self._here.partition_of(id), lambda: self._here.begin(id, timeout_ms), there
        )

    async def take_part(
        self,
        id: str,
        producer: Identity,
        partitions: Collection[TopicPartition] = (),
        group: str | None = None,
        *,
        adds: bool,
    ) -> int:
        """See `Coordination.take_part`."""

        async def there(node: Node) -> int:
            question = PartQuestion(id, producer, list(partitions), group, adds)
            return (await self._peers.ask(node, TAKE_PART, question)).fields.last_decision

        return await self._routes.ask_leader(
            self._here.partition_of(id),
            lambda: self._here.take_part(id, producer, partitions, group, adds=adds),
            there,
        )

    async def end(self, id: str, producer: Identity, *, commit: bool) -> Identity:
        """See `Coordination.end`."""

        async def there(node: Node) -> Identity:
            return (await self._peers.ask(node, END, EndQuestion(id, producer, commit))).fields.producer

        return await self._routes.ask_leader(
            self._here.partition_of(id), lambda: self._here.end(id, producer, commit=commit), there
        )
