"""What a broker's process uses: memory, disk and open files. Those are counted by kind, to show where a leak is."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.integration.broker import MIB, BrokerProcess

from logmq.storage.local.names import parse_journal, parse_segment

KINDS = ("sockets", "segments", "indexes", "journals", "deleted", "others")
"""The kinds of open files. A `deleted` one still takes its space on the disk."""

JOURNAL_COUNT_MAX = 3
"""Files of a journal that gets a checkpoint for every file that it fills: one in use, one full, and one spare."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The broker's use of resources at one moment, or the difference between two of these."""

    memory_bytes: int
    open_files: Counter[str]
    disk_bytes: int
    """Without the journal, which grows by whole files."""
    journal_bytes: int

    def __str__(self) -> str:
        files = ", ".join(f"{self.open_files[kind]} {kind}" for kind in KINDS)
        return (
            f"{self.memory_bytes / MIB:.1f} MiB of memory, {self.disk_bytes / MIB:.1f} MiB of disk, "
            f"{self.journal_bytes / MIB:.0f} MiB of journal; open: {files}"
        )


def sample(broker: BrokerProcess) -> Sample:
    """The broker's current use of resources."""
    disk_bytes = 0
    journal_bytes = 0
    for file in broker.data_dir.iterdir():
        with suppress(FileNotFoundError):  # retention is at work
            if parse_journal(file.name) is None:
                disk_bytes += file.stat().st_size
            else:
                journal_bytes += file.stat().st_size

    open_files = Counter(map(kind_of, open_names(broker)))
    return Sample(broker.memory_bytes(), open_files, disk_bytes, journal_bytes)


def open_names(broker: BrokerProcess) -> list[str]:
    """The name of the file behind each of the broker's descriptors, as in man 5 proc but without the directory."""
    names = []
    for descriptor in Path(f"/proc/{broker.pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # closed in the meantime
            names.append(descriptor.readlink().name)
    return names


def kind_of(name: str) -> str:
    """Which of `KINDS` one of the `open_names` is."""
    if name.startswith("socket:"):
        return "sockets"
    if name.endswith(" (deleted)"):
        return "deleted"
    if parse_journal(name) is not None:
        return "journals"
    if (segment := parse_segment(name)) is not None:
        return "indexes" if segment.kind == "index" else "segments"
    return "others"


def growth(samples: list[Sample]) -> Sample:
    """How much the maximum of the last third exceeds that of the middle third."""
    third = len(samples) // 3
    before = most(samples[third : 2 * third])
    after = most(samples[2 * third :])
    print(f"the most of the second third: {before}\nthe most of the last third: {after}")

    return Sample(
        after.memory_bytes - before.memory_bytes,
        Counter({kind: after.open_files[kind] - before.open_files[kind] for kind in KINDS}),
        after.disk_bytes - before.disk_bytes,
        after.journal_bytes - before.journal_bytes,
    )


def most(samples: list[Sample]) -> Sample:
    """The maximum of each resource."""
    return Sample(
        max(one.memory_bytes for one in samples),
        Counter({kind: max(one.open_files[kind] for one in samples) for kind in KINDS}),
        max(one.disk_bytes for one in samples),
        max(one.journal_bytes for one in samples),
    )
