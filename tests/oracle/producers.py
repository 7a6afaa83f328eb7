"""Producers that send exactly the request that a script names, whether or not a real client would."""

from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NamedTuple

from kio.schema.errors import ErrorCode
from tests.oracle.members import Member
from tests.oracle.routing import code_of
from tests.oracle.scene import START_MS, Scene, word
from tests.support.batches import in_transaction, with_producer
from tests.unit.protocols.kafka.kafka_session import batch


class Versions(NamedTuple):
    """The versions of the requests that a generation of clients sends."""

    init_producer_id: int
    add_to_txn: int
    produce: int
    txn_offset_commit: int
    end_txn: int

    @property
    def adds_explicitly(self) -> bool:
        """Whether these clients send AddPartitionsToTxn and AddOffsetsToTxn."""
        return self.end_txn < 5


PROTOCOLS = {
    "2.5": Versions(3, 1, 8, 3, 1),  # knows neither PRODUCER_FENCED nor TRANSACTION_ABORTABLE
    "3.9": Versions(5, 3, 11, 4, 4),
    "4.0": Versions(5, 3, 12, 5, 5),  # transaction version 2 (KIP-890)
    "4.4": Versions(5, 3, 13, 6, 5),  # topic ids (KIP-1319)
}
"""By the release of Kafka whose clients send them."""


class Identity(NamedTuple):
    producer_id: int
    producer_epoch: int


class Producer:
    """Takes its identity and sequence numbers from the broker's answers. Each public method is a step of a script.

    The option `stale` sends a request with the identity that the producer had before its current one.
    """

    def __init__(self, scene: Scene, versions: Versions, *, transactional: bool) -> None:
        self._scene = scene
        self._versions = versions
        self._id = scene.name if transactional else None
        self._identities = [Identity(-1, -1)]
        self._sequences: Counter[tuple[Identity, str]] = Counter()
        self._sent: list[Callable[[], str]] = []
        self._adopts = True

    def _identity(self, options: tuple[Any, ...]) -> Identity:
        return self._identities[-2 if "stale" in options and len(self._identities) > 2 else -1]

    def _fields(self, options: tuple[Any, ...]) -> dict[str, Any]:
        return {"transactional_id": self._id, **self._identity(options)._asdict()}

    def _send(self, request: Callable[[], str]) -> str:
        self._sent.append(request)
        return request()

    def _adopt(self, answer: Any) -> str:
        """Continue with the identity in an answer, if it has one."""
        if self._id is not None:
            self._scene.settle()
        if answer.error_code is not ErrorCode.none or not hasattr(answer, "producer_id"):
            return word(answer.error_code)
        identity = Identity(answer.producer_id, answer.producer_epoch)
        if self._adopts and identity != self._identities[-1]:
            self._identities.append(identity)
        return f"ok producer {self._scene.producer_ids(identity.producer_id)} epoch {self._scene.epochs(identity)}"

    def init(self, timeout_ms: str | None = None) -> str:
        """InitProducerId of a producer that starts."""
        return self._init({"transactional_id": self._id}, int(timeout_ms or self._scene.timeout_ms))

    def bump(self, *options: str) -> str:
        """InitProducerId of a producer that continues after an error (KIP-360)."""
        return self._init(self._fields(options), self._scene.timeout_ms)

    def _init(self, fields: dict[str, Any], timeout_ms: int) -> str:
        fields["transaction_timeout"] = timedelta(milliseconds=timeout_ms)

        def request() -> str:
            answer = self._adopt(
                self._scene.ask_transaction("init_producer_id", self._versions.init_producer_id, **fields)
            )
            return answer if answer.startswith("ok") else f"{answer}, leaves {self._scene.describe_transaction()}"

        return self._send(request)

    def add(self, partition: str, *options: str) -> str:
        """AddPartitionsToTxn."""
        fields = self._fields(options) | {"topics": [{"name": self._scene.name, "partitions": [int(partition)]}]}
        fields = {f"v3_and_below_{name}": value for name, value in fields.items()}
        return self._add("add_partitions_to_txn", fields)

    def add_group(self, *options: str) -> str:
        """AddOffsetsToTxn."""
        return self._add("add_offsets_to_txn", self._fields(options) | {"group_id": self._scene.name})

    def _add(self, api: str, fields: dict[str, Any]) -> str:
        return self._send(lambda: word(code_of(self._scene.ask_transaction(api, self._versions.add_to_txn, **fields))))

    def offset(self, partition: str, *options: str | Member) -> str:
        """TxnOffsetCommit, for a member of the group if one is named. `earlier` gives the member's previous epoch."""
        fields = self._fields(options) | self._scene.offset_fields(int(partition))
        for member in options:
            if isinstance(member, Member):
                fields |= {"member_id": member.id, "generation_id_or_member_epoch": member.generation(options)}
        version = self._versions.txn_offset_commit
        return self._send(lambda: word(self._scene.ask_group("txn_offset_commit", version, **fields).error_code))

    def produce(self, partition: str, *options: str) -> str:
        """Produce one record, whose value is the number of the step.

        `gap` skips a sequence number, and `outside` sends a batch that is not part of a transaction.
        """
        scene, identity = self._scene, self._identity(options)
        sequence = self._sequences[identity, partition] + ("gap" in options)
        id = None if "outside" in options else self._id
        data = batch(b"%d" % scene.step_number, timestamp_ms=START_MS + scene.step_number)
        data = (in_transaction if id else with_producer)(data, *identity, sequence)
        topic = {"name": scene.name, "topic_id": scene.topic_id}
        topic["partition_data"] = [{"index": int(partition), "records": data}]
        fields = {"transactional_id": id, "acks": -1, "timeout": timedelta(seconds=30), "topic_data": [topic]}

        def request() -> str:
            answer = scene.ask_leader(int(partition), "produce", self._versions.produce, **fields)
            if answer.error_code is not ErrorCode.none:
                return word(answer.error_code)
            self._sequences[identity, partition] = max(self._sequences[identity, partition], sequence + 1)
            return f"ok offset {answer.base_offset}"

        return self._send(request)

    def commit(self, *options: str) -> str:
        """EndTxn."""
        return self._end(self._fields(options) | {"committed": True})

    def abort(self, *options: str) -> str:
        """EndTxn."""
        return self._end(self._fields(options) | {"committed": False})

    def _end(self, fields: dict[str, Any]) -> str:
        return self._send(lambda: self._adopt(self._scene.ask_transaction("end_txn", self._versions.end_txn, **fields)))

    def retry(self) -> str:
        """The last request again, as if its answer had been lost."""
        return self._sent[-1]() if self._sent else "nothing to send"

    def late(self, count: str) -> str:
        """A delayed copy of the request that was sent `count` requests before the last. Nobody uses the answer."""
        if len(self._sent) <= int(count):
            return "nothing to send"
        self._adopts = False
        try:
            return self._sent[-1 - int(count)]()
        finally:
            self._adopts = True
