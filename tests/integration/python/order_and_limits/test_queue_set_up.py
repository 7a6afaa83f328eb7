"""What programs and backends set up at start-up: limits of single queues, schedules, and the settings of topics."""

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import add_root
from tests.integration.restored import restorable
from tests.support.moved_time import ClientLoops
from tests.support.waiting import until

import logmq
from logmq.api.admin import restoring
from logmq.api.task_queue import declared
from logmq.celery.bindings import Binding, Bindings
from logmq.celery.durable import DurableQueues
from logmq.client import Client as TextClient
from logmq.limits import GROUP_QUEUE_LIMITS_MAX
from logmq.results.namespace import Namespace, Url
from logmq.results.store import ResultStore
from logmq.testing import Broker
from logmq.wire.acl import parse_rule

DAY_S = 86_400


@pytest.fixture
def local() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def namespace(local: Broker) -> Iterator[Namespace]:
    namespace = Namespace(Url.parse(f"logmq://{local.address}/app"), 30)
    with namespace.log:
        yield namespace


@pytest.fixture
def wait_for_check(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Returns a function that lets the time pass until a whole check has run."""
    loops = ClientLoops(monkeypatch)
    ends = []
    check = restoring.Restorer._check

    async def counted(restorer: restoring.Restorer) -> None:
        await check(restorer)
        ends.append(None)

    def wait() -> None:
        for _ in range(2):
            ends.clear()
            loops.skip(restoring.CHECK_INTERVAL_S)
            until(lambda: ends)

    monkeypatch.setattr(restoring.Restorer, "_check", counted)
    return wait


@pytest.mark.parametrize("limit", [{"rate_limit": 0.01}, {"max_in_progress": 1}], ids=["rate", "running"])
def test_the_limit_of_one_queue_leaves_the_others_alone(local: Broker, limit: dict[str, float]) -> None:
    """It survives a restart. Once it is removed, the queue has the group's limit again."""
    emails = local.queue("g", "emails")
    emails.configure(max_in_progress=3)
    emails.set_limits(**limit)
    for topic in ("emails", "other"):
        local.topic(topic).send_many([b"x"] * 5)
    local.restart()
    assert {name: getattr(emails.settings(), name) for name in limit} == limit
    with local.worker("g") as worker:
        assert len(worker.take(5, timeout=0, topics=["emails"])) == 1
        assert len(worker.take(5, timeout=0, topics=["other"])) == 3
        emails.set_limits()
        assert len(worker.take(5, timeout=0, topics=["emails"])) == 2


def test_the_limits_of_queues_are_checked_and_bounded(local: Broker) -> None:
    with pytest.raises(logmq.InvalidSetting, match=r"queue\.rate\.limit:t"):
        local.queue("g", "t").set_limits(rate_limit=0)
    for number in range(GROUP_QUEUE_LIMITS_MAX // 2):
        local.queue("g", f"t{number}").set_limits(rate_limit=1, max_in_progress=1)
    with pytest.raises(logmq.InvalidSetting, match="limits for single queues"):
        local.queue("g", "t").set_limits(rate_limit=1)


@pytest.mark.slow
@pytest.mark.parametrize("has_copy", [True, False], ids=["older copy", "empty"])
def test_a_worker_restores_what_was_lost_but_not_what_was_deleted(
    tmp_path: Path, wait_for_check: Callable[[], None], has_copy: bool
) -> None:
    with restorable(tmp_path) as broker, logmq.Client(broker.address) as log, log.worker("g"):
        if has_copy:
            broker.save()
        topic = log.topic("t")
        queue = log.queue("g", topic)
        for name in ("kept", "deleted", "set-after-the-loss"):
            topic.schedule(name, b"x", cron="@yearly")
        queue.configure(max_attempts=3, key_order=True)
        queue.set_limits(rate_limit=5)
        with logmq.Client(broker.address) as operator:
            operator.topic("t").delete_schedule("deleted")
            operator.queue("g", "t").configure(max_attempts=4, key_order=None)
        wait_for_check()

        with broker.losing_data() as operator:
            operator.topic("t").schedule("set-after-the-loss", b"x", every=DAY_S)
        wait_for_check()
        has_cron = {one.name: bool(one.cron) for one in topic.schedules()}
        assert has_cron == {"kept": True, "set-after-the-loss": False}
        settings = queue.settings()
        assert (settings.rate_limit, settings.max_attempts, settings.key_order) == (5, 4, False)


@pytest.mark.slow
def test_a_process_without_workers_restores_its_topics_when_it_uses_one(tmp_path: Path) -> None:
    """Another process has configured the group. After the loss, a send has created one topic with the defaults."""
    with restorable(tmp_path) as broker, logmq.Client(broker.address) as operator:
        queue = operator.queue("app", "app.queue.q")
        queue.create()
        queue.configure(max_attempts=7)
        operator.create_topic("app.results", settings={"retention.ms": "5d"})
        namespace = Namespace(Url.parse(f"logmq://{broker.address}/app"), 30)
        with namespace.log:
            binding = Binding("exchange", "key", "q")
            namespace.shared(Bindings).add(binding, "direct")
            namespace.shared(ResultStore).describe()
            for name in ("q", "deleted"):
                namespace.shared(DurableQueues).declare(name)
            namespace.shared(DurableQueues).delete("deleted", if_unused=False, if_empty=False)

            with broker.losing_data() as sender:
                sender.topic("app.results").send(b"x", key="id")
            assert namespace.shared(Bindings).rows() == {binding: "direct"}

        settings = operator.describe_topic("app.results").settings
        assert (settings["retention.ms"], settings["cleanup.policy"]) == ("5d", "compact,delete")
        assert (queue.info().ready, queue.settings().max_attempts) == (0, 7)
        assert "app.queue.deleted" not in operator.topics()


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "asynchronous"])
def test_a_worker_restores_the_schedules_of_its_tasks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    """Only the client does that, without the check of declarations."""
    loops = ClientLoops(monkeypatch)
    monkeypatch.setattr(declared.Declarations, "check", lambda _: None)
    with restorable(tmp_path) as broker, logmq.Client(broker.address) as operator, ThreadPoolExecutor(1) as pool:
        log = (logmq.AsyncClient if is_async else logmq.Client)(broker.address)
        stop = threading.Event()

        @log.task(cron="@yearly")
        def clean_up() -> None: ...

        def has_schedule() -> bool:
            return "tasks.queue.default" in operator.topics() and bool(
                operator.topic("tasks.queue.default").schedules()
            )

        working = pool.submit(lambda: asyncio.run(log.work(stop=stop)) if is_async else log.work(stop=stop))
        try:
            until(lambda: any(queue.workers for queue in operator.queues()))
            assert has_schedule()
            broker.restore()
            loops.skip(restoring.CHECK_INTERVAL_S)
            until(has_schedule, 30)
            assert operator.describe_topic("tasks.queue.default").settings["retention.ms"] == "1d"
        finally:
            stop.set()
        working.result()
        if not is_async:
            log.close()


def test_topics_with_finished_tasks_or_results_keep_them(
    local: Broker, namespace: Namespace, caplog: pytest.LogCaptureFixture
) -> None:
    """As after an upgrade from a release that left such topics without retention. Each is reported once."""
    local.topic("app.queue.q").send(b"finished")
    for job in local.topic("app.queue.q").jobs("app", timeout=0):
        job.done()
    local.topic("app.results").send_many([b"first", b"second"], key="id")
    for _ in range(2):
        namespace.shared(DurableQueues).declare("q")
        namespace.shared(ResultStore).describe(retention="1d")
        local.move_time(10 * DAY_S)

    assert [one.value for one in local.topic("app.queue.q").read()] == [b"finished"]
    assert [one.value for one in local.topic("app.results").read()] == [b"first", b"second"]
    until(lambda: caplog.text.count("could delete its records") >= 2)
    assert caplog.text.count("could delete its records") == 2


def test_a_queue_topic_that_a_send_created_gets_retention_and_keeps_its_jobs(
    local: Broker, namespace: Namespace
) -> None:
    local.topic("app.queue.q").send(b"old")
    local.move_time(10 * DAY_S)
    namespace.shared(DurableQueues).declare("q")
    local.move_time(DAY_S)
    assert local.describe_topic("app.queue.q").settings["retention.ms"] == "1d"
    assert [job.message.value for job in local.queue("app", "app.queue.q").list_jobs("ready")] == [b"old"]


def test_the_topic_of_a_task_gets_its_retention_too(local: Broker) -> None:
    local.topic("tasks.queue.default").send(b'{"task": "old"}')
    local.move_time(10 * DAY_S)
    local.task(name="new")(lambda: None).enqueue()
    local.move_time(DAY_S)
    assert local.describe_topic("tasks.queue.default").settings["retention.ms"] == "1d"
    assert local.queue("tasks", "tasks.queue.default").info().ready == 2


@pytest.mark.parametrize("options", [(), ("--stored-as", "plain")])
def test_a_topic_that_was_created_for_tasks_in_advance_takes_delays(local: Broker, options: tuple[str, ...]) -> None:
    run([sys.executable, "-m", "logmq", "topic", "create", "tasks.queue.default", "--server", local.address, *options])
    assert local.describe_topic("tasks.queue.default").format == ("plain" if options else "batch")

    task = local.task(name="task")(lambda: None)
    task.enqueue()
    assert task.using(delay=60).enqueue().status().state == "delayed"


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("chosen", "retention"), [(None, "1d"), ("7d", "7d")])
def test_a_task_topic_that_was_deleted_gets_its_settings_with_the_next_job(
    local: Broker, is_async: bool, chosen: str | None, retention: str
) -> None:
    """Unless the operator has created it again with other settings."""
    with logmq.Client(local.address) as client, asyncio.Runner() as runner:
        task = client.task(name="task")(lambda: None)
        enqueue = (lambda: runner.run(task.aenqueue())) if is_async else task.enqueue
        enqueue()
        enqueue()
        local.delete_topic("tasks.queue.default")
        if chosen is not None:
            local.create_topic("tasks.queue.default", settings={"retention.ms": chosen})
        enqueue()

    assert local.describe_topic("tasks.queue.default").settings["retention.ms"] == retention
    local.move_time(10 * DAY_S)
    assert local.queue("tasks", "tasks.queue.default").info().ready == 1


def test_a_topic_of_results_that_was_deleted_gets_its_settings_again(local: Broker, namespace: Namespace) -> None:
    results = namespace.shared(ResultStore)
    results.set(b"first", b"x", DAY_S)
    local.delete_topic("app.results")
    results.set(b"second", b"x", DAY_S)
    settings = local.describe_topic("app.results").settings
    assert (settings["retention.ms"], settings["cleanup.policy"]) == ("1d", "compact,delete")


def test_a_worker_repairs_a_topic_that_somebody_else_has_created_again(
    local: Broker, wait_for_check: Callable[[], None]
) -> None:
    """It takes no jobs meanwhile, since a take that meets the deleted topic would end it."""
    with logmq.Client(local.address) as client, client.worker("tasks"):
        client.task(name="task")(lambda: None).enqueue()
        local.delete_topic("tasks.queue.default")
        local.topic("tasks.queue.default").send(b'{"task": "task"}')
        wait_for_check()
    assert local.describe_topic("tasks.queue.default").settings["retention.ms"] == "1d"


def test_settings_can_be_copied_to_another_group(local: Broker) -> None:
    blue, green = local.queue("blue", "t"), local.queue("green", "t")
    blue.configure(max_attempts=3)
    green.configure(**asdict(blue.settings()))
    assert green.settings().max_attempts == 3


def test_an_operators_choice_stays_even_if_it_equals_the_default(local: Broker, namespace: Namespace) -> None:
    local.create_topic("app.results", settings={"retention.ms": "none"})
    namespace.shared(ResultStore).set(b"id", b"x", DAY_S)
    settings = local.describe_topic("app.results").settings
    assert (settings["retention.ms"], settings["cleanup.policy"]) == ("none", "compact,delete")


def test_a_backend_stores_the_purpose_of_its_topics_unless_an_operator_has(local: Broker, namespace: Namespace) -> None:
    local.create_topic("app.chords", settings={"purpose": "messages"})
    for kind, purpose in {"results": "outcomes", "chords": "messages"}.items():
        namespace.shared(ResultStore).set(b"id", b"x", DAY_S, kind)
        assert local.describe_topic(f"app.{kind}").settings["purpose"] == purpose


def test_existing_results_get_a_retention_only_from_their_writer(local: Broker, namespace: Namespace) -> None:
    local.create_topic("app.results")
    results = namespace.shared(ResultStore)
    assert results.describe().settings["retention.ms"] == "none"
    results.set(b"other", b"x", 3 * DAY_S)
    assert results.describe().settings["retention.ms"] == "3d"


@pytest.mark.slow
def test_the_first_enqueue_ends_the_limit_of_a_queue_that_a_reader_has_created(tmp_path: Path) -> None:
    """Otherwise retention could delete a job before it is due."""
    topic = "tasks.queue.default"
    add_root(tmp_path)
    with logmq.Broker(tmp_path, authentication="required") as broker:
        as_root = f"logmq://root:correct%20horse@{broker.address}"
        with TextClient(as_root) as admin:
            admin.add_user("ada", "correct horse")
            for resource in ("topic:*", "group:*"):
                admin.add_acl(parse_rule(f"allow User:ada read {resource}"))

        with logmq.Client(as_root) as mq, logmq.Client(as_root.replace("root", "ada")) as reader:
            mq.create_topic(topic, settings={"retention.ms": "1d"})
            reader.queue("tasks", topic).create()
            mq.topic(topic).send(b"", delay=30 * DAY_S)
            queue = mq.queue("tasks", topic)
            until(lambda: queue.info().problems)

            mq.task(name="nothing")(lambda: None).enqueue()
            assert not queue.info().problems
