"""One broker, from start to stop.

start   engine -> broker -> listen
          local files    lock the directory -> bind the port -> open Meta -> recover
          a cluster      bind the port -> announce this broker -> lead what has no leader
                           -> connect the other brokers (peering.py), follow what they change of users and rules
serve   until the host asks to stop, a sync fails, or the cluster declares this broker dead
stop    in a cluster, hand over what it leads -> accept no more connections
          -> give connections `drain_timeout_ms` to finish -> last checkpoint -> release

A broker that was declared dead is replaced by its `successor`, see rejoining.py.
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.loading import loading
from logmq.server.banner import clients_fact, tls_facts
from logmq.server.clients import Clients
from logmq.server.engines import EXIT_TAKEN_OVER, Memory, lock_directory, maintain, open_engine, unless_stopped
from logmq.server.host import Host, Started
from logmq.server.sockets import address_of, bind_all, check_exposure
from logmq.storage.engine import Engine

if TYPE_CHECKING:
    from logmq.security.security import Security
    from logmq.server.reception import Reception
    from logmq.server.tls import TlsContext

_log = logger("logmq.server")

EXIT_OK = 0
_EVICTED_DRAIN_TIMEOUT_S = 0.25

_Running = tuple[list[socket.socket], Engine, BrokerCore, Clients]


class Server:
    """A broker over one of the engines."""

    def __init__(self, config: Config, host: Host) -> None:
        self._config = config
        self._host = host
        self._tls: TlsContext | None = None
        self._rejoins = False
        """Whether the start waits for the services of the cluster, instead of failing without them."""
        self._is_drained = False
        self._memory = Memory()
        self._was_asked_to_stop = False
        self._stopping = asyncio.Event()
        self._exit_code = EXIT_OK

    async def run(self) -> int:
        """Start, serve until asked to stop, stop. Returns the exit code.

        Raises: StartupError.
        """
        began = time.perf_counter()
        self._config = self._host.fit(self._config)
        check_exposure(self._config)
        self._tls = self._tls or _open_tls(self._config)
        async with AsyncExitStack() as stack:
            self._host.listen_for_stop(self._stop, stack)  # a stop may follow the banner at once
            if self._tls is not None:
                self._host.listen_for_reload(self._tls.reload, stack)
            started = await self._try_to_start(stack)
            if started is None:
                return self._exit_code
            sockets, engine, broker, clients = started
            if self._tls is not None:
                stack.callback(asyncio.create_task(self._tls.watch(engine.store.metrics.problems)).cancel)
            maintenance = asyncio.create_task(maintain(engine.store))
            facts = [*engine.facts, ("clients", clients_fact(self._config)), *tls_facts(self._tls)]
            addresses = [address_of(each) for each in sockets]
            start_s = time.perf_counter() - began
            self._host.announce(Started(self._config, addresses, facts, broker, clients, start_s), stack)
            clients.admit()
            await self._stopping.wait()
            self._is_drained = engine.is_drained
            _log.info("stopping", extra={"connections": len(clients)})
            if self._exit_code == EXIT_OK:
                await engine.leave()  # clients are still served, and redirected to the new leaders
            await clients.close()
            maintenance.cancel()
            await clients.drain(self._drain_timeout_s(), engine.give_up)
        if self._exit_code == EXIT_OK:
            _log.info("stopped")
        return self._exit_code

    def _drain_timeout_s(self) -> float:
        """A broker that was declared dead no longer learns of new leaders, so requests need not wait for any."""
        timeout_s = self._config.drain_timeout_ms / 1000
        if self._exit_code == EXIT_TAKEN_OVER:
            return min(timeout_s, _EVICTED_DRAIN_TIMEOUT_S)
        return timeout_s

    def successor(self) -> Server | None:
        """After `run`: a broker that rejoins the cluster at the same port, if this one was declared dead."""
        if self._exit_code != EXIT_TAKEN_OVER or self._was_asked_to_stop:
            return None
        successor = Server(self._config, self._host)
        successor._rejoins, successor._is_drained = True, self._is_drained
        successor._memory = self._memory
        successor._tls = self._tls  # the files may be in the middle of a renewal
        return successor

    async def _try_to_start(self, stack: AsyncExitStack) -> _Running | None:
        """As `_start`. If a service fails after this broker has been a member, a successor makes the next attempt."""
        try:
            return await self._start(stack)
        except LogMQError as error:
            if not self._rejoins and self._exit_code != EXIT_TAKEN_OVER:
                raise
            from logmq.server.rejoining import give_up_attempt  # noqa: PLC0415 - a single broker does not load it

            await give_up_attempt(error)
            self._exit_code = EXIT_TAKEN_OVER
            return None

    async def _start(self, stack: AsyncExitStack) -> _Running | None:
        """Start everything except accepting; `stack` releases it in reverse order. None: asked to stop meanwhile."""
        config = self._config
        clock = self._host.clock
        directory = lock_directory(config, stack, self._host.descriptors_max())
        sockets = bind_all(config, stack)
        address = config.advertise or address_of(sockets[0])
        if config.cluster is not None and not await self._prepare_to_join(sockets):
            return None
        engine = await open_engine(
            config,
            address,
            stack,
            directory,
            self._stopping,
            self._fail,
            clock,
            drained=self._is_drained,
            memory=self._memory,
        )
        if engine is None:
            return None
        peering = None
        if config.cluster is not None:
            from logmq.server.peering import make_peering  # noqa: PLC0415 - a single broker does not load it

            peering = make_peering(engine.membership, self._tls, engine.store.metrics.problems, stack)
        security: Security | None = None
        broker = await BrokerCore.start(
            engine.meta,
            self._host.enter(engine.store),
            config,
            clock,
            membership=engine.membership,
            peering=peering,
            users=lambda: security,
            tls_metrics=None if self._tls is None else self._tls.metrics,
        )
        stack.push_async_callback(broker.stop)

        async def open_reception() -> Reception:
            nonlocal security
            with loading():
                from logmq.security.security import Security  # noqa: PLC0415
                from logmq.server.reception import Reception  # noqa: PLC0415 - see `Clients`

            security = await Security.open(engine.meta, config, clock)
            stack.callback(security.close)
            await broker.start_schedules()
            return Reception.open(sockets, engine, broker, security, config, clock, stack, self._tls)

        clients = Clients(sockets, open_reception)
        stack.push_async_callback(clients.close)  # also after an error: sockets must not close while they are watched
        if self._host.expects_clients or config.cluster is not None or broker.has_schedules:  # ticks need the users
            await clients.prepare()
        return sockets, engine, broker, clients

    async def _prepare_to_join(self, sockets: list[socket.socket]) -> bool:
        """Do what has to precede the announcement in a cluster. Returns False if asked to stop meanwhile."""
        from logmq.server.connections import load_protocols  # noqa: PLC0415 - see `Clients`
        from logmq.server.rejoining import wait_for_services  # noqa: PLC0415

        self._config = replace(self._config, port=address_of(sockets[0])[1])  # for a successor, if it was 0
        await asyncio.to_thread(load_protocols)
        if self._rejoins:
            await unless_stopped(wait_for_services(self._config, sockets, self._tls, self._memory), self._stopping)
        return not self._stopping.is_set()

    def _stop(self) -> None:
        self._was_asked_to_stop = True
        self._stopping.set()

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
