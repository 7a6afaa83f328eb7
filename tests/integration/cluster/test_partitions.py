"""Networks that part: a broker from etcd, from the object store, from both; a node of etcd from the others."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.etcd_nodes import EtcdNodes
from tests.integration.cluster.http_proxy import HttpProxy
from tests.integration.cluster.kafka_load import TOPIC, KafkaLoad
from tests.integration.cluster.networks import OBJECTS, Networks
from tests.integration.cluster.processes import Seaweed

import logmq

pytestmark = pytest.mark.needs("etcd", "namespaces")

NODES = ["etcd0", "etcd1", "etcd2"]
LEASE_S = 6


@pytest.fixture(scope="module")
def networks() -> Iterator[Networks]:
    with Networks([*NODES, "first", "second"]) as networks:
        yield networks


@pytest.fixture(scope="module")
def nodes(networks: Networks, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdNodes]:
    hosts = [networks.address(name) for name in NODES]
    with EtcdNodes(tmp_path_factory.mktemp("etcd"), hosts, [networks.under(name) for name in NODES]) as nodes:
        yield nodes


@pytest.fixture
def brokers(networks: Networks, nodes: EtcdNodes, seaweed: Seaweed, tmp_path: Path) -> Iterator[Brokers]:
    """Not started yet; the object store is behind a proxy at an address that can be cut off."""
    with ExitStack() as stack:
        proxy = stack.enter_context(HttpProxy(seaweed.endpoint, networks.address(OBJECTS)))
        variables = seaweed.variables | {"AWS_ENDPOINT": proxy.endpoint}
        yield stack.enter_context(Brokers(tmp_path, nodes.address, f"s3://test/{uuid4().hex}", variables))
        networks.mend()


def start_two(brokers: Brokers, networks: Networks) -> tuple[BrokerProcess, BrokerProcess]:
    """Each of which leads lanes."""
    first = brokers.start(host=networks.address("first"), under=networks.under("first"))
    first.await_ready()
    second = brokers.start(host=networks.address("second"), under=networks.under("second"))
    brokers.await_share(first, second)
    return first, second


def from_etcd(networks: Networks) -> None:
    for node in NODES:
        networks.cut("first", node)


def from_etcd_and_objects(networks: Networks) -> None:
    from_etcd(networks)
    networks.cut("first", OBJECTS)


def what_it_sends_to_etcd(networks: Networks) -> None:
    for node in NODES:
        networks.cut_one_way("first", node)


def what_etcd_answers(networks: Networks) -> None:
    for node in NODES:
        networks.cut_one_way(node, "first")


@pytest.mark.long
@pytest.mark.parametrize(
    "cut",
    [
        from_etcd,
        from_etcd_and_objects,
        what_it_sends_to_etcd,
        what_etcd_answers,
    ],
)
def test_a_leader_that_cannot_reach_etcd_is_replaced(
    networks: Networks, brokers: Brokers, cut: Callable[[Networks], None]
) -> None:
    """The other leads after a lease, and it rejoins later; what either acknowledged is there once and in order."""
    first, second = start_two(brokers, networks)
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        cut(networks)
        began = time.monotonic()
        first.output.wait_for("rejoins the cluster")
        load.await_more(50)
        print(f"paused for {load.longest_pause_since(began):.1f} s")
        networks.mend()
        await_rejoin(first)
        brokers.await_share(first, second)
        load.await_more(20)
    load.audit()


@pytest.mark.long
@pytest.mark.parametrize("names", [NODES[:1], NODES[1:2], NODES[2:]])
def test_a_node_of_etcd_is_cut_off_from_the_others(networks: Networks, brokers: Brokers, names: list[str]) -> None:
    """It takes requests and can answer none: the brokers ask another, go on, and no lane changes hands."""
    start_two(brokers, networks)
    before = brokers.lanes()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        for other in NODES:
            if other not in names:
                networks.cut(names[0], other)
        began = time.monotonic()
        load.await_more(50)
        time.sleep(1.5 * LEASE_S)
        load.await_more(50)
        print(f"paused for {load.longest_pause_since(began):.1f} s")
        networks.mend()
        load.await_more(50)
    load.audit()
    assert brokers.lanes() == before


@pytest.mark.long
def test_a_leader_that_briefly_cannot_reach_the_object_store_waits(networks: Networks, brokers: Brokers) -> None:
    """It keeps its lanes, and continues when the store is back."""
    first, _ = start_two(brokers, networks)
    before = brokers.lanes()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        led = [partition for partition, port in brokers.leaders(TOPIC).items() if port == first.port]
        networks.cut("first", OBJECTS)
        time.sleep(1)
        acknowledged = [len(load.times[partition]) for partition in led]
        time.sleep(2)
        assert led
        assert [len(load.times[partition]) for partition in led] == acknowledged, "nothing that is not written"
        networks.mend()
        back = time.monotonic()
        load.await_more(50, timeout_s=60)
        print(f"producing again {time.monotonic() - back:.1f} s after the store was back")
    load.audit()
    assert brokers.lanes() == before


@pytest.mark.long
@pytest.mark.needs("nftables")
def test_brokers_keep_their_lanes_when_all_connections_are_dropped(networks: Networks, brokers: Brokers) -> None:
    """Those to each other, to etcd, to the object store and from the client."""
    first, _ = start_two(brokers, networks)
    before = brokers.lanes()
    with logmq.Client(f"{networks.address('first')}:{first.port}") as mq:
        ship = mq.task(name="ship")(lambda: None)
        jobs = [ship.enqueue() for _ in range(20)]
        assert all([networks.drop_connections("first"), networks.drop_connections("second")])
        began = time.monotonic()
        jobs += [ship.enqueue() for _ in range(4)]
        print(f"paused for {time.monotonic() - began:.1f} s")
        mq.work(timeout=LEASE_S, concurrency=24)
        assert {job.status().state for job in jobs} == {"done"}
    assert brokers.lanes() == before
