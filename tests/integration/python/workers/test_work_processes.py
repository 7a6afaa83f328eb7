"""`Topic.work` with `processes`."""

import asyncio
import ctypes
import multiprocessing
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import environment, run
from tests.integration.python.programs import output_of, script
from tests.integration.python.queues import Email, counts, filled
from tests.support.waiting import until

import logmq
from logmq.testing import Broker

WAIT_S = 30
METHODS = [None, pytest.param("spawn", marks=pytest.mark.slow)]
"""The start methods that a program sets. By default it sets none, and its children are forked."""


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(autouse=True)
def leaving_no_child() -> Iterator[None]:
    yield
    assert "logmq-worker" not in [child.name for child in multiprocessing.active_children()]


def reasons(queue: Any) -> list[str]:
    return [job.error for job in queue.list_jobs("failed")]


# -- outcomes ----------------------------------------------------------------------------------------------------------


def test_jobs_run_at_the_same_time_in_different_children(broker: Broker, name: str) -> None:
    def handle(job: logmq.Job[Email]) -> None:
        together.wait(WAIT_S)
        sent.send(job.value.to, key=str(os.getpid()))

    together = multiprocessing.Barrier(2)
    with logmq.Client(broker.address) as log:
        sent = log.topic(f"{name}-sent", type=str)
        _, queue = filled(log, name, b"not an email")
        emails = log.topic(name, type=Email)
        emails.send_many([Email("ada"), Email("b" * 500_000)])
        emails.work(handle, name, processes=2, timeout=0)
        assert sorted(len(one.value) for one in sent.read()) == [3, 500_000]
        assert len({one.key for one in sent.read()} - {str(os.getpid())}) == 2
        assert counts(queue) == (0, 0, 0, 1)


def test_the_handler_may_choose_the_outcome(broker: Broker, name: str) -> None:
    def done_twice(job: Any) -> None:
        job.done()
        assert queue.job(job.id).state == "finished"
        with pytest.raises(logmq.JobFinished):
            job.done()

    outcomes = {
        b"retry": lambda job: job.retry(3600, "busy"),
        b"reject": lambda job: job.reject("never", wait=False),
        b"done": done_twice,
    }
    topic, queue = filled(broker, name, *outcomes)
    topic.work(lambda job: outcomes[job.value](job), name, processes=1, timeout=0, raise_errors=True)
    assert counts(queue) == (0, 1, 0, 1)
    assert reasons(queue) == ["never"]


def test_the_handler_gets_the_brokers_refusal(broker: Broker, name: str) -> None:
    def handle(job: Any) -> None:
        broker.delete_topic(name)
        with pytest.raises(logmq.RequestError):
            job.done()
        refused.set()

    refused = multiprocessing.Event()
    topic, _ = filled(broker, name, b"a")
    topic.work(handle, name, processes=1, stop=refused)
    assert refused.is_set()


@pytest.mark.parametrize(("argument", "raised"), [("no", KeyError), (sys.stderr, RuntimeError)], ids=["pickled", "not"])
def test_raise_errors_brings_the_traceback_along(broker: Broker, name: str, argument: Any, raised: Any) -> None:
    def deliver(_: object) -> None:
        raise KeyError(argument)

    topic, queue = filled(broker, name, b"a", b"b", backoff=3600)
    with pytest.raises(raised, match="in deliver"):
        topic.work(deliver, name, processes=1, raise_errors=True)
    assert counts(queue) == (1, 1, 0, 0)


def test_a_crash_fails_only_its_job_and_is_recorded_with_it(broker: Broker, name: str, caplog: Any) -> None:
    def crash(depth: int = 30) -> None:
        if depth:
            crash(depth - 1)
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        ctypes.string_at(0)

    def leave_a_fork() -> None:
        if not os.fork():
            time.sleep(WAIT_S)
        os._exit(3)

    actions = {
        b"crash": crash,
        b"kill": lambda: signal.raise_signal(signal.SIGKILL),
        b"fork": leave_a_fork,
        b"exit": lambda: sys.exit(4),
        b"good": int,
    }
    topic, queue = filled(broker, name, *actions, *[b"good"] * 10, max_attempts=1)
    topic.work(lambda job: actions[job.value](), name, processes=2, timeout=0)
    assert [reason.splitlines()[0] for reason in reasons(queue)] == [
        "ChildProcessError: the job's process was killed by SIGSEGV",
        "ChildProcessError: the job's process was killed by SIGKILL",
        "ChildProcessError: the job's process exited with code 3",
        "SystemExit: 4",
    ]
    assert "in crash" in reasons(queue)[0]
    assert "in <lambda>" in reasons(queue)[0]
    assert "SIGSEGV" in caplog.text
    assert counts(queue) == (0, 0, 0, 4)


def test_the_time_limit_kills_a_job_that_holds_the_gil_and_its_subprocess(broker: Broker, name: str) -> None:
    def hang(_: object) -> None:
        os.fork()
        ctypes.PyDLL(None).sleep(600)

    reading, writing = multiprocessing.Pipe(duplex=False)
    topic, queue = filled(broker, name, b"a", max_attempts=1)
    with reading:
        with writing:
            topic.work(hang, name, processes=1, time_limit=0.5, timeout=0)
        assert reading.poll(WAIT_S)  # no process has the other end any more
    (reason,) = reasons(queue)
    assert reason.startswith("TimeoutError: the job exceeded the time limit of 0.5 s\nTraceback")
    assert reason.splitlines()[2].endswith("in hang")


async def test_the_time_limit_shows_what_an_async_job_awaits(broker: Broker, name: str) -> None:
    async def hang(_: object) -> None:
        await asyncio.sleep(600)

    _, queue = filled(broker, name, b"a", max_attempts=1)
    await broker.aio.topic(name).work(hang, name, processes=1, time_limit=0.5, timeout=0)
    assert reasons(queue)[0].splitlines()[2].endswith("in hang")


@pytest.mark.slow
def test_the_time_limit_kills_a_frozen_child(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, b"a", max_attempts=1)
    topic.work(lambda _: signal.raise_signal(signal.SIGSTOP), name, processes=1, time_limit=0.1, timeout=0)
    assert reasons(queue)[0].startswith("TimeoutError")


@pytest.mark.parametrize(
    ("limit", "expected"),
    [
        ({"max_jobs_per_process": 2}, "121"),
        ({"max_memory_per_process": 2_000_000}, "111"),
        ({"max_memory_per_process": 10**11}, "123"),
    ],
)
def test_children_are_recycled(broker: Broker, name: str, limit: Any, expected: str) -> None:
    def leak(job: Any) -> None:
        leaked.append(job)
        job.reject(str(len(leaked)))

    leaked: list[Any] = []
    topic, queue = filled(broker, name, b"a", b"b", b"c")
    topic.work(leak, name, processes=1, timeout=0, **limit)
    assert "".join(reasons(queue)) == expected


async def test_async_jobs_share_one_event_loop_in_their_child(broker: Broker, name: str) -> None:
    async def handle(job: Any) -> None:
        loops.append(asyncio.get_running_loop())
        if job.value == b"first":
            await broker.aio.topic(name).send(b"second")
        else:
            await job.reject(f"{len(loops)} jobs, {len(set(loops))} loop")

    loops: list[object] = []
    _, queue = filled(broker, name, b"first")
    await broker.aio.topic(name).work(handle, name, processes=1, timeout=0, raise_errors=True)
    assert (reasons(queue), loops) == (["2 jobs, 1 loop"], [])


async def test_cancelling_an_async_worker_releases_its_jobs(broker: Broker, name: str) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    task = asyncio.create_task(broker.aio.topic(name).work(lambda _: asyncio.sleep(600), name, processes=1))
    await asyncio.to_thread(until, lambda: queue.info().running)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert counts(queue) == (1, 0, 0, 0)


# -- programs ----------------------------------------------------------------------------------------------------------


@contextmanager
def worker(broker: Broker, name: str, directory: Path, method: str | None = None) -> Iterator[subprocess.Popen[str]]:
    """A worker whose jobs print their process id. Then they hang, or wait for a line of input."""
    text = f"""
        import ctypes, multiprocessing, os, subprocess, logmq
        def handle(job):
            if job.value == b"hang":
                subprocess.Popen(["sleep", "100"])
            os.write(1, b"%d\\n" % os.getpid())
            if job.value == b"hang":
                ctypes.PyDLL(None).sleep(100)
            if job.value == b"wait":
                os.read(0, 1)
        if __name__ == "__main__":
            multiprocessing.set_start_method({method!r}, force=True)
            logmq.Client("{broker.address}").topic("{name}").work(handle, "{name}", processes=2)
    """
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(script(directory, text), text=True, env=environment(), **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, a child notices only when it gets the GIL")
@pytest.mark.parametrize("method", METHODS)
def test_children_and_their_subprocesses_die_with_the_parent(
    broker: Broker, name: str, tmp_path: Path, method: str
) -> None:
    filled(broker, name, b"hang", b"hang")
    with worker(broker, name, tmp_path, method) as process:
        assert process.stdout.readline() != process.stdout.readline()
        process.kill()
        process.communicate(timeout=WAIT_S)  # which waits for all that share the pipes


def test_idle_children_die_with_the_parent(broker: Broker, name: str, tmp_path: Path) -> None:
    filled(broker, name, b"a")
    with worker(broker, name, tmp_path) as process:
        assert process.stdout.readline()
        process.kill()
        process.communicate(timeout=WAIT_S)


def test_a_signal_lets_jobs_finish_and_a_second_one_kills_them(broker: Broker, name: str, tmp_path: Path) -> None:
    """The children get the first signal too, as under systemd."""
    _, queue = filled(broker, name, b"wait", b"wait", max_attempts=1)
    with worker(broker, name, tmp_path) as process:
        for pid in [int(process.stdout.readline()), int(process.stdout.readline()), process.pid]:
            os.kill(pid, signal.SIGTERM)
        assert "waiting for running jobs (2)" in process.stderr.readline()
        print(file=process.stdin, flush=True)
        until(lambda: counts(queue) == (0, 0, 1, 0))
        time.sleep(0.3)  # or it would be taken for an echo of the first
        process.terminate()
        assert process.wait(WAIT_S) == 0
        assert "Traceback" not in process.stderr.read()
    assert counts(queue) == (1, 0, 0, 0)


def test_an_idle_child_that_is_killed_is_replaced(broker: Broker, name: str, tmp_path: Path) -> None:
    topic, queue = filled(broker, name, b"a", max_attempts=1)
    with worker(broker, name, tmp_path) as process:
        until(lambda: counts(queue) == (0, 0, 0, 0))
        os.kill(int(process.stdout.readline()), signal.SIGKILL)
        assert "killed by SIGKILL while it had no job" in process.stderr.readline()
        topic.send_many([b"wait", b"wait"])
        assert process.stdout.readline() != process.stdout.readline()


@pytest.mark.slow
@pytest.mark.parametrize("method", METHODS)
def test_jobs_can_send_to_the_broker_in_their_parent(tmp_path: Path, method: str) -> None:
    text = f"""
        import dataclasses, multiprocessing, logmq
        @dataclasses.dataclass
        class Step:
            number: int
        log = logmq.Broker("data")
        steps = log.topic("steps", type=Step)
        def handle(job):
            print(job.value.number)
            log.create_topic("steps", exist_ok=True)
            if job.value.number < 3:
                steps.send(Step(job.value.number + 1))
        if __name__ == "__main__":
            multiprocessing.set_start_method({method!r}, force=True)
            steps.send(Step(1))
            steps.work(handle, "group", processes=1, timeout=0, max_jobs_per_process=2)
    """
    assert run(script(tmp_path, text), cwd=tmp_path) == (0, "1\n2\n3\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "message"),
    [("lambda job: None", "TypeError: cannot pass the handler"), ("print", "exited with code 1 while it started")],
)
def test_a_program_that_cannot_be_spawned_is_told_why(
    broker: Broker, name: str, tmp_path: Path, handler: str, message: str
) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = f"""
        import multiprocessing, logmq
        multiprocessing.set_start_method("spawn", force=True)
        logmq.Client("{broker.address}").topic("{name}").work({handler}, "{name}", processes=1)
    """
    _, output = run(script(tmp_path, text))
    assert message in output.splitlines()[-1]
    assert counts(queue) == (1, 0, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["pass", "log.close(); thread.join()"])
def test_a_worker_on_a_daemon_thread_ends_with_its_program_or_client(broker: Broker, name: str, ending: str) -> None:
    filled(broker, name, b"a")
    text = f"""
        import multiprocessing, threading, time, logmq
        started = multiprocessing.Event()
        log = logmq.Client()
        def work():
            log.topic("{name}").work(lambda _: (started.set(), time.sleep(600)), "{name}", processes=2)
        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        started.wait()
        {ending}
    """
    assert "Traceback" not in output_of(text, broker)


@pytest.mark.slow
def test_processes_work_under_gevent(broker: Broker, name: str) -> None:
    filled(broker, name, b"a", b"b")
    text = f"""
        from gevent import monkey; monkey.patch_all()
        import logmq
        topic = logmq.Client().topic("{name}", type=str)
        topic.work(lambda job: print(job.value), "{name}", processes=1, max_jobs_per_process=1, timeout=0)
    """
    assert output_of(text, broker) == "a\nb\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reaper", "code"),
    [
        ("from gevent import monkey; monkey.patch_all()", 3),
        ("import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN)", 255),
    ],
    ids=["gevent", "kernel"],
)
def test_the_crash_of_a_spawned_child_is_noticed_if_something_else_reaps_it(
    broker: Broker, name: str, tmp_path: Path, reaper: str, code: int
) -> None:
    filled(broker, name, b"a")
    (tmp_path / "crashing.py").write_text("import os\ndef crash(job): os._exit(3)\n")
    text = f"""
        {reaper}
        import logmq, multiprocessing, sys
        sys.path.insert(0, {str(tmp_path)!r})
        from crashing import crash
        multiprocessing.set_start_method("spawn", force=True)
        try:
            logmq.Client().topic("{name}").work(crash, "{name}", processes=1, raise_errors=True)
        except ChildProcessError as error:
            print(error)
    """
    assert f"exited with code {code}" in output_of(text, broker)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, the template passes no signals on")
def test_a_job_stops_its_worker_under_gevent(broker: Broker, name: str) -> None:
    filled(broker, name, b"a")
    text = f"""
        from gevent import monkey; monkey.patch_all()
        import logmq, os, signal
        logmq.Client().topic("{name}").work(lambda _: os.kill(os.getppid(), signal.SIGTERM), "{name}", processes=1)
    """
    assert "Traceback" not in output_of(text, broker)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"processes": 0}, "processes"),
        ({"processes": 2, "concurrency": 2}, "either"),
        ({"max_jobs_per_process": 5}, "need processes"),
        ({"processes": 1, "max_jobs_per_process": 0}, "max_jobs_per_process"),
        ({"processes": 1, "max_memory_per_process": 512}, "in bytes"),
    ],
)
def test_a_wrong_argument_is_named(broker: Broker, name: str, options: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        broker.topic(name).work(print, name, timeout=0, **options)
