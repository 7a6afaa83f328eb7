"""Applications that share an outbox table relay their own rows, and those that nobody else would."""

from types import SimpleNamespace

import msgspec
import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from tests.integration.outbox.marks import on_any_database
from tests.integration.outbox.shop import Shop, async_url, new_shop
from tests.integration.python.programs import add_root

import logmq.testing
from logmq.api.outbox.messages import OWNER, decode_message
from logmq.client import Client as TextClient
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.acl import parse_rule


@pytest.fixture(autouse=True)
def patient_reports(monkeypatch):
    """A busy machine must not make a relay skip a report."""
    monkeypatch.setattr("logmq.api.outbox.reports._REPORT_TIME_MAX_S", 60)


@pytest.fixture
def shops(logmq_own_broker, engine):
    address = logmq_own_broker.address
    with logmq.Client(address, application="shop") as one, logmq.Client(address, application="shop2") as other:
        yield new_shop(one, engine), new_shop(other, engine)


def send(shop, topic: str, value: str) -> None:
    with shop.engine.begin() as connection:
        shop.outbox.send(connection, shop.log.topic(topic, str), value)


def test_each_relays_only_its_own_jobs_and_a_shared_topic_keeps_its_order(shops):
    one, other = shops
    other.work()
    other.order(1)
    send(other, "events", "other")
    one.order(2)
    send(one, "events", "one")

    assert (one.work(), one.row_count(), one.log.list_outboxes()[0].backlog) == ([2], 1, 0)
    assert (other.work(), other.row_count()) == ([1], 0)
    events = list(one.log.topic("events", str).read())
    assert [(event.value, OWNER in event.headers) for event in events] == [("other", False), ("one", False)]


@on_any_database
def test_the_rows_of_an_application_with_another_broker_stay_and_are_reported(logmq_own_broker, engine, monkeypatch):
    with (
        logmq.testing.Broker() as other_broker,
        logmq.Client(logmq_own_broker.address, application="shop") as here,
        logmq.Client(other_broker.address, application="blog") as there,
    ):
        shop, blog = new_shop(here, engine), new_shop(there, engine)
        blog.order(1)
        send(blog, "events", "blog")
        shop.order(2)
        later = SimpleNamespace(now_ms=lambda: SYSTEM_CLOCK.now_ms() + 61_000)
        monkeypatch.setattr("logmq.api.outbox.reports.SYSTEM_CLOCK", later)
        assert (shop.work(), shop.row_count()) == ([2], 2)
        assert [name for name in here.topics() if name.startswith(("blog", "events"))] == []
        assert here.list_outboxes()[0].unrelayed_topic == "blog.queue.default"

        assert (blog.work(), blog.row_count()) == ([1], 0)


@pytest.mark.parametrize(("named", "left_count"), [([], 1), (["shop2"], 0)])
def test_a_relay_without_an_answer_sends_only_the_rows_of_named_applications(
    shops, engine, logmq_own_broker, monkeypatch, named, left_count
):
    monkeypatch.setattr("logmq.broker.outboxes.OUTBOXES_MAX", 0)
    with logmq.Client(logmq_own_broker.address, application="shop") as log:
        shop = Shop(log, engine, other_applications=named)
        shops[1].order(1)
        shop.order(2)
        assert (shop.work(), shop.row_count()) == ([2], left_count)


@on_any_database
def test_the_rows_of_a_named_application_without_workers_are_relayed(shops, engine, logmq_own_broker):
    without = shops[1]
    with logmq.Client(logmq_own_broker.address, application="shop") as log:
        with_workers = Shop(log, engine, other_applications=["shop2"])
        for number in range(4):
            send(without if number % 2 else with_workers, "events", str(number))
        without.order(1)
        with_workers.work()
    assert [event.value for event in without.log.topic("events", str).read()] == ["0", "1", "2", "3"]
    assert without.row_count() == 0


@on_any_database
def test_rows_are_adopted_while_their_application_is_scaled_to_zero(shops, logmq_own_broker):
    one, other = shops
    other.work()
    other.order(1, 2)
    logmq_own_broker.move_time(31)
    assert (one.work(), one.row_count(), other.work()) == ([], 0, [1, 2])

    other.order(3)
    assert (one.work(), one.row_count()) == ([], 1)


def test_an_async_driver_tells_the_rows_apart(shops, database_url):
    one, other = shops
    one.order(1, 2)
    other.order(3)
    engine = create_async_engine(async_url(database_url), poolclass=sa.NullPool)
    table = Shop(one.log, engine).outbox._relay(one.log)._table
    survey = table.survey()
    assert len(table.oldest(0, 10)) == 2
    table.disconnect()
    assert (survey.backlog_count, [rows.group for rows in table.undecided]) == (2, ["shop2"])


def test_a_row_of_an_earlier_release_is_relayed_by_any(shops):
    one, other = shops
    other.work()
    other.order(1)
    table = one.outbox._table
    with one.engine.begin() as connection:
        without_owner = msgspec.msgpack.encode(decode_message(connection.scalar(sa.select(table.c.message))))
        connection.execute(table.update().values(message=without_owner))
    assert (one.work(), one.row_count(), other.work()) == ([], 0, [1])


@pytest.mark.slow
@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
def test_with_separate_rights_no_job_is_delayed(engine, tmp_path):
    """The first worker starts before the broker has heard of the other application."""
    add_root(tmp_path / "data")
    with (
        logmq.testing.Broker(tmp_path / "data", authentication="required") as broker,
        TextClient(f"logmq://root:correct%20horse@{broker.address}") as admin,
        logmq.Client(broker.address, application="shop", user="shop", password="another horse") as one,
        logmq.Client(broker.address, application="blog", user="blog", password="another horse") as other,
    ):
        for name in ("shop", "blog"):
            admin.add_user(name, "another horse")
            admin.add_acl(parse_rule(f"allow User:{name} all topic:{name}.*"))
            admin.add_acl(parse_rule(f"allow User:{name} all group:{name}"))
        shop, blog = new_shop(one, engine), new_shop(other, engine)
        for number in range(20):
            shop.order(number)
            blog.order(number)
        assert shop.work() == blog.work() == list(range(20))

        send(shop, "blog.events", "forbidden")
        blog.work()
        shop.work()
        assert [(outbox.refused, outbox.refused_rows) for outbox in one.list_outboxes()] == [(1, [])]
        assert [outbox.refused for outbox in other.list_outboxes()] == [0]

        shop.order(20)
        broker.move_time(31)
        blog.work()
        assert [outbox.refused for outbox in other.list_outboxes()] == [0], "it has no right to send the job"
        assert shop.work()[-1] == 20
