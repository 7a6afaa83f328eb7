"""Steps 1 to 4 of a recovery: opening each log up to its end."""

from collections.abc import Collection

from logmq.model import INTERNAL_TOPICS, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import LogSpec
from logmq.storage.local.checkpoint import Checkpoint
from logmq.storage.local.journal import PartKind
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.recovery.chain import Chain
from logmq.storage.local.recovery.extension import Extension
from logmq.storage.local.recovery.inventory import Inventory
from logmq.storage.local.recovery.mirrored import restore_segments
from logmq.storage.local.recovery.opening import Opener
from logmq.storage.local.recovery.remainder import Remainder
from logmq.storage.local.recovery.replay import Replay


def open_logs(
    inventory: Inventory,
    specs: list[LogSpec],
    start: Checkpoint,
    chain: Chain,
    clock: Clock,
    found: Collection[TopicPartition],
) -> tuple[dict[TopicPartition, PartitionLog], int]:
    """All logs up to their ends, with the last commit that counts."""
    extension = Extension(inventory, clock, checksums_lost=bool(chain.missing))
    remainder = Remainder(inventory, extension, may_be_unfinished=not chain.write_ahead)
    trims = _trims(chain)
    opener = Opener(inventory, extension, start.logs, trims)
    known_ids = {*start.logs, *chain.log_ids}
    by_id: dict[int, PartitionLog] = {}
    logs: dict[TopicPartition, PartitionLog] = {}
    for spec in specs:
        log_id = inventory.known_id(spec, known_ids)
        if spec.partition.topic in INTERNAL_TOPICS:
            state = start.logs.get(log_id)
            start_offset = max(trims.get(log_id, 0), state.log_start_offset if state else 0)
            if (mirror_offset := restore_segments(inventory, spec.partition, start_offset)) >= start_offset:
                trims[log_id] = mirror_offset  # older segments were copied before their erasure
        by_id[log_id] = logs[spec.partition] = opener.open(spec, log_id)
    last_commit = Replay(inventory, extension, remainder, by_id, chain).run()
    all_whole = Remainder(inventory, extension, may_be_unfinished=False)
    for partition, log in logs.items():
        (all_whole if partition in found else remainder).settle(log)
        log.trim(min(log.log_start_offset, log.tail.offset))
        log.publish()
    for log_id, log in by_id.items():
        inventory.remove_before_start(log, trims.get(log_id, 0))
    return logs, last_commit


def _trims(chain: Chain) -> dict[int, int]:
    """The start offsets set by trims in the chain, by log id. All count, as everything before a trim is durable."""
    trims: dict[int, int] = {}
    for chained in chain.records:
        for part in chained.record.parts:
            if part.kind is PartKind.TRIM:
                trims[part.log_id] = max(part.first_offset, trims.get(part.log_id, 0))
    return trims
