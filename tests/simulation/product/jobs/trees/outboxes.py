"""Outboxes in virtual time.

The product's own code makes the rows and notes the outbox for the run's outcome. Its `Relay` claims, fences, sends,
reports and answers the questions of trees. These parts are simulated:

- The table is a dictionary, so the SQL of `logmq.sqlalchemy` and `logmq.django` does not run.
- The relay's threads are greenlets, and it uses the session of its worker's `AsyncClient`.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import count
from math import inf
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from tests.simulation.product.jobs.trees.history import Job, TreeHistory
from tests.simulation.product.slots import block_on, run_blocking

import logmq
from logmq.api.outbox import relay
from logmq.api.outbox.messages import root_mark
from logmq.api.outbox.table import PostponedRow, Row, Survey
from logmq.api.task_queue.enqueueing import BoundTask, checked_calls, enqueueing
from logmq.api.task_queue.outboxes import ClientRelay, NewRow, job_row, note_members
from logmq.api.task_queue.task_client import TaskClient
from logmq.api.topic import Topic
from logmq.runtime.clock import SYSTEM_CLOCK


@dataclass
class _Stored:
    job: Job
    row: NewRow
    try_count: int = 0
    first_try_ms: int = 0
    claimed_until_ms: int = 0
    retry_ms: int = 0


class Outbox:
    """A table that one application uses, as the `Table` of all its relays. It survives every fault of a broker."""

    is_shared = False
    undecided = ()
    other_groups = frozenset[str]()

    def __init__(self, name: str, history: TreeHistory, random: Random) -> None:
        self.name = name
        self.stalled_until_s = 0.0
        """Until then, the statements of relays wait."""
        self.stored: dict[int, _Stored] = {}
        self._history = history
        self._random = random
        self._ids = count(1)

    async def enqueue(self, mq: logmq.AsyncClient, call: BoundTask[Any], job: Job) -> None:
        """Insert a row as `logmq.sqlalchemy.Outbox` does, and commit it a moment later."""
        client = TaskClient(mq)
        with enqueueing(client, checked_calls(client, [call])) as (message,):
            row = job_row(client, message)
            note_members(client.registry.group, lambda: self.name, [row])
        id = next(self._ids)
        await asyncio.sleep(self._random.uniform(0, 0.01))
        job.uuid = message.uuid
        self.stored[id] = _Stored(job, row)

    def _statement(self) -> None:
        """Block for the time until a statement takes effect."""
        stalled_s = max(0, self.stalled_until_s - self._history.now_s())
        block_on(asyncio.sleep(stalled_s + self._random.uniform(0, 0.004)))

    def _claimed(self, ids: Sequence[int], claimed_until_ms: int) -> dict[int, _Stored]:
        self._statement()
        found = {id: self.stored[id] for id in sorted(ids) if id in self.stored}
        return {id: one for id, one in found.items() if one.claimed_until_ms == claimed_until_ms}

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        self._statement()
        ids = sorted(id for id, one in self.stored.items() if one.retry_ms <= now_ms)
        return {id: self.stored[id].claimed_until_ms for id in ids[:count_max]}

    def claim(self, ids: Sequence[int], seen_until_ms: int, now_ms: int, until_ms: int) -> int:
        self._statement()
        found = [self.stored[id] for id in ids if id in self.stored]
        free = [one for one in found if until_ms != one.claimed_until_ms <= seen_until_ms]
        for one in free:
            one.claimed_until_ms = until_ms
            one.try_count += 1
            one.first_try_ms = one.first_try_ms or now_ms
            one.job.claimed_s = min(one.job.claimed_s, self._history.now_s())
        return len(free)

    def move_claim(self, ids: Sequence[int], claimed_until_ms: int, until_ms: int) -> int:
        claimed = self._claimed(ids, claimed_until_ms)
        for one in claimed.values():
            one.claimed_until_ms = until_ms
        return len(claimed)

    def rows(self, ids: Sequence[int], claimed_until_ms: int) -> list[Row]:
        claimed = self._claimed(ids, claimed_until_ms)
        self._history.announce("enqueue")
        return [Row(id, one.row.topic, one.row.message, one.first_try_ms, one.try_count) for id, one in claimed.items()]

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        for one in self._claimed(ids, claimed_until_ms).values():
            self._history.note(f"the row of {one.job} is refused", one.job)
            one.retry_ms = retry_ms
            if forget_tries:
                one.try_count = one.first_try_ms = 0
                one.job.claimed_s = inf

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> int:
        claimed = self._claimed(ids, claimed_until_ms)
        for id, one in claimed.items():
            del self.stored[id]
            one.job.relayed_s = self._history.now_s()
            self._history.note(f"the row of {one.job} is deleted", one.job)
        return len(claimed)

    def survey(self) -> Survey:
        self._statement()
        backlog = [one.row.uuid for one in self.stored.values() if not one.retry_ms]
        refused = [
            PostponedRow(id, one.row.uuid, one.row.topic, one.claimed_until_ms, one.retry_ms)
            for id, one in self.stored.items()
            if one.retry_ms
        ]
        return Survey(len(backlog), min(backlog, default=None), len(refused), refused)

    def trees_among(self, roots: Sequence[str]) -> dict[str, bool]:
        self._statement()
        rows = {root: [one for one in self.stored.values() if root_mark(root) in one.row.message] for root in roots}
        self._statement()  # so the answer is out of date when it arrives
        return {root: any(one.retry_ms for one in found) for root, found in rows.items() if found}

    def adopt(self, *_: object) -> None:
        pass

    def disconnect(self) -> None:
        pass

    def is_disconnect(self, _error: Exception) -> bool:
        return False


class _BlockingClient:
    """What a relay needs of a blocking client, and of the thread of that client."""

    can_wait = False

    def __init__(self, mq: logmq.AsyncClient) -> None:
        self.session = mq._session()
        self.call_soon = asyncio.get_running_loop().call_soon

    def call(self, work: Coroutine[Any, Any, Any]) -> Any:
        return block_on(work)

    def topic(self, name: str) -> Topic[bytes]:
        return Topic(name, bytes, self._time_source(), self._runner)

    def _runner(self) -> _BlockingClient:
        return self

    def _time_source(self) -> Callable[[], int]:
        return SYSTEM_CLOCK.now_ms


class _Relay(ClientRelay):
    def _wait(self, timeout_s: float | None) -> None:
        block_on(asyncio.sleep(timeout_s))


async def run_relay(mq: logmq.AsyncClient, outbox: Outbox, poll_interval_s: float) -> None:
    """Relay an outbox until the process is killed."""
    own = _Relay(_BlockingClient(mq), mq._tasks, outbox, poll_interval_s)
    await run_blocking(lambda: own._run(polls=True))


class _Thread:
    """The thread on which a relay waits for the broker while it renews its claim."""

    def __init__(self, target: Callable[..., None], args: tuple[Any, ...], **_: object) -> None:
        self._run = lambda: target(*args)

    def start(self) -> None:
        self._task = asyncio.ensure_future(run_blocking(self._run))

    def is_alive(self) -> bool:
        return not self._task.done()

    def join(self, timeout_s: float | None = None) -> None:
        block_on(asyncio.wait([self._task], timeout=timeout_s))


def simulated_threads() -> AbstractContextManager[object]:
    return patch.object(relay, "threading", SimpleNamespace(Thread=_Thread, Event=threading.Event))
