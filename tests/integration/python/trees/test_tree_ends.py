"""How a tree is counted, ends, fails, is retried and is cancelled, as its handle shows it."""

import asyncio
import threading
from uuid import UUID, uuid4

import pytest
from tests.support.waiting import until

import logmq


def counts_of(status):
    names = "pending", "running", "done", "failed", "cancelled", "expired"
    return {name: getattr(status, name) for name in names if getattr(status, name)}


@pytest.fixture
def fan_out(mq):
    """A task that enqueues itself for each of its `children`. A leaf fails while its name is in `fan_out.broken`."""
    broken = set()

    @mq.task(name="fan_out", max_attempts=1)
    def fan_out(children: list | str) -> str:
        if isinstance(children, list):
            mq.enqueue_many(map(fan_out.bind, children))
        elif children in broken:
            raise KeyError(children)
        return "own result"

    fan_out.broken = broken
    return fan_out


@pytest.fixture
def summarize(mq):
    @mq.task(name="summarize")
    def summarize(root: str) -> tuple[str, int]:
        status = mq.tree(root).status()
        return status.state, status.done

    return summarize


@pytest.mark.parametrize("options", [{}, {"prefetch": "auto"}], ids=["plain", "prefetched"])
def test_a_last_step_runs_when_the_whole_tree_has_ended(mq, fan_out, summarize, start_worker, options):
    root = fan_out.using(tree=True).enqueue([[["leaf"] * 5] * 5] * 5)
    last = summarize.using(after=root).enqueue(root.uuid)
    start_worker(concurrency=4, **options)

    assert last.result(60) == ("done", 156)
    status = mq.tree(root.uuid).wait(60)
    assert (status.root, status.total, status.is_exact, status.has_ended) == (root.uuid, 156, True, True)
    assert status.finished >= root.status().ended.finished
    assert last.status().tree is None


def test_the_root_has_its_own_result_while_its_tree_is_open(mq, summarize):
    leaf = mq.task(name="leaf")(lambda: None)

    @mq.task(name="parent")
    def parent() -> str:
        leaf.using(delay=3600).enqueue()
        return leaf.using(after=logmq.current_job()).enqueue().uuid

    root = parent.using(tree=True).enqueue()
    last = summarize.using(after=root).enqueue(root.uuid)
    mq.work(timeout=0, raise_errors=True)

    assert mq.job(root.result(0)).status().state == "done"  # for a member, the root is only a job
    status = mq.tree(root).status()
    assert (status.state, counts_of(status), status.finished) == ("running", {"pending": 1, "done": 2}, None)
    assert last.status().state == "waiting"
    with pytest.raises(logmq.TimedOut, match=r"has not ended within 0\.05 s: of its 3 members, 1 are pending"):
        mq.tree(root).wait(0.05)

    mq.work_until_done(mq, within=7200)
    assert last.result(0) == ("done", 3)


def test_a_worker_that_stops_when_it_is_idle_runs_the_last_step(mq, fan_out, summarize):
    root = fan_out.using(tree=True).enqueue([["leaf"], "leaf"])
    last = summarize.using(after=root).enqueue(root.uuid)
    mq.work(timeout=0, raise_errors=True)
    assert last.status().result == ("done", 4)


def test_a_failed_member_fails_the_tree_until_it_is_retried(mq, fan_out, summarize, start_worker):
    fan_out.broken.add("bad")
    root = fan_out.using(tree=True).enqueue([["bad", "good"], "bad", "good"])
    last = summarize.using(after=root).enqueue(root.uuid)
    anyway = summarize.using(after=root, even_if_failed=True).enqueue(root.uuid)
    start_worker()

    tree = mq.tree(root)
    status = tree.wait(60)
    assert (status.state, counts_of(status)) == ("failed", {"done": 4, "failed": 2})
    assert anyway.result(60) == ("failed", 4)
    with pytest.raises(logmq.TaskFailed):
        last.result(60)

    fan_out.broken.clear()
    assert tree.retry() == 3
    assert last.result(60) == ("done", 6)
    assert tree.retry() == 0


def test_a_late_member_opens_its_tree_again(mq, fan_out):
    root = fan_out.using(tree=True).enqueue("leaf")
    mq.work(timeout=0)
    assert mq.tree(root).wait(60).state == "done"

    fan_out.using(tree=root).enqueue("late")
    assert mq.tree(root).status().state == "running"
    mq.work(timeout=0)
    assert counts_of(mq.tree(root).wait(60)) == {"done": 2}


def test_a_cancelled_or_expired_member_fails_its_tree(mq, fan_out):
    root = fan_out.using(tree=True).enqueue("leaf")
    fan_out.using(tree=root).enqueue("leaf").cancel()
    fan_out.using(tree=root, expires=1).enqueue("leaf")
    mq.move_time(2)
    mq.work(timeout=0)
    status = mq.tree(root).wait(60)
    assert (status.state, counts_of(status)) == ("failed", {"done": 1, "cancelled": 1, "expired": 1})


def test_cancelling_stops_running_members_and_what_they_still_enqueue(mq, summarize, start_worker):
    started = []
    is_running = threading.Event()
    leaf = mq.task(name="leaf")(lambda: started.append(1))

    @mq.task(name="parent")
    def parent() -> None:
        leaf.using(delay=3600).enqueue()
        is_running.set()
        until(lambda: logmq.current_job().is_cancelled)
        mq.enqueue_many([leaf.bind()] * 20)

    root = parent.using(tree=True).enqueue()
    last = summarize.using(after=root, even_if_failed=True).enqueue(root.uuid)
    start_worker(concurrency=4)
    assert is_running.wait(60)

    tree = mq.tree(root)
    assert tree.cancel().state in {"cancelling", "cancelled"}
    status = tree.wait(60)
    assert (status.state, counts_of(status), started) == ("cancelled", {"cancelled": 22}, [])
    assert last.result(60) == ("cancelled", 0)

    late = leaf.using(tree=root).enqueue()
    until(lambda: late.status().state == "cancelled")
    with pytest.raises(logmq.RequestError, match="cancelled"):
        tree.retry()
    assert (tree.wait(60).state, started) == ("cancelled", [])


def test_a_tree_that_is_done_cannot_be_cancelled(mq, fan_out):
    root = fan_out.using(tree=True).enqueue("leaf")
    mq.work(timeout=0)
    mq.tree(root).wait(60)
    assert mq.tree(root).cancel().state == "done"


def test_a_dedup_id_counts_within_its_tree_and_as_long_as_that(mq):
    links = {"a": "bc", "b": "ac", "c": "a"}
    visits = []

    @mq.task(name="visit")
    def visit(page: str) -> None:
        visits.append(page)
        for link in links.get(page, "a"):
            visit.using(dedup_id=link, delay=600).enqueue(link)  # longer than the window of other jobs

    roots = [visit.using(tree=True).enqueue("start") for _ in range(2)]
    mq.work_until_done(mq, within=36_000)
    assert sorted(visits) == sorted(["start", "a", "b", "c"] * 2)
    assert [counts_of(mq.tree(root).wait(60)) for root in roots] == [{"done": 4}] * 2


@pytest.mark.parametrize("options", [{"unique": True}, {"debounce": 5}], ids=["unique", "debounced"])
def test_equal_calls_merge_only_within_a_tree(mq, fan_out, options):
    runs = []
    index = mq.task(name="index", **options)(lambda: runs.append(logmq.current_job().tree))
    roots = [fan_out.using(tree=True).enqueue("leaf") for _ in range(2)]
    for tree in (*roots, False) * 2:
        index.using(tree=tree).enqueue()
    mq.work_until_done(mq)

    assert sorted(runs, key=str) == sorted([roots[0].uuid, roots[1].uuid, None], key=str)
    assert [counts_of(mq.tree(root).wait(60)) for root in roots] == [{"done": 2}] * 2


def test_a_member_that_runs_after_the_last_step_of_its_tree_fails(mq, fan_out, summarize):
    root = fan_out.using(tree=True).enqueue("leaf")
    last = summarize.using(after=root, even_if_failed=True).enqueue(root.uuid)
    member = fan_out.using(tree=root, after=last).enqueue("leaf")
    mq.work_until_done(mq)
    assert (member.status().state, last.result(0)) == ("failed", ("failed", 1))
    assert "tree" in member.status().error


def test_a_member_cannot_wait_for_its_own_tree(mq):
    root = mq.task(name="task", max_attempts=1)(lambda: mq.tree(logmq.current_job()).wait()).using(tree=True).enqueue()
    mq.work(timeout=0)
    assert "RuntimeError: a member cannot wait for its own tree" in root.status().error


def test_an_unrelated_paused_queue_holds_no_tree_open(mq, fan_out):
    other = mq.task(name="other", queue="other")(lambda: None)
    other.enqueue()
    mq.queue("tasks", "tasks.queue.other").pause()
    mq.enqueue_many([other.bind()] * 5000)
    root = fan_out.using(tree=True).enqueue(["leaf"])
    mq.work(timeout=0)
    assert mq.tree(root).wait(60).state == "done"


def test_counts_and_a_wait_outlast_a_restart(mq, fan_out):
    root = fan_out.using(tree=True).enqueue(["leaf"] * 3)
    fan_out.using(tree=root, delay=60).enqueue("leaf")
    mq.work(timeout=0)
    mq.restart()
    assert counts_of(mq.tree(root).status()) == {"pending": 1, "done": 4}
    mq.work_until_done(mq)
    assert counts_of(mq.tree(root).wait(60)) == {"done": 5}


def test_a_tree_is_forgotten_with_the_results(mq, fan_out):
    root = fan_out.using(tree=True).enqueue("leaf")
    mq.work(timeout=0)
    mq.tree(root).wait(60)

    def is_forgotten():
        mq.move_time(86_400)
        try:
            mq.tree(root).status()
        except logmq.UnknownJob:
            return True

    until(is_forgotten, 20)


@pytest.mark.parametrize("method", ["status", "wait", "cancel", "retry"])
def test_only_a_root_has_a_tree(mq, fan_out, method):
    with pytest.raises(logmq.UnknownJob):
        getattr(mq.tree(uuid4()), method)()  # the application does not exist yet

    member = fan_out.using(tree=fan_out.using(tree=True).enqueue("leaf")).enqueue("leaf")
    for job in (member, fan_out.enqueue("leaf")):
        with pytest.raises(logmq.UnknownJob, match=f"group tasks has no tree {job.uuid}"):
            getattr(mq.tree(job), method)()


def test_the_argument_of_tree_is_checked(mq):
    assert repr(mq.tree(UUID(int=10).hex.upper())) == "Tree('00000000-0000-0000-0000-00000000000a')"
    with pytest.raises(logmq.UnknownJob, match="not a uuid"):
        mq.tree("0-17")
    with pytest.raises(TypeError, match="tree takes the root of a tree or its uuid, not int"):
        mq.tree(17)


def test_async_code_has_the_same_methods(mq, fan_out, start_worker):
    fan_out.broken.add("bad")
    start_worker()

    async def follow(client):
        tree = client.atree(await fan_out.using(tree=True).aenqueue(["bad"]))
        states = [(await tree.wait(60)).state, await tree.retry(), (await tree.wait(60)).state]
        await tree.cancel()
        await tree.wait(60)
        return [*states, (await tree.status()).state]

    async def with_both_clients():
        async with logmq.AsyncClient(mq.address) as client:
            return [await follow(mq), await follow(client)]

    assert asyncio.run(with_both_clients()) == [["failed", 1, "failed", "cancelled"]] * 2
