"""The life of a broker's process, from which its health, its readiness and its answer to clients follow.

    standing by <--> joining ---> serving
                      |   ^          |
                      v   |          v
                     waiting <--- evicted

Every phase can end in *leaving*. A single broker only joins, serves, and leaves or fails. This module does no I/O.
"""

import warnings
from collections.abc import Callable
from enum import Enum, auto

from logmq.wire.status import Status


class Phase(Enum):
    """What the process is doing."""

    JOINING = auto()
    """The broker opens its storage. Clients wait."""
    STANDING_BY = auto()
    """The members of its cluster have not reached it. It joins when they do, or when they are gone."""
    SERVING = auto()
    EVICTED = auto()
    """The broker has lost its membership, and discards all that it had in memory."""
    WAITING = auto()
    """The broker is not a member, and cannot use the cluster's services."""
    LEAVING = auto()
    """The broker was asked to stop."""
    FAILED = auto()
    """The broker's disk has failed."""

    @property
    def status(self) -> Status:
        """What the probes report."""
        return _STATUS[self]


_NEXT: dict[Phase, set[Phase]] = {
    Phase.JOINING: {Phase.STANDING_BY, Phase.SERVING, Phase.EVICTED, Phase.WAITING, Phase.LEAVING, Phase.FAILED},
    Phase.STANDING_BY: {Phase.JOINING, Phase.EVICTED, Phase.WAITING, Phase.LEAVING},
    Phase.SERVING: {Phase.EVICTED, Phase.LEAVING, Phase.FAILED},
    Phase.EVICTED: {Phase.WAITING, Phase.LEAVING},
    Phase.WAITING: {Phase.JOINING, Phase.LEAVING},
    Phase.LEAVING: {Phase.FAILED},
    Phase.FAILED: set(),
}
_TOO_LATE: dict[Phase, set[Phase]] = {
    Phase.EVICTED: {Phase.JOINING, Phase.STANDING_BY, Phase.SERVING},  # a start goes on until it notices
    Phase.WAITING: {Phase.EVICTED},  # the services of an attempt that has already failed
    Phase.LEAVING: {Phase.JOINING, Phase.STANDING_BY, Phase.SERVING, Phase.EVICTED, Phase.WAITING},
    Phase.FAILED: {Phase.SERVING, Phase.LEAVING},
}
"""The events that each phase ignores, because it has overtaken them."""
_STATUS = {
    Phase.JOINING: Status.UNAVAILABLE,
    Phase.STANDING_BY: Status.STANDING_BY,
    Phase.SERVING: Status.READY,
    Phase.EVICTED: Status.UNAVAILABLE,
    Phase.WAITING: Status.UNAVAILABLE,
    Phase.LEAVING: Status.DRAINING,
    Phase.FAILED: Status.FAILED,
}


class Life:
    """The current phase. It outlasts memberships and their event loops."""

    def __init__(self, phase: Phase = Phase.JOINING) -> None:
        self.phase = phase
        self.has_reached_services = False
        """Until then it is not healthy, so that no deployment stops a working broker in its favour."""
        self.has_met_cluster = False
        """Whether its settings have worked once. From then on, a service that refuses them is waited for."""
        self.was_standby = False
        """Whether it has stood by, and not served since."""
        self.on_change: Callable[[], None] = lambda: None

    @property
    def will_rejoin(self) -> bool:
        """Whether the process is between two attempts to join."""
        return self.phase in {Phase.EVICTED, Phase.WAITING}

    def enter(self, phase: Phase) -> None:
        """Move on, unless the event is repeated or late. Any other is a bug, whose warning fails the tests."""
        if phase in _NEXT[self.phase]:
            self.phase = phase
            self.has_met_cluster |= phase in {Phase.STANDING_BY, Phase.EVICTED}
            if phase in {Phase.STANDING_BY, Phase.SERVING}:
                self.was_standby = phase is Phase.STANDING_BY
            self.on_change()
        elif phase is not self.phase and phase not in _TOO_LATE.get(self.phase, ()):
            warnings.warn(f"a broker cannot go from {self.phase.name} to {phase.name}", RuntimeWarning, stacklevel=2)
