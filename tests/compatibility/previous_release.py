"""Runs earlier releases' own tests of public behaviour against today's code.

    python -m tests.compatibility.previous_release [--commit COMMIT] [-- PYTEST_ARGUMENTS]

The releases are those whose headings in CHANGELOG.md name a commit, down to `OLDEST`. All tests of the newest one
run, except in files that today's checkout has too, with all that they use (`unchanged_files.py`): the other targets of
CI run those. Of each older release, the tests run that later ones have changed or deleted: a test that was adapted to a
break would otherwise never fail again. With `--commit`, all tests of that release run.

A test may fail only if `differences.toml` gives the reason.
"""

from __future__ import annotations

import argparse
import ast
import gc
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from tests.compatibility import differences, public_names
from tests.compatibility.moved_names import update_imports
from tests.compatibility.unchanged_files import Comparison
from tests.needs import ROOT, why_missing

OLDEST = "a832b4db"
PUBLIC_BEHAVIOUR = (
    "tests/integration/celery/test_backend.py",
    "tests/integration/celery/test_manual.py",
    "tests/integration/celery/test_transport.py",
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
_HANG_S = 480
"""Some tests run a whole project's tests, and older releases allowed too little time for that on a busy machine."""
_RELEASES_AT_ONCE = 3
"""Much of a release's time goes to one file, Django's, which mostly waits."""
_RACES = tomllib.loads(Path(__file__).with_name("races.toml").read_text())
_DOCUMENTED_NAME = re.compile(r"(?<=`)(?:--[a-z][a-z-]+|logmq_\w+|(?:GET|PUT|POST|PATCH|DELETE) /[\w/{}-]*)")


def releases() -> list[str]:
    """The commits whose tests CI runs, the newest first."""
    commits = re.findall(r"^## [\d.]+\+g(\w+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    return commits[: commits.index(OLDEST) + 1]


def check_out_with_todays_source(commit: str, directory: Path) -> None:
    archive = subprocess.check_output(["git", "archive", commit, "--", ".", ":!src"], cwd=ROOT)
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        files.extractall(directory, filter="data")
    (directory / "src").symlink_to(ROOT / "src")
    shutil.copy(ROOT / "tests" / "quick_processes.py", directory / "tests")  # it preloads today's modules
    shutil.copy(ROOT / "tests" / "logger_snapshots.py", directory / "tests")


def adapt(commit: str, directory: Path) -> list[str]:
    """Make the checked-out tests fit today's internals, and return the tests and files to leave out."""
    for path in (directory / "tests").rglob("*.py"):
        update_imports(path)
    for name, replacements in _RACES.items():
        if (path := directory / name).exists():
            for replacement in replacements:
                path.write_text(path.read_text().replace(replacement["old"], replacement["new"]))
    return differences.allow(commit, directory)


def tests_in(directory: Path) -> Iterator[tuple[str, str]]:
    """For each test of public behaviour, the argument that makes pytest run it, and its code without the docstring."""
    for part in PUBLIC_BEHAVIOUR:
        top = directory / part
        for path in [top] if top.is_file() else sorted(top.rglob("*.py")):
            for name, is_top_level, code in _test_functions(path.read_text()):
                is_collected = path.name.startswith("test_") and is_top_level  # Django's cases are not
                yield f"{path.relative_to(directory)}::{name}" if is_collected else part, code


@cache  # releases have many files in common
def _test_functions(source: str) -> list[tuple[str, bool, str]]:
    """For each test in a module, its name, whether it is at the top level, and its code without the docstring."""
    module = ast.parse(source)
    functions = []
    for node in ast.walk(module):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
            body = node.body[1:] if ast.get_docstring(node) else node.body
            code = "\n".join(map(ast.unparse, [*node.decorator_list, *body]))
            functions.append((node.name, node in module.body, code))
    return functions


def public_test_files(directory: Path) -> list[Path]:
    """The files in which pytest finds the tests of public behaviour, relative to the checkout."""
    files = []
    for part in PUBLIC_BEHAVIOUR:
        top = directory / part
        files += [top] if top.is_file() else sorted([*top.rglob("test_*.py"), *top.rglob("*_test.py")])
    return [path.relative_to(directory) for path in files]


def removed_names(directory: Path) -> set[str]:
    """The commands, options, metrics, HTTP calls and Python names that a release has, but today's checkout lacks.

    Today's own tests make sure that its `public_names.txt` and its reference have what exists.
    """

    def names_in(root: Path) -> set[str]:
        pages = [*root.glob("docs/reference/*.md"), *root.glob("docs/integrations/*.md")]
        names = {name for page in pages for name in _DOCUMENTED_NAME.findall(page.read_text())}
        for name, parts in public_names.recorded(root).items():
            names.add(name)
            names.update(f"{name}: {part}" for part in parts)
            names.update(part for part in parts if part.startswith("--"))  # pages name flags without their commands
        return names

    return names_in(directory) - names_in(ROOT)


def prepare(commit: str, directory: Path, covered: set[str], *, everything: bool) -> list[str]:
    """The arguments for pytest that select the tests of a checked-out release; none if there are no such tests.

    These are the tests that CI does not run anyway, or else `everything`. `covered` has the code of the tests of all
    later releases, and gains that of this release.
    """
    tests = list(tests_in(directory))
    if everything:
        selected = [part for part in PUBLIC_BEHAVIOUR if (directory / part).exists()]
        process_count = 3
    elif covered:
        selected = sorted({test for test, code in tests if code not in covered})
        process_count = 1
    else:
        comparison = Comparison(directory, ROOT)
        selected = [str(path) for path in public_test_files(directory) if not comparison.is_unchanged(path)]
        process_count = 2
    covered.update(code for _, code in tests)

    excused = adapt(commit, directory)
    selected = [test for test in selected if test.partition("::")[0] not in excused]
    if not selected:
        print("None of its tests differs from those that are run anyway.", flush=True)
        return []
    exclusions = [f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in excused]
    return ["-n", str(process_count), *exclusions, *selected]


def passes(commit: str, directory: Path, arguments: list[str]) -> bool:
    """Run pytest, and print its output in one piece."""
    command = [sys.executable, "-m", "pytest", "--dist", "loadfile", "-m", "not long and not alone"]
    command += ["-p", "tests.logger_snapshots", f"--timeout={_HANG_S}", *arguments]
    with TemporaryDirectory(prefix="", ignore_cleanup_errors=True) as root:  # see `confine_nested_runs`
        variables = os.environ | {"PYTEST_DEBUG_TEMPROOT": root}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run([*command, f"--basetemp={root}/run"], cwd=directory, env=variables, check=False, **output)
    print(f"Tests of release {commit}\n{done.stdout.decode(errors='replace')}", flush=True)
    return done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)


def failing_releases(commits: list[str], pytest_arguments: list[str], *, everything: bool) -> list[str]:
    covered: set[str] = set()
    failed = []
    runs = {}
    with TemporaryDirectory(prefix="logmq-releases-") as name, ThreadPoolExecutor(_RELEASES_AT_ONCE) as pool:
        for commit in commits:
            print(f"Preparing release {commit}", flush=True)
            directory = Path(name, commit)
            check_out_with_todays_source(commit, directory)
            selection = prepare(commit, directory, covered, everything=everything)
            if removed := removed_names(directory):
                print(f"Removed since then: {', '.join(sorted(removed))}", file=sys.stderr)
                failed.append(commit)
            elif selection:
                runs[commit] = pool.submit(passes, commit, directory, [*selection, *pytest_arguments])

        try:
            return failed + [commit for commit, run in runs.items() if not run.result()]
        finally:
            pool.shutdown(cancel_futures=True)  # after Ctrl-C


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--commit")
    parser.add_argument("pytest_arguments", nargs="*")
    arguments = parser.parse_args()
    if reason := why_missing("git-history"):
        print(f"Skipped the tests of earlier releases: {reason}")
        return 0

    gc.disable()  # the syntax trees have no cycles, and searching them for some takes as long as parsing
    everything = arguments.commit is not None
    commits = [arguments.commit] if everything else releases()
    failed = failing_releases(commits, arguments.pytest_arguments, everything=everything)
    if failed:
        print(f"Today's code fails tests of: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
