"""One broker, from start to stop.

start   engine -> broker -> listen
          local files    lock the directory -> bind the port -> check the settings -> open Meta -> recover
          a cluster      bind the port -> be admitted -> check the settings -> announce this broker
                           -> lead what has no leader
                           -> connect the other brokers (peering.py), follow what they change of users and rules
serve   until the host asks to stop, a sync fails, or the cluster declares this broker dead
stop    in a cluster, hand over what it leads -> accept no more connections
          -> give connections `drain_timeout_ms` to finish -> last checkpoint -> release

storage/life.py has the phases. A broker that was declared dead is run again, see rejoining.py.
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks
from logmq.runtime.loading import loading
from logmq.server.banner import clients_fact, tls_facts
from logmq.server.clients import Clients
from logmq.server.enforcement import check_rules, check_superusers
from logmq.server.engines import (
    EXIT_TAKEN_OVER,
    Memory,
    cluster_tools,
    lock_directory,
    maintain,
    open_engine,
    unless_stopped,
)
from logmq.server.host import Host, Started
from logmq.server.sockets import address_of, bind_all, check_exposure
from logmq.storage.engine import RULE_KIND, Engine, Inventory
from logmq.storage.life import Life, Phase

if TYPE_CHECKING:
    from logmq.security.security import Security
    from logmq.server.reception import Reception
    from logmq.server.rejoining import Entrance
    from logmq.server.tls import TlsContext

_log = logger("logmq.server")

EXIT_OK = 0
_EVICTED_DRAIN_TIMEOUT_S = 0.25

type _Running = tuple[list[socket.socket], Engine, BrokerCore, Clients]


class Server:
    """A broker over one of the engines."""

    def __init__(self, config: Config, host: Host, *, rejoins: bool = False) -> None:
        """With `rejoins`, the caller repeats `run` on a new event loop for as long as `life.will_rejoin`."""
        self.life = Life()
        self._config = config
        self._host = host
        self._tls: TlsContext | None = None
        self._rejoins = rejoins
        self._memory = Memory()
        self._cluster_sockets: list[socket.socket] = []
        """A cluster broker's listening sockets. They stay open between runs, so that no health check is refused."""
        self._entrance: Entrance | None = None
        self._stopping = asyncio.Event()
        self._exit_code = EXIT_OK

    async def run(self) -> int:
        """Start, serve until asked to stop, stop. Returns the exit code.

        Raises: StartupError.
        """
        began = time.perf_counter()
        self._stopping = asyncio.Event()
        self._exit_code = EXIT_OK
        self._config = self._host.fit(self._config)
        check_exposure(self._config)
        check_superusers(self._config)
        self._tls = self._tls or _open_tls(self._config)  # the files may be in the middle of a renewal by now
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
            self._admit(clients)

            await self._stopping.wait()
            self._memory.is_drained = engine.is_drained
            _log.info("stopping", extra={"connections": len(clients)})
            if self._exit_code == EXIT_OK:
                await engine.leave()  # clients are still served, and redirected to the new leaders
            await self._stop_accepting(clients)
            maintenance.cancel()
            await clients.drain(self._drain_timeout_s(), engine.give_up)
        if self._exit_code == EXIT_OK:
            _log.info("stopped")
        return self._exit_code

    def _admit(self, clients: Clients) -> None:
        if self._entrance is not None:
            self._entrance.pause()
            self._entrance.fallback.admit = clients.adopt
        self.life.enter(Phase.SERVING)
        clients.admit()

    async def _stop_accepting(self, clients: Clients) -> None:
        await clients.close()
        if self._entrance is not None and self.life.will_rejoin:
            self._entrance.open()
        else:
            await self._close_entrance()

    async def _close_entrance(self) -> None:
        entrance, self._entrance = self._entrance, None
        if entrance is not None:
            await entrance.close()
        if not (self._rejoins and self.life.will_rejoin):
            for each in self._cluster_sockets:
                each.close()
            self._memory.close()

    def _drain_timeout_s(self) -> float:
        """A broker that was declared dead no longer learns of new leaders, so requests need not wait for any."""
        timeout_s = self._config.drain_timeout_ms / 1000
        if self._exit_code == EXIT_TAKEN_OVER:
            return min(timeout_s, _EVICTED_DRAIN_TIMEOUT_S)
        return timeout_s

    async def _try_to_start(self, stack: AsyncExitStack) -> _Running | None:
        """Start the broker. If a service of the cluster fails, the next run makes another attempt."""
        try:
            return await self._start(stack)
        except LogMQError as error:
            if self._config.cluster is None or not self._rejoins:
                raise
            from logmq.server.rejoining import give_up_attempt  # noqa: PLC0415 - a single broker does not load it

            await give_up_attempt(self.life, error)
            return None

    async def _start(self, stack: AsyncExitStack) -> _Running | None:
        """Start everything except accepting; `stack` releases it in reverse order. None: asked to stop meanwhile."""
        config = self._config
        clock = self._host.clock
        directory = lock_directory(config, stack, self._host.descriptors_max())
        sockets = bind_all(config, stack) if config.cluster is None else await self._prepare_to_join(stack)
        address = config.advertise or address_of(sockets[0])
        if config.cluster is not None and self._stopping.is_set():
            return None
        engine = await open_engine(
            config,
            address,
            stack,
            directory,
            self._stopping,
            self._fail,
            clock,
            check=partial(_check_settings, config),
            life=self.life,
            prober=None if self._entrance is None else self._entrance.introduction,
            memory=self._memory,
        )
        if engine is None:
            return None
        # Once more, so that security does not depend on a look at a database that may have needed recovery.
        check_rules(config, has_rules=bool(await engine.meta.entries(RULE_KIND)))
        peering = None
        if config.cluster is not None:
            from logmq.server.peering import make_peering  # noqa: PLC0415 - a single broker does not load it

            peering = make_peering(engine.membership, self._tls, engine.store.metrics.problems, stack)
            peering = replace(peering, tools=cluster_tools(config.cluster))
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
            life=self.life,
        )
        stack.push_async_callback(broker.stop)
        if config.topics:
            from logmq.server import declared_topics  # noqa: PLC0415 - most starts have none

            await declared_topics.create_declared_topics(broker)
            watching = Tasks()
            watching.start(declared_topics.warn_of_plain_topics(broker))
            stack.push_async_callback(watching.cancel)

        async def open_reception() -> Reception:
            nonlocal security
            with loading():
                from logmq.security.security import Security  # noqa: PLC0415
                from logmq.server.reception import Reception  # noqa: PLC0415 - see `Clients`

            security = await Security.open(engine.meta, config, clock)
            stack.callback(security.close)
            if config.initial_root_password is not None:
                await security.users.add_first(config.initial_root_password)
            await broker.start_schedules()
            return Reception.open(sockets, engine, broker, security, config, clock, stack, self._tls)

        clients = Clients(sockets, open_reception)
        stack.push_async_callback(clients.close)  # also after an error: sockets must not close while they are watched
        if self._host.expects_clients or config.cluster is not None or broker.has_schedules:  # ticks need the users
            await clients.prepare()
        return sockets, engine, broker, clients

    async def _prepare_to_join(self, stack: AsyncExitStack) -> list[socket.socket]:
        """Do what has to precede the announcement in a cluster. Returns the sockets for this run."""
        stack.push_async_callback(self._close_entrance)
        if not self._cluster_sockets:
            async with AsyncExitStack() as binding:
                self._cluster_sockets = bind_all(self._config, binding)
                binding.pop_all()
        self._config = replace(self._config, port=address_of(self._cluster_sockets[0])[1])  # if it was 0

        from logmq.server.connections import load_protocols  # noqa: PLC0415 - see `Clients`
        from logmq.server.rejoining import Entrance, wait_for_services  # noqa: PLC0415

        await asyncio.to_thread(load_protocols)
        self._entrance = Entrance(self.life, self._config, self._cluster_sockets, self._tls)
        self._entrance.open()
        if self.life.will_rejoin:
            await unless_stopped(wait_for_services(self.life, self._config, self._memory), self._stopping)
        return [stack.enter_context(each.dup()) for each in self._cluster_sockets]

    def _stop(self) -> None:
        self.life.enter(Phase.LEAVING)
        self._stopping.set()

    def _fail(self, error: BaseException, exit_code: int) -> None:
        """Stop the broker, since nothing can be acknowledged any more."""
        self._exit_code = self._exit_code or exit_code
        self.life.enter(Phase.EVICTED if exit_code == EXIT_TAKEN_OVER else Phase.FAILED)
        self._stopping.set()


def _check_settings(config: Config, stored: Inventory) -> None:
    """Make the checks of settings that depend on stored data. Raises: InvalidConfig."""
    check_rules(config, has_rules=stored.has_rules)
    if config.topics:
        from logmq.server.declared_topics import check_missing_topics  # noqa: PLC0415 - most starts have none

        check_missing_topics(config, stored.partition_counts)


def _open_tls(config: Config) -> TlsContext | None:
    """Set up TLS as configured; None if it is off. The code for TLS is imported only if a setting mentions TLS."""
    if (config.tls, config.tls_cert, config.tls_key, config.tls_client_ca) == ("auto", None, None, None):
        return None
    from logmq.server.tls import open_tls  # noqa: PLC0415

    return open_tls(config)
