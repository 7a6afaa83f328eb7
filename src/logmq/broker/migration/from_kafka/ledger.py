"""What a run has to know about earlier runs. It is the row of the target's mark, as JSON:

    {"source": "kafka:<cluster id>", "topics": {"orders": {"id": ..., "ends": [12, 7], "time_ms": ..., ...}}}

How far a partition is copied is not in the ledger: that is where its log in the target ends.
"""

from msgspec import Struct


class Entry(Struct, frozen=True):
    """One topic. Its copy is known to have all tombstones before `ends`, where Kafka's partitions ended at `time_ms`.

    Kafka keeps each later tombstone at least until `tombstone_retention_ms` after that time.
    """

    id: str | None
    ends: tuple[int, ...]
    time_ms: int
    tombstone_retention_ms: int | None
    """The shortest `delete.retention.ms` that was seen since `time_ms`; None if the topic has not been compacted."""
    is_wrong: bool = False
    """Whether the copy was found to differ from Kafka's topic, so that the next run has to start it over."""
    epochs: dict[int, tuple[int, int]] = {}
    """By partition, the offset and Kafka's leader epoch of the last record that a complete run has copied."""

    def may_lack_tombstones(self, ends: tuple[int, ...], now_ms: int) -> bool:
        """Whether Kafka, whose partitions now end at `ends`, may have dropped a tombstone before it was copied.

        The copy would then keep the older value of that key for ever.
        """
        if self.tombstone_retention_ms is None or ends == self.ends:
            return False
        return not 0 <= now_ms - self.time_ms < self.tombstone_retention_ms


class Ledger(Struct):
    """The cluster that is being copied, and an entry for each topic of the target."""

    source: str
    topics: dict[str, Entry] = {}
    groups: list[str] = []
    """The groups that any run has seen in the copied topics. Kafka may not list them all in the last run."""
    notes: list[str] = []
    """What has happened to the copy in any run, for the report of the last one."""
