"""What `Client.list_outboxes` returns."""

from dataclasses import dataclass
from datetime import timedelta


@dataclass(frozen=True, slots=True)
class RefusedRow:
    """A job or an event that the broker does not take. It stays in its outbox, and is tried every 30 seconds."""

    id: str
    """Its uuid, or the number of its row if that cannot be decoded. Pass it to `cancel_refused`."""
    topic: str
    task: str | None
    """`None` for an event."""
    reason: str | None
    """This and `task` are `None` until the next try, if both the broker and the relay have restarted."""


@dataclass(frozen=True, slots=True)
class OutboxInfo:
    """An outbox, as a relay has last reported it. Each worker has a relay, which reports every five seconds."""

    name: str
    backlog: int | None
    oldest_age: timedelta | None
    """How many rows wait, without the refused ones, and the age of the first. `None` while no relay reports."""
    unattended: timedelta
    """The time since the last report, or since the broker has started."""
    lacks_relay: bool
    """Whether that is more than 30 seconds. New jobs then stay in the database."""
    error: str | None
    """Why it lacks a relay, if one is running but fails."""
    refused: int
    refused_rows: list[RefusedRow]
    """The refused rows among the oldest 100 whose topics you may read."""
    unrelayed_topic: str | None = None
    """The topic of another application's oldest row, if no relay has moved that row for a minute."""
