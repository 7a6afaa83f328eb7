"""Answers the broker's questions whether an outbox has rows for some trees, which cannot end until it has none.

The broker cannot call a relay. So a relay that has lately seen members asks for questions between its reports.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from math import inf

from logmq.errors import LogMQError
from logmq.limits import OUTBOX_REPORT_INTERVAL_S
from logmq.runtime.clock import monotonic
from logmq.wire.http.outboxes import Finding, Look, RelayOrders, RelayReport, WantedLook

_ASKING_MIN_S = 0.05
_ASKING_SHARE = 0.02
"""A relay asks again after this share of the time since it last saw a member, until its reports come as often."""
_REST_FACTOR = 10
"""A look reads the whole table. So that a long backlog still moves, the next one waits this many times as long."""


class TreeLooks:
    """The looks of one relay, on its thread."""

    def __init__(
        self,
        look: Callable[[list[str]], Mapping[str, bool]],
        send: Callable[[RelayReport], RelayOrders],
        await_end: Callable[[str], None],
    ) -> None:
        """`look` is `Table.trees_among`, `send` sends a report, and `await_end` waits a moment for a tree to end."""
        self._look = look
        self._send = send
        self._await_end = await_end
        self._last_cleared: str | None = None
        """The last root for which a look has found no rows."""
        self._wanted: list[WantedLook] = []
        self._member_seen_s = -inf
        self._asked_s = -inf
        self._rested_s = -inf

    def note_members(self) -> None:
        """Note that the table has had members of a tree, so that a question will probably follow."""
        self._member_seen_s = monotonic()

    def take(self, questions: Iterable[WantedLook]) -> None:
        """Keep questions for the next look. The broker repeats those that get no answer."""
        self._wanted = list(questions) or self._wanted

    @property
    def is_look_due(self) -> bool:
        """Whether `exchange_if_due` would look at the table now."""
        return bool(self._wanted) and monotonic() >= self._rested_s

    def exchange_if_due(self) -> None:
        """Answer the questions that have arrived, and get new ones. Raises: the errors of the database."""
        if self.is_look_due:
            self._exchange(self._answers())
        elif not self._wanted and self._is_asking_due():
            self._exchange([])

    def flush(self) -> None:
        """Answer all open questions now, and wait until the broker has acted on the answers.

        A worker that stops when it is idle then still gets the jobs that run after those trees.
        Raises: the errors of the database.
        """
        self._exchange([])
        if self._wanted:
            self._exchange(self._answers())
        root, self._last_cleared = self._last_cleared, None
        if root is not None:
            with suppress(LogMQError, TimeoutError):
                self._await_end(root)

    def _is_asking_due(self) -> bool:
        now_s = monotonic()
        interval_s = max(_ASKING_MIN_S, (now_s - self._member_seen_s) * _ASKING_SHARE)
        return interval_s < OUTBOX_REPORT_INTERVAL_S and now_s - self._asked_s >= interval_s

    def _answers(self) -> list[Look]:
        wanted, self._wanted = self._wanted, []
        began_s = monotonic()
        found = self._look(sorted({one.root for one in wanted}))
        self._rested_s = monotonic() + _REST_FACTOR * (monotonic() - began_s)

        self._last_cleared = next((one.root for one in wanted if one.root not in found), self._last_cleared)
        answers = [Look(one.ticket, _finding(found.get(one.root))) for one in wanted]
        if any(answer.found != "refused" for answer in answers):  # a refused row may stay for days
            self.note_members()
        return answers

    def _exchange(self, answers: list[Look]) -> None:
        self._asked_s = monotonic()
        try:
            self.take(self._send(RelayReport(looks=answers)).questions)
        except LogMQError, TimeoutError:
            self._member_seen_s = -inf  # the reports go on, and bring the questions once the broker answers


def _finding(has_refused_row: bool | None) -> Finding:
    if has_refused_row is None:
        return "none"
    return "refused" if has_refused_row else "rows"
