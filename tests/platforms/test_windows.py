"""On Windows, the client and the command line work, and `logmq serve` says what to do."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from logmq.testing import Broker

WINDOWS = Path(__file__).parent / "windows"


def run(program: str, *words: str, server: str = "", given: str = "") -> subprocess.CompletedProcess[str]:
    """Run a program of Python as on Windows."""
    environment = {**os.environ, "PYTHONPATH": str(WINDOWS), "LOGMQ_SERVER": server}
    command = [sys.executable, *((program,) if program == "-m" else ("-c", program)), *words]
    return subprocess.run(
        command, input=given, capture_output=True, text=True, env=environment, timeout=50, check=False
    )


def test_the_command_line_works_with_a_broker_elsewhere(logmq_own_broker: Broker) -> None:
    """Produce, consume, topics."""
    address = logmq_own_broker.address
    produced = run("-m", "logmq", "produce", "orders", server=address, given="one\ntwo\n")
    assert produced.returncode == 0 and produced.stderr.startswith("2 messages stored in orders"), produced.stderr
    for words, printed in (
        (("consume", "orders"), "one\ntwo\n"),
        (("consume", "orders", "--format", "json"), '"two"}'),
    ):
        consumed = run("-m", "logmq", *words, server=address)
        assert consumed.returncode == 0 and printed in consumed.stdout, consumed.stderr
    assert "orders" in run("-m", "logmq", "topic", "list", server=address).stdout


def test_commands_that_run_an_event_loop_work(logmq_own_broker: Broker) -> None:
    """The loop of Windows cannot watch a descriptor."""
    address = logmq_own_broker.address
    assert run("-m", "logmq", "produce", "orders", "one", "--key", "k", server=address).returncode == 0
    for words, printed in (
        (("consume", "orders", "--group", "billing"), "one\n"),
        (("group", "list"), "billing"),
        (("topic", "copy", "orders", "copy"), ""),
        (("top", "--interval", "200ms"), "orders"),
    ):
        done = run("-m", "logmq", *words, server=address)
        assert done.returncode == 0 and printed in done.stdout, done.stderr


@pytest.mark.parametrize("command", ["dump", "verify"])
def test_commands_for_the_files_of_a_broker_say_where_they_run(command: str) -> None:
    """They print a sentence instead of a traceback."""
    done = run("-m", "logmq", command, "--help")
    assert (done.returncode, done.stderr) == (
        1,
        f"logmq: {command} needs Linux or macOS: on Windows, run it in WSL\n",
    )


@pytest.mark.parametrize("pace", [(), ("--rate", "200")])
def test_the_load_generator_works(logmq_own_broker: Broker, pace: tuple[str, ...]) -> None:
    """Windows has neither epoll nor poll."""
    words = ("bench", "produce", "--duration", "100ms", "--warmup", "0", "--clients", "2", *pace)
    done = run("-m", "logmq", *words, server=logmq_own_broker.address)
    assert done.returncode == 0 and "produce" in done.stdout, done.stderr


@pytest.mark.parametrize("program", ["import logmq; logmq.Broker()", "serve"])
def test_a_broker_says_where_it_runs(program: str) -> None:
    """In one sentence."""
    done = run("-m", "logmq", "serve") if program == "serve" else run(program)
    assert done.returncode == 1
    assert "on Windows, run it in WSL" in done.stderr.splitlines()[-1]


def test_the_inspection_of_a_cluster_loads() -> None:
    """It shares its modules with brokers, which sync files."""
    done = run("import logmq.storage.cluster.inspection")
    assert (done.returncode, done.stderr) == (0, "")


def test_the_client_works(logmq_own_broker: Broker) -> None:
    """With records that have keys, too."""
    program = f"""
from logmq.client import Client
with Client({logmq_own_broker.address!r}) as client:
    client.produce("orders", "one")
    with client.transaction() as transaction:
        transaction.produce("keyed", "two", key="k")
    print([message.payload for message in client.messages("orders")])
"""
    done = run(program)
    assert (done.stdout, done.stderr) == ("[b'one']\n", "")


def test_a_closed_pipe_ends_a_command_silently() -> None:
    """As in `logmq consume orders | more`: Windows reports EINVAL where other systems report EPIPE."""
    program = """
import errno, sys
from logmq.cli.exits import reported
sys.platform = "win32"
with reported():
    raise OSError(errno.EINVAL, "Invalid argument")
"""
    done = run(program)
    assert (done.returncode, done.stderr) == (141, "")
