"""Transactions over several logs on a disk whose power is cut: decided everywhere or nowhere, and never forgotten."""

from collections import defaultdict
from contextlib import suppress
from random import Random

import pytest
from tests.contract.transactions import data, part
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.ledger import demand
from tests.simulation.seeds import before_release, explaining, fresh, seeds
from tests.simulation.small_limits import SmallLimits
from tests.simulation.workload import make_append, make_spec
from tests.support.clocks import SteppingClock

from logmq.model import TRANSACTIONS_TOPIC, Format, TopicPartition, TopicSettings
from logmq.records import batches, frames
from logmq.records.markers import encode_marker, is_commit
from logmq.records.records import decode
from logmq.storage.calls import AppendCall
from logmq.storage.engine import Aborted, Append, Appended, Chunk, LogSpec, ProducerBatch, Role
from logmq.storage.local.commit import Commits
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import CHECKPOINT, parse_journal
from logmq.storage.local.recovery.recovery import recover

PARTITIONS = [TopicPartition("t", index) for index in range(3)]
TABLE = TopicPartition(TRANSACTIONS_TOPIC, 0)
LIVES = 6


class Campaign:
    """One directory through several lives. Each end of a transaction has a number, which is in all that it writes."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.trace: list[str] = []
        self.limits = SmallLimits.drawn(self.rng)
        self.disk = SimulatedDisk(Random(self.rng.getrandbits(64)), trace=self.trace)
        settings = TopicSettings(None, None, self.limits.segment_size, 1 << 20)
        self.specs = [LogSpec(one, number, Format.BATCH, settings) for number, one in enumerate(PARTITIONS, 1)]
        self.specs.append(make_spec(TABLE, 9, self.limits.segment_size))
        self.ends: dict[int, set[TopicPartition]] = {}
        """What each end that was attempted has written to."""
        self.acknowledged: set[int] = set()
        self._next_producer = 1
        self._parts: dict[int, dict[TopicPartition, int]] = {}
        """The next sequence in each partition, by the producers that have a transaction."""

    def run(self) -> int:
        """All lives; returns how many transactions came to an end."""
        with self.limits.in_force():
            for _ in range(LIVES):
                self._open()
                kind = self.rng.choice(("power cut", "power cut", "kill", "kill between commits"))
                if kind != "kill between commits":
                    after = self.disk.cut_after if kind == "power cut" else self.disk.kill_after
                    after(self.rng.randint(1, 150))
                with suppress(PowerCut):
                    for _ in range(self.rng.randint(0, 60)):
                        self._step()
                self.disk = self.disk.crash() if kind == "power cut" else self.disk.kill()
                if kind == "kill between commits" and self.rng.random() < 0.5:
                    self._lose_journal()
            self._open()
        return len(self.acknowledged)

    def _lose_journal(self) -> None:
        """The logs have everything, as no commit was under way."""
        for name in [one for one in self.disk.sizes() if parse_journal(one) is not None]:
            self.disk.unlink(name)

    # -- one life ----------------------------------------------------------------------------------------------------

    def _open(self) -> None:
        """Recover, now and then without a checkpoint, check everything, and end what the last life has left."""
        if CHECKPOINT in self.disk.sizes() and self.rng.random() < 0.3:
            self.disk.unlink(CHECKPOINT)
        clock = SteppingClock(Random(self.rng.getrandbits(32)))
        recovered = recover(self.disk, self.specs, clock)
        self.logs, self._checkpointer = recovered.logs, recovered.checkpointer
        self._commits = Commits(recovered.logs, recovered.journal, recovered.checkpointer, clock)
        self._check()
        self._parts.clear()
        left: defaultdict[int, set[TopicPartition]] = defaultdict(set)
        for partition in PARTITIONS:
            known = self.logs[partition].transactions
            for producer_id in () if known is None else known.undecided:
                left[producer_id].add(partition)
        for producer_id, partitions in left.items():
            self._end(producer_id, partitions, epoch=1)

    def _step(self) -> None:
        kind = self.rng.random()
        if kind < 0.15:
            self._commit([data(*self._values(), partition=self.rng.choice(PARTITIONS))])
        elif kind < 0.7:
            self._produce()
        elif kind < 0.95 and self._parts:
            producer_id = self.rng.choice(list(self._parts))
            self._end(producer_id, set(self._parts.pop(producer_id)), epoch=0)
        elif kind >= 0.95:
            self._checkpointer.run()

    def _produce(self) -> None:
        if len(self._parts) < 3:
            self._parts[self._next_producer] = {}
            self._next_producer += 1
        producer_id = self.rng.choice(list(self._parts))
        partition, values = self.rng.choice(PARTITIONS), self._values()
        sequence = self._parts[producer_id].get(partition, 0)
        self._parts[producer_id][partition] = sequence + len(values)
        self._commit([part(producer_id, sequence, *values, partition=partition)])

    def _values(self) -> list[str]:
        return ["x" * self.rng.choice((1, 50, 700)) for _ in range(self.rng.choice((1, 2, 9)))]

    def _end(self, producer_id: int, partitions: set[TopicPartition], *, epoch: int) -> None:
        """Write the markers and a row of the coordinator's table in one atomic call."""
        number, commit = len(self.ends), self.rng.random() < 0.5
        self.ends[number] = {*partitions, TABLE}
        row = b"%d" % number + b" " * self.rng.choice((0, 0, 5_000))  # a large one lies in other pages than the markers
        appends = [make_append(TABLE, [row])]
        for partition in sorted(partitions):
            encoded = encode_marker(producer_id, epoch, 0, commit=commit, coordinator_epoch=number)
            batch = ProducerBatch(producer_id, epoch, -1, 1, Role.COMMIT if commit else Role.ABORT)
            appends.append(Append(partition, encoded, (0,), (0,), 1, 0, batch))
        self._commit(appends, atomic=True)
        self.acknowledged.add(number)

    def _commit(self, appends: list[Append], *, atomic: bool = False) -> None:
        call = AppendCall(appends, atomic)
        self._commits.write([call])
        self._commits.sync()
        demand(all(isinstance(one, Appended) for one in call.results), "an append was refused:", call.results)

    # -- what must hold after each start -----------------------------------------------------------------------------

    def _check(self) -> None:
        found: defaultdict[int, set[TopicPartition]] = defaultdict(set)
        for partition in PARTITIONS:
            for number in self._check_log(self.logs[partition]):
                found[number].add(partition)
        rows = whole(self.logs[TABLE])
        for payload in frames.cut(rows, *frames.walk(rows)):
            found[int(payload)].add(TABLE)
        for number, wanted in self.ends.items():
            demand(found[number] in (set(), wanted), "end", number, "is only in", found[number], "of", wanted)
            demand(bool(found[number]) or number not in self.acknowledged, "end", number, "is lost")

    def _check_log(self, log: PartitionLog) -> list[int]:
        """Compare what the log knows with what its records say; returns the numbers in its markers."""
        begun: dict[int, int] = {}
        aborted: list[Aborted] = []
        numbers: list[int] = []
        raw = whole(log)
        for position, header in batches.headers(raw):
            if header.attributes & batches.CONTROL:
                (record,) = decode(raw[position : position + header.size], 1000)
                numbers.append(int.from_bytes((record.value or b"")[2:], "big"))
                first = begun.pop(header.producer_id, None)
                if first is not None and not is_commit(raw, position):
                    aborted.append(Aborted(header.producer_id, first, header.base_offset))
            elif header.attributes & batches.TRANSACTIONAL:
                begun.setdefault(header.producer_id, header.base_offset)
        known = log.transactions
        demand((known is None) == (not numbers and not begun), log.spec.partition, "knows", known)
        if known is not None:
            demand(known.first_offsets() == begun, log.spec.partition, "has undecided", begun, "but knows", known)
            demand(known.aborted_in(0, 1 << 60) == aborted, log.spec.partition, "has", aborted, "but knows", known)
        self._check_readers(log, begun, aborted)
        return numbers

    def _check_readers(self, log: PartitionLog, begun: dict[int, int], aborted: list[Aborted]) -> None:
        end = min(begun.values(), default=log.committed.offset)
        offset, size_max = 0, self.rng.choice((1, 2_000, 1 << 20))
        while (chunk := read(log, offset, size_max, visible=True)).data:
            for _, header in batches.headers(chunk.data):
                withdrawn = [one for one in aborted if one.producer_id == header.producer_id]
                is_hidden = any(one.first_offset <= header.base_offset < one.marker_offset for one in withdrawn)
                demand(not is_hidden, log.spec.partition, "shows what was aborted at", header.base_offset)
                demand(header.next_offset <= end, log.spec.partition, "shows what is undecided at", header.base_offset)
            offset = chunk.next_offset
        demand(chunk.next_offset == end, log.spec.partition, "ends at", chunk.next_offset, "for readers, not at", end)


def read(log: PartitionLog, offset: int, size_max: int, *, visible: bool = False) -> Chunk:
    chunk = (log.read_visible if visible else log.read)(offset, size_max, may_wait=True)
    assert chunk is not None
    return chunk


def whole(log: PartitionLog) -> bytes:
    """All bytes of a log."""
    pieces, offset = [], 0
    while (chunk := read(log, offset, 1 << 20)).data:
        pieces.append(chunk.data)
        offset = chunk.next_offset
    return b"".join(pieces)


def run(seed: int) -> int:
    """Run the campaign of one seed. Raises: Violation, with the seed and the disk's story."""
    campaign = Campaign(seed)
    with explaining(seed, campaign.trace):
        return campaign.run()


@pytest.mark.parametrize("seed", [*seeds(8), *before_release(range(8, 25)), *fresh(5)])
def test_a_transaction_ends_everywhere_or_nowhere(seed: int) -> None:
    """Markers in several logs and a table's row are stored atomically, and acknowledged outcomes survive.

    This holds after power cuts and kills at any disk operation, also without the checkpoint or the journal.
    """
    run(seed)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("block", range(10))
def test_transactions_stay_atomic_in_thousands_of_cuts(block: int) -> None:
    assert sum(run(seed) for seed in range(100 * block, 100 * (block + 1))) > 1000
