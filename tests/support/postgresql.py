"""A PostgreSQL server of the tests' own, which listens on a Unix socket in a temporary directory."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.waiting import until


def programs() -> Path | None:
    """The directory of the server's programs, which Debian does not put on the path."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return None if initdb is None else Path(initdb).resolve().parent


@contextmanager
def postgresql_server(port: int | None = None, *, is_durable: bool = True) -> Iterator[str]:
    """Run a server, and yield the directory of its socket. Its user `postgres` needs no password.

    With a `port`, it also listens there on the loopback interface. Without `is_durable` it never syncs, which makes
    new databases cheap, but a cluster would warn about it.
    """
    user = "nobody" if os.geteuid() == 0 else None  # it refuses to run as root
    with TemporaryDirectory(prefix="logmq-postgresql-") as directory:  # others cannot enter pytest's directories
        if user is not None:
            shutil.chown(directory, user)
        options = {"user": user, "cwd": directory, "stdout": subprocess.DEVNULL}
        initdb = [programs() / "initdb", "--no-sync", "--auth=trust", "--no-locale", "-E", "UTF8", "-U", "postgres"]
        subprocess.run([*initdb, "data"], check=True, **options)

        command = [programs() / "postgres", "-D", "data", "-k", directory, "-c", "listen_addresses="]
        command += ["-c", "autovacuum=off"]  # it would visit the database of each earlier test once a minute
        if not is_durable:
            command += ["-c", "fsync=off", "-c", "full_page_writes=off"]
        is_ready = [programs() / "pg_isready", "--quiet", "--host", directory, "--username", "postgres"]
        if port is not None:
            command += ["-c", "listen_addresses=127.0.0.1", "-p", str(port)]
            Path(directory, ".s.PGSQL.5432").symlink_to(f".s.PGSQL.{port}")
        with subprocess.Popen(command, **options) as server:
            try:
                until(lambda: server.poll() is not None or subprocess.call(is_ready) == 0)
                assert server.poll() is None, "PostgreSQL has exited"
                yield directory
            finally:
                server.send_signal(signal.SIGQUIT)
