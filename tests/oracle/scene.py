"""The topic, transactional id and group of one script, and what anybody can see of them.

Answers are described in words that do not depend on a broker's choices: producer ids and epochs are numbered in the
order in which they first appear.
"""

import time
from collections.abc import Hashable
from datetime import timedelta
from functools import partial
from typing import Any
from uuid import UUID, uuid4

from kio.schema.errors import ErrorCode
from tests.oracle.routing import Coordinator, Leader, Router
from tests.oracle.wire import poll
from tests.unit.protocols.kafka.kafka_session import fetch_fields

from logmq.records.batches import headers
from logmq.records.records import decode

PARTITIONS = (0, 1)
START_MS = int(time.time() - 3600) * 1000
"""The timestamp of a record is this plus the number of its step."""

_TRANSACTIONAL, _CONTROL = 0x10, 0x20
_LATEST = -1


def word(code: ErrorCode) -> str:
    """An error code as Kafka writes it, or `ok`."""
    return "ok" if code is ErrorCode.none else code.name.upper()


class Numbering:
    """Numbers values from 1, in the order of their first appearance."""

    def __init__(self) -> None:
        self._numbers: dict[Hashable, int] = {}

    def __call__(self, value: Hashable) -> int:
        return self._numbers.setdefault(value, len(self._numbers) + 1)


class Scene:
    """Creates a topic with two partitions. Its name is also that of the group and the transactional id."""

    def __init__(self, router: Router, timeout_ms: int) -> None:
        self.router = router
        self.name = f"oracle-{uuid4().hex}"
        self.timeout_ms = timeout_ms
        self.step_number = 0
        self.producer_ids, self.epochs, self.generations = Numbering(), Numbering(), Numbering()
        self.group_coordinator = Coordinator(self.name, 0)
        self.ask_group = partial(router.ask, self.group_coordinator)
        self.ask_transaction = partial(router.ask, Coordinator(self.name, 1))
        self.topic_id = self._create_topic()

    def ask_leader(self, partition: int, api: str, version: int, **fields: Any) -> Any:
        return self.router.ask(Leader(self.name, partition), api, version, **fields)

    def _create_topic(self) -> UUID:
        topic = {"name": self.name, "num_partitions": 2, "replication_factor": 1, "assignments": (), "configs": ()}
        created = self.router.ask(None, "create_topics", 7, topics=[topic])
        assert created.error_code is ErrorCode.none, created
        # Kafka's first answers would otherwise depend on whether it has created its internal topics and this one.
        self._transaction()
        self.fetch_offsets()
        for partition in PARTITIONS:
            self._list_offset(partition, _LATEST, committed=False)
        return created.topic_id

    def await_group_coordinator(self) -> None:
        """Wait until the group coordinator knows the topic, which in Kafka it learns a moment after its creation."""
        probe = Coordinator(f"{self.name}-probe", 0)
        fields = {"group_id": probe.key, "member_id": "probe", "member_epoch": 0, "topic_partitions": []}
        fields |= {"rebalance_timeout": timedelta(minutes=1), "subscribed_topic_names": [self.name]}
        join = partial(self.router.ask, probe, "consumer_group_heartbeat", 1, **fields)
        poll(join, lambda one: one.assignment.topic_partitions)

    # -- the transaction ---------------------------------------------------------------------------------------------

    def _transaction(self) -> Any:
        return self.ask_transaction("describe_transactions", 0, transactional_ids=[self.name])

    def settle(self) -> None:
        """Wait until a decided transaction has its markers, which Kafka writes after it has answered."""
        poll(self._transaction, lambda one: not one.transaction_state.startswith("Prepare"), 0.002)

    def await_timeout(self) -> None:
        """Wait until the broker has aborted the open transaction, if there is one."""
        poll(self._transaction, lambda one: one.transaction_state != "Ongoing", 0.05)
        self.settle()

    def describe_transaction(self) -> str:
        """The state of the transactional id, and the partitions of the topic that take part."""
        one = self._transaction()
        if one.error_code is not ErrorCode.none:
            return word(one.error_code)
        partitions = sorted(index for topic in one.topics if topic.topic == self.name for index in topic.partitions)
        return f"{one.transaction_state} {partitions}"

    # -- records and offsets -----------------------------------------------------------------------------------------

    def read(self) -> str:
        """For each partition, the records that a `read_committed` consumer gets, and how far it can read."""
        return "; ".join(self._read(partition) for partition in PARTITIONS)

    def _read(self, partition: int) -> str:
        values, offset = [], 0
        while True:
            fields = fetch_fields(self.name, {partition: offset}, isolation_level=1)
            one = self.ask_leader(partition, "fetch", 12, **fields)
            assert one.error_code is ErrorCode.none, one
            if not one.records:
                return f"[{' '.join(values)}] stable {one.last_stable_offset} of {one.high_watermark}"
            more, offset = _committed(bytes(one.records), one.aborted_transactions or ())
            values += more

    def find_time(self, step: str, isolation: str = "committed") -> str:
        """The first offset of partition 0 that was produced in this step or later; `latest` and `largest` also work."""
        timestamp = {"latest": _LATEST, "largest": -3}.get(step) or START_MS + int(step)
        one = self._list_offset(0, timestamp, committed=isolation == "committed")
        return f"{word(one.error_code)} offset {one.offset}"

    def _list_offset(self, partition: int, timestamp: int, *, committed: bool) -> Any:
        topics = [{"name": self.name, "partitions": [{"partition_index": partition, "timestamp": timestamp}]}]
        fields = {"replica_id": -1, "isolation_level": int(committed), "topics": topics}
        return self.ask_leader(partition, "list_offsets", 9, **fields)

    def fetch_offsets(self) -> str:
        """The group's offsets, first for a client that waits for pending ones, then for one that does not."""
        return "; ".join(self._fetch_offsets(stable=stable) for stable in (True, False))

    def _fetch_offsets(self, *, stable: bool) -> str:
        group = {"group_id": self.name, "topics": [{"name": self.name, "partition_indexes": PARTITIONS}]}
        one = self.ask_group("offset_fetch", 9, groups=[group], require_stable=stable)
        if one.error_code is not ErrorCode.none:
            return word(one.error_code)
        found = sorted(one.topics[0].partitions, key=lambda each: each.partition_index)
        return " ".join(word(each.error_code) if each.error_code else str(each.committed_offset) for each in found)

    def offset_fields(self, partition: int) -> dict[str, Any]:
        """The fields that commit the number of the current step as the offset of a partition."""
        offset = {"partition_index": partition, "committed_offset": self.step_number, "committed_metadata": ""}
        return {
            "group_id": self.name,
            "topics": [{"name": self.name, "topic_id": self.topic_id, "partitions": [offset]}],
        }

    def delete_group(self) -> str:
        return word(self.ask_group("delete_groups", 2, groups_names=[self.name]).error_code)

    def delete_offset(self, partition: str) -> str:
        topics = [{"name": self.name, "partitions": [{"partition_index": int(partition)}]}]
        return word(self.ask_group("offset_delete", 0, group_id=self.name, topics=topics).error_code)


def _committed(data: bytes, aborted: Any) -> tuple[list[str], int]:
    """The values that Kafka's consumers keep of a fetch, and the offset at which they continue."""
    upcoming = sorted((each.first_offset, each.producer_id) for each in aborted)
    aborting: set[int] = set()
    values, next_offset = [], 0
    for position, header in headers(data):
        next_offset = header.next_offset
        while upcoming and upcoming[0][0] < next_offset:
            aborting.add(upcoming.pop(0)[1])
        records = list(decode(data[position:], header.size))
        if header.attributes & _CONTROL:
            if records[0].key[2:4] == b"\0\0":  # an abort marker
                aborting.discard(header.producer_id)
        elif not (header.attributes & _TRANSACTIONAL and header.producer_id in aborting):
            values += [record.value.decode() for record in records]
    return values, next_offset
