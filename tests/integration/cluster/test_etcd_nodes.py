"""Three nodes of etcd, of which some are away: one that is missed costs nothing, two cost what is said in docs."""

import asyncio
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.etcd_nodes import COUNT, EtcdNodes
from tests.integration.cluster.kafka_load import KafkaLoad
from tests.integration.cluster.processes import call_etcd
from tests.integration.cluster.tcp_proxy import TcpProxy

from logmq.config import Config
from logmq.storage.cluster.services.etcd import EtcdKV
from logmq.storage.cluster.services.lease import _ATTEMPTS, RENEWALS
from logmq.storage.cluster.services.services import ServiceTimeout

pytestmark = pytest.mark.needs("etcd")

LEASE_S = Config().cluster_lease_ms / 1000


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdNodes]:
    """All three run and answer before each test, and have to after it."""
    with EtcdNodes(tmp_path_factory.mktemp("etcd")) as nodes:
        yield nodes


@pytest.fixture
def brokers(nodes: EtcdNodes, tmp_path: Path) -> Iterator[Brokers]:
    with Brokers(tmp_path, nodes.address) as brokers:
        yield brokers


@pytest.mark.usefixtures("patient_etcd_calls")
async def test_a_lease_outlasts_two_nodes_that_say_nothing(nodes: EtcdNodes) -> None:
    """One may wait for a leader that is cut off, and another be that leader. After a missing answer all are asked at
    once, so that an election has most of the lease's time; other calls then go to the one that has answered."""
    nodes.await_agreement()
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        silent = ",".join([f"127.0.0.1:{one.getsockname()[1]}" for one in (first, second)])
        kv = await EtcdKV.connect(f"etcd://{nodes.address.split(',')[0]},{silent}/any")
        presence = await kv.announce("broker", b"", 600)
        kv._nodes._leave(0)

        # The loop's timers fire in their order however late it runs, so a busy machine does not count here.
        presence._ttl_s = LEASE_S
        renewing = asyncio.create_task(presence.renew())
        await asyncio.sleep(0)
        await asyncio.wait([renewing], timeout=LEASE_S - LEASE_S / RENEWALS - LEASE_S / _ATTEMPTS)
        assert renewing.done() or renewing.cancelling(), "no time is left for a second attempt"
        with pytest.raises(ServiceTimeout):
            await renewing

        presence._ttl_s = 600
        async with asyncio.timeout(50):  # less than any call waits for a silent node
            assert await presence.renew()
            assert await kv.get("broker") is not None
        await kv.close()


@pytest.mark.usefixtures("patient_etcd_calls")
async def test_a_former_leader_of_etcd_cannot_revoke_a_brokers_lease(nodes: EtcdNodes) -> None:
    """It may revoke all leases that it knows when it wakes up from a freeze. An evicted broker stays evicted."""
    nodes.await_agreement()
    leader = nodes.leader()
    address = nodes.addresses[leader]
    kv = await EtcdKV.connect(f"etcd://{address}/moved")
    presence = await kv.announce("broker", b"here", 60)
    evicted = await kv.announce("evicted", b"", 60)
    await kv.commit({}, {}, ["evicted"])
    (known,) = presence._leases

    successor = nodes.status((leader + 1) % COUNT)["header"]["member_id"]
    call_etcd(address, "maintenance/transfer-leadership", targetID=successor)
    await kv.commit({}, {"a": b""})  # the node has applied an entry of the new term
    for one in (presence, evicted):
        await one.renew()
        await one._moving
    call_etcd(address, "lease/revoke", ID=known.id)

    assert await presence.renew()
    assert await kv.get("broker") == (b"here", presence.revision)
    assert await kv.commit({"broker": presence.revision}, {"a": b"1"}) is not None
    assert not await evicted.renew()
    assert await kv.get("evicted") is None
    await presence.withdraw()
    assert await kv.commit({"broker": presence.revision}, {"a": b"2"}) is None
    await kv.close()


def test_the_leader_of_etcd_is_killed(nodes: EtcdNodes, brokers: Brokers) -> None:
    """The others elect one within a lease: the same broker goes on, and every acknowledged record is there once."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(100)
        victim = nodes.nodes[nodes.leader()]
        victim.kill()
        load.await_more(100)
        victim.start()
        load.await_more(20)
    load.audit()
    assert broker.is_running()


@pytest.mark.long
@pytest.mark.parametrize("count", [1, COUNT])
def test_a_node_freezes(nodes: EtcdNodes, brokers: Brokers, count: int) -> None:
    """Its connections stay, and nothing comes from them: the broker asks another node before its lease ends."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        for node in nodes.nodes[:count]:  # the first is asked first
            load.await_more(50)
            node.signal(signal.SIGSTOP)
            try:
                load.await_more(50)
                time.sleep(2)  # two renewals of the lease at least
            finally:
                node.signal(signal.SIGCONT)
    load.audit()
    assert broker.is_running()


@pytest.mark.long
async def test_a_broker_starts_with_any_two_nodes(nodes: EtcdNodes) -> None:
    """Whichever is away, the first that is asked or another, refusing connections or frozen."""
    for frozen in (False, True):
        for node in nodes.nodes:
            if frozen:
                node.signal(signal.SIGSTOP)
            else:
                node.kill()
            try:
                nodes_left = await EtcdKV.connect(f"etcd://{nodes.address}/any")
                assert await nodes_left.commit({}, {"a": b"1"}) is not None
                await nodes_left.close()
            finally:
                if frozen:
                    node.signal(signal.SIGCONT)
                else:
                    node.start()
            nodes.await_agreement()


@pytest.mark.long
def test_the_majority_of_etcd_goes_and_comes_back(nodes: EtcdNodes, brokers: Brokers) -> None:
    """For longer than a lease: the broker waits, and leads again as soon as etcd answers."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(100)
        for node in nodes.nodes[1:]:
            node.kill()
        broker.output.wait_for("rejoins the cluster")
        for node in nodes.nodes[1:]:
            node.launch()
        for node in nodes.nodes[1:]:
            node.await_port()
        back = time.monotonic()
        await_rejoin(broker)
        load.await_more(100)
    print(f"producing again {time.monotonic() - back:.1f} s after etcd was back")
    load.audit()


@pytest.mark.long
def test_the_majority_of_etcd_is_away_for_a_moment(nodes: EtcdNodes, brokers: Brokers) -> None:
    """For less than a lease: nobody ends."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        for number in range(COUNT - 1):
            nodes.nodes[number].signal(signal.SIGSTOP)
        time.sleep(2)
        for number in range(COUNT - 1):
            nodes.nodes[number].signal(signal.SIGCONT)
        load.await_more(50)
    load.audit()
    assert broker.is_running()


@pytest.mark.long
def test_a_leader_whose_way_to_etcd_freezes(nodes: EtcdNodes, brokers: Brokers) -> None:
    """Its connections stay, for longer than its lease: another takes over, and it rejoins; the audit is clean."""
    with TcpProxy(nodes.addresses[0]) as proxy:
        first = brokers.start(etcd=proxy.address)
        first.await_ready()
        second = brokers.start()
        brokers.await_share(first, second)
        with KafkaLoad(brokers.servers) as load:
            load.await_more(50)
            proxy.freeze()
            load.await_more(50)
            proxy.mend()
            await_rejoin(first)
            load.await_more(20)
        load.audit()


@pytest.mark.long
def test_a_leader_whose_way_to_etcd_is_cut(nodes: EtcdNodes, brokers: Brokers) -> None:
    """Again and again, each time for less than its lease: it connects again and leads on."""
    with TcpProxy(nodes.addresses[0]) as proxy:
        first = brokers.start(etcd=proxy.address)
        first.await_ready()
        with KafkaLoad(brokers.servers) as load:
            for _ in range(4):
                load.await_more(50)
                time.sleep(1)  # for the lease to be renewed, or two cuts would count as one
                proxy.cut()
                time.sleep(2)
                proxy.mend()
            load.await_more(50)
        load.audit()
        assert first.is_running()


async def test_a_connection_that_a_proxy_has_forgotten_is_replaced(nodes: EtcdNodes) -> None:
    async def answers() -> bool:
        with suppress(ServiceTimeout):
            return await kv.get("missing") is None
        return False

    nodes.await_agreement()
    with TcpProxy(nodes.address.split(",")[0]) as proxy:
        kv = await EtcdKV.connect(f"etcd://{proxy.address}/forgotten")
        proxy.forget()
        assert not await answers()
        async with asyncio.timeout(60):
            while not await answers():
                pass
        await kv.close()
