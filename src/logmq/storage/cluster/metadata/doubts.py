"""After a recovery whose metadata may be outdated, nothing is deleted automatically until the operator confirms it.

An outdated `retention.ms` or `cleanup.policy` would destroy records within seconds of the start.

    entries/recovery/doubts    JSON: the reasons, in words. As an entry, it is also in the catalog and in backups
    holds/recovery             suspends garbage collection. Every recovery writes it
                               empty. After a failover that is merely in doubt, it then gets the time in milliseconds
    resumed                    empty. It replaces a hold whose time is `cluster_resume_retention_ms` ago

Only a recovery raises doubts where there were none, so they never appear while a broker runs.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import ENTRIES, HOLDS
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.services.services import KVStore, ServiceTimeout, StoredValue

_log = logger("logmq.storage.cluster.confirmation")

_KIND, _NAME = "recovery", "doubts"
DOUBTS = f"{ENTRIES}{_KIND}/{_NAME}"
RECOVERY_HOLD = f"{HOLDS}recovery"
_RESUMED = "resumed"
WAITING = (
    "retention, compaction and garbage collection wait until you confirm the recovery: check the topics' settings, the"
    " users and the access rules, then run logmq cluster confirm"
)
_NO_LONGER_WAITING = (
    "retention has resumed by itself, but the recovery is still unconfirmed: check the topics' settings, the users and"
    " the access rules, then run logmq cluster confirm"
)
_DOUBTS_MAX = 10


class Doubts(NamedTuple):
    """A recovery that awaits confirmation."""

    reasons: list[str]
    hold: StoredValue | None
    suspend_deletion: bool

    @property
    def advice(self) -> str:
        """What waits, and what to do."""
        return WAITING if self.suspend_deletion else _NO_LONGER_WAITING

    @property
    def message(self) -> str:
        """The advice with the reasons."""
        return f"{self.advice} ({'; '.join(self.reasons)})"

    @property
    def need_operator(self) -> bool:
        """Whether only a confirmation lets deletion resume."""
        return self.suspend_deletion and (self.hold is None or not self.hold.value)


def doubts_in(values: Mapping[str, str]) -> list[str]:
    """The doubts in a cluster's metadata; none if no recovery awaits confirmation."""
    return list(json.loads(values.get(DOUBTS, "[]")))


def with_doubts(values: Mapping[str, str], doubts: Sequence[str]) -> dict[str, str]:
    """The metadata with these doubts, after those of earlier recoveries that were never confirmed."""
    merged = list(dict.fromkeys([*doubts_in(values), *doubts]))[-_DOUBTS_MAX:]
    return {**values, DOUBTS: json.dumps(merged)} if merged else dict(values)


async def read_doubts(kv: KVStore) -> Doubts | None:
    """The doubts of a recovery that awaits confirmation, if there is one. Raises: ServiceTimeout."""
    stored = await kv.get(DOUBTS)
    if stored is None:
        return None
    hold = await kv.get(RECOVERY_HOLD)
    has_resumed = hold is None and await kv.get(_RESUMED) is not None
    return Doubts(json.loads(stored.value), hold, suspend_deletion=not has_resumed)


def timed_hold(now_ms: int) -> dict[str, bytes]:
    """The change with which a recovery allows deletion to resume by itself."""
    return {RECOVERY_HOLD: b"%d" % now_ms}


async def add_proof(kv: KVStore, meta: ClusterMeta, loss: str) -> None:
    """A loss that was in doubt is proven, so deletion waits for the operator. Raises: ServiceTimeout, Unavailable."""

    def add(text: str | None) -> str | None:
        return None if text is None else with_doubts({DOUBTS: text}, [loss])[DOUBTS]

    doubts = await read_doubts(kv)
    if doubts is not None and not doubts.need_operator:
        await meta.revise_entry(_KIND, _NAME, add)
        while (stored := await kv.get(DOUBTS)) is not None:  # unless the operator has just confirmed
            if await kv.commit({DOUBTS: stored.revision}, {RECOVERY_HOLD: b""}) is not None:
                return


async def confirm(kv: KVStore, meta: ClusterMeta) -> list[str]:
    """Let brokers delete again; returns the doubts that there were. Raises: ServiceTimeout, Unavailable."""
    doubts = await read_doubts(kv)
    await kv.commit({}, {}, [RECOVERY_HOLD, _RESUMED])  # first, so that the problem is reported until all are gone
    if doubts is None:
        return []
    await meta.change_entries(_KIND, {_NAME: None})
    return doubts.reasons


class Confirmation:
    """Tells one broker whether it may delete."""

    def __init__(self, kv: KVStore, problems: Problems, clock: Clock, resume_after_ms: int | None) -> None:
        self.is_awaited = True
        """Whether deletion may be suspended: True until the KV store has shown that it is not."""
        self._kv = kv
        self._problems = problems
        self._clock = clock
        self._resume_after_ms = resume_after_ms
        self._is_confirmed = False
        self._reported = ""

    async def refresh(self) -> None:
        """Read the doubts, unless it is known that there are none."""
        if self._is_confirmed:
            return
        with suppress(ServiceTimeout):
            doubts = await read_doubts(self._kv)
            self._see(doubts)
            if doubts is not None and doubts.hold is not None and self._has_ended(doubts.hold):
                await self._kv.commit({RECOVERY_HOLD: doubts.hold.revision}, {_RESUMED: b""}, [RECOVERY_HOLD])

    def _has_ended(self, hold: StoredValue) -> bool:
        if self._resume_after_ms is None or not hold.value:
            return False
        return self._clock.now_ms() >= int(hold.value) + self._resume_after_ms

    def _see(self, doubts: Doubts | None) -> None:
        kind = ProblemKind.UNCONFIRMED_RECOVERY
        self.is_awaited = doubts is not None and doubts.suspend_deletion
        if doubts is None:
            self._is_confirmed = True
            self._problems.clear(kind)
        elif doubts.message != self._reported:
            self._reported = doubts.message
            _log.warning(doubts.advice, extra={"reason": "; ".join(doubts.reasons)})
            self._problems.report(kind, doubts.message)
