"""The automatic dead letter of a task's job or a handler's event is erased once the job has ended, and never before."""

import asyncio
import json
from random import Random

import pytest
from tests.simulation.product.simulation import (
    Simulation,
    on_a_cluster,
    on_either_engine,
    on_one_broker,
)
from tests.simulation.product.test_erased_copies import SETTINGS, pass_minutes, stored, succeed

from logmq.broker.queues.letters import erasure
from logmq.broker.queues.state.changes import Deleted, LettersCopied
from logmq.config import kinds
from logmq.errors import Unavailable
from logmq.storage.sole_member import SoleMember

TOPIC = "shop.queue.default"
LETTERS = f"dlq.{TOPIC}.shop"
QUEUE = f"/groups/shop/queues/{TOPIC}"


async def fail(simulation: Simulation, names: list[str], topic: str = TOPIC) -> None:
    """Make a failed job for each name, whose letter is the only copy of its message."""
    async with simulation.client() as mq:
        await mq.queue("shop", topic).create()
        await mq.topic(topic).send_many([json.dumps({"task": "t", "args": [name]}) for name in names], key="k")
    await end_all(simulation, "reject", topic)
    await asyncio.sleep(2)
    await succeed(simulation, "DELETE", f"/topics/{topic}/records")


async def end_all(simulation: Simulation, outcome: str, topic: str = TOPIC) -> list[str]:
    """Give all ready jobs this outcome, and return their names."""
    queue = f"/groups/shop/queues/{topic}"
    names = []
    while jobs := (await succeed(simulation, "POST", f"{queue}/take"))["jobs"]:
        await succeed(simulation, "POST", f"{queue}/{outcome}", {"receipt": jobs[0]["receipt"]})
        names += json.loads(jobs[0]["record"]["value"])["args"]
    return names


async def change(simulation: Simulation, action: str, *offsets: int, topic: str = TOPIC, **options) -> None:
    async with simulation.client() as mq:
        await getattr(mq.queue("shop", topic), action)(*[f"0-{offset}" for offset in offsets], **options)


async def letters(simulation: Simulation, topic: str = LETTERS) -> list[str]:
    async with simulation.client() as mq:
        return sorted([json.loads(one.value)["args"][0] async for one in mq.topic(topic).read()])


@pytest.mark.slow
@on_either_engine(**SETTINGS)
async def test_a_letter_goes_when_its_job_is_cancelled_or_done_even_behind_that_of_a_failed_job(simulation):
    await fail(simulation, ["secret-failed", "secret-cancelled", "secret-done", "secret-retried"])
    before = await succeed(simulation, "GET", f"{QUEUE}/jobs/0-0")
    await change(simulation, "cancel", 1)
    await change(simulation, "retry", 2)
    assert await end_all(simulation, "done") == ["secret-done"]
    await change(simulation, "retry", 3)

    await pass_minutes(simulation, 2)
    assert await letters(simulation) == ["secret-failed", "secret-retried"]
    assert await succeed(simulation, "GET", f"{QUEUE}/jobs/0-0") == before
    await pass_minutes(simulation, 130, step_s=120)
    assert not [data for data in stored(simulation) if b"secret-cancelled" in data or b"secret-done" in data]

    await simulation.stop_all_brokers(1, "kill")
    await change(simulation, "retry", 0)
    assert sorted(await end_all(simulation, "done")) == ["secret-failed", "secret-retried"]
    await pass_minutes(simulation, 2)
    assert await letters(simulation) == []

    await succeed(simulation, "DELETE", f"/topics/{TOPIC}")
    assert (await simulation.http("GET", f"/topics/{LETTERS}")).status == 404


async def set_retention(simulation: Simulation) -> None:
    async with simulation.client() as mq:
        await mq.alter_topic(LETTERS, settings={"retention.ms": "30d"})


async def add_subscriber(simulation: Simulation) -> None:
    offset = {"topic": LETTERS, "partition": 0, "offset": 0}
    await succeed(simulation, "PUT", "/groups/audit/offsets", {"offsets": [offset]})


async def add_queue(simulation: Simulation) -> None:
    await succeed(simulation, "PUT", f"/groups/audit/queues/{LETTERS}")


@pytest.mark.parametrize("claim", [set_retention, add_subscriber, add_queue])
@on_either_engine(**SETTINGS)
async def test_a_topic_with_a_retention_or_readers_is_left_alone(simulation, claim):
    await fail(simulation, ["a"])
    await claim(simulation)
    await change(simulation, "cancel", 0)
    await pass_minutes(simulation, 2)
    assert await letters(simulation) == ["a"]


@on_one_broker(**SETTINGS)
async def test_only_the_letters_of_a_task_queue_s_own_jobs_go(simulation):
    await fail(simulation, ["event"], topic="orders")
    await change(simulation, "cancel", 0, topic="orders")
    await fail(simulation, ["of a deleted queue"])
    await succeed(simulation, "DELETE", "/groups/shop/queues/" + TOPIC)
    await succeed(simulation, "POST", f"/topics/{LETTERS}/records", {"value": '{"args": ["foreign"]}'})
    await fail(simulation, ["cancelled"])
    await change(simulation, "cancel", 1)

    await pass_minutes(simulation, 2)
    assert await letters(simulation) == ["foreign", "of a deleted queue"]
    assert await letters(simulation, "dlq.orders.shop") == ["event"]


def served_queue(simulation: Simulation, topic: str = TOPIC):
    return simulation.hosts[0].broker.queues.coordinators.of("shop").find("shop", topic)


@on_one_broker(**SETTINGS)
async def test_a_letter_is_found_although_it_is_copied_during_the_read(simulation):
    await fail(simulation, ["failed", "cancelled"])
    served = served_queue(simulation)
    [destination] = served.queue.state.partitions[0].buried
    await change(simulation, "cancel", 1)
    await pass_minutes(simulation, 2)

    found = await simulation.hosts[0].party.start(served.dead_letters.lookup.read(0, destination, {0: 0}))
    assert (found[0].offset, b"failed" in found[0].value) == (2, True)


async def restart_after(simulation: Simulation, *changes: Deleted | LettersCopied, topic: str = TOPIC) -> None:
    """Store changes that give the queue the state that damage to its rows would leave, and start the broker again."""
    log = served_queue(simulation, topic).queue.log

    async def store() -> None:
        for one in changes:
            log.change(one)
        await log.flush()

    await simulation.hosts[0].party.start(store())
    await simulation.stop_all_brokers(1, "kill")


@on_one_broker(**SETTINGS)
async def test_the_letters_of_jobs_that_a_queue_has_forgotten_stay(simulation):
    await fail(simulation, ["forgotten"])
    await restart_after(simulation, Deleted(served_queue(simulation).queue.state.number))
    await asyncio.sleep(1)
    await simulation.stop_all_brokers(1)  # after which the queue no longer reports the loss

    await fail(simulation, ["cancelled"])
    await change(simulation, "cancel", 1)
    await pass_minutes(simulation, 3)
    assert await letters(simulation) == ["forgotten"]


@on_one_broker(**SETTINGS)
async def test_a_queue_that_has_forgotten_the_copies_finds_them_again(simulation):
    await fail(simulation, ["failed", "retried", "cancelled"])
    state = served_queue(simulation).queue.state
    [destination] = state.partitions[0].buried
    await change(simulation, "retry", 1)
    await change(simulation, "cancel", 2)
    await pass_minutes(simulation, 2)

    await restart_after(simulation, LettersCopied(state.number, 0, (destination, {0: 0, 1: 1})))
    assert await end_all(simulation, "done") == ["retried"]
    await pass_minutes(simulation, 2)
    await change(simulation, "retry", 0)
    assert await end_all(simulation, "done") == ["failed"]


@on_one_broker(**SETTINGS)
async def test_interrupted_rounds_leave_no_surplus_copies(simulation, monkeypatch):
    async def refuse(*_):
        raise Unavailable("the log cannot be trimmed now")

    await fail(simulation, ["failed", "cancelled"])
    with monkeypatch.context() as patch:
        patch.setattr(simulation.hosts[0].broker.records, "trim", refuse)
        await change(simulation, "cancel", 1)
        await pass_minutes(simulation, 5)
    await pass_minutes(simulation, 2)
    assert await letters(simulation) == ["failed"]


@on_one_broker(**SETTINGS)
async def test_the_letter_of_an_earlier_job_with_the_same_id_stays(simulation):
    async with simulation.client() as mq:
        await mq.queue("shop", TOPIC).create()
        await mq.topic(TOPIC).send(json.dumps({"task": "t", "args": ["twice"]}), key="k")
    await end_all(simulation, "reject")
    await asyncio.sleep(2)
    await succeed(simulation, "DELETE", QUEUE)
    await fail(simulation, ["cancelled"])
    await change(simulation, "cancel", 1)
    await pass_minutes(simulation, 2)
    assert await letters(simulation) == ["twice", "twice"]


@on_one_broker(**SETTINGS)
async def test_many_failed_jobs_are_not_copied_for_each_job_that_ends(simulation):
    await fail(simulation, [f"{number}{'x' * 500_000}" for number in range(4)])
    for offset in range(4, 8):
        await fail(simulation, ["cancelled"])
        await change(simulation, "cancel", offset)
        await pass_minutes(simulation, 2)
    [dead] = served_queue(simulation).queue.state.partitions[0].buried.values()
    assert dead.highest_value() < 16  # eight letters, and two copies of four

    await pass_minutes(simulation, 10)
    assert "cancelled" not in await letters(simulation)


EVENT_LETTERS = "dlq.orders.shop"


async def handle(simulation: Simulation, *new: str, succeeds: bool = False) -> list[str]:
    """Send events with these names, and run a handler that has one attempt. Returns the names that it has got."""
    names = []
    async with simulation.client() as mq:
        orders = mq.topic("orders", dict)

        @orders.handler("shop", name="ship", max_attempts=1)
        async def ship(event: dict) -> None:
            names.extend(event["args"])
            assert succeeds

        for name in new:
            await orders.send({"args": [name]}, key="k")
        await simulation.work(mq, timeout=1)
    await succeed(simulation, "DELETE", "/topics/orders/records")
    return names


@on_either_engine(**SETTINGS)
async def test_the_letter_of_a_handler_s_event_goes_when_the_event_is_done_or_cancelled(simulation):
    await handle(simulation, "failed", "done", "cancelled")
    await change(simulation, "retry", 1, topic="orders", out_of_order=True)
    assert await handle(simulation, succeeds=True) == ["done"]
    await change(simulation, "cancel", 2, topic="orders")
    await pass_minutes(simulation, 2)
    assert await letters(simulation, EVENT_LETTERS) == ["failed"]

    await simulation.stop_all_brokers(1, "kill")
    await change(simulation, "retry", 0, topic="orders", out_of_order=True)
    assert await handle(simulation, succeeds=True) == ["failed"]
    await pass_minutes(simulation, 2)
    assert await letters(simulation, EVENT_LETTERS) == []

    await succeed(simulation, "DELETE", "/topics/orders")
    assert (await simulation.http("GET", f"/topics/{EVENT_LETTERS}")).status == 404


@on_one_broker(**SETTINGS)
async def test_a_handler_s_letters_from_before_the_upgrade_stay(simulation, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(SoleMember, "has_previous_protocol", True)
        await handle(simulation, "earlier")
    await handle(simulation, "later")
    await change(simulation, "cancel", 0, 1, topic="orders")
    await pass_minutes(simulation, 2)
    assert await letters(simulation, EVENT_LETTERS) == ["earlier"]


@on_one_broker(**SETTINGS)
async def test_the_letters_of_events_that_a_handler_s_queue_has_forgotten_stay(simulation):
    """The lost state also had the name of the handler."""
    await handle(simulation, "forgotten")
    await restart_after(simulation, Deleted(served_queue(simulation, "orders").queue.state.number), topic="orders")
    await asyncio.sleep(1)
    await simulation.stop_all_brokers(1)

    await handle(simulation, "cancelled")
    await change(simulation, "cancel", 1, topic="orders")
    await pass_minutes(simulation, 3)
    assert await letters(simulation, EVENT_LETTERS) == ["forgotten"]


@on_one_broker(**SETTINGS)
async def test_a_handler_s_queue_that_has_forgotten_a_copy_finds_it_again(simulation):
    await handle(simulation, "failed", "cancelled")
    state = served_queue(simulation, "orders").queue.state
    [destination] = state.partitions[0].buried
    await change(simulation, "cancel", 1, topic="orders")
    await pass_minutes(simulation, 2)

    await restart_after(simulation, LettersCopied(state.number, 0, (destination, {0: 0})), topic="orders")
    await pass_minutes(simulation, 1)
    await change(simulation, "retry", 0, topic="orders", out_of_order=True)
    assert await handle(simulation, succeeds=True) == ["failed"]


def announce_copies(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """An event that is set whenever the erasure is about to copy letters."""
    copying = asyncio.Event()
    copy = erasure.LetterErasure._copy

    async def announced_copy(*arguments):
        copying.set()
        await copy(*arguments)

    monkeypatch.setattr(erasure.LetterErasure, "_copy", announced_copy)
    return copying


async def crash_while_erasing(simulation: Simulation, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """Jobs are cancelled, done and failed again, and brokers crash at random moments of the erasure."""
    random = Random(seed)
    copying = announce_copies(monkeypatch)
    monkeypatch.setattr(erasure, "DEAD_LETTERS_AT_ONCE", 2)
    failed = set(range(12))
    await fail(simulation, [str(number) for number in sorted(failed)])
    for _ in range(4):
        cancelled, done, again = random.sample(sorted(failed), 3)
        failed -= {cancelled, done}
        await change(simulation, "retry", again)
        assert await end_all(simulation, "reject") == [str(again)], seed
        await change(simulation, "retry", done)
        assert await end_all(simulation, "done") == [str(done)], seed
        copying.clear()
        await change(simulation, "cancel", cancelled)

        await copying.wait()
        await asyncio.sleep(random.uniform(0, 0.03 if len(simulation.hosts) == 1 else 0.5))
        await simulation.stop_all_brokers(1, random.choice(["kill", "cut_power"]))
        assert set(await letters(simulation)) >= set(map(str, failed)), seed

    await asyncio.sleep(90)
    assert set(await letters(simulation)) == set(map(str, failed)), seed
    await change(simulation, "retry", *failed)
    assert sorted(map(int, await end_all(simulation, "done"))) == sorted(failed), seed
    await asyncio.sleep(90)
    assert await letters(simulation) == [], seed


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@on_one_broker()
async def test_no_crash_loses_the_letter_of_a_failed_job(simulation, monkeypatch, seed):
    await crash_while_erasing(simulation, monkeypatch, seed)


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [0, 0.002, 0.005, 0.01, 0.02, 0.05, 0.5])
@on_one_broker(sync=kinds.SYNC.parse("1s"))
async def test_no_power_cut_loses_a_failed_job_whose_copy_was_not_synced(simulation, monkeypatch, delay_s):
    monkeypatch.setattr(erasure, "DEAD_LETTERS_AT_ONCE", 2)
    await fail(simulation, ["a", "b", "c", "cancelled"])
    await asyncio.sleep(2)
    copying = announce_copies(monkeypatch)
    await change(simulation, "cancel", 3)

    await copying.wait()
    await asyncio.sleep(delay_s)
    await simulation.stop_all_brokers(1, "cut_power")
    await asyncio.sleep(90)
    await change(simulation, "retry", 0, 1, 2)
    assert sorted(await end_all(simulation, "done")) == ["a", "b", "c"]


@pytest.mark.slow
@on_a_cluster()
async def test_no_crash_of_a_cluster_loses_the_letter_of_a_failed_job(simulation, monkeypatch):
    await crash_while_erasing(simulation, monkeypatch, 0)
