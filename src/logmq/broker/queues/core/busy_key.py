"""What the gate tells the tools about an exclusive key for which jobs wait."""

from __future__ import annotations

from typing import NamedTuple

from logmq.wire.jobs import JobId


class BusyKey(NamedTuple):
    """An exclusive key, and the jobs of one queue that are due and wait for it."""

    hash: int
    """63 bits of a hash of the key and the name of its task."""
    backlog: int
    """How many jobs wait."""
    oldest_due_ms: int
    """The earliest due time among them."""
    first: JobId
    """The job that gets the key first."""
    holder_count: int
    """How many jobs hold the key, in all queues of the group."""
