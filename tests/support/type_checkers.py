"""Runs the type checkers that users have on a program that uses LogMQ."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

_COMMANDS = {
    "mypy": [sys.executable, "-m", "mypy", "--strict", "--config-file="],
    "pyright": ["pyright", "--pythonpath", sys.executable],
}

with_each_checker = pytest.mark.parametrize(
    "checker",
    [pytest.param("mypy", marks=pytest.mark.slow), pytest.param("pyright", marks=pytest.mark.needs("pyright"))],
)


def check_types(checker: str, program: str, directory: Path) -> None:
    """Assert that the checker finds errors in exactly those lines of the program that end with `# wrong`."""
    (directory / "app.py").write_text(program)
    ended = subprocess.run([*_COMMANDS[checker], "app.py"], cwd=directory, capture_output=True, text=True, check=False)

    found = {int(number) for number in re.findall(r"app\.py:(\d+):(?:\d+ -)? error:", ended.stdout)}
    wrong = {number for number, line in enumerate(program.split("\n"), 1) if line.endswith("# wrong")}
    assert found == wrong, ended.stdout + ended.stderr
