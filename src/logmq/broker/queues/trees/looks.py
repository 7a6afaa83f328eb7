"""Asks whether a group's outboxes have members of a tree, until a relay has looked and found none."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from heapq import heappop, heappush

from msgspec import Struct

from logmq.broker.queues.core.chores import Chore
from logmq.broker.queues.core.context import QueueContext
from logmq.errors import LogMQError
from logmq.runtime.sources import RANDOM
from logmq.wire.trees import TreeQuestion

_QUESTIONS_AT_ONCE = 1_000
_PAUSE_MIN_S = 0.05
_PAUSE_MAX_S = 1.0
_PAUSE_SHARE = 0.1
"""Between those limits, a question is repeated after this share of its age."""


class Look(Struct, eq=False):
    """A question that is repeated until the answer is no, or nobody needs it any more."""

    question: TreeQuestion
    asked_s: float
    on_clear: Callable[[], None]
    obstacle: str | None = "a look at its outboxes"
    """What the tree waits for, in words. None once a look has shown no member."""
    concerns_outbox: bool = False
    """Whether an outbox had to answer. If the group has none, the first answer is already no."""
    is_withdrawn: bool = False


class Looks:
    """The open questions about the outboxes of one group. Not thread-safe."""

    def __init__(self, group: str, context: QueueContext) -> None:
        self._group = group
        self._context = context
        self._due: list[tuple[float, int, Look]] = []
        """A heap, by the time at which each is asked next."""
        self._has_news = asyncio.Event()
        problems = context.logs.store.metrics.problems
        self._asking = Chore(f"looking for members of trees in the outboxes of group {group}", self._run, problems)

    def ask(self, root: str, outboxes: Collection[str], on_clear: Callable[[], None]) -> Look:
        """Call `on_clear` after looks at these outboxes that begin after this call have shown no member of a tree."""
        now_s = self._context.clock.monotonic()
        look = Look(TreeQuestion(root, RANDOM.getrandbits(53), sorted(outboxes)), now_s, on_clear)
        self._repeat(look, now_s)
        self._has_news.set()
        self._asking.start()
        return look

    def close(self) -> None:
        """Drop all questions."""
        self._asking.cancel()
        self._due.clear()

    def _repeat(self, look: Look, due_s: float) -> None:
        heappush(self._due, (due_s, look.question.ticket, look))

    async def _run(self) -> None:
        """Ask the questions that are due, until none is left."""
        while self._due:
            self._has_news.clear()
            if (pause_s := self._due[0][0] - self._context.clock.monotonic()) > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._has_news.wait()
            await self._ask(self._pop_due())
            await asyncio.sleep(0)

    def _pop_due(self) -> list[Look]:
        """Remove and return the next questions. Those that are nearly due go along, so that calls stay few."""
        until_s = self._context.clock.monotonic() + _PAUSE_MIN_S / 2
        looks: list[Look] = []
        while self._due and self._due[0][0] <= until_s and len(looks) < _QUESTIONS_AT_ONCE:
            looks.append(heappop(self._due)[-1])
        return [look for look in looks if not look.is_withdrawn]

    async def _ask(self, looks: list[Look]) -> None:
        if not looks:
            return
        try:
            obstacles = await self._context.look_for_trees(self._group, [look.question for look in looks])
        except LogMQError as error:
            obstacles = [f"a look at its outboxes, which cannot be asked for: {error}"] * len(looks)
        else:
            for look, obstacle in zip(looks, obstacles, strict=True):
                look.concerns_outbox |= obstacle is not None

        now_s = self._context.clock.monotonic()
        for look, obstacle in zip(looks, obstacles, strict=True):
            look.obstacle = obstacle
            if obstacle is not None:
                self._repeat(look, now_s + min(max((now_s - look.asked_s) * _PAUSE_SHARE, _PAUSE_MIN_S), _PAUSE_MAX_S))
            elif not look.is_withdrawn:
                look.on_clear()
