"""`logmq work` with real commands, and what the other commands show and do for queues."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.integration.python.queues import counts, filled
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq

from logmq.api.worker.slots.process.orphans import Guard, stopping
from logmq.testing import Broker


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Broker, Path]]:
    directory = tmp_path_factory.mktemp("queues")
    with Broker(directory, sync="never") as broker:
        yield broker, directory


@pytest.fixture
def log(running: tuple[Broker, Path], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Broker:
    monkeypatch.setenv("LOGMQ_SERVER", running[0].address)
    monkeypatch.chdir(tmp_path)
    return running[0]


@pytest.fixture
def name() -> str:
    return f"t{uuid4().hex[:16]}"


def work(name: str, script: str, *options: str) -> int:
    """Run a shell script for each job that is ready."""
    return logmq("work", name, "--group", name, "--idle-timeout", "0", *options, "--", "sh", "-c", script)


@contextmanager
def worker_process(name: str, script: str, *options: str, **streams: int) -> Iterator[subprocess.Popen[bytes]]:
    """`logmq work` in a process group of its own. At the end, the file `finish` tells its scripts to exit."""
    command = [str(Path(sys.executable).with_name("logmq")), "work", name, "-g", name, "-q", *options]
    with subprocess.Popen([*command, "--", "sh", "-c", script], start_new_session=True, **streams) as process:
        try:
            yield process
        finally:
            Path("finish").touch()
            process.kill()


# -- logmq work --------------------------------------------------------------------------------------------------------


def test_exit_code_decides_the_outcome_of_a_job(log: Broker, name: str, capfd: Any) -> None:
    _, queue = filled(log, name, b"exit 0", b"echo bad >&2; exit 65", b"exit 3", b"kill -9 $$", backoff=3600)
    assert work(name, 'eval "$(cat)"') == 0
    assert [one.error for one in queue.list_jobs("failed")] == ["exit code 65: bad"]
    assert [one.error for one in queue.list_jobs("delayed")] == ["exit code 3", "killed by signal 9 (Killed)"]
    assert counts(queue) == (0, 2, 0, 1)
    assert "bad\nlogmq: job 0-1 failed (exit code 65); it will not be retried\n" in capfd.readouterr().err


def test_command_gets_the_value_and_job_details_unchanged(log: Broker, name: str, capfd: Any) -> None:
    value = bytes(range(256)) * 2000
    log.topic(name).send(value, key="$(touch x) ü", headers={"h": "v\0"})
    log.topic(name).send(None, key=b"a\0b")
    assert work(name, 'cat > "$LOGMQ_JOB_ID"; env | grep ^LOGMQ_JOB_ | sort') == 0
    assert {one.name: one.read_bytes() for one in Path().iterdir()} == {"0-0": value, "0-1": b""}
    out, err = capfd.readouterr()
    assert out.replace("LOGMQ_JOB_", "").splitlines()[:7] == [
        "ATTEMPT=1", f"GROUP={name}", r'HEADERS={"h": "v\u0000"}', "ID=0-0", "KEY=$(touch x) ü", "MAX_ATTEMPTS=10",
        f"TOPIC={name}",
    ]  # fmt: skip
    assert out.count("KEY=") == 1
    assert "LOGMQ_JOB_KEY is not set" in err


def test_a_command_may_ignore_its_input_and_write_much(log: Broker, name: str) -> None:
    _, queue = filled(log, name, bytes(500_000), max_attempts=1)
    assert work(name, "seq 1 50000 >&2; exit 1") == 0
    (dead,) = queue.list_jobs("failed")
    assert dead.error.endswith("49999\n50000")
    assert len(dead.error) < 1_100


def test_jobs_run_concurrently_up_to_the_count(log: Broker, name: str) -> None:
    """Each command waits for the other two."""
    _, queue = filled(log, name, b"", b"", b"", b"")
    script = 'touch "$LOGMQ_JOB_ID"; until [ "$(ls | wc -l)" = 3 ]; do sleep 0.02; done'
    assert work(name, script, "--concurrency", "8", "--count", "3") == 0
    assert counts(queue) == (1, 0, 0, 0)


def test_a_command_that_takes_too_long_is_stopped(log: Broker, name: str) -> None:
    _, queue = filled(log, name, b"", backoff=3600)
    assert work(name, "sleep 600; echo", "--job-timeout", "100ms") == 0
    assert [one.error for one in queue.list_jobs("delayed")] == ["timed out after 0.1s"]


@pytest.mark.parametrize(
    ("script", "mode", "code", "attempts", "words"),
    [
        (None, 0, 2, 0, "no such program"),
        ("#!/bin/sh\n", 0o644, 2, 0, "chmod +x"),
        ("#!/bin/sh\r\n", 0o755, 1, 0, "CRLF"),
        ("echo no first line\n", 0o755, 1, 0, "#! line"),
        ("#!/usr/bin/env no-such-interpreter\n", 0o755, 1, 1, "cannot find or run a program"),
    ],
)
def test_a_command_that_cannot_run_does_not_use_up_the_queue(
    log: Broker, name: str, capfd: Any, script: str | None, mode: int, code: int, attempts: int, words: str
) -> None:
    _, queue = filled(log, name, b"a", b"b", b"c", backoff=0)
    if script is not None:
        Path("job.sh").write_bytes(script.encode())
        Path("job.sh").chmod(mode)
    assert logmq("work", name, "-g", name, "--", "./job.sh") == code
    assert words in capfd.readouterr().err
    assert [one.attempts for one in queue.list_jobs("ready")] == [attempts, 0, 0]


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_signal_waits_for_the_running_job_and_a_second_gives_it_back(log: Broker, name: str, is_forced: bool) -> None:
    """The first goes to the process group, as Ctrl-C does."""
    _, queue = filled(log, name, b"a", b"b")
    script = "touch started; until [ -e finish ]; do sleep 0.02; done"
    with worker_process(name, script, stderr=subprocess.PIPE) as process:
        until(Path("started").exists)
        os.killpg(process.pid, signal.SIGINT)
        assert b"waiting for running jobs" in process.stderr.readline()
        if is_forced:
            process.terminate()
        else:
            Path("finish").touch()
        assert process.wait(60) == (130 if is_forced else 0)
    assert [one.attempts for one in queue.list_jobs("ready")] == [0] * (1 + is_forced)


@pytest.mark.parametrize("write", ["echo more", "trap '' PIPE; echo more"], ids=["SIGPIPE", "EPIPE"])
def test_closed_output_ends_the_worker_and_costs_no_attempt(log: Broker, name: str, write: str) -> None:
    """As with `2>&1 | head -1`."""
    _, queue = filled(log, name, b"a", b"b", b"c", max_attempts=1)
    script = f"echo first; until [ -e finish ]; do sleep 0.02; done; {write}"
    with worker_process(name, script, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert process.stdout.readline() == b"first\n"
        process.stdout.close()
        Path("finish").touch()
        assert process.wait(20) == 141
    assert [one.attempts for one in queue.list_jobs("ready")] == [0, 0, 0]


def test_an_idle_worker_ends_when_its_output_is_closed(log: Broker, name: str) -> None:
    _, queue = filled(log, name, b"a")
    with worker_process(name, "echo only", stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        process.stdout.close()
        assert process.wait(20) == 141
    assert counts(queue) == (0, 0, 0, 0)


def test_a_worker_without_standard_output_runs_commands_that_print(log: Broker, name: str) -> None:
    _, queue = filled(log, name, b"a")
    line = f"{sys.executable} -m logmq work {name} -g {name} -n 1 -- echo lost >&- 2>&-"
    assert subprocess.run(["sh", "-c", line], check=False).returncode == 0
    assert counts(queue) == (0, 0, 0, 0)


WITH_A_CHILD = """
(trap 'sleep 0.2; touch cleaned-up; exit' TERM; touch started; until [ -e finish ]; do sleep 0.02; done) 2>/dev/null &
wait
"""
"""A script that SIGTERM ends at once, while its child needs a moment."""


@pytest.mark.slow
@pytest.mark.parametrize(("code", "expected"), [(3, (0, 0, 0, 1)), (143, (1, 0, 0, 0))])
def test_a_failure_during_a_stop_counts_unless_the_signal_has_caused_it(
    log: Broker, name: str, code: int, expected: Any
) -> None:
    _, queue = filled(log, name, b"a", max_attempts=1)
    script = f"kill $PPID; until [ -e finish ]; do sleep 0.02; done; exit {code}"
    with worker_process(name, script, stderr=subprocess.PIPE) as process:
        assert b"waiting for running jobs" in process.stderr.readline()
        Path("finish").touch()
        assert process.wait(30) == 0
    assert counts(queue) == expected


def test_commands_do_not_outlive_a_killed_worker(log: Broker, name: str) -> None:
    filled(log, name, b"a")
    with worker_process(name, WITH_A_CHILD) as process:
        until(Path("started").exists)
        os.killpg(process.pid, signal.SIGKILL)
        until(Path("cleaned-up").exists)


def test_a_command_is_guarded_from_its_first_instruction() -> None:
    """The worker does nothing between starting the command and ending, as if it were killed at that moment."""
    guard = Guard()
    with pytest.raises(SystemExit), guard.watching() as announce:
        command = subprocess.Popen(["sleep", "60"], start_new_session=True, preexec_fn=announce)  # noqa: PLW1509
        raise SystemExit
    guard.close()
    assert command.wait(30) == -signal.SIGTERM


def test_a_command_is_stopped_when_its_lock_is_lost(log: Broker, name: str) -> None:
    """Its children have time to clean up, and the worker carries on."""
    _, queue = filled(log, name, b"a", backoff=3600)
    with worker_process(name, WITH_A_CHILD, "--lock-time", "1s", stderr=subprocess.PIPE) as process:
        until(Path("started").exists)
        log.expire_locks()
        assert any(b"job 0-0 was stopped" in line for line in process.stderr)
        assert Path("cleaned-up").exists()
        assert process.poll() is None
    assert [one.attempts for one in queue.list_jobs("delayed")] == [1]


def test_command_that_ignores_sigterm_is_killed_after_five_seconds() -> None:
    script = "trap '' TERM; echo; exec sleep 600"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, start_new_session=True) as process:
        process.stdout.readline()
        assert sum(stopping([process.pid])) == pytest.approx(5)
        assert process.wait(20) == -signal.SIGKILL


# -- other commands ----------------------------------------------------------------------------------------------------


def printed(capsys: Any, *arguments: str) -> str:
    """All that a successful command prints, with single spaces and without times."""
    assert logmq(*arguments) == 0
    return re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "T", re.sub(" +", " ", "".join(capsys.readouterr())))


def test_group_shows_retries_and_cancels_jobs(log: Broker, name: str, capsys: Any) -> None:
    topic, queue = filled(log, name, b"one\n\x1b[2J", b"two", b"three")
    logmq("produce", name, "four", "--delay", "1h")
    jobs = topic.jobs(name, name="w1")
    next(jobs).reject("no\n\x1b[2J")
    held = next(jobs)
    assert f"\n{name} 1 1 0 1 1 1 0\n" in printed(capsys, "group", "list")
    assert printed(capsys, "group", "describe", name).splitlines()[2:] == [
        "TOPIC READY DELAYED WAITING RUNNING FAILED READY SINCE NEXT DUE", f"{name} 1 1 0 1 1 T T", "",
        "WORKER TOPIC RUNNING SINCE", f"w1 {name} 1 T", "", f"copies of the failed jobs are in dlq.{name}.{name}",
    ]  # fmt: skip
    assert json.loads(printed(capsys, "group", "describe", name, "--format", "json"))["queues"][0]["failed"] == 1
    assert printed(capsys, "group", "jobs", name, name).splitlines() == [
        "ID STATE ATTEMPTS TIME WORKER VALUE ERROR",
        "0-2 ready 0 T - three -",
        "0-3 delayed 0 T - four -",
        "0-1 running 1 T w1 two -",
        r"0-0 failed 1 T - one \u001b[2J no \u001b[2J",
    ]
    assert f"\n{name} Queue 1 1 0 - -\n" in printed(capsys, "top", "--interval", "200ms")
    assert logmq("group", "cancel", name, name, held.id) == 1
    assert "is running" in capsys.readouterr().err
    held.done()
    assert printed(capsys, "group", "retry", name, name, "--all", "failed") == (
        "1 job made ready\njob 0-0 has not started: it is ready, but no worker serves its queue\n"
    )
    assert "more ready jobs" in printed(capsys, "group", "jobs", name, name, "--limit", "1")
    assert printed(capsys, "group", "cancel", name, name, "0-3") == "1 job cancelled\n"
    assert printed(capsys, "group", "cancel", name, name, "--all", "ready", "-y") == "2 jobs cancelled\n"
    assert logmq("group", "seek", name, name, "1") == 0
    assert counts(queue) == (2, 1, 0, 0)
    assert logmq("group", "delete", name, "--queue", name, "-y") == 0
    assert log.queues(name) == []


def test_group_settings(log: Broker, name: str, capsys: Any) -> None:
    changed = printed(capsys, "group", "settings", name, "--set", "queue.backoff.ms=5s")
    assert changed == "SETTING VALUE SOURCE\nqueue.backoff.ms 5s group\n"
    assert log.queue(name, name).settings().backoff.total_seconds() == 5
    assert "queue.backoff.ms 1s default" in printed(capsys, "group", "settings", name, "-r", "queue.backoff.ms")
    assert "share.delivery.count.limit 10 default" in printed(capsys, "group", "settings", name)
    assert logmq("group", "settings", name, "--set", "queue.backoff.ms=soon") == 1


def test_produce_sets_due_times_and_ids(log: Broker, name: str) -> None:
    assert logmq("produce", name, "a", "--due", "2100-01-01T01:00+01:00") == 0
    assert [logmq("produce", name, "b", "--dedup-id", "x") for _ in range(2)] == [0, 0]
    _, queue = filled(log, name)
    assert counts(queue) == (1, 1, 0, 0)
    assert queue.info().next_due.isoformat() == "2100-01-01T00:00:00+00:00"


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("produce t x --delay soon", "such as 90s"),
        ("produce t x --due 10m", "use --delay"),
        ("produce t x --due 2030-01-01 --delay 1s", "not both"),
        ("produce t --dedup-id x", "needs a MESSAGE"),
        ("produce t x --priority 101", "-100"),
        ("group retry g t", "name either"),
        ("group cancel g t 0-1 --all failed", "name either"),
        ("group cancel g t --all ready", "--yes"),
        ("work t -- true", "--group"),
        ("work t -g g", "COMMAND"),
        ("work t -g g --lock-time 8d -- true", "7d at most"),
    ],
)
@pytest.mark.usefixtures("log")
def test_wrong_command_lines(line: str, words: str, capsys: Any) -> None:
    assert logmq(*line.split()) == 2
    assert words in capsys.readouterr().err


def test_priorities_pauses_and_single_jobs(log: Broker, name: str, capsys: Any) -> None:
    """A list shows the first line of a traceback, and a single job all of it."""
    assert logmq("produce", name, "usual") == logmq("produce", name, "urgent", "--priority", "7") == 0
    log.queue(name, name).create()
    assert logmq("group", "pause", name, name) == 0
    assert f"{name} is paused" in printed(capsys, "group", "describe", name)
    assert printed(capsys, "group", "resume", name, name).startswith("resumed")
    next(log.topic(name).jobs(name, prefetch=0)).reject("KeyError: 1\nTraceback (most recent call last):\n  File x")
    listed = printed(capsys, "group", "jobs", name, name, "--search", "keyerror")
    assert listed == "ID STATE ATTEMPTS PRIORITY TIME VALUE ERROR\n0-1 failed 1 7 T urgent KeyError: 1\n"
    assert printed(capsys, "group", "job", name, name, "0-1").endswith("last):\n File x\n")


def test_jobs_are_listed_with_the_names_of_their_tasks(log: Broker, name: str, capsys: Any) -> None:
    log.topic(name).send(b"\x80", headers={"celery": '{"headers": {"task": "shop.bill"}}'})
    log.topic(name).send_many([b'{"task": "shop.mail"}', b'{"task": 1}', b"[]", b"\xff", None])
    log.queue(name, name).create()
    assert printed(capsys, "group", "jobs", name, name).startswith("ID STATE ATTEMPTS TIME VALUE\n")  # for scripts
    lines = printed(capsys, "group", "jobs", name, name, "--tasks").splitlines()
    assert [line.split()[4] for line in lines] == ["TASK", "shop.bill", "shop.mail", "-", "-", "-", "-"]


def test_jobs_are_listed_without_the_marks_of_unset_fields(log: Broker, name: str, capsys: Any) -> None:
    log.topic(name).send(b'{"floor"\t:null,"token"\t: 7}')
    log.queue(name, name).create()
    assert printed(capsys, "group", "jobs", name, name).endswith(' {"floor":null,"token":7}\n')


def test_dump_shows_the_changes_to_queues(tmp_path: Path, name: str, capsys: Any) -> None:
    with Broker(tmp_path / "new") as log:  # an older broker may have cut the table into several segments
        log.topic(name).send(b"a", dedup_id=b"\xff")
        next(log.topic(name).jobs(name, name="w1")).reject("no")
    (segment,) = (tmp_path / "new").glob("__share_group_state*.log")
    rows = list(map(json.loads, printed(capsys, "dump", str(segment), "--format", "json").splitlines()))
    (number,) = [row["queue"] for row in rows if row["fields"].get("group") == name]
    own = {row["change"]: row["fields"] for row in rows if row["queue"] == number}
    assert (own["Locked"]["lock"]["worker"], own["Failed"]["failures"]["0"]["reason"]) == ("w1", "no")
    assert f'Created {number} group="{name}"' in printed(capsys, "dump", str(segment))
    damaged = tmp_path / segment.name
    damaged.write_bytes(b"\x00\x00\x00\x01\xc1")
    assert logmq("dump", str(damaged)) == 1
