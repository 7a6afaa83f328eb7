"""Writes the segments of an internal table again that a copy of a running broker lacks, from the table's mirror."""

from collections import Counter
from contextlib import closing
from itertools import groupby
from operator import itemgetter

from logmq.model import TopicPartition
from logmq.storage.local.mirrors import read_chunks
from logmq.storage.local.names import MIRROR_NEW, log_name, mirror_name
from logmq.storage.local.recovery.inventory import Inventory


def restore_segments(inventory: Inventory, partition: TopicPartition, start_offset: int) -> int:
    """Restore what is missing, and return the offset before which the mirror shows that no rows are needed, or 0.

    `start_offset` is the log's start by the checkpoint and the journal. No existing segment is changed.
    Durability: when it returns. Raises: OSError, SyncFailed.
    """
    if not inventory.sizes.get(mirror_name(partition)):
        return 0
    files = inventory.files
    existing = inventory.bases(partition)
    with closing(files.open(mirror_name(partition))) as mirror:
        sizes = Counter[int]()
        for base, data in read_chunks(mirror):
            sizes[base] += len(data)
        if not sizes or _is_outdated(inventory, partition, set(sizes), start_offset):
            return 0

        for base, chunks in groupby(read_chunks(mirror), key=itemgetter(0)):
            if base in existing:
                continue
            files.unlink(MIRROR_NEW)
            with closing(files.create(MIRROR_NEW)) as segment:
                for _, data in chunks:
                    segment.write_at(segment.size(), [data])
                segment.sync()
                size = segment.size()
            files.rename(MIRROR_NEW, log_name(partition, base))
            files.sync_names()
            inventory.add_restored(partition, base, size)

    # The first segment has the snapshot that replaces all earlier rows, unless it was copied before that was written.
    first = min(sizes)
    return first if inventory.sizes[log_name(partition, first)] >= sizes[first] else 0


def _is_outdated(inventory: Inventory, partition: TopicPartition, mirrored: set[int], start_offset: int) -> bool:
    """Whether the directory has a later start of the log, as after a crash just behind an erasure."""
    for base in inventory.bases(partition):
        size = inventory.sizes[log_name(partition, base)]
        has_start = base <= start_offset < base + size
        is_newer = size > 0 and base not in mirrored
        if base > min(mirrored) and (has_start or is_newer):
            return True
    return False
