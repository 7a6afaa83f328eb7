"""What one task costs, in requests and commits, with Celery's default settings. Neither number may grow unnoticed."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial, reduce
from operator import and_
from types import SimpleNamespace
from urllib.request import urlopen

import pytest
from celery import states
from celery.worker import state
from kombu import Consumer, Queue
from kombu.asynchronous import Hub
from tests.integration.celery.project import WAIT_S, Project
from tests.integration.python import direct_calls
from tests.support.exposition import Exposition
from tests.support.moved_time import stepping
from tests.support.waiting import attempts, until

from logmq.broker.consuming import key_watcher, newest
from logmq.celery import descriptions
from logmq.testing import Broker

handovers = direct_calls.handovers
lasting_links = direct_calls.lasting_links

pytestmark = pytest.mark.usefixtures("lasting_links")

ROUND_TRIP = Counter(
    Produce=2,  # the task and its result
    TakeJobs=1,
    AcknowledgeJobs=1,
    LookUpKey=2,  # Celery looks for an earlier success before it stores a result; and the caller waits for that result
    commits=3,  # the task, its acknowledgement and its result, each of which the next step waits for
)


@pytest.fixture(autouse=True)
def patient_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every task counts as quick, however busy the machine is."""
    monkeypatch.setattr("logmq.api.reading.direct_watch._WAIT_MS", 20_000)
    monkeypatch.setattr("logmq.api.reading.direct_watch._FALL_BACK_AFTER_S", WAIT_S / 2)
    monkeypatch.setattr("logmq.protocols.kafka.handlers.keys._TIME_MAX_S", 20)
    monkeypatch.setattr("logmq.broker.queues.storing.state_log.QUEUE_WRITE_DELAY_S", 20)
    monkeypatch.setattr("logmq.broker.queues.records.result_mover._GATHER_S", 20)


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def project(broker: Broker, namespace: str) -> Iterator[Project]:
    with Project(f"logmq://{broker.address}/{namespace}") as project:
        project.app.backend.store_result("done", 7, states.SUCCESS)
        yield project


def counts(broker: Broker) -> Counter[str]:
    """The requests of each kind so far, and the commits."""
    with urlopen(f"http://{broker.address}/metrics") as answer:
        metrics = Exposition(answer.read().decode())
    found = Counter({api: int(count) for (api, _), count in metrics.series("logmq_requests_total").items()})
    found["commits"] = int(metrics.value("logmq_commits_total"))
    del found["GET /metrics"]
    return found


def assert_cost(broker: Broker, step: Callable[[], object], expected: Counter[str]) -> None:
    """Heartbeats and batches of reports add to a cost now and then, so the lowest count of each kind is compared.

    It measures two steps at a time, which also catches a request that a step leaves to the background.
    """
    twice = expected + expected
    costs = []
    for _ in attempts(WAIT_S, pause_s=0, failure=lambda: f"two steps cost {costs[-1]}, instead of {twice}"):
        before = counts(broker)
        step()
        step()
        costs.append(counts(broker) - before)
        usual = [cost for cost in costs if cost >= twice]  # a client that has just connected looks keys up over HTTP
        if usual and reduce(and_, usual) == twice:
            return


def test_sending_a_task_is_one_request_and_one_commit(broker: Broker, project: Project) -> None:
    assert_cost(broker, lambda: project.task("echo").delay(1), Counter(Produce=1, commits=1))


@pytest.mark.parametrize("reads_on_threads", [False, True])
def test_the_states_of_many_tasks_take_a_few_requests(
    broker: Broker, project: Project, monkeypatch: pytest.MonkeyPatch, reads_on_threads: bool
) -> None:
    """As Airflow asks for them. Without RWF_NOWAIT, as on macOS, the broker reads each result on a thread."""
    monkeypatch.setattr(key_watcher, "_GATHER_S", 20)
    if reads_on_threads:
        monkeypatch.setattr("logmq.storage.system._nowait_reader", lambda: None)
    backend = project.app.backend
    keys = [backend.get_key_for_task(str(number)) for number in range(500)]
    topic = backend._namespace.topic("results")
    topic.send_many(keys[::2], key=lambda key: key)

    before = counts(broker)
    assert backend.mget(keys) == [key if number % 2 == 0 else None for number, key in enumerate(keys)]
    assert (counts(broker) - before).total() <= 10


def calls_of(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> list[tuple]:
    """The arguments of each call of a function from now on."""
    calls = []
    function = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: calls.append(args) or function(*args))
    return calls


def test_only_nested_arguments_are_described_twice(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = calls_of(monkeypatch, descriptions, "_by_celery")
    project.app.send_task("echo", (1, "ada"), {"copy": True})
    project.app.send_task("echo", ([1],))
    assert [arguments for _, _, arguments in calls] == [([1],)]


def test_a_wait_does_not_search_for_a_result_that_the_index_lacks(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = project.app.backend
    assert project.app.AsyncResult("done").ready()  # which loads the index
    calls = calls_of(monkeypatch, newest, "look_up_for_client")
    assert next(backend.get_many(["absent", "done"], WAIT_S))[0] == "done"
    assert backend.get_key_for_task("absent") not in [key for *_, key, _ in calls]


def test_tasks_that_are_sent_while_one_starts_share_a_take(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logmq.celery.consuming._HEAD_START_S", 2 * WAIT_S)
    project.task("echo").delay(0)

    messages = []
    with project.app.connection() as connection, Consumer(connection, Queue("celery"), on_message=messages.append):
        connection.drain_events(timeout=WAIT_S)
        takes = calls_of(monkeypatch, connection.default_channel._taker, "_add")
        for number in range(5):
            project.task("echo").delay(number)
        messages[0].ack()
        connection.drain_events(timeout=WAIT_S)
        assert [len(tasks) for (tasks,) in takes] == [5]


def test_a_result_is_awaited_on_the_thread_of_its_caller(project: Project, handovers: list[object]) -> None:
    handovers.clear()
    assert project.app.AsyncResult("done").get(WAIT_S) == 7
    assert handovers == []


def test_a_wait_goes_on_after_a_state_that_is_not_final(project: Project) -> None:
    backend = project.app.backend
    backend.store_result("task", None, states.STARTED)
    finish = partial(backend.store_result, "task", 7, states.SUCCESS)
    assert [meta["result"] for _, meta in backend.get_many(["task"], WAIT_S, 0.001, on_interval=finish)] == [7]


@pytest.mark.parametrize(("step_s", "is_solo", "delivered_count"), [(0, False, 3), (0.002, False, 1), (0, True, 1)])
def test_a_turn_of_the_event_loop_delivers_tasks_until_its_time_is_up(
    project: Project, monkeypatch: pytest.MonkeyPatch, step_s: float, is_solo: bool, delivered_count: int
) -> None:
    """The next turns deliver the rest. A task that has run during its delivery must be acknowledged first."""

    def receive(message: object) -> None:
        messages.append(message)
        state.all_total_count[0] += is_solo

    monkeypatch.setattr(state, "all_total_count", [0])
    monkeypatch.setattr("logmq.celery.transport.time", SimpleNamespace(monotonic=stepping(step_s)))
    for number in range(3):
        project.task("echo").delay(number)

    messages = []
    hub = Hub()
    with project.app.connection() as connection, Consumer(connection, Queue("celery"), on_message=receive):
        connection.register_with_event_loop(hub)
        until(lambda: len(connection.default_channel._taker._ready) == 3)
        until(lambda: hub.run_once() or messages)
        assert len(messages) == delivered_count
        until(lambda: hub.run_once() or len(messages) == 3)
    hub.close()


@pytest.mark.alone  # two round trips have to fit between two fetches of the idle worker
def test_the_round_trip_of_a_task(broker: Broker, project: Project) -> None:
    """From `delay()` through a worker with a pool of processes to the end of `get()`."""
    project.worker(pool="prefork").ready()
    assert_cost(broker, lambda: project.task("echo").delay(1).get(WAIT_S), ROUND_TRIP)
