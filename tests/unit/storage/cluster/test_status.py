"""The problems of each broker reach the status of the cluster."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects
from tests.unit.storage.cluster.brokers import brokers

from logmq.diagnostics.problems import ProblemKind
from logmq.model import Octets, TopicPartition
from logmq.storage.cluster.formats import LANES, STALLED
from logmq.storage.cluster.metadata.doubts import DOUBTS
from logmq.storage.cluster.monitoring.overview import overview
from logmq.storage.cluster.monitoring.reports import PROBLEMS, publish_problems
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.cluster.status import problems_of
from logmq.wire.cluster_status import EtcdStatus


def test_others_see_a_problem_for_as_long_as_it_lasts() -> None:
    async def live() -> None:
        async with brokers("a", "b") as (a, b):
            a.world.commit({}, {PROBLEMS + "dead": b'[["tls", "long ago"]]'}, ())
            store = a.member.store
            publishing = asyncio.create_task(publish_problems(store.leadership, store.metrics.problems))

            store.metrics.problems.report(ProblemKind.DELETES_DENIED, "denied")
            await asyncio.sleep(2)
            assert [one.problems for one in (await overview(b.link)).brokers] == [["denied"], []]
            assert PROBLEMS + "dead" not in a.world.values

            store.metrics.problems.clear(ProblemKind.DELETES_DENIED)
            await asyncio.sleep(2)
            assert [one.problems for one in (await overview(b.link)).brokers] == [[], []]
            publishing.cancel()

    run(live())


def test_what_etcd_shows_is_listed_once_whether_or_not_brokers_report_it() -> None:
    """Reports are matched by their kind. A broker of an earlier release only marks itself as stalled."""

    async def live() -> None:
        async with brokers("a", "b") as (a, b):

            async def problems() -> list[str]:
                return await problems_of(a.link, await overview(a.link), EtcdStatus(used_bytes=1, quota_bytes=2))

            a.world.commit({}, {DOUBTS: b'["it was a copy"]'}, ())
            filling, unconfirmed = await problems()
            assert "etcd is filling up" in filling
            assert "logmq cluster confirm (it was a copy)" in unconfirmed

            report = b'[["etcd_space", "1"], ["unconfirmed_recovery", "2"], ["object_store", "3"], ["future", "4"]'
            report += b', ["saturated", "5"], ["limit", "6"]]'
            a.world.commit({}, {PROBLEMS + a.name: report, STALLED + a.name: b"", STALLED + b.name: b""}, ())
            assert await problems() == [
                filling,
                unconfirmed,
                "the broker at a:1: 3",
                "the broker at a:1: 4",
                "the broker at b:1: cannot use the object store; its log has the reason",
            ]

    run(live())


def test_a_write_that_keeps_failing_is_reported_although_smaller_ones_succeed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A proxy may limit the size of requests, so that the broker's own small test of the store succeeds."""
    size_max = 20_000
    put = LinkObjects.put

    async def limited_put(self: LinkObjects, name: str, *parts: Octets) -> None:
        if sum(map(len, parts)) > size_max:
            raise ServiceTimeout("413 Payload Too Large")
        await put(self, name, *parts)

    monkeypatch.setattr(LinkObjects, "put", limited_put)

    async def live() -> None:
        nonlocal size_max
        async with brokers("a") as (a,):
            problems = a.member.store.metrics.problems
            await a.create("t")
            appending = asyncio.create_task(a.put(TopicPartition("t", 0), bytes(size_max)))
            await asyncio.sleep(15)
            assert a.member.membership.outage == "the object store cannot be used"
            assert problems.messages() == ["cannot write to the object store: 413 Payload Too Large"]

            size_max *= 2
            await appending
            assert a.member.membership.outage is None
            assert problems.messages() == []

    run(live())


@pytest.mark.parametrize("is_changing", [False, True])
def test_an_outage_of_etcd_that_begins_during_a_poll_is_reported(is_changing: bool) -> None:
    """The poll has read the lanes. It then waits for the topics, perhaps behind a change of theirs."""

    async def live() -> None:
        async with brokers("a") as (a,):
            under = a.link.under
            changes = []

            async def fail_after_lanes(prefix: str) -> object:
                found = await under(prefix)
                if prefix == LANES:
                    a.link.under = under
                    a.link.faults.lost_request = 1
                    if is_changing:
                        changes.append(asyncio.create_task(a.create("t")))
                return found

            a.link.under = fail_after_lanes
            await asyncio.sleep(1)
            assert a.member.membership.outage == "etcd does not answer"
            assert a.member.store.metrics.problems.messages() == ["etcd does not answer"]

            a.link.faults.heal()
            await asyncio.gather(asyncio.sleep(1), *changes)
            assert a.member.membership.outage is None
            assert a.member.store.metrics.problems.messages() == []

    run(live())


def test_heavy_use_is_shown_until_it_ends() -> None:
    async def live() -> None:
        async with brokers("a") as (a,):
            problems = a.member.store.metrics.problems
            publishing = asyncio.create_task(publish_problems(a.member.store.leadership, problems))
            problems.report(ProblemKind.SATURATED, "busy")
            await asyncio.sleep(2)
            assert (await overview(a.link)).brokers[0].problems == ["busy"]

            problems.clear(ProblemKind.SATURATED)
            await asyncio.sleep(2)
            assert (await overview(a.link)).brokers[0].problems == []
            publishing.cancel()

    run(live())
