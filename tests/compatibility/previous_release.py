"""Runs those of the last release's tests of public behaviour that have since been changed or deleted, on today's code.

    python -m tests.compatibility.previous_release [--list] [-- PYTEST_ARGUMENTS]

A test that was adapted to a break would otherwise never fail again. One may fail only if `differences.toml` says why.
"""

from __future__ import annotations

import argparse
import ast
import re
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest
from tests.needs import ROOT, why_missing

PUBLIC_BEHAVIOUR = (
    "tests/compatibility/kept",
    "tests/integration/celery",
    "tests/integration/django",
    "tests/integration/embedded",
    "tests/integration/http",
    "tests/integration/outbox",
    "tests/integration/python",
    "tests/unit/api",
    "tests/unit/cli",
    "tests/unit/client",
    "tests/unit/protocols/http",
)
INVENTORIES = (
    "test_features.py::test_the_reference_lists_the_features",
    "test_pickled_fields.py::test_the_table_has_every_field_of_every_public_value",
    "test_exits.py::test_the_page_lists_every_code",
    "test_rights.py::test_the_table_is_complete",
)
"""These check that a release's own tables list all that exists, so any addition fails them. Their files may move."""

DIFFERENCES = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())
_EXAMPLE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
_WAY_TO_ROOT = re.compile(r"Path\(__file__\)\.parents\[\d\]")
"""Its number changes when a file moves."""


class Release(NamedTuple):
    number: str
    commit: str
    time: str


def listed_releases() -> list[Release]:
    """The rows of `releases.txt`, the newest first."""
    lines = Path(__file__).with_name("releases.txt").read_text().splitlines()
    return [Release(*line.split()) for line in lines if not line.startswith("#")]


def releases() -> list[str]:
    """The commits of the earlier releases, the newest first."""
    return [release.commit for release in listed_releases()]


def check_out(commit: str, directory: Path, *pathspecs: str) -> None:
    archive = subprocess.check_output(["git", "archive", commit, "--", *pathspecs], cwd=ROOT)
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        files.extractall(directory, filter="data")


def changed_tests(release: Path, today: Path) -> Iterator[str]:
    """The release's tests, as FILE::NAME, whose code differs today or names a page or Django module that does.

    A file may move within its folder of `PUBLIC_BEHAVIOUR`, as long as it keeps its name.
    """

    def versions(path: Path) -> tuple[str, str]:
        current = today / path.relative_to(release)
        return path.read_text(), current.read_text() if current.exists() else ""

    changed_names = []
    for page in release.glob("docs/**/*.md"):
        old, new = versions(page)
        if any(example not in new for example in _EXAMPLE.findall(old)):
            changed_names.append(page.name)
    for module in release.glob("tests/integration/django/*/*.py"):
        old, new = versions(module)
        if old != new:
            changed_names.append(f"'{module.stem}")  # as the start of the arguments for Django's test runner

    for folder in PUBLIC_BEHAVIOUR:
        for path in sorted((release / folder).rglob("test_*.py")):
            current = _successor(today / path.relative_to(release), today / folder)
            current_code = set(_code_of_tests(current.read_text()).values()) if current else set()
            for name, code in _code_of_tests(path.read_text()).items():
                if code not in current_code or any(one in code for one in changed_names):
                    yield f"{path.relative_to(release)}::{name}"


def _successor(path: Path, folder: Path) -> Path | None:
    """The file at this path, or else the only file of that name within the folder."""
    if path.exists():
        return path
    namesakes = list(folder.rglob(path.name))
    return namesakes[0] if len(namesakes) == 1 else None


def _code_of_tests(source: str) -> dict[str, str]:
    """Each test's code without its name and docstring, followed by the definitions of its module that it uses."""
    definitions = {}
    for node in ast.parse(_WAY_TO_ROOT.sub("ROOT", source)).body:
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) if name.startswith("test_"):
                body = node.body[1:] if ast.get_docstring(node) else node.body
                definitions[name] = "\n".join(map(ast.unparse, [*node.decorator_list, node.args, *body]))
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                definitions[name] = ast.unparse(node)
            case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
                definitions[name] = ast.unparse(node)

    def with_what_it_uses(test: str) -> str:
        used = [test]
        for name in used:
            words = set(re.findall(r"\w+", definitions[name]))
            used += sorted(words.intersection(definitions).difference(used))
        return "\n".join(definitions[name] for name in used)

    return {name: with_what_it_uses(name) for name in definitions if name.startswith("test_")}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--list", action="store_true", help="only print their names")
    parser.add_argument("pytest_arguments", nargs="*")
    arguments = parser.parse_args()
    if reason := why_missing("git-history"):
        print(f"Skipped the tests of the last release: {reason}")
        return 0

    commit = releases()[0]
    excused = {test for difference in DIFFERENCES.get(commit, []) for test in difference.get("tests", ())}

    with TemporaryDirectory(prefix="logmq-release-") as name:
        release = Path(name)
        check_out(commit, release, ".", ":!src")
        (release / "src").symlink_to(ROOT / "src")
        changed = changed_tests(release, ROOT)
        tests = [test for test in changed if test not in excused and Path(test).name not in INVENTORIES]
        print(f"{len(tests)} tests of release {commit} have changed", flush=True)
        if arguments.list or not tests:
            print(*tests, sep="\n")
            return 0

        options = ["-p", "tests.logger_snapshots", "-n", "auto", "--dist", "loadfile", "-m", "not long"]
        return run_pytest([*options, *tests, *arguments.pytest_arguments], release)


def run_pytest(arguments: list[str], directory: Path) -> int:
    """Returns the exit code, which is 0 if all tests are deselected."""
    command = [sys.executable, "-m", "pytest", *arguments]
    status = subprocess.call(command, cwd=directory)
    if status == pytest.ExitCode.NO_TESTS_COLLECTED:  # xdist also says so if its processes die while collecting
        status = subprocess.call([*command, "-n", "0"], cwd=directory)
    return 0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else status


if __name__ == "__main__":
    sys.exit(main())
