"""Each row is stored once and in order, wherever its relays are frozen or killed (decision 37)."""

import os
import time
from collections import defaultdict
from contextlib import ExitStack
from random import Random

import confluent_kafka
import pytest
import sqlalchemy as sa
from tests.integration.outbox.marks import on_sqlite
from tests.integration.outbox.relays import SteppedRelay, add_stops
from tests.integration.outbox.shop import new_shop, relay_batch
from tests.integration.python.programs import add_root
from tests.support.waiting import until

import logmq.testing
from logmq.api.outbox import relay as relaying
from logmq.client import Client as TextClient
from logmq.wire.acl import parse_rule

JOBS = "tasks.queue.default"


class Relays:
    """Starts relays, and has the true time."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self.now_ms = int(time.time() * 1000)

    def start(self, shop) -> SteppedRelay:
        relay = SteppedRelay(shop.outbox._relay(shop.log), self.now_ms)
        self._stack.callback(relay.kill)
        return relay

    def successor(self, shop) -> SteppedRelay:
        self.expire_claims()
        return self.start(shop)

    def expire_claims(self) -> None:
        self.now_ms += relaying.OUTBOX_CLAIM_MS + 1000


@pytest.fixture
def relays(monkeypatch):
    add_stops(monkeypatch)
    with ExitStack() as stack:
        yield Relays(stack)


def commit(shop, *values, key="tea") -> None:
    with shop.engine.begin() as connection:
        for value in values:
            shop.outbox.send(connection, shop.log.topic("prices", str), str(value), key=key)


def prices(shop) -> list[int]:
    return [int(event.value) for event in shop.log.topic("prices", str).read()]


def execute(shop, statement: str):
    with shop.engine.begin() as connection:
        return connection.exec_driver_sql(statement)


def overtake(shop, relays) -> SteppedRelay:
    """Return a relay that is about to send the price 2, although its successor has stored 2 and 3."""
    slow = relays.start(shop)
    commit(shop, 1)
    slow.finish_batch()
    commit(shop, 2)
    slow.run_to("_send")
    commit(shop, 3)
    relays.successor(shop).finish_batch()
    return slow


def test_the_broker_refuses_an_overtaken_relay(shop, relays):
    slow = overtake(shop, relays)
    slow.finish_batch()
    commit(shop, 4)
    slow.finish_batch()
    assert prices(shop) == [1, 2, 3, 4]


@on_sqlite
def test_an_emptied_broker_refuses_it_too(shop, relays):
    slow = overtake(shop, relays)
    shop.log.delete_topic("prices")
    shop.log.restart()
    slow.finish_batch()
    assert prices(shop) == []


@on_sqlite
@pytest.mark.slow
def test_a_relay_only_needs_to_read_and_write_the_topic(engine, relays, tmp_path):
    add_root(tmp_path / "data")
    with (
        logmq.testing.Broker(tmp_path / "data", authentication="required") as broker,
        TextClient(f"logmq://root:correct%20horse@{broker.address}") as admin,
        logmq.Client(broker.address, user="ada", password="another horse") as log,
    ):
        broker.create_topic("prices", 2)
        admin.add_user("ada", "another horse")
        admin.add_acl(parse_rule("allow User:ada read topic:prices"))
        shop = new_shop(log, engine)
        runner = log._runner()
        with pytest.raises(logmq.NotAuthorized):
            runner.call(runner.session.fenced_senders.open(relaying.TokensRequest("prices", revoke=True)))

        admin.add_acl(parse_rule("allow User:ada write topic:prices"))
        overtake(shop, relays).finish_batch()
        assert prices(shop) == [1, 2, 3]


@on_sqlite
def test_after_a_restart_of_the_broker_a_relay_does_not_read_the_topic(shop, relays, monkeypatch):
    relay = relays.start(shop)
    commit(shop, 1)
    relay.finish_batch()
    shop.log.restart()

    commit(shop, 2)
    with monkeypatch.context() as patch:
        patch.delattr(logmq.Topic, "_open")
        relay.finish_batch()
    assert prices(shop) == [1, 2]


@pytest.mark.parametrize("step", ["claim", "rows", "delete"])
def test_a_frozen_relay_leaves_new_rows_with_its_ids_alone(shop, relays, step):
    """As after TRUNCATE, or in a restored database."""
    commit(shop, 1)
    slow = relays.start(shop)
    slow.run_to(step)
    successor = relays.successor(shop)
    successor.finish_batch()
    commit(shop, 2, 3)
    execute(shop, "UPDATE logmq_outbox SET id = id - 2")

    slow.now_ms = relays.now_ms
    slow.finish_batch()
    successor.finish_batch()
    assert prices(shop) == [1, 2, 3]


@on_sqlite
def test_a_row_that_commits_late_repeats_no_other(shop, relays):
    commit(shop, 1)
    relays.start(shop).run_to("delete")
    commit(shop, 2)
    execute(shop, "UPDATE logmq_outbox SET id = 0 WHERE id = 2")
    relays.successor(shop).run_to("_send")
    relays.successor(shop).finish_batch()
    assert prices(shop) == [1, 2]


@on_sqlite
def test_a_successor_finds_events_behind_an_open_transaction(shop, relays):
    shop.log.create_topic("prices")
    producer = confluent_kafka.Producer({"bootstrap.servers": shop.log.address, "transactional.id": "other"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("prices", b"0", b"coffee")
    producer.flush()

    commit(shop, 1)
    relays.start(shop).run_to("delete")
    relays.successor(shop).finish_batch()
    assert shop.row_count() == 0

    producer.commit_transaction()
    assert until(lambda: prices(shop)) == [0, 1]


@on_sqlite
def test_a_refused_row_repeats_no_other(shop, relays):
    shop.log.create_topic("prices", settings={"max.message.bytes": 1000})
    commit(shop, 1, "9" * 2000, 2)
    relays.start(shop).run_to("delete")
    relays.successor(shop).finish_batch()
    assert (prices(shop), shop.row_count()) == ([1, 2], 1)


@on_sqlite
def test_an_event_for_a_plain_topic_stays_in_the_table(shop, relays):
    with TextClient(shop.log.address) as text:
        text.produce("prices", b"0")
    commit(shop, 1)
    relays.start(shop).run_to("_send")
    relays.successor(shop).finish_batch()
    assert (prices(shop), shop.row_count()) == ([0], 1)


@on_sqlite
def test_a_successor_finds_events_that_have_the_time_of_the_broker(shop, relays):
    shop.log.create_topic("prices", settings={"message.timestamp.type": "LogAppendTime"})
    commit(shop, 1)
    relays.now_ms += 4000
    relays.start(shop).run_to("delete")
    relays.successor(shop).finish_batch()
    assert prices(shop) == [1]


@on_sqlite
def test_a_later_try_keeps_its_claim_during_a_slow_step(shop):
    def claimed_until_ms() -> int:
        with shop.engine.connect() as connection:
            return connection.scalar(sa.text("SELECT claimed_until_ms FROM logmq_outbox"))

    def take_long(*_) -> None:
        for _ in range(2):
            shop.log.move_time(4)
            until(lambda: claimed_until_ms() > shop.log._time_source()() + 3000)
        assert not relay_batch(shop)

    commit(shop, 1)
    execute(shop, "UPDATE logmq_outbox SET try_count = 20")
    slow = shop.outbox._relay(shop.log)
    slow.prepare = take_long
    assert slow.relay_batch()
    slow._table.disconnect()
    assert (prices(shop), shop.row_count()) == ([1], 0)


def run_with_faults(shops, relays, seed: int, restart) -> None:
    """Several outboxes share their topics with each other, and each has three relays."""
    print(f"LOGMQ_SEED={seed}")
    random = Random(seed)
    log = shops[0].log
    partition_count = random.choice([1, 3])
    log.create_topic("prices", partition_count)
    running = [(shop, relays.start(shop)) for shop in shops for _ in range(3)]
    committed = []

    for number in range(200):
        relays.now_ms += 1
        index = random.randrange(len(running))
        shop, relay = running[index]
        weights = {"run": 50, "event": 20, "job": 5, "wait": 15, "kill": 4, "restart": 1, "grow": 1}
        match random.choices(list(weights), list(weights.values()))[0]:
            case "run":
                if relay.next_step == "start" or random.random() < 0.3:
                    relay.now_ms = relays.now_ms
                for _ in range(random.randrange(1, 15)):
                    relay.step()
                    if relay.next_step == "start":
                        break
            case "event":
                commit(shop, number, key=random.choice([None, "tea", "coffee"]))
                committed.append((number, shop))
            case "job":
                shop.order(number)
                committed.append((number, shop))
            case "wait":
                relays.expire_claims()
            case "kill":
                relay.kill()
                running[index] = shop, relays.start(shop)
            case "restart":
                restart()
            case "grow":
                partition_count += 1
                log.alter_topic("prices", partitions=partition_count)

    for shop in shops:
        relays.successor(shop).finish_batch()
    for _, relay in running:
        relay.finish_batch()
    check_topics(log, dict(committed))


def check_topics(log, shop_of: dict) -> None:
    stored = [(int(event.value), event.partition) for event in log.topic("prices", str).read()]
    stored += [(job.value["args"][0], JOBS) for job in log.topic(JOBS, dict).read()]
    assert sorted(number for number, _ in stored) == list(shop_of)

    sequences = defaultdict(list)
    for number, place in stored:
        sequences[place, shop_of[number]].append(number)
    assert all(numbers == sorted(numbers) for numbers in sequences.values())


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(int(os.environ.get("LOGMQ_SEED", "0")), marks=pytest.mark.slow),
        *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 25)),
    ],
)
def test_relays_under_faults(logmq_own_broker, engine, relays, seed):
    with logmq.Client(logmq_own_broker.address) as first, logmq.Client(logmq_own_broker.address) as second:
        shops = [new_shop(first, engine), new_shop(second, engine, table_name="other_outbox")]
        run_with_faults(shops, relays, seed, logmq_own_broker.restart)
