"""What a relay needs of an outbox table. `logmq.sqlalchemy` and `logmq.django.outbox` implement it."""

import re
from collections.abc import Sequence
from typing import NamedTuple, Protocol

from logmq.wire.http.outboxes import NAME_CHARACTERS, NAME_LENGTH_MAX, ForeignRows


class Row(NamedTuple):
    """A claimed row."""

    id: int
    topic: str
    message: bytes
    first_try_ms: int
    try_count: int
    """Including this try."""


class PostponedRow(NamedTuple):
    """A row that has been refused."""

    id: int
    uuid: str | None
    topic: str
    claimed_until_ms: int
    retry_ms: int

    @property
    def is_being_tried(self) -> bool:
        """Whether a relay has claimed it since its refusal. If not, deleting it by its last claim cancels it."""
        return self.claimed_until_ms >= self.retry_ms


class ForeignRow(NamedTuple):
    """A row of another application."""

    uuid: str | None
    topic: str


class Survey(NamedTuple):
    """What a table holds."""

    backlog_count: int
    oldest_uuid: str | None
    refused_count: int
    refused: list[PostponedRow]
    """The oldest of them."""
    oldest_foreign: ForeignRow | None = None
    """The oldest row that this relay leaves to another project, which may have no relay."""


class Table(Protocol):
    """The outbox table. One thread uses it. Each call is one statement, which commits itself or raises an error."""

    @property
    def name(self) -> str:
        """Tells it from the application's other outboxes, and is the same in all workers."""

    @property
    def is_shared(self) -> bool:
        """Whether even reading it can disturb the application, as in a SQLite database in memory."""

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        """The `claimed_until_ms` of the rows with the lowest ids, by id, without those that are postponed."""

    def claim(self, ids: Sequence[int], seen_until_ms: int, now_ms: int, until_ms: int) -> int:
        """Claim those of the rows that have no later claim, and count a try for each. Returns their number.

        `until_ms` identifies the claim, so a row that has this value already is left out.
        """

    def move_claim(self, ids: Sequence[int], claimed_until_ms: int, until_ms: int) -> int:
        """Give this claim another end, on those of the rows that have it. Returns their number."""

    def rows(self, ids: Sequence[int], claimed_until_ms: int) -> list[Row]:
        """The rows that have this claim, in order."""

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        """Hide those of the rows that still have this claim until `retry_ms`."""

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> int:
        """Delete those of the rows that still have this claim. After TRUNCATE, new rows may have their ids."""

    def survey(self) -> Survey:
        """Count the rows. This takes several queries."""

    def trees_among(self, roots: Sequence[str]) -> dict[str, bool]:
        """Find out which of these trees have any row in the table, and for each whether a row has been refused."""

    @property
    def undecided(self) -> Sequence[ForeignRows]:
        """The rows of other applications at which the last poll has stopped: they are neither adopted nor declined."""

    @property
    def other_groups(self) -> frozenset[str]:
        """The other applications that use the relay's broker, according to the user."""

    def adopt(self, foreign: Sequence[ForeignRows], declined: Sequence[ForeignRows] | None) -> None:
        """From now on, treat these rows of other applications as its own, and pass the `declined`.

        None means that the broker cannot decide. The table then moves the rows of `other_groups` too, and passes the
        rest, since those may be meant for another broker.
        """

    def disconnect(self) -> None:
        """Close the relay's connection. A later call connects again."""

    def is_disconnect(self, error: Exception) -> bool:
        """Whether a statement has raised this error because its connection was open, but has been lost."""

    def driver_connection(self) -> object:
        """For any thread: the driver's object for the relay's connection, or None."""

    def probe(self) -> None:
        """For another thread: read the table on a new connection, and close that."""


def outbox_name(*parts: str | None) -> str:
    """A name that the broker accepts, from those of a database, a table and the like."""
    return re.sub(f"[^{NAME_CHARACTERS}]", "_", ".".join(filter(None, parts)))[-NAME_LENGTH_MAX:]
