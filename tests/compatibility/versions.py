"""Runs the tests that exercise LogMQ's dependencies with the lowest or the newest versions that pyproject.toml allows.

    python -m tests.compatibility.versions lowest|newest|pydantic [--python PATH] [-- PYTEST_ARGUMENTS]

`make test` has the versions of requirements-dev.txt. Here only the test tools keep those. Applications choose their own
pydantic, so `pydantic` runs the tests of tasks' values with 2.12 and with the locked version.
"""

import argparse
import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.needs import ROOT

RESOLUTIONS = {"lowest": "lowest-direct", "newest": "highest"}

TOOLS = (
    "aiokafka", "confluent-kafka", "cryptography", "fastavro", "freezegun", "gevent", "hypothesis", "kafka-python",
    "pydantic", "pydantic-extra-types", "pytest", "pytest-asyncio", "pytest-django", "pytest-timeout",
    "pytest-xdist", "pyyaml", "sentry-sdk", "time-machine",
)  # fmt: skip
UNLOCKED_TOOLS = (
    "aiosqlite>=0.20",
    "django>=5.2.8",
    "httpx2>=2.19",
    "lz4>=4.4.5; python_version < '3.15'",
    "numpy>=2.3.2",
    "opentelemetry-sdk>=1.29",
    "redis>=5",
    *(f"opentelemetry-instrumentation-{client}>=0.50b0" for client in ("aiokafka", "confluent-kafka", "kafka-python")),
)
"""Their versions depend on the interpreter or on LogMQ's dependencies."""

SCHEMA_EXTRAS = ("payloads", "registry")
SCHEMA_TESTS = ("tests/unit/payloads", "tests/unit/schemas")
ALL_EXTRAS = (*SCHEMA_EXTRAS, "backup", "celery", "cluster", "opentelemetry", "postgresql", "sqlalchemy")
OTHER_TESTS = (
    "tests/contract/test_connections_contract.py",
    "tests/integration/backup",
    "tests/integration/celery",
    "tests/integration/django/test_client.py",
    "tests/integration/http",
    "tests/integration/outbox/test_databases.py",
    "tests/integration/outbox/test_sqlalchemy.py",
    "tests/integration/python/clients/test_tracing.py",
    "tests/integration/jobs/test_schedules.py",
    "tests/integration/connections/test_tls.py",
    "tests/unit/api",
    "tests/unit/cli",
    "tests/unit/config/test_postgresql_address.py",
    "tests/unit/protocols/http",
    "tests/unit/protocols/kafka/test_sasl.py",
    "tests/unit/records",
    "tests/unit/security",
    "tests/unit/storage/cluster",
)

UNMARKED = "not (alone or long or needs or release or slow)"

OLD_PYDANTIC = "2.12.*"
"""The first version for Python 3.14, and the last that ignores a corrected schema within a nested model."""
PYDANTIC_TOOLS = (
    "attrs", "django", "httpx2", "hypothesis", "numpy", "pytest", "pytest-asyncio", "pytest-timeout", "pytest-xdist",
)  # fmt: skip
PYDANTIC_TESTS = (
    "test_conversion_growth", "test_conversion_plans", "test_outdated_nones", "test_pydantic_versions",
    "test_task_defaults", "test_task_equal_values", "test_task_keys", "test_task_keywords", "test_task_library_types",
    "test_task_revealed_secrets", "test_task_shared_iterables", "test_task_values",
)  # fmt: skip


def requirements(extras) -> list[str]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return project["dependencies"] + [one for extra in extras for one in project["optional-dependencies"][extra]]


def uv(*arguments) -> None:
    subprocess.run([sys.executable, "-m", "uv", "--quiet", *arguments], cwd=ROOT, check=True)


def run_with_each_pydantic(interpreter, pytest_arguments) -> int:
    tools = [f"{name}=={version(name)}" for name in PYDANTIC_TOOLS]
    tests = [f"tests/unit/api/{name}.py" for name in PYDANTIC_TESTS]

    status = 0
    for pydantic in (OLD_PYDANTIC, version("pydantic")):
        print(f"With pydantic {pydantic}:", flush=True)
        with TemporaryDirectory(prefix="logmq-versions-") as directory:
            python = Path(directory, "bin", "python")
            uv("venv", "--python", interpreter, directory)
            packages = [f"pydantic=={pydantic}", "pydantic-extra-types", *tools]
            uv("pip", "install", "--python", python, "--editable", ".", *packages)
            status |= subprocess.call([python, "-m", "pytest", *tests, *pytest_arguments], cwd=ROOT)
    return status


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("versions", choices=[*RESOLUTIONS, "pydantic"])
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("pytest_arguments", nargs="*")
    arguments = parser.parse_intermixed_args()
    if arguments.versions == "pydantic":
        return run_with_each_pydantic(arguments.python, arguments.pytest_arguments)

    tools = [*(f"{name}=={version(name)}" for name in TOOLS), *UNLOCKED_TOOLS]

    status = 0
    with TemporaryDirectory(prefix="logmq-versions-") as directory:
        python = Path(directory, "bin", "python")
        uv("venv", "--python", arguments.python, directory)
        # Schemas go first, because the extra `cluster` needs a newer protobuf than they do.
        for extras, tests in ((SCHEMA_EXTRAS, SCHEMA_TESTS), (ALL_EXTRAS, OTHER_TESTS)):
            install = ["pip", "install", "--python", python, f"--resolution={RESOLUTIONS[arguments.versions]}"]
            uv(*install, "--editable", ".", *requirements(extras), *tools)
            command = [python, "-m", "pytest", "-n", "auto", "--dist", "loadfile", "-m", UNMARKED]
            command += ["-p", "tests.logger_snapshots"]
            command += ["-W", "ignore::DeprecationWarning"]  # libraries of different ages warn about each other
            status |= subprocess.call([*command, *tests, *arguments.pytest_arguments], cwd=ROOT)
    return status


if __name__ == "__main__":
    sys.exit(main())
