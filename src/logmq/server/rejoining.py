"""Rejoining a cluster without a supervisor.

A broker that has lost its membership cannot trust anything that it has in memory. So it shuts down completely, waits
until it reaches the cluster's services, and starts again in the same process, on a new event loop. Its sockets stay
open all the while, and fallback.py answers them.
"""

import asyncio
import socket
from collections.abc import Sequence
from functools import partial

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, StartupError, Unavailable
from logmq.peers.introduction import Introduction
from logmq.server.engines import Memory, check_cluster_services
from logmq.server.fallback import Fallback, service_names
from logmq.server.handshakes import Handshakes
from logmq.server.listener import Listener
from logmq.server.peering import peer_context
from logmq.server.reception import wires_of
from logmq.server.tls import TlsContext
from logmq.storage.cluster.engine import ServiceAbsent
from logmq.storage.life import Life, Phase
from logmq.storage.objects.contract import ServiceTimeout

_log = logger("logmq.server")

_PAUSE_S = 0.5


class Entrance:
    """Leads the clients of the process's sockets to the fallback, between `open` and `pause`."""

    def __init__(self, life: Life, config: Config, sockets: Sequence[socket.socket], tls: TlsContext | None) -> None:
        self.introduction = Introduction(partial(peer_context, tls))
        self.fallback = Fallback(life, config, self.introduction.name)
        self._listeners = [Listener(asyncio.get_running_loop(), each.dup()) for each in sockets]
        self._wires = wires_of(config)
        self._connect = None if tls is None else Handshakes(tls, silence_s=config.idle_timeout_ms / 1000).connect

    def open(self) -> None:
        """Accept connections."""
        for listener, wire in zip(self._listeners, self._wires, strict=True):
            listener.start(partial(self.fallback.new, wire), self.fallback.refuse, self._connect)

    def pause(self) -> None:
        """Leave further connections to whoever else listens."""
        for listener in self._listeners:
            listener.pause()

    async def close(self) -> None:
        """End all connections. The process's sockets stay open."""
        self.pause()
        await self.fallback.close()
        for listener in self._listeners:
            listener.close()


async def wait_for_services(life: Life, config: Config, memory: Memory) -> None:
    """Return once the services work, or once they answer at all if this process has never used them."""
    life.enter(Phase.WAITING)
    verb = "rejoin" if life.has_met_cluster else "join"
    _log.warning(f"this broker {verb}s the cluster as soon as it reaches {' and '.join(service_names(config))}")
    reported = None
    while True:
        try:
            await check_cluster_services(config, memory)
            break
        except StartupError as error:
            if not (life.has_met_cluster or isinstance(error, ServiceAbsent)):
                break  # the start creates what is missing, or reports the wrong setting
            if reported is None or (config.is_on_postgresql and str(error) != reported):
                _log.error(f"this broker cannot {verb} the cluster yet", extra={"reason": str(error)})
            reported = str(error)
        await asyncio.sleep(_PAUSE_S)
    life.enter(Phase.JOINING)


async def give_up_attempt(life: Life, error: LogMQError) -> None:
    """Report a start that a service has interrupted, and pause. Raises: `error`, if waiting cannot cure it."""
    if not _may_pass(life, error):
        raise error
    life.enter(Phase.WAITING)
    verb = "rejoin" if life.has_met_cluster else "join"
    _log.error(f"an attempt to {verb} the cluster failed; retrying", extra={"reason": str(error)})
    await asyncio.sleep(_PAUSE_S)


def _may_pass(life: Life, error: LogMQError) -> bool:
    if not life.has_met_cluster:
        return isinstance(error, ServiceAbsent | Unavailable)
    return not isinstance(error, StartupError) or isinstance(error.__cause__, ServiceTimeout | LogMQError)
