"""The web console: its logic, its types, its screens in Chromium, and that its built files are what its sources build.

The tests themselves are in `console/tests`, in TypeScript. `.ci/console` installs what they need; without it they skip.
"""

import gzip
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
SOURCES = ROOT / "console"
BUILT = ROOT / "src" / "logmq" / "protocols" / "http" / "console"
PROGRAMS = SOURCES / "node_modules" / ".bin"
PROXY = "proxy.test.ts"
QUICK = (
    "screens.test.ts",
    "login.test.ts",
    "explanations.test.ts",
    "hostile.test.ts",
    "queues.test.ts",
    "registry.test.ts",
    "tasks.test.ts",
    "application.test.ts",
    "trees.test.ts",
    "stuck-work.test.ts",
)
"""The files of console/tests/browser that `make test-extra` runs."""
CONSEQUENCES = ("actions.test.ts", "statements.test.ts", "frameworks.test.ts")
"""The files that check that buttons do what their dialogs say, and that screens say what is true."""
SIZE_MAX = 67_000
"""Bytes that a browser loads for the first page, compressed. Readers on a slow line wait for each of them."""
ON_DEMAND_SIZE_MAX = 63_000
"""The same for all screens together that are loaded when they are first shown."""


def run(program: str, *arguments: str, timeout_s: float = 110) -> None:
    """Run a program of the console's packages; its output is what a failing test shows."""
    done = subprocess.run(
        [PROGRAMS / program, *arguments],
        cwd=SOURCES,
        env=os.environ | {"LOGMQ_TEST_PYTHON": sys.executable, "NO_COLOR": "1", "TZ": "Europe/Lisbon"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout_s,
        check=False,
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.needs("console-packages")
def test_types() -> None:
    """The sources pass TypeScript's strict checks."""
    run("tsc", "--noEmit")


@pytest.mark.needs("console-packages")
def test_generated_types_match_the_openapi_document(tmp_path: Path) -> None:
    """The console is checked against what the broker sends today."""
    schemas = subprocess.check_output([sys.executable, SOURCES / "openapi" / "schemas.py"], timeout=50)
    generated = tmp_path / "schemas.ts"
    subprocess.run(["node", SOURCES / "openapi" / "generate.js", generated], input=schemas, timeout=50, check=True)
    committed = SOURCES / "src" / "api" / "schemas.ts"
    assert generated.read_text() == committed.read_text(), "run `make console` and commit what it builds"


@pytest.mark.needs("console-packages")
def test_logic() -> None:
    """The unit tests, which need no browser: rates, quantiles, windows of lists, hex, JSON, times."""
    run("vitest", "run", "--project", "unit")


@pytest.mark.needs("console-packages", "chromium")
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_screens() -> None:
    """Every screen in a browser, on a real broker with data: see console/tests/browser."""
    run("vitest", "run", "--project", "browser", *QUICK, timeout_s=580)


@pytest.mark.needs("console-packages", "chromium", "etcd")
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_actions_and_statements() -> None:
    """What a dialog shows is what happens, also to the jobs of Celery and Django, and on a cluster."""
    run("vitest", "run", "--project", "browser", *CONSEQUENCES, timeout_s=580)


@pytest.mark.needs("console-packages", "chromium", "nginx")
@pytest.mark.alone
def test_behind_a_proxy() -> None:
    """The recipes of docs/running/security.md."""
    run("vitest", "run", "--project", "browser", PROXY)


@pytest.mark.needs("console-packages", "chromium")
@pytest.mark.long
@pytest.mark.timeout(600)
def test_user_actions_in_the_browser() -> None:
    """The other browser tests."""
    names = {path.name for path in (SOURCES / "tests" / "browser").glob("*.test.ts")}
    others = sorted(names - {*QUICK, *CONSEQUENCES, PROXY})
    run("vitest", "run", "--project", "browser", *others, timeout_s=580)


@pytest.mark.needs("console-packages")
def test_committed_build_matches_the_sources(tmp_path: Path) -> None:
    """Byte for byte: whoever changes the sources builds them, and nobody edits what was built."""
    run("vite", "build", "--outDir", str(tmp_path), "--emptyOutDir", "--logLevel", "warn")
    assert contents(tmp_path) == contents(BUILT), "run `make console` and commit what it builds"


def test_the_lock_file_names_no_registry() -> None:
    """The registry is a setting of npm. The lock file has only the packages' checksums."""
    packages = json.loads((SOURCES / "package-lock.json").read_text())["packages"]
    del packages["openapi"], packages["node_modules/logmq-console-openapi"]  # a directory of the console, and its link
    assert len(packages) > 10
    assert not [name for name, package in packages.items() if "resolved" in package]
    assert all("integrity" in package for name, package in packages.items() if name)


def test_the_assets_are_small() -> None:
    """Everything that a browser loads stays under the size limits."""
    page = (BUILT / "index.html").read_text()
    sizes = {name: len(gzip.compress(data)) for name, data in contents(BUILT).items()}
    on_demand_size = sum(size for name, size in sizes.items() if name.startswith("assets") and name not in page)
    assert 10_000 < sum(sizes.values()) - on_demand_size < SIZE_MAX
    assert on_demand_size < ON_DEMAND_SIZE_MAX


def contents(directory: Path) -> dict[str, bytes]:
    """The files below a directory by their names."""
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
