"""One broker, from start to stop.

start   engine -> broker -> listen
          local files    lock the directory -> bind the port -> open Meta -> recover
          a cluster      bind the port -> announce this broker -> lead what has no leader
                           -> connect the other brokers (peering.py), follow what they change of users and rules
serve   until the host asks to stop, a sync fails, or the cluster declares this broker dead
stop    in a cluster, hand over what it leads -> accept no more connections
          -> give connections `drain_timeout_ms` to finish -> last checkpoint -> release
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.loading import loading
from logmq.log_relay import logger
from logmq.server.banner import clients_fact, tls_facts
from logmq.server.clients import Clients
from logmq.server.engines import lock_directory, maintain, open_engine
from logmq.server.host import Host, Started
from logmq.server.sockets import address_of, bind_all, check_exposure
from logmq.storage.engine import Engine

if TYPE_CHECKING:
    from logmq.server.reception import Reception
    from logmq.server.tls import TlsContext

_log = logger("logmq.server")

EXIT_OK = 0


class Server:
    """A broker over one of the engines."""

    def __init__(self, config: Config, host: Host) -> None:
        self._config = config
        self._host = host
        self._tls: TlsContext | None = None
        self._stopping = asyncio.Event()
        self._exit_code = EXIT_OK

    async def run(self) -> int:
        """Start, serve until asked to stop, stop. Returns the exit code.

        Raises: StartupError.
        """
        began = time.perf_counter()
        self._config = self._host.fit(self._config)
        check_exposure(self._config)
        self._tls = _open_tls(self._config)
        async with AsyncExitStack() as stack:
            self._host.listen_for_stop(self._stopping.set, stack)  # a stop may follow the banner at once
            started = await self._start(stack)
            if started is None:
                return self._exit_code
            sockets, engine, broker, clients = started
            maintenance = asyncio.create_task(maintain(engine.store))
            if self._tls is not None:
                self._watch_tls_files(self._tls, stack)
            facts = [*engine.facts, ("clients", clients_fact(self._config)), *tls_facts(self._tls)]
            addresses = [address_of(each) for each in sockets]
            start_s = time.perf_counter() - began
            self._host.announce(Started(self._config, addresses, facts, broker, clients, start_s), stack)
            clients.admit()
            await self._stopping.wait()
            _log.info("stopping", extra={"connections": len(clients)})
            if self._exit_code == EXIT_OK:
                await engine.leave()  # clients are still served, and redirected to the new leaders
            await clients.close()
            maintenance.cancel()
            await clients.drain(self._config.drain_timeout_ms / 1000, engine.give_up)
        if self._exit_code == EXIT_OK:
            _log.info("stopped")
        return self._exit_code

    async def _start(self, stack: AsyncExitStack) -> tuple[list[socket.socket], Engine, BrokerCore, Clients] | None:
        """Start everything except accepting; `stack` releases it in reverse order. None: asked to stop meanwhile."""
        config, clock = self._config, self._host.clock
        directory = lock_directory(config, stack, self._host.descriptors_max())
        sockets = bind_all(config, stack)
        address = config.advertise or address_of(sockets[0])
        if config.cluster is not None:
            from logmq.server.connections import load_protocols  # noqa: PLC0415 - see `Clients`

            await asyncio.to_thread(load_protocols)
        engine = await open_engine(config, address, stack, directory, self._stopping, self._fail, clock)
        if engine is None:
            return None
        peering = None
        if config.cluster is not None:
            from logmq.server.peering import make_peering  # noqa: PLC0415 - a single broker does not load it

            peering = make_peering(engine.membership, self._tls, stack)
        broker = await BrokerCore.start(
            engine.meta, self._host.enter(engine.store), config, clock, membership=engine.membership, peering=peering
        )
        stack.push_async_callback(broker.stop)
        if self._tls is not None:
            broker.metrics.tls = self._tls.metrics

        async def open_reception() -> Reception:
            with loading():
                from logmq.server.reception import Reception  # noqa: PLC0415 - see `Clients`

            return await Reception.open(sockets, engine, broker, config, clock, stack, self._tls)

        clients = Clients(sockets, open_reception)
        stack.push_async_callback(clients.close)  # also after an error: sockets must not close while they are watched
        if self._host.expects_clients or config.cluster is not None:
            await clients.prepare()
        return sockets, engine, broker, clients

    def _watch_tls_files(self, tls: TlsContext, stack: AsyncExitStack) -> None:
        """Reload changed certificate files until `stack` ends."""
        self._host.listen_for_reload(tls.reload, stack)
        watching = asyncio.create_task(tls.watch())
        stack.callback(watching.cancel)

    def _fail(self, error: BaseException, exit_code: int) -> None:
        """Stop the broker, since nothing can be acknowledged any more."""
        self._exit_code = self._exit_code or exit_code
        self._stopping.set()


def _open_tls(config: Config) -> TlsContext | None:
    """See `tls.open_tls`, which is loaded if a setting mentions TLS."""
    if (config.tls, config.tls_cert, config.tls_key, config.tls_client_ca) == ("auto", None, None, None):
        return None
    from logmq.server.tls import open_tls  # noqa: PLC0415

    return open_tls(config)
