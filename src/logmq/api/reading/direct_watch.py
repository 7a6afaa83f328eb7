"""The first moments of a blocking wait for a job or a key, on the caller's own thread (kafka/direct_link.py).

A wait that takes longer, and whatever follows a failure, is left to the event loop (key_watches.py).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.retry import full_attempt_s
from logmq.api.reading.direct import message_of
from logmq.api.record import Record
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.wire.jobs import JobId, JobReport
from logmq.wire.key_messages import (
    LOOK_UP_KEY,
    WATCH_KEYS,
    KeyRequest,
    KeyResponse,
    NewJobWatch,
    WatchRequest,
    WatchResponse,
)

T = TypeVar("T")

_ENCODER = msgspec.msgpack.Encoder()
_WATCH_DECODER = msgspec.msgpack.Decoder(WatchResponse)
_KEY_DECODER = msgspec.msgpack.Decoder(KeyResponse)
_WATCH_ID = 0
_WAIT_MS = 25
"""A slower job would gain little, and other threads cannot use the link meanwhile."""
_FALL_BACK_AFTER_S = 0.5
"""How long the caller waits for each response. The broker holds requests back for a user who has exceeded a quota."""
_SKIPPED_AFTER_MISS = 16
"""Waits that are left to the event loop after one that was in vain, since the next jobs are probably slow too."""


class DirectWatch:
    """Watches one job or key at a time, at any broker to which the client is connected. Thread-safe."""

    def __init__(self, cluster: ClusterClient, links: DirectLinks) -> None:
        self._cluster = cluster
        self._links = links
        self._timeout_s = full_attempt_s(cluster.timeout_s)
        self._too_old: KafkaLink | None = None
        """The connection to a broker that does not know the request."""
        self._waits_to_skip = 0

    def wait(self, group: str, topic: str, job: JobId, wait_s: float | None) -> JobReport | None:
        """The report of a job that ends within a moment; None if the caller has to wait in the usual way."""
        return self._attempt(partial(self._watch, NewJobWatch(_WATCH_ID, group, topic, *job)), wait_s)

    def wait_for_value(self, topic: str, key: bytes, wait_s: float | None) -> Record[Any] | None:
        """Likewise, the message of a key in a compacted topic that has a value, or gets one within a moment."""
        return self._attempt(partial(self._look_up, KeyRequest(topic, key, _WAIT_MS)), wait_s)

    def _attempt(self, wait: Callable[[DirectLink], T | None], wait_s: float | None) -> T | None:
        if wait_s is not None and wait_s < 2 * _FALL_BACK_AFTER_S:  # two late responses must not make the caller late
            return None
        if self._waits_to_skip > 0:
            self._waits_to_skip -= 1
            return None

        twin = self._cluster.links.any_open()
        if twin is self._too_old or (link := self._links.acquire(twin)) is None:
            return None
        try:
            return wait(link)
        except (CannotConnect, ConnectionLost):
            self._links.rest()
        except msgspec.DecodeError:
            self._too_old = twin
        except BaseException:
            link.end("a wait on it was interrupted")  # or the next wait could get the report of this job
            raise
        finally:
            self._links.release()
        return None

    def _watch(self, watch: NewJobWatch, link: DirectLink) -> JobReport | None:
        """Leaves no watch open."""
        response = self._ask(link, WATCH_KEYS, WatchRequest([], [], _WAIT_MS, [watch]), _WATCH_DECODER)
        if not response.ended_jobs:
            self._waits_to_skip = _SKIPPED_AFTER_MISS
            response = self._ask(link, WATCH_KEYS, WatchRequest([], [watch.id], 0), _WATCH_DECODER)
        return response.ended_jobs[0].job if response.ended_jobs else None

    def _look_up(self, request: KeyRequest, link: DirectLink) -> Record[Any] | None:
        response = self._ask(link, LOOK_UP_KEY, request, _KEY_DECODER)
        if (message := message_of(request.topic, response.partition, response.record)) is None:
            self._waits_to_skip = _SKIPPED_AFTER_MISS
        return message

    def _ask(self, link: DirectLink, api: int, request: object, decoder: msgspec.msgpack.Decoder[T]) -> T:
        body = _ENCODER.encode(request)
        return decoder.decode(link.exchange(api, 0, body, self._timeout_s, fall_back_after_s=_FALL_BACK_AFTER_S))
