"""Notes what no client can tell: which jobs the brokers let `auto` prefetch, and which have no attempts left."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any
from unittest.mock import patch

from tests.simulation.product.jobs.history import Handout, History

from logmq.broker.queues.core import locking
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.taken import build_taken
from logmq.broker.queues.serving import from_memory, prefetching, taking
from logmq.broker.queues.state.values import Lock
from logmq.wire.jobs import Taken


class Handouts:
    def __init__(self, history: History) -> None:
        self._history = history
        self._prefetched = asyncio.Event()

    @contextmanager
    def being_noted(self) -> Iterator[None]:
        def noted(queue: Queue, lock: Lock, *arguments: Any, **options: Any) -> Taken:
            taken = build_taken(queue, lock, *arguments, **options)
            if self._history.settings.auto_prefetch and not self._history.is_closed:
                self._note(lock.worker, taken)
            self._note_spent(taken)
            return taken

        with ExitStack() as patches:
            for module in (locking, from_memory, taking, prefetching):
                patches.enter_context(patch.object(module, "build_taken", noted))
            yield

    def _note(self, worker: str, taken: Taken) -> None:
        history = self._history
        for offset, attempt in zip(taken.offsets, taken.attempts, strict=True):
            handout = Handout(worker, history.now_s(), attempt, taken.is_prefetched, offset in taken.after)
            history.handouts.setdefault((taken.topic, taken.partition, offset), []).append(handout)
        if taken.is_prefetched:
            history.note(f"{worker} prefetches {taken.offsets} of {taken.topic}, partition {taken.partition}")
            self._prefetched.set()

    def _note_spent(self, taken: Taken) -> None:
        history = self._history
        for offset, attempt in zip(taken.offsets, taken.attempts, strict=True):
            counted = attempt - (taken.forgiven or {}).get(offset, 0)
            if offset in (taken.crashed or ()) and counted > history.settings.max_attempts:
                history.spent_s.setdefault((taken.topic, taken.partition, offset), []).append(history.now_s())

    async def wait_for_prefetch(self, timeout_s: float) -> None:
        self._prefetched.clear()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._prefetched.wait(), timeout_s)
