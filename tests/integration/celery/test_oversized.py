"""Exceptions, results and events that are too large for their topics."""

import os

import pytest
from celery import chain, chord
from celery.exceptions import ChordError
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError
from tests.integration.celery.project import WAIT_S, Project
from tests.support.waiting import until

POOLS = [
    pytest.param("solo", marks=pytest.mark.slow),
    *[pytest.param(pool, marks=pytest.mark.long) for pool in ("threads", "gevent", "prefork")],
]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (KeyError("ü" * 1_200_000), KeyError),
        (KeyError({"body": "x" * 1_200_000}), KeyError),
        (KeyError(*map(str, range(200_000))), Exception),
        (UnicodeDecodeError("ascii", b"x" * 1_200_000, 0, 1, "no"), Exception),
    ],
)
def test_an_exception_keeps_its_class_if_it_can(url, serializer, error, kind):
    with Project(url, result_serializer=serializer, result_accept_content=[serializer]) as project:
        project.app.backend.mark_as_failure("id", error, f"Traceback {error!r} end")
        result = project.app.AsyncResult("id")
        assert (result.state, type(result.result)) == ("FAILURE", kind)
        assert result.traceback.startswith("Traceback") and result.traceback.endswith("end")


def test_an_exception_that_fits_is_stored_whole(url):
    with Project(url) as project:
        project.app.backend.mark_as_failure("id", KeyError("x" * 500_000))
        assert project.app.AsyncResult("id").result.args == ("x" * 500_000,)


@pytest.mark.parametrize("pool", POOLS)
def test_tasks_and_workflows_fail_and_the_worker_goes_on(url, pool):
    with Project(url) as project:
        fail, large, echo = map(project.task, ["fail_at_length", "large", "echo"])
        project.worker("one", "--loglevel=critical", "--task-events", pool=pool)

        for result in (fail.delay(), chain(fail.s(), echo.s())()):
            with pytest.raises(ValueError, match=r"start .*too long to store.* end', 7"):
                result.get(WAIT_S)
        with pytest.raises(OperationalError, match="too large"):
            large.delay(1_200_000).get(WAIT_S)
        for part in (fail.s(), large.s(1_200_000)):
            assert isinstance(chord([echo.s(1), part], echo.s())().get(WAIT_S, propagate=False), ChordError)
        assert echo.delay(1).get(WAIT_S) == 1


@pytest.mark.parametrize("pool", POOLS)
def test_the_rpc_backend_reports_the_refusal(url, pool):
    with Project(url, result_backend="rpc://") as project:
        project.worker("one", "--loglevel=critical", pool=pool)
        with pytest.raises(OperationalError, match="too large"):
            project.task("fail_at_length").delay().get(WAIT_S)
        assert project.task("echo").delay(1).get(WAIT_S) == 1
        project.app.backend.result_consumer.stop()  # closing the app leaves its connection open


@pytest.mark.parametrize("pool", POOLS)
def test_a_task_ends_although_its_arguments_do_not_fit_into_its_result(url, pool):
    with Project(url, result_extended=True, task_compression="gzip") as project:
        project.worker("one", "--loglevel=critical", pool=pool)
        with pytest.raises(OperationalError, match="too large"):
            project.task("echo").delay("x" * 1_200_000).get(WAIT_S)
        assert project.task("echo").delay(1).get(WAIT_S) == 1


def test_an_event_that_is_too_large_takes_no_others_with_it(url, namespace, log):
    queue = Queue("events", Exchange("events"), "key")
    with Project(url) as project, project.app.connection_for_write() as connection:
        producer = connection.Producer(exchange=queue.exchange, routing_key="key")
        for body in [os.urandom(1_200_000), b"small"] * 5:
            producer.publish(body, delivery_mode=1, declare=[queue])
        until(lambda: log.queue(namespace, f"{namespace}.queue.events").info().ready == 5)
