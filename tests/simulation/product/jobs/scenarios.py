"""Small programs that are written out, for planted bugs and known faults. The generator has no part in them."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any
from unittest.mock import patch

from tests.simulation.product.jobs.campaign import Outcome, run_program
from tests.simulation.product.jobs.program import DAY_S, Call, Phase, Program, Settings, Step

from logmq.limits import JOBS_PREFETCHED_MAX

_SETTINGS = Settings(
    broker_count=1,
    queues=("red",),
    partition_count=1,
    lock_s=3,
    key_order=False,
    max_in_progress=None,
    rate_limit=None,
    dedup_window_s=300,
    retention_s=DAY_S,
    max_attempts=3,
    backoff_s=0.5,
    time_limit_s=5,
    snooze_s=0,
    worker_count=1,
    concurrency=1,
    prefetch=0,
    has_slow_storage=False,
    has_wrong_clocks=False,
    skew_s=0,
    auto_prefetch=False,
    latency_s=0,
)


def calls(count: int = 1, **options: Any) -> tuple[Call, ...]:
    """Equal calls. Their scenario numbers them."""
    return (Call(0, "store", "red", **options),) * count


def enqueue(pause_s: float, some: tuple[Call, ...]) -> Step:
    return Step(pause_s, "enqueue", calls=some)


@dataclass(frozen=True)
class Scenario:
    """One `Phase`. Unless `settings` says otherwise, it has one queue, and one worker with one slot."""

    application: Sequence[Step]
    operator: Sequence[Step] = ()
    faults: Sequence[Step] = ()
    workers_start_s: float = 0
    stopped_s: float = 0
    """For how long the brokers are off after the phase."""
    features: Sequence[str] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    patches: Mapping[str, object] = field(default_factory=dict)
    """By their full names, the tiny limits and the delays that it needs. They also apply without the bug."""

    def run(self, seed: int = 0) -> Outcome:
        """The seed decides latencies and other details, on which the verdict must not depend."""
        numbers = count()
        application = [
            step._replace(calls=tuple(replace(call, number=next(numbers)) for call in step.calls))
            for step in self.application
        ]
        steps = application, list(self.operator), list(self.faults), []
        phase = Phase(*steps, self.workers_start_s, self.stopped_s, stop="restart")
        settings = replace(
            _SETTINGS,
            auto_prefetch="auto" in self.features,
            has_slow_storage="slow storage" in self.features,
            **self.settings,
        )
        return run_program(seed, Program(list(self.features), settings, [phase]), ChosenLimits(self.patches))


@dataclass
class ChosenLimits:
    """Takes the place of `TinyLimits`."""

    values: Mapping[str, object]
    has_short_read_ahead = False
    prefetched_max = JOBS_PREFETCHED_MAX

    @contextmanager
    def in_force(self) -> Iterator[None]:
        with ExitStack() as patches:
            for name, value in self.values.items():
                patches.enter_context(patch(name, value))
            yield
