"""The questions whether outboxes have rows for a tree, on their way from a group's coordinator to relays and back.

A relay gets a question with a random ticket, looks at its table, and sends the ticket back with what it has found. So
an answer is never older than its question, even if it was meant for a broker that has since restarted.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice

from logmq.limits import OUTBOX_QUESTIONS_MAX, OUTBOX_REPORT_INTERVAL_S
from logmq.runtime.sources import random_below
from logmq.wire.http.outboxes import Finding, Look, WantedLook
from logmq.wire.trees import TreeQuestion

_KEPT_S = 30.0
"""A question is forgotten if it has not been repeated for this long."""
_REPEAT_MIN_S = 0.05
_REPEAT_SHARE = 0.1
"""Relays get an open question again after this share of its age, so that a refused row does not keep them busy."""


@dataclass(slots=True)
class _Question:
    root: str
    ticket: int
    began_s: float
    repeated_s: float
    findings: dict[str, Finding | None] = field(default_factory=dict)
    """By the name of the outbox; None until a relay has looked."""
    due_s: dict[str, float] = field(default_factory=dict)
    """When the relays of an outbox get the question again."""


class TreeQuestions:
    """The open questions of one group. Not thread-safe."""

    def __init__(self) -> None:
        self._questions = OrderedDict[tuple[str, int], _Question]()
        """By the root and the asker's ticket. Those that were repeated last are at the end."""
        self._open = defaultdict[str, OrderedDict[int, _Question]](OrderedDict)
        """For each outbox, the questions that wait for it, by their own tickets."""

    def __len__(self) -> int:
        return len(self._questions)

    def ask(self, asked: TreeQuestion, outboxes: Iterable[str], now_s: float) -> dict[str, Finding | None]:
        """Ask or repeat a question, and return those of the outboxes that may still have rows for its tree."""
        key = asked.root, asked.ticket
        question = self._questions.pop(key, None) or _Question(asked.root, random_below(1 << 53), now_s, now_s)
        question.repeated_s = now_s

        holding: dict[str, Finding | None] = {}
        for name in outboxes:
            finding = question.findings.setdefault(name, None)
            if finding != "none":
                holding[name] = finding
                self._open[name].setdefault(question.ticket, question)

        if holding:
            self._questions[key] = question
        else:
            self._close(question)
        return holding

    def note(self, outbox: str, looks: Iterable[Look]) -> None:
        """Take in the answers of a relay."""
        waiting = self._open.get(outbox, OrderedDict())
        for look in looks:
            if (question := waiting.get(look.ticket)) is not None:
                question.findings[outbox] = look.found
                if look.found == "none":
                    del waiting[look.ticket]

    def hand_out(self, outbox: str, now_s: float) -> list[WantedLook]:
        """The questions that a relay should answer now. If there are too many, they take turns."""
        waiting = self._open.get(outbox, OrderedDict())
        wanted = []
        for question in list(islice(waiting.values(), OUTBOX_QUESTIONS_MAX)):
            waiting.move_to_end(question.ticket)
            if question.due_s.get(outbox, now_s) <= now_s:
                pause_s = max(_REPEAT_MIN_S, (now_s - question.began_s) * _REPEAT_SHARE)
                question.due_s[outbox] = now_s + min(pause_s, OUTBOX_REPORT_INTERVAL_S)
                wanted.append(WantedLook(question.root, question.ticket))
        return wanted

    def give_up(self, outbox: str) -> None:
        """Let the questions that wait for an outbox do without its answer. Later questions wait for it again."""
        for question in self._open.pop(outbox, OrderedDict()).values():
            question.findings[outbox] = "none"

    def expire(self, now_s: float) -> None:
        """Forget the questions that are no longer repeated."""
        while self._questions and now_s - next(iter(self._questions.values())).repeated_s > _KEPT_S:
            self._close(self._questions.popitem(last=False)[1])

    def _close(self, question: _Question) -> None:
        for name in question.findings.keys() & self._open.keys():
            self._open[name].pop(question.ticket, None)
            if not self._open[name]:
                del self._open[name]
