"""The whole product in virtual time: real brokers, clients and workers, each a party on the simulated network.

    @on_one_broker
    async def test_a_delayed_job_waits(simulation):
        mq = simulation.client()
        ...
        await asyncio.sleep(3600)             # takes no real time
        await simulation.hosts[0].cut_power()

Nothing here has real threads, so only `AsyncClient` works. slots.py simulates those of a worker, and its processes.
"""

import asyncio
import inspect
import json
from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

import h11
import pytest
from tests.simulation.disk import PowerCut
from tests.simulation.interleaving import scheduler
from tests.simulation.network import Network
from tests.simulation.parties import Party, current_party
from tests.simulation.product.brokers import PORT, Host, Services, cluster, single_broker
from tests.simulation.product.repeatability import repeatable
from tests.simulation.product.slots import SimulatedProcesses, SimulatedThreads

import logmq
from logmq.api.session.runner import SessionThread
from logmq.api.task_queue.worker import plan_work
from logmq.api.worker.driver import Driver
from logmq.api.worker.entry import sources_on_loop
from logmq.config import Config
from logmq.runtime.sources import on_this_thread

_TIME_MAX_S = 90 * 86_400
"""Later, the loop's time would be a float that is too coarse for its timers."""


class Response(NamedTuple):
    status: int
    json: Any


class Simulation:
    """Running brokers, and the means to use and disturb them. The code that gets it runs in the party `test`."""

    def __init__(self, random: Random, hosts: list[Host], network: Network, services: Services) -> None:
        self.random = random
        self.hosts = hosts
        self.servers = [f"{host.name}:{PORT}" for host in hosts]
        """The addresses that new clients get."""
        self.network = network
        self.services = services
        self._loop = asyncio.get_running_loop()
        self._clients: list[logmq.AsyncClient] = []

    @property
    def now_s(self) -> float:
        """The true time since the start."""
        return self._loop.time()

    def skip(self, seconds: float) -> None:
        """Let time pass in which nothing runs, as if all machines were suspended. Use it for days and weeks."""
        if self.now_s + seconds > _TIME_MAX_S:
            raise ValueError(f"a simulation lasts at most {_TIME_MAX_S // 86_400} days")
        self._loop.skip(seconds)

    async def stop_all_brokers(self, seconds: float, how: str = "restart") -> None:
        """Stop all brokers at once, skip this time, and start them again. `how` names a method of `Host`."""
        for host in self.hosts:
            await host.wait_until_listening()
        restarts = asyncio.gather(*[getattr(host, how)(seconds) for host in self.hosts])
        while any(host.broker is not None for host in self.hosts):  # noqa: ASYNC110 - in virtual time
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.01)  # for their supervisors to begin the pause
        self.skip(seconds)
        await restarts

    async def pass_minutes(self, count: int) -> None:
        """Cheaper than sleeping: it skips most of the time, in steps that end no session or lock. For one broker."""
        for _ in range(12 * count):
            self.skip(4.9)
            await asyncio.sleep(0.1)

    def slow_down_storage(self, seconds: float) -> None:
        """From now on, each commit on a disk and each request to the object store takes this much longer."""
        self._loop.disk_delay_s = self.services.faults.store_delay_s = seconds

    async def stall_storage(self, seconds: float) -> None:
        """For a time, no commit on a disk and no request to the object store ends. The brokers keep running."""
        usual_s = self._loop.disk_delay_s
        end_s = self.now_s + seconds
        while (left_s := end_s - self.now_s) > 0:
            self.slow_down_storage(usual_s + left_s)
            await asyncio.sleep(0.1)
        self.slow_down_storage(usual_s)

    def keep_brokers_busy(self, seconds: float) -> None:
        """From now on, work that a broker does in steps waits for up to this long between them."""
        self._loop.busy_s = seconds

    def party(self, name: str, wrong_by_s: float = 0) -> Party:
        return Party(name, wrong_by_s=wrong_by_s, uptime_s=self.random.uniform(0, 1000))

    def client(self, **options: Any) -> logmq.AsyncClient:
        """A client of the brokers. It belongs to the party that first uses it."""
        client = logmq.AsyncClient(self.servers, **options)
        self._clients.append(client)  # or the garbage collector would close it, at a moment that no seed decides
        return client

    async def work(
        self,
        mq: logmq.AsyncClient,
        queues: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        **arguments: Any,
    ) -> None:
        """`mq.work`, with its driver on this event loop, and without the threads for schedules and outboxes."""
        work = plan_work(mq._tasks, None, None, queues, {"name": current_party().name, **arguments}, groups=groups)
        for handler in work.event_handlers:
            await handler.prepare(mq._session())
        for topic in work.task_topics:
            await mq._tasks.prepare_async(mq._session(), topic)

        options = work.options_in(mq._session())
        if options.processes is None:
            new_slots = partial(SimulatedThreads, work.handler, options)
        else:
            new_slots = partial(SimulatedProcesses, work.handler, options, self.random)
        driver = Driver(options, sources_on_loop(options, mq._session), new_slots)
        try:
            await driver.run()
        finally:
            await driver.slots.wait()
        if driver.error is not None:
            raise driver.error

    async def http(self, method: str, target: str, body: Any = None, headers: dict[str, str] | None = None) -> Response:
        """Make a request to any of the brokers, on a connection of its own. Raises: ConnectionError."""
        content = b"" if body is None else json.dumps(body).encode()
        usual = {"Host": "localhost", "Content-Type": "application/json", "Content-Length": str(len(content))}
        http = h11.Connection(h11.CLIENT)
        request = h11.Request(method=method, target=target, headers=list((usual | (headers or {})).items()))

        reader, writer = await asyncio.open_connection(self.random.choice(self.hosts).name, PORT)
        try:
            writer.write(http.send(request) + http.send(h11.Data(content)))
            return await _read_response(http, reader)
        finally:
            writer.close()


async def _read_response(http: h11.Connection, reader: asyncio.StreamReader) -> Response:
    status, content = 0, b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            content += event.data
        elif data := await reader.read(1 << 20):
            http.receive_data(data)
        else:
            raise ConnectionResetError("the connection ended before the response")
    return Response(status, json.loads(content) if content else None)


def simulate(
    main: Callable[[Simulation], Awaitable[None]],
    random: Random,
    directory: Path,
    *,
    broker_count: int = 1,
    config: Config | None = None,
    skew_s: float = 0,
) -> None:
    """Start one broker or a cluster, and run `main`. The brokers' clocks differ by up to `skew_s`."""
    services = Services(random)
    config = config or Config()

    async def run() -> None:
        network = Network(random)
        if broker_count == 1:
            hosts = single_broker(network, config, random, skew_s, directory)
        else:
            hosts = cluster(network, config, random, skew_s, broker_count)
        simulation = Simulation(random, hosts, network, services)
        if config.websocket_tunnel:
            simulation.servers = [f"ws://{server}" for server in simulation.servers]

        async with asyncio.timeout(_TIME_MAX_S):
            for host in hosts:
                await host.start()
            await simulation.party("test").start(main(simulation))

    deaf_workers = patch("logmq.api.worker.entry.listening_for_signals", nullcontext)  # Ctrl-C is for the test
    no_threads = patch.object(
        SessionThread, "__init__", on_this_thread(_refuse_thread, otherwise=SessionThread.__init__)
    )
    with services.in_use(), repeatable(random.random()), deaf_workers, no_threads:
        scheduler.run(run(), random, expected=PowerCut)
    assert services.world.violations == []


def _refuse_thread(*_: object) -> None:
    raise RuntimeError("a client's thread would leave the simulation; use AsyncClient, and simulation.work(mq)")


def _on(*broker_counts: Any) -> Callable[..., Any]:
    def decorate(test: Callable[..., Awaitable[None]] | None = None, **settings: Any) -> Any:
        if test is None:
            return lambda test: decorate(test, **settings)

        def run(broker_count: int, tmp_path: Path, **fixtures: Any) -> None:
            def main(simulation: Simulation) -> Awaitable[None]:
                return test(simulation, **fixtures)

            simulate(main, Random(1), tmp_path, broker_count=broker_count, config=Config(**settings))

        names = ["broker_count", "tmp_path", *list(inspect.signature(test).parameters)[1:]]
        run.__signature__ = inspect.Signature(
            [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names]
        )
        run.__name__, run.__doc__ = test.__name__, test.__doc__
        return pytest.mark.parametrize("broker_count", broker_counts)(run)

    return decorate


on_one_broker = _on(pytest.param(1, id="single"))
"""Makes a test of a coroutine function that takes a `Simulation`. Its keyword arguments are the brokers' settings."""
on_a_cluster = _on(pytest.param(3, id="cluster"))
on_both_engines = _on(pytest.param(1, id="single"), pytest.param(3, id="cluster"))
"""For behaviour that a cluster implements in its own way, or that involves several of its brokers."""
on_either_engine = _on(pytest.param(1, id="single"), pytest.param(3, id="cluster", marks=pytest.mark.release))
"""For behaviour that is the same code on both engines. CI runs it on one broker, and a release also on a cluster."""
