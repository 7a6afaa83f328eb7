"""Erasure in a cluster of several brokers, in virtual time."""

import asyncio

from tests.contract.stores import append
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import Broker, brokers, leader_of, settled


def test_an_object_goes_though_another_leader_has_needed_it() -> None:
    """One commit has records of partitions that two brokers lead later. Only one of them deletes anything."""

    async def live() -> None:
        async with brokers("a") as (a,):
            first, *others = (await a.create("t", 16)).partitions()
            await a.member.store.append([append(first, b"secret"), *(append(one, b"public") for one in others)])
            await a.member.store.maintenance.checkpoint()
            running = [a, b := await Broker(a.world, "b").start()]
            await settled(*running)
            assert {leader_of(one, running) for one in others} == {a, b}
            await leader_of(first, running).member.store.trim(first, 10)
            for _ in range(63):
                await asyncio.sleep(CONFIG.checkpoint_interval_ms / 1000)
                for broker in running:
                    await broker.member.store.maintain()
            assert not [name for name, data in a.world.objects.items() if b"secret" in data]
            for one in others:
                assert (await leader_of(one, running).member.store.read(one, 0, 100)).data == b"\0\0\0\x06public"
            b.crash()

    run(live())
