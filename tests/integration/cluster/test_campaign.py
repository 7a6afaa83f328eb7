"""Everything at once: three brokers, three nodes of etcd, an S3 server, networks of their own, accidents of all kinds.

Kafka clients produce, read and commit all the while. After each accident they must get on; in the end all is audited.
"""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random
from uuid import uuid4

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.commit_load import CommitLoad
from tests.integration.cluster.etcd_nodes import EtcdNodes
from tests.integration.cluster.http_proxy import Fault, HttpProxy
from tests.integration.cluster.kafka_load import TOPIC, KafkaLoad
from tests.integration.cluster.networks import OBJECTS, Networks
from tests.integration.cluster.processes import Seaweed

BROKERS = ["broker0", "broker1", "broker2"]
NODES = ["etcd0", "etcd1", "etcd2"]
LEASE_S = 6
LONGER_S = 9
"""Than a lease."""
SEED = 5


class Scene:
    """All that takes part, and what can befall it."""

    def __init__(
        self, brokers: Brokers, nodes: EtcdNodes, proxy: HttpProxy, networks: Networks, random: Random
    ) -> None:
        self.brokers = brokers
        self.nodes = nodes
        self.proxy = proxy
        self.networks = networks
        self.random = random

    def leader(self) -> str:
        """The network of the broker that leads most."""
        port = self.brokers.busiest().port
        return BROKERS[list(self.brokers.running).index(port)]

    def kill_leader(self) -> None:
        self.brokers.busiest().kill()

    def stop_leader(self) -> None:
        self.brokers.busiest().signal(signal.SIGTERM)

    def freeze_leader(self) -> None:
        broker = self.brokers.busiest()
        broker.signal(signal.SIGSTOP)
        time.sleep(LONGER_S)
        broker.signal(signal.SIGCONT)

    def freeze_leader_for_a_moment(self) -> None:
        broker = self.brokers.busiest()
        broker.signal(signal.SIGSTOP)
        time.sleep(3)
        broker.signal(signal.SIGCONT)

    def kill_another(self) -> None:
        leader = self.brokers.busiest()
        self.random.choice([one for one in self.brokers.running.values() if one is not leader]).kill()

    def kill_leader_of_etcd(self) -> None:
        node = self.nodes.nodes[self.nodes.leader()]
        node.kill()
        time.sleep(2)
        node.start()

    def freeze_a_node_of_etcd(self) -> None:
        node = self.random.choice(self.nodes.nodes)
        node.signal(signal.SIGSTOP)
        time.sleep(LONGER_S)
        node.signal(signal.SIGCONT)

    def take_the_majority_of_etcd(self) -> None:
        self._take_the_majority(LONGER_S)

    def take_the_majority_of_etcd_for_a_moment(self) -> None:
        self._take_the_majority(2)

    def _take_the_majority(self, away_s: float) -> None:
        victims = self.random.sample(self.nodes.nodes, 2)
        for node in victims:
            node.kill()
        time.sleep(away_s)
        for node in victims:
            node.launch()
        for node in victims:
            node.await_port()

    def refuse_objects(self) -> None:
        self._spoil_objects(Fault.REFUSE)

    def cut_answers_about_objects(self) -> None:
        self._spoil_objects(Fault.CUT)

    def freeze_objects(self) -> None:
        self._spoil_objects(Fault.FREEZE)

    def _spoil_objects(self, fault: Fault) -> None:
        self.proxy.fault = fault
        time.sleep(3)
        self.proxy.fault = Fault.NONE

    def part_leader_and_etcd(self) -> None:
        self._part([(self.leader(), node) for node in NODES], LONGER_S)

    def part_leader_and_objects(self) -> None:
        self._part([(self.leader(), OBJECTS)], 4)

    def part_leader_and_both(self) -> None:
        self._part([(self.leader(), other) for other in (*NODES, OBJECTS)], LONGER_S)

    def part_a_node_of_etcd_from_the_others(self) -> None:
        one = self.random.choice(NODES)
        self._part([(one, other) for other in NODES if other != one], LONGER_S)

    def lose_what_etcd_answers(self) -> None:
        leader = self.leader()
        for node in NODES:
            self.networks.cut_one_way(node, leader)
        time.sleep(LONGER_S)
        self.networks.mend()

    def part_two_brokers(self) -> None:
        one, other = self.random.sample(BROKERS, 2)
        self._part([(one, other)], LONGER_S)

    def _part(self, pairs: list[tuple[str, str]], away_s: float) -> None:
        for one, other in pairs:
            self.networks.cut(one, other)
        time.sleep(away_s)
        self.networks.mend()


ACCIDENTS: list[Callable[[Scene], None]] = [
    value for name, value in vars(Scene).items() if callable(value) and not name.startswith("_") and name != "leader"
]


@pytest.fixture
def scene(seaweed: Seaweed, tmp_path: Path) -> Iterator[Scene]:
    """All started, under a supervisor."""
    with ExitStack() as stack:
        networks = stack.enter_context(Networks([*NODES, *BROKERS]))
        hosts, under = [networks.address(one) for one in NODES], [networks.under(one) for one in NODES]
        nodes = stack.enter_context(EtcdNodes(tmp_path / "etcd", hosts, under))
        proxy = stack.enter_context(HttpProxy(seaweed.endpoint, networks.address(OBJECTS)))
        variables = seaweed.variables | {"AWS_ENDPOINT": proxy.endpoint}
        flags = ("--checkpoint-interval-ms=5000",)
        objects = f"s3://test/{uuid4().hex}"
        brokers = stack.enter_context(Brokers(tmp_path, nodes.address, objects, variables, flags))
        for name in BROKERS:
            brokers.start(host=networks.address(name), under=networks.under(name))
        brokers.await_share(*brokers.running.values())
        stack.enter_context(brokers.supervised())
        yield Scene(brokers, nodes, proxy, networks, Random(SEED))


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.needs("etcd", "namespaces")
def test_every_kind_of_accident(scene: Scene) -> None:
    """Each once, in an order of its own: 0 records lost, doubled, reordered or changed, and no commit goes back."""
    print(f"seed {SEED}")
    order = scene.random.sample(ACCIDENTS, len(ACCIDENTS))
    servers = scene.brokers.servers
    began = time.monotonic()
    with KafkaLoad(servers, interval_s=0.01) as load, CommitLoad(servers, TOPIC) as commits:
        for accident in order:
            load.await_more(50, timeout_s=60)
            moment = time.monotonic()
            accident(scene)
            over = time.monotonic()
            load.await_more(50, timeout_s=60)
            longest = load.longest_pause_since(moment)
            print(f"{accident.__name__:40} {over - moment:5.1f} s, longest pause {longest:5.1f} s")
        load.await_more(50, timeout_s=60)
    print(f"{load.count} records and {commits.acknowledged} commits acknowledged in {time.monotonic() - began:.0f} s")
    load.audit()
    assert commits.errors == []
    assert commits.acknowledged > 50
    assert load.count > 1000


@pytest.mark.long
@pytest.mark.needs("etcd", "namespaces")
def test_how_long_nothing_is_acknowledged(scene: Scene) -> None:
    """In the partition that waits longest: after kill -9 of a leader a lease and a second; after SIGTERM less than a
    lease, most of which is the client's."""
    killed: list[float] = []
    stopped: list[float] = []
    with KafkaLoad(scene.brokers.servers) as load:
        for pauses, befall in 5 * [(killed, scene.kill_leader), (stopped, scene.stop_leader)]:
            load.await_more(200)
            time.sleep(scene.random.uniform(1, 3))
            moment = time.monotonic()
            befall()
            load.await_more(200)
            pauses.append(load.longest_pause_since(moment))
    load.audit()
    print("after kill -9:", ", ".join(f"{one:.1f} s" for one in killed))
    print("after SIGTERM:", ", ".join(f"{one:.1f} s" for one in stopped))
    assert sorted(killed)[len(killed) // 2] < LEASE_S + 1.5, "a second, and half of one for a machine that is busy"
    assert max(killed) < LEASE_S + 2
    assert sorted(stopped)[len(stopped) // 2] < LEASE_S - 1, "nobody waits for a lease"
