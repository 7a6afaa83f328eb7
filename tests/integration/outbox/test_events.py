"""Events that are sent through an outbox, and outboxes that a factory creates again."""

import msgspec
import pytest
import sqlalchemy as sa
from sqlalchemy.orm import Session
from tests.integration.outbox.shop import at_step, new_shop, relay_batch

import logmq
from logmq.api.outbox.messages import Message
from logmq.sqlalchemy import Outbox


@pytest.fixture
def sqlite_shop(logmq_own_broker, tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    return new_shop(logmq_own_broker, engine)


def contents(topic) -> list:
    return [(message.key, message.value) for message in topic.read()]


def test_an_event_is_stored_if_and_only_if_it_is_committed(shop):
    orders = shop.log.topic("orders", type=dict)
    with Session(shop.engine) as session:
        shop.outbox.send(session, orders, {"n": 1})
        session.rollback()
        shop.outbox.send(session, orders, {"n": 2}, key="k", headers={"source": "shop"})
        shop.outbox.send(session, orders, None, key="k")
        session.commit()

    shop.work()
    assert contents(orders) == [("k", {"n": 2}), ("k", None)]
    assert next(iter(orders.read())).headers["source"] == "shop"
    assert "orders" not in [queue.topic for queue in shop.log.queues()]
    assert shop.row_count() == 0


def die() -> None:
    raise ConnectionError("the relay has died")


def test_a_second_relay_repeats_no_event_and_keeps_the_newest_last(sqlite_shop, monkeypatch):
    """Compaction has removed the first event of the key `a` by the time that the second relay looks for it."""
    shop = sqlite_shop
    states = shop.log.topic("states", type=str)
    with shop.engine.begin() as connection:
        for key, value in [("a", "old"), ("b", "only"), ("a", "new")]:
            shop.outbox.send(connection, states, value, key=key)
    at_step(shop.engine, "between sending and deleting", die)
    with pytest.raises(ConnectionError):
        relay_batch(shop)

    shop.log.move_time(10)
    relay = shop.outbox._relay(shop.log)
    stored_jobs = relay.stored_jobs
    monkeypatch.setattr(relay, "stored_jobs", lambda topic, rows: stored_jobs(topic, rows[1:]))
    assert relay.relay_batch()
    relay._table.disconnect()
    assert contents(states)[3:] == [("a", "old"), ("a", "new")]


def test_earlier_releases_cannot_take_an_event_for_a_job(sqlite_shop):
    with sqlite_shop.engine.begin() as connection:
        sqlite_shop.outbox.send(connection, sqlite_shop.log.topic("orders"), b"x")
        message = connection.scalar(sa.text("SELECT message FROM logmq_outbox"))
    with pytest.raises(msgspec.DecodeError):
        msgspec.msgpack.decode(message, type=Message)


def test_wrong_arguments_of_send_raise(sqlite_shop):
    send = sqlite_shop.outbox.send
    orders = sqlite_shop.log.topic("orders", type=dict)
    with sqlite_shop.engine.begin() as connection, logmq.Client() as other:
        with pytest.raises(TypeError, match=r"mq\.topic"):
            send(connection, "orders", {})
        with pytest.raises(TypeError, match="must be dict"):
            send(connection, orders, 7)
        with pytest.raises(TypeError, match="cannot send with 'if_last'"):
            send(connection, orders, {}, if_last=None)
        with pytest.raises(ValueError, match="another client"):
            send(connection, other.topic("orders"), b"")
    assert sqlite_shop.row_count() == 0


def test_a_worker_without_tasks_relays_events_and_takes_no_jobs(sqlite_shop):
    job = sqlite_shop.ship.enqueue(1)
    with logmq.Client(sqlite_shop.log.address) as mq:
        outbox = Outbox(mq, sqlite_shop.engine, sa.MetaData())
        with sqlite_shop.engine.begin() as connection:
            outbox.send(connection, mq.topic("orders"), b"x")
        mq.work(timeout=0)
        assert contents(mq.topic("orders")) == [(None, b"x")]
    assert job.status().state == "ready"


@pytest.mark.parametrize(("is_test", "shipped"), [(True, [2]), (False, [1, 2])])
def test_outboxes_can_share_their_metadata(sqlite_shop, tmp_path, monkeypatch, is_test, shipped):
    """In a test, the first is left over from an earlier call of the factory. Otherwise it has a database of its own."""
    shop = sqlite_shop
    shop.order(1)
    engine = sa.create_engine(f"sqlite:///{tmp_path}/other.db", poolclass=sa.NullPool)
    second = Outbox(shop.log, engine, shop.metadata)
    shop.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        second.enqueue(session, shop.ship, 2)

    if not is_test:
        monkeypatch.setattr("logmq.sqlalchemy.outbox.test_brokers", set())
    assert sorted(shop.work()) == shipped


def test_clients_of_different_brokers_cannot_share_a_table():
    engine, metadata = sa.create_engine("sqlite://"), sa.MetaData()
    clients = [logmq.Client("first.invalid:1"), logmq.AsyncClient("first.invalid:1")]
    for mq in clients:
        Outbox(mq, engine, metadata)
    with pytest.raises(ValueError, match="give this one another table_name"):
        Outbox(logmq.Client("second.invalid:1"), engine, metadata)
