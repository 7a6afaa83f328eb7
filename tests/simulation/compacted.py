"""A compacted log on a simulated disk: random writes, checkpoints and compactions, and what must be left after each."""

from random import Random

from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.ledger import demand
from tests.simulation.small_limits import SmallLimits
from tests.simulation.stored_scenarios import NoChance
from tests.support.batches import with_producer
from tests.support.clocks import SteppingClock

from logmq.config import Config
from logmq.errors import Damaged
from logmq.model import Format, TopicPartition, TopicSettings
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.calls import AppendCall
from logmq.storage.compaction.due import Compacted
from logmq.storage.compaction.outdated import aborted_in
from logmq.storage.engine import Append, Appended, LogSpec, ProducerBatch
from logmq.storage.local.commit import Commits
from logmq.storage.local.compaction import cleaner, notes, replacement
from logmq.storage.local.compaction.cleaner import Group
from logmq.storage.local.recovery.recovery import recover

T0 = TopicPartition("t", 0)
Written = dict[int, tuple[bytes, bytes | None]]
"""Key and value by offset."""


class CompactedLog:
    """The topic `t` in the hands of one process after another."""

    def __init__(self, seed: int | None) -> None:
        """Without a seed, nothing is left to chance."""
        self.rng = NoChance() if seed is None else Random(seed)
        self.limits = SmallLimits.drawn(self.rng)
        self.trace: list[str] = []
        self.disk = SimulatedDisk(NoChance() if seed is None else Random(seed), trace=self.trace)
        settings = TopicSettings(
            None,
            None,
            self.rng.choice((1_500, 6_000)),
            1 << 20,
            cleanup_policy="compact",
            delete_retention_ms=self.rng.choice((0, 100_000)),
            min_cleanable_dirty_ratio=self.rng.choice(("0.0", "0.5")),
        )
        self.spec = LogSpec(T0, 1, Format.BATCH, settings)
        self.specs = [self.spec]
        self.written: Written = {}
        self.sequence = 0
        self.compactions = 0
        """Segments that a new one has replaced."""

    def start(self) -> None:
        """Recover the disk, and compare what is there with what was written."""
        self.clock = SteppingClock(self.rng)
        found = recover(self.disk, self.specs, self.clock)
        self.recovered, self.log = found, found.logs[T0]
        self.commits = Commits(found.logs, found.journal, found.checkpointer, self.clock)
        report = found.report
        demand(not (report.damaged or report.missing or report.set_aside or report.missing_commits), report)
        self.check()

    def write(self) -> None:
        """Commit a batch with some keys."""
        records = [
            (
                b"key-%d" % self.rng.randrange(12),
                None if self.rng.random() < 0.1 else self.rng.randbytes(self.rng.choice((10, 400))),
            )
            for _ in range(self.rng.randint(1, 5))
        ]
        self.put(records)

    def put(self, records: list[tuple[bytes, bytes | None]]) -> None:
        """Commit a batch with these keys and values."""
        data = encode(
            [BatchRecord(number, 1_700_000_000_000, key, value) for number, (key, value) in enumerate(records)],
            self.rng.choice((Compression.NONE, Compression.ZSTD)),
        )
        producer = None
        if self.rng.random() < 0.5:
            producer = ProducerBatch(7, 0, self.sequence, len(records))
            data = with_producer(data, *producer[:3])
        first = self.log.tail.offset
        self.written.update(zip(range(first, first + len(records)), records, strict=True))
        call = AppendCall([Append(T0, data, (0,), (0,), len(records), 1_700_000_000_000, producer)])
        self.commits.write([call])
        self.commits.sync()
        demand(isinstance(call.results[0], Appended), call.results)
        if producer is not None:
            self.sequence += len(records)

    def write_some(self) -> None:
        """Commit up to 40 batches, with a checkpoint somewhere."""
        count = self.rng.randint(1, 40)
        checkpoint = self.rng.randrange(count)
        for number in range(count):
            self.write()
            if number == checkpoint:
                self.recovered.checkpointer.run()

    def compact(self) -> None:
        """One round, if it is due, in the order of the store. Raises: OSError, Damaged."""
        noted = notes.read(self.disk) or {}
        work = cleaner.begin(cleaner.look(self.log), noted.get(1, Compacted()), self.clock)
        if work is None:
            return
        is_aborted = aborted_in(self.log.transactions)
        if cleaner.prepare(work):
            self.recovered.checkpointer.run()
        try:
            outdated = cleaner.collect(work, is_aborted, lambda: None, Config())
            for group in cleaner.rewrite(self.disk, self.recovered.opened, work, outdated, lambda: None):
                self.replace(group)
        except OSError, Damaged:
            replacement.discard(self.disk)
            raise
        replacement.discard(self.disk)
        notes.write(self.disk, {1: cleaner.after(work, outdated, self.clock.now_ms())})

    def replace(self, group: Group) -> None:
        """Let a new segment take the place of a group."""
        demand(cleaner.is_current(self.log, group), "nobody has changed the log")
        replacement.announce(self.disk, group.replacement)
        cleaner.swap(self.disk, self.recovered.opened, self.log, group)
        replacement.conclude(self.disk)
        self.compactions += 1
        self.check()

    def check(self) -> None:
        """The last record of each key is there, and no deleted key is back."""
        end = self.log.committed.offset
        found: Written = {}
        offset = self.log.log_start_offset
        while offset < end:
            chunk = self.log.read(offset, self.rng.choice((1, 5_000)), may_wait=True)
            assert chunk is not None
            demand(bool(chunk.data) and chunk.first_offset <= offset, offset, chunk)
            for position, header in batches.headers(chunk.data):
                demand(batches.matches_checksum(chunk.data, position), header)
                for record in decode(chunk.data[position : position + header.size], 1 << 20):
                    found[record.offset] = (record.key or b"", record.value)
            offset = chunk.next_offset
        demand(found.items() <= self.written.items(), "a record has changed")
        written = {one: record for one, record in self.written.items() if one < end}
        latest = {key: one for one, (key, _) in written.items()}
        for key, one in latest.items():
            if one not in found:
                demand(written[one][1] is None, key, "has lost its last record")
                demand(key not in {other for other, _ in found.values()}, key, "was deleted and is back")

    def fall(self) -> None:
        """Lose the power, and begin again with what is left."""
        acknowledged = self.log.committed.offset
        self.disk = self.disk.crash()
        self.start()
        end = self.log.committed.offset
        demand(end >= acknowledged, end, acknowledged, "acknowledged records are gone")
        self.written = {one: record for one, record in self.written.items() if one < end}
        self.sequence = max(
            [one.last_sequence + 1 for _, _, kept in self.log.producers.rows() for one in kept], default=0
        )


def run(seed: int, life_count: int = 6, kind: type[CompactedLog] = CompactedLog) -> int:
    """Some lives of a compacted log, most of which end during a compaction; returns how many segments were replaced.

    Raises: Violation.
    """
    log = kind(seed)
    with log.limits.in_force():
        log.start()
        for _ in range(life_count):
            try:
                for _ in range(log.rng.randint(1, 3)):
                    log.write_some()
                    log.compact()
                log.write_some()
                log.disk.cut_after(log.rng.randint(1, 80))
                log.compact()
                while True:
                    log.write_some()
            except PowerCut:
                log.fall()
    return log.compactions
