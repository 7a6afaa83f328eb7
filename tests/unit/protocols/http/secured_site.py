"""The HTTP API of a broker that enforces access rules."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import httpx2
from tests.support.security import required_security
from tests.unit.protocols.http.http_session import Client, running
from tests.unit.protocols.kafka.kafka_session import stage

from logmq.broker.broker import BrokerCore
from logmq.config import Config, SyncMode
from logmq.protocols.http.access.sessions import PEER
from logmq.protocols.http.app import make_app
from logmq.protocols.http.context import HttpContext
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.acl import parse_rule


@dataclass
class Site:
    """A broker that knows its clients by their certificates, and the application around it."""

    context: HttpContext
    app: Any

    def client(self, name: str) -> httpx2.AsyncClient:
        """Somebody who has shown a certificate."""
        transport = httpx2.ASGITransport(app=self._seen_as(name))
        return httpx2.AsyncClient(transport=transport, base_url="http://localhost")

    def _seen_as(self, name: str) -> Any:
        async def app(scope: Any, receive: Any, send: Any) -> None:
            await self.app({**scope, "extensions": {PEER: name}}, receive, send)

        return app

    def running_as(self, name: str, client: Client) -> Any:
        """A request of somebody's that is being answered."""
        return running(client, self._seen_as(name))

    async def allow(self, *texts: str) -> None:
        """Add rules."""
        await self.context.security.rules.add(map(parse_rule, texts))

    async def deny_all(self) -> None:
        """Take away all rules."""
        await self.context.security.rules.remove([EVERY_RULE])


@asynccontextmanager
async def opened(directory: Path) -> AsyncIterator[Site]:
    config = Config(
        data_dir=directory, sync=SyncMode("never"), authentication="required", superusers=("root",), insecure=True
    )
    async with stage(directory, config) as made:
        security = required_security(config, made.clock)
        await made.broker.start_schedules(security)
        context = HttpContext(cast(BrokerCore, made.broker), security, config, made.clock)
        try:
            yield Site(context, make_app(context))
        finally:
            context.stopping.set()
            security.close()
            await made.broker.stop()
