"""A PgBouncer in transaction mode, which listens only on a Unix socket in a temporary directory.

It resets the server's session after each transaction. So whatever relies on a session fails every time, and not only
when it happens to get another connection to the server.
"""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.waiting import until

_SETTINGS = """
[databases]
* = host={server_directory} user=postgres

[pgbouncer]
unix_socket_dir = {directory}
listen_port = 5432
auth_type = any
admin_users = postgres
pool_mode = transaction
default_pool_size = {pool_size}
server_reset_query_always = 1
"""


def program() -> str | None:
    """Debian puts it only on root's path."""
    return shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")


@contextmanager
def pgbouncer_before(server_directory: str, pool_size: int = 20) -> Iterator[str]:
    """Run it for the server whose socket is in this directory, and yield the directory of its own socket."""
    user = "nobody" if os.geteuid() == 0 else None  # it refuses to run as root
    with TemporaryDirectory(prefix="logmq-pgbouncer-") as directory:
        settings = Path(directory, "pgbouncer.ini")
        settings.write_text(
            _SETTINGS.format(server_directory=server_directory, directory=directory, pool_size=pool_size)
        )
        if user is not None:
            shutil.chown(directory, user)
            shutil.chown(settings, user)

        with subprocess.Popen([program(), "--quiet", settings], user=user, cwd=directory) as process:
            try:
                until(lambda: process.poll() is not None or _is_listening(directory))
                assert process.poll() is None, "PgBouncer has exited"
                yield directory
            finally:
                process.kill()


def _is_listening(directory: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(f"{directory}/.s.PGSQL.5432") == 0
