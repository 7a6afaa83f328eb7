"""Who did what: a line for each change, each login and each refusal, through the logger `logmq.audit`.

    topic.create   outcome=done principal=User:alice address=10.0.0.7 protocol=kafka target=orders
    login          outcome=refused principal=User:bob address=10.0.0.9 protocol=http reason="wrong name or password"

Changes are limited by their cost, since each is stored. Refusals cost nothing, so a flood of them is summarised: beyond
a certain rate they are counted, and an occasional line reports how many there were. Passwords and tokens never appear.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, Protocol

from msgspec import Struct

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import AuditMetrics
from logmq.limits import AUDIT_REFUSALS_A_SECOND, AUDIT_REFUSALS_AT_ONCE, AUDIT_SUMMARY_INTERVAL_S
from logmq.runtime.clock import Clock
from logmq.security.tokens import without_tokens
from logmq.wire.principals import Principal

_log = logger("logmq.audit")
_SHOWN_SIZE_MAX = 256
"""Characters of a name or reason, since clients can make them up."""


class Actor(Protocol):
    """The party responsible: a `Session`."""

    @property
    def principal(self) -> Principal:
        """Its name."""
        ...

    @property
    def client_address(self) -> str:
        """Where it connected from."""
        ...

    @property
    def protocol(self) -> str:
        """The protocol it uses."""
        ...


class ActorBefore(Struct, frozen=True):
    """An actor as it was before a change: deleting a user ends its sessions, and they no longer have a principal."""

    principal: Principal
    client_address: str
    protocol: str


class Audit:
    """Writes the lines. Never waits and never raises."""

    def __init__(
        self, metrics: AuditMetrics, clock: Clock, call_later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        """`call_later` calls a function after a delay in seconds, like the event loop's."""
        self.metrics = metrics
        self._clock = clock
        self._call_later = call_later
        self._credit = float(AUDIT_REFUSALS_AT_ONCE)
        self._seen_at = clock.monotonic()
        self._unwritten: Counter[str] = Counter()
        """Refusals not logged individually, by action."""

    def done(self, actor: Actor, action: str, target: str | None = None) -> None:
        """Log a change or a login. `action` is a word such as `topic.create`."""
        self.metrics.done += 1
        _log.info(action, extra=_facts(actor, "done", target))

    def refused(
        self,
        actor: Actor,
        action: str,
        reason: str,
        target: str | None = None,
        claimed: str | None = None,
        count: int = 1,
    ) -> None:
        """Log a refusal, or `count` equal ones of one request in one line.

        `claimed` is the name given in a failed login; a token given in its place is masked.
        """
        self.metrics.refused += count
        if not self._may_write():
            self._count(action, count)
            return
        facts = _facts(actor, "refused", target)
        if count > 1:
            facts["count"] = count
        if claimed is not None:
            facts["principal"] = _shown(str(Principal(without_tokens(claimed))))
        _log.warning(action, extra={**facts, "reason": _shown(reason)})

    def _may_write(self) -> bool:
        now = self._clock.monotonic()
        gained = (now - self._seen_at) * AUDIT_REFUSALS_A_SECOND
        self._credit, self._seen_at = min(AUDIT_REFUSALS_AT_ONCE, self._credit + gained), now
        if self._credit < 1:
            return False
        self._credit -= 1
        return True

    def _count(self, action: str, count: int) -> None:
        self.metrics.summarised += count
        if not self._unwritten:
            self._call_later(AUDIT_SUMMARY_INTERVAL_S, self.summarise)
        self._unwritten[action] += count

    def summarise(self) -> None:
        """Log how many refusals were not logged individually, if there were any."""
        for action, count in self._unwritten.items():
            _log.warning(action, extra={"outcome": "refused", "count": count})
        self._unwritten.clear()


def _facts(actor: Actor, outcome: str, target: str | None) -> dict[str, Any]:
    facts = {
        "outcome": outcome,
        "principal": _shown(str(actor.principal)),
        "address": actor.client_address,
        "protocol": actor.protocol,
    }
    return facts if target is None else {**facts, "target": _shown(target)}


def _shown(text: str) -> str:
    """Any text as one printable line, since log files are read by programs and on terminals."""
    short = text if len(text) <= _SHOWN_SIZE_MAX else f"{text[: _SHOWN_SIZE_MAX - 3]}..."
    return "".join([letter if letter.isprintable() else "?" for letter in short])
