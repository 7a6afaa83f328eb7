"""The driver of `work` in virtual time, with jobs that only take time."""

import asyncio
from collections.abc import Callable
from typing import Any

from tests.simulation.queues.connections import Network, source_of
from tests.unit.broker.queues.rig import GROUP, TOPIC

from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.driver import Driver
from logmq.api.worker.options import work_options
from logmq.api.worker.rules import JobRules
from logmq.api.worker.slots.contract import Slots
from logmq.wire.jobs import Outcome


class Worker(Slots):
    """A job's value is its duration in seconds. A space and its own time limit may follow."""

    def __init__(self, network: Network, group: str = GROUP, **arguments: Any) -> None:
        super().__init__()
        self.started: list[Attempt] = []
        self.on_start: Callable[[Attempt], object] = id
        self._stop = asyncio.Event()
        options = work_options([TOPIC], group, stop=self._stop, **arguments)
        plan = options.plan._replace(own_time_limit_s=_own_limit_s)
        options = options._replace(plan=plan, rules_of=lambda attempt: JobRules(time_limit_s=_own_limit_s(attempt)))
        self._loop = asyncio.get_running_loop()
        self._timers: dict[Attempt, asyncio.TimerHandle] = {}
        self.job_worker = network.worker(plan)
        self.driver = Driver(options, [source_of(self.job_worker)], lambda _: self)
        self._running = asyncio.ensure_future(self.driver.run())

    @property
    def offsets(self) -> list[int]:
        return [attempt.record.offset for attempt in self.started]

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        self.started.append(attempt)
        self._timers[attempt] = self._loop.call_later(float(attempt.record.value.split()[0]), self._end, attempt)
        self.on_start(attempt)

    def interrupt(self, *_: object) -> None:
        """The job goes on, as on a thread."""

    abandon = interrupt

    def _end(self, attempt: Attempt) -> None:
        del self._timers[attempt]
        self.driver.on_ended(attempt.decide(Outcome.DONE))

    async def stop(self) -> None:
        self._stop.set()
        await self._running
        assert self.driver.error is None


def _own_limit_s(attempt: Attempt) -> float | None:
    limit = attempt.record.value.split()[1:2]
    return float(limit[0]) if limit else None
