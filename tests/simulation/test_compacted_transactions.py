"""Power cuts while compaction removes the records and markers of transactions."""

from random import Random

import pytest
from tests.contract.transactions import marker
from tests.simulation import compacted
from tests.simulation.compacted import T0, CompactedLog, Written
from tests.simulation.disk import SimulatedDisk
from tests.simulation.ledger import Violation, demand
from tests.simulation.machine import LIMITS
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import check_exposed
from tests.support.batches import in_transaction

from logmq.model import TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.records import batches
from logmq.records.batches import CONTROL, TRANSACTIONAL
from logmq.records.markers import is_commit
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.calls import AppendCall
from logmq.storage.compaction.remains import Remains
from logmq.storage.engine import Append, Appended, LogSpec, ProducerBatch, Role
from logmq.storage.local.compaction import cleaner
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.recovery.recovery import recover


def seen_by_kafka_clients(log: PartitionLog) -> Written:
    """The committed records, if the whole log came in one response: clients skip aborted ones up to their marker."""
    end, found = log.stable_end, {}
    aborted = [] if log.transactions is None else log.transactions.aborted_in(0, end)
    skipped: set[int] = set()
    offset = 0
    while offset < end:
        chunk = log.read(offset, 1 << 20, may_wait=True)
        assert chunk is not None
        for position, header in batches.headers(chunk.data):
            skipped |= {one.producer_id for one in aborted if one.first_offset < header.next_offset}
            aborted = [one for one in aborted if one.first_offset >= header.next_offset]
            if header.attributes & CONTROL:
                if not is_commit(chunk.data, position):
                    skipped.discard(header.producer_id)
            elif header.base_offset < end and not (header.attributes & TRANSACTIONAL and header.producer_id in skipped):
                records = decode(chunk.data[position : position + header.size], 1 << 20)
                found.update({record.offset: (record.key or b"", record.value) for record in records})
        offset = chunk.next_offset
    return found


class TransactionalLog(CompactedLog):
    """Some producers write in overlapping transactions, and are replaced now and then. `written` is what committed."""

    def __init__(self, seed: int | None) -> None:
        super().__init__(seed)
        self.specs.append(LogSpec(TopicPartition(TRANSACTIONS_TOPIC, 0), 2, Format.PLAIN, self.spec.settings))
        self.open: dict[int, Written] = {}
        self.epoch = 0
        self.ending: tuple[int, int, Role] | None = None
        """The producer, offset and role of the marker that is being written."""

    def write(self) -> None:
        """Commit the next batch or marker of some transaction."""
        producer = self.rng.randrange(3)
        if producer in self.open and self.rng.random() < 0.4:
            self.end(producer, self.rng.choice((Role.COMMIT, Role.ABORT)))
            return
        key = b"key-%d" % self.rng.randrange(12)
        value = None if self.rng.random() < 0.1 else self.rng.randbytes(self.rng.choice((10, 400)))
        self.add(producer, key, value)

    def add(self, producer: int, key: bytes, value: bytes | None) -> None:
        known = [one for one in self.log.producers.active() if one[:2] == (producer, self.epoch)]
        sequence = known[0].last_sequence + 1 if known else 0
        data = in_transaction(encode([BatchRecord(0, 1_700_000_000_000, key, value)]), producer, self.epoch, sequence)
        self.open.setdefault(producer, {})[self.log.tail.offset] = key, value
        batch = ProducerBatch(producer, self.epoch, sequence, 1, Role.PART)
        self.commit(Append(T0, data, (0,), (0,), 1, 1_700_000_000_000, batch))

    def commit(self, append: Append) -> None:
        call = AppendCall([append])
        offset = self.log.tail.offset
        self.commits.write([call])
        self.commits.sync()
        demand(isinstance(result := call.results[0], Appended) and result.first_offset == offset, result)

    def end(self, producer: int, role: Role) -> None:
        self.ending = producer, self.log.tail.offset, role
        self.commit(marker(producer, role, epoch=self.epoch))
        self.note_end()

    def note_end(self) -> None:
        if self.ending is not None and self.ending[1] < self.log.committed.offset:
            records = self.open.pop(self.ending[0])
            if self.ending[2] is Role.COMMIT:
                self.written.update(records)
        self.ending = None

    def write_some(self) -> None:
        """Write, end all transactions, and sometimes let all producers expire."""
        super().write_some()
        for producer in list(self.open):
            self.end(producer, self.rng.choice((Role.COMMIT, Role.ABORT)))
        if self.rng.random() < 0.3:
            self.log.producers.expire(1 << 62)
            self.epoch += 1  # their sequences begin again, and a crash may bring back the old ones

    def fall(self) -> None:
        """Lose the power, begin again, and abort what was left open."""
        self.disk = self.disk.crash()
        self.start()

    def check(self) -> None:
        """Only committed records are seen, among them the last of each key; also from a copy of the logs alone."""
        self.note_end()
        for producer in list(self.open):
            self.end(producer, Role.ABORT)
        copy = SimulatedDisk(Random(0))
        for name in [one for one in self.disk.sizes() if one.endswith(".log")]:
            copy.create(name).write_at(0, [self.disk.content(name)])
        latest = {key: (offset, value) for offset, (key, value) in sorted(self.written.items())}
        for log in (self.log, recover(copy, self.specs, self.clock).logs[T0]):
            demand(log.stable_end == self.log.committed.offset, "a transaction is undecided again")
            found = seen_by_kafka_clients(log)
            demand(found.items() <= self.written.items(), "an aborted record is visible")
            last = {key: value for _, (key, value) in sorted(found.items())}
            demand(all(last.get(key) == value for key, (_, value) in latest.items()), "a committed record is hidden")


@pytest.mark.parametrize("seed", more_at_length(3, 300))
def test_every_transaction_keeps_its_outcome(seed: int) -> None:
    """After any power cut, and from the logs alone: no aborted record is visible, and no committed one hidden."""
    compacted.run(seed, 4, TransactionalLog)


_prepare, _begin_piece = cleaner.prepare, Remains.begin_piece


def _forget_earlier_pieces(remains: Remains) -> None:
    _begin_piece(remains)
    remains._unended.clear()


def _forget_in_memory_only(work: cleaner.Round) -> bool:
    _prepare(work)
    return any(segment in work.look.log.dirty for segment in work.look.segments.values())


BUGS = {
    "a marker goes although an earlier piece has its records": (Remains, "begin_piece", _forget_earlier_pieces),
    "a marker goes before its transaction is forgotten for good": (cleaner, "prepare", _forget_in_memory_only),
}


def power_cut_after_markers_have_expired() -> None:
    """Each record fills a segment, so its marker is in the next one."""
    log = TransactionalLog(None)
    log.start()
    for key, role in [(b"a", Role.ABORT), (b"b", Role.COMMIT), (b"c", Role.COMMIT), (b"d", Role.ABORT)]:
        log.add(0, key, bytes(1500))
        log.end(0, role)
    for _ in range(5):  # a producer's last batches are kept in any case
        log.add(0, b"e", b"")
        log.end(0, Role.ABORT)
    for _ in range(3):
        log.compact()
    log.fall()


@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(bug: str) -> None:
    with LIMITS.in_force():
        check_exposed(lambda patch: patch.setattr(*BUGS[bug]), power_cut_after_markers_have_expired)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_planted_bugs_are_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The campaign fails for some seed."""
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(Violation):
        for seed in range(100):
            compacted.run(seed, 4, TransactionalLog)
