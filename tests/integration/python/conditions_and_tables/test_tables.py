"""Live tables with real threads, sockets and processes. tests/simulation/product/tables has their faults."""

import os
import shutil
import threading
from collections.abc import Iterator, Mapping, MutableMapping
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.integration import users_stage
from tests.support.waiting import until

import logmq
from logmq.wire.acl import parse_rule

directory_with_root = users_stage.directory_with_root
stage = users_stage.stage

COMPACT = {"cleanup.policy": "compact"}


@dataclass
class Price:
    cents: int


@pytest.fixture(scope="module", params=["Client", "Broker"])
def mq(request: pytest.FixtureRequest, broker: logmq.Broker) -> Iterator[logmq.Log]:
    if request.param == "Broker":
        yield broker
        return
    with logmq.Client(broker.address) as client:
        yield client


@pytest.fixture
def prices(mq: logmq.Log, name: str) -> logmq.Topic[Price]:
    mq.create_topic(name, 2, COMPACT)
    return mq.topic(name, Price)


def test_a_table_is_a_typed_read_only_mapping(prices) -> None:
    prices.send(Price(1), key="tea")
    receipt = prices.send(Price(2), key="tea")
    prices.send(Price(3), key="coffee")
    prices.send(None, key="coffee")

    with prices.table() as table:
        assert isinstance(table, Mapping)
        assert not isinstance(table, MutableMapping)
        assert (len(table), list(table), list(table.values())) == (1, ["tea"], [Price(2)])
        assert (table.message("tea").partition, table.message("tea").offset) == receipt
        assert table.message("coffee") is None
        with pytest.raises(KeyError):
            table["coffee"]

        table["tea"].cents = 100
        assert table[b"tea"] == Price(2)
        assert not table.is_stale
    assert table.is_stale
    assert table == {"tea": Price(2)}


def test_wrong_arguments_and_calls_outside_the_block_raise(prices) -> None:
    table = prices.table()
    with pytest.raises(RuntimeError, match="with block"):
        len(table)
    with table:
        with pytest.raises(TypeError):
            table.get(1)
        with pytest.raises(TypeError):
            table.wait_for(None)
        with pytest.raises(ValueError, match="timeout"):
            table.changes(timeout=-1)
        with pytest.raises(RuntimeError, match="already open"):
            table.__enter__()
    with pytest.raises(logmq.ClientClosed):
        table.catch_up()


def test_a_value_of_the_wrong_type_concerns_only_its_key(mq, prices) -> None:
    prices.send(Price(1), key="tea")
    with prices.table() as table:
        table.wait_for(mq.topic(prices.name).send(b"free", key="tea"))
        table.wait_for(prices.send(Price(2), key="coffee"))
        assert "tea" in table
        assert table["coffee"] == Price(2)
        with pytest.raises(logmq.DecodeError):
            table.get("tea")


def test_binary_keys_count_and_messages_without_keys_do_not(mq, name) -> None:
    """A JSON null is a value, not a tombstone."""
    topic = mq.topic(name, int | None)
    topic.send(1, key=b"\xff")
    topic.send(2, key="")
    topic.send(3)
    mq.topic(name).send(b"null", key="null")
    mq.alter_topic(name, settings=COMPACT)
    with topic.table() as table:
        assert table == {"\udcff": 1, "": 2, "null": None}
        assert table[b"\xff"] == 1


def test_a_missing_or_uncompacted_topic_is_refused(mq, name) -> None:
    topic = mq.topic(name)
    with pytest.raises(logmq.UnknownTopic), topic.table():
        pass
    topic.send(b"", key="tea")
    with pytest.raises(logmq.RequestError, match=r"cleanup\.policy=compact"), topic.table():
        pass


def test_a_loop_sees_one_moment(prices) -> None:
    prices.send_many([Price(cents) for cents in range(10)], key=lambda price: str(price.cents))
    with prices.table() as table:
        seen = []
        for key, price in table.items():
            table.wait_for(prices.send(None, key=str(9 - int(key))))
            seen.append(price.cents)
        assert sorted(seen) == list(range(10))
        assert not table


def test_closing_the_client_ends_a_loop_over_changes(broker: logmq.Broker, name: str) -> None:
    with logmq.Client(broker.address) as client:
        client.create_topic(name, settings=COMPACT)
        topic = client.topic(name)
        table = topic.table().__enter__()
        keys: list[str] = []
        loop = threading.Thread(target=keys.extend, args=(table.changes(),))
        loop.start()
        topic.send(b"", key="tea")
        until(lambda: keys)
    loop.join()
    assert keys == ["tea"]
    assert table.is_stale


@pytest.mark.slow
def test_only_committed_transactions_count(broker: logmq.Broker, name: str) -> None:
    from confluent_kafka import Producer  # noqa: PLC0415

    broker.create_topic(name, settings=COMPACT)
    topic = broker.topic(name)
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": name})
    producer.init_transactions()

    with topic.table() as table:
        for value, end in [(b"committed", producer.commit_transaction), (b"aborted", producer.abort_transaction)]:
            producer.begin_transaction()
            producer.produce(name, value, "tea")
            producer.flush()
            table.catch_up()
            assert table.get("tea") != value
            end()
        table.wait_for(topic.send(b"", key="last"))
        with topic.table() as loaded:
            assert table == loaded == {"tea": b"committed", "last": b""}


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_follows_by_itself(broker: logmq.Broker, name: str) -> None:
    with logmq.Client(broker.address) as client:
        client.create_topic(name, settings=COMPACT)
        topic = client.topic(name, int)
        topic.send(1, key="parent")
        with topic.table() as table:
            if (child := os.fork()) == 0:
                try:
                    table.wait_for(topic.send(2, key="child"), timeout=20)
                    os._exit(table != {"parent": 1, "child": 2})
                finally:
                    os._exit(1)
            assert os.waitpid(child, 0)[1] == 0
            table.catch_up()
            assert table["child"] == 2


@pytest.mark.slow
def test_a_table_loads_again_after_a_restore(tmp_path: Path) -> None:
    """The restored broker has reused the offsets by the time that the table reaches it."""
    live, saved = tmp_path / "live", tmp_path / "saved"
    with logmq.Broker(live) as broker:
        broker.create_topic("prices", settings=COMPACT)
        broker.topic("prices", int).send(1, key="saved")
        address = broker.address
    port = int(address.rpartition(":")[2])
    shutil.copytree(live, saved)

    with logmq.Client(address) as client:
        with logmq.Broker(live, port=port) as broker:
            broker.topic("prices", int).send(2, key="lost")
            table = client.topic("prices", int).table().__enter__()
        with logmq.Broker(saved) as broker:
            broker.topic("prices", int).send_many([3, 4], key=str)
        with logmq.Broker(saved, port=port):
            table.catch_up()
            assert table == {"saved": 1, "3": 3, "4": 4}


@pytest.mark.slow
def test_a_table_needs_only_the_right_to_read_and_waits_while_that_is_revoked(stage: users_stage.Stage) -> None:
    stage.log.create_topic("prices", settings=COMPACT)
    prices = stage.log.topic("prices", int)
    prices.send(1, key="tea")
    stage.admin.add_user("bob", users_stage.PASSWORD)
    right = parse_rule("allow User:bob read topic:prices")

    with logmq.Client(stage.broker.address, user="bob", password=users_stage.PASSWORD) as bob:
        with pytest.raises(logmq.NotAuthorized), bob.topic("prices").table():
            pass
        stage.admin.add_acl(right)
        with bob.topic("prices", int).table() as table:
            stage.admin.remove_acl(right)
            receipt = prices.send(2, key="tea")
            with pytest.raises(logmq.NotAuthorized):
                table.wait_for(receipt)
            assert table == {"tea": 1}

            stage.admin.add_acl(right)
            table.wait_for(receipt)
            assert table == {"tea": 2}


def test_equal_messages_are_not_unequal() -> None:
    assert (logmq.Record("prices", 0, 0, 1) != logmq.Record("prices", 0, 0, 1)) is False
