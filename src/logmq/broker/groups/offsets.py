"""The committed offsets of consumer groups, stored as a log.

Each commit is a record in the topic `__consumer_offsets`, a line of JSON:

    {"group": "billing", "topic": "orders", "partition": 0, "offset": 4711, "committed_ms": ...}
    {"group": "billing", "topic": "orders", "partition": 0, "offset": null}        deletes one offset
    {"group": "billing", "deleted": true}                                          deletes the group
    {"group": "billing", "membership": {...}}       its members, see membership.py; null when the last one has left

A membership has "since", the epoch of the last loss of data before it was stored, if there was one. After another loss
it is ignored: its members would commit offsets of records that are gone.

A record also has the "metadata" and the "leader_epoch" that the client sent, if any. The last record for a group and
partition counts. One with a "producer_id" belongs to that producer's transaction and does not count yet. When the
transaction ends, it is deleted (its offset is null); if it commits, the same record without the producer follows.
The number of the decision is stored with them, as the deletion of an offset that never exists:

    {"group": "", "producer_id": 7, "topic": "", "partition": 0, "offset": null, "decision": 4711}

The rows of unused.py have the same form, with "uptime_ms" and "unused" instead of "decision".
"""

import asyncio
import json
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import starmap
from json.encoder import encode_basestring_ascii as quoted
from typing import Any, NamedTuple

from msgspec import structs

from logmq.broker.groups.deleted import DeletedOffsets
from logmq.broker.groups.entries import NO_LEADER_EPOCH, OffsetEntry, StoredOffset, undecided
from logmq.broker.groups.losses import NO_LOSS, Loss, TopicLoss
from logmq.broker.groups.pending import PendingOffsets
from logmq.broker.groups.unused import UnusedGroups, Uptime
from logmq.broker.tables.table import Table
from logmq.errors import InvalidGroupName, OffsetsLost
from logmq.limits import GROUP_NAME_SIZE_MAX
from logmq.model import TopicPartition
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore

_RECORD_SIZE_TYPICAL = 100
_POLL_S = 0.01


class AddedPartitions(NamedTuple):
    """Partitions that a topic did not have at some time; by default, until just now."""

    indexes: range
    time_ms: int = sys.maxsize


class StoredMembers(NamedTuple):
    """The row with the members of a group. `line` is the whole row as JSON; None once the last member has left."""

    group: str
    line: bytes | None


class Decision(NamedTuple):
    """The row that says that a producer's transaction has ended with the decision of this number."""

    producer_id: int
    number: int


type OffsetsRow = OffsetEntry | StoredMembers | Decision | Uptime


class CommittedOffsets(Table[OffsetsRow]):
    """The offsets and members of the groups in one partition of the topic.

    While part of the log is unreadable, only offsets that were committed after that part are served: see `check`.
    """

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        super().__init__(store, partition)
        self._groups: dict[str, dict[TopicPartition, StoredOffset]] = {}
        """Only groups that have offsets."""
        self._memberships: dict[str, bytes] = {}
        """The stored rows of groups that have members."""
        self.problems = store.metrics.problems
        self.unused = UnusedGroups()
        self.losses: dict[str, dict[str, TopicLoss]] = {}
        """What groups have recently lost to retention, by group and topic. It is not stored."""
        self.read_ends: dict[tuple[str, TopicPartition], int] = {}
        """For a group whose offset was followed only by transaction markers: their end. It is not stored."""
        self.on_advance: Callable[[str, TopicPartition, StoredOffset], None] | None = None
        """Called with the offset that a group has left, when it commits a higher one."""
        self._count = 0
        self._size = 0
        """The size of all memberships, and of the group name and metadata of each offset, in bytes."""
        self._pending = PendingOffsets()
        self._deleted = DeletedOffsets()
        self._certain: set[tuple[str, TopicPartition]] = set()
        """The groups and partitions with a row after the last gap."""
        self._since = store.epochs.loss.epoch

    # -- reading -----------------------------------------------------------------------------------------------------

    def get(self, group: str, partition: TopicPartition) -> StoredOffset | None:
        """The group's last commit for this partition."""
        return self._groups.get(group, {}).get(partition)

    def is_certain(self, group: str, partition: TopicPartition) -> bool:
        """Whether no later commit than the one that `get` returns can be among unreadable rows."""
        return not self.gaps or (group, partition) in self._certain

    def check(self, group: str, partition: TopicPartition) -> None:
        """Make sure that what `get` returns is all that the group has committed. Raises: OffsetsLost."""
        if not self.is_certain(group, partition):
            raise OffsetsLost(group, str(partition), self.gaps[-1])

    def of_group(self, group: str) -> Mapping[TopicPartition, StoredOffset]:
        """The offsets that the group has committed."""
        return self._groups.get(group, {})

    def losses_of(self, group: str) -> list[tuple[TopicPartition, Loss]]:
        """A group's recent losses, and a loss of nothing for each of its other `read_ends`."""
        losses = {
            TopicPartition(topic, index): loss
            for topic, of_topic in self.losses.get(group, {}).items()
            for index, loss in of_topic.partitions.items()
        }
        for partition in self.of_group(group) if self.read_ends else ():
            if end := self.read_ends.get((group, partition)):
                loss = losses.get(partition, NO_LOSS)
                losses[partition] = Loss(loss.count, max(loss.end, end))
        return list(losses.items())

    def pending(self, group: str) -> frozenset[TopicPartition]:
        """The partitions for which an undecided transaction may change the group's offset."""
        return self._pending.of_group(group)

    def undecided(self) -> list[OffsetEntry]:
        """All offsets of undecided transactions."""
        return list(self._pending.entries())

    @property
    def decisions(self) -> Mapping[int, int]:
        """The number of the last decision that has arrived here, by producer id."""
        return self._pending.decisions

    def groups(self) -> list[str]:
        """The groups that have committed offsets."""
        return list(self._groups)

    def topics(self) -> set[str]:
        """The topics in which any group has committed offsets."""
        return {partition.topic for offsets in self._groups.values() for partition in offsets}

    @property
    def has_groups(self) -> bool:
        """Whether there is any group, with offsets or members."""
        return bool(self._groups or self._memberships)

    def memberships(self) -> dict[str, dict[str, Any]]:
        """The stored memberships, by group."""
        return {group: json.loads(payload)["membership"] for group, payload in self._memberships.items()}

    @property
    def group_count(self) -> int:
        """The number of groups that have committed offsets."""
        return len(self._groups)

    # -- writing -----------------------------------------------------------------------------------------------------

    async def commit(
        self, group: str, offsets: Mapping[TopicPartition, StoredOffset], producer_id: int | None = None
    ) -> None:
        """Store the offsets that a group has reached. Durability: when it returns, as for an append.

        With a producer, they count when its transaction is committed: see `rows_at_end`. Without one, they also replace
        the offsets of undecided transactions, as the later commit wins.
        Raises: InvalidGroupName, InvalidTransactionState, DiskFull, Throttled, Unavailable.
        """
        check_group_name(group)
        if producer_id is None:
            await self.write(self.rows_at_commit(group, offsets))
            return

        async def write_pending() -> None:
            self._pending.check_undecided(producer_id, min(one.last_decision for one in offsets.values()))
            await self.write([OffsetEntry(group, *one, producer_id) for one in offsets.items()])

        with self._pending.arriving(group, offsets):
            await self.in_order(producer_id, write_pending)

    def rows_at_commit(self, group: str, offsets: Mapping[TopicPartition, StoredOffset]) -> list[OffsetEntry]:
        """The rows that commit these offsets now and drop the pending ones of undecided transactions."""
        return [OffsetEntry(group, *one) for one in offsets.items()] + self._pending.deletions(group, offsets)

    def rows_at_end(self, producer_id: int, decision: int, *, commit: bool) -> Sequence[OffsetsRow]:
        """The rows by which the offsets of a producer's transaction count, or are dropped, and later ones are refused.

        The caller holds the lock of the producer id until they are stored, so that it misses no offset that is being
        stored. `decision` is the number of the decision; 0 if it has none.
        """
        groups = self._pending.before(producer_id, decision or sys.maxsize)
        entries = [OffsetEntry(name, one, None, producer_id) for name, offsets in groups.items() for one in offsets]
        if commit:
            entries += [
                OffsetEntry(name, *one) for name, offsets in groups.items() for one in undecided(offsets, 0).items()
            ]
        return [*entries, Decision(producer_id, decision)]

    async def end_transaction(self, producer_id: int, decision: int, *, commit: bool) -> None:
        """Store the `rows_at_end` of a producer's transaction. Durability and errors: as for `commit`."""
        await self.in_order(producer_id, lambda: self.write(self.rows_at_end(producer_id, decision, commit=commit)))

    def correct(self, group: str, partition: TopicPartition, wrong: StoredOffset, offset: int) -> None:
        """Replace an offset that means another, unless the group has committed since. This is not stored."""
        if self.get(group, partition) is wrong:
            self._set(OffsetEntry(group, partition, structs.replace(wrong, offset=offset)))

    async def forget(self, group: str, partitions: Collection[TopicPartition]) -> None:
        """Delete a group's offsets for these partitions, pending ones too. Durability and errors: as for `commit`."""
        await self.write(self._deletions(group, set(partitions)))

    async def forget_group(self, group: str) -> None:
        """Delete all offsets of a group. Durability and errors: as for `commit`.

        Each is also deleted by itself, for Kafka clients that read the topic.
        """
        partitions = {*self.of_group(group), *self.pending(group)}
        await self.write([*self._deletions(group, partitions), OffsetEntry(group, None, None)])

    def _deletions(self, group: str, partitions: Collection[TopicPartition]) -> list[OffsetEntry]:
        committed = [OffsetEntry(group, one, None) for one in self.of_group(group) if one in partitions]
        return committed + self._pending.deletions(group, partitions)

    async def store_membership(self, group: str, membership: Mapping[str, Any] | None) -> None:
        """Store the members of a group, None if it has none. Durability and errors: as for `commit`."""
        if membership is not None:
            await self.write([StoredMembers(group, await _encode_membership(group, membership, self._since))])
        elif group in self._memberships:
            await self.write([StoredMembers(group, None)])

    async def forget_topic(self, topic: str) -> None:
        """Delete the offsets for a dropped topic. Durability and errors: as for `commit`."""
        committed = [
            OffsetEntry(group, partition, None) for group, offsets in self._groups.items() for partition in offsets
        ]
        pending = [structs.replace(entry, committed=None) for entry in self._pending.entries()]
        await self.write([one for one in committed + pending if one.partition and one.partition.topic == topic])

    async def retain(self, topics: Iterable[str]) -> None:
        """Delete offsets for all other topics, whose drop was interrupted. Durability and errors: as for `commit`."""
        for topic in self.topics() - set(topics):
            await self.forget_topic(topic)

    async def lower_to_ends(self, end_of: Callable[[TopicPartition, StoredOffset], int | None]) -> None:
        """Move offsets that are beyond the end of their log back to it, since new records will get those offsets.

        This follows a loss of data. An offset stays if `end_of` returns None. They move even if that cannot be stored.
        Durability and errors: as for `commit`.
        """
        moved = [
            OffsetEntry(group, partition, StoredOffset(end, committed.committed_ms, committed.metadata))
            for group, offsets in self._groups.items()
            for partition, committed in offsets.items()
            if (end := end_of(partition, committed)) is not None and committed.offset > end
        ]
        for entry in moved:
            self._set(entry)
        await self.write(moved)

    def add_starts(self, added: Mapping[str, Sequence[AddedPartitions]]) -> list[OffsetEntry]:
        """Put groups at the start of the partitions that their topics got after a commit, if they never had an offset.

        Otherwise a consumer that begins at "latest" would skip what those have. Pass the result to `store_starts`.
        """
        if self.gaps or not added:  # an offset may only seem to be missing
            return []
        starts = []
        for group, offsets in self._groups.items():
            earliest_ms: dict[str, int] = {}
            for (topic, _), one in offsets.items():
                if topic in added and one.offset >= 0:
                    earliest_ms[topic] = min(one.committed_ms, earliest_ms.get(topic, sys.maxsize))
            for topic, time_ms in earliest_ms.items():
                indexes = next((one.indexes for one in added[topic] if time_ms < one.time_ms), range(0))
                partitions = [TopicPartition(topic, index) for index in indexes]
                missing = [one for one in partitions if one not in offsets and not self._deleted.has(group, one)]
                starts += [OffsetEntry(group, one, StoredOffset(0, time_ms)) for one in missing]
        for entry in starts:
            self._set(entry)
        return starts

    async def store_starts(self, starts: list[OffsetEntry]) -> None:
        """Store those that no commit has replaced. Durability and errors: as for `commit`."""
        while starts := [
            one for one in starts if one.partition and self.get(one.group, one.partition) is one.committed
        ]:
            ready = [one for one in starts if not self.is_writing(one.group)]  # the others could overwrite a commit
            starts = [one for one in starts if self.is_writing(one.group)]
            await self.write(ready)
            if starts:
                await asyncio.sleep(_POLL_S)

    # -- as a table --------------------------------------------------------------------------------------------------

    def encode(self, row: OffsetsRow) -> bytes:
        """The row as JSON."""
        if isinstance(row, OffsetEntry):
            return _encode(row)
        nothing = '"topic":"","partition":0,"offset":null'
        if isinstance(row, Uptime):
            facts = f'"uptime_ms":{row.ms},"unused":{_json(row.groups)}'
            return f'{{"group":"","producer_id":-1,{nothing},{facts}}}'.encode()
        if isinstance(row, Decision):
            return f'{{"group":"","producer_id":{row.producer_id},{nothing},"decision":{row.number}}}'.encode()
        return row.line or f'{{"group":{quoted(row.group)},"membership":null}}'.encode()

    def decode(self, data: bytes) -> OffsetsRow:
        """Parse a stored row: offsets, a group's members, a transaction's decision, or the uptime."""
        fields = json.loads(data)
        if "uptime_ms" in fields:
            return Uptime(fields["uptime_ms"], fields["unused"])
        if "membership" in fields:
            is_valid = fields["membership"] is not None and fields.get("since", 0) == self._since
            return StoredMembers(fields["group"], data if is_valid else None)
        return Decision(fields["producer_id"], fields["decision"]) if "decision" in fields else _decode(fields)

    def key(self, row: OffsetsRow) -> str | int:
        """The name of its group, or the id of its producer."""
        if isinstance(row, Uptime):
            return ""
        return row.producer_id if isinstance(row, Decision) else row.group

    def apply(self, row: OffsetsRow) -> None:
        """Change an offset, the members of a group, or the last decision of a producer."""
        if isinstance(row, OffsetEntry):
            self._announce_advance(row)
            self._set(row)
            if self.gaps and row.partition is not None and row.producer_id is None:
                self._certain.add((row.group, row.partition))
        elif isinstance(row, Decision):
            self._pending.decide(*row)
        elif isinstance(row, Uptime):
            # A group may have been deleted or joined while the row was on its way.
            groups = [name for name in row.groups if name in self._groups and name not in self._memberships]
            self.unused.apply(Uptime(row.ms, groups))
        else:
            self._set_membership(*row)

    def rows_lost(self) -> None:
        """Drop the memberships read so far and doubt the offsets, since newer ones may be lost."""
        self._certain.clear()
        for group in list(self._memberships):
            self._set_membership(group, None)
        self.unused.since_ms.clear()  # any group may have been used

    def snapshot(self) -> Iterator[OffsetsRow]:
        """All rows. Between two of them, `correct` may be called."""
        for group, offsets in list(self._groups.items()):
            for partition, committed in list(offsets.items()):
                yield OffsetEntry(group, partition, committed)
        yield from self._deleted.snapshot()
        yield from starmap(StoredMembers, self._memberships.items())
        yield from self._pending.entries()
        yield from starmap(Decision, self._pending.decisions.items())
        yield from self.unused.snapshot()  # last, since any other row of a group counts as a use

    def snapshot_size(self) -> int:
        """An estimate in bytes."""
        return _RECORD_SIZE_TYPICAL * (self._count + len(self._pending.decisions)) + self._size

    def _announce_advance(self, entry: OffsetEntry) -> None:
        if self.on_advance is None or entry.partition is None or entry.committed is None:
            return
        left = self.get(entry.group, entry.partition)
        if left is None or entry.producer_id is not None:
            return
        if left.offset < entry.committed.offset and self.is_certain(entry.group, entry.partition):
            self.on_advance(entry.group, entry.partition, left)

    def _set(self, entry: OffsetEntry) -> None:
        self.unused.discard(entry.group)
        if entry.producer_id is not None and entry.partition is not None:
            self._pending.set(entry.group, entry.producer_id, entry.partition, entry.committed)
            return
        offsets = self._groups.setdefault(entry.group, {})
        gone = list(offsets) if entry.partition is None else [entry.partition]
        for partition in gone:
            old = offsets.pop(partition, None)
            if entry.committed is None or old is None or old.offset != entry.committed.offset:
                self.read_ends.pop((entry.group, partition), None)
            if old is not None:
                self._count -= 1
                self._size -= len(entry.group) + len(old.metadata)
            if entry.committed is None:
                self._deleted.note_deleted(entry.group, partition, existed=old is not None)
                self.losses.get(entry.group, {}).pop(partition.topic, None)
            elif old is None:
                self._deleted.note_created(entry.group, partition)
        if entry.partition is not None and entry.committed is not None:
            offsets[entry.partition] = entry.committed
            self._count += 1
            self._size += len(entry.group) + len(entry.committed.metadata)
        if not offsets:
            del self._groups[entry.group]
        if entry.partition is None:
            self._set_membership(entry.group, None)

    def _set_membership(self, group: str, payload: bytes | None) -> None:
        self.unused.discard(group)
        self._size -= len(self._memberships.pop(group, b""))
        if payload is not None:
            self._memberships[group] = payload
            self._size += len(payload)


def check_group_name(group: str) -> str:
    """Return `group` if it is a valid name: any text that is neither empty nor too long. Raises: InvalidGroupName."""
    if not 0 < len(group.encode("utf-8", "surrogateescape")) <= GROUP_NAME_SIZE_MAX:
        raise InvalidGroupName(group)
    return group


def _encode(entry: OffsetEntry) -> bytes:
    """The record as JSON, put together by hand: `json.dumps` takes 20 times as long, and a table may have 100,000."""
    group, partition, committed = quoted(entry.group), entry.partition, entry.committed
    if partition is None:
        return f'{{"group":{group},"deleted":true}}'.encode()
    owner = "" if entry.producer_id is None else f'"producer_id":{entry.producer_id},'
    key = f'{{"group":{group},{owner}"topic":"{partition.topic}","partition":{partition.index},"offset":'
    if committed is None:
        return f"{key}null}}".encode()
    metadata = f',"metadata":{quoted(committed.metadata)}' if committed.metadata else ""
    epoch = f',"leader_epoch":{committed.leader_epoch}' if committed.leader_epoch != NO_LEADER_EPOCH else ""
    decision = f',"last_decision":{committed.last_decision}' if committed.last_decision else ""
    return f'{key}{committed.offset},"committed_ms":{committed.committed_ms}{metadata}{epoch}{decision}}}'.encode()


async def _encode_membership(group: str, membership: Mapping[str, Any], since: int) -> bytes:
    """The record as JSON, made member by member: a group may have 10,000."""
    members = [_json(member) async for member in in_turns(membership["members"])]
    facts = _json({name: value for name, value in membership.items() if name != "members"})
    head = f'"group":{quoted(group)}' + (f',"since":{since}' if since else "")
    return f'{{{head},"membership":{facts[:-1]},"members":[{",".join(members)}]}}}}'.encode()


_json = json.JSONEncoder(separators=(",", ":")).encode


def _decode(fields: Mapping[str, Any]) -> OffsetEntry:
    if fields.get("deleted"):
        return OffsetEntry(fields["group"], None, None)
    partition, producer_id = TopicPartition(fields["topic"], fields["partition"]), fields.get("producer_id")
    if fields["offset"] is None:
        return OffsetEntry(fields["group"], partition, None, producer_id)
    committed = StoredOffset(
        fields["offset"],
        fields["committed_ms"],
        fields.get("metadata", ""),
        fields.get("leader_epoch", NO_LEADER_EPOCH),
        fields.get("last_decision", 0),
    )
    return OffsetEntry(fields["group"], partition, committed, producer_id)
