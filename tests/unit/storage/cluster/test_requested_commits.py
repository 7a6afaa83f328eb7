"""Callers that append at the last moment before a commit."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace
from tests.contract.stores import append
from tests.simulation.cluster import machine
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import Broker, brokers

from logmq.errors import NotLeader
from logmq.model import TopicPartition
from logmq.storage.engine import Appended, AppendResult

PARTITION = TopicPartition("t", 0)


@pytest.fixture(autouse=True)
def lingering(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "CONFIG", replace(machine.CONFIG, cluster_linger_ms=250))


def append_to(broker: Broker, results: list[AppendResult]) -> None:
    call = broker.member.store.append([append(PARTITION, b"late")])
    call.add_done_callback(lambda done: results.extend(done.result()))


def test_a_requested_commit_begins_at_the_end_of_the_linger_and_takes_others_along() -> None:
    async def main() -> None:
        async with brokers("a") as (broker,):
            store = broker.member.store
            results: list[AppendResult] = []
            await broker.create("t")
            await broker.put(PARTITION, b"first")
            store.before_next_commit(partial(append_to, broker, results))
            await asyncio.sleep(0.5)
            assert (results, store.linger_left_s()) == ([], 0)

            await broker.put(PARTITION, b"second")
            assert len(results) == 1
            object_number = store.pipeline.last_object_number
            store.before_next_commit(partial(append_to, broker, results))
            store.request_commit(partial(append_to, broker, results))
            await asyncio.sleep(store.linger_left_s() - 0.01)
            assert (len(results), store.pipeline.unanswered.count) == (1, 0)
            await asyncio.sleep(0.1)
            assert (len(results), store.pipeline.last_object_number) == (3, object_number + 1)

    run(main())


@pytest.mark.parametrize(("end", "kind"), [("hand-over", Appended), ("stop", Appended), ("fenced", NotLeader)])
def test_a_caller_is_not_forgotten_when_the_commits_end(end: str, kind: type) -> None:
    async def main() -> None:
        async with brokers("a") as (broker,):
            pipeline = broker.member.store.pipeline
            results: list[AppendResult] = []
            await broker.create("t")
            await broker.put(PARTITION, b"first")
            pipeline.request_commit(partial(append_to, broker, results))
            if end == "hand-over":
                await pipeline.quiesce(broker.lanes)
            elif end == "stop":
                await pipeline.close()
            else:
                pipeline.lose_presence()
            await asyncio.sleep(0.01)
            assert [type(result) for result in results] == [kind]

    run(main())
