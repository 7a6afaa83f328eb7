"""Rejoining a cluster without a supervisor.

A broker that has lost its membership cannot trust anything that it has in memory. So it shuts down completely, waits
until it reaches etcd and the object store, and starts again in the same process, on a new event loop.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, StartupError
from logmq.server.engines import Memory, check_cluster_services
from logmq.server.handshakes import Handshakes
from logmq.server.listener import Listener
from logmq.server.refusal import Refusals, RefusingProtocol
from logmq.server.tls import TlsContext
from logmq.storage.objects.contract import ServiceTimeout

_log = logger("logmq.server")

_PAUSE_S = 0.5
_REFUSAL = (
    "ERR UNAVAILABLE this broker cannot reach {services}, and rejoins the cluster when it can;"
    " use another broker, or retry later\n"
)
_DATABASE_REFUSAL = (
    "ERR UNAVAILABLE this broker cannot use its cluster in {services} (its log says why), and rejoins when it can;"
    " use another broker, or retry later\n"
)
"""A database may well be reached, and yet lack its standby or the schema."""


async def wait_for_services(
    config: Config, sockets: Sequence[socket.socket], tls: TlsContext | None, memory: Memory
) -> None:
    """Return once etcd and the object store work. Meanwhile, tell the clients of `sockets` to go elsewhere."""
    _log.warning(f"this broker rejoins the cluster as soon as it reaches {' and '.join(_services(config))}")
    with ExitStack() as stack:
        _refuse_clients(config, sockets, tls, stack)
        reported = None
        while True:
            try:
                return await check_cluster_services(config, memory)
            except StartupError as error:
                if reported is None or (config.is_on_postgresql and str(error) != reported):
                    _log.error("this broker cannot rejoin the cluster yet", extra={"reason": str(error)})
                reported = str(error)
            await asyncio.sleep(_PAUSE_S)


async def give_up_attempt(error: LogMQError) -> None:
    """Report a start that a service has interrupted, and pause. Raises: `error`, if waiting cannot cure it."""
    if isinstance(error, StartupError) and not isinstance(error.__cause__, ServiceTimeout | LogMQError):
        raise error
    _log.error("an attempt to rejoin the cluster failed; retrying", extra={"reason": str(error)})
    await asyncio.sleep(_PAUSE_S)


def _services(config: Config) -> list[str]:
    keys = "PostgreSQL" if config.is_on_postgresql else "etcd"
    return [keys] if config.objects is None else [keys, "the object store"]


def _refuse_clients(config: Config, sockets: Sequence[socket.socket], tls: TlsContext | None, stack: ExitStack) -> None:
    """Answer every client with an error in its own protocol until `stack` ends. The sockets stay open."""
    loop = asyncio.get_running_loop()
    refused = Refusals(loop)
    template = _DATABASE_REFUSAL if config.is_on_postgresql else _REFUSAL
    refusal = template.format(services=" or ".join(_services(config))).encode()

    def refuse(_address: str) -> RefusingProtocol:
        # Kafka clients reconnect in crowds now, and some would take a line of text for a fatal error.
        return refused.new(refusal, assumes_text=False)

    connect = None if tls is None else Handshakes(tls, silence_s=config.idle_timeout_ms / 1000).connect
    for listening in sockets:
        listener = Listener(loop, listening.dup())
        listener.start(refuse, refuse, connect)
        stack.callback(listener.close)
