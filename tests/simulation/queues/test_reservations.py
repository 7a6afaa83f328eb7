"""On a single broker, the lock of a job with a key shares the commit of the outcome that has made room for the job."""

import asyncio
from collections.abc import Callable

import pytest
from tests.simulation.queues.connections import connected
from tests.simulation.queues.workers import Worker
from tests.unit.broker.queues.rig import SingleRig, on_one_broker
from tests.unit.broker.queues.test_gate_decisions import record_calls

from logmq.broker.queues.serving.reservation import Reservation
from logmq.broker.queues.storing.state_log import StateLog


async def send_jobs(rig: SingleRig, count: int, **headers: object) -> None:
    await rig.create()
    await rig.send(*[b"0.01"] * count, exclusive="x", **headers)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("max_per_key", [1, 3])
@on_one_broker
async def test_each_job_takes_one_commit(rig: SingleRig, monkeypatch: pytest.MonkeyPatch, max_per_key: int) -> None:
    await send_jobs(rig, 30, max_per_key=max_per_key)
    async with connected(rig) as network:
        worker = Worker(network, concurrency=1)
        await until(lambda: len(worker.started) == 5)
        writes = record_calls(monkeypatch, StateLog, "_appended")
        await until(lambda: len(worker.started) == 25)
        assert (len(writes), worker.offsets) == (20, list(range(25)))
        await worker.stop()


@on_one_broker
async def test_a_job_is_sent_only_once_its_lock_is_stored(rig: SingleRig) -> None:
    await send_jobs(rig, 30, max_per_key=3)
    async with connected(rig) as network:
        worker = Worker(network, concurrency=1)

        def fill_disk(_: object) -> None:
            rig.faults.is_full = len(worker.started) >= 5

        worker.on_start = fill_disk
        await asyncio.sleep(5)
        assert worker.offsets == list(range(5))

        worker.on_start, rig.faults.is_full = id, False
        await until(lambda: len(worker.started) == 30)
        assert [attempt.number for attempt in worker.started] == [1] * 30
        await worker.stop()


@on_one_broker
async def test_reserved_jobs_go_back_if_the_connection_ends(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    await send_jobs(rig, 30, max_per_key=3)
    async with connected(rig) as network:
        worker = Worker(network, concurrency=1)
        await until(lambda: len(worker.started) == 5)
        reserved = record_calls(monkeypatch, Reservation, "add")

        def disconnect(server, _data: bytes) -> None:
            if reserved:
                network.after_request = None
                network.cut()
                server.connection_lost(None)

        returned = record_calls(monkeypatch, Reservation, "give_back")
        network.after_request = disconnect
        await until(lambda: len(worker.started) == 30)
        assert (len(returned), worker.offsets) == (1, list(range(30)))
        await worker.stop()
