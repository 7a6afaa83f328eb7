"""What becomes of the jobs and schedules of a queue when a new version of the application no longer uses it."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import httpx2
import pytest
from tests.integration.broker import run
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command

import logmq
from logmq.api.task_queue.abandoned import find_abandoned
from logmq.api.task_queue.declared import check_all

HOUR_S = 3600


@pytest.fixture
def version(logmq_own_broker):
    """Makes a client with tasks, each given as its name and its queue. Those named `nightly...` have a schedule."""

    def new(**queues: str) -> logmq.Client:
        log = clients.enter_context(logmq.Client(logmq_own_broker.address))
        log.calls = []
        log.tasks = {name: _define(log, name, queue) for name, queue in queues.items()}
        return log

    with ExitStack() as clients:
        yield new


def _define(log, name: str, queue: str):
    timing = {"every": HOUR_S} if name.startswith("nightly") else {}
    return log.task(name=name, queue=queue, **timing)(lambda: log.calls.append(name))


def scheduled(log) -> dict[str, list[str]]:
    topics = [topic for topic in log.topics() if topic.startswith("tasks.queue.")]
    names = {topic.rpartition(".")[2]: [one.name for one in log.topic(topic).schedules()] for topic in topics}
    return {queue: own for queue, own in names.items() if own}


def start(log, **options) -> dict[str, list[str]]:
    log.work(timeout=0, raise_errors=True, **options)
    return scheduled(log)


@contextmanager
def running(log, queue: str):
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(log.work, stop=stop)
        try:
            until(lambda: any(one.workers for one in log.queues("tasks") if one.topic == f"tasks.queue.{queue}"))
            yield
        finally:
            stop.set()
    worker.result()


def started_by_hand(log):
    """Do what a worker does about its schedules at its start. Returns a function that makes so many of its checks."""
    (own,) = log._tasks.declarations(log, ["tasks.queue.default"])
    own.start()

    def check(count: int) -> dict[str, list[str]]:
        for _ in range(count):
            check_all([own], threading.Event())
        return scheduled(log)

    return check


def test_a_schedule_stays_until_the_last_worker_that_declares_it_has_gone(version):
    first, second = version(nightly="default"), version(mail="default")
    with running(first, "default"):
        assert start(second, name="second") == {"default": ["task:nightly"]}
        check = started_by_hand(second)
        assert check(5) == {"default": ["task:nightly"]}

    until(lambda: not second.queues("tasks")[0].workers)
    assert check(2) == {"default": ["task:nightly"]}  # the worker may only be reconnecting
    assert check(1) == {}


def test_a_worker_sets_its_missing_schedule_again(version):
    log, operator = version(nightly="default"), version()
    start(log)
    check = started_by_hand(log)
    for _ in range(2):
        check(1)
        operator.topic("tasks.queue.default").delete_schedule("task:nightly")
        assert check(1) == {"default": ["task:nightly"]}


def test_a_declared_schedule_is_replaced_only_by_workers(version, logmq_own_broker, capsys):
    log, operator = version(nightly="default"), version()
    topic = operator.topic("tasks.queue.default")
    replace = "schedule", "set", topic.name, "task:nightly", "x", "--every=7m", "--server", logmq_own_broker.address
    with running(log, "default"):
        declared = topic.schedules()
        assert command(*replace) == 1
        assert "`cron` or `every` from the task nightly" in capsys.readouterr().err
        with pytest.raises(logmq.RequestError, match="a connected worker declares"):
            topic.schedule("task:nightly", b"x", every=HOUR_S)
        assert topic.schedules() == declared

        # This is the request of a worker, also of one of 0.15.0.
        url = f"http://{logmq_own_broker.address}/topics/{topic.name}/schedules/task:nightly"
        body = {"value": {"task": "nightly"}, "cron": "0 5 * * *", "is_task": True}
        assert httpx2.put(url, json=body).json()["cron"] == "0 5 * * *"


def test_a_schedule_is_deleted_only_while_no_connected_worker_declares_it(version, logmq_own_broker, capsys):
    log, operator = version(nightly="default"), version()
    topic = operator.topic("tasks.queue.default")
    delete = "schedule", "delete", topic.name, "task:nightly", "--server", logmq_own_broker.address
    with running(log, "default"):
        assert command(*delete) == 1
        assert "remove `cron` or `every` from the task nightly" in capsys.readouterr().err
        with pytest.raises(logmq.RequestError, match="a connected worker declares"):
            topic.delete_schedule("task:nightly")

        for name in "calendar:37", "task:removed":
            topic.schedule(name, b"{}", every=HOUR_S)
            topic.delete_schedule(name)
        assert scheduled(log) == {"default": ["task:nightly"]}

    until(lambda: not log.list_workers())
    assert command(*delete) == 0
    assert scheduled(log) == {}


def test_a_queue_that_no_task_uses_is_drained_by_name(version):
    old = version(mail="old", nightly="old")
    start(old)
    old.tasks["mail"].enqueue()

    new = version(mail="new")
    assert start(new, queues=["old"]) == {}
    assert new.calls == ["mail"]


def test_a_queue_that_exists_nowhere_is_refused(version):
    log = version(mail="new")
    with pytest.raises(ValueError, match="no task uses the queue 'typo'"):
        log.work(queues=["new", "typo"], timeout=0)
    assert "tasks.queue.typo" not in log.topics()


async def test_an_async_worker_refuses_it_too(logmq_own_broker):
    async with logmq.AsyncClient(logmq_own_broker.address) as log:
        log.task(lambda: None)
        with pytest.raises(ValueError, match="no task uses the queue 'typo'"):
            await log.work(queues=["typo"], timeout=0)


@pytest.mark.slow
def test_the_command_drains_a_queue_and_refuses_a_typo(version, logmq_own_broker, tmp_path):
    version(mail="old").tasks["mail"].enqueue()
    source = f"import logmq\nlog = logmq.Client({logmq_own_broker.address!r})\n"
    (tmp_path / "app.py").write_text(f"{source}log.task(name='mail')(lambda: print('sent', flush=True))\n")
    command = [sys.executable, "-m", "logmq", "worker", "app:log", "--timeout=0", "--log-level=warning"]

    code, output = run([*command, "--queue=old"], cwd=tmp_path)
    assert (code, sorted(output.splitlines())) == (0, ["Working on the queue old", "sent"])
    code, output = run([*command, "--queue=typo"], cwd=tmp_path)
    assert code == 2
    assert "no task uses the queue 'typo'" in output


def test_a_schedule_moves_with_its_task_and_back(version, caplog):
    start(version(mail="default", nightly="old"))
    assert start(version(mail="default", nightly="new")) == {"new": ["task:nightly"]}
    assert start(version(mail="default", nightly="default")) == {"default": ["task:nightly"]}
    assert start(version(mail="default", nightly="old")) == {"old": ["task:nightly"]}
    assert "is kept" not in caplog.text


def test_two_applications_keep_their_schedules_of_the_same_name(version, caplog):
    """The task might also have moved, so each start warns while the other queue has the schedule and no worker."""
    shop, blog = version(nightly="shop"), version(nightly="blog")
    start(shop)
    for _ in range(2):
        assert start(blog) == {"shop": ["task:nightly"], "blog": ["task:nightly"]}

    with running(shop, "shop"):
        start(blog)
    until(lambda: not shop.list_workers())
    shop.topic("tasks.queue.shop").delete_schedule("task:nightly")
    assert start(blog) == {"blog": ["task:nightly"]}
    assert caplog.text.count("logmq schedule delete tasks.queue.shop task:nightly") == 2


def test_a_namesake_that_an_earlier_release_has_stored_as_its_own_is_kept(version):
    blog = version(nightly="blog")
    start(blog)
    start(version(nightly="shop"))
    stored = b'{"tasks":["nightly"],"schedules":[["tasks.queue.shop","task:nightly"]]}'
    blog.topic("tasks.declared").send(stored, key="tasks.queue.blog application")
    for _ in range(2):
        assert start(blog) == {"shop": ["task:nightly"], "blog": ["task:nightly"]}


def test_the_schedule_of_a_deleted_task_is_deleted(version):
    old = version(mail="default", nightly="reports")
    start(old)
    old.topic("tasks.queue.reports").schedule("by-hand", b"{}", every=HOUR_S)
    assert start(version(mail="default")) == {"reports": ["by-hand"]}


def test_the_schedules_of_another_application_stay_while_it_is_down(version):
    start(version(invoice="default", nightly_invoices="billing"))
    start(version(mail="default", nightly="reports"))
    assert start(version(mail="default")) == {"billing": ["task:nightly_invoices"]}


def test_a_worker_that_knows_only_its_own_queue_deletes_nothing(version):
    start(version(mail="default", nightly="reports"), queues=["reports"])
    assert start(version(mail="default")) == {"reports": ["task:nightly"]}


def test_a_schedule_stays_until_its_last_old_worker_has_gone(version):
    old, new = version(mail="new", nightly="old"), version(mail="new", nightly="new")
    with running(old, "old"):
        assert start(new) == {"old": ["task:nightly"], "new": ["task:nightly"]}
        (abandoned,) = find_abandoned(new, ["tasks.queue.new"], new._tasks.tasks())
        (old_worker,) = old._tasks.declarations(old, ["tasks.queue.old"])
        for _ in range(6):
            abandoned.check()
            old_worker.check()
        assert "old" in scheduled(new)

    for _ in range(4):
        abandoned.check()
    assert scheduled(new) == {"new": ["task:nightly"]}

    for _ in range(4):  # as if it had only been cut off from the broker
        old_worker.check()
        abandoned.check()
    assert "old" in scheduled(new)


@pytest.mark.slow
def test_a_running_worker_deletes_it_after_a_rolling_deployment(version):
    old, new = version(mail="default", nightly="old"), version(mail="default", other="new")
    with ExitStack() as new_worker:
        with running(old, "old"):
            new_worker.enter_context(running(new, "new"))
        until(lambda: scheduled(new) == {})
