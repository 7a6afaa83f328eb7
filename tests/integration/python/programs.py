"""Programs that use LogMQ in a process of their own."""

import subprocess
import sys
import textwrap
from pathlib import Path

from tests.integration.broker import environment, run

import logmq


def program(text: str) -> list[str]:
    return [sys.executable, "-W", "error", "-W", "ignore::DeprecationWarning", "-c", textwrap.dedent(text)]


def script(directory: Path, text: str) -> list[str]:
    """A program in a file, which spawned processes can import."""
    path = directory / "app.py"
    path.write_text(textwrap.dedent(text))
    return [sys.executable, str(path)]


def output_of(text: str, broker: logmq.Broker) -> str:
    code, output = run(program(text), variables={"LOGMQ_SERVER": broker.address})
    assert code == 0, output
    return output


def add_root(data: Path) -> None:
    add = [sys.executable, "-m", "logmq", "user", "add", "root", "--superuser", "--data-dir", str(data)]
    subprocess.run(add, input=b"correct horse\n", env=environment(), check=True, capture_output=True)
