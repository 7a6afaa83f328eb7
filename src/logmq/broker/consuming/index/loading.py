"""Finds a partition's stored runs, and checks that they were made from the log as it is now.

There is no manifest: the names say what each run covers. Where runs overlap, as after a crash during a merge, the
longer one is taken.
"""

import asyncio
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.runs import Coverage, Run, RunDamaged, RunName
from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import COLD_READS_AT_ONCE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.storage.key_storage import BatchPlace, CompactionMark, PositionOf

_log = logger(__name__)


class Loaded(NamedTuple):
    """The runs to use, in the order of the log, and the files to delete."""

    runs: list[Run]
    garbage: set[RunName]


async def load(logs: TopicLogs, partition: TopicPartition, log_id: int) -> Loaded:
    """Read the headers of a log's runs. Raises: KeyStorageFailed, and as `RecordStore.read`."""
    storage = logs.key_storage
    names = [name for name in map(RunName.parse, await storage.names(f"{log_id}-")) if name is not None]
    names.sort(key=lambda name: (name.start, -name.end))

    runs: list[Run] = []
    positions: dict[int, int] = {}
    for first in range(0, len(names), COLD_READS_AT_ONCE):
        some = names[first : first + COLD_READS_AT_ONCE]
        headers = await asyncio.gather(*[storage.read(str(name), 0, name.header_size) for name in some])
        intact = []
        for name, header in zip(some, headers, strict=True):
            try:
                intact.append(Run.decode(name, header))
                positions |= intact[-1].coverage.positions
            except RunDamaged as error:
                report_discarded(partition, name, str(error))

        doubts = await asyncio.gather(*[_doubt(logs, partition, run.coverage, positions.get) for run in intact])
        for run, doubt in zip(intact, doubts, strict=True):
            if doubt is not None:
                report_discarded(partition, run.name, doubt)
            elif not runs or run.name.start >= runs[-1].name.end:
                runs.append(run)
    return Loaded(runs, set(names) - {run.name for run in runs})


def report_discarded(partition: TopicPartition, name: RunName, reason: str) -> None:
    """Log that a file is not believed."""
    _log.warning(
        "discarded a file of the index of keys; it is rebuilt from the log",
        extra={"partition": str(partition), "file": str(name), "reason": reason},
    )


def compaction_mark(logs: TopicLogs, partition: TopicPartition) -> CompactionMark:
    """How far a log is compacted now."""
    return logs.key_storage.compaction_mark(partition) or CompactionMark()


async def _doubt(logs: TopicLogs, partition: TopicPartition, coverage: Coverage, position_of: PositionOf) -> str | None:
    """Why a run may not fit the log; None if it does."""
    if coverage.end > logs.led.bounds(partition).last_stable_offset or coverage.epoch > logs.epochs.current:
        return "it is newer than the log"
    if logs.epochs.is_before_loss(coverage.epoch):
        kept = logs.epochs.end_of(coverage.epoch, logs.topics.get(partition.topic), partition.index)
        if kept is not None and kept.offset < coverage.end:
            return "the log has lost records since"
    if coverage.start < coverage.compaction.next_offset and coverage.compaction > compaction_mark(logs, partition):
        return "the log is less compacted than it was"
    if not await _has_last_batch(logs, partition, coverage, position_of):
        return "the log has other records"
    return None


async def _has_last_batch(
    logs: TopicLogs, partition: TopicPartition, coverage: Coverage, position_of: PositionOf
) -> bool:
    """This notices files from another copy of the log, of which the epochs know nothing."""
    last = coverage.last_batch
    if last is None:
        return True
    place = BatchPlace(last.offset, last.position, batches.HEADER_SIZE)
    data = (await logs.key_storage.read_batches(partition, [place], position_of)).get(place, b"")
    if len(data) == place.size and batches.header_at(data, 0).crc == last.crc:
        return True

    try:
        chunk = await read(logs, partition, last.offset, 1, uncommitted=True)
    except OffsetOutOfRange:
        return True  # its records are deleted, so none of its entries is used
    except Damaged:
        return False
    for _, header in batches.headers(chunk.data):
        is_thinned = header.record_count <= header.last_offset_delta
        return header.crc == last.crc or is_thinned
    return False
