"""A caller that gets results in turn fetches them ahead, and still sees what the broker would have answered."""

import gc
import pickle
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import time_machine
from celery import group, states
from celery.exceptions import TaskRevokedError, TimeoutError
from celery.result import AsyncResult
from tests.integration.broker import BrokerProcess
from tests.integration.celery.project import WAIT_S, Project
from tests.integration.celery.test_costs import counts
from tests.integration.python import direct_calls

from logmq.celery import read_ahead
from logmq.testing import Broker

lasting_links = direct_calls.lasting_links

pytestmark = pytest.mark.usefixtures("lasting_links")


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Fetched results stay fresh until the test moves `now_s`, and a busy machine ends no lookup."""
    clock = SimpleNamespace(now_s=0.0, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(read_ahead, "time", clock)
    monkeypatch.setattr("logmq.api.reading.direct_watch._FALL_BACK_AFTER_S", WAIT_S / 2)
    monkeypatch.setattr("logmq.api.reading.direct_watch._WAIT_MS", 20_000)
    monkeypatch.setattr("logmq.protocols.kafka.handlers.keys._TIME_MAX_S", 20)
    monkeypatch.setattr("logmq.protocols.kafka.handlers.keys._NEXT_TIME_MAX_S", 20)
    return clock


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def project(broker: Broker, namespace: str) -> Iterator[Project]:
    with Project(f"logmq://{broker.address}/{namespace}", result_expires=60) as project:
        yield project


def send(project: Project, count: int) -> list[AsyncResult]:
    return [project.task("echo").delay(number) for number in range(count)]


def finish(project: Project, results: list[AsyncResult]) -> list[AsyncResult]:
    for number, result in enumerate(results):
        project.app.backend.store_result(result.id, number, states.SUCCESS)
    return results


def fetched(project: Project, state: str = states.SUCCESS, value: object = "fetched") -> AsyncResult:
    """A result whose record has come with that of an earlier task."""
    *earlier, result = send(project, 3)
    project.app.backend.store_result(result.id, value, state)
    assert [one.get(WAIT_S) for one in finish(project, earlier)] == [0, 1]
    assert result.logmq_slot.record is not None
    return result


def assert_is_pending(result: AsyncResult) -> None:
    with pytest.raises(TimeoutError):
        result.get(timeout=0)


def lookups_for(broker: Broker, results: list[AsyncResult]) -> int:
    """Get results whose values are their positions, and return the number of requests."""
    before = counts(broker)
    assert [result.get(WAIT_S) for result in results] == list(range(len(results)))
    cost = counts(broker) - before
    return cost["LookUpKey"] + cost["WatchKeys"]


def test_many_results_take_a_few_requests(broker: Broker, project: Project) -> None:
    """The requests fetch 1, 2, 4 and so on up to 64 results, and then 101."""
    assert lookups_for(broker, finish(project, send(project, 230))) == 9


def test_the_members_of_a_group_take_a_few_requests(broker: Broker, project: Project) -> None:
    results = group(project.task("echo").s(number) for number in range(15)).delay().results
    assert lookups_for(broker, finish(project, results)) == 4


def test_a_slow_task_does_not_stop_the_next_from_being_fetched(
    broker: Broker, project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow, *results = send(project, 15)
    finish(project, results)
    monkeypatch.setattr("logmq.api.reading.direct_watch._WAIT_MS", 1)
    assert slow.get(WAIT_S, interval=0.001, on_interval=lambda: finish(project, [slow])) == 0

    before = counts(broker)
    assert [result.get(WAIT_S) for result in results] == list(range(14))
    assert (counts(broker) - before)["LookUpKey"] == 3


def test_a_slow_caller_fetches_nothing_ahead(project: Project, clock: SimpleNamespace) -> None:
    *results, last = finish(project, send(project, 4))
    for result in results:
        result.get(WAIT_S)
        clock.now_s += 1
    assert last.logmq_slot.record is None


def test_only_the_object_of_the_sender_has_the_fetched_result(broker: Broker, project: Project) -> None:
    result = fetched(project)
    before = counts(broker)
    assert project.app.AsyncResult(result.id).get(WAIT_S) == "fetched"
    assert (counts(broker) - before)["LookUpKey"] == 1
    assert result.get(WAIT_S) == "fetched"
    assert (counts(broker) - before)["LookUpKey"] == 1
    assert b"logmq_slot" not in pickle.dumps(result)


def test_another_namespace_may_use_the_same_id(broker: Broker, project: Project, namespace: str) -> None:
    with Project(f"logmq://{broker.address}/{namespace}-other") as other:
        earlier = finish(project, send(project, 2))
        result = other.task("echo").delay(1)
        finish(project, [result])
        assert [one.get(WAIT_S) for one in earlier] == [0, 1]
        assert_is_pending(result)


def test_tasks_with_unusual_ids_or_other_backends_are_sent(broker: Broker, project: Project) -> None:
    for task_id in (7, uuid.uuid4(), "x" * 1000):
        assert project.task("echo").apply_async((1,), task_id=task_id).id == task_id
    with Project(f"logmq://{broker.address}", result_backend="cache+memory://") as other:
        assert other.task("echo").delay(1).state == states.PENDING


def test_dropped_results_leave_nothing_behind(project: Project) -> None:
    fetched(project)
    gc.collect()
    ahead = project.app.backend._read_ahead
    assert not ahead._by_key
    assert not ahead._by_number


@pytest.mark.parametrize("is_same_object", [True, False])
def test_a_result_that_this_process_forgets_is_gone_at_once(project: Project, is_same_object: bool) -> None:
    result = fetched(project)
    (result if is_same_object else project.app.AsyncResult(result.id)).forget()
    assert_is_pending(result)


def test_a_result_that_another_process_forgets_is_gone_after_a_second(project: Project, clock: SimpleNamespace) -> None:
    result, backend = fetched(project), project.app.backend
    backend._namespace.topic("results").send(None, key=backend.get_key_for_task(result.id))
    assert result.state == states.PENDING
    assert_is_pending(project.app.AsyncResult(result.id))
    clock.now_s += 1
    assert_is_pending(result)


def test_a_fetched_result_expires(project: Project) -> None:
    result = fetched(project)
    with time_machine.travel(time.time() + 61):
        assert_is_pending(result)


@pytest.mark.parametrize("state", [states.STARTED, states.RETRY, states.FAILURE, states.REVOKED])
def test_no_state_but_a_success_is_used(project: Project, state: str) -> None:
    """A task that runs again in another process replaces any other state."""
    result, backend = fetched(project, state, None if state == states.STARTED else KeyError()), project.app.backend
    success = backend.encode({"status": states.SUCCESS, "result": "later"})
    backend._namespace.topic("results").send(success.encode(), key=backend.get_key_for_task(result.id))
    assert result.get(WAIT_S) == "later"


def test_a_revocation_ends_a_wait_but_does_not_replace_a_success(project: Project) -> None:
    result = fetched(project)
    result.revoke()
    project.app.backend.mark_as_revoked(result.id)
    assert result.get(WAIT_S) == project.app.AsyncResult(result.id).get(WAIT_S) == "fetched"
    with pytest.raises(TaskRevokedError):
        fetched(project, states.REVOKED, TaskRevokedError()).get(WAIT_S)


def test_callbacks_run_only_in_the_wait_for_their_own_result(project: Project) -> None:
    results, calls = finish(project, send(project, 3)), []
    results[2].then(calls.append)
    assert [result.get(WAIT_S) for result in results[:2]] == [0, 1]
    assert calls == []
    results[2].get(WAIT_S, callback=lambda _, value: calls.append(value))
    assert calls == [results[2], 2]


def test_on_message_gets_a_fetched_result(project: Project) -> None:
    seen = []
    fetched(project).get(WAIT_S, on_message=seen.append)
    assert [meta["result"] for meta in seen] == ["fetched"]


@pytest.mark.slow
def test_results_are_got_in_turn_across_a_restart(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as first, Project(f"logmq://127.0.0.1:{first.port}") as project:
        port = first.port
        results = finish(project, send(project, 20))
        assert [result.get(WAIT_S) for result in results[:5]] == list(range(5))
        first.kill()
        with BrokerProcess(tmp_path, "--port", str(port)):
            assert [result.get(WAIT_S) for result in results[5:]] == list(range(5, 20))
