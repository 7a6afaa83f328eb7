"""Waits for quick jobs, which the caller's own thread makes, and the steps that the broker takes for them."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from tests.integration.python import direct_calls
from tests.integration.python.direct_calls import ctrl_c, signalled
from tests.integration.python.network import Network
from tests.support.waiting import until

import logmq
from logmq.api.reading import direct_watch
from logmq.broker.queues.lookup import by_id
from logmq.broker.queues.operations import job_lookups
from logmq.broker.queues.tools import waiting
from logmq.testing import Broker

handovers = direct_calls.handovers
lasting_links = direct_calls.lasting_links

pytestmark = pytest.mark.usefixtures("lasting_links")

GROUP = "tasks"
TOPIC = "tasks.queue.default"


@pytest.fixture(autouse=True)
def patient_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every job counts as quick, however busy the machine is."""
    monkeypatch.setattr(direct_watch, "_WAIT_MS", 20_000)
    monkeypatch.setattr(direct_watch, "_FALL_BACK_AFTER_S", 30)


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def log(broker: Broker) -> Iterator[logmq.Client]:
    with logmq.Client(broker.address, timeout=120) as log:
        yield log


@pytest.fixture
def take(broker: Broker) -> Iterator[Callable[[], logmq.Job[bytes]]]:
    """Takes the next job for a worker of another client."""
    with broker.worker(GROUP, [TOPIC]) as worker:
        yield lambda: worker.take(1)[0]


@pytest.fixture
def task(log: logmq.Client) -> logmq.Task[[], int]:
    return warmed_up_task(log)


def warmed_up_task(log: logmq.Client) -> logmq.Task[[], int]:
    """A task whose next job is enqueued directly."""

    @log.task(name="answer")
    def answer() -> int:
        return 42

    for _ in range(2):
        answer.enqueue().cancel()
    return answer


def finish(job: logmq.Job[bytes], result: object) -> None:
    job.set_result(result)
    job.done()


def watches(broker: Broker, count: int) -> Callable[[], bool]:
    return lambda: broker._thread().started.broker.queues.awaited_count == count


def watch_requests(broker: Broker) -> int:
    """How many the broker has answered. It counts a request after its response, so it is asked something first."""
    broker.topics()
    return broker._thread().started.broker.metrics.kafka["WatchKeys"].count


# -- the common path ---------------------------------------------------------------------------------------------------


def test_a_quick_job_does_not_use_the_thread_of_the_client(broker: Broker, task, take, handovers: list[object]) -> None:
    """Neither for `enqueue`, nor for its result, which takes one request."""
    handovers.clear()
    job = task.enqueue()
    assert handovers == []

    finish(take(), 42)
    handovers.clear()
    assert job.result() == 42
    assert handovers == []
    assert watch_requests(broker) == 1


def test_the_wait_of_a_queue_is_direct_too(log: logmq.Client, task, take, handovers: list[object]) -> None:
    id = task.enqueue().id
    finish(take(), 42)
    queue = log.queue(GROUP, TOPIC)
    handovers.clear()
    ended = queue.wait(id)
    assert handovers == []
    assert ended.result == 42
    assert ended == queue.job(id)


def test_the_broker_reads_a_running_job_once_and_neither_polls_nor_tidies_its_queue(
    broker: Broker, task, take, monkeypatch: pytest.MonkeyPatch
) -> None:
    def note_calls(module: object, name: str) -> None:
        step = getattr(module, name)

        def noted(*args: Any, **kwargs: Any) -> Any:
            steps.append(name)
            return step(*args, **kwargs)

        monkeypatch.setattr(module, name, noted)

    steps: list[str] = []
    job = task.enqueue()
    running = take()
    note_calls(waiting, "bring_up_to_date")
    note_calls(waiting, "message_of")
    note_calls(by_id, "message_of")
    note_calls(job_lookups, "ended_jobs")
    with signalled(lambda: bool(steps), lambda: finish(running, 42)):
        assert job.result() == 42
    assert steps == ["message_of"]


# -- what is left to the event loop ------------------------------------------------------------------------------------


def test_a_failure_and_a_result_of_the_wrong_type_raise(task, take) -> None:
    failed = task.enqueue()
    take().reject("no good")
    with pytest.raises(logmq.TaskFailed, match="no good"):
        failed.result()

    misfit = task.enqueue()
    finish(take(), "text")
    with pytest.raises(TypeError, match="is done, but"):
        misfit.result()


def test_the_result_of_another_job_in_the_same_place_is_not_returned(task, take) -> None:
    """As after a loss of data."""
    job, other = task.enqueue(), task.enqueue()
    finish(take(), 42)
    with pytest.raises(logmq.UnknownJob):
        logmq.TaskJob(task, job.id, other.uuid).result()


def test_a_slow_job_leaves_no_watch_behind_and_the_next_waits_go_to_the_loop(
    broker: Broker, task, take, handovers: list[object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(direct_watch, "_WAIT_MS", 0)
    monkeypatch.setattr(direct_watch, "_SKIPPED_AFTER_MISS", 1)
    slow = task.enqueue()
    running = take()
    handovers.clear()
    with signalled(lambda: bool(handovers), lambda: finish(running, 0)):
        assert slow.result() == 0

    monkeypatch.setattr(direct_watch, "_WAIT_MS", 20_000)
    for result, is_direct in [(1, False), (2, True)]:
        job = task.enqueue()
        finish(take(), result)
        handovers.clear()
        assert job.result() == result
        assert (handovers == []) == is_direct


def test_a_wait_outlasts_its_connection(broker: Broker, task) -> None:
    def cut_and_cancel() -> None:
        broker.cut_connections()
        broker.queue(GROUP, TOPIC).cancel(job.id)

    job = task.enqueue()
    with signalled(watches(broker, 1), cut_and_cancel), pytest.raises(logmq.TaskFailed, match="was cancelled"):
        job.result()


def test_a_response_that_is_held_back_is_not_waited_for(broker: Broker, take, monkeypatch: pytest.MonkeyPatch) -> None:
    """The broker does that to a user who has exceeded a quota."""
    with Network(broker.address) as network, logmq.Client(network.address, timeout=3600) as log:
        job = warmed_up_task(log).enqueue()
        finish(take(), 42)
        monkeypatch.setattr(direct_watch, "_FALL_BACK_AFTER_S", 0.05)
        network.hold(TOPIC.encode(), 1)
        assert job.result() == 42
        assert network.held_count == 1
        network.deliver()


def test_ctrl_c_ends_the_watch_and_its_report_reaches_no_later_wait(broker: Broker, log, task, take) -> None:
    first, second = task.enqueue(), task.enqueue()
    with signalled(watches(broker, 1), ctrl_c), pytest.raises(KeyboardInterrupt):
        first.result()
    until(watches(broker, 0))

    finish(take(), 1)
    finish(take(), 2)
    assert log.queue(GROUP, TOPIC).wait(second.id).result == 2
