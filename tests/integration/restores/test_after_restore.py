"""LogMQ's own clients keep running while their broker loses its newest data, or all of it."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import confluent_kafka
import httpx2
import pytest
from tests.integration.broker import environment
from tests.integration.output import Output
from tests.integration.restored import KEPT, LOST, NEW, RestorableBroker, restorable
from tests.support.waiting import until
from websockets.sync.client import connect

import logmq
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.member import GroupMemberClient
from logmq.api.kafka.requests import OFFSET_COMMIT, Code
from logmq.api.waiting import Changes
from logmq.client.address import Address


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[RestorableBroker]:
    with restorable(tmp_path, "--consumer-heartbeat-interval-ms=200") as broker:
        yield broker


@pytest.fixture
def log(broker: RestorableBroker) -> Iterator[logmq.Client]:
    with logmq.Client(broker.address, timeout=60) as log:
        yield log


def take(subscription: logmq.Subscription[bytes], count: int) -> list[bytes]:
    return [record.value for record in islice(subscription, count)]


def until_last(subscription: logmq.Subscription[bytes]) -> list[bytes]:
    found = [next(subscription).value]
    while found[-1] != NEW[-1]:
        found.append(next(subscription).value)
    return found


# -- the Python API ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_copy", [True, False], ids=["older copy", "empty"])
def test_subscriptions_continue_where_the_logs_diverge(
    broker: RestorableBroker, log: logmq.Client, has_copy: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """With and without a group, in both formats, and also if a group that started at `latest` has lost its offset."""
    broker.process.ask(*[b"PRODUCE lines " + value for value in KEPT])
    orders, lines = log.topic("orders"), log.topic("lines")
    orders.send_many(KEPT)
    alone, plain, member = (
        orders.subscribe(start="latest"),
        lines.subscribe(start="latest"),
        orders.subscribe(group="g"),
    )
    assert take(member, len(KEPT)) == KEPT
    member.commit()
    if has_copy:
        broker.save()
    orders.send_many(LOST)
    lines.send_many(LOST)
    assert [take(one, len(LOST)) for one in (alone, plain, member)] == [LOST] * 3
    late = orders.subscribe(group="late", start="latest")
    with broker.losing_data() as hidden:
        hidden.topic("orders").send_many(NEW)
        hidden.topic("lines").send_many(NEW)
    assert [until_last(one)[-len(NEW) :] for one in (member, late)] == [NEW] * 2
    assert [take(one, len(NEW)) for one in (alone, plain)] == [NEW] * 2
    assert f"orders/0 has lost offsets {5 if has_copy else 0} to 14" in caplog.text


def test_a_subscription_waits_for_its_lost_topic_and_never_reads_another(
    broker: RestorableBroker, log: logmq.Client
) -> None:
    """The next topic that is created does not get the id of the lost one. A topic that is deleted still ends a loop."""
    broker.save()
    log.topic("invoices").send_many(LOST)
    alone, member = log.topic("invoices").subscribe(start="earliest"), log.topic("invoices").subscribe(group="g")
    assert take(alone, len(LOST)) == take(member, len(LOST)) == LOST
    with broker.losing_data() as hidden:
        hidden.topic("salaries").send_many([b"secret"] * 20)
    until(lambda: "g" in log.groups())
    log.topic("invoices").send_many(NEW)
    assert take(alone, len(NEW)) == NEW
    assert until_last(member)[-len(NEW) :] == NEW
    log.delete_topic("invoices")
    with pytest.raises(logmq.UnknownTopic, match="deleted while it was being read"):
        next(alone)


def test_a_subscription_outlives_a_restore_that_undoes_the_deletion_of_its_topic(
    broker: RestorableBroker, log: logmq.Client
) -> None:
    """It was reading the topic that a producer had created in the place of the deleted one."""
    log.topic("orders").send_many(KEPT)
    broker.save()
    log.delete_topic("orders")
    log.topic("orders").send_many(LOST)
    subscription = log.topic("orders").subscribe(start="earliest")
    assert take(subscription, len(LOST)) == LOST
    with broker.losing_data() as hidden:
        hidden.topic("orders").send_many(NEW)
    assert take(subscription, len(NEW)) == NEW


def test_a_restart_sends_no_subscription_back(broker: RestorableBroker, log: logmq.Client) -> None:
    """Nor does it expel a member."""
    orders = log.topic("orders")
    orders.send_many(KEPT)
    alone, member = orders.subscribe(start="earliest"), orders.subscribe(group="g")
    assert take(alone, len(KEPT)) == take(member, len(KEPT)) == KEPT
    members, loss_epoch = log.describe_group("g").members, log.describe_topic("orders").loss_epoch
    broker.restart()
    orders.send_many(NEW)
    assert take(alone, len(NEW)) == take(member, len(NEW)) == NEW
    assert (log.describe_group("g").members, log.describe_topic("orders").loss_epoch) == (members, loss_epoch)


def test_a_member_that_closes_after_a_restore_commits_nothing(broker: RestorableBroker, log: logmq.Client) -> None:
    """Its successor gets every new message."""
    orders = log.topic("orders")
    orders.send_many(KEPT)
    with orders.subscribe(group="g", auto_commit=False) as member:
        assert take(member, len(KEPT)) == KEPT
        member.commit()
        broker.save()
        orders.send_many(LOST)
        *_, last = islice(member, len(LOST))
        broker.restore()
        with pytest.raises(logmq.PartitionLost):
            member.commit(last)
    orders.send_many(NEW)
    assert take(orders.subscribe(group="g"), len(NEW)) == NEW


async def test_a_late_commit_does_not_fit_the_member_that_has_joined_again(broker: RestorableBroker) -> None:
    """The restored group gives out the same member epochs as the lost one did."""
    cluster, changes = ClusterClient([Address("127.0.0.1", broker.port)], 60), Changes()
    member = GroupMemberClient(cluster, "g", "orders", changes.notify)
    member.read((await cluster.layout("orders", 60, create=True)).id)
    broker.save()
    staying = asyncio.create_task(member.send_heartbeats())
    await changes.until(lambda: member.assigned)
    identity = member._identity()
    await asyncio.to_thread(broker.restore)
    await changes.until(lambda: member.session and member.assigned)
    assert member.epoch == identity["member_epoch"]
    request = identity | {"topics": [{"name": "orders", "partitions": [{"index": 0, "offset": 15}]}]}
    _, answer = await cluster.ask_any(OFFSET_COMMIT, request, 60)
    staying.cancel()
    member.close()
    await cluster.close()
    assert answer.topics[0].partitions[0].code == Code.UNKNOWN_MEMBER_ID


# -- transactions ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("debit_is_lost", [False, True], ids=["open at the copy", "begun after the copy"])
def test_half_a_transaction_cannot_be_committed(
    broker: RestorableBroker, log: logmq.Client, debit_is_lost: bool
) -> None:
    """The transaction is aborted at the start, so readers need not wait for its timeout."""
    for name in ("debits", "credits"):
        log.create_topic(name)
    producer = confluent_kafka.Producer({"bootstrap.servers": broker.address, "transactional.id": "bank"})
    producer.init_transactions(30)
    producer.begin_transaction()
    if debit_is_lost:
        broker.save()
    producer.produce("debits", b"-100")
    assert producer.flush(30) == 0
    if not debit_is_lost:
        broker.save()
        producer.produce("credits", b"+100")
        assert producer.flush(30) == 0
    broker.restore()
    log.topic("debits").send(b"later")
    assert [one.value for one in log.topic("debits").read()] == [b"later"]
    if debit_is_lost:
        producer.produce("credits", b"+100")
    with pytest.raises(confluent_kafka.KafkaException, match=r"(?i)fenced"):
        producer.commit_transaction(30)
    assert list(log.topic("credits").read()) == []


# -- the command line --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("flags", [(), pytest.param(("--group=g",), marks=pytest.mark.long)], ids=["alone", "group"])
def test_consume_follows_a_topic_through_a_restore(
    broker: RestorableBroker, log: logmq.Client, flags: tuple[str, ...]
) -> None:
    log.topic("orders").send_many(KEPT)
    broker.save()
    log.topic("orders").send_many(LOST)
    command = ["consume", "orders", "--follow", "--retry=1m", "--count=45", f"--server={broker.address}", *flags]
    with subprocess.Popen(
        [sys.executable, "-m", "logmq", *command], env=environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        printed, errors = Output(process.stdout), Output(process.stderr)
        printed.wait_for(LOST[-1].decode())
        with broker.losing_data() as hidden:
            hidden.topic("orders").send_many(NEW)
        assert process.wait(60) == 0, errors.text
        assert printed.join().encode().split() == KEPT + LOST + NEW
        assert "orders/0 has lost offsets 5 to 14" in errors.join()
    if flags:
        assert log.describe_group("g").partitions[0].offset == len(KEPT + NEW)


# -- live streams ------------------------------------------------------------------------------------------------------


def read_events(broker: RestorableBroker, last_id: str, last: bytes) -> tuple[list[str], str]:
    """The values and problem codes up to the record `last`, and the id with which EventSource would reconnect."""
    url, found = f"http://{broker.address}/topics/orders/stream?offset=earliest", []
    with httpx2.stream("GET", url, headers={"Last-Event-ID": last_id} if last_id else {}, timeout=30) as response:
        assert response.status_code == 200
        for line in response.iter_lines():
            name, _, text = line.partition(": ")
            if name == "data":
                found.append(json.loads(text).get("value") or json.loads(text)["code"])
            elif name == "id" and found[-1:] == [last.decode()]:
                return found, text
    return found, last_id


@pytest.mark.parametrize("has_copy", [True, False], ids=["older copy", "empty"])
@pytest.mark.slow
def test_live_streams_resume_where_the_logs_diverge(
    broker: RestorableBroker, log: logmq.Client, has_copy: bool
) -> None:
    """Server-Sent Events do so by their last id, a WebSocket by its last position and the origin of its start."""
    log.topic("orders").send_many(KEPT)
    if has_copy:
        broker.save()
    log.topic("orders").send_many(LOST)
    _, last_id = read_events(broker, "", LOST[-1])
    with connect(f"ws://{broker.address}/topics/orders/stream") as socket:
        begin = json.loads(socket.recv(30))
    assert last_id == f"{begin['position']}@{begin['origin']}"
    assert last_id.startswith(f"14@{begin['epoch']}-")
    broker.restore()
    if not has_copy:  # a 404 would make EventSource give up
        assert read_events(broker, last_id, b"") == ([], last_id)
    log.topic("orders").send_many(NEW)
    found, last_id = read_events(broker, last_id, NEW[-1])
    assert found == ["RECORDS_LOST", *map(bytes.decode, NEW)]
    broker.restart()
    log.topic("orders").send(b"more")
    assert read_events(broker, last_id, b"more")[0] == ["more"]


def test_a_durable_stream_refuses_an_offset_whose_data_was_lost(broker: RestorableBroker) -> None:
    """Offsets from before the loss stay valid, and the offsets after it sort after them."""
    url, text = f"http://{broker.address}/streams/chat", {"Content-Type": "text/plain"}
    kept = httpx2.put(url, content="kept", headers=text).headers["Stream-Next-Offset"]
    broker.save()
    lost = httpx2.post(url, content="lost", headers=text).headers["Stream-Next-Offset"]
    tag = httpx2.get(url).headers["ETag"]
    broker.restore()
    assert httpx2.head(url).headers["Stream-Next-Offset"] == kept
    assert httpx2.post(url, content="new", headers=text).headers["Stream-Next-Offset"] > lost > kept
    assert httpx2.get(url, params={"offset": lost}).status_code == 410
    fork = {"Stream-Forked-From": "/streams/chat", "Stream-Fork-Offset": lost}
    assert httpx2.put(f"{url}-fork", headers=fork).status_code == 410
    assert httpx2.get(url, params={"offset": kept}).text == "new"
    assert httpx2.get(url, headers={"If-None-Match": tag}).text == "keptnew"
