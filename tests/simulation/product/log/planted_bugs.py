"""Bugs that are put into the product on purpose, to prove that generated histories find such bugs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace
from tests.simulation.product.log.campaign import Outcome

from logmq.api.kafka import batches as client_batches
from logmq.broker.reporting.counts import RecordCounter
from logmq.protocols.kafka import fetch_reading
from logmq.records import batches
from logmq.storage.compaction.outdated import Outdated

Patch = pytest.MonkeyPatch
_FETCHING = {"fetch", "fetch_uncommitted", "python_read", "python_subscribe"}


class PlantedBug(NamedTuple):
    plant: Callable[[Patch], None]
    rules: set[str]
    seeds: list[int]
    """Known to break one of these rules with the bug. Which reader meets it first depends on the timing."""

    def shows_in(self, outcome: Outcome) -> bool:
        return any(violation.rule in self.rules for violation in outcome.violations)


PLANTED_BUGS: dict[str, PlantedBug] = {}


def planted(rules: set[str], seeds: list[int]) -> Callable[[Callable[[Patch], None]], None]:
    return lambda plant: PLANTED_BUGS.update({plant.__name__: PlantedBug(plant, rules, seeds)})


@planted(_FETCHING, seeds=[45, 55, 20, 72])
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


@planted(_FETCHING, seeds=[5, 0])
def the_client_tells_frames_by_the_first_record(patch: Patch) -> None:
    def is_of_plain_topic(records: list[Any], header: batches.BatchHeader) -> bool:
        return client_batches._ends_frame(records[0], header.base_offset)

    patch.setattr(client_batches, "_is_of_plain_topic", is_of_plain_topic)


@planted(_FETCHING, seeds=[16])
def a_fetch_names_no_aborted_transactions(patch: Patch) -> None:
    patch.setattr(fetch_reading, "_aborted", lambda *_: [])


@planted({"storage"}, seeds=[17])
def an_aborted_record_replaces_a_committed_one(patch: Patch) -> None:
    add = Outdated.add

    def add_as_committed(outdated: Outdated, header: batches.BatchHeader, data: bytes) -> bool:
        return add(outdated, header._replace(attributes=header.attributes & ~batches.TRANSACTIONAL), data)

    patch.setattr(Outdated, "add", add_as_committed)


@planted({"count"}, seeds=[10])
def records_are_counted_by_the_present_policy(patch: Patch) -> None:
    count = RecordCounter.count

    def count_as_never_compacted(counter: RecordCounter, snapshot: Any, offset: int = 0) -> Any:
        statistics = replace(snapshot.statistics, was_compacted=False)
        return count(counter, snapshot._replace(statistics=statistics), offset)

    patch.setattr(RecordCounter, "count", count_as_never_compacted)
