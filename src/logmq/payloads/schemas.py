"""The interface of schemas, and a cache for them."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Any, NamedTuple, Protocol

from logmq.diagnostics.log_relay import logger
from logmq.limits import REGISTRY_FAILURE_KEPT_S, SCHEMAS_KEPT_MAX
from logmq.payloads.budget import DecodingBudget, UndecodablePayload
from logmq.runtime.background import shielded
from logmq.runtime.clock import Clock

_log = logger(__name__)

UNEXPECTED = "an internal error occurred; see the broker's log"
"""The reason for what no code foresaw: one record or schema must not spoil a whole page."""


class Schema(Protocol):
    """Decodes the values that were written with one schema."""

    encoding: str

    def type_of(self, data: bytes) -> str:
        """The name of the value's type; empty if it has none. Only for data that `decode` accepts."""
        ...

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The value in a form that JSON can hold. Raises: UndecodablePayload."""
        ...


class SchemaFailure(NamedTuple):
    """Why there is no schema, and when it was looked for."""

    reason: str
    time_s: float


class SchemaCache:
    """Caches recently used schemas, and failures for some seconds. Concurrent callers share one load."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._kept: dict[Hashable, asyncio.Future[Schema | SchemaFailure]] = {}

    async def get(self, key: Hashable, load: Callable[[], Awaitable[Schema]]) -> Schema | SchemaFailure:
        """Return the schema of this key, loading it if it is not cached."""
        kept = self._kept.pop(key, None)
        if kept is None or self._is_over(kept):
            kept = asyncio.ensure_future(self._load(load))
        self._kept[key] = kept
        if len(self._kept) > SCHEMAS_KEPT_MAX:
            del self._kept[next(iter(self._kept))]
        return await shielded(kept)

    def _is_over(self, kept: asyncio.Future[Schema | SchemaFailure]) -> bool:
        if not kept.done():
            return False
        found = kept.result()
        return isinstance(found, SchemaFailure) and self._clock.monotonic() - found.time_s >= REGISTRY_FAILURE_KEPT_S

    async def _load(self, load: Callable[[], Awaitable[Schema]]) -> Schema | SchemaFailure:
        try:
            return await load()
        except UndecodablePayload as error:
            return SchemaFailure(str(error), self._clock.monotonic())
        except Exception:
            _log.exception("a schema cannot be loaded")
            return SchemaFailure(UNEXPECTED, self._clock.monotonic())
