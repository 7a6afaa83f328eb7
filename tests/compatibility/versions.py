"""Runs the tests that exercise LogMQ's dependencies with the lowest or the newest versions that pyproject.toml allows.

    python -m tests.compatibility.versions lowest|newest [--python PATH] [-- PYTEST_ARGUMENTS]

`make test` has the versions of requirements-dev.txt. Here only the test tools keep those.
"""

from __future__ import annotations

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
    "lz4", "pydantic", "pydantic-extra-types", "pytest", "pytest-asyncio", "pytest-timeout", "pytest-xdist", "pyyaml",
    "sentry-sdk", "time-machine",
)  # fmt: skip
UNLOCKED_TOOLS = (
    "aiosqlite>=0.20",
    "django>=5.2",
    "httpx>=0.28",
    "numpy>=2",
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
    "tests/integration/http",
    "tests/integration/outbox/test_databases.py",
    "tests/integration/outbox/test_sqlalchemy.py",
    "tests/integration/python/test_tracing.py",
    "tests/integration/test_schedules.py",
    "tests/integration/test_tls.py",
    "tests/unit/api",
    "tests/unit/cli",
    "tests/unit/config/test_postgresql_address.py",
    "tests/unit/protocols/http",
    "tests/unit/protocols/kafka/test_sasl.py",
    "tests/unit/records",
    "tests/unit/security",
    "tests/unit/storage/cluster",
)


def requirements(extras) -> list[str]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return project["dependencies"] + [one for extra in extras for one in project["optional-dependencies"][extra]]


def uv(*arguments) -> None:
    subprocess.run([sys.executable, "-m", "uv", "--quiet", *arguments], cwd=ROOT, check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("versions", choices=RESOLUTIONS)
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("pytest_arguments", nargs="*")
    arguments = parser.parse_intermixed_args()
    tools = [*(f"{name}=={version(name)}" for name in TOOLS), *UNLOCKED_TOOLS]

    status = 0
    with TemporaryDirectory(prefix="logmq-versions-") as directory:
        python = Path(directory, "bin", "python")
        uv("venv", "--python", arguments.python, directory)
        # Schemas go first, because the extra `cluster` needs a newer protobuf than they do.
        for extras, tests in ((SCHEMA_EXTRAS, SCHEMA_TESTS), (ALL_EXTRAS, OTHER_TESTS)):
            install = ["pip", "install", "--python", python, f"--resolution={RESOLUTIONS[arguments.versions]}"]
            uv(*install, "--editable", ".", *requirements(extras), *tools)
            command = [python, "-m", "pytest", "-n", "auto", "--dist", "loadfile", "--part=quick", "--part=costly"]
            command += ["-p", "tests.logger_snapshots"]
            command += ["-W", "ignore::DeprecationWarning"]  # libraries of different ages warn about each other
            status |= subprocess.call([*command, *tests, *arguments.pytest_arguments], cwd=ROOT)
    return status


if __name__ == "__main__":
    sys.exit(main())
