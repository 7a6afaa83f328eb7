"""Writes objects, again and again until they are known to be there."""

import asyncio
from collections.abc import Callable

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.errors import LogMQError
from logmq.model import Octets
from logmq.runtime.clock import Clock
from logmq.runtime.pacing import Backoff
from logmq.storage.cluster.services.services import RETRY_MAX_S, RETRY_S, Objects, ServiceTimeout

_log = logger("logmq.storage.cluster.pipeline")

_STUCK_S = 5.0
"""A write that still fails after this long is reported, even if the store accepts others, such as smaller ones."""


class Uploads:
    """The writes of one leader."""

    def __init__(
        self, objects: Objects, clock: Clock, metrics: ClusterMetrics, failure: Callable[[], LogMQError | None]
    ) -> None:
        """`failure` returns an error once the broker has stopped leading, which ends the retries."""
        self.last_error: ServiceTimeout | None = None
        """Why the last attempt failed; None if it succeeded."""
        self.stuck: dict[str, ServiceTimeout] = {}
        """The objects whose writes have kept failing for `_STUCK_S`, each with its last error."""
        self._objects = objects
        self._clock = clock
        self._metrics = metrics
        self._failure = failure

    async def put(self, name: str, *parts: Octets) -> None:
        """Write the concatenated parts as one object, and retry until the object store confirms the write.

        If all parts are empty, nothing is written.

        Raises: NotLeader, Unavailable: the broker has stopped leading, so the object is no longer needed.
        """
        try:
            await self._put_until_stored(name, parts)
        finally:
            self.stuck.pop(name, None)

    async def _put_until_stored(self, name: str, parts: tuple[Octets, ...]) -> None:
        """Write an object, and retry with growing pauses after each timeout for as long as this broker leads."""
        stuck_at = self._clock.monotonic() + _STUCK_S
        backoff = Backoff(RETRY_S, RETRY_MAX_S)
        while any(parts):
            began = self._clock.monotonic()
            try:
                await self._objects.put(name, *parts)
                self._metrics.put_seconds.observe(self._clock.monotonic() - began)
                self.last_error = None
                self._metrics.put_bytes += sum([len(part) for part in parts])
                return
            except ServiceTimeout as error:
                if (failure := self._failure()) is not None:
                    raise failure from None
                self.last_error = error
                if began >= stuck_at:
                    self.stuck[name] = error
                self._metrics.put_retries += 1
                _log.warning("writing an object failed; retrying", extra={"object": name, "reason": str(error)})
                await asyncio.sleep(backoff.next_pause_s())
