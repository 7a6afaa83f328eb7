"""The brokers of a cluster of a test's own, on ports that are known beforehand; what ends can be started again."""

import asyncio
import threading
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from uuid import uuid4

from confluent_kafka.admin import AdminClient
from tests.integration.broker import BrokerProcess
from tests.support.ports import free_ports
from tests.support.waiting import attempts

from logmq.errors import StartupError
from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.inspection import look
from logmq.storage.cluster.membership.moves import place
from logmq.wire.cluster_status import Overview

LONG_LEASE = "--cluster-lease-ms=300s"
"""A lease that outlasts a test. The other brokers evict a killed one without waiting for its lease."""


@dataclass(frozen=True, slots=True)
class _Start:
    cluster: str
    host: str
    under: Sequence[str]
    variables: Mapping[str, str]


class Brokers:
    """Starts them, finds out who leads what, and ends them with the block."""

    def __init__(
        self,
        directory: Path,
        etcd: str,
        objects: str | None = None,
        variables: Mapping[str, str] | None = None,
        flags: Sequence[str] = (),
    ) -> None:
        """`etcd` is the address of the nodes, `host:port,...`; `objects` a directory of the test's own by default."""
        self._name = uuid4().hex
        self.cluster = f"etcd://{etcd}/{self._name}"
        self.objects = objects or f"file://{directory}/objects"
        self.running: dict[int, BrokerProcess] = {}
        """By port."""
        self._directory = directory
        self.variables = dict(variables or {})
        self._flags = flags
        self._stack = ExitStack()
        self._starts: dict[int, _Start] = {}

    @property
    def ports(self) -> list[int]:
        """Of all that were ever started, in this order."""
        return list(self._starts)

    @property
    def servers(self) -> str:
        """All that were ever started, for a Kafka client."""
        return ",".join(f"{start.host}:{port}" for port, start in self._starts.items())

    def start(
        self,
        *,
        etcd: str | None = None,
        host: str = "127.0.0.1",
        under: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
    ) -> BrokerProcess:
        """One more broker, which need not be ready yet; `under` is a command that it is run by, `etcd` where it is for
        this one."""
        (port,) = free_ports(1)
        cluster = self.cluster if etcd is None else f"etcd://{etcd}/{self._name}"
        self._starts[port] = _Start(cluster, host, under, {**self.variables, **(variables or {})})
        return self._begin(port)

    def _begin(self, port: int) -> BrokerProcess:
        start = self._starts[port]
        flags = [f"--cluster={start.cluster}", f"--objects={self.objects}", f"--port={port}", f"--host={start.host}"]
        if not start.host.startswith("127."):
            flags.append("--insecure")
        broker = BrokerProcess(
            self._directory / "unused", *flags, *self._flags, under=start.under, variables=start.variables,
            await_ready=False,
        )  # fmt: skip
        self.running[port] = broker
        self._stack.callback(broker.kill)
        return broker

    def start_some(self, count: int) -> list[BrokerProcess]:
        """So many at once, each of which leads lanes when this returns."""
        started = [self.start() for _ in range(count)]
        self.await_share(*started)
        return started

    def await_share(self, *brokers: BrokerProcess, timeout_s: float = 40) -> None:
        """Wait until these are ready and each lane is led by whom placement names of them: then lanes stay where they
        are."""
        for broker in brokers:
            broker.await_ready()
        wanted = {broker.port for broker in brokers}
        for _ in attempts(
            timeout_s, pause_s=0.1, failure=lambda: f"{Counter(self.lanes().values())} lead, not {wanted}"
        ):
            share = self._share(wanted)
            if share and share == self.lanes():
                return

    def _share(self, ports: Collection[int]) -> dict[int, int | None]:
        """Which of the brokers at these ports is to lead each lane; empty while one of them is not there yet."""
        names = {_port(one.address): one.incarnation for one in overview_of(self.cluster).brokers}
        port_of = {names[port]: port for port in ports if port in names}
        candidates = tuple(sorted(port_of))
        if len(candidates) < len(ports):
            return {}
        return {lane: port_of[place(lane, candidates)] for lane in range(LANE_COUNT)}

    def lanes(self) -> dict[int, int | None]:
        """The port of the broker that leads each lane, None where there is none, by what etcd says."""
        found = {one.lane: one.leader for one in overview_of(self.cluster).lanes}
        return {lane: _port(at) for lane, at in found.items()}

    def leaders(self, topic: str, timeout_s: float = 40) -> dict[int, int]:
        """The port of the leader of each partition, once all brokers that run tell Kafka clients the same.

        Each learns of a move with its next look at etcd.
        """
        told = []
        for _ in attempts(timeout_s, pause_s=0.1, failure=lambda: f"the brokers name these leaders: {told}"):  # noqa: B023
            told = [self._leaders_by(port, topic) for port, one in list(self.running.items()) if one.is_running()]
            if told[0] and all(one == told[0] for one in told):
                return told[0]

    def _leaders_by(self, port: int, topic: str) -> dict[int, int]:
        """Empty while this broker does not know the leaders of all partitions."""
        client = AdminClient({"bootstrap.servers": f"{self._starts[port].host}:{port}", "log_level": 0})
        told = client.list_topics(topic, timeout=20)
        leaders = {one.id: told.brokers.get(one.leader) for one in told.topics[topic].partitions.values()}
        return {index: leader.port for index, leader in leaders.items()} if all(leaders.values()) else {}

    def leader(self, topic: str) -> BrokerProcess:
        """The one that leads partition 0 of a topic."""
        return self.running[self.leaders(topic)[0]]

    def revive(self) -> None:
        """Start again what has ended, as a supervisor does."""
        for port, broker in list(self.running.items()):
            if not broker.is_running():
                self._begin(port)

    def upgrade(self, port: int) -> BrokerProcess:
        """Stop the broker at a port, and start the present version there."""
        self.running[port].stop()
        self._starts[port] = replace(self._starts[port], variables=self.variables)
        return self._begin(port)

    @contextmanager
    def supervised(self) -> Iterator[None]:
        """What ends in this block is started again after a moment."""
        over = threading.Event()

        def supervise() -> None:
            while not over.wait(0.3):
                self.revive()

        thread = threading.Thread(target=supervise)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def busiest(self, timeout_s: float = 30) -> BrokerProcess:
        """One that runs and leads more lanes than any other, by what etcd says."""
        for _ in attempts(timeout_s, pause_s=0.1, failure="nobody leads"):
            led = Counter(port for port in self.lanes().values() if port is not None)
            for port, _ in led.most_common(1):
                broker = self.running[port]
                if "ready on" in broker.output.text and broker.is_running():
                    return broker

    def __enter__(self) -> Brokers:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()


def overview_of(cluster: str) -> Overview:
    """The brokers and lanes by what etcd says. It is asked again if it misses the two seconds that a call has."""
    errors = []
    for _ in attempts(failure=lambda: errors[-1]):
        try:
            return asyncio.run(look(cluster))
        except StartupError as error:
            errors.append(error)


def await_rejoin(broker: BrokerProcess) -> None:
    """Wait until a broker has lost its membership and is ready again, in the same process."""
    broker.output.wait_for(r"(?s)rejoins the cluster.*ready on")
    assert "Traceback" not in broker.output.text and "was destroyed" not in broker.output.text, broker.output.text


def _port(address: str | None) -> int | None:
    return None if address is None else int(address.rpartition(":")[2])
