"""`logmq cluster`: try a cluster on this machine, and inspect, maintain, back up or recover one."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource
from msgspec import UNSET
from msgspec.structs import asdict

from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import ServerAddress
from logmq.cli.options.parameters import PATH, OutputFormat, argument, format_option
from logmq.cli.options.storage import (
    check_objects,
    cluster_option,
    new_cluster_option,
    new_objects_option,
    objects_option,
)
from logmq.cli.output.terminal import print_table
from logmq.client.address import Address
from logmq.config.kinds import is_postgresql
from logmq.errors import StartupError
from logmq.limits import MIB
from logmq.remote.calls import call
from logmq.wire.http.broker import CONFIRM_RECOVERY, SHOW_CLUSTER_STATUS

if TYPE_CHECKING:
    from logmq.wire.cluster_status import ClusterStatus, LaneOverview, Overview, RequestRates

_BROKER_COUNT = 3
_WAIT_S = 30.0
_RESTART_S = 1.0
_STOP_S = 15.0
_READY = re.compile(rb"ready on (\S+)")

_DIRECTORY = "cluster"


@click.group(cls=CommandGroup)
def cluster() -> None:
    """Run a local test cluster, or inspect and maintain one."""


@cluster.command()
@argument(
    "directory", type=PATH, default=_DIRECTORY, help=f"Directory for the cluster's data.  [default: {_DIRECTORY}]"
)
@click.option("--port", default=8080, help="Port of the first broker; the others use the next two.")
def dev(directory: Path, port: int) -> None:
    """Run a local test cluster of three brokers until Ctrl-C.

    It starts its own etcd, which must be installed, and uses a directory as its object store.
    """
    from logmq.storage.cluster.services.connecting import require_etcd  # noqa: PLC0415 - an extra

    require_etcd()
    program = shutil.which("etcd")
    if program is None:
        raise StartupError("etcd is not installed: apt install etcd-server, brew install etcd, or see https://etcd.io")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # what was started must not outlive this, however it ends
    directory = directory.absolute()
    directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        client, peer = _free_ports(2)
        _start_etcd(stack, program, directory, client, peer)
        flags = [f"--cluster=etcd://127.0.0.1:{client}/dev", f"--objects=file://{directory / 'objects'}"]
        click.echo(f"{' '.join(flags)}", err=True)
        brokers = [_Broker(directory, number, port + number, flags, stack) for number in range(_BROKER_COUNT)]
        try:
            while True:
                for broker in brokers:
                    broker.supervise()
                time.sleep(0.2)
        except KeyboardInterrupt:
            click.echo(err=True)
        finally:
            for broker in brokers:
                broker.stop()


class _Broker:
    """A broker that is restarted whenever it exits, once it has been ready."""

    def __init__(self, directory: Path, number: int, port: int, flags: list[str], stack: ExitStack) -> None:
        self._log = directory / f"broker-{number}.log"
        self._port = port
        self._command = [sys.executable, "-m", "logmq", "serve", f"--port={port}", *flags]
        self._ready = False
        self._can_start = False
        self._begin = 0
        self._process = self._start()
        stack.callback(self._end)

    def _start(self) -> subprocess.Popen[bytes]:
        self._begin = self._log.stat().st_size if self._log.exists() else 0
        with self._log.open("ab") as log:
            # A separate session: Ctrl-C is for this command, which stops the brokers one after another.
            return subprocess.Popen(
                self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )  # fmt: skip

    def supervise(self) -> None:
        """Report when it is ready; restart it if it has exited. Raises: StartupError: it was never ready."""
        if self._process.poll() is not None:
            if not self._can_start:
                raise StartupError(f"broker {self._port} did not start: {self._last_line()}")
            click.echo(f"broker {self._port} exited with code {self._process.returncode}, see {self._log}", err=True)
            self._ready = False
            time.sleep(_RESTART_S)
            self._process = self._start()
        elif not self._ready and (found := _READY.search(self._log.read_bytes()[self._begin :])):
            self._ready = self._can_start = True
            click.echo(f"{found[1].decode()} is ready; kill -9 {self._process.pid} to see a failover", err=True)

    def _last_line(self) -> str:
        """The last line that it printed, which says why it ended."""
        lines = self._log.read_text(errors="replace")[-2000:].splitlines()
        return lines[-1].removeprefix("logmq: ") if lines else f"see {self._log}"

    def stop(self) -> None:
        """Stop it gracefully."""
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
            try:
                self._process.wait(_STOP_S)
            except subprocess.TimeoutExpired:
                self._end()

    def _end(self) -> None:
        if self._process.poll() is None:
            self._process.kill()
            self._process.wait()


def _start_etcd(stack: ExitStack, program: str, directory: Path, client: int, peer: int) -> None:
    address, peers = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    command = [
        program, "--data-dir", str(directory / "etcd"), "--listen-client-urls", address,
        "--advertise-client-urls", address, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
        "--initial-cluster", f"default={peers}", "--force-new-cluster",
        "--auto-compaction-mode", "revision", "--auto-compaction-retention", "1000",
    ]  # fmt: skip
    if not (directory / "etcd").exists():
        command.remove("--force-new-cluster")
    with (directory / "etcd.log").open("ab") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )  # fmt: skip
    stack.callback(process.wait)
    stack.callback(process.terminate)
    deadline = time.monotonic() + _WAIT_S
    while True:
        with socket.socket() as trial:
            if trial.connect_ex(("127.0.0.1", client)) == 0:
                return
        if process.poll() is not None or time.monotonic() > deadline:
            raise StartupError(f"etcd did not start: see {directory / 'etcd.log'}")
        time.sleep(0.05)


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [int(server.getsockname()[1]) for server in servers]


_server_option = click.option(
    "--server",
    metavar="HOST:PORT",
    envvar="LOGMQ_SERVER",
    show_envvar=True,
    help="Without --cluster, go through this running broker, as an administrator.",
)


def _target(cluster: str | None, server: str | None) -> str | Address:
    """The cluster's URL, or the broker to ask. Parsing an unused address could prompt for a password."""
    context = click.get_current_context()
    typed = [
        name for name in ("cluster", "server") if context.get_parameter_source(name) is ParameterSource.COMMANDLINE
    ]
    if len(typed) > 1:
        raise click.UsageError("give --cluster or --server, not both")
    if cluster is not None and "server" not in typed:
        return cluster
    if server is None:
        raise click.MissingParameter(
            param_hint="'--cluster' (env var: 'LOGMQ_CLUSTER') or '--server'", param_type="option"
        )
    return ServerAddress().convert(server, None, context)


@cluster.command()
@new_cluster_option()
@_server_option
@format_option
def status(cluster: str | None, server: str | None, output: OutputFormat) -> None:
    """Show the brokers, lanes, request costs and problems.

    The exit code is 1 if a lane has no leader, etcd is filling up, or a broker reports a lasting problem.
    """
    if isinstance(target := _target(cluster, server), Address):
        found = call(target, SHOW_CLUSTER_STATUS())
    else:
        from logmq.storage.cluster.status import status_of  # noqa: PLC0415 - an extra

        found = asyncio.run(status_of(target))

    if output is OutputFormat.JSON:
        click.echo(json.dumps(found.as_dict()))
    else:
        _show(found)
        _show_usage(found)
    for line in found.problems:
        click.echo(line, err=True)
    if found.problems:
        raise SystemExit(ExitCode.REFUSED)


def _show_usage(found: ClusterStatus) -> None:
    """Print standbys, requests and sizes on standard error, since scripts read the tables line by line."""
    click.echo(err=True)
    for standby in found.standbys:
        click.echo(f"the broker at {standby.address} stands by: {standby.reason}", err=True)
    if found.requests is not UNSET:
        _show_requests(found.requests, len(found.brokers))
    for name, service in (("etcd", found.etcd), ("PostgreSQL", found.database)):
        if service is not UNSET and service.used_bytes:
            click.echo(f"{name}: {service.used_bytes / MIB:,.1f} MiB in use", err=True)


def _show_requests(requests: RequestRates, broker_count: int) -> None:
    if requests.broker_count:
        click.echo(
            f"object store: {requests.puts_per_s:.1f} PUT/s, {requests.gets_per_s:.1f} GET/s,"
            f" {requests.lists_per_s:.1f} LIST/s, or ${requests.dollars_per_month:,.0f} a month at S3's list prices",
            err=True,
        )
    if silent := broker_count - requests.broker_count:
        click.echo(f"object store: {silent} of {broker_count} brokers have not reported requests yet", err=True)


def _show(found: Overview) -> None:
    print_table(
        ("id", "broker", "address", "version", "lanes", ""),
        [
            (one.node_id, one.incarnation, one.address, one.version, one.lanes, "drained" if one.drained else "")
            for one in found.brokers
        ],
    )
    click.echo()
    print_table(("lane", "leader", "term", "commits", "object", "checkpoint"), list(map(_lane_row, found.lanes)))


def _lane_row(one: LaneOverview) -> tuple[str | int, ...]:
    return one.lane, one.leader or "nobody", one.term, one.commits, one.object or "", one.checkpoint or ""


@cluster.command()
@cluster_option
@new_objects_option(help="The cluster's object store; adds each lane's log count and size.")
@format_option
def lanes(cluster: str, objects: str | None, output: OutputFormat) -> None:
    """Show the leader of each lane, and where its log ends."""
    from logmq.storage.cluster.inspection import lanes_of  # noqa: PLC0415 - an extra

    found = asyncio.run(lanes_of(cluster, objects))
    if output is OutputFormat.JSON:
        click.echo(json.dumps({"lanes": [asdict(one) for one in found]}))
        return
    headers = ["lane", "leader", "term", "commits", "last object", "checkpoint"]
    rows = list(map(_lane_row, found))
    if objects is not None or any(one.logs is not None for one in found):
        headers += ["logs", "bytes"]
        rows = [(*row, one.logs or 0, one.size_bytes or 0) for row, one in zip(rows, found, strict=True)]
    print_table(headers, rows)


@cluster.command()
@cluster_option
@objects_option
@click.option("--dry-run", is_flag=True, help="List the unused objects without deleting them.")
@click.option(
    "--delete-topic",
    "topics",
    metavar="TOPIC",
    multiple=True,
    help="Delete this topic and its records first, to free a full bucket. It needs no broker. Repeatable.",
)
@format_option
def gc(cluster: str, objects: str | None, dry_run: bool, topics: tuple[str, ...], output: OutputFormat) -> None:
    """Delete unused objects, as brokers also do automatically.

    Safe while brokers are running. It writes no objects, so it also works if the bucket is full.
    """
    from logmq.storage.cluster.inspection import orphans  # noqa: PLC0415 - an extra

    check_objects(cluster, objects)
    print_names = _print_orphans_as_json if output is OutputFormat.JSON else _print_orphans

    async def run() -> None:
        async with orphans(cluster, objects, delete=not dry_run, topics=topics) as pages:
            await print_names(pages, are_deleted=not dry_run)

    asyncio.run(run())


async def _print_orphans(pages: AsyncIterator[list[str]], *, are_deleted: bool) -> None:
    count = 0
    async for names in pages:
        click.echo("\n".join(names))
        count += len(names)
    click.echo(f"{count} unreferenced objects{', deleted' if are_deleted else ''}", err=True)


async def _print_orphans_as_json(pages: AsyncIterator[list[str]], *, are_deleted: bool) -> None:
    """One document, written piece by piece, since the names may not fit in memory."""
    count = 0
    click.echo('{"orphans": [', nl=False)
    async for names in pages:
        click.echo((", " if count else "") + ", ".join(map(json.dumps, names)), nl=False)
        count += len(names)
    click.echo(f'], "deleted": {count if are_deleted else 0}}}')


@cluster.command()
@cluster_option
@argument("broker", help="The broker's id, address, or a prefix of its name in `logmq cluster status`.")
@click.option("--wait", is_flag=True, help="Wait until the broker leads no lanes.")
@click.option("--undo", is_flag=True, help="Allow a drained broker to lead lanes again.")
def drain(cluster: str, broker: str, wait: bool, undo: bool) -> None:
    """Move all lanes off a broker.

    Use it before you remove a broker. It keeps running and forwards requests.
    """
    from logmq.storage.cluster.inspection import connected  # noqa: PLC0415
    from logmq.storage.cluster.membership import drains  # noqa: PLC0415 - an extra

    async def run() -> None:
        async with connected(cluster) as kv:
            if undo:
                click.echo(f"broker {await drains.undo(kv, broker)} will lead again soon", err=True)
                return
            incarnation = await drains.drain(kv, broker)
            click.echo(f"broker {incarnation} is being drained; --undo lets it lead again", err=True)
            if wait:
                await drains.wait_until_drained(
                    kv, incarnation, lambda left: click.echo(f"{left} lanes left", err=True)
                )

    asyncio.run(run())


@cluster.command()
@cluster_option
@objects_option
@argument("target", help="Where to copy it, such as s3://backups/orders or file:///mnt/backup.")
@click.option("--full", is_flag=True, help="Copy all objects again, which repairs a damaged backup.")
@click.option(
    "--replacement", is_flag=True, help="The database has a new address since the last backup, and is no copy."
)
def backup(cluster: str, objects: str | None, target: str, full: bool, replacement: bool) -> None:
    """Copy a running cluster to another bucket or directory.

    TARGET must be empty or hold an earlier backup, which is then updated. Restore it with `logmq cluster recover`.
    """
    from logmq.storage.cluster.inspection import back_up  # noqa: PLC0415 - an extra

    check_objects(cluster, objects)
    done = asyncio.run(back_up(cluster, objects, target, full=full, is_replacement=replacement))
    for problem in done.problems:
        click.echo(f"{problem} in the cluster, and so in the backup; once it is repaired, back up with --full")
    click.echo(
        f"backed up {done.object_count:,} objects, {done.copied_count:,} of them new ({done.copied_size:,} bytes)",
        err=True,
    )
    if done.problems:
        raise SystemExit(ExitCode.REFUSED)


@cluster.command()
@cluster_option
@objects_option
@click.option("--accept-loss", is_flag=True, help="Give up data that the object store lacks, and begin a new epoch.")
@click.option("--from", "backup_url", metavar="URL", help="Copy this backup into the empty cluster first.")
@click.option("--replacement", is_flag=True, help="The database at this new address takes the place of its original.")
@click.option("--copy", is_flag=True, help="The database is a copy that runs beside its original, such as for staging.")
def recover(
    cluster: str, objects: str | None, accept_loss: bool, backup_url: str | None, replacement: bool, copy: bool
) -> None:
    """Recover a cluster from its objects, a backup or its database.

    It refuses while brokers use the objects. A backup in --objects becomes the cluster's object store. On PostgreSQL
    alone, a recovery always begins a new epoch.
    """
    from logmq.storage.cluster import inspection  # noqa: PLC0415 - an extra
    from logmq.storage.cluster.metadata.doubts import WAITING  # noqa: PLC0415

    check_objects(cluster, objects)
    if replacement and copy:
        raise click.UsageError("give --replacement or --copy, not both")
    if (replacement or copy) and not is_postgresql(cluster):
        raise click.UsageError("--replacement and --copy are for a cluster on PostgreSQL")

    if objects is not None:
        click.echo("making sure that no broker uses these objects; this takes about 15 s", err=True)
    done = asyncio.run(
        inspection.recover(
            cluster, objects, accepts_loss=accept_loss, backup_url=backup_url, is_replacement=replacement, is_copy=copy
        )
    )
    if done.loss is not None:
        click.echo(f"a new epoch begins, since the newest data may be lost: {done.loss}", err=True)
    flags = "--cluster" if objects is None else "--cluster and --objects"
    click.echo(f"recovered {done.topic_count:,} topics; start the brokers with this {flags}", err=True)
    for sentence in done.strays:
        click.echo(sentence, err=True)
    for doubt in done.doubts:
        click.echo(f"in doubt: {doubt}", err=True)
    if done.doubts:
        click.echo(WAITING, err=True)


@cluster.command()
@new_cluster_option()
@_server_option
def confirm(cluster: str | None, server: str | None) -> None:
    """Resume deleting old data after a recovery.

    Retention, compaction and garbage collection wait if the recovered settings may be outdated. Check the topics'
    settings first.
    """
    if isinstance(target := _target(cluster, server), Address):
        doubts = call(target, CONFIRM_RECOVERY()).doubts
    else:
        from logmq.storage.cluster import inspection  # noqa: PLC0415 - an extra

        doubts = asyncio.run(inspection.confirm(target))

    if doubts:
        click.echo("confirmed; retention, compaction and garbage collection resume", err=True)
    else:
        click.echo("no recovery is waiting for confirmation", err=True)


@cluster.command()
@new_cluster_option(help="The cluster. Leave it out to check a backup, or a bucket on its own.")
@objects_option
def verify(cluster: str | None, objects: str | None) -> None:
    """Verify the checksums of all stored data.

    Reads every object that the lanes use; changes nothing.
    """
    from logmq.storage.cluster.inspection import damage  # noqa: PLC0415 - an extra

    check_objects(cluster, objects)
    findings, checked = asyncio.run(damage(cluster, objects))
    for finding in findings:
        click.echo(finding)
    verdict = "no problems found" if not findings else f"{len(findings)} findings"
    click.echo(f"{checked:,} bytes of records checked: {verdict}", err=True)
    if findings:
        raise SystemExit(ExitCode.REFUSED)
