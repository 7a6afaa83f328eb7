"""A callback that raises is logged, and keeps no other waiter from its answer."""

import asyncio

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.unit.broker.queues.rig import Rig, on_one_broker

from logmq.broker.queues.state.changes import Created
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.waiting import KeyedWaiters
from logmq.errors import Unavailable
from logmq.limits import MIB
from logmq.model import QUEUES_TOPIC, TopicPartition


def broken(*_: object) -> None:
    raise ZeroDivisionError


def logged_errors(caplog: pytest.LogCaptureFixture) -> list[type]:
    return [record.exc_info[0] for record in caplog.records if record.exc_info]


async def state_log_with_a_broken_waiter(rig: Rig) -> StateLog:
    await rig.broker.queues.coordinators.open()
    log = StateLog(rig.store, TopicPartition(QUEUES_TOPIC, 0), MIB)
    log.change(Created(1, "g", "t", 1, 1))
    log.when_stored(broken)
    return log


@on_one_broker
async def test_a_write_of_the_state_log_answers_the_other_waiters(rig: Rig, caplog: pytest.LogCaptureFixture) -> None:
    log = await state_log_with_a_broken_waiter(rig)
    await asyncio.wait_for(log.flush(), 20)
    assert logged_errors(caplog) == [ZeroDivisionError]


@on_one_broker
async def test_closing_the_state_log_fails_the_other_waiters(rig: Rig) -> None:
    log = await state_log_with_a_broken_waiter(rig)
    errors = []
    log.when_stored(errors.append)
    log.close()
    assert list(map(type, errors)) == [Unavailable]


async def test_a_commit_goes_ahead_without_a_callback_that_wanted_to_share_it() -> None:
    bench = Bench()
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as store:
        store.before_next_commit(broken)
        (stored,) = await asyncio.wait_for(store.append([append(TopicPartition("a", 0), b"x")]), 20)
    assert stored.first_offset == 0


def test_an_event_reaches_the_other_waiters_of_its_key() -> None:
    waiters = KeyedWaiters()
    events = []
    waiters.add("key", broken)
    waiters.add("key", events.append)
    waiters.notify("key", "event")
    assert events == ["event"]
