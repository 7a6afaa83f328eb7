"""The statistics of a store, for metrics and reports."""

from msgspec import Struct

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.model import TopicPartition
from logmq.wire.status import BackupStatistics, ClusterEvent


class LogStatistics(Struct, frozen=True):
    """The size of one partition's log, and the time of its last append."""

    size_bytes: int
    segment_count: int
    last_append_ms: int | None
    appended_bytes: int = 0
    """Grows with each append and never otherwise; restarts when the log is opened."""
    has_transactions: bool = True
    """False if the log is known to have no markers or records of transactions."""
    was_compacted: bool = False
    """Whether compaction is known to have worked on the log, whatever its policy is now."""


class ClusterStatistics(Struct, frozen=True):
    """The figures of a cluster's store, about this broker's part of it."""

    lanes_led: int
    """Lanes that this broker leads."""
    objects_under_way: int
    """Objects that are being written or are waiting for their transaction."""
    transaction_retries: int
    """Transactions that got no answer."""
    metrics: ClusterMetrics
    commits_since_checkpoint: int = 0
    """Commits that a successor would have to read."""
    checkpoint_age_s: float = 0.0
    """Time since the last checkpoint of all lanes; 0 if nothing has been committed since."""
    checkpoint_size: int = 0
    """Bytes of this broker's last checkpoint."""
    object_count: int = 0
    """Objects that this broker's lanes needed at the last checkpoint."""
    objects_collected: int = 0
    cache_size: int = 0
    cache_hits: int = 0
    """Extents that readers found in memory."""
    cache_misses: int = 0
    events: tuple[ClusterEvent, ...] = ()
    """The last ones, the oldest first."""


class StoreStatistics(Struct, frozen=True):
    """What a store holds now. Sizes are in bytes; -1 means unknown."""

    waiting_bytes: int
    """Bytes of the `waiting_calls` calls that are not committed yet."""
    waiting_calls: int
    log_size: int
    """All logs together."""
    open_file_count: int
    journal_file_count: int
    journal_size: int
    disk_free_size: int
    disk_size: int
    cluster: ClusterStatistics | None = None
    """None for a store on local files."""
    backup: BackupStatistics | None = None
    """None without a continuous backup."""
    disk_reserve_size: int = 0
    disk_room_size: int = -1
    """What new messages can use before they are refused."""


class RecoveryStatistics(Struct, frozen=True):
    """What the store found and repaired when it was opened, and how long that took."""

    seconds: float
    replayed_commits: int
    """Commits that were read back from the journal."""
    undone_commits: int
    """Commits that were never acknowledged and were discarded."""
    missing_commits: int
    """Commits that were acknowledged but can no longer be read from the journal."""
    cut_bytes: int
    """Unacknowledged bytes that were cut off the ends of logs."""
    damaged_ranges: int
    """Ranges of offsets that can no longer be served."""
    repaired_indexes: int
    found_bytes: int = 0
    """Bytes of records that only the logs had."""
    set_aside_bytes: int = 0
    """Bytes that this start and earlier ones have set aside in `.torn` files."""
    unreadable: tuple[tuple[TopicPartition, int, int], ...] = ()
    """The `damaged_ranges`, each with its partition, its first offset and its end."""

    @property
    def clean(self) -> bool:
        """Whether there was nothing to repair."""
        return not any(
            (
                self.replayed_commits,
                self.undone_commits,
                self.missing_commits,
                self.cut_bytes,
                self.damaged_ranges,
                self.repaired_indexes,
                self.found_bytes,
                self.set_aside_bytes,
            )
        )
