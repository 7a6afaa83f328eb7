"""An operator finds a stuck tree in the list of trees, and learns from it why it is stuck."""

import asyncio

import pytest
from pydantic import SecretStr
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker

import logmq

TOPIC = "tasks.queue.default"


async def reason_of(mq: logmq.AsyncClient, root: str) -> str | None:
    """What a tree waits for, on which its status and the list must agree."""
    await asyncio.sleep(3)
    (listed,) = [tree for tree in await mq.list_trees("open") if tree.root == root]
    assert listed.waits_for == (await mq.tree(root).status()).waits_for
    return listed.waits_for


@on_both_engines
async def test_the_list_has_open_and_failed_trees_first_with_their_masked_roots(simulation: Simulation) -> None:
    mq = simulation.client()
    assert await mq.list_trees() == []

    @mq.task(name="load", max_attempts=1)
    async def load(file: str, password: SecretStr) -> None:
        if file.startswith("failed"):
            raise ValueError

    async def start(file: str, **options: object) -> str:
        await asyncio.sleep(0.01)
        return (await load.using(tree=True, **options).enqueue(file, SecretStr("hunter2"))).uuid

    working = asyncio.create_task(simulation.work(mq))
    await start("delayed", delay=3600)
    await start("failed 1")
    await start("unread", queue="other")
    await mq.tree(await start("cancelled", delay=3600)).cancel()
    await start("failed 2")
    await start("done")
    await asyncio.sleep(5)

    files = ["unread", "delayed", "failed 2", "failed 1", "cancelled", "done"]
    states = ["running", "running", "failed", "failed", "cancelled", "done"]
    for _ in range(2):
        trees = await mq.list_trees()
        assert [(tree.task, tree.state) for tree in trees] == [("load", state) for state in states]
        assert [tree.arguments for tree in trees] == [f'"{file}", "**********"' for file in files]
        assert all(tree.enqueued is not None and tree.total == 1 for tree in trees)
        assert await mq.tree(trees[2].root).status() == trees[2]
        assert await mq.list_trees("failed") == trees[2:4]
        await simulation.stop_all_brokers(1)

    paged, after = [], ""
    while after is not None:
        page = (await simulation.http("GET", f"/groups/tasks/trees?limit=1&after={after}")).json
        paged += [tree["root"] for tree in page["trees"]]
        after = page["next"]
    assert paged == [tree.root for tree in trees]
    working.cancel()


@on_one_broker
async def test_the_list_has_the_roots_of_a_backlog_over_several_pages(simulation: Simulation) -> None:
    mq = simulation.client()
    load = mq.remote_task("load")
    roots = await mq.enqueue_many([load.using(tree=True).bind(number) for number in range(450)])
    expected = sorted([(root.uuid, str(number)) for number, root in enumerate(roots)], reverse=True)

    assert [(tree.root, tree.arguments) for tree in await mq.list_trees(limit=1000)] == expected
    await mq.queue("tasks", TOPIC).list_jobs("ready")  # which makes the queue read the roots
    assert [(tree.root, tree.arguments) for tree in await mq.list_trees(limit=250)] == expected[:250]


@on_both_engines
async def test_a_tree_says_that_its_queue_is_paused_or_lacks_a_worker(simulation: Simulation) -> None:
    mq = simulation.client()
    queue = mq.queue("tasks", TOPIC)

    @mq.task(name="discover")
    async def discover() -> None:
        await mq.remote_task("parse").enqueue()

    root = (await discover.using(tree=True).enqueue()).uuid
    assert "worker" in await reason_of(mq, root)
    await queue.pause()
    assert "is paused" in await reason_of(mq, root)
    await queue.list_jobs("ready")
    working = asyncio.create_task(simulation.work(mq))
    assert await reason_of(mq, root) == "its root in the queue default: it is ready, but its queue is paused"

    late = (await discover.using(tree=True, delay=3600).enqueue()).uuid
    assert (await reason_of(mq, late)).endswith(" is paused")
    await queue.list_jobs("delayed")
    assert (await reason_of(mq, late)).endswith(", and its queue is paused")

    await queue.resume()
    lacking = "a job of parse in the queue default: it is ready, but no worker of its queue has the task 'parse'"
    assert await reason_of(mq, root) == lacking
    with pytest.raises(logmq.TimedOut, match=f"1 are pending and 0 are running; it waits for {lacking}"):
        await mq.tree(root).wait(1)
    working.cancel()


@on_both_engines
async def test_a_tree_names_a_back_off_and_a_paused_key(simulation: Simulation) -> None:
    """The key is paused by a job outside the tree."""
    mq = simulation.client()

    @mq.task(name="fetch", backoff=600)
    async def fetch() -> None:
        raise TimeoutError

    @mq.task(name="call", max_per_key=2, exclusive=lambda call: call.arguments["customer"])
    async def call(customer: str) -> None:
        raise logmq.Snooze(600, whole_key=True)

    @mq.task(name="discover")
    async def discover() -> None:
        await fetch.enqueue()
        await asyncio.sleep(1)
        await call.enqueue("ada")

    working = asyncio.create_task(simulation.work(mq, concurrency=4))
    backing_off = (await fetch.using(tree=True).enqueue()).uuid
    assert (await reason_of(mq, backing_off)).endswith(", since attempt 1 has failed")

    await call.enqueue("ada")
    await asyncio.sleep(2)
    for root in (await call.using(tree=True).enqueue("ada"), await discover.using(tree=True).enqueue()):
        assert "a job has paused its key" in await reason_of(mq, root.uuid)
    working.cancel()


@on_one_broker
async def test_a_tree_whose_members_take_turns_gives_a_reason_only_while_none_runs(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="parse")
    async def parse() -> None:
        await asyncio.sleep(60)

    @mq.task(name="discover")
    async def discover() -> None:
        await mq.enqueue_many([parse.bind() for _ in range(300)])

    working = asyncio.create_task(simulation.work(mq, concurrency=1))
    busy = (await discover.using(tree=True).enqueue()).uuid
    assert await reason_of(mq, busy) is None
    behind = (await discover.using(tree=True).enqueue()).uuid
    await mq.queue("tasks", TOPIC).list_jobs("ready")
    assert (await reason_of(mq, behind)).endswith("it is ready, but all workers that can run it are busy")
    working.cancel()


@on_one_broker
async def test_the_list_of_tasks_counts_thousands_of_queued_jobs(simulation: Simulation) -> None:
    async def queued() -> dict[str, tuple[int, bool]]:
        tasks = (await simulation.http("GET", "/tasks")).json["tasks"]
        return {one["task"]: (one["queued"], one["queued_exact"]) for one in tasks}

    mq = simulation.client()
    parse, index = mq.remote_task("parse"), mq.remote_task("index")
    jobs = await mq.enqueue_many([(parse if number % 6 else index).bind() for number in range(6000)])
    assert await queued() == {"parse": (5000, True), "index": (1000, True)}

    await jobs[1].cancel()
    await jobs[-1].cancel()
    await simulation.http("POST", f"/groups/tasks/queues/{TOPIC}/take?count=1")
    assert await queued() == {"parse": (4998, True), "index": (999, True)}


@on_one_broker
async def test_the_counts_beyond_their_limit_are_lower_bounds_until_there_is_room(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def queued() -> dict[str, tuple[int, bool]]:
        tasks = (await simulation.http("GET", "/tasks")).json["tasks"]
        return {one["task"]: (one["queued"], one["queued_exact"]) for one in tasks}

    monkeypatch.setattr("logmq.broker.queues.records.task_counts.TASK_QUEUED_COUNTED_MAX", 512)
    mq = simulation.client()
    for task, count in (("first", 400), ("second", 400), ("rare", 2)):
        await mq.enqueue_many([mq.remote_task(task).bind() for _ in range(count)])
    assert await queued() == {"first": (400, True), "second": (112, False), "rare": (2, True)}

    await mq.cancel_jobs("first")
    await queued()
    assert await queued() == {"first": (0, True), "second": (400, True), "rare": (2, True)}
