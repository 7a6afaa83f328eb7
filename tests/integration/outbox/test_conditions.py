"""Dependencies, unique keys, delays and expiry times hold for jobs that go through the outbox."""

import msgspec
import pytest
from tests.integration.outbox.marks import on_any_database, on_sqlite
from tests.integration.outbox.shop import new_shop, relay_batch

import logmq
from logmq.api.outbox.messages import ENQUEUED, decode_message

HOUR = 3600


@on_any_database
def test_a_child_waits_for_a_parent_of_the_same_transaction_in_another_queue(shop):
    """The first row belongs to the child's queue, so the relay sends the child before its parent."""
    price = shop.log.task(name="price", queue="prices")(lambda order: 10 * order)
    bill = shop.log.task(name="bill")(lambda: [job.result() for job in price.parents()])
    with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship, 7)
        parent = shop.outbox.enqueue(connection, price, 7)
        child = shop.outbox.enqueue(connection, bill.using(after=parent))

    shop.log.work(queues=["default"], timeout=0, raise_errors=True)
    assert (shop.shipped, child.status().state) == ([7], "waiting")
    shop.log.move_time(10)
    shop.work()
    assert child.result(0) == [70]


@on_any_database
def test_unique_jobs_of_several_transactions_become_one(shop):
    ship = shop.ship.using(unique=True, delay=3600)
    jobs = []
    for order in (7, 7, 8):
        with shop.engine.begin() as connection:
            jobs.append(shop.outbox.enqueue(connection, ship, order))
    assert shop.work() == []

    shop.log.move_time(3601)
    assert sorted(shop.work()) == [7, 8]
    assert [job.status().state for job in jobs] == ["done"] * 3


@pytest.mark.parametrize(
    ("options", "state"),
    [
        ({"expires": HOUR}, "expired"),
        ({"expires": 3 * HOUR}, "done"),
        ({"delay": HOUR}, "done"),
        ({"delay": 3 * HOUR}, "delayed"),
        ({"delay": HOUR, "expires": HOUR / 2}, "expired"),
        ({"delay": HOUR, "expires": 1.5 * HOUR}, "done"),
        ({"debounce": HOUR, "expires": HOUR / 2}, "expired"),
        ({"debounce": HOUR}, "delayed"),
    ],
    ids=str,
)
@on_sqlite
def test_durations_count_from_the_enqueue_of_a_job_that_is_relayed_two_hours_later(shop, options, state):
    with shop.engine.begin() as connection:
        job = shop.outbox.enqueue(connection, shop.ship.using(**options), 7)
    shop.log.move_time(2 * HOUR)
    assert shop.work() == ([7] if state == "done" else [])
    assert job.status().state == state


def test_a_relayed_job_or_event_has_only_the_rest_of_its_time(shop):
    events = shop.log.topic("events", type=int)
    with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship.using(delay=3 * HOUR), 7)
        stale = shop.outbox.enqueue(connection, shop.ship.using(expires=3 * HOUR), 8)
        shop.outbox.send(connection, events, 9, delay=3 * HOUR)
    shop.log.move_time(2 * HOUR)
    assert relay_batch(shop)
    assert stale.status().state == "ready"

    shop.log.move_time(HOUR + 2)
    assert (shop.work(), stale.status().state) == ([7], "expired")
    with shop.log.worker("readers") as worker:
        (event,) = worker.take(topics=[events])
        event.done()
    assert ENQUEUED not in event.headers


@on_sqlite
def test_jobs_with_equal_delays_become_due_in_their_order(shop):
    with shop.engine.begin() as connection:
        for number in range(150):
            shop.outbox.enqueue(connection, shop.ship.using(delay=HOUR, exclusive="key"), number)
    assert relay_batch(shop)
    shop.log.move_time(2 * HOUR)
    assert shop.work() == list(range(150))


@on_sqlite
def test_the_durations_in_a_row_without_its_time_count_from_the_relay(shop):
    """Releases up to 0.14 have stored such rows."""
    with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship.using(delay=HOUR, expires=HOUR), 7)
        message = decode_message(connection.exec_driver_sql("SELECT message FROM logmq_outbox").scalar())
        message.headers[:] = [header for header in message.headers if header[0] != ENQUEUED]
        connection.exec_driver_sql("UPDATE logmq_outbox SET message = ?", (msgspec.msgpack.encode(message),))
    shop.log.move_time(5 * HOUR)
    assert shop.work() == []

    shop.log.move_time(1.5 * HOUR)
    assert shop.work() == [7]


@on_sqlite
def test_the_durations_of_a_job_in_an_outbox_do_not_depend_on_the_clock_of_the_broker(logmq_own_broker, engine):
    logmq_own_broker.move_time(5 * HOUR)
    with logmq.Client(logmq_own_broker.address) as mq:
        shop = new_shop(mq, engine)
        with engine.begin() as connection:
            shop.outbox.enqueue(connection, shop.ship.using(expires=HOUR), 7)
            shop.outbox.enqueue(connection, shop.ship.using(delay=HOUR), 8)
        assert shop.work() == [7]
