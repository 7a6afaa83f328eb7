"""Tiny segments, chunks, extents and index pages, so that thirty records cross the borders of all of them."""

from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from math import inf
from random import Random

import pytest
from tests.simulation.product.index_files import shrink_index
from tests.simulation.product.source_limits import tiny_values

from logmq.config import Config

PACKAGES = (
    "api.reading",
    "api.tables",
    "broker.consuming",
    "broker.moved_keys",
    "broker.reporting",
    "storage.compaction",
    "storage.local.compaction",
)
CHUNK_SIZES = [1, 150, 400, 1 << 20]

_CHUNKS = [
    "api.reading.feed._FETCH_SIZE",
    "api.tables.source._FETCH_SIZE",
    "broker.consuming.chunks.READ_SIZE",
    "broker.consuming.key_index.READ_SIZE",
    "broker.consuming.newest.READ_SIZE",
    "broker.consuming.reading.READ_SIZE",
    "broker.moved_keys.survey.READ_SIZE",
    "broker.queues.intake.chunks.READ_SIZE",
    "broker.queues.intake.isolation.READ_SIZE",
    "broker.queues.messages.reading.READ_SIZE",
    "broker.queues.messages.window.READ_SIZE",
    "broker.queues.messages.reading._READ_SIZE_MIN",
    "broker.reporting.counts.READ_SIZE",
    "broker.streams.reading.READ_SIZE",
    "protocols.http.durable.reader.STREAM_READ_SIZE",
    "protocols.http.live.reader.LIVE_READ_SIZE",
    "protocols.kafka.plain.READ_SIZE",
    "protocols.text.reading.READ_SIZE",
    "storage.cluster.maintenance.compaction.CLUSTER_EXTENT_SIZE_MAX",
    "storage.cluster.maintenance.compaction.RUN_SIZE",
    "storage.cluster.maintenance.segments.CLUSTER_EXTENT_SIZE_MAX",
    "storage.conversion._READ_SIZE",
    "storage.local.compaction.sealed._READ_SIZE",
]
_CHOSEN = dict.fromkeys(_CHUNKS, CHUNK_SIZES) | {
    "api.kafka.cluster.FETCH_SESSION_PARTITIONS_MIN": [1, 16],
    "protocols.kafka.fetch_sessions.FETCH_SESSION_PARTITIONS_MIN": [1, 2],
    "protocols.kafka.fetch_sessions.FETCH_SESSIONS_SIZE_MAX": [5000, 1 << 27],
    "api.reading.feed._TAKEN_COUNT": [1, 2000],
    "api.reading.feed._TAKEN_SIZE": [1, 1 << 23],
    "api.reading.history_feed.HTTP_READ_COUNT_MAX": [2, 1000],
    "api.reading.key_watches.WATCH_CHANGES_MAX": [1, 1000],
    "broker.consuming.key_feeds.AWAITED_KEYS_SIZE_MAX": [0, 1 << 20],
    "broker.consuming.key_index.PLACED_KEYS_MAX": [1, 1000],
    "broker.consuming.key_index.SEARCHED_KEYS_MAX": [1, 16],
    "broker.consuming.key_index._LONG_SCAN_SIZE": [100, 1 << 23],
    "broker.consuming.key_path.HTTP_READ_COUNT_MAX": [2, 1000],
    "broker.consuming.key_watcher.WATCHER_UNSENT_SIZE_MAX": [2, 1 << 20],
    "broker.consuming.keys._KEY_COUNT": [1, 1000],
    "broker.consuming.keys._SEARCHED_SIZE_MAX": [0, 1 << 21],
    "broker.consuming.keys._SKIPPED_COUNT_MAX": [0, 1000],
    "broker.consuming.keys._SMALL_COUNT": [1, 250],
    "broker.consuming.keys._SMALL_SIZE": [1, 1 << 14],
    "broker.consuming.reading._FIRST_STEP_SIZE": [16, 1 << 14],
    "broker.consuming.reading._SMALL_SIZE": [1, 1 << 14],
    "broker.consuming.values.BATCH_COUNT_MAX": [1, 5000],
    "broker.consuming.values._CHUNK_SIZE_MAX": [1, 1 << 22],
    "broker.consuming.values._INLINE_SIZE_MAX": [1, 1 << 21],
    "broker.moved_keys.survey.COMPACTION_KEYS_MAX": [3, 1000],
    "broker.moved_keys.survey.MOVED_KEYS_MAX": [2, 1000],
    "broker.consuming.newest._FIRST_STEP": [1, 1000],
    "broker.moved_keys.survey._SAMPLE_COUNT": [1, 1, 100],
    "api.reading.key_watches._KEPT_SIZE_MAX": [300, 1 << 20],
    "broker.consuming.key_feeds._ONE_PASS_SIZE_MAX": [0, 1 << 16],
    "api.reading.key_watches._READS_MAX": [1, 8],
    "broker.consuming.key_feeds._PROMPT_MISSES_MAX": [0, 4],
    "broker.topic_logs.TRANSIT_SIZE_MAX": [2, 1 << 30],
    "broker.queues.messages.reading.QUEUE_CACHE_SIZE": [0, 1 << 20],
    "broker.transactions.coordinator.TRANSACTIONAL_IDS_IDLE_MAX": [0, 1000],
    "broker.transactions.coordinator.TRANSACTION_ARCHIVE_BLOCK_COUNT": [1, 2],
    "storage.cluster.log.paging.CLUSTER_PAGE_ENTRIES": [4, 128],
    "storage.cluster.log.paging.CLUSTER_TAIL_EXTENTS": [2, 32],
    "storage.compaction.outdated.COMPACTION_KEYS_MAX": [3, 1000],
    "storage.compaction.due._MARKS_MAX": [2, 16],
    "storage.compaction.outdated.COMPACTION_OFFSETS_MAX": [20, 1 << 20],
    "storage.compaction.outdated._LISTED_COUNT_MAX": [1, 1000],
    "storage.local.compaction.rewriting._SYNC_SIZE": [1, 1 << 22],
    "storage.local.compaction.rewriting._WRITE_SIZE": [1, 1 << 20],
    "storage.local.log.RECENT_COMMIT_SIZE_MAX": [0, 1 << 16],
    "storage.local.log._HIDDEN_CHUNKS_MAX": [1, 8],
    "storage.local.tail.INDEX_INTERVAL": [20, 200, 1 << 14],
    # Background work takes seconds instead of minutes, and never looks at the real time.
    "server.engines._INTERVAL_S": [0.4],
    "storage.cluster.maintenance.compaction._POLL_S": [0.3],
    "storage.cluster.maintenance.erasure.INTERVALS": [1, 60],
    "storage.cluster.maintenance.segments._COMPACTED_PERIOD_MIN_MS": [500],
    "storage.compaction.pace._TURN_S": [inf],
}
LIMITS = tiny_values(PACKAGES, _CHOSEN)


def tiny_config(random: Random) -> Config:
    return Config(
        segment_size_bytes=random.choice([200, 600, 5000]),
        retention_check_interval_ms=300,
        checkpoint_interval_ms=random.choice([2000, 60_000]),
        max_compaction_lag_ms=300,
        delete_retention_ms=random.choice([1000, 3_600_000]),
        cluster_lease_ms=3000,
    )


@contextmanager
def tiny_limits(seed: int) -> Iterator[None]:
    """Each constant has a generator of its own, so that a new one changes nothing else about a seed."""
    for name in LIMITS:
        import_module(f"logmq.{name.rpartition('.')[0]}")  # first, since some import constants from each other
    with pytest.MonkeyPatch.context() as patch:
        for name, values in LIMITS.items():
            patch.setattr(f"logmq.{name}", Random(f"{seed} {name}").choice(values))
        shrink_index(patch, seed)
        yield
