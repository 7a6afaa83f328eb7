"""Asks whether a group's outboxes have members of a tree, until a relay has checked and found none.

A *relay* moves the rows of an outbox to the broker. A *question* asks about one tree. Its answer is an *obstacle*,
which says in words what the tree waits for, or None if the outboxes have no member.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from heapq import heappop, heappush
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.context import QueueContext
from logmq.errors import LogMQError
from logmq.runtime.sources import RANDOM
from logmq.wire.trees import TreeQuestion

_QUESTIONS_AT_ONCE = 1_000
_PAUSE_MIN_S = 0.05
_PAUSE_MAX_S = 1.0
_PAUSE_SHARE = 0.1
"""Between those limits, a question is repeated after this share of its age."""


class OutboxCheck(Struct, eq=False):
    """A question that is repeated until the answer is no, or nobody needs it any more."""

    question: TreeQuestion
    asked_s: float
    """When it was first asked, on the monotonic clock."""
    on_clear: Callable[[], None]
    obstacle: str | None = "a look at its outboxes"
    """What the tree waits for, in words. None once a check has shown no member."""
    concerns_outbox: bool = False
    """Whether an outbox had to answer. If the group has none, the first answer is already no."""
    is_withdrawn: bool = False
    """Set by whoever no longer needs the answer. The question is then dropped, and `on_clear` is not called."""


class _Due(NamedTuple):
    """When a question is asked next. The ticket orders questions with the same time."""

    time_s: float
    ticket: int
    check: OutboxCheck


class OutboxChecks:
    """The open questions about the outboxes of one group. Not thread-safe."""

    def __init__(self, group: str, context: QueueContext) -> None:
        self._group = group
        self._context = context
        self._due: list[_Due] = []
        """A heap, by the time at which each is asked next."""
        self._has_news = asyncio.Event()
        """Set by a new question, which ends the pause of `_run`."""
        problems = context.logs.store.metrics.problems
        self._asking = BackgroundWork(
            f"looking for members of trees in the outboxes of group {group}", self._run, problems
        )

    def ask(self, root: str, outboxes: Collection[str], on_clear: Callable[[], None]) -> OutboxCheck:
        """Start to ask whether these outboxes have members of a tree, and call `on_clear` once they have none.

        Only checks that relays begin after this call count. The result shows what the tree waits for meanwhile.
        """
        now_s = self._context.clock.monotonic()
        ticket = RANDOM.getrandbits(53)  # tells this question from earlier ones about the tree
        check = OutboxCheck(TreeQuestion(root, ticket, sorted(outboxes)), now_s, on_clear)
        self._repeat(check, now_s)
        self._has_news.set()
        self._asking.start()
        return check

    def close(self) -> None:
        """Drop all questions."""
        self._asking.cancel()
        self._due.clear()

    def _repeat(self, check: OutboxCheck, due_s: float) -> None:
        """Have a question asked at this time."""
        heappush(self._due, _Due(due_s, check.question.ticket, check))

    async def _run(self) -> None:
        """The background task: ask each question when it is due, until none is left. A new question ends a pause."""
        while self._due:
            self._has_news.clear()
            pause_s = self._due[0].time_s - self._context.clock.monotonic()
            if pause_s > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._has_news.wait()
            await self._ask(self._pop_due())
            await asyncio.sleep(0)

    def _pop_due(self) -> list[OutboxCheck]:
        """Remove and return the questions that are due, without the withdrawn ones.

        Questions that are nearly due go along, so that calls stay few.
        """
        until_s = self._context.clock.monotonic() + _PAUSE_MIN_S / 2
        checks: list[OutboxCheck] = []
        while self._due and self._due[0].time_s <= until_s and len(checks) < _QUESTIONS_AT_ONCE:
            checks.append(heappop(self._due).check)
        return [check for check in checks if not check.is_withdrawn]

    async def _ask(self, checks: list[OutboxCheck]) -> None:
        """Ask these questions once. Repeat those that meet an obstacle, and call `on_clear` for the others."""
        if not checks:
            return
        try:
            obstacles = await self._context.look_for_trees(self._group, [check.question for check in checks])
        except LogMQError as error:
            obstacles = [f"a look at its outboxes, which cannot be asked for: {error}"] * len(checks)
        else:
            for check, obstacle in zip(checks, obstacles, strict=True):
                check.concerns_outbox |= obstacle is not None

        now_s = self._context.clock.monotonic()
        for check, obstacle in zip(checks, obstacles, strict=True):
            check.obstacle = obstacle
            if obstacle is not None:
                age_s = now_s - check.asked_s
                pause_s = min(max(age_s * _PAUSE_SHARE, _PAUSE_MIN_S), _PAUSE_MAX_S)
                self._repeat(check, now_s + pause_s)
            elif not check.is_withdrawn:
                check.on_clear()
