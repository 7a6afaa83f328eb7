"""Exit codes: which error leads to which code and message, and that docs/reference/cli.md lists them."""

import os
import re
import signal
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.ports import refusing_address
from tests.unit.cli.logmq_command import logmq
from tests.unit.client.scripted_broker import ScriptedBroker

from logmq import errors
from logmq.cli.exits import ExitCode, explain
from logmq.client import errors as client_errors
from logmq.version import install_advice

DOCS = Path(__file__).parents[3] / "docs" / "reference" / "cli.md"


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (client_errors.ServerError("UNKNOWN_TOPIC", "there is none"), ExitCode.REFUSED),
        (client_errors.ProtocolViolation("what is this"), ExitCode.REFUSED),
        (client_errors.CannotConnect("127.0.0.1:1", "refused"), ExitCode.UNREACHABLE),
        (client_errors.ConnectionLost("gone"), ExitCode.UNREACHABLE),
        (errors.InvalidTopicName("a b"), ExitCode.USAGE),
        (errors.InvalidConfig("port: no"), ExitCode.USAGE),
        (errors.DirectoryInUse("data"), ExitCode.REFUSED),
        (errors.Damaged("t/0", 0, 9), ExitCode.REFUSED),
        (FileNotFoundError(2, "No such file or directory", "x.log"), ExitCode.REFUSED),
        (PermissionError(13, "Permission denied"), ExitCode.REFUSED),
    ],
)
def test_expected_errors_have_an_exit_code_and_a_message(error: Exception, code: ExitCode) -> None:
    """The code is a documented one, and the message is the error's own."""
    known = explain(error)
    assert known is not None
    assert known[0] is code
    assert known[1]


def test_unexpected_error_shows_its_traceback() -> None:
    assert explain(RuntimeError("a bug")) is None
    assert explain(KeyError("a bug")) is None


@pytest.mark.parametrize(
    "command",
    [
        ["cluster", "dev"],
        ["cluster", "status", "--cluster=etcd://127.0.0.1/x"],
        ["migrate", "to-cluster", "--cluster=etcd://127.0.0.1/x", "--objects=file:///nowhere"],
        ["serve", "--port=0", "--cluster=etcd://127.0.0.1/x", "--objects=file:///nowhere"],
    ],
)
@pytest.mark.slow
def test_a_cluster_without_its_packages_says_how_to_install_them(command: list[str], tmp_path: Path) -> None:
    """Every command that needs them ends at once, in one sentence."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "meta.sqlite").touch()
    script = f"import sys; sys.modules['obstore'] = None; from logmq.cli.main import main; main({command})"
    variables = os.environ | {"LOGMQ_DATA_DIR": str(tmp_path / "data")}
    done = subprocess.run([sys.executable, "-c", script], env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr == f"logmq: a cluster needs more packages (obstore): {install_advice('cluster')}\n"


def test_no_broker_says_how_to_start_one(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Exit code 3, and the message asks whether the broker is running."""
    monkeypatch.delenv("LOGMQ_SERVER", raising=False)
    address = refusing_address()
    assert logmq("topic", "list", "--server", address) == 3
    captured = capsys.readouterr()
    assert captured.out == ""
    assert f"cannot reach a broker at {address}: Connection refused" in captured.err
    assert "is it running? start it with: logmq serve" in captured.err
    assert "if it listens elsewhere, name its port or address: --server 9000" in captured.err


def test_refusal_is_printed_with_the_brokers_reason(broker: ScriptedBroker, capsys: pytest.CaptureFixture[str]) -> None:
    """Exit code 1, the reason and the code on standard error, nothing on standard output."""
    assert logmq("topic", "describe", "nope") == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err == "logmq: there is no topic 'nope' (UNKNOWN_TOPIC)\n"


@pytest.mark.parametrize(
    "args",
    [
        ["consume"],
        ["consume", "a b"],
        ["consume", "t/x"],
        ["consume", "t/10000"],
        ["consume", "t", "--from", "-5m"],
        ["consume", "t", "--from", "yesterday"],
        ["consume", "t", "--count", "-1"],
        ["consume", "t", "--format", "xml"],
        ["consume", "t", "--server", "a:b"],
        ["produce", "../x", "message"],
        ["topic", "create", ""],
        ["topic", "create", "t", "--partitions", "0"],
        ["topic", "create", "t", "--set", "retention.ms"],
        ["topic", "alter", "t"],
        ["topic", "explode"],
    ],
)
def test_usage_error_exits_with_2(args: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """No request is sent; this test has no broker."""
    monkeypatch.setenv("LOGMQ_SERVER", "127.0.0.1:1")
    assert logmq(*args) == 2


@pytest.mark.needs("bash")
def test_closed_pipe_ends_the_command_silently(broker: ScriptedBroker) -> None:
    """`logmq consume t | head -1` prints one line and no error."""
    broker.topics[b"t"] = [b"x" * 100] * 10_000
    shown = subprocess.run(
        ["bash", "-c", f"{sys.executable} -m logmq consume t | head -n 1; exit ${{PIPESTATUS[0]}}"],
        capture_output=True,
        check=False,
    )
    assert shown.stdout == b"x" * 100 + b"\n"
    assert shown.stderr == b""
    assert shown.returncode == 141


def test_ctrl_c_is_code_130_without_a_trace(broker: ScriptedBroker) -> None:
    """An interrupted follower has printed what it received, and exits as shells expect."""
    broker.topics[b"t"] = [b"first"]
    broker.ends[b"t"] = 9
    with subprocess.Popen(
        [sys.executable, "-m", "logmq", "consume", "t", "--follow"], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stdout is not None and process.stderr is not None
        assert process.stdout.readline() == b"first\n"
        os.kill(process.pid, signal.SIGINT)
        assert process.wait(10) == 130
        assert process.stderr.read().strip() == b""


def test_the_page_lists_every_code() -> None:
    """The table of docs/reference/cli.md has exactly the codes that exist here."""
    section = DOCS.read_text().split("\n## Exit codes\n")[1].split("\n## ")[0]
    listed = [int(code) for code in re.findall(r"^\| (\d+) \|", section, re.M)]
    assert listed == [code.value for code in ExitCode]


def test_a_wrong_certificate_does_not_suggest_starting_a_broker() -> None:
    error = client_errors.CannotConnect("mq:8080", "its certificate is for another name")
    error.__cause__ = ssl.SSLCertVerificationError()
    assert "logmq serve" not in explain(error)[1]


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full")
@pytest.mark.needs("bash")
def test_a_full_disk_under_standard_output_is_code_1(broker: ScriptedBroker) -> None:
    broker.topics[b"t"] = [b"first"]
    command = f"unset PYTHONUNBUFFERED; {sys.executable} -m logmq consume t > /dev/full"
    shown = subprocess.run(["bash", "-c", command], capture_output=True, check=False)
    assert (shown.returncode, shown.stderr) == (1, b"logmq: No space left on device\n")
