"""A tree does not end while one of its members may be in an outbox."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from uuid import uuid4

import pytest
from tests.integration.outbox.marks import on_any_database, on_sqlite
from tests.integration.outbox.shop import new_shop, relay_batch
from tests.support.waiting import until

import logmq
from logmq.api.outbox.messages import root_mark
from logmq.broker.queues.coordination.acks import Acks
from logmq.wire.trees import ALL_OUTBOXES, TreeQuestion

TOO_LARGE = "x" * 2_000_000
NAME = "app.db.logmq_outbox"


def add(shop, task, *args):
    with shop.engine.begin() as connection:
        return shop.outbox.enqueue(connection, task, *args)


def parent_of(shop, *orders, **options):
    """A task that adds orders to the outbox, and returns the uuids of their jobs."""
    return shop.log.task(name="parent", **options)(lambda: [add(shop, shop.ship, order).uuid for order in orders])


def ask(shop, root, ticket=1, outboxes=(ALL_OUTBOXES,)):
    running = shop.log._thread()
    question = TreeQuestion(root, ticket, list(outboxes))
    return running.call(running.started.broker.outboxes.look_for_trees("tasks", [question]))[0]


def set_claims(shop, until_ms):
    with shop.engine.begin() as connection:
        connection.execute(shop.outbox._table.update().values(claimed_until_ms=until_ms))


@contextmanager
def working(log, **options):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        worker = thread.submit(log.work, stop=stop, **options)
        try:
            yield
        finally:
            stop.set()
        worker.result()


# -- looks -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_substr", [True, False])
def test_a_look_finds_exactly_the_trees_that_have_rows(shop, has_substr):
    refused, claimed, behind, imitated, *absent = [str(uuid4()) for _ in range(1000)]
    add(shop, shop.ship.using(tree=refused), TOO_LARGE)
    relay_batch(shop)
    add(shop, shop.ship.using(tree=claimed), 1)
    set_claims(shop, 1 << 50)
    with shop.engine.begin() as connection:
        shop.outbox.enqueue_many(connection, [shop.ship.bind(imitated)] * 300)
        connection.execute(shop.outbox._table.insert(), {"topic": "damaged", "message": b""})
    add(shop, shop.ship.using(tree=behind, delay=5, key=root_mark(imitated), dedup_id=imitated), 1)
    root = add(shop, shop.ship.using(tree=True), 1).uuid

    table = shop.outbox._relay(shop.log)._table
    table._has_substr = has_substr
    found = table.trees_among([refused, claimed, behind, imitated, root, *absent])
    table.disconnect()
    assert found == {refused: True, claimed: False, behind: False, root: False}


@on_sqlite
def test_a_question_is_open_until_a_look_shows_no_row(shop):
    root, other = str(uuid4()), str(uuid4())
    assert ask(shop, root) is None  # the application has no outbox
    shop.work()
    assert ask(shop, root, 2) == f"a relay to look at the outbox {NAME}"

    add(shop, shop.ship.using(tree=other), TOO_LARGE)
    relay_batch(shop)
    add(shop, shop.ship.using(tree=root), 1)
    now_ms = shop.log._time_source()()
    set_claims(shop, now_ms + 5000)  # another relay has the row
    assert ask(shop, other) is not None
    relay = shop.outbox._relay(shop.log)
    relay._now_ms = lambda: now_ms
    with relay.running():
        until(lambda: ask(shop, root, 2) == f"rows in the outbox {NAME}")
        refusal = f"a row that the broker has refused in the outbox {NAME}; `logmq task workers --outboxes` shows it"
        until(lambda: ask(shop, other) == refusal)
        set_claims(shop, 0)
        until(lambda: ask(shop, root, 2) is None)
    assert ask(shop, root, 3) == f"a relay to look at the outbox {NAME}"  # an earlier look is no answer


@on_sqlite
def test_an_outbox_without_a_relay_holds_a_tree_until_it_is_forgotten(shop):
    root = str(uuid4())
    shop.log.move_time(31)
    assert ask(shop, root, outboxes=["gone"]) == "the outbox gone, which has no relay"
    assert [(one.name, one.lacks_relay) for one in shop.log.list_outboxes()] == [("gone", True)]

    assert not shop.log.forget_outbox("nope")
    assert shop.log.forget_outbox("gone")
    assert ask(shop, root, outboxes=["gone"]) is None
    assert shop.log.list_outboxes() == []
    assert ask(shop, root, 2, outboxes=["gone"]) is not None


@on_sqlite
def test_a_relay_without_members_sends_only_its_reports(shop):
    relay = shop.outbox._relay(shop.log)
    exchanges = []
    relay._reporter.looks._exchange = exchanges.append
    with relay.running():
        shop.order(1)
        until(lambda: not shop.row_count())
    assert exchanges == []


# -- outcomes ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def named_outboxes(monkeypatch):
    """What the outcomes that reach the broker say about outboxes."""
    named = []
    apply = Acks.apply

    def note(self, group, worker, acks, *args, **kwargs):
        named.extend(list(ack.outboxes) for ack in acks if ack.outboxes)
        return apply(self, group, worker, acks, *args, **kwargs)

    monkeypatch.setattr(Acks, "apply", note)
    return named


def snooze():
    raise logmq.Snooze(3600)


ENDINGS = {
    "done": lambda: None,
    "early done": lambda: logmq.current_job().done(),
    "retry": lambda: 1 / 0,
    "reject": lambda: logmq.current_job().reject("no"),
    "snooze": snooze,
    "unstorable result": object,
}


@on_sqlite
@pytest.mark.parametrize("options", [{}, {"processes": 1}, {"prefetch": "auto"}], ids=str)
@pytest.mark.parametrize("ending", ENDINGS)
def test_every_outcome_names_the_outbox_that_its_run_has_used(
    logmq_own_broker, engine, named_outboxes, ending, options
):
    with logmq.Client(logmq_own_broker.address) as mq:
        shop = new_shop(mq, engine)

        @mq.task(name="parent", backoff=3600)
        def parent():
            add(shop, shop.ship, 1)
            add(shop, shop.ship.using(tree=False), 2)
            return ENDINGS[ending]()

        parent.using(tree=True).enqueue()
        parent.enqueue()
        mq.work(timeout=0, **options)
    assert named_outboxes == [[NAME]]


@on_sqlite
def test_an_outcome_names_the_outbox_that_a_thread_of_its_run_has_used(shop, named_outboxes):
    @shop.log.task(name="parent")
    def parent() -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(add, shop, shop.ship.using(tree=logmq.current_job().tree, delay=3600), 1).result()

    parent.using(tree=True).enqueue()
    shop.ship.using(tree=True).enqueue(2)
    shop.work()
    assert named_outboxes == [[NAME]]


def test_a_run_whose_process_has_died_names_all_outboxes(logmq_own_broker, named_outboxes):
    with logmq.Client(logmq_own_broker.address) as mq:
        die = mq.task(name="die", max_attempts=1)(lambda: os._exit(1))
        die.using(tree=True).enqueue()
        die.enqueue()
        mq.work(timeout=0, processes=1)
    assert named_outboxes == [[ALL_OUTBOXES]]


@on_sqlite
@pytest.mark.parametrize("options", [{}, {"processes": 1}], ids=["coroutine", "process"])
def test_an_interrupted_run_names_its_outbox(logmq_own_broker, engine, named_outboxes, options):
    with logmq.Client(logmq_own_broker.address) as mq:
        shop = new_shop(mq, engine)

        @mq.task(name="parent")
        async def parent() -> None:
            add(shop, shop.ship.using(delay=3600), 1)
            await asyncio.sleep(3600)

        parent.using(tree=True).enqueue()
        with working(mq, grace_period=0, **options):
            until(lambda: mq.search_jobs(task="ship"))
    (named,) = named_outboxes
    assert NAME in named or ALL_OUTBOXES in named


def test_a_run_whose_thread_was_abandoned_names_all_outboxes(logmq_own_broker, named_outboxes):
    is_over = threading.Event()
    hang = logmq_own_broker.task(name="hang", max_attempts=1, time_limit=0.05)(lambda: is_over.wait(60))
    hang.using(tree=True).enqueue()
    with working(logmq_own_broker):
        until(lambda: named_outboxes)
        is_over.set()
    assert named_outboxes == [[ALL_OUTBOXES]]


# -- trees -------------------------------------------------------------------------------------------------------------


@on_any_database
def test_the_last_step_waits_for_members_in_the_outbox(shop):
    root = add(shop, parent_of(shop, 1, 2).using(tree=True))
    last = add(shop, shop.log.task(name="last")(lambda: sorted(shop.shipped)).using(after=root))
    with working(shop.log):
        assert shop.log.tree(root).wait(60).done == 3
        assert last.result(60) == [1, 2]
    assert [shop.log.job(uuid).status().enqueued_by for uuid in root.result(0)] == [root.uuid] * 2


@on_sqlite
def test_the_broker_for_tests_ends_a_tree_with_an_outbox(shop):
    root = parent_of(shop, 1, 2).using(tree=True).enqueue()
    shop.log.work_until_done(shop.log)
    assert shop.log.tree(root).status().state == "done"


@on_sqlite
def test_a_worker_that_stops_when_it_is_idle_runs_the_last_step(shop, monkeypatch):
    monkeypatch.setattr("logmq.api.outbox.reports._TREE_WAIT_S", 3600)  # it must not wait for jobs that it has to run
    monkeypatch.setattr("logmq.api.outbox.relay._FLUSH_S", 3600)
    root = parent_of(shop, 1, 2).using(tree=True).enqueue()
    shop.ship.using(after=root).enqueue("last")
    assert shop.work() == [1, 2, "last"]


@pytest.mark.parametrize("way", ["job", pytest.param("operator", marks=pytest.mark.slow)])
def test_a_refused_row_holds_only_its_own_tree_until_it_is_cancelled(shop, way):
    held = parent_of(shop, TOO_LARGE).using(tree=True).enqueue()
    other = shop.log.task(name="other")(lambda: add(shop, shop.ship, 1).uuid).using(tree=True).enqueue()
    tree = shop.log.tree(held)
    with working(shop.log):
        assert shop.log.tree(other).wait(60).done == 2
        until(lambda: "a row that the broker has refused" in (tree.status().waits_for or ""))
        assert (tree.status().state, tree.status().is_exact) == ("running", False)

        (uuid,) = held.result(0)
        assert shop.log.job(uuid).cancel() if way == "job" else until(lambda: shop.log.cancel_refused(uuid))
        until(lambda: tree.status().cancelled)
        status = tree.wait(60)
    assert (status.state, status.done, status.cancelled) == ("failed", 1, 1)


@on_sqlite
def test_a_root_is_unknown_before_its_commit_and_pending_in_the_outbox(shop):
    with closing(shop.engine.connect()) as connection:
        tree = shop.log.tree(shop.outbox.enqueue(connection, shop.ship.using(tree=True), 1))
        connection.rollback()
    with pytest.raises(logmq.UnknownJob):
        tree.wait()

    tree = shop.log.tree(add(shop, shop.ship.using(tree=True), 1))
    status = tree.status()
    assert (status.state, status.pending, status.is_exact, tree.retry()) == ("running", 1, False, 0)
    assert status.waits_for == "its root, which is still in the outbox"
    with pytest.raises(logmq.TimedOut, match="still in the outbox"):
        tree.wait(0.05)
    with pytest.raises(logmq.UnknownJob):
        shop.log.tree(add(shop, shop.ship, 1)).status()


@on_sqlite
def test_a_tree_whose_root_is_refused_can_be_cancelled(shop):
    tree = shop.log.tree(add(shop, shop.ship.using(tree=True), TOO_LARGE))
    relay_batch(shop)
    assert "the broker has refused it" in tree.status().waits_for
    tree.cancel()
    with working(shop.log):
        assert (tree.wait(60).state, shop.row_count()) == ("cancelled", 0)
