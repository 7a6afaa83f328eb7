"""A slow disk moves small commits to the commit thread, and a busy machine does not."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.simulation.disk import SimulatedFile

from logmq.model import TopicPartition
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local import run_queue
from logmq.storage.local.committer import WATCHED_COMMIT_COUNT
from logmq.storage.local.run_queue import RunQueueDelay

LOOP, THREAD = "loop", "thread"


class Machine:
    """A store whose syncs move the clock, and the file in which the kernel reports the waits for a processor."""

    def __init__(self, statistics: Path) -> None:
        self.statistics = statistics
        self.store = None
        self.now_s = 0.0
        self._delay_s = 0.0
        self._next_sync = (0.0, 0.0)
        self._places: list[str] = []
        self.wait_for_processor(0)

    def wait_for_processor(self, seconds: float) -> None:
        self.now_s += seconds
        self._delay_s += seconds
        self.statistics.write_text(f"7 {round(self._delay_s * 1e9)} 3\n")

    def sync(self) -> None:
        disk_s, delay_s = self._next_sync
        self.now_s += disk_s
        self.wait_for_processor(delay_s)
        self._places.append(THREAD if threading.current_thread().name == "logmq-commit" else LOOP)

    async def commit(self, count: int, *, disk_ms: float = 0.2, delay_ms: float = 0) -> list[str]:
        """Make commits one after another, and return where each was carried out."""
        self._next_sync = (disk_ms / 1000, delay_ms / 1000)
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
    monkeypatch.setattr(run_queue, "_STATISTICS", str(machine.statistics))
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
async def test_all_time_counts_if_the_system_reports_no_waits(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, content: str | None
) -> None:
    other = machine.statistics.with_name("other")
    if content is not None:
        other.write_text(content)
    monkeypatch.setattr(run_queue, "_STATISTICS", str(other))
    assert (await machine.commit(10, delay_ms=4))[-1] == THREAD


@pytest.mark.skipif(not Path("/proc/thread-self/schedstat").exists(), reason="the system reports no run-queue delay")
def test_the_delay_is_the_one_that_the_kernel_reports() -> None:
    def reported_s() -> float:
        return int(Path("/proc/thread-self/schedstat").read_text().split()[1]) / 1e9

    delay = RunQueueDelay()
    for _ in range(2):
        assert reported_s() <= delay.total_s() <= reported_s()
    delay.close()
