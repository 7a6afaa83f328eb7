"""The disk fills up and is freed again, with power cuts in between."""

from contextlib import suppress
from random import Random

import pytest
from tests.simulation.audit import audit, check_served
from tests.simulation.ledger import Stream, demand
from tests.simulation.scenario import Scenario
from tests.simulation.seeds import before_release, explaining, fresh, seeds
from tests.simulation.session import Session
from tests.simulation.small_limits import SmallLimits
from tests.simulation.workload import make_append

from logmq.errors import DiskFull
from logmq.storage.calls import AppendCall


class Shortage(Scenario):
    """A data directory on a disk that is repeatedly short of room."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.refused = 0
        self.killed = False

    def run(self) -> int:
        """Three lives; returns how many appends found no room. Raises: Violation."""
        with self.limits.in_force():
            for _ in range(3):
                session = self._open()
                self.disk.capacity = sum(self.disk.sizes().values()) + self.rng.randint(0, 15_000)
                self._live(session)
                session.read_somewhere()
                self.disk.capacity = None
                self._live(session, refused_max=0)
                self.disk.capacity = sum(self.disk.sizes().values()) + self.rng.randint(0, 4_000)
                self._live(session)
                self.killed = self.rng.random() < 0.3
                self.disk = self.disk.kill() if self.killed else self.disk.crash()
            self._open()
        return self.refused

    def _open(self) -> Session:
        """Recover. Without more room this works after a kill, and often after a power cut."""
        self.workload.finish_drops(self.disk)
        try:
            session = Session(self.disk, self.workload.specs, self.ledger, self.rng)
        except OSError:
            demand(not self.killed, "a full disk kept the store from starting")
            self.disk = self.disk.kill()
            self.disk.capacity = None
            session = Session(self.disk, self.workload.specs, self.ledger, self.rng)
        self.ledger.reopened(session.logs, nothing_lost=False)
        if session.journal.begin_later is None:
            audit(self.disk, session.logs, self.ledger, self.rng)
        else:  # files that no log needs any more are still there
            for partition, log in session.logs.items():
                check_served(log, self.ledger.streams.get(partition, Stream()), self.rng)
        return session

    def _live(self, session: Session, refused_max: int = 1_000) -> None:
        refused = 0
        for _ in range(15):
            calls = self.workload.calls(session)
            session.commit(calls)
            self._check_cut(session)
            refused += sum(isinstance(result, DiskFull) for call in calls for result in call.results)
            with suppress(OSError):
                self.workload.step(session)
            demand(not session.stopped, "a full disk stopped the store")
        demand(refused <= refused_max, refused, "appends were refused though there was room")
        self.refused += refused

    def _check_cut(self, session: Session) -> None:
        """Check that there is nothing after the end of each log."""
        sizes = self.disk.sizes()
        for log in session.logs.values():
            demand(sizes[log.segments[-1].name] == log.tail.position, log.spec.partition, "was not cut at its end")


def run(seed: int) -> int:
    shortage = Shortage(seed)
    with explaining(seed, shortage.trace):
        return shortage.run()


@pytest.mark.parametrize("seed", [*seeds(6), *before_release(range(6, 20)), *fresh(5)])
@pytest.mark.slow
def test_a_full_disk_refuses_appends_and_loses_nothing(seed: int) -> None:
    """G1: on a full disk appends fail and reads continue. Once space is free, appends work without a restart.

    Everything that was acknowledged survives a power cut at any time.
    """
    run(seed)


def test_the_campaigns_really_fill_the_disk() -> None:
    assert sum(run(seed) for seed in range(5)) > 50


def test_an_atomic_append_on_a_full_disk_stores_nothing() -> None:
    """With `atomic` one append that does not fit undoes the others."""
    limits = SmallLimits.drawn(Random(0))
    with limits.in_force():
        shortage = Shortage(3)
        session = Session(shortage.disk, shortage.workload.specs, shortage.ledger, shortage.rng)
        while len(session.logs) < 2:
            session.create(shortage.workload.new_spec())
        first, second = list(session.logs)[:2]
        shortage.disk.capacity = sum(shortage.disk.sizes().values()) + 200
        call = AppendCall([make_append(first, [bytes(100)]), make_append(second, [bytes(150)])], atomic=True)
        session.commit([call])
        assert [type(result) for result in call.results] == [DiskFull, DiskFull]
        assert {log.committed.offset for log in session.logs.values()} == {0}
