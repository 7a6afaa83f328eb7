"""Sends each request to the broker that is responsible for it, and retries it as clients do."""

from collections.abc import Callable
from typing import Any, NamedTuple

from kio.schema.errors import ErrorCode
from tests.oracle.wire import Wire, poll
from tests.unit.protocols.kafka.kafka_session import metadata_fields

_RETRIABLE = {
    ErrorCode.concurrent_transactions,
    ErrorCode.coordinator_load_in_progress,
    ErrorCode.coordinator_not_available,
    ErrorCode.not_coordinator,
    ErrorCode.not_leader_or_follower,
    ErrorCode.unknown_topic_id,
    ErrorCode.unknown_topic_or_partition,
}
_PARTS: dict[str, Callable[[Any], Any]] = {
    "add_partitions_to_txn": lambda whole: whole.results_by_topic_v3_and_below[0].results_by_partition[0],
    "create_topics": lambda whole: whole.topics[0],
    "delete_groups": lambda whole: whole.results[0],
    "describe_groups": lambda whole: whole.groups[0],
    "describe_transactions": lambda whole: whole.transaction_states[0],
    "fetch": lambda whole: whole.responses[0].partitions[0],
    "leave_group": lambda whole: whole if whole.error_code else whole.members[0],
    "list_offsets": lambda whole: whole.topics[0].partitions[0],
    "offset_commit": lambda whole: whole.topics[0].partitions[0],
    "offset_delete": lambda whole: whole if whole.error_code else whole.topics[0].partitions[0],
    "offset_fetch": lambda whole: whole.groups[0],
    "produce": lambda whole: whole.responses[0].partition_responses[0],
    "txn_offset_commit": lambda whole: whole.topics[0].partitions[0],
}
"""Each request names one topic, partition or group. This is where its response has the answer for that."""


class Coordinator(NamedTuple):
    """The coordinator of a group (key type 0) or of a transactional id (1)."""

    key: str
    key_type: int


class Leader(NamedTuple):
    """The leader of a partition."""

    topic: str
    partition: int


Target = Coordinator | Leader | None
"""None is the broker that the router was given."""


def code_of(answer: Any) -> ErrorCode:
    """The error code of a response or of a part of it."""
    return answer.partition_error_code if hasattr(answer, "partition_error_code") else answer.error_code


class Router:
    """Keeps a connection for each target."""

    def __init__(self, port: int) -> None:
        self._opened = [Wire(port)]
        self._wires: dict[Target, Wire] = {None: self._opened[0]}

    def ask(self, target: Target, api: str, version: int, **fields: Any) -> Any:
        """The final answer to a request: its response, or the part of it that `_PARTS` selects."""

        def attempt() -> Any:
            if target not in self._wires:
                self._wires[target] = self.connect(target)
            whole = self._wires[target].ask(api, version, **fields)
            answer = _PARTS[api](whole) if api in _PARTS else whole
            if target is not None and code_of(answer) in _RETRIABLE:
                self._wires.pop(target).close()
            return answer

        return poll(attempt, lambda answer: code_of(answer) not in _RETRIABLE)

    def connect(self, target: Coordinator | Leader) -> Wire:
        """A new connection, which is closed with the router."""
        if isinstance(target, Coordinator):
            port = self.ask(None, "find_coordinator", 3, **target._asdict()).port
        else:
            port = poll(lambda: self._leader_port(target), bool)
        self._opened.append(Wire(port))
        return self._opened[-1]

    def _leader_port(self, target: Leader) -> int | None:
        answer = self._wires[None].ask("metadata", 9, **metadata_fields(target.topic, create=False))
        leaders = {each.partition_index: each.leader_id for each in answer.topics[0].partitions}
        return {each.node_id: each.port for each in answer.brokers}.get(leaders.get(target.partition))

    def close(self) -> None:
        for wire in self._opened:
            wire.close()
