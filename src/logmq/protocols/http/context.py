"""The objects that every HTTP handler can use."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, cast

from starlette.requests import HTTPConnection

from logmq.broker.broker import BrokerCore
from logmq.broker.producing.partitioner import Partitioner
from logmq.broker.reporting.counts import GapCache, RecordCounter
from logmq.config import Config
from logmq.limits import HTTP_SEARCHES_MAX
from logmq.protocols.http.access.logins import Logins
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.security.security import Security

if TYPE_CHECKING:
    from logmq.payloads.decoder import Decoder


@dataclass(frozen=True, slots=True)
class HttpContext:
    """The broker, its settings, and the state that requests share."""

    broker: BrokerCore
    security: Security
    config: Config
    clock: Clock
    stopping: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the broker begins to stop, which ends streams and long polls."""
    partitioner: Partitioner = field(default_factory=Partitioner)
    """Chooses partitions default for the records."""
    logins: Logins = field(init=False)
    """Logins of the console."""
    searches: asyncio.Semaphore = field(default_factory=partial(asyncio.Semaphore, HTTP_SEARCHES_MAX))
    """Limits concurrent searches."""
    copies: set[asyncio.Task[None]] = field(default_factory=set)
    """Copies of topics that are going on."""
    job_changes: Tasks = field(default_factory=Tasks)
    """Retries and cancellations of many jobs that report their progress."""
    _gaps: GapCache = field(default_factory=GapCache, init=False)
    _decoder: Decoder | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "logins", self._new_logins())

    def _new_logins(self) -> Logins:
        lifetime_s = self.config.login_lifetime_ms / 1000
        if self.broker.cluster.peering is None:
            return Logins(self.clock, lifetime_s, self.security.users.get)
        from logmq.protocols.http.access.cluster_logins import ClusterLogins  # noqa: PLC0415 - only for a cluster

        return ClusterLogins(self.clock, lifetime_s, self.security, self.broker.cluster, self.broker.cluster_id)

    def record_counter(self) -> RecordCounter:
        """A counter of records for one request."""
        return RecordCounter(self.broker, self._gaps)

    async def decoder(self) -> Decoder:
        """The decoder of keys and values. The first caller waits for a thread that imports it."""
        if self._decoder is None:
            module, config = await asyncio.to_thread(import_module, "logmq.payloads.decoder"), self.config
            own = await asyncio.to_thread(import_module, "logmq.broker.registry.decoding")
            if self._decoder is None:
                outside = (config.schema_registry, config.schema_registry_ca)
                built_in = own.DecodingSource(self.broker.registry)
                made = module.Decoder(self.clock, *outside, config.schema_dir, built_in)
                object.__setattr__(self, "_decoder", made)
        return cast("Decoder", self._decoder)


def context_of(connection: HTTPConnection) -> HttpContext:
    """The context of a request or WebSocket."""
    return cast(HttpContext, connection.app.state.context)
