"""A row that cannot become a job stays in the table, is reported, and holds up no other."""

from datetime import UTC, datetime

import msgspec
import pytest
import sqlalchemy as sa
from tests.integration.outbox.shop import new_shop, relay_batch
from tests.integration.python.programs import add_root
from tests.support.waiting import until

import logmq.testing
from logmq.api.outbox.messages import Message, encode_message
from logmq.api.outbox.relay import OUTBOX_RETRY_MS
from logmq.client import Client as TextClient
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import EXPIRES, OUTBOX_ID
from logmq.wire.acl import parse_rule

TOPIC = "tasks.queue.default"


@pytest.fixture
def database_url(new_database):
    return new_database("sqlite")


def insert(shop, topic: str, message: bytes) -> None:
    with shop.engine.begin() as connection:
        connection.execute(shop.outbox._table.insert(), {"topic": topic, "message": message})


def job_with(shop, headers=None, value=b"{}") -> bytes:
    return encode_message("refused", shop.log.topic(TOPIC), value, None, headers)


FAULTS = {
    "an invalid header": lambda shop: insert(shop, TOPIC, job_with(shop, [(EXPIRES, b"never")])),
    "too large for the topic": lambda shop: insert(shop, TOPIC, job_with(shop, value=bytes(2_000_000))),
    "an internal topic": lambda shop: insert(shop, "__consumer_offsets", job_with(shop)),
    "an invalid topic": lambda shop: insert(shop, "no topic", job_with(shop)),
    "a damaged message": lambda shop: insert(shop, TOPIC, job_with(shop)[:-1]),
}


@pytest.mark.parametrize("partition_count", [1, 3])
@pytest.mark.parametrize("fault", FAULTS)
def test_the_neighbours_of_a_refused_row_are_sent_once(shop, caplog, fault, partition_count):
    shop.log.create_topic(TOPIC, partition_count)
    shop.order(*range(5))
    FAULTS[fault](shop)
    shop.order(*range(5, 10))
    assert relay_batch(shop)
    assert shop.row_count() == 1
    until(lambda: "rows [6] of the outbox" in caplog.text)

    shop.order(10)
    shop.log.move_time(OUTBOX_RETRY_MS / 1000 + 1)
    assert relay_batch(shop)
    assert shop.row_count() == 1
    orders = [job.value["args"][0] for job in shop.log.topic(TOPIC, dict).read()]
    assert (orders if partition_count == 1 else sorted(orders)) == list(range(11))


def test_many_jobs_that_expire_at_the_epoch_hold_up_no_other(shop):
    expired = shop.ship.using(expires=datetime.fromtimestamp(0, UTC))
    with shop.engine.begin() as connection:
        for order in range(10):
            shop.outbox.enqueue(connection, expired, "expired")
            shop.outbox.enqueue(connection, shop.ship, order)
    assert shop.work() == list(range(10))


@pytest.mark.slow
def test_a_row_for_a_forbidden_topic_holds_up_no_other(engine, tmp_path, caplog):
    add_root(tmp_path / "data")
    with (
        logmq.testing.Broker(tmp_path / "data", authentication="required") as broker,
        TextClient(f"logmq://root:correct%20horse@{broker.address}") as admin,
        logmq.Client(broker.address, user="ada", password="another horse") as log,
    ):
        admin.add_user("ada", "another horse")
        admin.add_acl(parse_rule(f"allow User:ada all topic:{TOPIC}"))
        shop = new_shop(log, engine)
        insert(shop, "tasks.queue.forbidden", job_with(shop))
        shop.order(1, 2)

        assert relay_batch(shop)
        assert (shop.row_count(), len(list(log.topic(TOPIC).read()))) == (1, 2)
        until(lambda: "rows [1] of the outbox" in caplog.text)


@pytest.mark.slow
def test_a_row_that_is_too_large_for_any_request_holds_up_no_other(shop):
    """The row was never sent, so the next try need not search the topic."""
    insert(shop, TOPIC, job_with(shop, value=bytes(101 * 2**20)))
    shop.order(1)
    assert relay_batch(shop)
    with shop.engine.connect() as connection:
        assert connection.execute(sa.text("SELECT id, try_count FROM logmq_outbox")).all() == [(1, 0)]


@pytest.mark.parametrize("partition_count", [1, 3])
@pytest.mark.parametrize("size", [8_100, 100_000])
def test_a_lowered_request_limit_holds_up_no_row_that_fits(engine, caplog, size, partition_count):
    """Those do not fit in one request together. The smaller size exceeds the limit only with what a request adds."""
    orders = [str(number) * 3000 for number in range(10)]
    with logmq.testing.Broker(kafka_request_size_max_bytes="8KiB") as broker:
        broker.create_topic(TOPIC, partition_count)
        shop = new_shop(broker, engine)
        insert(shop, TOPIC, job_with(shop, value=bytes(size)))
        shop.order(*orders)

        assert relay_batch(shop)
        assert shop.row_count() == 1
        assert sorted(job.value["args"][0] for job in broker.topic(TOPIC, dict).read()) == orders
        until(lambda: "rows [1] of the outbox" in caplog.text)


def test_a_row_that_fits_in_a_request_when_it_is_compressed_is_relayed(engine):
    with (
        logmq.testing.Broker(kafka_request_size_max_bytes="8KiB") as broker,
        logmq.Client(broker.address, compression="zstd") as log,
    ):
        shop = new_shop(log, engine)
        shop.order(str(list(range(500))) * 10)
        assert relay_batch(shop)
        assert shop.row_count() == 0


def test_a_refused_job_says_why_it_waits(shop):
    with shop.engine.begin() as connection:
        job = shop.outbox.enqueue(connection, shop.ship, "x" * 2_000_000)
    assert "refused" not in job.status().wait_reason
    relay_batch(shop)
    assert "the broker has refused it" in job.status().wait_reason
    with pytest.raises(logmq.TimedOut, match="the broker has refused it"):
        job.result(timeout=0)


def test_an_unknown_job_header_is_refused_in_a_new_row_and_relayed_in_a_stored_row(shop):
    headers = [("logmq-job-exclusiv", b"a")]
    with pytest.raises(InvalidJobHeader, match="no job header has this name"):
        job_with(shop, headers)

    insert(shop, TOPIC, msgspec.msgpack.encode(Message("old", b"{}", None, [*headers, (OUTBOX_ID, b"old")])))
    assert relay_batch(shop)
    assert shop.row_count() == 0
    assert [one.headers["logmq-job-exclusiv"] for one in shop.log.topic(TOPIC).read()] == ["a"]
