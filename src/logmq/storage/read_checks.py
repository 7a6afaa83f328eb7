"""What a layer does when the one below it has skipped stored records (decision 3).

That is a bug in LogMQ, not damage: the records are still there. So the read fails with an error that makes every caller
try again at the same offset, and none move on.
"""

from logmq.diagnostics.log_relay import logger
from logmq.errors import Unavailable
from logmq.model import TopicPartition
from logmq.storage.engine import Chunk

_log = logger(__name__)


def wrong_read(partition: TopicPartition, offset: int, found_offset: int) -> Unavailable:
    """The error for a read that has missed the record at `offset`. It is also logged, since callers retry silently."""
    _log.error(
        "refused a read that would have skipped records; please report this bug",
        extra={"partition": str(partition), "offset": offset, "found_offset": found_offset},
    )
    return Unavailable(f"an internal check refused to read {partition} at offset {offset}; nothing is lost, try again")


def check_next_frames(partition: TopicPartition, offset: int, chunk: Chunk, log_start_offset: int) -> None:
    """Check a chunk for a caller that reads a plain log from its start, and is before its end. Raises: Unavailable."""
    may_be_deleted = log_start_offset > 0 and offset <= log_start_offset  # a log can start inside a frame
    starts_right = chunk.first_offset == offset or (may_be_deleted and chunk.first_offset > offset)
    if not starts_right or chunk.next_offset <= offset:
        raise wrong_read(partition, offset, chunk.first_offset)
