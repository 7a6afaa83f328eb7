"""The Makefile and .ci/run, run for real in an empty directory where every program they call is a script that logs.

What is fake: the interpreter (it makes an environment of logging scripts), and for .ci/run also `make` and apt.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LONG_PARTS = re.findall(r"^LONG_([a-z-]+) :=", (ROOT / "Makefile").read_text(), re.MULTILINE)
TOOLS = ("logmq", "ruff", "mypy", "lint-imports", "mkdocs")

# A tool writes its name and arguments to $LOG, and fails if $FAIL names it.
TOOL = """#!/bin/sh
echo "$(basename "$0") $*" >>"$LOG"
case "$*" in
    *pytest*) echo "3 passed in 0.01s" ;;
    *"pip config list") echo "$PIP_SETTINGS" ;;
    "-m uv "*) [ "$FAIL" != uv ] || exit 1 ;;
esac
[ "$(basename "$0")" != "$FAIL" ] || exit "${STATUS:-1}"
"""

INTERPRETER = """#!/bin/sh
case "$*" in
    *version_info*) [ "$OLD" != "$(basename "$0")" ] ;;
    *ensurepip*) [ -z "$WITHOUT_VENV" ] ;;
    --version) echo "Python 3.14.0" ;;
    "-m venv"*) echo "$(basename "$0") $*" >>"$LOG"; rm -rf .venv; cp -r environment .venv ;;
    *) exit 99 ;;
esac
"""


class Checkout:
    """A directory with our Makefile and nothing real behind it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.log = path / "log"
        self.programs = path / "programs"
        self.programs.mkdir(parents=True)
        shutil.copy(ROOT / "Makefile", path)
        shutil.copytree(ROOT / ".ci", path / ".ci")
        (path / "pyproject.toml").write_text("[project]\n")
        (path / "requirements-dev.txt").touch()
        for name in ("src", "tests", "bench"):
            (path / name).mkdir()
        for name in ("python3", "python3.14"):
            self.program(self.programs / name, INTERPRETER)
        for name in ("python", *TOOLS):
            self.program(path / "environment" / "bin" / name, TOOL)

    @staticmethod
    def program(path: Path, text: str) -> None:
        """Write an executable script."""
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run(self, *command: str, variables: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command with the fake programs first on the path."""
        environment = {
            "PATH": f"{self.programs}:{os.environ['PATH']}",
            "LOG": str(self.log),
            "FAIL": "",
            "OLD": "",
            "WITHOUT_VENV": "",
            **(variables or {}),
        }
        return subprocess.run(
            command, cwd=self.path, env=environment, capture_output=True, text=True, timeout=30, check=False
        )

    def make(self, *arguments: str, variables: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        """Run make."""
        return self.run("make", *arguments, variables=variables)

    def calls(self) -> list[str]:
        """What was called since the last look."""
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        self.log.unlink(missing_ok=True)
        return lines


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path / "checkout")


def test_serve_makes_the_environment_installs_and_starts_the_broker(checkout: Checkout) -> None:
    """`make serve` needs nothing beforehand, and hands its flags on."""
    done = checkout.make("serve", 'ARGS=--port 9000 --sync "100ms"')
    assert done.returncode == 0, done.stderr
    venv, install, serve = checkout.calls()
    assert venv == "python3.14 -m venv --clear .venv"
    assert install.startswith("python -m pip install") and install.endswith("--editable .[registry]")
    assert serve == "logmq serve --port 9000 --sync 100ms"


def test_a_second_run_installs_nothing(checkout: Checkout) -> None:
    """pip runs again only when pyproject.toml changed."""
    checkout.make("serve")
    checkout.calls()
    checkout.make("serve")
    assert checkout.calls() == ["logmq serve"]
    soon = time.time() + 10
    os.utime(checkout.path / "pyproject.toml", (soon, soon))
    checkout.make("serve")
    calls = checkout.calls()
    assert [call.split()[:4] for call in calls[:-1]] == [["python", "-m", "pip", "install"]]


def test_an_environment_whose_interpreter_is_gone_is_made_anew(checkout: Checkout) -> None:
    """After an upgrade of Python the old environment's link leads nowhere: everything is installed again."""
    checkout.make("serve")
    checkout.calls()
    link = checkout.path / ".venv" / "bin" / "python"
    link.unlink()
    link.symlink_to("/nonexistent/python3.10")
    assert checkout.make("serve").returncode == 0
    assert [call.split()[0] for call in checkout.calls()] == ["python3.14", "python", "logmq"]


def test_an_old_python3_is_skipped_for_a_newer_one(checkout: Checkout) -> None:
    """Where `python3` is too old, a `python3.14` beside it is used."""
    assert checkout.make("serve", "PYTHON=python3 python3.14", variables={"OLD": "python3"}).returncode == 0
    assert checkout.calls()[0] == "python3.14 -m venv --clear .venv"


def test_no_python_is_new_enough(checkout: Checkout) -> None:
    """The message says what is needed and how to name another interpreter; nothing is left behind."""
    done = checkout.make("serve", "PYTHON=python3 no-such-python", variables={"OLD": "python3"})
    assert done.returncode != 0
    assert "needs Python 3.14 or newer" in done.stderr
    assert "make PYTHON=/path/to/python3 serve" in done.stderr
    assert not (checkout.path / ".venv").exists()


def test_python_without_venv(checkout: Checkout) -> None:
    """Debian's Python has no venv module at first: the message names the package."""
    done = checkout.make("test", variables={"WITHOUT_VENV": "yes"})
    assert done.returncode != 0
    assert "sudo apt install python3-venv" in done.stderr
    assert not (checkout.path / ".venv").exists()


@pytest.mark.parametrize("variables", [{"FAIL": "uv"}, {"PIP_SETTINGS": "global.index-url='https://mirror.example'"}])
def test_pip_installs_if_uv_cannot(checkout: Checkout, variables: dict[str, str]) -> None:
    """uv is not even tried if pip has an index of its own, which uv would bypass."""
    assert checkout.make("lint-form", variables=variables).returncode == 0
    *before, install, _ = checkout.calls()
    assert install.startswith("python -m pip install")
    assert install.endswith("--constraint requirements-dev.txt --editable .[dev]")
    assert any("uv" in call.split() for call in before) == ("FAIL" in variables)


def test_a_failed_installation_of_the_tools_leaves_no_stamp(checkout: Checkout) -> None:
    assert checkout.make("lint-style", variables={"FAIL": "python"}).returncode != 0
    assert not (checkout.path / ".venv" / ".installed-dev").exists()


def test_the_tests_still_run_if_the_documentation_does_not_build(checkout: Checkout) -> None:
    done = checkout.make("test-extra", variables={"FAIL": "mkdocs"})
    assert done.returncode != 0
    assert "3 passed in 0.01s" in done.stdout


def test_each_release_samples_another_part_of_the_long_run(checkout: Checkout) -> None:
    releases = checkout.path / "tests" / "compatibility" / "releases.txt"
    releases.parent.mkdir(parents=True, exist_ok=True)
    samples = set()
    for release_count in range(1, len(LONG_PARTS) + 1):
        releases.write_text("0.1.0 15bfd6aa 2026-12-21T05:41\n" * release_count)
        assert checkout.make("test-sample").returncode == 0
        samples.add(checkout.calls()[-1])
    assert len(samples) == len(LONG_PARTS)


@pytest.mark.parametrize("tool", ["ruff", "mypy", "lint-imports"])
def test_a_failed_lint_fails_the_run_and_the_tests_still_run(checkout: Checkout, tool: str) -> None:
    """One run shows all there is to mend, and pytest's closing line is there."""
    done = checkout.make("test", variables={"FAIL": tool})
    assert done.returncode != 0
    assert "3 passed in 0.01s" in done.stdout
    assert "Failed, see above: lint\n" in done.stderr
    assert "lint-imports " in checkout.calls()


def test_failed_tests_fail_the_run(checkout: Checkout) -> None:
    """`make test` exits non-zero when pytest does."""
    checkout.make("lint")
    assert checkout.make("test", variables={"FAIL": "python"}).returncode != 0


def test_no_tests_at_all_fail_the_run(checkout: Checkout) -> None:
    """A misspelt name in PYTEST_ARGS must not pass for a success."""
    checkout.make("lint")
    assert checkout.make("test", variables={"FAIL": "python", "STATUS": "5"}).returncode != 0


def test_a_failed_installation_is_tried_again(checkout: Checkout) -> None:
    """No stamp is left when pip failed."""
    assert checkout.make("serve", variables={"FAIL": "python"}).returncode != 0
    assert checkout.make("serve").returncode == 0
    assert checkout.calls()[-1] == "logmq serve"


def test_clean_keeps_the_data(checkout: Checkout) -> None:
    """`make clean` removes what was built and nothing that was stored."""
    checkout.make("serve")
    (checkout.path / "data").mkdir()
    assert checkout.make("clean").returncode == 0
    assert not (checkout.path / ".venv").exists()
    assert (checkout.path / "data").is_dir()


APT = '#!/bin/sh\necho "apt-get $*" >>"$LOG"\ncase " $* " in *" $FAIL "*) exit 100 ;; esac\n'
PROGRAM_OF_PACKAGE = {
    "netcat-openbsd": "nc",
    "curl": "curl",
    "openssl": "openssl",
    "xxd": "xxd",
    "jq": "jq",
    "strace": "strace",
    "xfsprogs": "mkfs.xfs",
    "tmux": "tmux",
    "redis-server": "redis-server",
    "mariadb-server": "mariadb-install-db",
    "nginx": "nginx",
    "prometheus": "promtool",
    "kcat": "kcat",
    "nodejs": "node",
    "npm": "npm",
    "maven": "mvn",
    "chromium-headless-shell": "chromium-headless-shell",
    "etcd-server": "etcd",
    "iproute2": "ip",
    "faketime": "faketime",
    "nftables": "nft",
}


def ci_programs(checkout: Checkout, uid: int, missing: set[str]) -> dict[str, str]:
    """Variables under which .ci/run finds nothing but these programs."""
    path = checkout.path / "ci"
    for name in ("bash", "dirname", "basename", "env", "mktemp", "rm"):
        found = shutil.which(name)
        assert found is not None
        path.mkdir(exist_ok=True)
        (path / name).symlink_to(found)
    checkout.program(path / "id", f"#!/bin/sh\necho {uid}\n")
    checkout.program(path / "apt-get", APT)
    checkout.program(path / "make", TOOL)
    checkout.program(path / "python3.15", "#!/bin/sh\necho /opt/python3.15\n")
    checkout.program(path / "javac", "#!/bin/sh\necho javac 25.0.2\n")
    checkout.program(checkout.path / ".ci" / "bare", TOOL)
    for package, program in PROGRAM_OF_PACKAGE.items():
        if package not in missing:
            checkout.program(path / program, TOOL)
    clients = checkout.path / "clients"  # as if the Kafka clients had been installed before
    (clients / "node" / "node_modules" / "kafkajs").mkdir(parents=True)
    (clients / "java").mkdir()
    version = re.search(r"^KAFKA=(\S+)$", (ROOT / ".ci" / "kafka-clients").read_text(), re.MULTILINE)
    assert version is not None
    (clients / "java" / f"kafka-clients-{version[1]}.jar").touch()
    packages = checkout.path / "console" / "node_modules"  # and the console's packages after its lock file
    packages.mkdir(parents=True)
    (packages / ".package-lock.json").touch()
    return {"PATH": str(path), "KAFKA_CLIENTS_DIR": str(clients)}


def packages_by_call(calls: list[str]) -> list[str]:
    return [call.partition("--no-install-recommends ")[2] for call in calls if " install " in call]


STEPS = [
    "bare make VENV=venv test",
    "make --jobs=2 --keep-going --output-sync VENV=venv PYTHON=/opt/python3.15 test-processes docs",
    "make test-lz4",
    "make test-alone",
    "make test-slow",
]


def steps(calls: list[str]) -> list[str]:
    """The calls of make, without the name of the temporary directory."""
    return [re.sub(r"VENV=\S*/", "VENV=", call) for call in calls if call.startswith(("bare ", "make "))]


@pytest.mark.needs("bash")
def test_ci_runs_each_step_and_prints_its_time(checkout: Checkout) -> None:
    done = checkout.run(".ci/run", variables=ci_programs(checkout, 0, set()))
    assert done.returncode == 0, done.stderr
    assert steps(checkout.calls()) == STEPS
    assert re.search(r"\d+ s  passed  all other short tests\n +\d+ s  in all\n$", done.stdout)


@pytest.mark.needs("bash")
def test_ci_runs_only_the_target_that_it_is_given(checkout: Checkout) -> None:
    done = checkout.run(".ci/run", "test-release", variables=ci_programs(checkout, 0, set()))
    assert done.returncode == 0, done.stderr
    assert steps(checkout.calls()) == ["make test-release"]


@pytest.mark.parametrize("failing", ["bare", "make"])
@pytest.mark.needs("bash")
def test_ci_fails_at_its_end_if_a_step_fails(checkout: Checkout, failing: str) -> None:
    done = checkout.run(".ci/run", variables=ci_programs(checkout, 0, set()) | {"FAIL": failing})
    assert done.returncode == 1
    assert "FAILED" in done.stdout
    assert steps(checkout.calls()) == STEPS


@pytest.mark.needs("bash")
def test_ci_takes_java_25_from_conda_forge_if_the_machine_has_an_older_one(checkout: Checkout) -> None:
    variables = ci_programs(checkout, 0, set()) | {"HOME": str(checkout.path)}
    programs = Path(variables["PATH"])
    checkout.program(programs / "javac", "#!/bin/sh\necho javac 17.0.16\n")
    checkout.program(checkout.path / ".cache/logmq-programs/openjdk-25/bin/javac", "#!/bin/sh\necho javac 25.0.2\n")
    checkout.program(programs / "make", "#!/bin/sh\njavac -version\n")
    assert "javac 25.0.2" in checkout.run(".ci/run", "test-release", variables=variables).stdout


@pytest.mark.parametrize(("action", "code"), [("true", 0), (": >stray.log", 1), ("echo more >>pyproject.toml", 1)])
@pytest.mark.needs("bash", "git-checkout")
def test_ci_fails_if_the_tests_change_the_checkout(checkout: Checkout, action: str, code: int) -> None:
    variables = ci_programs(checkout, 0, set())
    programs = Path(variables["PATH"])
    (programs / "git").symlink_to(shutil.which("git"))
    checkout.program(programs / "make", f"#!/bin/sh\n{action}\n")
    (checkout.path / ".gitignore").write_text("/log\n")
    for command in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit --message=first"):
        assert checkout.run("git", *command.split()).returncode == 0

    done = checkout.run(".ci/run", variables=variables)
    assert done.returncode == code
    assert ("have changed the checkout" in done.stderr) == bool(code)


@pytest.mark.needs("bash")
def test_ci_installs_what_is_missing(checkout: Checkout) -> None:
    """As root, only the missing packages are installed."""
    checkout.run(".ci/run", variables=ci_programs(checkout, 0, {"strace", "tmux"}))
    calls = checkout.calls()
    assert packages_by_call(calls) == ["strace tmux"]
    assert steps(calls) == STEPS


@pytest.mark.needs("bash")
def test_ci_installs_the_other_packages_if_one_cannot_be_had(checkout: Checkout) -> None:
    done = checkout.run(".ci/run", variables=ci_programs(checkout, 0, {"strace", "tmux"}) | {"FAIL": "strace"})
    assert done.returncode == 0
    assert "Could not install strace" in done.stderr
    assert packages_by_call(checkout.calls()) == ["strace tmux", "strace", "tmux"]


@pytest.mark.needs("bash")
def test_ci_without_root_says_what_is_missing(checkout: Checkout) -> None:
    """Without root nothing is installed, the rest is run."""
    done = checkout.run(".ci/run", variables=ci_programs(checkout, 1000, {"strace"}))
    assert done.returncode == 0
    assert "strace" in done.stderr
    assert packages_by_call(calls := checkout.calls()) == []
    assert steps(calls) == STEPS


@pytest.mark.needs("bash")
def test_ci_hides_optional_programs_and_caches() -> None:
    script = 'command -v bash curl; ls -A "$HOME"; echo "$KAFKA_CLIENTS_DIR"; basename "$(command -v make)"'
    variables = {**os.environ, "KAFKA_CLIENTS_DIR": "/clients", "PYTHON": sys.executable}
    assert subprocess.check_output([ROOT / ".ci" / "bare", "sh", "-c", script], env=variables).split() == [b"make"]
