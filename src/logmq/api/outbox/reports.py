"""What a relay tells the broker about its table, and what it does with the answer. Decision 37 has the reasons."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from uuid import UUID

from logmq.api.admin.outboxes import record_cancellations
from logmq.api.outbox.looks import TreeLooks
from logmq.api.outbox.messages import member_of_row
from logmq.api.outbox.table import ForeignRow, PostponedRow, Row, Survey, Table
from logmq.client.errors import CannotConnect, ClientClosed, TimedOut
from logmq.config.groups import is_task_queue
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, NotAuthorized
from logmq.limits import OUTBOX_REASON_LENGTH_MAX, OUTBOX_REPORT_INTERVAL_S, OUTBOX_ROWS_LISTED_MAX
from logmq.records.job_headers import TreeMember
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.http.outboxes import (
    REPORT_OUTBOX,
    ForeignRows,
    RefusedRow,
    RelayOrders,
    RelayReport,
)
from logmq.wire.http.trees import DESCRIBE_TREE, TreeQuery

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread

_log = logger("logmq.outbox")

_REPORT_TIME_MAX_S = 3.0
"""Rows wait meanwhile."""
_TREE_POLL_MS = 20
_TREE_WAIT_S = 2.0
"""How long a flush waits for the end of a tree, which something else may still hold open."""
_UNAUTHORIZED_INTERVAL_S = 60.0
"""Each try leaves a line in the broker's audit log."""
_FOREIGN_WAIT_MAX_MS = 60_000
"""Another application's row is reported at this age. Its own relay, or a stand-in, would have moved it by then."""


class Reporter:
    """Reports for one relay, on its thread. So a relay that hangs is silent, like one that has died."""

    def __init__(
        self,
        group: str,
        table: Table,
        execute: Callable[..., Any],
        runner: Callable[[], SessionThread],
    ) -> None:
        self._group = group
        self._table = table
        self._execute = execute
        self._runner = runner
        self._reported_ms = 0
        self._interval_s = OUTBOX_REPORT_INTERVAL_S
        self._has_news = False
        """Whether to report early, once the relay is idle."""
        self._has_warned = False
        self._refusals: dict[int, tuple[str | None, str]] = {}
        """The task and the reason, by the id of the row."""
        self._cancelled: list[str] = []
        self._adopted: list[ForeignRows] = []
        self._declined: list[ForeignRows] | None = []
        self._unrelayed_topic: str | None = None
        self._was_answered = True
        self.looks = TreeLooks(partial(execute, table.trees_among), self._send, self._await_end)

    def note_refusal(self, row_id: int, task: str | None, reason: str) -> None:
        """Remember why a row stays in the table, which has no column for that."""
        self._refusals[row_id] = task, _shortened(reason)
        self._has_news = True

    def report_if_due(self, now_ms: int, failure: Exception | None, *, is_idle: bool) -> bool:
        """`failure` is that of the last batch. Returns whether the relay has more to do now. Never raises."""
        is_recent = 0 <= now_ms - self._reported_ms < self._interval_s * 1000
        has_question = self._was_answered and bool(self._table.undecided)
        if is_recent and not (is_idle and (self._has_news or has_question)):
            return False
        self._reported_ms = now_ms
        self._has_news = self._was_answered = False

        if failure is None:
            try:
                return self._report(is_idle)
            except Exception as error:
                failure = error
                self._table.disconnect()
        with suppress(LogMQError, TimeoutError):
            self._send(RelayReport(error=_shortened(f"{type(failure).__name__}: {failure}")))
        return False

    def _report(self, is_idle: bool) -> bool:
        survey: Survey = self._execute(self._table.survey)
        self._refusals = {row.id: self._refusals[row.id] for row in survey.refused if row.id in self._refusals}
        self._note_foreign(survey.oldest_foreign)
        report = self._report_of(survey)
        try:
            orders = self._send(report)
        except CannotConnect, ClientClosed:
            return False
        except TimedOut, TimeoutError:
            # Sending may still work, so jobs are passed without a decision. Events are not, as they have an order.
            are_jobs = [is_task_queue(rows.group, rows.topic) for rows in self._table.undecided]
            return bool(are_jobs) and all(are_jobs) and self._adopt(self._adopted, None)
        except LogMQError as error:
            self._note_rejection(error)
            return self._adopt(self._adopted, None)  # nobody can tell whether other rows are for this broker

        self._interval_s = OUTBOX_REPORT_INTERVAL_S
        self._was_answered = True
        self._cancelled = []
        self.looks.take(orders.questions)
        self._has_news = survey.backlog_count > 0 and (not is_idle or bool(self._table.undecided))
        self._cancel(orders.cancel, survey.refused)
        adopted = [rows for rows in orders.adopt if rows in orders.known or rows.group in self._table.other_groups]
        declined = [rows for rows in report.foreign if rows not in adopted]
        is_complete = len(report.foreign) < OUTBOX_ROWS_LISTED_MAX
        return self._adopt(adopted, declined if is_complete else None) or bool(self._cancelled)

    def _note_foreign(self, oldest: ForeignRow | None) -> None:
        topic = oldest.topic if oldest and _age_ms(oldest.uuid) > _FOREIGN_WAIT_MAX_MS else None
        if topic not in {None, self._unrelayed_topic}:
            remedy = "start a worker of their application"
            _log.warning("the outbox has old rows for %s that no relay moves; %s", topic, remedy)
        self._unrelayed_topic = topic

    def _report_of(self, survey: Survey) -> RelayReport:
        # Those that are decided stay in the list while they have no rows, so that their next row need not wait.
        foreign = list(dict.fromkeys([*self._table.undecided, *self._adopted, *(self._declined or ())]))
        return RelayReport(
            backlog=survey.backlog_count,
            oldest_age_ms=_age_ms(survey.oldest_uuid),
            refused=survey.refused_count,
            refused_rows=[
                RefusedRow(_id_of(row), row.topic, *self._refusals.get(row.id, ())) for row in survey.refused
            ],
            foreign=foreign[:OUTBOX_ROWS_LISTED_MAX],
            cancelled=self._cancelled,
            unrelayed_topic=self._unrelayed_topic,
        )

    def _send(self, report: RelayReport) -> RelayOrders:
        runner = self._runner()

        async def send() -> RelayOrders:
            request = REPORT_OUTBOX(report, group=self._group, outbox=self._table.name)
            async with asyncio.timeout(_REPORT_TIME_MAX_S):
                return await runner.session.admin.caller("report an outbox").try_once(request)

        return runner.call(send())

    def _await_end(self, root: str) -> None:
        """Wait until a tree has ended, or has unfinished members again, which may be waiting for this worker."""
        runner = self._runner()
        caller = runner.session.admin.caller

        async def wait() -> None:
            request = DESCRIBE_TREE(TreeQuery(_TREE_POLL_MS), group=self._group, root=root)
            async with asyncio.timeout(_TREE_WAIT_S):
                while True:
                    tree = await caller("wait for a tree").try_once(request)
                    if tree.has_ended or tree.pending or tree.running:
                        return

        runner.call(wait())

    def _note_rejection(self, error: LogMQError) -> None:
        if isinstance(error, NotAuthorized):
            self._interval_s = _UNAUTHORIZED_INTERVAL_S
        if not self._has_warned:
            _log.warning("the outbox is being relayed, but the broker's tools and alerts cannot see it: %s", error)
            self._has_warned = True

    def _adopt(self, foreign: list[ForeignRows], declined: list[ForeignRows] | None) -> bool:
        """Returns whether that has changed anything."""
        if (foreign, declined) == (self._adopted, self._declined):
            return False
        self._adopted, self._declined = foreign, declined
        self._table.adopt(foreign, declined)
        return True

    def _cancel(self, wanted: list[RefusedRow], refused: list[PostponedRow]) -> None:
        resting = {(_id_of(row), row.topic): row for row in refused if not row.is_being_tried}
        deleted: dict[RefusedRow, TreeMember | None] = {}
        for one in wanted:
            if (row := resting.get((one.id, one.topic))) is None:
                continue
            stored: list[Row] = self._execute(self._table.rows, [row.id], row.claimed_until_ms)
            if stored and self._execute(self._table.delete, [row.id], row.claimed_until_ms):
                self._cancelled.append(one.id)
                deleted[one] = member_of_row(stored[0].message)

        if deleted:
            self._reported_ms = 0  # a client is waiting for the confirmation
            runner = self._runner()
            runner.call(record_cancellations(runner.session.admin, self._group, deleted))


def _id_of(row: PostponedRow) -> str:
    return row.uuid or str(row.id)


def _age_ms(uuid: str | None) -> int:
    """The table has no column for the time, but a UUID of version 7 begins with it."""
    if uuid is None or UUID(uuid).version != 7:
        return 0
    return max(0, SYSTEM_CLOCK.now_ms() - int.from_bytes(UUID(uuid).bytes[:6]))


def _shortened(reason: str) -> str:
    """The later lines of a database's error repeat the statement and its parameters."""
    return reason.partition("\n")[0][:OUTBOX_REASON_LENGTH_MAX].encode(errors="replace").decode()
