"""A group is idle for as long as a broker ran and the group was unused, however often the broker restarts."""

import pytest
from tests.contract.stores import Bench
from tests.unit.broker.groups.classic.scene import request
from tests.unit.broker.groups.coordinators import NOBODY, ORDERS, classic, coordinating

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.entries import StoredOffset
from logmq.config import HOUR, Config
from logmq.config.quantities import DAY
from logmq.diagnostics.problems import ProblemKind
from logmq.protocols.kafka.offsets_topic import encode_lines


async def run_for(days, groups, bench):
    for _ in range(days):
        bench.clock.ms += DAY
        await groups.expire()


@pytest.mark.parametrize(
    ("event", "days_left"), [("nothing", 3), ("snapshot", 3), ("outage", 3), ("commit", 7), ("member", 7)]
)
async def test_only_a_use_renews_the_retention_of_offsets(tmp_path, event, days_left):
    """The group is found unused after the first day, and the event comes four days later."""
    bench = Bench(Config(offsets_retention_ms=7 * DAY))
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
        await run_for(5, groups, bench)
        if event == "snapshot":
            await groups.offsets._write_snapshot()
        elif event == "commit":
            await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(2, 0)})
        elif event == "member":
            await classic(groups).join("g", request("a"))
            await classic(groups).sync("g", Caller("a"), 1, [("a", b"")])
            await run_for(10, groups, bench)
            classic(groups).leave("g", [Caller("a")])
            await classic(groups)._storing["g"]
    if event == "outage":
        bench.clock.ms += 100 * DAY

    async with coordinating(tmp_path, bench) as groups:
        await run_for(days_left - 1, groups, bench)
        assert groups.exists("g")
        await run_for(1, groups, bench)
        assert not groups.exists("g")

        end = groups.offsets.end
        await run_for(1, groups, bench)
        assert groups.offsets.end == end, "without unused groups, nothing is stored"


async def test_kafka_clients_see_no_record_for_the_uptime(tmp_path):
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
        await run_for(1, groups, bench)
        lines = [groups.offsets.encode(row) for row in groups.offsets.snapshot()]
    assert (len(lines), encode_lines(lines, range(len(lines)))[1]) == (3, 1)


async def test_long_names_do_not_make_every_write_a_snapshot(tmp_path):
    """The next snapshot is due when the log has four times the estimated size."""
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        for number in range(10):
            await groups.commit(f"{number:249}", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
        await run_for(1, groups, bench)
        size = sum(len(groups.offsets.encode(row)) for row in groups.offsets.snapshot())
        assert size < 2 * groups.offsets.snapshot_size()


async def test_offsets_expire_on_a_broker_that_never_runs_for_an_hour(tmp_path):
    bench = Bench(Config(offsets_retention_ms=HOUR))
    async with coordinating(tmp_path, bench) as groups:
        await groups.commit("g", NOBODY, -1, {ORDERS: StoredOffset(1, 0)})
    for run in range(1, 8):
        async with coordinating(tmp_path, bench) as groups:
            bench.clock.ms += HOUR // 6
            await groups.expire()
            assert groups.exists("g") == (run < 7)


@pytest.mark.parametrize(("retention", "evicted"), [("auto", ["g3", "g5"]), (None, [])])
async def test_only_the_longest_idle_groups_go_near_the_limit(tmp_path, monkeypatch, caplog, retention, evicted):
    monkeypatch.setattr("logmq.broker.groups.coordinator.GROUP_COUNT_MAX", 20)
    bench = Bench(Config(offsets_retention_ms=retention))
    async with coordinating(tmp_path, bench) as groups:

        async def commit(*names):
            for name in names:
                await groups.commit(name, NOBODY, -1, {ORDERS: StoredOffset(1, bench.clock.now_ms())})

        await commit("member", "g5")
        await classic(groups).join("member", request("a"))
        await run_for(1, groups, bench)
        await commit("g3")
        await run_for(1, groups, bench)
        await commit(*[f"h{number}" for number in range(15)])
        await run_for(400, groups, bench)
        assert groups.offsets.group_count == 18

        await commit("new", "newer")
        await groups.expire()
        assert [name for name in ("g3", "g5", "member") if not groups.offsets.of_group(name)] == evicted
        assert groups.offsets.group_count == 20 - len(evicted)
        assert sorted(line.group for line in caplog.records if "idle the longest" in line.message) == evicted
        assert groups.offsets.problems.has(ProblemKind.LIMIT, "idle_groups") == bool(evicted)


async def test_a_flood_of_groups_evicts_no_group_of_the_last_week(tmp_path, monkeypatch):
    monkeypatch.setattr("logmq.broker.groups.coordinator.GROUP_COUNT_MAX", 10)
    bench = Bench()
    async with coordinating(tmp_path, bench) as groups:
        for number in range(10):
            await groups.commit(f"g{number}", NOBODY, -1, {ORDERS: StoredOffset(1, bench.clock.now_ms())})
        await run_for(6, groups, bench)
        assert groups.offsets.group_count == 10
        await run_for(1, groups, bench)
        assert groups.offsets.group_count == 9
