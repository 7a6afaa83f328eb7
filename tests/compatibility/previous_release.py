"""Runs an earlier release's own tests of the Python API, the command line and HTTP against today's code.

    python -m tests.compatibility.previous_release [--commit COMMIT] [-- PYTEST_ARGUMENTS]

The default is the commit that the top section of CHANGELOG.md is named after. A test may fail only if
`differences.toml` gives the reason.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.compatibility.moved_names import update_imports
from tests.needs import ROOT, why_missing

PUBLIC_BEHAVIOUR = (
    "tests/integration/embedded",
    "tests/integration/http",
    "tests/integration/python",
    "tests/unit/api",
    "tests/unit/cli",
    "tests/unit/client",
    "tests/unit/protocols/http",
)


def previous_commit() -> str:
    return re.search(r"^## Since (\w+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1]


def check_out_with_todays_source(commit: str, directory: Path) -> None:
    archive = subprocess.check_output(["git", "archive", commit, "--", ".", ":!src"], cwd=ROOT)
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        files.extractall(directory, filter="data")
    (directory / "src").symlink_to(ROOT / "src")
    for path in (directory / "tests").rglob("*.py"):
        update_imports(path)
    shutil.copy(ROOT / "tests" / "quick_processes.py", directory / "tests")  # it preloads today's modules


def allow_known_differences(commit: str, directory: Path) -> list[str]:
    """Adapt the checked-out tests, and return the tests and files to leave out."""
    releases = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())
    tests = []
    for difference in releases.get(commit[:8], []):
        print(f"Known difference: {difference['reason']}", flush=True)
        tests += difference.get("tests", [])
        for name in difference.get("files", []):
            path = directory / name
            path.write_text(path.read_text().replace(*difference["replace"]))
    return tests


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--commit", default=previous_commit())
    parser.add_argument("pytest_arguments", nargs="*")
    arguments = parser.parse_args()
    if reason := why_missing("git-history"):
        print(f"Skipped the tests of release {arguments.commit}: {reason}")
        return 0

    with TemporaryDirectory(prefix="logmq-release-") as directory:
        check_out_with_todays_source(arguments.commit, Path(directory))
        command = [sys.executable, "-m", "pytest", "-n", "3", "--dist", "loadfile", "-m", "not long and not alone"]
        for test in allow_known_differences(arguments.commit, Path(directory)):
            command.append(f"--deselect={test}" if "::" in test else f"--ignore={test}")
        command += [path for path in PUBLIC_BEHAVIOUR if Path(directory, path).exists()]
        return subprocess.call([*command, *arguments.pytest_arguments], cwd=directory)


if __name__ == "__main__":
    sys.exit(main())
