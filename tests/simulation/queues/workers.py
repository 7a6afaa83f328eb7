"""The dispatcher of `work` in virtual time, with jobs that only take time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from tests.simulation.queues.connections import Network
from tests.unit.broker.queues.rig import GROUP, TOPIC

from logmq.api.jobs.handles import WorkerHandle
from logmq.api.jobs.state import Hold
from logmq.api.worker.dispatcher import Dispatcher, Executor
from logmq.api.worker.options import work_options
from logmq.api.worker.rules import JobRules
from logmq.wire.jobs import Outcome


class _Handle(WorkerHandle):
    def submit(self, hold: Hold) -> None:
        self.worker.submit(hold)

    acknowledge = submit

    def __del__(self) -> None:
        """The loop has ended by then."""


class Worker(Executor):
    """A job's value is its duration in seconds. A space and its own time limit may follow."""

    def __init__(self, network: Network, group: str = GROUP, **arguments: Any) -> None:
        self.started: list[Hold] = []
        self.on_start: Callable[[Hold], object] = id
        self._stop = asyncio.Event()
        options = work_options([TOPIC], group, stop=self._stop, **arguments)
        plan = options.plan._replace(own_time_limit_s=_own_limit_s)
        options = options._replace(plan=plan, rules_of=lambda hold: JobRules(time_limit_s=_own_limit_s(hold)))
        self._loop = asyncio.get_running_loop()
        self._timers: dict[Hold, asyncio.TimerHandle] = {}
        self.job_worker = network.worker(plan)
        self.dispatcher = Dispatcher(
            [_Handle(self.job_worker, self._loop.call_soon, raise_errors=False)], options, self
        )
        self._running = asyncio.ensure_future(self.dispatcher.run())

    @property
    def offsets(self) -> list[int]:
        return [hold.record.offset for hold in self.started]

    def start(self, hold: Hold) -> None:
        self.started.append(hold)
        self.dispatcher.start_time_limit(hold)
        self._timers[hold] = self._loop.call_later(float(hold.record.value.split()[0]), self._end, hold)
        self.on_start(hold)

    def _end(self, hold: Hold) -> None:
        del self._timers[hold]
        self.dispatcher.finish(hold.decide(Outcome.DONE))

    async def stop(self) -> None:
        self._stop.set()
        await self._running
        assert self.dispatcher.error is None


def _own_limit_s(hold: Hold) -> float | None:
    limit = hold.record.value.split()[1:2]
    return float(limit[0]) if limit else None
