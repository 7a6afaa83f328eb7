"""Results, progress, waiting and cancelling on the command line, and in `logmq work` on both kinds of port."""

import json
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.integration.broker import BrokerProcess, run
from tests.integration.python.queues import counts
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq

from logmq import Client
from logmq.wire.jobs import Outcome


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("results"), "--listen=http://127.0.0.1:0", "--sync=never") as broker:
        yield broker


@pytest.fixture
def log(broker: BrokerProcess, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Client]:
    monkeypatch.setenv("LOGMQ_SERVER", f"127.0.0.1:{broker.port}")
    monkeypatch.chdir(tmp_path)
    with Client(f"127.0.0.1:{broker.port}") as log:
        yield log


@pytest.fixture(params=["main port", "HTTP only"])
def server(request: pytest.FixtureRequest, broker: BrokerProcess) -> str:
    port = broker.port if request.param == "main port" else broker.output.wait_for(r":(\d+), for HTTP")[1]
    return f"--server={port}"


@pytest.fixture
def name() -> str:
    return f"t{uuid4().hex[:8]}"


def group(capture: Any, *words: str) -> tuple[int, str, str]:
    """The exit code and both outputs of a `logmq group` command."""
    capture.readouterr()
    return logmq("group", *words), *capture.readouterr()


def work(name: str, *options: str) -> int:
    """Run each job that is ready as a shell script."""
    return logmq("work", name, "-g", name, "--idle-timeout=0", *options, "--", "sh", "-c", 'eval "$(cat)"')


def test_a_job_is_shown_with_its_progress_and_then_its_result(log: Client, name: str, capsys: Any) -> None:
    """The table stays as scripts know it."""
    log.topic(name).send(b"a")
    with next(log.topic(name).jobs(name)) as job:
        job.set_progress({"step": "\x9bü"})
        until(lambda: group(capsys, "job", name, name, job.id)[1].endswith('\n\nprogress: {"step": "\\u009bü"}\n'))
        job.set_result(None)
    _, out, _ = group(capsys, "job", name, name, job.id)
    assert (out.splitlines()[1].split()[:2], out.splitlines()[2:]) == (["0-0", "done"], ["", "result: null"])


def test_a_snoozed_job_is_shown_with_its_reason(log: Client, name: str, capsys: Any) -> None:
    log.topic(name).send(b"a")
    with log.worker(name, [name]) as worker:
        (job,) = worker.take(1)
        job._decide(Outcome.RETURN, wait=False, delay=60, reason="unknown task")
    assert group(capsys, "job", name, name, job.id)[1].endswith("\n\nsnoozed: unknown task\n")
    found = json.loads(group(capsys, "job", name, name, job.id, "--format=json")[1])
    assert (found["state"], found["error"], found["snooze_reason"]) == ("delayed", None, "unknown task")


@pytest.mark.parametrize("command", ["group retry {0} {0} 0-0", "task retry 0-0 --group {0} --queue {0}"])
def test_a_stalled_job_is_shown_and_can_start_afresh(log: Client, name: str, capsys: Any, command: str) -> None:
    log.topic(name).send(b"a")
    with log.worker(name, [name]) as worker:
        for delay in (0, 0, 0, 0, 0, 3600):
            (job,) = worker.take(1)
            job.save_bookmark({"page": 3})
            job.snooze(delay)
    printed = group(capsys, "job", name, name, job.id, "--history")[1]
    assert 'runs: 6 (6 snoozed, 0 interrupted)\n\nbookmark: {"page": 3}\n' in printed
    assert logmq("task", "list", "--group", name) == 0
    assert "has come back 5 times without a new bookmark" in capsys.readouterr().err

    assert logmq(*command.format(name).split(), "--fresh") == 0
    assert log.queue(name, name).job(job.id).bookmark is None


def test_a_command_that_is_stopped_with_its_worker_has_started(log: Client, name: str, broker: BrokerProcess) -> None:
    log.topic(name).send(b"a")
    script = "kill -TERM $PPID; kill -INT $PPID; exec sleep 60"
    options = ["--group", name, "--server", f"127.0.0.1:{broker.port}"]
    run([sys.executable, "-m", "logmq", "work", name, *options, "--", "sh", "-c", script])
    job = log.queue(name, name).job("0-0")
    assert (job.state, job.attempts, job.interruptions) == ("ready", 0, 1)


def test_the_exit_code_of_wait_tells_what_became_of_the_job(log: Client, name: str, capsys: Any) -> None:
    log.topic(name).send_many([b"a"] * 5)
    assert group(capsys, "wait", name, name, "0-0", "--timeout=0")[0] == 124  # it has no queue yet
    with log.worker(name, [name]) as worker:
        done, plain, failed, cancelled, running = worker.take(5)
        done.set_result({"id": 12345678901234567890})
        done.done()
        plain.done()
        failed.reject("no \x1b good")
        assert group(capsys, "cancel", name, name, cancelled.id)[0] == 1
        assert group(capsys, "cancel", name, name, cancelled.id, "--running") == (0, "", "1 job cancelled\n")
        assert "was cancelled, and its worker has yet" in group(capsys, "job", name, name, cancelled.id)[2]
        cancelled.done()

        assert [group(capsys, "wait", name, name, f"0-{offset}", "--timeout=20ms") for offset in range(5)] == [
            (0, '{"id": 12345678901234567890}\n', ""),
            (0, "", "job 0-1 is finished, and has no result\n"),
            (4, "", "job 0-2 has failed: no \\u001b good\n"),
            (5, "", "job 0-3 was cancelled\n"),
            (124, "", "job 0-4 has not ended within 0.02 s: it is running\n"),
        ]
        running.done()
    code, out, _ = group(capsys, "wait", name, name, "0-3", "--format=json")
    assert (code, json.loads(out)["outcome"]) == (5, "cancelled")
    assert group(capsys, "wait", name, name, "0-9")[0] == 1
    assert group(capsys, "wait", name, name, "nonsense")[0] == 2
    assert group(capsys, "cancel", name, name, "--all=ready", "--running", "--yes")[0] == 2


def test_a_task_is_found_by_the_name_of_its_queue(log: Client, capsys: Any) -> None:
    @log.task(name="greet")
    def greet(who: str) -> str:
        return f"hello {who}"

    first, second = greet.enqueue("Ada"), greet.enqueue("Bob")
    assert group(capsys, "cancel", "tasks", "default", second.id)[0] == 0
    with ThreadPoolExecutor() as pool:
        pool.submit(log.work, timeout=0)
        assert group(capsys, "wait", "tasks", "default", first.id)[:2] == (0, "hello Ada\n")
    assert 'result: "hello Ada"' in group(capsys, "job", "tasks", "tasks.queue.default", first.id)[1]


def test_work_keeps_the_output_as_text(log: Client, name: str, server: str, capfd: Any) -> None:
    log.topic(name).send_many([b"seq 30000", b"true", rb"printf '\377'", b"seq 160000", b"seq 300000"])
    assert work(name, "--result=text", server) == 0
    assert capfd.readouterr().out == ""
    queue = log.queue(name, name)
    assert group(capfd, "wait", name, name, "0-0", server)[1] == "".join(f"{n + 1}\n" for n in range(30000))
    assert queue.job("0-1").result == ""
    errors = [job.error.partition(":")[0] for job in queue.list_jobs("failed")]
    assert errors == ["its output is not UTF-8", *["its output is too large"] * 2]


def test_work_keeps_the_output_as_json(log: Client, name: str, server: str) -> None:
    log.topic(name).send_many([b"echo '[1, null]'", b"echo hello"])
    assert work(name, "--result=json", server) == 0
    queue = log.queue(name, name)
    assert queue.job("0-0").result == [1, None]
    assert queue.job("0-1").error.startswith("its output is not JSON")


@pytest.mark.slow
def test_output_that_is_nested_too_deeply_fails_only_its_own_job(log: Client, name: str, server: str) -> None:
    """The worker and the broker reach Python's recursion limit at different depths, just below 1,000."""
    depths = [*range(900, 1001, 2), 100_000]
    queue = log.queue(name, name)
    queue.configure(max_attempts=1)
    log.topic(name).send_many([b"[" * depth + b"]" * depth for depth in [*depths, 1]])
    command = [sys.executable, "-m", "logmq", "work", name, "-g", name, "--idle-timeout=0", "--result=json", server]
    code, output = run([*command, "--concurrency=4", "--", "cat"])
    assert code == 0, output
    assert counts(queue)[:3] == (0, 0, 0)
    assert queue.job(f"0-{len(depths)}").result == []


def test_work_stops_the_command_of_a_cancelled_job(log: Client, name: str, server: str, capfd: Any) -> None:
    """The worker goes on with the next job."""
    log.topic(name).send_many([b"touch started; sleep 600", b"touch next"])
    queue = log.queue(name, name)

    def cancel() -> None:
        until(Path("started").exists)
        queue.cancel("0-0", running=True)

    with ThreadPoolExecutor() as pool:
        pool.submit(cancel)
        assert work(name, server) == 0
    assert (queue.wait("0-0", 0).outcome, Path("next").exists()) == ("cancelled", True)
    assert "job 0-0 was cancelled" in capfd.readouterr().err
