"""The result backend without a worker: storing, expiry, waiting, and the counting of chords."""

import pickle
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from types import SimpleNamespace

import pytest
import time_machine
from celery import chord, group, states
from celery.app.task import Context
from celery.backends.base import Backend
from celery.exceptions import TimeoutError
from kombu.exceptions import OperationalError
from tests.integration.celery.project import ROOT, WAIT_S, Project
from tests.support.moved_time import stepping
from tests.support.ports import refusing_address
from tests.support.waiting import until

import logmq
from logmq.celery import chords
from logmq.celery.chords import Chord


def test_a_result_is_stored_looked_up_and_forgotten(url: str) -> None:
    """An unknown task is pending, a success is never overwritten, and any id works."""
    with Project(url) as project:
        backend, id = project.app.backend, "odd id/with?ü"
        assert project.app.AsyncResult(id).state == states.PENDING
        backend.store_result(id, {"total": 3}, states.SUCCESS)
        backend.store_result(id, KeyError("late"), states.FAILURE)
        backend.store_result(id, {"total": 4}, states.SUCCESS)
        assert project.app.AsyncResult(id).get(timeout=0) == {"total": 3}
        project.app.AsyncResult(id).forget()
        assert project.app.AsyncResult(id).state == states.PENDING


def test_results_expire(url: str, namespace: str, log: logmq.Client) -> None:
    """A result is gone exactly when it expires, and the topic's retention grows with the longest `result_expires`."""
    for expires, retention in [(7200, "2h"), (60, "2h"), (3 * 86_400, "3d"), (None, "none")]:
        with Project(url, result_expires=expires) as project:
            project.app.backend.store_result(f"task-{expires}", 1, states.SUCCESS)
            settings = log.describe_topic(f"{namespace}.results").settings
            assert (settings["retention.ms"], settings["cleanup.policy"]) == (retention, "compact,delete")
    with Project(url) as project, time_machine.travel(time.time() + 3600):
        found = [project.app.AsyncResult(f"task-{expires}").state for expires in (60, 7200, None)]
        assert found == [states.PENDING, states.SUCCESS, states.SUCCESS]


def test_waiting_does_not_poll(url: str) -> None:
    """Each new state reaches a waiting caller, although its polling interval is far longer than the test may take."""
    with Project(url) as project:
        backend, seen = project.app.backend, []

        def advance(meta: dict) -> None:
            seen.append(meta["status"])
            following = {"STARTED": "HALFWAY", "HALFWAY": states.SUCCESS}.get(meta["status"])
            if following:
                backend.store_result("other", 0, following)
                backend.store_result("task", 7, following)

        backend.store_result("task", None, states.STARTED)
        assert project.app.AsyncResult("task").get(interval=3600, on_message=advance) == 7
        assert seen == ["STARTED", "HALFWAY", "SUCCESS"]
        with pytest.raises(TimeoutError):
            project.app.AsyncResult("never").get(timeout=0.05, interval=3600)


def test_an_expired_result_does_not_end_a_wait(url: str) -> None:
    with Project(url, result_expires=60) as project:
        with time_machine.travel(time.time() - 61):
            project.app.backend.store_result("task", 1, states.SUCCESS)
        with pytest.raises(TimeoutError):
            project.app.AsyncResult("task").get(timeout=0.2)


def test_a_group_is_awaited_before_any_result_exists(url: str, namespace: str, log: logmq.Client) -> None:
    """The wait creates the topic."""
    with Project(url) as project, ThreadPoolExecutor(1) as pool:
        backend, ids = project.app.backend, [f"task-{number}" for number in range(30)]
        waiting = pool.submit(lambda: {id: meta["result"] for id, meta in backend.get_many(ids, WAIT_S)})
        until(lambda: f"{namespace}.results" in log.topics())
        for id in ids:
            backend.store_result(id, id.upper(), states.SUCCESS)
        assert waiting.result() == {id: id.upper() for id in ids}


@pytest.mark.skipif(not hasattr(Backend, "supports_result_compression"), reason="this Celery cannot compress results")
def test_results_can_be_compressed(url: str) -> None:
    """The limit applies to the compressed size, and a reader does not need the setting."""
    with Project(url, result_compression="gzip") as writer, Project(url) as reader:
        writer.app.backend.store_result("task", "x" * 2_000_000, states.SUCCESS)
        assert reader.app.AsyncResult("task").get(timeout=0) == "x" * 2_000_000


def test_a_result_that_is_too_large_is_refused(url: str) -> None:
    """The error names the size and the setting."""
    with Project(url) as project, pytest.raises(OperationalError, match=r"too large.*max\.message\.bytes"):
        project.app.backend.store_result("task", "x" * 2_000_000, states.SUCCESS)


def test_a_backend_can_be_pickled_and_hides_its_password() -> None:
    """Results carry their backend when they are pickled."""
    with Project("logmqs://ann:s%40cret@a:1,b:2/shop?ca=ca.pem") as project:
        copy = pickle.loads(pickle.dumps(project.app.backend))
        assert copy.as_uri() == "logmqs://ann:**@a:1,b:2/shop?ca=ca.pem"


def test_a_chord_sends_the_tasks_of_a_generator_as_they_come(url: str) -> None:
    """Its header is not consumed in advance, so the first tasks can run while later ones are still being produced."""
    with Project(url) as project:
        purged = []

        def header():
            yield from (project.task("add").s(number, 1) for number in range(5))
            purged.append(project.app.control.purge())

        chord(header(), project.task("total").s())()
        assert purged[0] > 0


@pytest.fixture
def new_chord(log: logmq.Client, namespace: str):
    log.create_topic(f"{namespace}.state", 1, {"cleanup.policy": "compact"})
    log.create_topic(f"{namespace}.parts", 1)
    return lambda key: Chord(key, log, log.topic(f"{namespace}.state"), log.topic(f"{namespace}.parts"))


def test_exactly_one_part_completes_a_chord(new_chord) -> None:
    """Parts of several chords finish at once and in any order, with results that are large enough for checkpoints."""
    parts = [(key, index) for key in (b"a", b"b", b"c") for index in range(20)]
    random.Random(1).shuffle(parts)
    for key in (b"a", b"b", b"c"):
        new_chord(key).set_size(20)
    with ThreadPoolExecutor(8) as pool:
        found = pool.map(lambda part: new_chord(part[0]).finish_part(str(part[1]), part[1], b"%5000d" % part[1]), parts)
        completed = [(key, one.results) for (key, _), one in zip(parts, found, strict=True) if one is not None]
    expected = [b"%5000d" % index for index in range(20)]
    assert sorted(completed) == [(b"a", expected), (b"b", expected), (b"c", expected)]


def test_a_part_that_runs_twice_counts_once(new_chord, monkeypatch: pytest.MonkeyPatch) -> None:
    """It neither completes the chord early nor again, unless its worker died before it had sent the callback."""
    monkeypatch.setattr(chords, "time", SimpleNamespace(monotonic=stepping(5)))
    progress = new_chord(b"a")
    assert progress.finish_part("x", 0, b"x") is None
    progress.set_size(2)
    assert progress.finish_part("x", 0, b"x") is None
    progress.add_part()
    assert progress.finish_part("added", None, b"added") is None
    completion = progress.finish_part("y", 1, b"y")
    assert completion.results == [b"x", b"y", b"added"]
    assert progress.finish_part("y", 1, b"another") == completion
    progress.close()
    assert progress.finish_part("y", 1, b"y") is None


def only_part(project: Project, body) -> Context:
    """The request of the only part of a new chord."""
    body.freeze()
    project.app.backend.set_chord_size("chord", 1)
    return Context(id="part", group="chord", group_index=0, chord=body)


@pytest.mark.parametrize("step_s", [5, 0], ids=["the first is slow", "the first is in time"])
def test_a_chord_body_is_queued_once(url: str, monkeypatch: pytest.MonkeyPatch, step_s: int) -> None:
    """The last part finishes on four workers at once. The body is a group, and both of its tasks are queued."""
    monkeypatch.setattr(chords, "time", SimpleNamespace(monotonic=stepping(step_s), sleep=time.sleep))
    with Project(url) as project, ThreadPoolExecutor(4) as pool:
        total, start = project.task("total"), threading.Barrier(4)
        request = only_part(project, group(total.s(), total.s()))

        def finish(_: int) -> None:
            start.wait()
            project.app.backend.mark_as_done("part", 1, request)

        list(pool.map(finish, range(4)))
        assert project.app.control.purge() == 2


def test_chords_are_kept_for_result_chord_expires(url: str, namespace: str, log: logmq.Client) -> None:
    """The setting only extends their time, and a chord without nested groups keeps no result for longer."""
    for expires, retention in [(60, "7d"), (None, "7d"), (timedelta(days=30), "30d"), (0, "none")]:
        with Project(url, result_chord_expires=expires) as project:
            project.app.backend.mark_as_done("part", 1, only_part(project, project.task("echo").s()))
        topics = [log.describe_topic(f"{namespace}.{kind}") for kind in ("chords", "chord-parts", "results")]
        assert [topic.settings["retention.ms"] for topic in topics] == [retention, retention, "1d"]


def test_a_chord_with_nested_groups_outlasts_result_expires(url: str) -> None:
    """Its body still gets the results in the structure of the header."""
    with Project(url, result_expires=60, result_chord_expires=3600) as project:
        app, body = project.app, project.task("echo").s()
        header = [app.GroupResult("inner", [app.AsyncResult("early")]), app.AsyncResult("late")]
        with time_machine.travel(time.time() - 600):
            app.backend.apply_chord(("chord", header), body)
            app.backend.set_chord_size("chord", 2)
            app.backend.mark_as_done("early", 1, Context(id="early", group="chord", group_index=0, chord=body))
        app.backend.mark_as_done("late", 2, Context(id="late", group="chord", group_index=1, chord=body))

        with app.connection_for_read() as connection, connection.SimpleQueue(app.amqp.queues["celery"]) as queue:
            arguments, _, _ = queue.get(timeout=WAIT_S).decode()
        assert arguments == [[[1], 2]]


def test_large_results_pass_through_a_chord(url: str, namespace: str, log: logmq.Client) -> None:
    """It is enough to raise the limits of the topics that the manual names."""
    with Project(url) as project:
        project.app.backend.mark_as_done("small", 1, only_part(project, project.task("echo").s()))
        manual = (ROOT / "docs/integrations/celery.md").read_text()
        for topic in re.findall(r"logmq topic alter celery\.(\S+) --set max.message.bytes=16MiB", manual):
            log.alter_topic(f"{namespace}.{topic}", settings={"max.message.bytes": "16MiB"})
        project.app.backend.mark_as_done("part", "x" * 2_000_000, only_part(project, project.task("echo").s()))
        assert project.app.control.purge() == 2


def test_mget_returns_what_get_does(url: str) -> None:
    with Project(url, result_expires=60) as project:
        backend = project.app.backend
        assert backend.mget([b"a", b"b"]) == [None, None]  # there is no topic yet
        assert backend.mget([]) == []

        with time_machine.travel(time.time() - 120):
            backend.set(b"expired", b"0")
        for key, value in [(b"a", b"old"), (b"a", b"new"), (b"deleted", b"1"), (b"deleted", None)]:
            backend.set(key, value)
        assert backend.mget([b"expired", b"a", b"absent", b"deleted", "a"]) == [None, b"new", None, None, b"new"]


def test_mget_returns_more_than_fits_into_one_response(url: str) -> None:
    with Project(url) as project:
        values = {b"%d" % number: random.Random(number).randbytes(900_000) for number in range(12)}
        for key, value in values.items():
            project.app.backend.set(key, value)
        assert project.app.backend.mget(values) == list(values.values())


@pytest.mark.slow
def test_mget_reports_an_outage() -> None:
    url = f"logmq://{refusing_address()}"
    with Project(url, result_backend_transport_options={"timeout": 0.2}) as project, pytest.raises(OperationalError):
        project.app.backend.mget([b"a", b"b"])
