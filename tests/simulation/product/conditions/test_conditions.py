"""Conditional appends are linearizable through crashes, failovers and lost answers, and the check would notice."""

import asyncio
import os
from pathlib import Path
from tempfile import mkdtemp

import pytest
from msgspec.structs import replace
from tests.simulation.product.conditions.scenario import run
from tests.simulation.product.simulation import on_both_engines, on_one_broker, simulate
from tests.simulation.seeds import at_length, fresh
from tests.simulation.stored_scenarios import NoChance, check_exposed

import logmq
from logmq.broker.producing.conditional import ConditionalAppends
from logmq.storage import guards

ENGINES = pytest.mark.parametrize("broker_count", [1, 3], ids=["single", "cluster"])


@ENGINES
@pytest.mark.parametrize("seed", [1, *at_length(range(2, 60)), *fresh()])
@pytest.mark.slow
def test_they_are_linearizable(broker_count, seed, tmp_path):
    history = run(int(os.environ.get("LOGMQ_SEED", seed)), tmp_path, broker_count)
    assert history.violations() == []
    assert history.outcomes()["stored"]


def writes_in_progress_are_overlooked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(guards._Tail, "may_have", lambda *_: False)


def repetitions_are_not_recognized(patch: pytest.MonkeyPatch) -> None:
    encode = ConditionalAppends._encode

    async def without_producer(*arguments):
        return replace(await encode(*arguments), producer=None)

    patch.setattr(ConditionalAppends, "_encode", without_producer)


async def rivals_and_a_lost_answer(simulation):
    writer = simulation.party("writer")
    topic = simulation.client().topic("t")
    first = await writer.start(topic.send(b"1", key="k", if_last=None))
    simulation.slow_down_storage(0.2)
    sending = writer.start(topic.send(b"2", key="k", if_last=first))
    await asyncio.sleep(0.1)
    simulation.network.drop_connections(writer)
    second = await sending

    rivals = [simulation.client().topic("t").send(b"3", key="k", if_last=second) for _ in range(2)]
    outcomes = await asyncio.gather(*rivals, return_exceptions=True)
    assert sum(isinstance(outcome, logmq.Conflict) for outcome in outcomes) == 1


@ENGINES
@pytest.mark.parametrize("plant", [writes_in_progress_are_overlooked, repetitions_are_not_recognized])
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(broker_count, plant, tmp_path):
    def play() -> None:
        simulate(rivals_and_a_lost_answer, NoChance(), Path(mkdtemp(dir=tmp_path)), broker_count=broker_count)

    check_exposed(plant, play)


@ENGINES
@pytest.mark.long
@pytest.mark.parametrize(
    ("plant", "violation"),
    [(writes_in_progress_are_overlooked, "stored although"), (repetitions_are_not_recognized, "refused, but stored")],
)
def test_a_planted_bug_is_found(broker_count, plant, violation, tmp_path, monkeypatch):
    plant(monkeypatch)
    for seed in range(1, 30):
        (directory := tmp_path / str(seed)).mkdir()
        if any(found.startswith(violation) for found in run(seed, directory, broker_count, duration_s=4).violations()):
            return
    pytest.fail("no seed has shown it")


@on_both_engines
async def test_a_lost_answer_is_no_conflict(simulation):
    """Not even if another writer has appended before the retry."""
    writer = simulation.party("writer")
    topic = simulation.client().topic("t")
    first = await writer.start(topic.send(b"1", key="k", if_last=None))

    simulation.network.lose_answers(writer, 1)
    sending = writer.start(topic.send(b"2", key="k", if_last=first))
    await asyncio.sleep(0.5)
    other = simulation.client().topic("t")
    await other.send(b"3", key="k", if_last=await other.get("k"))

    assert await sending == (0, 1)
    assert [message.value async for message in other.read(key="k")] == [b"1", b"2", b"3"]


@on_both_engines
async def test_a_new_key_gets_one_partition_even_if_it_is_placed_differently(simulation):
    """As by two brokers, of which only one knows that partitions were added."""
    mq = simulation.client()
    await mq.create_topic("t", partitions=2)
    await mq.topic("t").send(b"", key="other")
    simulation.slow_down_storage(0.2)
    places = iter([0, 1])

    for host in simulation.hosts:
        placement = host.broker.key_placement

        async def for_keys(*_):
            return lambda _: next(places, 0)

        placement.for_keys = for_keys

    sends = [mq.topic("t").send(b"v", key="k", if_last=None) for _ in range(2)]
    outcomes = await asyncio.gather(*sends, return_exceptions=True)
    assert sorted(isinstance(outcome, logmq.Conflict) for outcome in outcomes) == [False, True]
    assert len([message async for message in mq.topic("t").read(key="k")]) == 1


@on_one_broker
async def test_a_plain_topic_never_reports_a_conflict_with_the_own_message(simulation):
    await simulation.http("POST", "/topics", {"name": "t", "format": "plain"})
    writer = simulation.party("writer")
    topic = simulation.client().topic("t")
    await writer.start(topic.send(b"1", if_end=0))
    (last,) = [message async for message in simulation.client().topic("t").read()]

    simulation.network.lose_answers(writer, 2)
    sending = writer.start(topic.send(b"2", if_end=last.next_offset))
    await asyncio.sleep(0.5)
    await simulation.hosts[0].kill()

    (outcome,) = await asyncio.gather(sending, return_exceptions=True)
    assert outcome == (0, last.next_offset) or isinstance(outcome, logmq.OutcomeUnknown)
    assert [message.value async for message in simulation.client().topic("t").read()] == [b"1", b"2"]


@on_one_broker(retention_check_interval_ms=1000)
async def test_a_message_does_not_hold_once_compaction_has_removed_it_and_its_tombstone(simulation):
    """Nothing looks the key up in between, so the index never sees the tombstone."""
    mq = simulation.client()
    times = dict.fromkeys(["segment.ms", "delete.retention.ms", "max.compaction.lag.ms"], 1000)
    await mq.create_topic("t", settings={"cleanup.policy": "compact", **times})
    topic = mq.topic("t")
    await topic.send(b"v", key="k", if_last=None)
    deleted = await topic.get("k")
    await topic.send(None, key="k")

    while "k" in [message.key async for message in topic.read()]:
        await topic.send(b"", key="filler")
        await asyncio.sleep(5)
    with pytest.raises(logmq.Conflict):
        await topic.send(b"back", key="k", if_last=deleted)


@on_one_broker(retention_check_interval_ms=1000)
async def test_compaction_keeps_conditions_and_histories_right(simulation):
    mq = simulation.client()
    settings = {
        "cleanup.policy": "compact",
        "segment.ms": 1000,
        "delete.retention.ms": 1000,
        "max.compaction.lag.ms": 1000,
    }
    await mq.create_topic("t", settings=settings)
    topic = mq.topic("t")
    old = await topic.send(b"old", key="kept", if_last=None)
    new = await topic.send(b"new", key="kept", if_last=old)
    await topic.send(None, key="deleted", if_last=await topic.send(b"v", key="deleted"))

    while [message async for message in topic.read(key="deleted")]:
        await topic.send(b"", key="filler")
        await asyncio.sleep(5)
    assert [message.value async for message in topic.read(key="kept")] == [b"new"]
    with pytest.raises(logmq.Conflict):
        await topic.send(b"next", key="kept", if_last=old)
    await topic.send(b"next", key="kept", if_last=new)
    await topic.send(b"again", key="deleted", if_last=None)
