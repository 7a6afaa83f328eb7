"""Power cuts and kills while deleted records are erased from segments and from the journal."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from random import Random

import pytest
from tests.simulation.campaign import Campaign
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.ledger import Violation
from tests.simulation.machine import LIMITS, Machine
from tests.simulation.seeds import explaining, more_at_length
from tests.simulation.session import Session, SyncMode
from tests.simulation.workload import Workload
from tests.support.clocks import SteppingClock

from logmq.model import TopicPartition
from logmq.storage.local.compaction import cleaner, cutting, replacement
from logmq.storage.local.journal import erase
from logmq.storage.local.verify import Finding, verify

T0 = TopicPartition("t", 0)


def cut_segment(session: Session, partition: TopicPartition) -> bool:
    """Cut the deleted records off a log's first segment, in the order of the store; returns whether there were any."""
    log, disk = session.logs[partition], session.disk
    if log.log_start_offset > log.segments[-1].base_offset:
        session.commits.roll(log)
        session.ledger.synced()
    session.checkpoint()
    for gone in log.trim(log.log_start_offset):
        gone.delete()
    disk.sync_names()
    cut = cutting.find(log, log.segments[0], log.log_start_offset)
    if cut is None:
        return False
    if cut.leaves_nothing:
        cutting.remove(disk, log, cut)
        return True
    group = cutting.copy(disk, session.opened, log, cut, lambda: None)
    assert cleaner.is_current(log, group)
    replacement.announce(disk, group.replacement)
    cleaner.swap(disk, session.opened, log, group)
    replacement.conclude(disk)
    return True


def erase_journal(session: Session, meanwhile: Callable[[], object] = lambda: None) -> None:
    """Erase all journal files as the store does. Commits go on `meanwhile`, wherever they can in the store."""
    journal = session.journal
    journal.mark_for_erasure()
    session.sync()
    session.commits.leave_journal_file()
    meanwhile()
    session.checkpoint()
    while (file := journal.take_marked()) is not None:
        meanwhile()
        erase(file)
        journal.put_back()
    session.sync()
    session.commits.erase_journal()


class ErasingWorkload(Workload):
    """Every few steps it deletes records and erases them."""

    reached: Counter[str]

    def step(self, session: Session) -> None:
        kind = self.rng.random() if session.logs and not session.checkpoint_under_way else 1.0
        if kind < 0.1:
            self._trim(session)
            self.reached["cuts"] += sum([cut_segment(session, partition) for partition in session.logs])
        elif kind < 0.2:
            erase_journal(session, lambda: self.rng.random() < 0.5 and session.commit(self.calls(session)))
            self.reached["erasures"] += 1
        else:
            super().step(session)


def run(seed: int) -> Counter[str]:
    """The campaign of power cuts and kills, with erasure. Raises: Violation."""
    campaign = Campaign(seed)
    campaign.workload = workload = ErasingWorkload(campaign.rng, campaign.limits, hostile=False)
    workload.reached = Counter()
    with explaining(seed, campaign.trace):
        campaign.run()
    return workload.reached


@pytest.mark.parametrize("block", more_at_length(1, 100))
def test_interrupted_erasure_loses_nothing(block: int) -> None:
    """In every sync mode, acknowledged records are served, and deleted ones do not come back."""
    reached = sum([run(seed) for seed in range(10 * block, 10 * block + 10)], Counter[str]())
    assert reached["cuts"]
    assert reached["erasures"]


def _trimmed(mode: SyncMode, *, has_spare: bool) -> Machine:
    machine = Machine(T0, mode=mode)
    if has_spare:
        machine.session.add_journal_file(LIMITS.journal_file_size)
    machine.put(T0, *[b"secret" * 100] * 3)
    machine.put(T0, *[b"public" * 100] * 5)
    machine.session.sync()
    machine.session.trim(T0, 2 * 604 + 1)
    return machine


def _erase(session: Session) -> None:
    cut_segment(session, T0)
    erase_journal(session)


def _has_secret(disk: SimulatedDisk) -> bool:
    return any(b"secret" in disk.content(name) for name in disk.sizes())


def sweep(mode: SyncMode, *, has_spare: bool) -> int:
    """Cut the power at each change of an erasure, and check several outcomes; returns the number of changes."""
    for step in range(1, 1000):
        machine = _trimmed(mode, has_spare=has_spare)
        disk, ledger = machine.disk, machine.ledger
        disk.cut_after(step)
        with suppress(PowerCut):
            _erase(machine.session)
            assert not any(_has_secret(disk.crash()) for _ in range(4)), "the erasure is durable"
            return step
        for left in [disk.crash() for _ in range(4)]:
            with explaining(step, disk.trace or []):
                found = [one for one in verify(left, machine.specs, SteppingClock(Random(1))) if type(one) is Finding]
                assert all(one.file.endswith(".index") for one in found), found  # a checkpoint may have torn it
                machine.ledger = deepcopy(ledger)
                machine.start(left)
                assert not machine.session.report.missing, machine.session.report
                _erase(machine.session)
                assert not _has_secret(left)
    raise AssertionError("the erasure does not end")


@pytest.mark.parametrize(("mode", "has_spare"), [("always", False), ("interval", True)])
@pytest.mark.slow
def test_erasure_survives_a_power_cut_at_each_step(mode: SyncMode, has_spare: bool) -> None:
    """`verify` misses no record, the live records are served, and the next erasure finishes the work."""
    with LIMITS.in_force():
        assert sweep(mode, has_spare=has_spare) > 30


def test_the_logs_alone_are_enough_at_each_step() -> None:
    """If all other files are lost after a crash, deleted records may return, but no live one is lost or moved."""
    with LIMITS.in_force():
        for step in range(1, 45):
            machine = _trimmed("always", has_spare=False)
            machine.disk.kill_after(step)
            with suppress(PowerCut):
                _erase(machine.session)
            disk = machine.disk.kill()
            for name in [one for one in disk.sizes() if not one.endswith(".log")]:
                disk.unlink(name)
            machine.recover(disk)
            chunk = machine.session.logs[T0].read(3 * 604, 1 << 20, may_wait=True)
            assert chunk is not None
            assert (chunk.first_offset, chunk.data) == (3 * 604, machine.ledger.streams[T0].data[3 * 604 :])


@pytest.mark.parametrize("start", [604, 605])
@pytest.mark.parametrize("older", [False, True])
def test_journal_entries_of_an_erased_segment_do_not_hide_its_replacement(start: int, older: bool) -> None:
    """The journal has commits under the old segment's name, and the checkpoint is lost or as old as that journal."""
    with LIMITS.in_force():
        machine = Machine(T0)
        machine.session.checkpoint()
        machine.put(T0, *[b"secret" * 100] * 3)
        backup = {name: machine.disk.content(name) for name in ("checkpoint", "journal.1")}
        machine.put(T0, *[b"public" * 100] * 8)  # so large that the journal has only its checksum
        machine.session.trim(T0, start)
        cut_segment(machine.session, T0)
        disk = machine.disk.kill()
        disk.unlink("checkpoint")
        for name in backup if older else ():
            disk.create(name).write_at(0, [backup[name]])
        machine.recover(disk)
        chunk = machine.session.logs[T0].read(2 * 604, 1 << 20, may_wait=True)
        assert chunk is not None
        assert (chunk.first_offset, chunk.data) == (2 * 604, machine.ledger.streams[T0].data[2 * 604 :])
        assert older or not machine.session.report.missing


@pytest.mark.release
def test_a_planted_bug_that_removes_the_old_segment_too_early_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new segment's name must be durable before the old one is removed."""
    monkeypatch.setattr(replacement.Replacement, "has_new_name", False)
    with LIMITS.in_force(), pytest.raises((Violation, AssertionError)):
        sweep("always", has_spare=False)
