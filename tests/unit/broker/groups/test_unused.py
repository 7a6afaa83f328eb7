"""Offsets expire after a week in which a broker ran and the group was unused, however often the broker restarts."""

import pytest
from tests.contract.stores import Bench
from tests.unit.broker.groups.classic.scene import request
from tests.unit.broker.groups.coordinators import NOBODY, ORDERS, classic, coordinating

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.entries import StoredOffset
from logmq.config import HOUR, Config
from logmq.config.quantities import DAY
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
    bench = Bench()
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
