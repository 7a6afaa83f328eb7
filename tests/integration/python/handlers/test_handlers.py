"""`@topic.handler`: what a handler gets, which worker runs it, and what it shares with tasks."""

import asyncio
import sys
import threading
from dataclasses import dataclass

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import script

import logmq


@dataclass
class Order:
    id: int


@pytest.fixture
def mq(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def orders(mq):
    return mq.topic("orders", Order)


def test_a_handler_gets_the_value_or_the_whole_message(mq, orders):
    values, messages = [], []

    @orders.handler("billing")
    def bill(order: Order | None) -> None:
        values.append(order)

    @orders.handler("audit")
    async def audit(message: logmq.Record[Order]) -> None:
        messages.append(message)

    orders.send(Order(1), key="ada", headers={"source": "web"})
    orders.send(None, key="ada")
    mq.work(timeout=0, raise_errors=True)
    assert values == [Order(1), None]
    assert messages == list(orders.read())

    bill(Order(2))
    assert values[-1] == Order(2)


def test_different_keys_of_one_partition_are_handled_side_by_side(mq, orders):
    both = threading.Barrier(2, timeout=30)

    @orders.handler("billing")
    def bill(_: Order) -> None:
        both.wait()

    mq.create_topic("orders", 1)
    orders.send_many([Order(1), Order(2)], key=lambda order: str(order.id))
    mq.work(timeout=0, concurrency=2, raise_errors=True)
    assert mq.queue("billing", orders).settings().key_order


def test_one_call_of_work_follows_a_chain_of_events_and_tasks(mq, orders):
    invoices, steps = mq.topic("invoices", int), []

    @invoices.handler("accounting")
    def book(number: int) -> None:
        steps.append("booked")
        if number == 1:
            orders.send(Order(2))

    @mq.task
    def write_invoice(number: int) -> None:
        invoices.send(number)

    @orders.handler("billing")
    def bill(order: Order) -> None:
        steps.append("billed")
        write_invoice.enqueue(order.id)

    orders.send(Order(1))
    mq.work(timeout=0, raise_errors=True)
    assert steps == ["billed", "booked"] * 2


def test_a_worker_can_be_limited_to_queues_or_groups(mq, orders):
    ran = []
    task = mq.task(name="task")(lambda: ran.append("task"))
    orders.handler("billing")(lambda _: ran.append("billing"))
    orders.handler("audit")(lambda _: ran.append("audit"))
    task.enqueue()
    orders.send(Order(1))

    mq.work(groups=["audit"], timeout=0)
    assert ran == ["audit"]
    mq.work(queues=["default"], timeout=0)
    assert ran == ["audit", "task"]
    with pytest.raises(ValueError, match="no handler has the group 'biling'; the groups are: audit, billing"):
        mq.work(groups=["biling"])
    with pytest.raises(TypeError, match="groups"):
        mq.work(groups="billing")


def test_middleware_surrounds_a_handler_and_hears_of_its_failure(mq, orders):
    seen = []

    class Sessions(logmq.Middleware):
        def running(self, call):
            seen.append((call.task, call.queue, call.uuid, call.headers, dict(call.arguments)))
            call.provide(session="a session")

        def failed(self, call, error):
            seen.append(repr(error))

    @orders.handler("billing", name="bill", retry_on=ConnectionError)
    def bill(order: Order, *, session: str = logmq.PROVIDED) -> None:
        raise ValueError(session)

    mq.middleware = [Sessions()]
    orders.send(Order(1), headers={"tenant": "acme"})
    mq.work(timeout=0)
    assert seen == [("bill", "orders", None, {"tenant": "acme"}, {"order": Order(1)}), "ValueError('a session')"]
    assert mq.queue("billing", orders).info().failed == 1


def test_middleware_hears_of_a_handler_that_is_past_its_time_limit(mq, orders):
    failures, ended = [], threading.Event()

    class Alerts(logmq.Middleware):
        def failed(self, call, error):
            failures.append((call.arguments["order"], type(error)))

    @orders.handler("billing", time_limit=0.01, max_attempts=1)
    def bill(order: Order) -> None:
        ended.wait()

    mq.middleware = [Alerts()]
    orders.send(Order(1))
    mq.work(timeout=0)
    ended.set()
    assert failures == [(Order(1), TimeoutError)]


def test_a_handler_gets_every_stored_event_whatever_its_deduplication_id(mq, orders):
    keys = []

    @orders.handler("billing")
    def bill(message: logmq.Record[Order]) -> None:
        keys.append(message.key)

    for key in ("debit", "credit"):
        orders.send(Order(1), key=key, if_last=None, dedup_id="transfer-1")
    mq.work(timeout=0, raise_errors=True)
    assert keys == ["debit", "credit"]


@pytest.mark.parametrize(("set_by_operator", "limit"), [(10, 1000), (3, 3)])
def test_the_group_allows_the_attempts_of_its_handler_or_the_worker_warns(mq, orders, caplog, set_by_operator, limit):
    orders.handler("billing", max_attempts=1000)(lambda _: None)
    queue = mq.queue("billing", orders)
    queue.configure(max_attempts=set_by_operator)
    mq.work(timeout=0)
    assert queue.settings().max_attempts == limit
    assert ("its group allows only 3" in caplog.text) == (limit == 3)


def test_an_event_of_another_type_is_set_aside_if_its_handler_may_skip(mq, orders):
    handled = []

    @orders.handler("billing", never_skip=False)
    def bill(order: Order) -> None:
        handled.append(order)

    mq.topic("orders").send(b"not an order", key="ada")
    orders.send(Order(1), key="ada")
    mq.work(timeout=0)
    assert handled == [Order(1)]
    (dead,) = mq.queue("billing", "orders").list_jobs("failed")
    assert "is not of type Order" in dead.error


@pytest.mark.parametrize("processes", [None, pytest.param(1, marks=pytest.mark.slow)])
def test_by_default_only_an_event_without_a_key_is_set_aside(mq, orders, processes):
    @orders.handler("billing", backoff=60)
    def bill(order: Order) -> None:
        pass

    mq.topic("orders").send(b"not an order", key="ada")
    mq.topic("orders").send(b"not an order")
    mq.work(timeout=0, processes=processes)
    queue = mq.queue("billing", "orders")
    assert [[job.id for job in queue.list_jobs(state)] for state in ("delayed", "failed")] == [["0-0"], ["0-1"]]


def test_a_type_that_is_defined_later_is_checked_when_a_worker_starts(mq, orders, monkeypatch):
    @orders.handler("billing")
    def bill(order: "Later") -> None:  # noqa: F821
        pass

    monkeypatch.setitem(globals(), "Later", str)
    with pytest.raises(TypeError, match="takes str"):
        mq.work(timeout=0)


def test_an_asynchronous_client_runs_its_handlers(mq):
    async def main():
        async with logmq.AsyncClient(mq.address) as client:
            orders = client.topic("orders", Order)

            @orders.handler("billing")
            async def bill(order: Order) -> None:
                handled.append(order)

            await orders.send(Order(1))
            await client.work(timeout=0, raise_errors=True)

    handled = []
    asyncio.run(main())
    assert handled == [Order(1)]


def test_mistakes_are_refused_with_their_remedy(mq, orders):
    def bill(order: Order) -> None: ...
    def other(order: Order) -> None: ...

    with pytest.raises(TypeError, match=r'as in @orders.handler\(group="billing"\)'):
        orders.handler(bill)
    with pytest.raises(TypeError, match="must take one argument, the event"):
        orders.handler("billing")(lambda: None)
    with pytest.raises(ValueError, match="a group of its own"):
        orders.handler("tasks")(bill)
    with pytest.raises(ValueError, match="max_attempts"):
        orders.handler("billing", max_attempts=0)(bill)

    orders.handler("billing")(bill)
    orders.handler("billing")(bill)
    with pytest.raises(ValueError, match="use another group"):
        orders.handler("billing")(other)

    with pytest.raises(TypeError, match=r"takes Order, but .* mq.topic\('refunds', type=Order\)"):
        mq.topic("refunds").handler("billing")(other)


@pytest.mark.parametrize("start_method", [None, "spawn"])
@pytest.mark.slow
def test_the_command_runs_handlers_and_tasks_in_processes(mq, tmp_path, start_method):
    application = f"""
        import multiprocessing
        import logmq

        multiprocessing.set_start_method({start_method!r}, force=True)
        mq = logmq.Client()
        orders = mq.topic("orders", int)

        @mq.task
        def thank(order: int) -> None:
            print(f"thanked {{order}}", flush=True)

        @orders.handler("billing")
        def bill(order: int) -> None:
            thank.enqueue(order)

        @orders.handler("audit")
        async def audit(message: logmq.Record[int]) -> None:
            print(f"audited {{message.key}}", flush=True)
    """
    script(tmp_path, application)
    mq.topic("orders", int).send(7, key="ada")
    command = [sys.executable, "-m", "logmq", "worker", "app:mq", "--processes", "2", "--timeout", "0"]
    code, output = run(command, variables={"LOGMQ_SERVER": mq.address}, cwd=tmp_path)
    assert code == 0, output
    for line in ("Working on app.thank, app.bill, app.audit", "thanked 7", "audited ada"):
        assert line in output
    assert "handler app.bill (event 0-0 of topic orders) is done" in output
