"""The stored scenarios for test_planted_bugs.py. They run with the limits of machine.py, and the campaigns' audits."""

import errno
from collections.abc import Callable
from contextlib import suppress
from itertools import count

from tests.contract.transactions import part
from tests.simulation import test_transactions
from tests.simulation.audit import audit
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.ledger import demand
from tests.simulation.machine import LIMITS, Machine
from tests.simulation.stored_scenarios import NoChance
from tests.simulation.workload import make_append

from logmq.model import TopicPartition
from logmq.storage.calls import AppendCall
from logmq.storage.local.files import SyncFailed
from logmq.storage.local.journal import PartKind, encode_part, encode_record
from logmq.storage.local.names import CHECKPOINT

PARTITIONS = [TopicPartition(name, 0) for name in "abcd"]
A, B = PARTITIONS[:2]
SPAN = b"s" * (LIMITS.span_size_min + 1000)


def _machine() -> Machine:
    """It has one acknowledged record."""
    machine = Machine(*PARTITIONS)
    machine.start(SimulatedDisk(NoChance()))
    machine.put(A, b"first")
    return machine


def _cut_power(machine: Machine) -> None:
    machine.start(machine.disk.crash())
    report = machine.session.report
    demand(not (report.missing_commits or report.damaged or report.missing or report.checkpoint_damaged), report)


def _cut_at_each_change(work: Callable[[Machine], object], *surviving: str) -> None:
    for change in count(1):
        machine = _machine()
        machine.disk.cut_after(change)
        with suppress(PowerCut):
            work(machine)
            return
        machine.disk.write_back(*surviving)
        _cut_power(machine)


def cut_after_spans_in_a_new_segment() -> None:
    machine = _machine()
    while len(machine.session.logs[A].segments) < 2:
        machine.put(A, SPAN)
    _cut_power(machine)


def cut_after_the_journal_is_reused() -> None:
    machine = _machine()
    machine.session.trim(A, machine.session.logs[A].committed.offset)  # which the logs alone do not tell
    for partition in PARTITIONS * 3:
        machine.put(partition, b"x" * 3000)
    _cut_power(machine)


def read_before_the_sync() -> None:
    machine = _machine()
    calls = [AppendCall([make_append(A, [SPAN])])]
    machine.ledger.propose(calls)
    machine.session.commits.write(calls)
    machine.ledger.read(A, machine.session.logs[A].committed.offset)
    _cut_power(machine)


def half_a_frame_at_the_end() -> None:
    machine = _machine()
    file = machine.disk.open("a.log")
    file.write_at(file.size(), [make_append(A, [SPAN]).data[:100]])
    machine.restart()


def failing_syncs() -> None:
    for files, payload in [("journal*", b"small"), ("*.log", SPAN)]:
        machine = _machine()
        machine.disk.fail("sync", 1, errno.EIO, only=files)
        with suppress(SyncFailed):
            machine.put(A, payload)
        _cut_power(machine)


def append_after_one_that_did_not_fit() -> None:
    machine = _machine()
    machine.disk.capacity = sum(machine.disk.sizes().values()) + 100
    machine.put(A, b"x" * 1000)
    machine.disk.capacity = None
    machine.put(A, b"next")
    audit(machine.disk, machine.session.logs, machine.ledger, NoChance())


def payload_that_looks_like_a_later_commit() -> None:
    machine = _machine()
    commit = machine.session.journal.commit + 3
    record = encode_record(0, commit, commit - 1, 1, [encode_part(2, 0, 0, 0, 10_000, 10_000, 0, PartKind.SPAN)], 0)
    at_each_alignment = (record + bytes(9 - len(record) % 8)) * 8
    machine.put(A, bytes(1000) + at_each_alignment)
    machine.restart()
    machine.put(A, bytes(200))  # overwrites the head of the old commit
    _cut_power(machine)
    demand(not machine.session.report.undone_commits, "a payload was taken for a commit")


def cuts_in_a_checkpoint() -> None:
    _cut_at_each_change(lambda machine: machine.session.checkpoint())


def restart_just_after_a_new_journal_file() -> None:
    machine = _machine()
    machine.session.add_journal_file(LIMITS.journal_file_size)
    machine.session.journal.roll()
    machine.restart()
    machine.put(A, b"next")
    _cut_power(machine)


def cuts_in_an_atomic_commit() -> None:
    def commit(machine: Machine) -> None:
        machine.session.commit([AppendCall([make_append(A, [SPAN]), make_append(B, [SPAN])], atomic=True)])

    _cut_at_each_change(commit, "journal*", "a.log")


def lost_checkpoint_after_a_transaction() -> None:
    campaign = test_transactions.Campaign(0)
    campaign.rng = NoChance()
    campaign._open()
    campaign._commit([part(1, 0, "aborted by the next start")])
    campaign.disk = campaign.disk.kill()
    campaign._open()
    campaign.disk = campaign.disk.kill()
    campaign.disk.unlink(CHECKPOINT)
    campaign._open()
