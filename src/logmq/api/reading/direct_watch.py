"""The first moments of a blocking wait for a job, on the caller's own thread (kafka/direct_link.py).

A job that takes longer, and whatever follows a failure, is left to the event loop (key_watches.py).
"""

from __future__ import annotations

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.retry import full_attempt_s
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.wire.jobs import JobId, JobReport
from logmq.wire.key_messages import WATCH_KEYS, NewJobWatch, WatchRequest, WatchResponse

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(WatchResponse)
_WATCH_ID = 0
_WAIT_MS = 25
"""A slower job would gain little, and other threads cannot use the link meanwhile."""
_PATIENCE_S = 0.5
"""How long the caller waits for each response. The broker holds requests back for a user who has exceeded a quota."""
_SKIPPED_AFTER_MISS = 16
"""Waits that are left to the event loop after one that was in vain, since the next jobs are probably slow too."""


class DirectWatch:
    """Watches one job at a time, at any broker to which the client is connected. Thread-safe."""

    def __init__(self, cluster: ClusterClient, links: DirectLinks) -> None:
        self._cluster = cluster
        self._links = links
        self._timeout_s = full_attempt_s(cluster.timeout_s)
        self._too_old: KafkaLink | None = None
        """The connection to a broker that does not know the request."""
        self._waits_to_skip = 0

    def wait(self, group: str, topic: str, job: JobId, wait_s: float | None) -> JobReport | None:
        """The report of a job that ends within a moment; None if the caller has to wait in the usual way."""
        if wait_s is not None and wait_s < 2 * _PATIENCE_S:  # two late responses must not make the caller late
            return None
        if self._waits_to_skip > 0:
            self._waits_to_skip -= 1
            return None

        twin = self._cluster.links.any_open()
        if twin is self._too_old or (link := self._links.acquire(twin)) is None:
            return None
        try:
            return self._watch(link, NewJobWatch(_WATCH_ID, group, topic, *job))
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

    def _watch(self, link: DirectLink, watch: NewJobWatch) -> JobReport | None:
        """Leaves no watch open."""
        response = self._ask(link, WatchRequest([], [], _WAIT_MS, [watch]))
        if not response.ended_jobs:
            self._waits_to_skip = _SKIPPED_AFTER_MISS
            response = self._ask(link, WatchRequest([], [watch.id], 0))
        return response.ended_jobs[0].job if response.ended_jobs else None

    def _ask(self, link: DirectLink, request: WatchRequest) -> WatchResponse:
        body = _ENCODER.encode(request)
        return _DECODER.decode(link.exchange(WATCH_KEYS, 0, body, self._timeout_s, patience_s=_PATIENCE_S))
