"""Reports a broker that has no processor time to spare, with the groups that keep it busy.

A broker runs Python on one core at a time. The time in which it waits for a core counts too, so that a container with
half a core can also be saturated.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from pathlib import Path
from time import process_time
from typing import NamedTuple

from logmq.broker.broker import BrokerCore
from logmq.diagnostics.problems import ProblemKind

_INTERVAL_S = 10.0
_SAMPLE_COUNT = 7
"""These span a minute."""
_BUSY_SHARE_MAX = 0.85
_GROUPS_NAMED_MAX = 10


class _Sample(NamedTuple):
    at_s: float
    busy_s: float


def busy_time_s() -> float:
    """The processor time of this process so far, and on Linux the time for which this thread has waited for more."""
    try:
        waited_ns = int(Path("/proc/thread-self/schedstat").read_bytes().split()[1])
    except OSError, IndexError:
        waited_ns = 0
    return process_time() + waited_ns / 1e9


class Saturation:
    """Watches a broker that has its process to itself. Not thread-safe."""

    def __init__(self, broker: BrokerCore) -> None:
        self._broker = broker
        self._samples: deque[_Sample] = deque(maxlen=_SAMPLE_COUNT)
        self._taken_counts: Counter[str] | None = None
        """By group, at the last check. They are only collected while the broker is busy."""

    async def watch(self, now_s: Callable[[], float]) -> None:
        """Check regularly, until cancelled."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            self.check(now_s(), busy_time_s())

    def check(self, now_s: float, busy_s: float) -> None:
        """Report or clear the problem, given a reading of `busy_time_s`."""
        problems = self._broker.metrics.storage.problems
        self._samples.append(_Sample(now_s, busy_s))
        first = self._samples[0]
        if busy_s - first.busy_s <= _BUSY_SHARE_MAX * (now_s - first.at_s):
            self._taken_counts = None
            problems.clear(ProblemKind.SATURATED)
            return

        groups = self._groups()
        if len(self._samples) == _SAMPLE_COUNT:
            message = (
                f"its processor was more than {_BUSY_SHARE_MAX:.0%} busy in the last minute; more brokers can share the"
                f" load of partitions and of several groups, but not that of one group. Its groups: {groups}"
            )
            problems.report(ProblemKind.SATURATED, message)

    def _groups(self) -> str:
        """The groups that this broker coordinates, beginning with the most jobs since the last check."""
        broker = self._broker
        counts = broker.queues.taken_counts_here() if len(broker.queue_registry) else Counter()
        recent = Counter() if self._taken_counts is None else counts - self._taken_counts
        self._taken_counts = counts

        duration_s = self._samples[-1].at_s - self._samples[-2].at_s
        names = [f"{group} ({count / duration_s:,.0f} jobs a second)" for group, count in recent.most_common()]
        names += sorted(counts.keys() - recent.keys())
        names += sorted([name for name in broker.groups.names() if not broker.queue_registry.of_group(name)])
        if (surplus := len(names) - _GROUPS_NAMED_MAX) > 0:
            names[_GROUPS_NAMED_MAX:] = [f"and {surplus:,} more"]
        return ", ".join(names) or "none"
