"""`logmq consume` and `logmq work` on ports that accept only one protocol."""

import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.support.ports import free_ports
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq

from logmq import Client


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("ports"), "--listen=http://127.0.0.1:0") as broker:
        yield broker


@pytest.fixture(scope="module")
def http(broker) -> str:
    return "--server=" + broker.output.wait_for(r":(\d+), for HTTP")[1]


@pytest.fixture
def log(broker):
    with Client(f"127.0.0.1:{broker.port}") as log:
        yield log


@contextmanager
def running(*words: str):
    command = [sys.executable, "-m", "logmq", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment(None)) as process:
        try:
            yield process
        finally:
            process.kill()


def counts(log, topic: str) -> tuple[int, int, int, int]:
    queue = log.queue("workers", topic).info()
    return queue.ready, queue.delayed, queue.running, queue.failed


# -- consume -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", ["PRODUCE {} ", "SEND {} -- "], ids=["plain", "batch"])
def test_consume_prints_the_same_over_http(broker, http, capsysbinary, command):
    topic = command.split()[0]
    broker.ask(*[command.format(topic).encode() + value for value in (b"a", b"\xff", b"c")])

    def printed(*words: str) -> bytes:
        assert logmq("consume", topic, *words) == 0
        return capsysbinary.readouterr().out

    for options in ([], ["--format=json"], ["--from=-2", "-n1"]):
        assert printed(*options, http) == printed(*options, f"--server={broker.port}") != b""
    assert printed("--group=g", "-n1", http) == b"a\n"
    assert printed("--group=g", "--follow", "-n2", http) == b"\xff\nc\n"
    assert printed("--group=g", http) == b""


def test_consume_does_not_move_a_queue(log, http, capsys):
    log.topic("queued").send(b"a")
    log.queue("workers", "queued").create()
    assert logmq("consume", "queued", "--group=workers", http) == 1
    assert counts(log, "queued") == (1, 0, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["text", "http"])
def test_a_follower_continues_after_a_restart_and_gives_up_after_its_time(tmp_path, scheme):
    (port,) = free_ports(1)
    listen = f"--listen={scheme}://127.0.0.1:{port}"
    with BrokerProcess(tmp_path, listen) as broker:
        broker.ask(b"PRODUCE t before")
        with running("consume", "t", "--follow", "--group=g", f"--server={port}") as follower:
            assert follower.stdout.readline() == b"before\n"
            broker.kill()
            with BrokerProcess(tmp_path, listen) as again:
                again.ask(b"PRODUCE t after")
                assert follower.stdout.readline() == b"after\n"
                until(lambda: again.ask(b"COMMITTED g t") == [b"OFFSET 19"])

                with running("consume", "t", "--follow", "--retry=200ms", f"--server={port}") as impatient:
                    impatient.stdout.readline()
                    again.kill()
                    assert impatient.wait(30) == 3


# -- work --------------------------------------------------------------------------------------------------------------


def test_the_exit_code_decides_over_http(log, http, capfd):
    for code in (b"0", b"65", b"1"):
        log.topic("codes").send(code, key="k")
    script = 'code=$(cat); echo "$code $LOGMQ_JOB_KEY $LOGMQ_JOB_ATTEMPT"; exit $code'
    assert logmq("work", "codes", "-gworkers", "-c2", "-n3", http, "--", "sh", "-c", script) == 0
    assert sorted(capfd.readouterr().out.splitlines()) == ["0 k 1", "1 k 1", "65 k 1"]
    ready, delayed, running_count, dead = counts(log, "codes")
    assert (ready + delayed, running_count, dead) == (1, 0, 1)


def test_an_idle_worker_creates_its_topic_and_exits(log, http):
    assert logmq("work", "new", "-gworkers", "--idle-timeout=0", http, "--", "cat") == 0
    assert counts(log, "new") == (0, 0, 0, 0)


@pytest.mark.slow
def test_the_lock_is_renewed_until_the_time_limit(log, http, capfd):
    log.topic("long").send(b"")
    options = ("-gworkers", "-n1", "--lock-time=3s", "--job-timeout=4s")
    assert logmq("work", "long", *options, http, "--", "sleep", "60") == 0
    assert "failed (timed out after 4s) in attempt 1" in capfd.readouterr().err


@pytest.mark.slow
def test_a_second_signal_gives_the_job_back_without_an_attempt(log, http):
    log.topic("stopped").send(b"")
    for _ in range(2):
        script = "echo $LOGMQ_JOB_ATTEMPT; sleep 60"
        with running("work", "stopped", "-gworkers", http, "--", "sh", "-c", script) as worker:
            assert worker.stdout.readline() == b"1\n"
            worker.send_signal(signal.SIGHUP)
            worker.send_signal(signal.SIGTERM)
            assert worker.wait(30) == 130
        assert counts(log, "stopped") == (1, 0, 0, 0)
