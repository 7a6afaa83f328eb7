"""A slow or stalling disk moves small commits to the commit thread. The loop gathers its commits."""

import asyncio
import socket
import threading
from collections.abc import AsyncIterator

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.simulation.disk import SimulatedFile

from logmq.model import TopicPartition
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.committer import GATHERING_COMMIT_COUNT, GATHERING_TURNS_MAX

LOOP, THREAD = "loop", "thread"


class Machine:
    """A store whose syncs move the clock."""

    def __init__(self) -> None:
        self.store = None
        self.now_s = 0.0
        self._sync_s = 0.0
        self._places: list[str] = []

    def sync(self) -> None:
        self.now_s += self._sync_s
        self._places.append(THREAD if threading.current_thread().name == "logmq-commit" else LOOP)

    async def commit(self, count: int, *, disk_ms: float = 0.2) -> list[str]:
        """Make commits one after another, and return where each was carried out."""
        self._sync_s = disk_ms / 1000
        places = []
        for _ in range(count):
            await self.store.append([append(TopicPartition("a", 0), b"small")])
            places.append(self._places[-1])
        return places


@pytest.fixture
async def machine(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Machine]:
    machine = Machine()
    sync = SimulatedFile.sync

    def timed_sync(file: SimulatedFile) -> None:
        if "journal" in file.name:
            machine.sync()
        sync(file)

    monkeypatch.setattr(SimulatedFile, "sync", timed_sync)
    monkeypatch.setattr(SYSTEM_CLOCK, "monotonic", lambda: machine.now_s)
    bench = Bench()
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as machine.store:
        yield machine


async def test_commits_stay_on_the_loop_while_the_disk_is_quick(machine: Machine) -> None:
    assert set(await machine.commit(50)) == {LOOP}
    assert machine.store.metrics.commit_seconds.sum == pytest.approx(50 * 0.0002)


async def test_a_slow_disk_moves_commits_to_the_thread(machine: Machine) -> None:
    await machine.commit(15, disk_ms=1.5)
    assert set(await machine.commit(50, disk_ms=1.5)) == {THREAD}


async def test_commits_soon_return_to_the_loop_after_one_slow_commit(machine: Machine) -> None:
    await machine.commit(1, disk_ms=100)
    places = await machine.commit(40)
    assert (places[0], places[-1]) == (THREAD, LOOP)


async def test_a_stall_keeps_commits_off_the_loop_for_a_minute(machine: Machine) -> None:
    await machine.commit(1, disk_ms=1500)
    machine.now_s += 59
    assert set(await machine.commit(100)) == {THREAD}

    machine.now_s += 1
    assert await machine.commit(1) == [LOOP]


async def test_a_disk_that_stalls_often_stops_the_loop_only_once(machine: Machine) -> None:
    places = []
    for _ in range(5):
        places += await machine.commit(1, disk_ms=1500)
        await machine.commit(100)
        machine.now_s += 40
    assert places == [LOOP, THREAD, THREAD, THREAD, THREAD]


async def commits_for_two_requests(machine: Machine) -> int:
    """The number of commits for a request, and for a second one that arrives while the first is being processed."""
    loop = asyncio.get_running_loop()
    client, server = socket.socketpair()
    stored = loop.create_future()

    def receive() -> None:
        request = server.recv(1)
        call = machine.store.append([append(TopicPartition("a", 0), request)])
        if request == b"1":
            client.send(b"2")
        else:
            call.add_done_callback(stored.set_result)

    before = machine.store.metrics.commits
    with client, server:
        loop.add_reader(server, receive)
        client.send(b"1")
        await stored
        loop.remove_reader(server)
    return machine.store.metrics.commits - before


async def test_requests_that_have_arrived_share_a_commit_only_while_there_are_several_clients(machine: Machine) -> None:
    assert await commits_for_two_requests(machine) == 2

    for call in [machine.store.append([append(TopicPartition("a", 0), b"x")]) for _ in range(2)]:
        await call
    assert await commits_for_two_requests(machine) == 1

    await machine.commit(GATHERING_COMMIT_COUNT)
    assert await commits_for_two_requests(machine) == 2


async def test_a_steady_stream_of_appends_does_not_hold_up_their_commit(machine: Machine) -> None:
    for call in [machine.store.append([append(TopicPartition("a", 0), b"x")]) for _ in range(2)]:
        await call

    first = machine.store.append([append(TopicPartition("a", 0), b"x")])
    for _ in range(GATHERING_TURNS_MAX + 1):
        machine.store.append([append(TopicPartition("a", 0), b"x")])
        await asyncio.sleep(0)
    assert first.done()
