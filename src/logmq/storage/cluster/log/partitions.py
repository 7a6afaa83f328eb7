"""The known logs, and the lanes that hold their records: the state that pipeline, reader and maintenance share."""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping

from logmq.errors import NotLeader, PartitionUnreadable, UnknownPartition, UnknownTopic
from logmq.limits import PARTITION_COUNT_MAX
from logmq.model import INTERNAL_TOPICS, Format, TopicPartition
from logmq.storage.cluster.formats import LogLabel, lane_of
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.damaged_lanes import SalvagedLane
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.conversion import CopySpec
from logmq.storage.engine import LogSpec


class Partitions:
    """Maps partitions to logs, and logs to lanes. Belongs to the event loop."""

    def __init__(
        self, specs: Iterable[LogSpec], cache: ExtentCache, metadata_version: Callable[[], int] = lambda: 0
    ) -> None:
        self.lanes: dict[int, Lane] = {}
        """The lanes that this broker leads, in their state after the last commit."""
        self.unreadable: set[int] = set()
        """Lanes that this broker should lead but cannot read."""
        self.salvaged: dict[int, SalvagedLane] = {}
        """What is left of these lanes, for readers."""
        self.cache = cache
        self.has_records: Callable[[int], bool] = lambda _: True
        """Whether the log of this id has ever had records, including those that are being committed."""
        self.metadata_version = metadata_version
        """The newest version of topics and entries that this broker has seen. Objects are marked with it."""
        self.leader_epoch = 0
        """What new batches are marked with. It is 0 until the cluster loses data (metadata/epochs.py)."""
        self.lost_from: Mapping[int, int] = {}
        """By log id, the offset from which the log may once have had other records, as before a restore."""
        self._specs: dict[TopicPartition, LogSpec] = {}
        self._copies: dict[TopicPartition, CopySpec] = {}
        """The logs that are to replace those of these partitions, see switching.py."""
        self.add(specs)

    def __contains__(self, partition: TopicPartition) -> bool:
        return partition in self._specs

    def specs(self) -> list[LogSpec]:
        """The logs of all lanes."""
        return list(self._specs.values())

    def within(self, lanes: Collection[int]) -> set[TopicPartition]:
        """The partitions whose logs are in these lanes."""
        return {spec.partition for spec in self._specs.values() if lane_of(spec.log_id) in lanes}

    def get(self, partition: TopicPartition) -> LogSpec | None:
        """The spec of a partition's log; None if there is no such partition."""
        spec = self._specs.get(partition)
        if self._copies and spec is not None and partition in self._copies and not self.has_records(spec.log_id):
            return LogSpec(partition, self._copies[partition].log_id, Format.BATCH, spec.settings)
        return spec

    def find(self, partition: TopicPartition) -> LogSpec:
        """The spec of a partition's log. Raises: UnknownTopic, UnknownPartition."""
        spec = self.get(partition)
        if spec is None:
            raise self.unknown(partition)
        return spec

    def unknown(self, partition: TopicPartition) -> UnknownTopic | UnknownPartition:
        """The error for a partition that does not exist."""
        count = sum(1 for other in self._specs if other.topic == partition.topic)
        return UnknownPartition(partition.topic, partition.index, count) if count else UnknownTopic(partition.topic)

    def label(self, spec: LogSpec) -> LogLabel:
        """The label for a log that gets its first records."""
        topic, index = spec.original if isinstance(spec, CopySpec) else spec.partition

        def is_missing(other: int) -> bool:
            return TopicPartition(topic, other) not in self._specs

        count = bisect_left(range(PARTITION_COUNT_MAX), True, lo=index + 1, key=is_missing)
        return LogLabel(topic, index, count, spec.format, isinstance(spec, CopySpec))

    def log(self, spec: LogSpec) -> LaneLog:
        """The state of a log, empty if it has no records yet. Raises: NotLeader, PartitionUnreadable."""
        lane_id = lane_of(spec.log_id)
        lane = self.lanes.get(lane_id)
        if lane is None:
            if not self.is_salvaged(spec):
                raise self.refusal(spec)
            lane = self.salvaged[lane_id].lane
        return lane.logs.get(spec.log_id) or LaneLog()

    def log_to_read(self, spec: LogSpec, offset: int) -> LaneLog:
        """Return the state of a log for a read at `offset`.

        Raises: NotLeader. PartitionUnreadable: the log's lane is damaged, and nobody knows whether it has records
        there.
        """
        log = self.log(spec)
        salvaged = self.salvaged.get(lane_of(spec.log_id))
        if salvaged is not None and offset >= log.next_offset and spec.log_id not in salvaged.known_ends:
            raise self.refusal(spec)
        return log

    def is_salvaged(self, spec: LogSpec) -> bool:
        """Whether readers get what is left of a log. They do not if they could mistake it for the current state."""
        salvaged = self.salvaged.get(lane_of(spec.log_id))
        if salvaged is None or spec.partition.topic in INTERNAL_TOPICS:
            return False
        if isinstance(spec, CopySpec) or spec.partition in self._copies:
            return False
        if spec.log_id in salvaged.known_ends:
            return True
        log = salvaged.lane.logs.get(spec.log_id)
        has_records = log is not None and log.next_offset > log.start_offset
        return has_records and salvaged.has_checkpoint and not spec.settings.is_compacted

    def refusal(self, spec: LogSpec) -> NotLeader:
        """The error for a log that this broker does not lead."""
        is_unreadable = lane_of(spec.log_id) in self.unreadable
        return (PartitionUnreadable if is_unreadable else NotLeader)(str(spec.partition))

    def leads(self, partition: TopicPartition) -> bool:
        """Whether the partition exists and this broker leads its lane."""
        spec = self._specs.get(partition)
        return spec is not None and lane_of(spec.log_id) in self.lanes

    def add(self, specs: Iterable[LogSpec]) -> None:
        """Add logs, or replace their settings. A log that has been replaced meanwhile does not come back."""
        for spec in specs:
            if spec.log_id >= self._specs.get(spec.partition, spec).log_id:
                self._specs[spec.partition] = spec
                if isinstance(spec, CopySpec):
                    self._copies[spec.original] = spec

    def replace(self, specs: Mapping[TopicPartition, LogSpec]) -> tuple[set[TopicPartition], set[TopicPartition]]:
        """Replace all logs; returns the partitions that are new, and those that are gone.

        If a topic was dropped and created again it has other logs, so its partitions are both.
        """
        before, self._specs = self._specs, dict(specs)
        self._copies = {spec.original: spec for spec in specs.values() if isinstance(spec, CopySpec)}
        kept = {one for one, spec in specs.items() if one in before and before[one].log_id == spec.log_id}
        return specs.keys() - kept, before.keys() - kept

    def remove(self, partition: TopicPartition) -> None:
        """Remove a partition."""
        del self._specs[partition]
        self._copies.pop(partition, None)
