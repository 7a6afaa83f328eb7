"""Real workers. Each takes more than a second of processor time to start, so most of these tests are long."""

import os
import signal
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx2
import pytest
from celery import chain, chord, group
from celery.exceptions import ChordError, TaskRevokedError, WorkerLostError
from celery.utils.nodenames import worker_direct
from kombu.exceptions import OperationalError
from tests.integration.broker import BrokerProcess
from tests.integration.celery.project import WAIT_S, Project, lines
from tests.integration.celery.tasks import ODD_QUEUE
from tests.integration.python.programs import add_root
from tests.support.certificates import Authority
from tests.support.ports import free_ports
from tests.support.waiting import until

import logmq

long = pytest.mark.long
POOLS = ["prefork", *[pytest.param(pool, marks=long) for pool in ("threads", "gevent", "solo")]]
LATE = {"task_acks_late": True, "broker_transport_options": {"lock_time": 2}}


def queue_info(log: logmq.Client, namespace: str) -> logmq.QueueInfo:
    return log.queue(namespace, f"{namespace}.queue.celery").info()


def unfinished(log: logmq.Client, namespace: str) -> int:
    info = queue_info(log, namespace)
    return info.ready + info.delayed + info.waiting + info.running


@pytest.mark.parametrize("pool", POOLS)
@pytest.mark.parametrize("acks_late", [False, pytest.param(True, marks=long)])
def test_tasks_and_workflows(url: str, namespace: str, log: logmq.Client, pool: str, acks_late: bool) -> None:
    """Results, errors, retries, chains, groups and chords work, and a warm shutdown leaves no job behind."""
    with Project(url, task_acks_late=acks_late) as project:
        add, total, fail = map(project.task, ["add", "total", "fail"])
        early = add.delay(1, 2)
        worker = project.worker(pool=pool)
        assert early.get(WAIT_S) == 3
        with pytest.raises(KeyError, match="on purpose"):
            fail.delay().get(WAIT_S)
        assert project.task("flaky").delay().get(WAIT_S) == 2
        assert chain(add.s(1, 1), add.s(2), add.s(3))().get(WAIT_S) == 7
        assert group(add.s(n, n) for n in range(20))().get(WAIT_S) == list(range(0, 40, 2))
        assert chord([add.s(n, 0) for n in range(20)], project.task("echo").s())().get(WAIT_S) == list(range(20))
        assert chord([project.task("grow").s(1), add.s(1, 1)], total.s())().get(WAIT_S) == 104
        failed = chord([add.s(1, 1), fail.s()], total.s())()
        with pytest.raises(KeyError, match="on purpose"):
            failed.get(WAIT_S)
        assert isinstance(failed.get(WAIT_S, propagate=False), ChordError)
        with pytest.raises(Exception, match="too large"):
            project.task("large").delay(2_000_000).get(WAIT_S)
        assert project.app.control.ping(limit=1, timeout=WAIT_S) == [{"one@test": {"ok": "pong"}}]
        assert "chord_unlock" not in worker.stop().partition(" ready.")[2]
        assert unfinished(log, namespace) == 0


@pytest.mark.slow
def test_a_killed_worker_loses_no_task(url: str, namespace: str, log: logmq.Client, tmp_path: Path) -> None:
    """Its running and prefetched tasks go to another worker. A task that is due next week never reaches either."""
    with Project(url, **LATE) as project:
        project.task("record").apply_async([str(tmp_path / "next week")], eta=datetime.now(UTC) + timedelta(days=7))
        results = [project.task("hold").delay(str(tmp_path / "held"), number) for number in range(5)]
        first = project.worker("first")
        until(lambda: len(lines(tmp_path / "held")) == 2 and queue_info(log, namespace).running == 5)
        first.kill()
        (tmp_path / "held.go").touch()
        second = project.worker("second")
        assert [result.get(WAIT_S) for result in results] == [True] * 5  # each knows that it was redelivered
        assert sorted(lines(tmp_path / "held")) == ["0", "0", "1", "1", "2", "3", "4"]
        assert queue_info(log, namespace).delayed == 1
        assert "Task record" not in first.output.text + second.output.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pool", "settings", "flags"),
    [
        ("prefork", {}, ["--time-limit=3"]),
        pytest.param("prefork", {"task_annotations": {"hold": {"time_limit": 3}}}, [], marks=long),
        pytest.param("threads", {"task_time_limit": 3}, [], marks=long),
    ],
)
def test_a_frozen_worker_with_a_time_limit_loses_its_tasks(
    url: str, namespace: str, log: logmq.Client, tmp_path: Path, pool: str, settings: dict, flags: list[str]
) -> None:
    """Both the running and the prefetched ones go to another worker, although its connection stays open."""
    with Project(url, **LATE, **settings) as project:
        results = [project.task("hold").delay(str(tmp_path / "held"), number) for number in range(4)]
        frozen = project.worker("frozen", *flags, pool=pool)
        until(lambda: lines(tmp_path / "held") and queue_info(log, namespace).running == 4)
        os.killpg(frozen.process.pid, signal.SIGSTOP)
        (tmp_path / "held.go").touch()
        project.worker("other")
        assert [result.get(WAIT_S) for result in results] == [True] * 4


@long
def test_a_task_without_a_time_limit_may_hold_the_gil(
    url: str, namespace: str, log: logmq.Client, tmp_path: Path
) -> None:
    """The limit of another task does not make its worker count as frozen."""
    with Project(url, **LATE, task_annotations={"add": {"time_limit": 1}}) as project:
        result = project.task("hold_gil").delay(str(tmp_path / "held"), 6)
        worker = project.worker()
        result.get(WAIT_S)
        until(lambda: unfinished(log, namespace) == 0)
        worker.stop()
        assert lines(tmp_path / "held") == ["started"]


@pytest.mark.parametrize("pool", POOLS)
@pytest.mark.slow
def test_a_killed_broker_loses_no_task(tmp_path: Path, pool: str) -> None:
    """The worker carries on by itself. Tasks that finish during the outage keep their results and do not run again."""
    (port,) = free_ports(1)
    with Project(f"logmq://127.0.0.1:{port}", task_acks_late=True) as project, logmq.Client(str(port)) as log:
        with BrokerProcess(tmp_path / "data", f"--port={port}") as broker:
            held = project.task("hold").delay(str(tmp_path / "held"))
            project.worker(pool=pool)
            until(lambda: held.state == "HOLDING")
            others = [project.task("hold").delay(str(tmp_path / "held"), number) for number in range(20)]
            broker.kill()
        (tmp_path / "held.go").touch()
        with BrokerProcess(tmp_path / "data", f"--port={port}"):
            assert held.get(WAIT_S) is False
            assert all(result.get(WAIT_S) in (False, True) for result in others)
            assert project.app.control.ping(limit=1, timeout=WAIT_S) == [{"one@test": {"ok": "pong"}}]
            until(lambda: unfinished(log, "celery") == 0)
            assert lines(tmp_path / "held").count("started") == 1


@long
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "solo"])
def test_without_acks_late_a_task_starts_only_once_it_is_acknowledged(tmp_path: Path, pool: str) -> None:
    """A worker that is cut off from the broker does not start its prefetched tasks, which go to another worker."""
    (port,) = free_ports(1)
    options = {"lock_time": 2, "timeout": 1}
    with Project(f"logmq://127.0.0.1:{port}", result_backend=None, broker_transport_options=options) as project:
        held, ran = tmp_path / "held", tmp_path / "ran"
        with BrokerProcess(tmp_path / "data", f"--port={port}") as broker, logmq.Client(str(port)) as log:
            project.task("hold").apply_async([str(held)], {"report": False})
            for number in range(3):
                project.task("record").delay(str(ran), number)
            first = project.worker("first", "-c1", "--prefetch-multiplier=8", pool=pool)
            until(lambda: lines(held) and queue_info(log, "celery").running == 3)
            broker.kill()
        (tmp_path / "held.go").touch()
        first.output.wait_for("Task hold.* succeeded")
        time.sleep(3)  # in which the tasks would run, and the first wait for the broker times out
        assert lines(ran) == []
        os.killpg(first.process.pid, signal.SIGSTOP)
        with BrokerProcess(tmp_path / "data", f"--port={port}"), logmq.Client(str(port)) as log:
            second = project.worker("second")
            until(lambda: len(lines(ran)) == 3)
            second.stop()
            os.killpg(first.process.pid, signal.SIGCONT)
            first.output.wait_for_count("a task was not started", 3)
            project.task("record").delay(str(ran), "later")
            until(lambda: "later" in lines(ran) and unfinished(log, "celery") == 0)
            assert (lines(held), sorted(lines(ran))) == (["started"], ["0", "1", "2", "later"])


@long
def test_without_acks_late_a_killed_broker_repeats_no_task(tmp_path: Path) -> None:
    """It is killed three times while two workers are busy. No task is lost either."""
    (port,) = free_ports(1)
    ran, options = tmp_path / "ran", {"lock_time": 5}
    with Project(f"logmq://127.0.0.1:{port}", result_backend=None, broker_transport_options=options) as project:
        for round in range(4):
            with BrokerProcess(tmp_path / "data", f"--port={port}") as broker, logmq.Client(str(port)) as log:
                if round == 0:
                    for number in range(2000):
                        project.task("record").delay(str(ran), number)
                    workers = [project.worker(pool, pool=pool) for pool in ("prefork", "threads")]
                if round < 3:
                    until(lambda round=round: len(lines(ran)) > 500 * round + 200)
                    broker.kill()
                    continue
                until(lambda: unfinished(log, "celery") == 0)
                for worker in workers:
                    worker.stop()
        assert sorted(map(int, lines(ran))) == list(range(2000))


@long
def test_an_outage_that_outlasts_all_timeouts(tmp_path: Path) -> None:
    """A task that was acknowledged early still stores its result and continues its chain."""
    (port,) = free_ports(1)
    options = {"broker_transport_options": {"timeout": 0.5}, "result_backend_transport_options": {"timeout": 0.5}}
    with Project(f"logmq://127.0.0.1:{port}", broker_connection_timeout=0.5, **options) as project:
        project.app.conf.update(broker_transport_options={}, result_backend_transport_options={})
        with BrokerProcess(tmp_path / "data", f"--port={port}") as broker:
            result = (project.task("hold").s(str(tmp_path / "held")) | project.task("echo").s())()
            worker = project.worker(pool="prefork")
            until(lambda: result.parent.state == "HOLDING")
            broker.kill()
        (tmp_path / "held.go").touch()
        worker.output.wait_for_count("transient messages were lost", 4)  # heartbeats, two seconds apart
        with BrokerProcess(tmp_path / "data", f"--port={port}"):
            assert result.get(WAIT_S) in (False, True)
            assert project.app.control.ping(limit=1, timeout=WAIT_S)


@long
def test_a_process_that_dies_during_an_outage_fails_its_task(tmp_path: Path) -> None:
    """The worker stores the failure when the broker is back, however long that takes."""
    (port,) = free_ports(1)
    with Project(f"logmq://127.0.0.1:{port}", result_backend_transport_options={"timeout": 0.5}) as project:
        with BrokerProcess(tmp_path / "data", f"--port={port}") as broker:
            result = project.task("hold_pid").delay(str(tmp_path / "pid"))
            worker = project.worker(pool="prefork")
            until(lambda: lines(tmp_path / "pid"))
            broker.kill()
        project.app.conf.update(result_backend_transport_options={})
        os.kill(int(lines(tmp_path / "pid")[0]), signal.SIGKILL)
        worker.output.wait_for("exited with 'signal 9")
        time.sleep(15)  # Celery may take ten seconds to give the task up, and its attempts then have to time out
        with BrokerProcess(tmp_path / "data", f"--port={port}"), pytest.raises(WorkerLostError):
            project.app.AsyncResult(result.id, backend=project.app._get_backend()).get(WAIT_S)


@long
@pytest.mark.parametrize("acks_late", [False, True])
def test_a_chord_survives_the_death_of_its_last_part(url: str, tmp_path: Path, acks_late: bool) -> None:
    """The body runs once, at whichever step after storing its result the part's process is killed."""
    settings = {"task_acks_late": acks_late, "task_reject_on_worker_lost": True, "worker_lost_wait": 0.1}
    with Project(url, **settings) as project:
        worker = project.worker(pool="prefork")
        for step in ("finish_part", "delay", "close"):
            part = project.task("die_in_chord").s(str(tmp_path / step), step)
            assert chord([part], project.task("total").s(str(tmp_path / "bodies")))().get(WAIT_S) == 1
        worker.output.wait_for_count("succeeded before the worker was lost", 3)
        project.task("add").delay(1, 1).get(WAIT_S)
        worker.stop()
        assert len(lines(tmp_path / "bodies")) == 3


@long
def test_a_chord_survives_the_skipping_of_a_redelivered_part(url: str, tmp_path: Path) -> None:
    """Celery can be told not to run a task again that has stored its success, although it has not been counted."""
    with Project(url, worker_deduplicate_successful_tasks=True, **LATE) as project:
        part = project.task("die_in_chord").s(str(tmp_path / "died"), "finish_part", whole_worker=True)
        result = chord([part], project.task("total").s())()
        project.worker("first").process.wait(WAIT_S)
        project.worker("second")
        assert result.get(WAIT_S) == 1


@long
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "solo"])
def test_a_long_task_keeps_its_lock(url: str, namespace: str, log: logmq.Client, tmp_path: Path, pool: str) -> None:
    """It outlasts several lock times, also during a warm shutdown. A task that is due after several runs once."""
    with Project(url, **LATE) as project:
        result = project.task("hold").delay(str(tmp_path / "held"))
        first = project.worker("first", "-c1", "--prefetch-multiplier=1", pool=pool)
        until(lambda: result.state == "HOLDING")
        first.process.send_signal(signal.SIGTERM)
        project.worker("second")
        project.task("record").apply_async([str(tmp_path / "due")], countdown=7).get(WAIT_S)
        (tmp_path / "held.go").touch()
        first.finish()
        assert result.get(WAIT_S) is False
        until(lambda: unfinished(log, namespace) == 0)
        assert (lines(tmp_path / "held"), len(lines(tmp_path / "due"))) == (["started"], 1)


@long
@pytest.mark.parametrize("acks_late", [False, True])
def test_a_task_that_holds_the_gil_runs_once(
    url: str, namespace: str, log: logmq.Client, tmp_path: Path, acks_late: bool
) -> None:
    """It stops all threads of a solo worker for three lock times, while another worker is waiting for tasks."""
    with Project(url, task_acks_late=acks_late, broker_transport_options={"lock_time": 4}) as project:
        project.worker("second", "-Q", "other").ready()
        result = project.task("hold_gil").delay(str(tmp_path / "ran"), 12)
        project.worker("first", pool="solo")
        until(lambda: lines(tmp_path / "ran"))
        project.app.control.add_consumer("celery", destination=["second@test"])
        result.get(WAIT_S)
        until(lambda: unfinished(log, namespace) == 0)
        assert lines(tmp_path / "ran") == ["started"]


@long
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_busy_worker_stops_without_losing_a_task(url: str, tmp_path: Path, pool: str) -> None:
    """Without `acks_late`, each task has either run or gone back to the queue."""
    with Project(url, result_backend=None) as project:
        for number in range(1000):
            project.task("record").delay(str(tmp_path / "ran"), number)
        worker = project.worker(pool=pool)
        until(lambda: len(lines(tmp_path / "ran")) > 50)
        worker.stop()
        assert len(lines(tmp_path / "ran")) + project.app.control.purge() == 1000


@long
def test_requeueing_and_rejecting(url: str, namespace: str, log: logmq.Client, tmp_path: Path) -> None:
    """A task may be put back more often than a job by default. Rejected and unknown ones become dead letters."""
    with Project(url) as project:
        project.worker(pool="prefork")
        project.task("refuse").delay(str(tmp_path / "refused"), 15)
        project.app.send_task("unknown")
        log.topic(f"{namespace}.queue.celery").send(b"not from Celery")
        assert project.task("crash").delay(str(tmp_path / "crashed")).get(WAIT_S) == "survived"
        until(lambda: unfinished(log, namespace) == 0)
        assert (len(lines(tmp_path / "refused")), queue_info(log, namespace).failed) == (16, 3)


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", pytest.param("threads", marks=long)])
def test_dead_letters_have_their_tracebacks(url: str, namespace: str, log: logmq.Client, pool: str) -> None:
    with Project(url, result_backend=None) as project:
        project.task("fail_for_good").delay()
        project.app.send_task("unknown")
        project.worker(pool=pool)
        until(lambda: queue_info(log, namespace).failed == 2)
    failed, unknown = log.queue(namespace, f"{namespace}.queue.celery").list_jobs("failed")
    assert failed.error.startswith("ValueError: no such customer\nTraceback")
    assert "in fail_for_good" in failed.error
    assert unknown.error.startswith("KeyError: 'unknown'")


@long
def test_routing(url: str, tmp_path: Path) -> None:
    """A task goes to one worker of its queue, even if that is auto-deleted, and a broadcast goes to all."""
    with Project(url, with_exchanges=True, worker_direct=True) as project:
        record = project.task("record")
        workers = [project.worker("one", "-Q", f"{ODD_QUEUE},shared,everyone"), project.worker("two", "-X", ODD_QUEUE)]
        for worker in workers:
            worker.ready()
        routes = {
            "odd": {"queue": ODD_QUEUE},
            "sport": {"exchange": "news", "routing_key": "sport.golf"},
            "shared": {"queue": "shared"},
            "everyone": {"exchange": "everyone", "routing_key": "any"},
            "direct": {"queue": worker_direct("one@test")},
        }
        for name, route in routes.items():
            record.apply_async([str(tmp_path / name)], **route).get(WAIT_S)
        until(lambda: len(lines(tmp_path / "everyone")) == 2)
        added = record.apply_async([str(tmp_path / "added")], queue="added")
        project.app.control.add_consumer("added", destination=["two@test"])
        added.get(WAIT_S)
        for worker in workers:
            worker.stop()
        found = {name: sorted(lines(tmp_path / name)) for name in [*routes, "added"]}
        assert len(found.pop("shared")) == 1
        one, two = ["one@test"], ["two@test"]
        assert found == {"odd": one, "sport": two, "everyone": one + two, "direct": one, "added": two}


@long
def test_commands_and_workers_that_come_and_go(url: str, log: logmq.Client, tmp_path: Path) -> None:
    """`celery inspect`, `control` and `purge` work. Further workers, stopped or killed, add no topic and no group."""
    with Project(url) as project:
        project.task("add").delay(1, 2)
        assert "Purged 1 message" in project.command("purge", "-f").finish()
        first = project.worker("first", mingle=True).ready()
        assert "hold" in project.command("inspect", "registered", "-t", "10", "-d", "first@test").finish()
        before = log.topics(), log.groups()
        second, third = project.worker("second", mingle=True).ready(), project.worker("third").ready()
        assert "mingle: sync with 1 nodes" in second.output.text
        assert "OK" in project.command("control", "rate_limit", "add", "9/s", "-t", "10", "-d", "third@test").finish()
        third.kill()
        first.output.wait_for("missed heartbeat from third@test")  # gossip
        project.app.control.shutdown()
        first.finish()
        second.finish()
        assert (log.topics(), log.groups()) == before


@long
def test_revoking(url: str, tmp_path: Path) -> None:
    """A running task is terminated. Waiting ones stay revoked, although no worker was running to hear of it."""
    with Project(url) as project:
        delayed = project.task("record").apply_async([str(tmp_path / "ran")], countdown=1)
        ready = project.task("record").delay(str(tmp_path / "ran"))
        project.app.control.revoke([delayed.id, ready.id])
        project.worker(pool="prefork")
        running = project.task("hold").delay(str(tmp_path / "held"))
        until(lambda: running.state == "HOLDING")
        running.revoke(terminate=True)
        for result in (delayed, ready, running):
            with pytest.raises(TaskRevokedError):
                result.get(WAIT_S)
        assert lines(tmp_path / "ran") == []


@long
def test_a_revoked_id_can_be_used_again(url: str, namespace: str, log: logmq.Client, tmp_path: Path) -> None:
    """It is free after `forget`, or three hours later. The task that was revoked still does not run."""
    with Project(url) as project:
        record, ran = project.task("record"), tmp_path / "ran"
        project.worker().ready()
        old = record.apply_async([str(ran), "old"], task_id="reminder-42", countdown=3600)
        old.revoke()
        log.topic(f"{namespace}.revoked").send(
            "long ago", key="long ago", timestamp=datetime.now(UTC) - timedelta(hours=4)
        )
        with pytest.raises(TaskRevokedError):
            old.get(WAIT_S)
        old.forget()
        for id in ("reminder-42", "long ago"):
            record.apply_async([str(ran), id], task_id=id, countdown=0.5).get(WAIT_S)
        project.app.AsyncResult("reminder-42").forget()
        assert log.queue(namespace, f"{namespace}.queue.celery").retry_all("delayed") == 1
        until(lambda: unfinished(log, namespace) == 0)
        assert (lines(ran), project.app.AsyncResult("reminder-42").state) == (["reminder-42", "long ago"], "PENDING")


@long
def test_beat(url: str, tmp_path: Path) -> None:
    """It sends its tasks again and again."""
    schedule = {"tick": {"task": "record", "schedule": 0.2, "args": [str(tmp_path / "ticks")]}}
    with Project(url, beat_schedule=schedule) as project:
        project.worker()
        project.command("beat", "-s", str(tmp_path / "schedule"))
        until(lambda: len(lines(tmp_path / "ticks")) >= 3)


@long
def test_flower(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """It learns of workers through control commands, and of tasks through events."""
    monkeypatch.setenv("FLOWER_UNAUTHENTICATED_API", "true")
    (port,) = free_ports(1)
    with Project(url) as project, httpx2.Client(base_url=f"http://127.0.0.1:{port}/api", trust_env=False) as api:
        project.worker("one", "-E", pool="prefork").ready()
        project.command("flower", "--address=127.0.0.1", f"--port={port}").output.wait_for("Connected to logmq://")

        def sees_a_task() -> bool:
            project.task("add").delay(2, 3).get(WAIT_S)
            return any(task["result"] == "5" for task in api.get("/tasks", timeout=WAIT_S).json().values())

        until(sees_a_task)
        until(lambda: "one@test" in api.get("/workers?refresh=1", timeout=WAIT_S).json())


@long
def test_the_rpc_backend(url: str, namespace: str, log: logmq.Client) -> None:
    """Celery's "First Steps" guide uses it. Its reply queues are temporary."""
    with Project(url, result_backend="rpc://") as project:
        first, second = project.task("add").delay(4, 4), project.task("add").delay(1, 1)
        assert not first.ready()
        project.worker(pool="prefork")
        until(first.ready)
        assert (second.get(WAIT_S), first.get(WAIT_S), project.task("add").delay(2, 3).get(WAIT_S)) == (2, 8, 5)
        assert [name for name in log.topics() if name.startswith(f"{namespace}.queue")] == [f"{namespace}.queue.celery"]


@long
def test_tls_and_logins(tmp_path: Path) -> None:
    """Both come from the URL. A wrong password is an error that says so, and the right one is never shown."""
    authority = Authority(tmp_path)
    pair = authority.sign("broker")
    add_root(tmp_path / "data")
    flags = ["--authentication=required", "--tls=require", f"--tls-cert={pair.certificate}", f"--tls-key={pair.key}"]
    with BrokerProcess(tmp_path / "data", *flags) as broker:
        url = f"logmqs://root:correct%20horse@localhost:{broker.port}?ca={authority.file}"
        with Project(url) as project:
            worker = project.worker(pool="prefork")
            assert chord([project.task("add").s(1, 2)], project.task("total").s())().get(WAIT_S) == 3
            stats = project.app.control.inspect(["one@test"], timeout=WAIT_S).stats()
            assert "horse" not in str(stats["one@test"]) + worker.stop()
        anonymous = Project(url.replace("root:correct%20horse@", ""))
        with anonymous, pytest.raises(OperationalError, match="requires a login"):
            anonymous.task("add").delay(1, 2)
        with Project(url.replace("correct", "wrong")) as project:
            for call in (lambda: project.task("add").delay(1, 2), lambda: project.app.AsyncResult("id").state):
                with pytest.raises(OperationalError, match="password is wrong"):
                    call()
            project.worker().output.wait_for("Cannot connect to logmqs://root:\\*\\*@.*password is wrong")
