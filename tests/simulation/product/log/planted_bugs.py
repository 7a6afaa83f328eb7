"""Bugs that are put into the product on purpose, each with a small scenario in which the model finds it."""

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace
from tests.simulation.product.log.campaign import Outcome
from tests.simulation.product.log.program import Step

from logmq.api.kafka import batches as client_batches
from logmq.broker.consuming.index.partition import PartitionIndex
from logmq.broker.consuming.key_path import KeyPath
from logmq.broker.generations import Generations
from logmq.broker.key_layouts import KeyLayouts
from logmq.broker.reporting.counts import RecordCounter
from logmq.protocols.http.records.key_follower import KeyFollower
from logmq.protocols.kafka import fetch_reading
from logmq.records import batches
from logmq.storage.compaction.outdated import Outdated

Patch = pytest.MonkeyPatch
_FETCHING = {"fetch", "fetch_uncommitted", "python_read", "python_subscribe"}


class PlantedBug(NamedTuple):
    plant: Callable[[Patch], None]
    rules: set[str]
    """It breaks one of these. Which reader meets it first depends on the timing."""
    steps: list[Step]
    limits: dict[str, int]

    def shows_in(self, outcome: Outcome) -> bool:
        return any(violation.rule in self.rules for violation in outcome.violations)


PLANTED_BUGS: dict[str, PlantedBug] = {}


def planted(
    rules: set[str], *steps: Step, limits: dict[str, int] | None = None
) -> Callable[[Callable[[Patch], None]], None]:
    return lambda plant: PLANTED_BUGS.update({plant.__name__: PlantedBug(plant, rules, list(steps), limits or {})})


@planted(
    _FETCHING,
    ("create", "batch"),
    ("append", 0, [("a", 0)]),
    ("append", 0, [("a", 0)], "http"),
    ("append", 0, [("b", 0)], "http"),
    ("compact", 5),
    ("append", 0, [("c", 0)], "http"),
)
def a_fetch_drops_a_chunk_after_an_emptied_batch(patch: Patch) -> None:
    """As up to release 0.5.1: only in a topic that is not compacted now, and if no batch of the chunk fills a gap."""
    find_chunk = fetch_reading._chunk

    async def find_later_chunk(broker: Any, topic: Any, requested: Any, size_max: int, end: int, options: Any) -> Any:
        chunk = await find_chunk(broker, topic, requested, size_max, end, options)
        if topic.settings.is_compacted or chunk.is_plain(topic) or chunk.next_offset >= end:
            return chunk
        headers = [header for _, header in batches.headers(chunk.data)]
        if headers[0].record_count or any(header.max_timestamp_ms < 0 for header in headers):
            return chunk
        return await find_chunk(broker, topic, replace(requested, offset=chunk.next_offset), size_max, end, options)

    patch.setattr(fetch_reading, "_chunk", find_later_chunk)


@planted(
    _FETCHING,
    ("create", "batch"),
    ("append", 0, [("a", 0)] * 5 + [(None, 0)]),
    ("append", 0, [("a", 0)]),
    ("compact", 5),
)
def the_client_tells_frames_by_the_first_record(patch: Patch) -> None:
    def is_of_plain_topic(records: list[Any], header: batches.BatchHeader) -> bool:
        return client_batches._ends_frame(records[0], header.base_offset)

    patch.setattr(client_batches, "_is_of_plain_topic", is_of_plain_topic)


@planted(
    _FETCHING,
    ("create", "batch"),
    ("append_in_transaction", "ann", 0, [("a", 0)]),
    ("end_transaction", "ann", "abort"),
    ("append", 0, [("b", 0)]),
)
def a_fetch_names_no_aborted_transactions(patch: Patch) -> None:
    patch.setattr(fetch_reading, "_aborted", lambda *_: [])


@planted(
    {"storage"},
    ("create", "batch"),
    ("append", 0, [("a", 0)]),
    ("append_in_transaction", "ann", 0, [("a", 0)]),
    ("end_transaction", "ann", "abort"),
    ("compact", 5),
)
def an_aborted_record_replaces_a_committed_one(patch: Patch) -> None:
    add = Outdated.add

    def add_as_committed(outdated: Outdated, header: batches.BatchHeader, data: bytes) -> bool:
        return add(outdated, header._replace(attributes=header.attributes & ~batches.TRANSACTIONAL), data)

    patch.setattr(Outdated, "add", add_as_committed)


@planted(
    {"count"},
    ("create", "batch"),
    ("append", 0, [("a", 0), ("b", 0), ("b", 0)]),
    ("compact", 5),
)
def records_are_counted_by_the_present_policy(patch: Patch) -> None:
    count = RecordCounter.count

    def count_as_never_compacted(counter: RecordCounter, snapshot: Any, offset: int = 0) -> Any:
        statistics = replace(snapshot.statistics, was_compacted=False)
        return count(counter, snapshot._replace(statistics=statistics), offset)

    patch.setattr(RecordCounter, "count", count_as_never_compacted)


@planted(
    {"storage"},
    ("create", "batch", 2, "crc32"),
    ("append", 0, [("d", 0)]),
    ("append", 1, [("a", 0)]),
    ("change_hash", "murmur2"),
    ("append", 0, [("a", None)]),
    ("compact", 10),
    limits={"broker.moved_keys.survey._SAMPLE_COUNT": 1},
)
def compaction_overlooks_a_change_of_hash(patch: Patch) -> None:
    patch.setattr(Generations, "may_split_keys", property(lambda generations: bool(generations.growths)))


@planted(
    {"key_order"},
    ("create", "batch", 2, "crc32"),
    ("append", 1, [("a", 0)]),
    ("change_hash", "murmur2"),
    ("append", 0, [("a", 0)], "kafka"),
)
def a_new_hash_is_stored_without_its_boundary(patch: Patch) -> None:
    patch.setattr(KeyLayouts, "store_settings", lambda layouts, *change: layouts._topics.store_settings(*change))


@planted(
    {"key_order"},
    ("create", "batch", 1, "crc32"),
    ("append_in_transaction", "ann", 0, [("b", 0)]),
    ("append", 0, [("a", 0)]),
    ("add_partition",),
    ("append", 1, [("a", 0)]),
)
def a_history_passes_over_hidden_records(patch: Patch) -> None:
    async def hides_nothing(*_: Any) -> bool:
        return False

    patch.setattr(KeyPath, "_hides_key", hides_nothing)


@planted(
    {"followers"},
    ("create", "batch", 1, "crc32"),
    ("append", 0, [("a", 0)]),
    ("add_partition",),
    ("append", 1, [("a", 0)]),
    ("append", 0, [("a", 0)]),
)
def a_follower_forgets_the_former_partition(patch: Patch) -> None:
    advance = KeyFollower.advance

    def forgetting(follower: KeyFollower, *place: Any) -> None:
        follower._seen.clear()
        advance(follower, *place)

    patch.setattr(KeyFollower, "advance", forgetting)


@planted(
    {"quick_lookup"},
    ("create", "batch"),
    ("append", 0, [("a", 0)]),
    ("read",),
    ("wait", 2),
    ("damage_index",),
    limits={"broker.consuming.index.memtable.KEY_MEMTABLE_COUNT_MAX": 1},
)
def a_key_in_a_discarded_run_is_surely_absent(patch: Patch) -> None:
    find_nowait = PartitionIndex.find_nowait

    def find_outside_holes(index: PartitionIndex, key: bytes) -> object:
        with patch.context() as meanwhile:
            meanwhile.setattr(index, "_holes", [])
            return find_nowait(index, key)

    patch.setattr(PartitionIndex, "find_nowait", find_outside_holes)
