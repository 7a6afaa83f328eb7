"""How many jobs a worker with `prefetch="auto"` will start within a few round trips. It reads no clock.

That time is the *prefetch window*. A kind of job is *quick* if its recent runs have ended within it, on average.
"""

from collections import deque
from math import exp, inf

from logmq.limits import JOB_PREFETCHED_WAIT_MAX_MS, JOBS_PREFETCHED_MAX, KIB, QUICK_KINDS_MAX

_ROUND_TRIPS = 3
"""An outcome may wait one for its request, and the job in its place takes another. The third is a margin."""
_WINDOW_MIN_S = 0.025
"""A busy machine pauses a process for about this long."""
_WINDOW_MAX_S = JOB_PREFETCHED_WAIT_MAX_MS / 2000
_SAMPLE_COUNT = 5
"""The shortest of so many round trips counts, so that a stall makes no job look quick."""
_WEIGHT = 1 / 8
"""The weight of a new duration in an average."""
_DURATION_MIN_S = 1e-6
_GROWTH = 4
"""Slots may share a processor, so durations alone promise too much. The pace is trusted to rise only by this factor."""
_SIZE_MIN = 128 * KIB
_SIZE_PERIOD_S = _WINDOW_MAX_S
"""Bytes are counted for longer than jobs, so that one large message does not make a slow link look fast."""


class Pace:
    """The measurements of one worker. Not thread-safe."""

    def __init__(self) -> None:
        self.window_s = _WINDOW_MIN_S
        self._round_trips_s: deque[float] = deque(maxlen=_SAMPLE_COUNT)
        self._durations_s: dict[tuple[str, str], float] = {}
        """How long jobs take, by group and kind. The kind that has run last comes last."""
        self._quick_duration_s = inf
        self._recent_count = 0.0
        """About how many quick jobs have ended in the window before `_counted_s`."""
        self._counted_s = -inf
        self._recent_size = 0.0
        self._sized_s = -inf
        """When the count of recently received bytes was last updated."""

    @property
    def wait_max_s(self) -> float:
        """For how long a prefetched job may wait."""
        return 2 * self.window_s

    def note_round_trip(self, duration_s: float) -> None:
        """Note how long the broker has taken to confirm an outcome."""
        self._round_trips_s.append(duration_s)
        self.window_s = min(max(_WINDOW_MIN_S, _ROUND_TRIPS * min(self._round_trips_s)), _WINDOW_MAX_S)

    def note_run(self, group: str, kind: str, duration_s: float, now_s: float, *, has_succeeded: bool) -> None:
        """Note the end of a job. A failure can only show that its kind is slow."""
        if not has_succeeded and duration_s <= self.window_s:
            return
        durations_s = self._durations_s
        durations_s[group, kind] = _average(durations_s.pop((group, kind), inf), duration_s)
        if len(durations_s) > QUICK_KINDS_MAX:
            del durations_s[next(iter(durations_s))]

        if duration_s <= self.window_s:
            self._quick_duration_s = _average(self._quick_duration_s, duration_s + _DURATION_MIN_S)
            self._recent_count = self._recent_count_at(now_s) + 1
            self._counted_s = now_s

    def _recent_count_at(self, now_s: float) -> float:
        return self._recent_count * exp((self._counted_s - now_s) / self.window_s)

    def size_max(self, received_size: int, now_s: float) -> int:
        """How many bytes to ask for, after so many since the last call. More could clog the link for urgent jobs."""
        self._recent_size = self._recent_size * exp((self._sized_s - now_s) / _SIZE_PERIOD_S) + received_size
        self._sized_s = now_s
        return max(_SIZE_MIN, round(_GROWTH * self.window_s * self._recent_size / _SIZE_PERIOD_S))

    def is_quick(self, group: str, kind: str) -> bool:
        """Whether jobs of this kind are short enough to prefetch; False if none has run yet."""
        return self._durations_s.get((group, kind), inf) <= self.window_s

    def quick_kinds(self, group: str) -> frozenset[str]:
        """The kinds of job in a group whose recent runs were quick."""
        return frozenset([kind for own, kind in self._durations_s if own == group and self.is_quick(group, kind)])

    @property
    def depth(self) -> int:
        """How many quick jobs one slot runs within the window."""
        return min(int(self.window_s / self._quick_duration_s), JOBS_PREFETCHED_MAX)

    def window(self, slot_count: int, now_s: float) -> int:
        """How many jobs may wait for so many slots."""
        return min(slot_count * self.depth, round(_GROWTH * self._recent_count_at(now_s)), JOBS_PREFETCHED_MAX)


def _average(so_far: float, latest: float) -> float:
    return latest if so_far == inf else so_far + _WEIGHT * (latest - so_far)
