"""Whether the broker accepts requests, and if not, why: the answer to `GET /readyz`.

A broker that has not opened its storage has no `Health`. In a cluster, server/fallback.py answers for it.
"""

from msgspec import Struct

from logmq.storage.engine import LogStore, Membership
from logmq.storage.life import Life, Phase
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

    def __init__(self, store: LogStore, membership: Membership, life: Life) -> None:
        self._store = store
        self._membership = membership
        self._life = life

    def drain(self) -> None:
        """Note that the broker is stopping, unless it was evicted and will rejoin."""
        if not self._life.will_rejoin:
            self._life.enter(Phase.LEAVING)

    def check(self) -> Readiness:
        """The current state."""
        phase = self._life.phase
        if self._life.will_rejoin:
            return Readiness(phase.status, "the broker has lost its membership, and rejoins the cluster when it can")
        failure = self._store.failure
        if failure is not None:
            return Readiness(Status.FAILED, str(failure))
        if phase is Phase.LEAVING:
            return Readiness(phase.status, "the broker is stopping; connect again when it is back")
        if (outage := self._membership.outage) is not None:
            return Readiness(Status.UNAVAILABLE, outage)
        return Readiness(phase.status, "the broker is accepting requests")
