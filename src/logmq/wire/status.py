"""What a broker reports about its own state, its backup and its cluster."""

from enum import StrEnum

from msgspec import Struct


class Status(StrEnum):
    """What the broker is doing."""

    READY = "ready"
    DRAINING = "draining"
    """The broker is stopping: it finishes requests in progress and accepts no new ones."""
    FAILED = "failed"
    """A sync failed: nothing is acknowledged any more, and the process is about to exit."""
    UNAVAILABLE = "unavailable"
    """The broker is waiting for the services of its cluster, or has been replaced (`backup_fence`)."""
    STANDING_BY = "standing_by"
    """The other brokers of its cluster have not reached it, so it refuses requests until they do or have left."""


class BackupStatistics(Struct, frozen=True):
    """How the continuous backup of a single broker is doing."""

    url: str
    state: str
    """`starting` until the first upload is complete, `ok`, `behind` if uploads are more than ten seconds late,
    `failing`, or `refused` if it belongs to another broker."""
    error: str | None
    lag_s: float
    """What was stored up to this many seconds ago was uploaded; 0 if nothing has changed since. With an `error`, it
    is at least the time since the backup last worked, and the store may have lost earlier uploads too."""
    point_ms: int | None
    """The time of the newest point that can be restored; None if none is known, or the backup's directory is gone."""
    uploaded_bytes: int
    requests: int
    failed_requests: int


class ClusterEvent(Struct, frozen=True):
    """Something that happened to a broker of the cluster, as the one that reports it saw it."""

    time_ms: int
    event: str
    """`joined`, `left`, `died`, or `took_over` lanes of a dead broker."""
    incarnation: str
    address: str | None
    """None if that is not known any more."""
    lane_count: int
    """The lanes that it left behind, or took."""
    of: str | None = None
    """The dead broker whose lanes were taken."""
