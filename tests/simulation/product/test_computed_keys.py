"""A task's `unique`, `exclusive`, `debounce` and rates also hold for callers that do not know the task."""

import asyncio
from itertools import pairwise
from typing import Any

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker
from tests.simulation.product.slots import block_on

import logmq
from logmq.broker.queues.coordination import entries
from logmq.broker.queues.core import queue
from logmq.broker.queues.state.changes import Created, Upgraded


def by_account(call: logmq.TaskCall) -> str:
    return call.arguments["account"].lower()


class Bank:
    """An application with one task, which takes a second, and a caller that lacks the task's code."""

    def __init__(self, simulation: Simulation, **options: Any) -> None:
        self.runs: list[tuple[Any, float, int]] = []
        self._simulation = simulation
        self._options = options
        self.mq = simulation.client()
        self.remote = self.mq.remote_task("deposit")
        self.known_mq, self.known = self._process()

    def _process(self) -> tuple[logmq.AsyncClient, Any]:
        mq, loop = self._simulation.client(), asyncio.get_running_loop()

        @mq.task(name="deposit", **self._options)
        def deposit(account: Any, amount: int = 1) -> int:
            self.runs.append((account, loop.time(), logmq.current_job().attempt))
            block_on(asyncio.sleep(1))
            return amount

        return mq, deposit

    def work(self, **arguments: Any) -> None:
        self._simulation.party("worker").start(self._simulation.work(self._process()[0], **arguments))

    def gaps_s(self, account: str) -> list[float]:
        return [later - first for first, later in pairwise(at_s for own, at_s, _ in self.runs if own == account)]


@pytest.mark.parametrize("slots", [{"concurrency": 4}, {"processes": 4}], ids=["threads", "processes"])
@on_either_engine
async def test_all_callers_share_an_exclusive_key(simulation: Simulation, slots: dict[str, int]) -> None:
    bank = Bank(simulation, exclusive=by_account, max_attempts=1)
    jobs = [await task.enqueue("ann", 10) for task in (bank.remote, bank.known, bank.remote)]
    await bank.mq.topic("tasks.queue.default").send(b'{"task": "deposit", "kwargs": {"account": "ann"}}')
    await bank.remote.enqueue("bob")
    bank.work(**slots)
    await asyncio.sleep(10)

    assert [await job.result() for job in jobs] == [10, 10, 10]
    assert len(bank.gaps_s("ann")) == 3 and min(bank.gaps_s("ann")) >= 1
    assert "bob" in [account for account, _, _ in bank.runs[:2]]
    assert {attempt for _, _, attempt in bank.runs} == {1}


@pytest.mark.parametrize("concurrency", [1, 4])
@on_either_engine
async def test_a_backlog_of_equal_calls_runs_once(simulation: Simulation, concurrency: int) -> None:
    bank = Bank(simulation, unique=True)
    jobs = [await bank.remote.enqueue("ann", 7), await bank.remote.enqueue(amount=7, account="ann")]
    jobs += [await bank.remote.enqueue("ann", 7) for _ in range(5)]
    bank.work(concurrency=concurrency)
    assert [await job.result() for job in jobs] == [7] * 7
    assert len(bank.runs) == 1

    assert await (await bank.remote.enqueue("ann", 7)).result() == 7
    assert len(bank.runs) == 2


@on_either_engine
async def test_remote_calls_are_debounced(simulation: Simulation) -> None:
    bank = Bank(simulation, debounce=3)
    bank.work()
    for task in (bank.remote, bank.remote, bank.known, bank.remote):
        await asyncio.sleep(2)
        job = await task.enqueue("ann")
    last_s = asyncio.get_running_loop().time()
    await job.result()
    ((_, started_s, _),) = bank.runs
    assert started_s - last_s == pytest.approx(3, abs=0.5)


@on_one_broker
async def test_remote_calls_keep_to_the_rate_of_their_key(simulation: Simulation) -> None:
    bank = Bank(simulation, exclusive=by_account, max_per_key=5, rate_per_key=0.2)
    jobs = [await bank.remote.enqueue("ann") for _ in range(3)]
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert min(bank.gaps_s("ann")) >= 4.9


@pytest.mark.parametrize("option", ["unique", "exclusive"])
@on_either_engine
async def test_a_caller_with_a_key_of_its_own_gets_the_limit(simulation: Simulation, option: str) -> None:
    bank = Bank(simulation, limit=logmq.Limit("bank", key=by_account, max_in_progress=1), max_attempts=1)
    jobs = [await bank.remote.using(**{option: f"key {number}"}).enqueue("ann") for number in range(8)]
    bank.work(concurrency=4)
    await asyncio.sleep(2.5)
    await simulation.stop_all_brokers(1)
    await asyncio.gather(*[job.result() for job in jobs])
    assert len(bank.runs) == 8 and min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_a_job_keeps_its_exclusive_key_while_it_gets_its_limit(simulation: Simulation) -> None:
    bank = Bank(simulation, limit=logmq.Limit("bank", max_in_progress=5, rate=0.2))
    await bank.known.enqueue("first")
    for number, task in enumerate([bank.remote, bank.known] * 3):
        job = await task.using(exclusive="ledger").enqueue(number)
    bank.work(concurrency=4)
    await asyncio.sleep(2.5)
    await simulation.stop_all_brokers(1)
    await job.result()
    assert [account for account, _, _ in bank.runs] == ["first", *range(6)]
    assert min(later[1] - first[1] for first, later in pairwise(bank.runs[1:])) >= 4.9


@on_one_broker
async def test_a_remote_call_with_a_parent_waits_for_its_key(simulation: Simulation) -> None:
    bank = Bank(simulation, exclusive=by_account)
    parent = await bank.remote.enqueue("bob")
    jobs = [await bank.remote.using(after=parent).enqueue("ann") for _ in range(3)]
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert bank.runs[0][0] == "bob" and min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_a_job_fails_if_its_key_cannot_be_computed(simulation: Simulation) -> None:
    bank = Bank(simulation, exclusive=by_account)
    job = await bank.remote.enqueue(7)
    bank.work()
    with pytest.raises(logmq.TaskFailed, match=r"cannot compute its key: .*lower"):
        await job.result()
    assert bank.runs == []


@pytest.mark.parametrize("caller", ["remote", "known"])
@pytest.mark.parametrize("option", ["unique", "exclusive"])
@on_one_broker
async def test_a_caller_may_turn_an_option_off(simulation: Simulation, option: str, caller: str) -> None:
    bank = Bank(simulation, **{option: True})
    jobs = [await getattr(bank, caller).using(**{option: False}).enqueue(account="ann") for _ in range(3)]
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert len(bank.runs) == 3 and max(bank.gaps_s("ann")) < 1


@on_both_engines
async def test_computed_keys_survive_a_restart(simulation: Simulation) -> None:
    bank = Bank(simulation, exclusive=by_account)
    jobs = [await bank.remote.enqueue("ann") for _ in range(20)]
    bank.work(concurrency=4)
    await asyncio.sleep(2.5)
    await simulation.stop_all_brokers(1)
    await asyncio.gather(*[job.result() for job in jobs])
    assert min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_a_rerun_waits_for_its_key_but_is_not_merged(simulation: Simulation) -> None:
    bank = Bank(simulation, unique=True)
    job = await bank.remote.enqueue("ann")
    bank.work(concurrency=4)
    await job.result()
    for _ in range(3):
        await simulation.http("POST", f"/groups/tasks/queues/tasks.queue.default/jobs/{job.uuid}/rerun")
    await asyncio.sleep(10)
    assert len(bank.runs) == 4 and min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_jobs_of_an_earlier_release_are_not_merged(simulation: Simulation, monkeypatch) -> None:
    """Their callers may have turned `unique` off, which left no trace."""
    with monkeypatch.context() as old:
        old.setattr(entries, "Created", lambda *fields, **_: Created(*fields))
        old.setattr(queue, "Upgraded", lambda number, _: Upgraded(number, None))
        bank = Bank(simulation, unique=True)
        jobs = [await bank.remote.enqueue("ann") for _ in range(3)]
        await asyncio.sleep(1)
    await simulation.stop_all_brokers(1)
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert len(bank.runs) == 3 and min(bank.gaps_s("ann")) >= 1


@pytest.mark.parametrize("options", [{"unique": True}, {"debounce": 60}])
@on_one_broker
async def test_remote_calls_with_undecided_headers_run_one_by_one(simulation: Simulation, options) -> None:
    bank = Bank(simulation, **options)
    jobs = [await bank.remote.using(headers={"request-id": str(number)}).enqueue("ann") for number in range(3)]
    bank.work(concurrency=4)
    assert [await job.result(10) for job in jobs] == [1, 1, 1]
    assert len(bank.runs) == 3 and min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_remote_calls_with_undecided_headers_keep_to_their_limit(simulation: Simulation) -> None:
    bank = Bank(simulation, unique=True, exclusive=False, limit=logmq.Limit("bank", max_in_progress=1))
    jobs = [await bank.remote.using(headers={"sentry-trace": "7"}).enqueue("ann") for _ in range(3)]
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert len(bank.runs) == 3 and min(bank.gaps_s("ann")) >= 1


@on_one_broker
async def test_remote_calls_are_merged_once_the_task_says_which_headers_count(simulation: Simulation) -> None:
    bank = Bank(simulation, unique=True, unique_headers=[])
    jobs = [await bank.remote.using(headers={"request-id": str(number)}).enqueue("ann") for number in range(3)]
    bank.work(concurrency=4)
    await asyncio.gather(*[job.result() for job in jobs])
    assert len(bank.runs) == 1


ONE_AT_A_TIME = logmq.Limit("bank", max_in_progress=1)


async def gaps_between_ticks_s(simulation: Simulation, task: Any, mq: logmq.AsyncClient, **options: Any) -> list[float]:
    """Let three schedules of `task` tick at the same time, for a worker whose task has these options."""
    for name in "abc":
        await mq.schedule(name, task.bind("ann"), every=60)
    bank = Bank(simulation, **options)
    bank.work(concurrency=4)
    await asyncio.sleep(65 - simulation.now_s % 60)
    assert len(bank.runs) == 3
    return bank.gaps_s("ann")


@pytest.mark.parametrize(
    ("before", "added"),
    [
        ({}, {"exclusive": by_account}),
        ({}, {"limit": ONE_AT_A_TIME}),
        ({}, {"unique": True}),
        ({"exclusive": False}, {"exclusive": by_account}),
        ({"limit": logmq.Limit("wide", max_in_progress=9)}, {"exclusive": by_account}),
    ],
)
@on_one_broker
async def test_ticks_get_the_keys_that_their_task_has_gained_but_are_not_merged(simulation, before, added) -> None:
    old = Bank(simulation, **before)
    assert min(await gaps_between_ticks_s(simulation, old.known, old.known_mq, **before | added)) >= 1


@pytest.mark.parametrize("options", [{"exclusive": True}, {"unique": True}, {"limit": ONE_AT_A_TIME}])
@on_one_broker
async def test_a_schedule_remembers_what_its_caller_has_turned_off(simulation: Simulation, options) -> None:
    bank = Bank(simulation, **options)
    task = bank.known.using(**dict.fromkeys(options, False))
    assert max(await gaps_between_ticks_s(simulation, task, bank.known_mq, **options)) < 1
