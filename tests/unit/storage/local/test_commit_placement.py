"""A slow disk moves small commits to the commit thread, and a busy machine does not. The loop gathers its commits."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.simulation.disk import SimulatedFile

from logmq.model import TopicPartition
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local import thread_timer
from logmq.storage.local.committer import GATHERING_COMMIT_COUNT, GATHERING_TURNS_MAX, WATCHED_COMMIT_COUNT
from logmq.storage.local.thread_timer import ThreadTimer

LOOP, THREAD = "loop", "thread"


class Machine:
    """A store whose syncs move the clock, and the file in which the kernel reports the waits for a processor."""

    def __init__(self, statistics: Path) -> None:
        self.statistics = statistics
        self.store = None
        self.now_s = 0.0
        self.running_s = 0.0
        self._delay_s = 0.0
        self._next_sync = (0.0, 0.0, 0.0)
        self._places: list[str] = []
        self.wait_for_processor(0)

    def wait_for_processor(self, seconds: float) -> None:
        self.now_s += seconds
        self._delay_s += seconds
        self.statistics.write_text(f"7 {round(self._delay_s * 1e9)} 3\n")

    def sync(self) -> None:
        disk_s, delay_s, running_s = self._next_sync
        self.now_s += disk_s + running_s
        self.running_s += running_s
        self.wait_for_processor(delay_s)
        self._places.append(THREAD if threading.current_thread().name == "logmq-commit" else LOOP)

    async def commit(
        self, count: int, *, disk_ms: float = 0.2, delay_ms: float = 0, running_ms: float = 0
    ) -> list[str]:
        """Make commits one after another, and return where each was carried out."""
        self._next_sync = (disk_ms / 1000, delay_ms / 1000, running_ms / 1000)
        places = []
        for _ in range(count):
            await self.store.append([append(TopicPartition("a", 0), b"small")])
            places.append(self._places[-1])
        return places


@pytest.fixture
async def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Machine]:
    machine = Machine(tmp_path / "schedstat")
    sync = SimulatedFile.sync

    def timed_sync(file: SimulatedFile) -> None:
        if "journal" in file.name:
            machine.sync()
        sync(file)

    monkeypatch.setattr(SimulatedFile, "sync", timed_sync)
    monkeypatch.setattr(SYSTEM_CLOCK, "monotonic", lambda: machine.now_s)
    monkeypatch.setattr(thread_timer, "_STATISTICS", str(machine.statistics))
    monkeypatch.setattr(thread_timer, "thread_time", lambda: machine.running_s)
    bench = Bench()
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as machine.store:
        yield machine


async def test_commits_stay_on_the_loop_of_a_busy_machine(machine: Machine) -> None:
    assert set(await machine.commit(50, delay_ms=4)) == {LOOP}
    assert machine.store.metrics.commit_seconds.sum == pytest.approx(50 * 0.0042)


@pytest.mark.parametrize("delay_ms", [0, 4])
async def test_a_slow_disk_moves_commits_to_the_thread(machine: Machine, delay_ms: float) -> None:
    await machine.commit(15, disk_ms=1.5, delay_ms=delay_ms)
    assert set(await machine.commit(50, disk_ms=1.5, delay_ms=delay_ms)) == {THREAD}


@pytest.mark.parametrize(("running_ms", "place"), [(0.7, LOOP), (3, THREAD)])
async def test_running_time_is_judged_apart_from_the_disk(machine: Machine, running_ms: float, place: str) -> None:
    places = await machine.commit(50, disk_ms=0.7, running_ms=running_ms)
    assert set(places[10:]) == {place}


async def test_waits_between_commits_do_not_excuse_a_slow_disk(machine: Machine) -> None:
    for _ in range(20):
        machine.wait_for_processor(0.05)
        places = await machine.commit(1, disk_ms=1.5)
    assert places == [THREAD]


async def test_a_stall_moves_commits_to_the_thread_for_a_while_even_on_a_busy_machine(machine: Machine) -> None:
    await machine.commit(10, delay_ms=4)
    await machine.commit(1, disk_ms=100, delay_ms=4)
    places = await machine.commit(40, delay_ms=4)
    assert (places[0], places[-1]) == (THREAD, LOOP)


async def test_a_quiet_machine_stops_measuring_its_waits(machine: Machine) -> None:
    """So the first long wait counts in full."""
    await machine.commit(1, delay_ms=4)
    await machine.commit(WATCHED_COMMIT_COUNT)
    assert await machine.commit(2, delay_ms=20) == [LOOP, THREAD]


@pytest.mark.parametrize("content", [None, "", "not numbers"])
async def test_waits_count_as_sleep_if_the_system_does_not_report_them(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, content: str | None
) -> None:
    other = machine.statistics.with_name("other")
    if content is not None:
        other.write_text(content)
    monkeypatch.setattr(thread_timer, "_STATISTICS", str(other))
    assert (await machine.commit(10, delay_ms=4))[-1] == THREAD


@pytest.mark.skipif(not Path("/proc/thread-self/schedstat").exists(), reason="the system reports no run-queue delay")
def test_the_delay_is_the_one_that_the_kernel_reports() -> None:
    def reported_s() -> float:
        return int(Path("/proc/thread-self/schedstat").read_text().split()[1]) / 1e9

    for _ in range(2):
        before_s = reported_s()
        timer = ThreadTimer()
        started_s = reported_s()
        for _ in range(100):
            os.sched_yield()
        assert reported_s() - started_s <= timer.delay_s() <= reported_s() - before_s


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
