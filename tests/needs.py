"""What a test may need besides Python, make and a POSIX shell with its basic utilities.

A test declares these with `@pytest.mark.needs("curl", "jq")`. `selection.py` acts on the declarations.
"""

import os
import shutil
import subprocess
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from tests.faults import loop_disk, small_disk, strace
from tests.support import mariadb, pgbouncer, postgresql

ROOT = Path(__file__).parents[1]
_CACHE = Path.home() / ".cache"
KAFKA_CLIENTS = Path(os.environ.get("KAFKA_CLIENTS_DIR") or _CACHE / "logmq-test-clients")
DURABLE_STREAMS = Path(os.environ.get("DURABLE_STREAMS_DIR") or _CACHE / "logmq-durable-streams")
LIBFAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)

SERVER_FIXTURES = {"etcd", "seaweed"}
"""A test that uses one of these fixtures needs what it is named after, without a mark."""


@cache
def why_missing(name: str) -> str:
    """Why this machine lacks something, or "" if it has it. Raises KeyError for an unknown name."""
    return CHECKS[name]()


def _programs(*names: str) -> str:
    return next((f"{name} is not installed" for name in names if shutil.which(name) is None), "")


def _installed(program: str, path: Path, script: str) -> str:
    return _programs(program) or ("" if path.exists() else f"run {script}")


def _succeeds(*command: str) -> bool:
    return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0


def _root() -> str:
    return "" if os.geteuid() == 0 else "not running as root"


def _namespaces() -> str:
    if reason := _root() or _programs("ip", "nsenter", "prlimit", "setpriv", "unshare"):
        return reason
    return "" if _succeeds("unshare", "--net", "true") else "this machine does not allow them"


def _nftables() -> str:
    if reason := _namespaces() or _programs("nft", "ss", "tc"):
        return reason
    script = "nft add table ip trial && tc qdisc add dev lo root tbf rate 1mbit burst 4kb latency 1s"
    return "" if _succeeds("unshare", "--net", "sh", "-c", script) else "the kernel lacks nftables or tbf"


def _checkout() -> str:
    return _programs("git") or ("" if (ROOT / ".git").exists() else "this copy has no .git")


def _history() -> str:
    oldest_release = "15bfd6aaf2b302c924f141a42bec4e6d3a1dc328"
    return _checkout() or ("" if _succeeds("git", "cat-file", "-e", oldest_release) else "this clone is shallow")


CHROMIUM_NAMES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")


def _chromium() -> str:
    return "" if "CHROMIUM" in os.environ or any(map(shutil.which, CHROMIUM_NAMES)) else "chromium is not installed"


_PROGRAMS = (
    "bash", "cc", "curl", "etcd", "go", "helm", "java", "jq", "kcat", "mvn", "nc", "openssl", "prlimit", "promtool",
    "pyright", "redis-server", "setpriv", "systemd-analyze", "xxd",
)  # fmt: skip
_JAVA_PROGRAMS = ("flink", "java-3.9", "spring", "streams")

CHECKS: dict[str, Callable[[], str]] = {
    **{name: partial(_programs, name) for name in _PROGRAMS},
    **{
        f"{name}-jars": partial(_installed, "javac", KAFKA_CLIENTS / name, ".ci/kafka-programs")
        for name in _JAVA_PROGRAMS
    },
    "java-jars": partial(_installed, "javac", KAFKA_CLIENTS / "java", ".ci/kafka-clients"),
    "kafkajs": partial(_installed, "node", KAFKA_CLIENTS / "node", ".ci/kafka-clients"),
    "kafka-frameworks": partial(_installed, "python3", KAFKA_CLIENTS / "frameworks/.complete", ".ci/kafka-clients"),
    "console-packages": partial(_installed, "node", ROOT / "console/openapi/node_modules", ".ci/console"),
    "conformance-suite": partial(_installed, "node", DURABLE_STREAMS / "node_modules", ".ci/durable-streams"),
    "chromium": _chromium,
    "faketime": lambda: "" if LIBFAKETIME else "libfaketime is not installed",
    "mariadb": lambda: "" if mariadb.program() else "MariaDB is not installed",
    "nginx": lambda: "" if shutil.which("nginx") or Path("/usr/sbin/nginx").exists() else "nginx is not installed",
    "pgbouncer": lambda: "" if pgbouncer.program() else "PgBouncer is not installed",
    "postgresql": lambda: "" if postgresql.programs() else "PostgreSQL is not installed",
    "seaweed": partial(_programs, "weed"),
    "git-checkout": _checkout,
    "git-history": _history,
    "root": _root,
    "namespaces": _namespaces,
    "nftables": _nftables,
    "strace": strace.why_not,
    "tmpfs": small_disk.why_not,
    "ext4": partial(loop_disk.why_not, "ext4"),
    "xfs": partial(loop_disk.why_not, "xfs"),
    "exfat": lambda: _root() or _programs("losetup", "mkfs.exfat", "mount.exfat-fuse"),
}
