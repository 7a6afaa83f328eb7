"""Which jobs become members of a tree."""

import asyncio
import copy
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

import logmq
import logmq.testing
from logmq.records.job_headers import TREE


def place_of(mq, uuid):
    status = mq.job(uuid).status()
    return status.tree, status.enqueued_by


@pytest.fixture
def leaf(mq):
    return mq.task(name="leaf")(lambda: logmq.current_job().tree)


@pytest.mark.parametrize("options", [{}, {"processes": 1}], ids=["threads", "processes"])
def test_whatever_a_member_enqueues_is_a_member(mq, options):
    with logmq.Client(mq.address) as client:
        leaf = client.task(name="leaf")(lambda: logmq.current_job().tree)
        bound_outside = leaf.bind()

        @client.task(name="blocking")
        def blocking() -> list[str]:
            jobs = [leaf.enqueue(), client.remote_task("leaf").enqueue(), leaf.using(priority=1).enqueue()]
            return [job.uuid for job in (*jobs, *client.enqueue_many([leaf.bind(), bound_outside]))]

        @client.task(name="awaiting")
        async def awaiting() -> list[str]:
            jobs = [await blocking.aenqueue(), await asyncio.to_thread(leaf.enqueue)]
            return [job.uuid for job in (*jobs, *await client.aenqueue_many([leaf.bind()]))]

        root = awaiting.using(tree=True).enqueue()
        client.work(timeout=0, raise_errors=True, **options)

    child, *leaves = mq.job(root.uuid).result(0)
    grandchildren = mq.job(child).result(0)
    assert place_of(mq, root.uuid) == (root.uuid, None)
    assert [place_of(mq, uuid) for uuid in (child, *leaves)] == [(root.uuid, root.uuid)] * 3
    assert [place_of(mq, uuid) for uuid in grandchildren] == [(root.uuid, child)] * 5
    assert {mq.job(uuid).result(0) for uuid in (*leaves, *grandchildren)} == {root.uuid}
    assert mq.tree(root).wait(60).done == 9


def test_jobs_outside_trees_have_no_header(mq, leaf):
    parent = mq.task(name="parent")(lambda: leaf.enqueue().uuid).enqueue()
    mq.work(timeout=0, raise_errors=True)
    assert place_of(mq, parent.result(0)) == (None, None)
    assert mq.queue("tasks", "tasks.queue.default").job(parent.result(0)).message.headers == {}


def test_a_member_can_leave_its_tree_or_add_to_another(mq, leaf):
    other = leaf.using(tree=True).enqueue()

    @mq.task(name="parent")
    def parent() -> list[str]:
        own = logmq.current_job().tree
        return [leaf.using(tree=tree).enqueue().uuid for tree in (False, other, own)]

    root = parent.using(tree=True).enqueue()
    mq.work(timeout=0, raise_errors=True)
    places = [place_of(mq, uuid) for uuid in root.result(0)]
    assert places == [(None, None), (other.uuid, None), (root.uuid, root.uuid)]


def test_a_thread_of_the_user_joins_the_tree_only_by_the_uuid_of_its_root(mq, leaf):
    @mq.task(name="parent")
    def parent() -> list[str]:
        tasks = [leaf, leaf.using(tree=logmq.current_job().tree)]
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda task: task.enqueue().uuid, tasks))

    root = parent.using(tree=True).enqueue()
    mq.work(timeout=0, raise_errors=True)
    assert [place_of(mq, uuid)[0] for uuid in root.result(0)] == [None, root.uuid]


def test_any_producer_can_add_a_member(mq, leaf):
    root = leaf.using(tree=True).enqueue()
    mq.topic("tasks.queue.default").send(b'{"task": "leaf"}', headers={TREE: root.uuid})
    mq.work(timeout=0, raise_errors=True)
    assert mq.tree(root).wait(60).done == 2


def test_jobs_of_another_application_are_no_members_and_can_be_roots(mq):
    with logmq.Client(mq.address, application="billing") as billing:
        charge = billing.remote_task("charge")

        @mq.task(name="parent")
        def parent() -> list[str]:
            return [charge.enqueue().uuid, charge.using(tree=True).enqueue().uuid]

        root = parent.using(tree=True).enqueue()
        mq.work(timeout=0, raise_errors=True)
        plain, other_root = root.result(0)
        assert [place_of(billing, uuid) for uuid in (plain, other_root)] == [(None, None), (other_root, None)]


def test_schedules_are_never_members(mq, leaf):
    root = mq.task(name="parent")(lambda: mq.schedule("tick", leaf.bind(), every=60).name).using(tree=True).enqueue()
    mq.work(timeout=0, raise_errors=True)
    mq.move_time(61)
    (tick,) = mq.search_jobs(task="leaf")
    assert place_of(mq, tick.uuid) == (None, None)

    for tree in (True, root):
        with pytest.raises(ValueError, match="a schedule makes many jobs, so its call cannot have tree"):
            mq.schedule("tick", leaf.using(tree=tree).bind(), every=60)
    with pytest.raises(logmq.InvalidSchedule, match="a tree that gets ticks would never end"):
        mq.topic("reports").schedule("tick", b"", every=60, headers={TREE: root.uuid})


def test_trees_do_not_nest(mq, leaf):
    new_root = leaf.using(tree=True)
    root = mq.task(name="parent", max_attempts=1)(lambda: new_root.enqueue().uuid).using(tree=True).enqueue()
    mq.work(timeout=0)
    assert f"trees do not nest, so a member of the tree {root.uuid} cannot enqueue leaf" in root.status().error
    assert mq.search_jobs(task="leaf") == []


def test_each_root_of_one_call_has_its_own_tree(mq, leaf):
    roots = mq.enqueue_many([leaf.using(tree=True).bind()] * 3)
    assert [place_of(mq, root.uuid) for root in roots] == [(root.uuid, None) for root in roots]


@pytest.mark.parametrize(
    ("decorator", "options", "problem"),
    [
        ({"unique": True}, {}, "cannot be unique"),
        ({}, {"unique": "key"}, "cannot be unique"),
        ({"debounce": 5}, {}, "cannot be debounced"),
        ({}, {"debounce": 5}, "cannot be debounced"),
        ({}, {"dedup_id": "once"}, "cannot have a dedup_id"),
    ],
)
def test_a_root_cannot_be_merged(mq, decorator, options, problem):
    task = mq.task(name="task", **decorator)(lambda: None)
    with pytest.raises(ValueError, match=problem):
        task.using(**options).using(tree=True)
    with pytest.raises(ValueError, match=problem):
        task.using(tree=True).using(**options)


def test_the_advice_for_a_debounced_root_works(mq):
    task = mq.task(name="task", debounce=5)(lambda: None)
    assert task.using(tree=True, debounce=0, unique=False).enqueue().status().state == "ready"


def test_a_worker_neither_merges_nor_debounces_the_root_of_a_remote_caller(mq):
    mq.task(name="refresh", debounce=3600)(lambda: "ran")
    roots = [mq.remote_task("refresh").using(tree=True).enqueue() for _ in range(2)]
    mq.work(timeout=0, raise_errors=True)
    assert [root.status().ended.outcome for root in roots] == ["done", "done"]


@pytest.mark.parametrize(("tree", "error"), [(1, TypeError), ("0-17", ValueError), ("", ValueError)])
def test_the_option_is_checked(leaf, tree, error):
    with pytest.raises(error, match="tree takes True, False, or the root of a tree or its uuid"):
        leaf.using(tree=tree)


def test_a_fake_job_can_be_a_member(mq, leaf):
    root = leaf.using(tree=True).enqueue()
    with logmq.testing.FakeJob(tree=root):
        member = leaf.enqueue()
        assert leaf() == root.uuid
        with pytest.raises(ValueError, match="trees do not nest"):
            leaf.using(tree=True).enqueue()
    with logmq.testing.FakeJob():
        outsider = leaf.enqueue()
    assert (member.status().tree, outsider.status().tree) == (root.uuid, None)


def test_copies_of_a_status_keep_the_tree(leaf):
    root = leaf.using(tree=True).enqueue()
    status = root.status()
    copies = [copy.copy(status), pickle.loads(pickle.dumps(status)), status.__replace__(attempts=1)]
    assert [one.tree for one in copies] == [root.uuid] * 3
