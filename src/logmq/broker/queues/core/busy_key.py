"""What the gate tells the tools about an exclusive key for which jobs wait."""

from __future__ import annotations

from typing import NamedTuple

from logmq.wire.jobs import JobId


class BusyKey(NamedTuple):
    """An exclusive key, and the jobs of one queue that are due and wait for a place or for its rate."""

    hash: int
    """63 bits of a hash of the key and the name of its task."""
    backlog: int
    """How many jobs wait."""
    oldest_due_ms: int
    """The earliest due time among them. For a job that waits for the rate, that is when it got its place."""
    first: JobId
    """The first of those that wait for the rate, or else the job that gets a place first."""
    holder_count: int
    """How many jobs hold the key, in all queues of the group."""
