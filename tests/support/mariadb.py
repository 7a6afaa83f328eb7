"""A MariaDB server of the tests' own, which listens only on a Unix socket in a temporary directory."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.waiting import until


def program() -> str | None:
    """The server, which Debian puts only on root's path."""
    return shutil.which("mariadb-install-db") and (shutil.which("mariadbd") or shutil.which("/usr/sbin/mariadbd"))


@contextmanager
def mariadb_server() -> Iterator[str]:
    """Run a server, and yield the path of its socket. Its user `root` needs no password."""
    with TemporaryDirectory(prefix="logmq-mariadb-") as directory:
        options = ["--no-defaults", f"--datadir={directory}/data", f"--tmpdir={directory}", "--innodb-log-file-size=8M"]
        if os.geteuid() == 0:
            options.append("--user=root")
        install = ["mariadb-install-db", *options, "--auth-root-authentication-method=normal", "--skip-test-db"]
        subprocess.run(install, check=True, capture_output=True)

        socket, log = Path(directory, "socket"), Path(directory, "server.log")
        command = [program(), *options, f"--socket={socket}", "--skip-networking", f"--log-error={log}"]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
            try:
                until(lambda: server.poll() is not None or (log.exists() and "ready for conn" in log.read_text()))
                assert server.poll() is None, log.read_text()
                yield str(socket)
            finally:
                server.kill()
