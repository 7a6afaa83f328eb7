"""Whether the broker accepts requests, and if not, why: the answer to `GET /readyz`.

During recovery the port accepts connections but nothing answers yet, so that a probe times out, which says the same.
"""

from __future__ import annotations

from msgspec import Struct

from logmq.storage.engine import LogStore, Membership
from logmq.wire.status import Status


class Readiness(Struct, frozen=True):
    """A status and its reason."""

    status: Status
    reason: str

    @property
    def ready(self) -> bool:
        """Whether the broker accepts requests."""
        return self.status is Status.READY


class Health:
    """The state of a broker."""

    def __init__(self, store: LogStore, membership: Membership) -> None:
        self._store = store
        self._membership = membership
        self._draining = False

    def drain(self) -> None:
        """Note that the broker is stopping."""
        self._draining = True

    def check(self) -> Readiness:
        """The current state."""
        failure = self._store.failure
        if failure is not None:
            return Readiness(Status.FAILED, str(failure))
        if self._draining:
            return Readiness(Status.DRAINING, "the broker is stopping; connect again when it is back")
        if (outage := self._membership.outage) is not None:
            return Readiness(Status.UNAVAILABLE, outage)
        return Readiness(Status.READY, "the broker is accepting requests")
