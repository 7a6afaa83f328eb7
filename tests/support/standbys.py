"""PostgreSQL servers that restart and fail over. They listen only on Unix sockets in a temporary directory."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.postgresql import programs
from tests.support.postgresql_fixtures import create_database, run_sql
from tests.support.waiting import until

_USER = "nobody" if os.geteuid() == 0 else None  # it refuses to run as root


class Servers:
    """Each is known by the directory of its data and socket. `address` leads to the primary, as a DNS name would."""

    def __init__(self, root: Path) -> None:
        self.address = str(root / "primary")
        self.primary = str(root / "0")
        self._root = root
        self._options = {"user": _USER, "cwd": root, "stdout": subprocess.DEVNULL}
        self._processes: dict[str, subprocess.Popen] = {}

    def begin(self) -> None:
        self._run("initdb", "--no-sync", "--auth=trust", "--no-locale", "-E", "UTF8", "-U", "postgres", self.primary)
        self._start(self.primary)
        Path(self.address).symlink_to(self.primary)
        create_database(self.primary)

    def _run(self, program: str, *arguments: str) -> None:
        subprocess.run([programs() / program, *arguments], check=True, **self._options)

    def _start(self, server: str) -> None:
        settings = [
            "--listen_addresses=",
            "--fsync=off",
            "--synchronous_commit=off",
            "--wal_retrieve_retry_interval=200",
        ]
        command = [programs() / "postgres", "-D", server, "-k", server, *settings]
        process = self._processes[server] = subprocess.Popen(command, **self._options)
        is_ready = [programs() / "pg_isready", "--quiet", "--host", server, "--username", "postgres"]
        until(lambda: process.poll() is not None or subprocess.call(is_ready) == 0, pause_s=0.1)
        assert process.poll() is None, "PostgreSQL has exited"

    def _stop(self, server: str, how: int = signal.SIGQUIT) -> None:
        self._processes[server].send_signal(how)
        self._processes[server].wait()

    def _set(self, server: str, name: str, value: str) -> None:
        run_sql(server, f"alter system set {name} = '{value}'")
        run_sql(server, "select pg_reload_conf()")

    def restart(self) -> None:
        self._stop(self.primary, signal.SIGINT)
        self._start(self.primary)

    @contextmanager
    def stopped(self, server: str) -> Iterator[None]:
        self._stop(server)
        yield
        self._start(server)

    def crash(self) -> None:
        self._stop(self.primary)

    def new_name(self, name: str) -> str:
        """Another address of the primary."""
        (self._root / name).symlink_to(self.primary)
        return str(self._root / name)

    def copy(self, *flags: str) -> str:
        """Start a server from a base backup of the primary."""
        server = str(self._root / str(len(self._processes)))
        source = ["-h", self.primary, "-U", "postgres"]
        self._run("pg_basebackup", *source, "--checkpoint=fast", "--no-sync", "-D", server, *flags)
        for lock in Path(server).glob(".s.PGSQL.*"):
            lock.unlink()
        self._start(server)
        return server

    def restored_backup(self) -> str:
        """A server that has recovered from a base backup, as to a point in time. It is on a new timeline."""
        server = self.copy()
        self._set(server, "restore_command", "false")
        with self.stopped(server):
            signal_file = Path(server, "recovery.signal")
            signal_file.touch()
            shutil.chown(signal_file, Path(server).stat().st_uid)
        until(lambda: run_sql(server, "select pg_is_in_recovery()") == [(False,)])
        return server

    def synchronous_standby(self) -> str:
        standby = self.copy("--write-recovery-conf")
        self._set(self.primary, "synchronous_standby_names", "*")
        until(lambda: run_sql(self.primary, "select 1 from pg_stat_replication where sync_state = 'sync'"))
        return standby

    def lagging_standby(self) -> str:
        """A standby that receives nothing from now on."""
        standby = self.copy("--write-recovery-conf")
        self._set(standby, "primary_conninfo", "")
        is_cut_off = "select current_setting('primary_conninfo') = '' and not exists (table pg_stat_wal_receiver)"
        until(lambda: run_sql(standby, is_cut_off) == [(True,)])
        return standby

    def fail_over(self, standby: str) -> None:
        """The primary crashes. Its address leads to the standby a moment before that is promoted."""
        self._stop(self.primary)
        self.primary = standby
        Path(self.address).unlink()
        Path(self.address).symlink_to(standby)
        assert run_sql(standby, "select pg_promote()") == [(True,)]

    def close(self) -> None:
        for server in self._processes:
            self._stop(server)


@contextmanager
def postgresql_servers() -> Iterator[Servers]:
    """At first there is only the primary, with the database `app`. Its commits are asynchronous by default."""
    with TemporaryDirectory(prefix="logmq-standbys-") as directory:
        if _USER is not None:
            shutil.chown(directory, _USER)
        servers = Servers(Path(directory))
        try:
            servers.begin()
            yield servers
        finally:
            servers.close()
