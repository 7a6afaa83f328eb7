"""Tiny values for the limits, blocks and read-aheads of queues, so that twenty jobs reach the code behind them."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from random import Random
from unittest.mock import patch
from zlib import crc32

from tests.simulation.product.source_limits import tiny_values

PACKAGES = ("api.jobs", "api.worker", "broker.queues")

PARENT_WAIT_S = 30
"""Instead of ten minutes, for a parent that is in no queue."""

READ_AHEAD = {
    "broker.queues.intake.chunks.QUEUE_READ_AHEAD_COUNT": [1, 3],
    "broker.queues.intake.chunks._READ_AHEAD_MIN": [1],
    "broker.queues.intake.chunks.READ_SIZE": [1],
    "broker.queues.intake.unstable.QUEUE_READ_AHEAD_COUNT": [1, 3],
}
"""These have an effect only together."""

BUNDLES_OF_THREE = {
    ("broker.queues.bundles.copier", "BUNDLE_COUNT_MAX"): 3,
    ("broker.queues.bundles.topic", "BUNDLE_RETENTION_MIN_MS"): 1000,
}

_CHOSEN = {
    "api.jobs.progress.ACKS_MAX": [1],
    "api.jobs.worker_state.ACKS_MAX": [1, 2],
    "api.jobs.workers._SPARE_MAX": [1],
    "api.worker.deadlines._COMPACTION_MIN": [1],
    "api.worker.pace.JOBS_PREFETCHED_MAX": [2, 5],
    "api.worker.pace.QUICK_KINDS_MAX": [2],
    "api.worker.prefetch.JOBS_PREFETCHED_SIZE": [300],
    "api.worker.line.JOB_RESULTS_UNCONFIRMED_SIZE": [100],
    "broker.queues.bundles.copier.BUNDLE_COUNT_MAX": [1, 3, 3],
    "broker.queues.bundles.copier.BUNDLE_SIZE_MAX": [1, 500],
    "broker.queues.bundles.topic.BUNDLE_RETENTION_MIN_MS": [1000],
    "broker.queues.coordination.duplicate_keeper._INTERVAL_MIN_MS": [1000],
    "broker.queues.coordination.parent_keeper._GATHERED_COUNT": [2],
    "broker.queues.coordination.parent_keeper._INTERVAL_MAX_MS": [5000],
    "broker.queues.coordination.parent_keeper._INTERVAL_MIN_MS": [1000],
    "broker.queues.coordination.roster._AWAKE_COUNT_MAX": [0, 1],
    "broker.queues.core.index_tables.JOB_INDEX_CACHE_SIZE": [0],
    "broker.queues.core.key_lines._BLOCK_COUNT": [2],
    "broker.queues.gate.conditions._DESCRIBED_COUNT_MAX": [0, 2],
    "broker.queues.gate.dependencies.JOB_PARENTS_WATCHED_MAX": [0, 2],
    "broker.queues.gate.uniqueness._BUCKET_COUNT": [1],
    "broker.queues.intake.lookahead._GAPS_MAX": [2],
    "broker.queues.lookup.parents.JOBS_LISTED_SIZE_MAX": [1],
    "broker.queues.messages.arrivals.RECENT_COMMIT_SIZE_MAX": [0],
    "broker.queues.messages.bundle._SECTION_SIZE": [1],
    "broker.queues.messages.bundle_cache.BUNDLE_CACHE_SIZE": [0],
    "broker.queues.messages.reading.QUEUE_CACHE_SIZE": [0],
    "broker.queues.messages.window.QUEUE_POSITIONS_COUNT": [2],
    "broker.queues.messages.reading._COUNTED_SIZE_MIN": [1],
    "broker.queues.messages.window._INLINE_COUNT_MAX": [1],
    "broker.queues.messages.selection.INLINE_SIZE_MAX": [1],
    "broker.queues.messages.window.INLINE_SIZE_MAX": [1],
    "broker.queues.messages.window._LARGE_COUNT": [2],
    "broker.queues.messages.reading._READ_SIZE_MIN": [1],
    "broker.queues.messages.scanning.KNOWN_HEADERS_MAX": [1],
    "broker.queues.messages.scanning._INLINE_COUNT_MAX": [1],
    "broker.queues.messages.scanning._RUN_COUNT": [1, 2],
    "broker.queues.messages.scanning._ZONES_PER_CHUNK": [1],
    "broker.queues.operations.job_watcher.AWAITED_JOBS_MAX": [2],
    "broker.queues.operations.job_watcher.WATCHER_UNSENT_SIZE_MAX": [1],
    "broker.queues.operations.job_watcher._LOOKUPS_MAX": [2],
    "broker.queues.operations.job_watcher._POLL_JOBS_MAX": [1, 2],
    "broker.queues.operations.matches._KEPT_COUNT_MAX": [0, 2],
    "broker.queues.operations.search.JOB_SEARCH_EXAMINED_MAX": [5],
    "broker.queues.records.buried_uuids._UNREAD_COUNT_MAX": [0],
    "broker.queues.records.job_index.JOB_INDEX_BLOCK_COUNT": [2, 5],
    "broker.queues.records.job_index.crc32": [lambda data: crc32(data) % 3],  # most keys then have the hash of another
    "broker.queues.records.key_ranges.JOB_INDEX_GAPS_MAX": [0, 1],
    "broker.queues.records.key_ranges._PART_COUNT": [2],
    "broker.queues.records.result_mover.BATCH_COUNT": [1],
    "broker.queues.records.results.BATCH_COUNT": [1],
    "broker.queues.records.results_topic.BATCH_COUNT": [1],
    "broker.queues.records.result_mover.BATCH_SIZE": [1],
    "broker.queues.records.results.BATCH_SIZE": [1],
    "broker.queues.records.results_topic.BATCH_SIZE": [1],
    "broker.queues.records.results._RELEASE_STEP_MAX_MS": [1],
    "broker.queues.records.result_mover._MOVE_COUNT": [1, 3],
    "broker.queues.records.result_mover._MOVE_SIZE": [1],
    "broker.queues.records.job_messages._UNREPORTED_COUNT_MAX": [0],
    "broker.queues.records.uuids.JOB_INDEX_BLOCK_COUNT": [2],
    "broker.queues.records.uuids._BACKLOG_AGE_S": [1],
    "broker.queues.records.uuids._LAG_MAX": [2],
    "broker.queues.state.dedup_ids._OLDEST_COUNT": [1],
    "broker.queues.state.dedup_ids._SHARD_COUNT": [1],
    "broker.queues.state.job_list._BLOCK_COUNT": [2],
    "broker.queues.state.level._BLOCK_COUNT": [1, 2],
    "broker.queues.state.job_list._PACKED_BLOCKS": [2],
    "broker.queues.state.lone_roots._NUMBERS_PER_BUCKET": [1, 2],
    "broker.queues.state.packed_table._BUCKET_COUNT": [1],
    "broker.queues.state.state.JOB_ERRORS_KEPT_MAX": [1],
    "broker.queues.state.state._TOKEN_RANGES_MAX": [2],
    "broker.queues.state.tree_ids._IDS_PER_PAGE": [1, 2],
    "broker.queues.state.zones._COUNT_MAX": [5],
    "broker.topic_logs.TRANSIT_SIZE_MAX": [2],
    "broker.queues.storing.state_log.QUEUE_LOG_SIZE_MIN": [500, 3000],
    "broker.queues.storing.state_log._APPEND_SIZE": [200],
    "broker.queues.storing.state_log._TURN_WEIGHT": [100],
    "broker.queues.tools.changing.JOBS_CANCELLED_WITH_RECORDS_MAX": [1],
    "broker.queues.tools.listing.JOBS_LISTED_SIZE_MAX": [1],
    "broker.queues.tools.prefilter._LETTER_SPAN_COUNT": [4],
    "broker.queues.tools.prefilter._READS_MAX": [1],
    "broker.queues.tools.prefilter._SPANS_KEPT_MAX": [1],
    "broker.queues.tools.prefilter._SPAN_COUNT": [4],
    "broker.queues.tools.search_logs._BLOCK_COUNT_MAX": [2],
    "broker.queues.tools.search_logs._BLOCK_COUNT_MIN": [1],
    "broker.queues.tools.search_logs._UNFILTERED_COUNT": [0],
    "broker.queues.tools.search_records._INDEX_PRECISION_COUNT": [1],
    "broker.queues.tools.search_records._PREFILTERED_COUNT": [2],
}
LIMITS = tiny_values(PACKAGES, _CHOSEN)

_ON_SLOW_STORAGE = {"broker.queues.storing.state_log._APPEND_SIZE": [2000]}
"""Each piece of a snapshot takes a commit. Sixty slow commits in a row would stop the queues for seconds."""


class TinyLimits:
    """A random subset of the tiny values, by the name of the constant that each replaces."""

    def __init__(self, random: Random, *, has_slow_storage: bool = False, has_old_jobs: bool = False) -> None:
        self.has_short_read_ahead = random.random() < 0.3
        limits = LIMITS | _ON_SLOW_STORAGE if has_slow_storage else LIMITS
        self.values = _drawn(limits, random, share=random.choice([0, 0.3, 0.7, 1]))
        self.values |= _drawn(READ_AHEAD, random, share=self.has_short_read_ahead)
        if has_old_jobs:
            self.values |= BUNDLES_OF_THREE
        self.prefetched_max = self.values.get(("api.worker.pace", "JOBS_PREFETCHED_MAX"), 1000)

    @contextmanager
    def in_force(self) -> Iterator[None]:
        with ExitStack() as patches:
            patches.enter_context(
                patch("logmq.broker.queues.gate.parent_watch.JOB_PARENT_WAIT_MS", 1000 * PARENT_WAIT_S)
            )
            for (module, name), value in self.values.items():
                patches.enter_context(patch.object(import_module(f"logmq.{module}"), name, value))
            yield


def _drawn(table: dict[str, list], random: Random, share: float) -> dict[tuple[str, str], object]:
    """Each constant has a generator of its own, so that a new or moved one changes nothing else about a seed."""
    seed = random.getrandbits(64)
    drawn = {}
    for limit, values in table.items():
        module, _, name = limit.rpartition(".")
        own = Random(f"{seed} {module.rpartition('.')[2]} {name}")
        if own.random() < share:
            drawn[module, name] = own.choice(values)
    return drawn
