"""LogMQ without what Linux alone has: nobody here can run it on a Mac."""

import ast
import importlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCES = ROOT / "src" / "logmq"
ENVIRONMENT = {**os.environ, "PYTHONPATH": f"{Path(__file__).parent / 'macos'}:{ROOT / 'src'}"}
MODULES = ("fcntl", "os", "select", "signal", "socket", "time")
CHILDREN = "tests/integration/python/workers/test_work_children.py"
CALLERS = {
    "api/worker/slots/process/orphans.py": f"{CHILDREN}::test_a_daemon_that_a_successful_job_has_started_goes_on",
    "api/worker/slots/process/template.py": f"{CHILDREN}::test_a_child_that_fails_to_start_is_tried_again",
    "load/poller.py": "tests/unit/load/test_load_run.py",
    "protocols/kafka/kept_locks.py": (
        "tests/integration/python/workers/test_kept_locks.py::test_a_job_may_hold_the_gil_but_dies_with_its_process"
    ),
    "runtime/clock.py": "tests/unit/test_clock.py",
    "runtime/tcp.py": "tests/unit/test_tcp.py",
    "storage/system.py": "tests/unit/storage/local",
}
"""The sources that ask for something that is missing there, and their tests."""


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_what_differs_works(tmp_path: Path) -> None:
    """The sources that meet a difference, and a broker inside a program."""
    run(tmp_path, "-p", "tests.platforms.real_files", "tests/integration/embedded/test_fixtures.py", *CALLERS.values())


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_first_five_minutes_work(tmp_path: Path) -> None:
    """The README's first commands."""
    run(tmp_path, "tests/integration/manual/test_first_five_minutes.py")


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_every_unit_works(tmp_path: Path) -> None:
    """Also those that should notice nothing. Every read from a file takes a thread there, so answers come later."""
    run(tmp_path, "-n", "4", "tests/unit")


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_every_contract_holds(tmp_path: Path) -> None:
    """And everything about a broker inside a program."""
    run(tmp_path, "-p", "tests.platforms.real_files", "tests/contract", "tests/integration/embedded")


def run(cache: Path, *args: str) -> None:
    """Run tests in processes that lack what macOS does."""
    command = [sys.executable, "-m", "pytest", "-m", "not long and not alone", "-o", f"cache_dir={cache}"]
    done = subprocess.run(
        [*command, *args],
        cwd=ROOT,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-20_000:]


def test_no_other_source_asks_for_what_is_missing() -> None:
    """So the first test above has all that meets a difference."""
    program = f"import json; print(json.dumps({{name: dir(__import__(name)) for name in {MODULES}}}))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, env=ENVIRONMENT, check=True)
    there = json.loads(done.stdout)
    missing = {name: {*dir(importlib.import_module(name))} - {*there[name]} for name in MODULES}
    assert {"fdatasync", "posix_fadvise"} < missing["os"] and "epoll" in missing["select"]
    assert "F_FULLFSYNC" in there["fcntl"]
    absent = {name for names in missing.values() for name in names}
    found = {
        str(path.relative_to(SOURCES))
        for path in SOURCES.rglob("*.py")
        if not absent.isdisjoint(re.findall(r"\w+", text := path.read_text()))  # parsing all of them takes seconds
        for module, name in asked(ast.parse(text))
        if name in missing.get(module, ())
    }
    assert found == set(CALLERS)


def asked(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """The names that a source takes from modules, also by `getattr` and `hasattr`."""
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(value=ast.Name(id=module), attr=name):
                yield module, name
            case ast.Call(args=[ast.Name(id=module), ast.Constant(value=str(name)), *_]):
                yield module, name
            case ast.ImportFrom(module=str(module), names=names):
                yield from ((module, alias.name) for alias in names)
