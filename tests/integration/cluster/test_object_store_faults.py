"""An object store that refuses, loses answers, and freezes, behind a proxy: nothing is lost or stored twice by it."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

import httpx2
import pytest
from tests.integration.broker import logmq
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.http_proxy import Fault, HttpProxy
from tests.integration.cluster.kafka_load import KafkaLoad
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.support.waiting import attempts, until

from logmq.errors import StartupError
from logmq.storage.cluster.inspection import orphans
from logmq.storage.cluster.metadata.fencing import CHECK_INTERVAL_S
from logmq.storage.objects.connecting import open_objects
from logmq.storage.objects.contract import ObjectMissing, Objects, ServiceTimeout


@pytest.fixture
def proxy(seaweed: Seaweed) -> Iterator[HttpProxy]:
    with HttpProxy(seaweed.endpoint) as proxy:
        yield proxy


@pytest.fixture
def brokers(etcd: Etcd, seaweed: Seaweed, proxy: HttpProxy, tmp_path: Path) -> Iterator[Brokers]:
    variables = seaweed.variables | {"AWS_ENDPOINT": proxy.endpoint}
    flags = ("--checkpoint-interval-ms=1000",)  # so that these meet with faults too
    with Brokers(tmp_path, etcd.address, f"s3://test/{uuid4().hex}", variables, flags) as brokers:
        yield brokers


@pytest.fixture
async def objects(seaweed: Seaweed, proxy: HttpProxy, monkeypatch: pytest.MonkeyPatch) -> Objects:
    """A store behind the proxy, with the object `a/1`."""
    for name, value in (seaweed.variables | {"AWS_ENDPOINT": proxy.endpoint}).items():
        monkeypatch.setenv(name, value)
    objects = open_objects(f"s3://test/{uuid4().hex}")
    await objects.put("a/1", b"x")
    return objects


def await_rest(proxy: HttpProxy) -> None:
    """Wait until the brokers have sent nothing but listings of the catalog for longer than any clean-up is put off."""
    before = None
    for _ in attempts(pause_s=1.5 * CHECK_INTERVAL_S, failure=lambda: f"the requests go on: {proxy.requests}"):
        if proxy.requests.total() == before:
            return
        before = proxy.requests.total()


@pytest.mark.parametrize("fault", [Fault.NO_ROUTE, Fault.MAINTENANCE])
async def test_a_proxys_own_page_is_not_an_answer_of_the_store(
    objects: Objects, proxy: HttpProxy, fault: Fault
) -> None:
    """No object counts as missing or written, and no listing as empty."""
    proxy.fault = fault
    with pytest.raises(ServiceTimeout):
        await objects.get("a/1", 0, 1)
    with pytest.raises(ServiceTimeout, match="proxy"):
        await objects.names("a/")
    with pytest.raises(ServiceTimeout):
        await objects.put("a/2", b"x")


async def test_a_proxys_404_does_not_confirm_a_deletion(objects: Objects, proxy: HttpProxy) -> None:
    proxy.fault = Fault.NO_ROUTE
    with pytest.raises(ServiceTimeout):
        await objects.delete(["a/1"])


async def test_a_store_without_error_codes_can_report_a_missing_object(objects: Objects, proxy: HttpProxy) -> None:
    proxy.fault = Fault.NO_ERROR_BODY
    for name in ("a/2", "top"):
        with pytest.raises(ObjectMissing):
            await objects.get(name, 0, 1)
    assert await objects.names("b/") == []


async def test_hidden_files_of_other_tools_are_not_listed(objects: Objects, tmp_path: Path) -> None:
    for store in (objects, open_objects(tmp_path.as_uri())):
        for name in ("a/1", "a/.DS_Store", "a/.snapshot/1"):
            await store.put(name, b"x")
        assert await store.names("a/") == ["a/1"]


def test_a_page_for_listings_alone_is_reported_until_it_ends(brokers: Brokers, proxy: HttpProxy) -> None:
    """The cluster is idle, so no other request can reveal the fault."""
    broker = brokers.start()
    broker.await_ready()
    await_rest(proxy)

    def readiness() -> int:
        return httpx2.get(f"http://127.0.0.1:{broker.port}/readyz", verify=False, timeout=30).status_code

    def status() -> tuple[int, str]:
        return logmq("cluster", "status", f"--cluster={brokers.cluster}")

    proxy.fault = Fault.PAGE_FOR_LISTINGS
    until(lambda: readiness() == 503)
    until(lambda: "any proxy" in status()[1])
    assert status()[0] == 1

    proxy.fault = Fault.NONE
    until(lambda: readiness() == 200)
    until(lambda: status()[0] == 0)
    assert broker.ask(b"PRODUCE t one") == [b"OK 0"]


def test_commands_fail_on_a_page_for_listings(
    brokers: Brokers, proxy: HttpProxy, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    broker = brokers.start()
    broker.await_ready()
    broker.stop()
    for name, value in brokers.variables.items():
        monkeypatch.setenv(name, value)
    addresses = (f"--cluster={brokers.cluster}", f"--objects={brokers.objects}")

    proxy.fault = Fault.PAGE_FOR_LISTINGS
    for command in (["gc"], ["verify"], ["recover"], ["backup", (tmp_path / "backup").as_uri()]):
        code, output = logmq("cluster", *command, *addresses)
        assert code == 1 and "any proxy" in output, output

    proxy.fault = Fault.NONE
    assert logmq("cluster", "verify", *addresses)[0] == 0


def test_a_takeover_during_a_page_for_listings_loses_nothing(brokers: Brokers, proxy: HttpProxy) -> None:
    brokers.start_some(2)
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        victim = brokers.busiest()
        proxy.fault = Fault.PAGE_FOR_LISTINGS
        victim.kill()
        until(lambda: victim.port not in brokers.lanes().values(), pause_s=0.1)
        brokers.busiest().output.wait_for("any proxy")

        proxy.fault = Fault.NONE
        load.await_more(50)
    load.audit()


def test_requests_are_refused_and_answers_lost(brokers: Brokers, proxy: HttpProxy) -> None:
    """503 to everything, then everything carried out and no answer given, then slowness, on one leader."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        for fault in (Fault.REFUSE, Fault.CUT):
            load.await_more(50)
            proxy.fault = fault
            proxy.await_retry()
            broker.output.wait_for("writing an object failed")  # the requests may also be copies of a slow write
            proxy.fault = Fault.NONE
        proxy.delay_s = 0.2
        load.await_more(50)
        proxy.delay_s = 0
        load.await_more(50)
    load.audit()
    assert broker.is_running()


@pytest.mark.long
def test_requests_freeze_for_longer_than_their_timeout(brokers: Brokers, proxy: HttpProxy) -> None:
    """What was held is carried out late, when the same object was written again already: it is the same object."""
    broker = brokers.start()
    broker.await_ready()
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        proxy.fault = Fault.FREEZE
        time.sleep(35)
        proxy.fault = Fault.NONE
        back = time.monotonic()
        load.await_more(50, timeout_s=60)
        print(f"producing again {time.monotonic() - back:.1f} s after the object store was back")
    load.audit()
    assert broker.is_running()


@pytest.mark.long
def test_a_broker_that_cannot_reach_the_store_leaves_and_rejoins(
    brokers: Brokers, proxy: HttpProxy, seaweed: Seaweed
) -> None:
    """The other broker takes all lanes, and nothing is lost. A single write without an answer is only repeated."""
    cut_off, other = brokers.start(), brokers.start(variables={"AWS_ENDPOINT": seaweed.endpoint})
    brokers.await_share(cut_off, other)
    with KafkaLoad(brokers.servers) as load:
        proxy.ignores_next_commit = True
        assert cut_off.ask(b"CREATE wide 64")[0] == b"OK"
        with cut_off.client(timeout_s=10) as client:  # the S3 client would give up after 30 s
            assert all(client.ask(b"PRODUCE wide/%d x" % index).startswith(b"OK") for index in range(64))
        assert proxy.faults
        proxy.fault = Fault.FREEZE
        assert set(other.ask(*(b"PRODUCE wide/%d y" % index for index in range(64)))) == {b"OK 5"}
        assert set(brokers.lanes().values()) == {other.port}
        proxy.fault = Fault.NONE
        await_rejoin(cut_off)
        brokers.await_share(cut_off, other)
        load.await_more(50)
    load.audit()


def test_an_idle_cluster_writes_nothing(brokers: Brokers, proxy: HttpProxy) -> None:
    """No PUT once the last checkpoints are written, and no other request but the listing of the catalog."""
    broker, _ = brokers.start_some(2)
    assert broker.ask(b"PRODUCE t one") == [b"OK 0"]
    assert proxy.requests["PUT"] > 0
    await_rest(proxy)


@pytest.mark.long
def test_orphans_go_to_zero(brokers: Brokers, proxy: HttpProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    """kill -9 with objects under way whose answers were lost: the others remove what nothing names. The audit is clean
    before and after."""
    brokers.start_some(2)
    with KafkaLoad(brokers.servers) as load:
        load.await_more(50)
        proxy.fault = Fault.CUT
        proxy.await_retry()
        brokers.busiest().kill()
        proxy.fault = Fault.NONE
        load.await_more(50)
    load.audit()
    left = brokers.busiest()
    for name, value in (brokers.variables | {"AWS_ENDPOINT": proxy.endpoint}).items():
        monkeypatch.setenv(name, value)

    async def list_orphans() -> list[str]:
        async with orphans(brokers.cluster, brokers.objects, delete=False) as pages:
            return [name async for page in pages for name in page]

    found = None
    for _ in attempts(20, pause_s=0.5, failure=lambda: found):  # noqa: B023
        with suppress(StartupError):  # not all have said yet what they need
            found = asyncio.run(list_orphans())
        if found == []:
            break
    assert left.is_running()
    load.audit()
