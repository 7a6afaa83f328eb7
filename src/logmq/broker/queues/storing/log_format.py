"""The order of the rows in a state log, and the rows that mark its snapshots.

A snapshot is written while the queues keep changing. Each queue is in it as it was when its turn came. It counts only
once its end is stored, and there are two ways to store the changes that are made until then.

An *interleaved* snapshot lets the changes pass, so that nobody waits for it. To tell its rows from the changes, they
have the negative of their queue's number. Here, the numbers stand for rows of the queues 1 and 2:

    1 2 | InterleavedStart | -1 -1 | 2 1 | -1 -2 | 2 | -2 | SnapshotEnd | 1 2

Without the end, the changes alone are a complete log. With it, a queue consists of its rows in the snapshot, and then
of the changes that follow the first of those rows. In the example, only the `2` before `-2` is not needed.

An *exclusive* snapshot holds the changes back. They come just before its end, and count only with it:

    1 2 | SnapshotStart | 1 1 1 2 2 | 1 2 | SnapshotEnd | 1 2

That form is for a log that lacks earlier changes, as after a failed write, and for a cluster with protocol 4.
"""

import msgspec
from msgspec.structs import replace

from logmq.broker.queues.state.changes import Created, Deleted, Tagged
from logmq.broker.queues.storing.rows import Scanned

ROW_WEIGHT = 64
"""Loading a row takes as long as loading this many bytes of rows. A row's *weight* is its size plus this."""


class SnapshotStart(msgspec.Struct, array_like=True, tag=20):
    """The rows up to `SnapshotEnd` replace everything before, unless it is provisional."""

    is_provisional: bool = False
    """Whether earlier rows were unreadable when it was written. They are kept then, since they may come back."""


class InterleavedStart(SnapshotStart, tag=70):
    """The start of a snapshot that has changes between its rows. Such a snapshot is never provisional."""


class SnapshotEnd(msgspec.Struct, array_like=True, tag=21):
    """The snapshot is complete."""


QueueRow = Created | Deleted | Tagged | Scanned
Row = QueueRow | SnapshotStart | InterleavedStart | SnapshotEnd

decode_row = msgspec.msgpack.Decoder(Row).decode
decode_queue_row = msgspec.msgpack.Decoder(QueueRow).decode


def negated(row: QueueRow) -> QueueRow:
    """Turn a row into that of an interleaved snapshot, or back. The numbers of queues begin at 1."""
    return replace(row, queue=-row.queue)
