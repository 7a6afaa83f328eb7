"""Runs the type checkers that users have on a program that uses LogMQ."""

import fcntl
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.needs import ROOT

_MYPY_CACHE = ROOT / ".mypy_cache" / "programs-of-tests"

with_each_checker = pytest.mark.parametrize(
    "checker",
    [pytest.param("mypy", marks=pytest.mark.slow), pytest.param("pyright", marks=pytest.mark.needs("pyright"))],
)


def run_mypy(file: Path) -> subprocess.CompletedProcess[str]:
    """Check a program. All tests take turns with one cache, because nearly all the time goes into LogMQ's own types."""
    command = [sys.executable, "-m", "mypy", "--strict", "--config-file=", f"--cache-dir={_MYPY_CACHE}", file]
    _MYPY_CACHE.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(_MYPY_CACHE, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        return subprocess.run(command, cwd=file.parent, capture_output=True, text=True, check=False)
    finally:
        os.close(descriptor)


def run_pyright(file: Path) -> subprocess.CompletedProcess[str]:
    command = ["pyright", "--pythonpath", sys.executable, file]
    return subprocess.run(command, cwd=file.parent, capture_output=True, text=True, check=False)


def check_types(checker: str, program: str, directory: Path) -> None:
    """Assert that the checker finds errors in exactly those lines of the program that end with `# wrong`."""
    file = directory / "app.py"
    file.write_text(program)
    ended = run_mypy(file) if checker == "mypy" else run_pyright(file)

    found = {int(number) for number in re.findall(r"app\.py:(\d+):(?:\d+ -)? error:", ended.stdout)}
    wrong = {number for number, line in enumerate(program.split("\n"), 1) if line.endswith("# wrong")}
    assert found == wrong, ended.stdout + ended.stderr
