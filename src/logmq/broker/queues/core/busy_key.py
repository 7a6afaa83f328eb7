"""What the gate tells the tools about an exclusive key, or the key of a limit, for which jobs wait."""

from typing import NamedTuple

from logmq.wire.http.queues import KeyWait
from logmq.wire.jobs import JobId


class BusyKey(NamedTuple):
    """A key, and the jobs of one queue that are due and wait for it."""

    hash: int
    waits_for: KeyWait
    backlog: int
    """How many jobs wait."""
    oldest_due_ms: int
    """The earliest due time among them. For a job that waits for the rate, that is when it got its place."""
    first: JobId
    """The job that is next."""
    holder_count: int = 0
    """How many other jobs hold the key or its places, in all queues of the group."""
