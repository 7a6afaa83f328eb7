"""An id is never given to another schema. tests/integration/schemas has restores and lost files."""

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.registry.stage import Api, holding, opened, record

from logmq.broker.registry.coordinator import Coordinator
from logmq.broker.registry.ids import clock_id, wait_ms
from logmq.broker.registry.table import Deleted, NextId, RegistryTable
from logmq.errors import Unavailable
from logmq.model import SCHEMAS_TOPIC, TopicPartition

ONE, TWO, THREE = record("A", "a"), record("A", "a", "b"), record("A", "a", "b", "c")
TODAY_MS = 1_800_000_000_000
PARTITION = TopicPartition(SCHEMAS_TOPIC, 0)


@given(st.lists(st.tuples(st.integers(0, 1200), st.booleans()), max_size=50))
def test_no_id_is_repeated_however_quickly_losses_follow_each_other(steps: list[tuple[int, bool]]) -> None:
    now_ms, next_id, given_out = TODAY_MS, 1, []
    for pause_ms, is_loss in steps:
        now_ms += pause_ms
        if is_loss:
            next_id = clock_id(now_ms) + 1
        else:
            now_ms += wait_ms(next_id, now_ms)
            given_out.append(next_id)
            next_id += 1
    assert given_out == sorted(set(given_out))


def test_a_wrong_clock_neither_stops_registrations_nor_uses_up_the_ids() -> None:
    assert wait_ms(clock_id(TODAY_MS), TODAY_MS - 3_600_000) == wait_ms(clock_id(TODAY_MS), 0) == 0
    assert clock_id(0) == clock_id(10 * TODAY_MS) < clock_id(TODAY_MS)


@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_everything_survives_a_restart(tmp_path: Path, has_snapshot: bool) -> None:
    calls = ("GET /schemas?deleted=true", "GET /config/B", "GET /mode/B", "GET /subjects/A/versions/1/referencedby")
    async with opened(tmp_path) as (http, api):
        for subject, body in (("A", {"schema": ONE}), ("B", holding("B", "A")), ("A", {"schema": TWO})):
            await api.register(subject, **body)
        await api.register("gone", THREE)
        for call in ("DELETE /subjects/A/versions/2", "DELETE /subjects/gone", "DELETE /subjects/gone?permanent=true"):
            await api(call)
        await api("PUT /config/B", {"compatibility": "FULL"})
        await api("PUT /mode/B?force=true", {"mode": "IMPORT"})
        if has_snapshot:
            await http.broker.registry.coordinators.of(0).table._write_snapshot()
            assert http.broker.records.bounds(PARTITION).log_start_offset > 0
        before, counts = [await api(call) for call in calls], http.broker.registry.counts_here()
    async with opened(tmp_path) as (http, api):
        assert http.broker.registry.counts_here() == []  # it is loaded by its first request
        assert [await api(call) for call in calls] == before
        assert http.broker.registry.counts_here() == counts
        assert await api.error("POST /subjects/B/versions", {"schema": record("C"), "id": 4}) == 42205
        assert await api.register("C", record("C")) == 5


async def test_a_write_of_unknown_outcome_uses_up_its_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with opened(tmp_path) as (http, api):
        await api.register("s", ONE)
        store = http.broker.registry.coordinators.of(0).table.store
        append = store.append

        async def stored_but_unanswered(*arguments: Any, **named: Any) -> None:
            await append(*arguments, **named)
            raise Unavailable("no answer")

        with monkeypatch.context() as patch:
            patch.setattr(store, "append", stored_but_unanswered)
            assert await api.error("POST /subjects/s/versions", {"schema": TWO}) == 503
        assert await api.register("s", THREE) == 3
    async with opened(tmp_path) as (_, api):
        assert [(one["version"], one["id"]) for one in await api("GET /schemas")] == [(1, 1), (2, 3)]


async def test_a_cluster_skips_ids_in_a_new_place(api: Api, http: HttpStage) -> None:
    """A migration from a single broker, which has no place, loses nothing."""
    await api.register("s", ONE)
    table: RegistryTable = http.broker.registry.coordinators.of(0).table
    for before, now, expected in (
        ("", "s3://a", 2),
        ("s3://a", "s3://a", 2),
        ("s3://a", "", 2),
        ("s3://a", "s3://b", None),
    ):
        table.apply(NextId(2, before))
        coordinator = Coordinator(table, http.broker._meta, http.clock, now)
        await coordinator.skip_lost_ids()
        assert coordinator.next_id == (expected or clock_id(http.clock.ms) + 1)


async def test_skipping_ids_is_stored(tmp_path: Path) -> None:
    async with opened(tmp_path) as (http, api):
        http.clock.ms = TODAY_MS
        assert await api("POST /schemas/skip-ids") == {"nextId": clock_id(TODAY_MS) + 1}
    async with opened(tmp_path) as (_, api):
        assert await api.register("s", ONE) == clock_id(TODAY_MS) + 1


async def test_a_retired_id_is_not_imported_with_another_schema_behind_its_reference(api: Api) -> None:
    await api.register("A", ONE)
    assert await api.register("B", **holding("B", "A")) == 2
    for call in ("B", "B?permanent=true", "A", "A?permanent=true"):
        await api(f"DELETE /subjects/{call}")
    await api.register("A", TWO)
    await api("PUT /mode/B", {"mode": "IMPORT"})
    assert await api.error("POST /subjects/B/versions", {**holding("B", "A"), "id": 2}) == 42205


async def test_a_lost_version_that_is_referred_to_is_replaced_only_by_itself(api: Api, http: HttpStage) -> None:
    await api.register("A", ONE)
    await api.register("B", **holding("B", "A"))
    http.broker.registry.coordinators.of(0).table.apply(Deleted("A", [1], is_permanent=True))  # as if it were damaged
    assert (await api("POST /subjects/A/versions", {"schema": TWO}))["version"] == 2
    await api("PUT /mode/A?force=true", {"mode": "IMPORT"})
    assert await api.error("POST /subjects/A/versions", {"schema": THREE, "id": 9, "version": 1}) == 42205
    assert await api.register("A", ONE, id=1, version=1) == 1


async def test_a_table_that_is_older_than_the_count_is_reported(
    api: Api, http: HttpStage, caplog: pytest.LogCaptureFixture
) -> None:
    await api.register("s", ONE)
    table = http.broker.registry.coordinators.of(0).table
    for one, is_reported in ((table, False), (RegistryTable(table.store, PARTITION), True)):
        await Coordinator(one, http.broker._meta, http.clock, "").skip_lost_ids()
        assert ("may have lost schemas" in caplog.text) == is_reported
