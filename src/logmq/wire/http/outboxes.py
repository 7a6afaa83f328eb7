"""The calls about outboxes: the reports of their relays, and what operators see and change."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import OUTBOX_QUESTIONS_MAX, OUTBOX_REASON_LENGTH_MAX, OUTBOX_ROWS_LISTED_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX

NAME_CHARACTERS = "A-Za-z0-9._:-"
NAME_LENGTH_MAX = 200
NAME_PATTERN = f"[{NAME_CHARACTERS}]{{1,{NAME_LENGTH_MAX}}}"

_PATH = "/groups/{group}/outboxes/{outbox}"
_FEW = Meta(max_length=OUTBOX_ROWS_LISTED_MAX)
_Count = Annotated[int, Meta(ge=0, le=1 << 53)]
_Id = Annotated[str, Meta(max_length=36)]
_Name = Annotated[str, Meta(max_length=249)]
_Reason = Annotated[str, Meta(max_length=OUTBOX_REASON_LENGTH_MAX)]


class RefusedRow(Struct, frozen=True):
    """A job or an event that the broker does not take. It stays in its outbox, and is tried every 30 seconds.

    `id` is its uuid, or the number of its row if it cannot be decoded. `task` is null for an event. If both the broker
    and the relay have restarted, `task` and `reason` are null until the next try.
    """

    id: _Id
    topic: _Name
    task: Annotated[str, Meta(max_length=TASK_NAME_LENGTH_MAX)] | None = None
    reason: _Reason | None = None


class ForeignRows(Struct, frozen=True):
    """The rows for one topic that another application has put into the same table."""

    group: _Name
    topic: _Name


class WantedLook(Struct, frozen=True):
    """The broker's question whether an outbox has rows for members of the tree with this `root`."""

    root: str
    ticket: int


Finding = Literal["none", "rows", "refused"]


class Look(Struct, frozen=True):
    """What a relay has `found` in its table after it got the question with this `ticket`."""

    ticket: _Count
    found: Finding


class RelayReport(Struct, frozen=True, omit_defaults=True):
    """What a relay sees in its table, or the `error` that keeps it from working.

    `cancelled` has the ids of the rows that it has deleted since its last report. For `unrelayed_topic`, see
    `OutboxLine`. A report with `looks`, even with none, only answers the broker's questions and asks for more.
    """

    backlog: _Count = 0
    oldest_age_ms: _Count = 0
    refused: _Count = 0
    refused_rows: Annotated[list[RefusedRow], _FEW] = []
    foreign: Annotated[list[ForeignRows], _FEW] = []
    cancelled: Annotated[list[_Id], _FEW] = []
    error: _Reason | None = None
    unrelayed_topic: _Name | None = None
    looks: Annotated[list[Look], Meta(max_length=OUTBOX_QUESTIONS_MAX)] | None = None


class RelayOrders(Struct, frozen=True, omit_defaults=True):
    """The refused rows that a relay should delete, and the foreign ones that it may move along with its own.

    `known` has those of `adopt` whose application has reported this outbox before, and so uses this broker.
    Trees cannot end until the `questions` are answered.
    """

    cancel: list[RefusedRow]
    adopt: list[ForeignRows]
    known: list[ForeignRows] = []
    questions: list[WantedLook] = []


class OutboxLine(Struct, frozen=True):
    """An outbox, as a relay has last reported it.

    `backlog` counts the rows that wait, without the `refused` ones, and `oldest_age_ms` is the age of the first. Both
    are null while no relay reports, since only relays can see the table. `unattended_ms` is the time since the last
    report, or since the broker has started. After 30 seconds `lacks_relay` is true, and `error` says why if a relay is
    running but fails. `refused_rows` has those of the oldest 100 whose topics the client may read.
    `unrelayed_topic` is that of another application's oldest row, if no relay has moved it for a minute.
    """

    group: str
    name: str
    backlog: int | None
    oldest_age_ms: int | None
    unattended_ms: int
    lacks_relay: bool
    error: str | None
    refused: int
    refused_rows: list[RefusedRow]
    unrelayed_topic: str | None = None


class OutboxList(Struct, frozen=True):
    """Outboxes by group and name."""

    outboxes: list[OutboxLine]


class OutboxesQuery(Query, frozen=True):
    """Which outboxes to list."""

    group: Annotated[str, Meta(description="only those of this application")] | None = None


class RowsToCancel(Struct, frozen=True, forbid_unknown_fields=True):
    """The ids of some of the `refused_rows` of an outbox."""

    ids: Annotated[list[_Id], _FEW]


class CancelledRows(Struct, frozen=True):
    """How many rows a relay has deleted."""

    count: int


LIST_OUTBOXES = Call("GET", "/outboxes", query=OutboxesQuery, answer=OutboxList)
REPORT_OUTBOX = Call("PUT", _PATH, body=RelayReport, answer=RelayOrders)
CANCEL_ROWS = Call("POST", f"{_PATH}/cancel", body=RowsToCancel, answer=CancelledRows)
FORGET_OUTBOX: Call[None] = Call("DELETE", _PATH)
