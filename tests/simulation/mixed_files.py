"""Careless copies and restores: before a start some files of the directory vanish, or are replaced by older ones.

Whatever happens to the files around them, a message that was acknowledged and whose bytes are in a `.log` is served at
its offset. Of the logs themselves, older copies are put back too; then this holds for what they have.
"""

from collections import Counter
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise
from typing import Literal

from tests.simulation.audit import read
from tests.simulation.ledger import Ledger, State, Stream, demand
from tests.simulation.rot import kind_of
from tests.simulation.scenario import Scenario
from tests.simulation.seeds import explaining
from tests.simulation.session import Session

from logmq.errors import Damaged
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.local.index import IndexDamaged
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import log_name, parse_segment

ROUNDS = 4

End = Literal["closed", "killed", "cut"]


@dataclass(slots=True)
class Mix:
    """What was done to the files before a start."""

    end: End
    vanished: list[str] = field(default_factory=list)
    older: list[str] = field(default_factory=list)


class MixedFiles(Scenario):
    """One data directory through several starts, each with files that do not fit together."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.copies: list[dict[str, bytes]] = []
        """The contents of all files at earlier moments."""
        self.logs_touched = False
        """Whether a log has ever been replaced, perhaps by one of an earlier topic of the same name."""
        self.trimmed: dict[int, int] = {}
        """The largest log start that each log has had, by log id: what was deleted may be gone again at any time."""
        self.reached: Counter[str] = Counter()

    def run(self) -> Counter[str]:
        """All rounds; returns how often each kind of file was touched. Raises: Violation."""
        with self.limits.in_force():
            session = Session(self.disk, self.workload.specs, self.ledger, self.rng)
            for _ in range(ROUNDS):
                mix = self._mix(self._live(session))
                self.trace.append(f"--- {mix}")
                before = {name: self.disk.content(name) for name in self.disk.sizes()}
                session = Session(self.disk, self.workload.specs, Ledger(), self.rng)
                self._check(session, before, mix)
                self._continue_from(session)
        return self.reached

    def _live(self, session: Session) -> End:
        """Some steps, with copies taken in between, and an end."""
        for _ in range(self.rng.randint(0, 40)):
            self.workload.step(session)
            if self.rng.random() < 0.1:
                self.copies.append({name: self.disk.content(name) for name in self.disk.sizes()})
        end: End = self.rng.choice(("closed", "killed", "cut"))
        if end == "closed":
            session.close()
        self.disk = self.disk.crash() if end == "cut" else self.disk.kill()
        return end

    def _mix(self, end: End) -> Mix:
        """Let files vanish or become older: all of a kind, or a single one."""
        mix = Mix(end)
        for kind in self.rng.sample(("checkpoint", "journal", "index", "log"), self.rng.choice((1, 1, 2, 3))):
            names = [name for name in self.disk.sizes() if kind_of(name) == kind]
            if kind == "log" or self.rng.random() < 0.3:
                names = names and [self.rng.choice(names)]
            copy = self.rng.choice(self.copies) if self.copies and self.rng.random() < 0.6 else {}
            for name in names:
                if name in copy:
                    file = self.disk.create(name)
                    file.truncate(0)
                    file.write_at(0, [copy[name]])
                    file.sync()
                    mix.older.append(name)
                else:
                    self.disk.unlink(name)
                    mix.vanished.append(name)
                self.reached[f"{kind} {'older' if name in copy else 'vanished'}"] += 1
        self.disk.sync_names()
        return mix

    def _check(self, session: Session, before: dict[str, bytes], mix: Mix) -> None:
        self.logs_touched |= any(name.endswith(".log") for name in mix.vanished + mix.older)
        for partition, log in session.logs.items():
            stream = self.ledger.streams.get(partition, Stream())
            log_start = max(self.ledger.states[-1].log_starts.get(partition, 0), self.trimmed.get(log.spec.log_id, 0))
            self.trimmed[log.spec.log_id] = log_start
            served = _served(session, log)
            for start in stream.starts:
                end = start + frames.HEADER_SIZE + int.from_bytes(stream.data[start : start + frames.HEADER_SIZE])
                sent = bytes(stream.data[start:end])
                if mix.end == "cut" and not any(sent):
                    continue  # a lost page looks the same
                if any(sent in self.disk.content(name) for name in session.report.set_aside):
                    continue
                if start >= log_start and _is_in_a_file(stream, start, end, partition, before):
                    demand(served.get(start) == sent, partition, "has lost", (start, end), "though it is in its file")
            if not self.logs_touched and mix.end != "cut":
                unknown = {start for start, data in served.items() if bytes(stream.data[start:][: len(data)]) != data}
                demand(not unknown, partition, "serves what was never sent", sorted(unknown)[:5])

    def _continue_from(self, session: Session) -> None:
        """Let the ledger begin with what the logs have now."""
        ledger = Ledger()
        for partition, log in session.logs.items():
            sent = self.ledger.streams.get(partition, Stream()).data
            data = bytearray(sent[: log.committed.offset].ljust(log.committed.offset, b"?"))
            served = _served(session, log)
            for start, frame in served.items():
                data[start : start + len(frame)] = frame
            ledger.streams[partition] = Stream(data, sorted(served))
            if len(data) < len(sent):
                self.copies.clear()  # other messages get these offsets, so older files are of another history
        ends = {partition: log.committed.offset for partition, log in session.logs.items()}
        ledger.states = [State(ends, {partition: log.log_start_offset for partition, log in session.logs.items()})]
        self.ledger = session.ledger = ledger
        session.read_somewhere = lambda: None  # type: ignore[method-assign]  # ranges may be missing


def _served(session: Session, log: PartitionLog) -> dict[int, bytes]:
    """All frames that the log serves, by offset."""
    served: dict[int, bytes] = {}
    offset = log.log_start_offset
    while offset < log.committed.offset:
        try:
            chunk = read(log, offset, 5_000, session.rng)
        except IndexDamaged:
            session.repair_indexes(log)
            continue
        except Damaged as damage:
            demand(damage.next_offset > offset, log.spec.partition, "is stuck at", offset)
            offset = damage.next_offset
            continue
        starts, end = frames.walk(chunk.data)
        demand(end == len(chunk.data), log.spec.partition, "gives no whole frames at", chunk.first_offset)
        for start, stop in pairwise([*starts, end]):
            served[chunk.first_offset + start] = chunk.data[start:stop]
        offset = chunk.next_offset
    return served


_parse_segment = lru_cache(1024)(parse_segment)  # every frame asks for all names


def _is_in_a_file(stream: Stream, start: int, end: int, partition: TopicPartition, files: dict[str, bytes]) -> bool:
    """Whether a segment has this frame, and all before it: without an index, frames behind lost ones are not found."""
    names = [parsed for parsed in map(_parse_segment, files) if parsed is not None and parsed.kind == "log"]
    bases = [name.base_offset for name in names if name.stored == partition and name.base_offset <= start]
    base = max(bases, default=end)
    return base < end and bytes(stream.data[base:end]) == files[log_name(partition, base)][: end - base]


def run(seed: int) -> Counter[str]:
    """The campaign of one seed. Raises: Violation, with the seed and the disk's story."""
    mixed = MixedFiles(seed)
    with explaining(seed, mixed.trace):
        return mixed.run()
