"""`logmq.Broker`: a broker inside a program, for its clients and for direct calls."""

import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import Producer

import logmq
from logmq import BrokerClosed
from logmq.client import Client
from logmq.errors import DirectoryInUse, InvalidConfig, KeyMissing, MessageTooLarge, UnknownPartition, UnknownTopic


def test_clients_and_the_program_see_the_same_messages() -> None:
    """What a Kafka client stores is read directly, and the other way round."""
    with logmq.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.address})
        producer.produce("orders", "first", key="k")
        producer.flush()
        assert broker.append("orders", "second", key="k", headers={"a": "b"}) == 1
        first, second = broker.read("orders")
        assert (first.payload, first.key, second.payload) == (b"first", b"k", b"second")
        assert (second.headers, second.next_offset) == ((("a", b"b"),), 2)
        with Client(broker.address) as client:
            assert [message.payload for message in client.messages("orders")] == [b"first", b"second"]


def run(program: str) -> str:
    """What a new interpreter prints that runs this."""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50, check=False)
    assert (done.stderr, done.returncode) == ("", 0)
    return done.stdout


def test_the_first_message_loads_only_what_it_needs() -> None:
    """What serves clients, groups, transactions and compacted topics comes with the first of them."""
    serving = {
        "logmq.server.reception",
        "logmq.server.tls",
        "logmq.security.security",
        "logmq.protocols.text.connection",
    }
    others = {
        "logmq.broker.groups.coordinator",
        "logmq.broker.transactions.coordinator",
        "logmq.storage.local.compaction.compaction",
        "logmq.storage.local.recovery.logs",
        "logmq.embedded.direct",
    }
    shown = run(
        "import sys, logmq\n"
        "from logmq.client import Client\n"
        f"serving, others = {serving}, {others}\n"
        "broker = logmq.Broker(); broker.append('orders', 'one'); print((serving | others) & set(sys.modules))\n"
        "print(Client(broker.address).produce('orders', b'two'), serving - set(sys.modules), others & set(sys.modules))"
    )
    assert shown == "set()\n7 set() set()\n"


def test_garbage_is_collected_as_before() -> None:
    """Python looks for none while it loads the broker, and a program may have frozen its objects or forbidden it."""
    assert run("import gc, logmq; logmq.Broker; print(gc.isenabled(), gc.get_freeze_count())") == "True 0\n"
    program = (
        "import gc, logmq; gc.disable(); gc.freeze(); logmq.Broker; print(gc.isenabled(), gc.get_freeze_count() > 0)"
    )
    assert run(program) == "False True\n"


def test_data_stays_where_a_path_is_given(tmp_path: Path) -> None:
    """Also after a program that ends without closing it."""
    program = f"import logmq; broker = logmq.Broker({str(tmp_path)!r}); print(broker.append('orders', 'one'))"
    assert run(program) == "0\n"
    with logmq.Broker(tmp_path) as broker:
        assert broker.append_many("orders", [b"two", b"three"]) == [7, 14]
        assert [message.payload for message in broker.read("orders", 7, count=1)] == [b"two"]
        broker.commit("readers", "orders", 14)
        with pytest.raises(DirectoryInUse):
            logmq.Broker(tmp_path).start()
    with logmq.Broker(tmp_path) as broker:
        assert broker.committed("readers", "orders") == 14


def test_threads_append_at_once() -> None:
    """Each learns the offsets of its own messages, and lists stay together."""
    with logmq.Broker() as broker, ThreadPoolExecutor(8) as threads:
        lists = [[f"{number}-{index}" for index in range(3)] for number in range(200)]
        stored = list(threads.map(partial(broker.append_many, "orders"), lists))
        found = {message.offset: message.payload.decode() for message in broker.read("orders")}
        assert [[found[offset] for offset in offsets] for offsets in stored] == lists
        assert len(found) == 600


def test_a_list_is_stored_as_a_whole_or_not_at_all() -> None:
    """Also in a topic for messages with keys, which has its own limits."""
    with logmq.Broker(message_size_max_bytes=2000) as broker:
        broker.create_topic("keyed", 2)
        broker.create_topic("compacted", 1, {"cleanup.policy": "compact"})
        for topic in ("plain", "keyed"):
            assert len(broker.append_many(topic, ["a", b"b"])) == 2
            with pytest.raises(MessageTooLarge):
                broker.append_many(topic, ["c", "d" * 2001])
            with pytest.raises(UnknownPartition):
                broker.append(topic, "e", partition=2)
            assert [message.payload for message in broker.read(topic)] == [b"a", b"b"]
        with pytest.raises(KeyMissing):
            broker.append("compacted", "f")


def test_a_broker_without_a_path_leaves_no_files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Its files are gone when it is closed, or when the program ends."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with logmq.Broker() as broker:
        broker.append("orders", "one")
        assert list(tmp_path.iterdir())
    assert not list(tmp_path.iterdir())


def test_follow_yields_new_messages_until_the_broker_closes() -> None:
    """It waits for messages, and `close` is no error for it."""
    with logmq.Broker() as broker:
        broker.append("orders", "old")
        following = broker.follow("orders", "earliest")
        assert next(following).payload == b"old"
        broker.append("orders", "new")
        assert next(following).payload == b"new"
    assert list(following) == []


def test_a_broker_that_cannot_be_used_says_why() -> None:
    """After it was closed, in a process that was forked, and with a setting that does not exist."""
    broker = logmq.Broker(partition_count=3).start()
    with pytest.raises(UnknownTopic):
        list(broker.read("nothing"))
    child = os.fork()
    if child == 0:
        try:
            broker.append("orders", "one")
        except BrokerClosed as error:
            os._exit(0 if "forked" in str(error) else 1)
        os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    broker.close()
    broker.close()
    with pytest.raises(BrokerClosed):
        broker.append("orders", "one")
    with pytest.raises(InvalidConfig, match="did you mean partition_count"):
        logmq.Broker(partitions_count=3)


async def test_the_broker_works_inside_an_event_loop() -> None:
    """Start and end do not block it."""
    async with logmq.Broker() as broker, logmq.client.connect(broker.address) as client:
        assert await client.produce("orders", b"one") == 0


async def test_an_async_block_closes_the_brokers_client_and_keeps_its_messages(tmp_path):
    async with logmq.Broker(tmp_path) as broker:
        topic = broker.aio.topic("t")
        await topic.send(b"kept")
    with pytest.raises(logmq.ClientClosed):
        await topic.send(b"late")

    async with logmq.Broker(tmp_path) as broker:
        assert [message.value async for message in broker.aio.topic("t").read()] == [b"kept"]
