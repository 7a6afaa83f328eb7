"""Makes a store write what a cluster of format 2 has stored, for the tests of its migration."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from logmq.storage.cluster import formats
from logmq.storage.cluster.maintenance import maintenance
from logmq.storage.cluster.store import ClusterStore


@contextmanager
def writing_format_2(store: ClusterStore) -> Iterator[None]:
    """Within the block, checkpoints list all extents, and segments are in no block."""
    writer = store.maintenance.writer
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(maintenance, "FORMAT", 2)
        patch.setattr(formats, "_CHECKPOINT_MAGIC", b"LMC1")
        patch.setattr(writer, "segment_name", lambda *_: writer.next_name(formats.SEGMENTS))
        patch.setattr(store.maintenance.paging, "shorten_tails", lambda _: asyncio.sleep(0))
        yield
