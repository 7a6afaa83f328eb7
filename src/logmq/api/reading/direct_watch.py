"""The first moments of a blocking wait for a job or a key, on the caller's own thread (kafka/direct_link.py).

A wait that takes longer, and whatever follows a failure, is left to the event loop (key_watches.py).
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from logmq.api.kafka.direct_link import DirectLink
from logmq.api.reading.direct import KEY_DECODER, DirectReader, message_of, record_from
from logmq.api.record import Record
from logmq.wire.jobs import JobId, JobReport
from logmq.wire.key_messages import LOOK_UP_KEY, WATCH_KEYS, KeyRequest, NewJobWatch, WatchRequest, WatchResponse

_WATCH_DECODER = msgspec.msgpack.Decoder(WatchResponse)
_WATCH_ID = 0
_WAIT_MS = 25
"""A slower job would gain little, and other threads cannot use the link meanwhile."""
_FALL_BACK_AFTER_S = 0.5
"""How long the caller waits for each response. The broker holds requests back for a user who has exceeded a quota."""
_SKIPPED_AFTER_MISS = 16
"""Waits that are left to the event loop after one that was in vain, since the next jobs are probably slow too."""


class DirectWatch(DirectReader):
    """Watches one job or key at a time on the caller's thread. Thread-safe."""

    _waits_to_skip = 0

    def wait(self, group: str, topic: str, job: JobId, wait_s: float | None) -> JobReport | None:
        """Wait a moment on the caller's thread for a job to end, and return its report.

        Returns None if the caller has to wait through the event loop instead. `wait_s` is the caller's own timeout.
        """
        return self._wait_briefly(partial(self._watch, NewJobWatch(_WATCH_ID, group, topic, *job)), wait_s)

    def wait_for_value(self, topic: str, key: bytes, wait_s: float | None, next_keys: list[bytes]) -> list[Record[Any]]:
        """The message of a key in a compacted topic, followed by those that the broker has added for `next_keys`.

        The list is empty unless the key has a value, or gets one within a moment.
        """
        if next_keys and self._waits_to_skip > 0 and _has_time(wait_s):  # after one slow task, many may be finished
            self._waits_to_skip -= 1
            return self._attempt(partial(self._look_up, KeyRequest(topic, key, 0, next_keys))) or []
        return self._wait_briefly(partial(self._look_up, KeyRequest(topic, key, _WAIT_MS, next_keys)), wait_s) or []

    def _wait_briefly[T](self, wait: Callable[[DirectLink], T | None], wait_s: float | None) -> T | None:
        """Run `wait` on this thread.

        Returns None if the caller's timeout is too short, or direct waits are being skipped.
        """
        if not _has_time(wait_s):
            return None
        if self._waits_to_skip > 0:
            self._waits_to_skip -= 1
            return None
        return self._attempt(wait)

    def _watch(self, watch: NewJobWatch, link: DirectLink) -> JobReport | None:
        """Wait a moment for a job's report, and leave no watch open."""
        ask = partial(self._ask, WATCH_KEYS, decoder=_WATCH_DECODER, link=link, limit_s=_FALL_BACK_AFTER_S)
        try:
            response = ask(WatchRequest([], [], _WAIT_MS, [watch]))
            if not response.ended_jobs:
                self._waits_to_skip = _SKIPPED_AFTER_MISS
                response = ask(WatchRequest([], [watch.id], 0))
        except BaseException:
            link.end("a wait on it was interrupted")  # or the next wait could get the report of this job
            raise
        return response.ended_jobs[0].job if response.ended_jobs else None

    def _look_up(self, request: KeyRequest, link: DirectLink) -> list[Record[Any]]:
        """Ask the broker for a key's message. After a wait in vain, the next direct waits are skipped."""
        response = self._ask(LOOK_UP_KEY, request, KEY_DECODER, link, _FALL_BACK_AFTER_S)
        if (message := message_of(request.topic, response.partition, response.record)) is None:
            if request.wait_ms:
                self._waits_to_skip = _SKIPPED_AFTER_MISS
            return []
        return [message, *[record_from(request.topic, *found) for found in response.next_records]]


def _has_time(wait_s: float | None) -> bool:
    """Whether a caller with this timeout is still in time after two late responses."""
    return wait_s is None or wait_s >= 2 * _FALL_BACK_AFTER_S
