"""The keys of limits that jobs have paused, with `Snooze(whole_key=True)`.

A pause is stored in the queue of the job that has asked for it, and holds in all queues of the group. key_rates.py
holds the jobs of a paused key back, and calls `forget` once the pause is over. That removal is not stored, since a
pause that is loaded after its end has no effect.
"""

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.records.job_keys import shown_key
from logmq.runtime.clock import Clock
from logmq.values.dates import utc_text


class _End(NamedTuple):
    """When a pause is over."""

    time_ms: int
    """The date, which is stored and shown."""
    monotonic_s: float
    """The time that counts, so that setting the date changes no pause."""


class KeyPauses:
    """The paused keys of one group. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.ends: dict[int, _End] = {}
        """By the hash of each key, the end of its longest pause."""
        self._clock = clock
        self._stored: dict[int, dict[int, int]] = {}
        """By the number of each queue that has stored pauses, the `key_pauses` of its state."""

    def add(self, state: QueueState, key: int) -> None:
        """Put the pause of a key into force that a queue's state has, unless the key has a longer pause."""
        self._stored[state.number] = state.key_pauses
        end_ms = state.key_pauses[key]
        if key not in self.ends or end_ms > self.ends[key].time_ms:
            left_s = (end_ms - self._clock.now_ms()) / 1000
            self.ends[key] = _End(end_ms, self._clock.monotonic() + left_s)

    def drop_store(self, state: QueueState) -> None:
        """Let go of the state of a queue that is being deleted. Its pauses stay in force."""
        self._stored.pop(state.number, None)

    def forget(self, key: int) -> None:
        """Remove a key's pause, also from the states of the queues."""
        if self.ends.pop(key, None) is not None:
            for pauses in self._stored.values():
                pauses.pop(key, None)

    def end_s(self, key: int) -> float:
        """The monotonic time at which a key's pause is over; in the past if the key has none."""
        end = self.ends.get(key)
        return -inf if end is None else end.monotonic_s

    def end_ms(self, key: int) -> int | None:
        """The date until which a key is paused; None if it is not paused now."""
        if self.end_s(key) <= self._clock.monotonic():
            return None
        return self.ends[key].time_ms

    def paused_jobs(self, jobs: PartitionState, offsets: Iterable[int]) -> dict[int, int]:
        """By offset, the keys of those of a partition's jobs whose keys are paused now."""
        paused = {}
        for offset in offsets:
            key = jobs.limit_keys.key_of(offset)
            if key is not None and self.end_ms(key) is not None:
                paused[offset] = key
        return paused

    def describe(self, jobs: PartitionState, offset: int) -> str:
        """Say for the tools until when the key of a job is paused; empty if it is not."""
        key = self.paused_jobs(jobs, [offset]).get(offset)
        if key is None:
            return ""
        return f"a job has paused its key {shown_key(key)} until {utc_text(self.ends[key].time_ms)}"
