"""The Python API's workers and a single broker, connected in memory and in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from typing import Any

from tests.simulation.network import End, Socket
from tests.support.security import no_security
from tests.unit.broker.queues.rig import SingleRig

from logmq.api.jobs.attempt import SUBMITTED, Attempt
from logmq.api.jobs.handles import WorkerHandle
from logmq.api.jobs.locks import LockKeeper
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.worker.sources.kafka import KafkaSource
from logmq.client.address import Address
from logmq.protocols.kafka.connection import KafkaConnection
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BufferPool
from logmq.protocols.kafka.shared_state import SharedState


class _End(End):
    """An end whose data a test can drop, and watch arriving."""

    def __init__(self, protocol: Any, is_passed_on: Callable[[bytes], bool]) -> None:
        super().__init__(protocol, Socket())
        self._is_passed_on = is_passed_on
        self.after_data: Callable[[bytes], object] = id

    def write(self, data: Any) -> None:
        if not self.is_closing() and self._is_passed_on(bytes(data)):
            super().write(data)

    def receive(self, data: bytes) -> None:
        super().receive(data)
        self.after_data(data)


class Network:
    """Connects one client to the broker of a rig."""

    def __init__(self, rig: SingleRig) -> None:
        self.on_request: Callable[[bytes], bool] = lambda _: True
        self.on_response: Callable[[bytes], bool] = lambda _: True
        """Each of these sees what is sent, and returns whether it arrives."""
        self.after_request: Callable[[KafkaConnection, bytes], None] | None = None
        """Called when the broker has received something, before any task has run for it."""
        self.cluster = ClusterClient([Address("broker", 1)], 30)
        self.keeper = LockKeeper(self.cluster)
        self._rig = rig
        self._shared = SharedState()
        self._ends: list[_End] = []
        self._is_down = False

    async def connect(self, new_link: Callable[[], Any], *_: Any, **__: Any) -> tuple[_End, Any]:
        """Takes the place of the loop's `create_connection`."""
        if self._is_down:
            raise ConnectionRefusedError
        rig, loop, security = self._rig, asyncio.get_running_loop(), no_security()
        session = security.session("kafka", "127.0.0.1")
        context = KafkaContext(
            rig.broker, rig.config, rig.clock, "broker", 1, "c" * 22, security, session, self._shared, socket=Socket()
        )
        server = KafkaConnection(
            lambda _: context,
            rig.config,
            loop=loop,
            clock=rig.clock,
            transit=context.broker.transit,
            buffers=BufferPool(),
            on_lost=id,
        )
        client = new_link()

        near = _End(client, lambda data: self.on_request(data))  # noqa: PLW0108 - a test may replace it
        far = _End(server, lambda data: self.on_response(data))  # noqa: PLW0108
        near.peer, far.peer = far, near
        far.after_data = lambda data: self.after_request and self.after_request(server, data)
        self._ends.append(far)
        server.connection_made(far)
        client.connection_made(near)
        return near, client

    @contextmanager
    def unread(self) -> Iterator[None]:
        """What the broker sends on the open connections waits until the block ends."""
        for end in self._ends:
            end.peer.pause_reading()
        yield
        for end in self._ends:
            end.peer.resume_reading()

    def cut(self) -> None:
        """End all connections."""
        while self._ends:
            self._ends.pop().close()

    async def crash_broker(self) -> None:
        self._is_down = True
        self.cut()
        await self._rig.restart(crash=True)
        self._shared = SharedState()
        self._is_down = False

    def worker(self, plan: WorkPlan) -> JobWorker:
        return JobWorker(self.cluster, JobLinks(self.cluster), plan, id, self.keeper.keep, bool)


@asynccontextmanager
async def connected(rig: SingleRig) -> AsyncIterator[Network]:
    loop, network = asyncio.get_running_loop(), Network(rig)
    loop.create_connection = network.connect  # for good, since a worker that outlives the block may connect again
    yield network


class _Handle(WorkerHandle):
    def submit(self, attempt: Attempt) -> None:
        self.worker.submit(attempt)

    acknowledge = submit

    def __del__(self) -> None:
        """The loop has ended by then."""


def source_of(worker: JobWorker) -> KafkaSource:
    return KafkaSource(_Handle(worker, asyncio.get_running_loop().call_soon, raise_errors=False))


def supply(worker: JobWorker, concurrency: int, start: Callable[[Attempt], object]) -> asyncio.Task[None]:
    """Keep the slots of a worker filled from a stream, as `work` does."""
    source = source_of(worker)
    running: set[Attempt] = set()

    def step() -> None:
        running.difference_update([attempt for attempt in running if attempt.state >= SUBMITTED])
        source.set_credit(concurrency - len(running))

    def on_delivered(attempts: list[Attempt]) -> None:
        for attempt in attempts:
            running.add(attempt)
            start(attempt)
        step()

    def submit(attempt: Attempt) -> None:
        JobWorker.submit(worker, attempt)
        step()

    worker.submit = submit
    source.attach(
        SimpleNamespace(
            on_delivered=on_delivered, on_cancelled=id, on_closed=bool, step=step, expects_outcome=bool, problem=str
        )
    )
    step()
    return asyncio.ensure_future(source.supply(outlasts_outages=True))
