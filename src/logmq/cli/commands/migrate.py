"""`logmq migrate`: copies a data directory into a cluster or back, or a Kafka cluster into either."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import stacked
from logmq.cli.options.storage import (
    check_objects,
    cluster_option,
    data_dir_option,
    new_cluster_option,
    new_data_dir_option,
    objects_option,
)
from logmq.cli.output.terminal import ProgressLine, print_table, visible_text
from logmq.config import Config
from logmq.errors import MigrationRefused, StartupError, UnreadableDirectory
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import INTERNAL_TOPICS
from logmq.version import install_advice

if TYPE_CHECKING:
    from logmq.broker.migration.from_kafka.survey import Surveyor
    from logmq.broker.migration.migration import LostRange, Side
    from logmq.records.batches import Compression
    from logmq.storage.engine import Engine, LogStore


_ADDRESS = ("logmq-migrate", 0)
"""The address announced to the cluster, at which this process cannot be reached."""

_dry_run = click.option("--dry-run", is_flag=True, help="Show what would be copied, and change nothing in the target.")
_options = stacked(cluster_option, objects_option, data_dir_option, _dry_run)
_patterns = partial(click.option, metavar="PATTERN", multiple=True)


@click.group(cls=CommandGroup)
def migrate() -> None:
    """Move in from Kafka, or between a data directory and a cluster."""


@migrate.command()
@_options
def to_cluster(cluster: str, objects: str | None, data_dir: Path, dry_run: bool) -> None:
    """Copy a data directory into an empty cluster. Stop the brokers of both first."""
    check_objects(cluster, objects)
    _migrate(_Directory(data_dir), _Services(cluster, objects), dry_run=dry_run)


@migrate.command()
@_options
def to_local(cluster: str, objects: str | None, data_dir: Path, dry_run: bool) -> None:
    """Copy a cluster into an empty data directory. Stop the brokers of both first."""
    check_objects(cluster, objects)
    _migrate(_Services(cluster, objects), _Directory(data_dir), dry_run=dry_run)


@migrate.command()
@click.option(
    "--from",
    "address",
    metavar="HOST:PORT",
    required=True,
    help="A broker of the Kafka cluster, or several with commas between them.",
)
@click.option(
    "--properties",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A file of client properties, such as those for TLS and SASL, librdkafka's or Java's.",
)
@new_data_dir_option(help="The new data directory.")
@new_cluster_option(help="Copy into this empty cluster instead. Stop its brokers first.")
@objects_option
@_patterns("--topic", "topics", help="Copy only these topics: a name, or a pattern such as 'shop.*'. Repeatable.")
@_patterns("--exclude-topic", "excluded_topics", help="Leave these topics out. Repeatable.")
@_patterns("--group", "groups", help="Copy only the offsets of these groups. Repeatable.")
@_patterns("--exclude-group", "excluded_groups", help="Leave these groups out. Repeatable.")
@click.option(
    "--compression",
    type=click.Choice(["zstd", "lz4", "snappy", "gzip", "none"]),
    default="zstd",
    show_default=True,
    help="The codec of the copied records. Every Kafka client can read gzip.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be copied and what would not, and write nothing.")
@click.option("--finish", is_flag=True, help="The last run: also copy the groups' offsets, and release the target.")
@click.option(
    "stopped_groups",
    "--stopped-group",
    metavar="GROUP",
    multiple=True,
    help="For --finish, confirm that a group whose members cannot be listed has stopped. Repeatable.",
)
@click.option("--force", is_flag=True, help="Finish even if Kafka is still being written to or consumed.")
@click.pass_context
def from_kafka(
    context: click.Context,
    address: str,
    properties: Path | None,
    data_dir: Path,
    cluster: str | None,
    objects: str | None,
    topics: tuple[str, ...],
    excluded_topics: tuple[str, ...],
    groups: tuple[str, ...],
    excluded_groups: tuple[str, ...],
    compression: str,
    dry_run: bool,
    finish: bool,
    stopped_groups: tuple[str, ...],
    force: bool,
) -> None:
    """Copy a Kafka cluster, and keep every offset.

    Run it while your applications still use Kafka, and repeat it to copy what is new. Then stop the applications, and
    run it with --finish. Until then, no broker starts on the target.
    """
    if force and not finish:
        raise click.UsageError("--force needs --finish")
    if "@" in address or not address.strip():
        raise click.UsageError("--from must be like kafka:9092; a login belongs into the file of --properties")
    target = _target_of(context, data_dir, cluster, objects)
    if find_spec("confluent_kafka") is None:
        raise MigrationRefused(f"reading Kafka needs the package confluent-kafka: {install_advice('kafka')}")

    from logmq.broker.migration.from_kafka.errors import SourceUnreachable  # noqa: PLC0415
    from logmq.broker.migration.from_kafka.selection import Selection  # noqa: PLC0415
    from logmq.broker.migration.from_kafka.survey import Surveyor  # noqa: PLC0415
    from logmq.cli.copying.from_kafka import look, source_at  # noqa: PLC0415 - an extra
    from logmq.records.batches import Compression  # noqa: PLC0415

    try:
        source = source_at(address, properties)
        surveyor = Surveyor(source, Selection(topics, excluded_topics), Selection(groups, excluded_groups))
        codec = Compression[compression.upper()]
        if dry_run:
            look(surveyor, codec)
            asyncio.run(_check_empty(target))
        else:
            copying = _copy_kafka(surveyor, target, codec, finish=finish, force=force, stopped_groups=stopped_groups)
            _run_resumable(copying)
    except SourceUnreachable as error:
        click.echo(f"logmq: {visible_text(str(error))}", err=True)
        raise SystemExit(ExitCode.UNREACHABLE) from None


async def _copy_kafka(
    surveyor: Surveyor,
    target: _Location,
    codec: Compression,
    *,
    finish: bool,
    force: bool,
    stopped_groups: tuple[str, ...],
) -> None:
    from logmq.broker.migration.from_kafka.target import Target  # noqa: PLC0415
    from logmq.cli.copying.from_kafka import check_obstacles, run  # noqa: PLC0415

    async def open_target() -> Target:
        engine = await target.open(stack)
        filled = Target(engine.meta, engine.store, _table_partition_count(target))
        _maintain(engine.store, stack)
        return filled

    is_begun = await _check_empty(target)  # before it is opened, which would recover the logs of a broker
    async with AsyncExitStack() as stack:
        filled = await open_target() if is_begun else None  # a first run that is refused leaves nothing behind
        seen_groups = await filled.seen_groups() if filled else []
        survey = await asyncio.to_thread(surveyor.survey, seen_groups, is_last=finish)
        check_obstacles(survey)
        filled = filled or await open_target()
        await run(surveyor, survey, filled, codec, finish=finish, force=force, stopped_groups=stopped_groups)


def _target_of(context: click.Context, data_dir: Path, cluster: str | None, objects: str | None) -> _Location:
    """The cluster if there is one, unless only the environment names it and the command line names a directory."""
    typed = {name for name in context.params if context.get_parameter_source(name) is ParameterSource.COMMANDLINE}
    if "data_dir" in typed and "cluster" in typed:
        raise click.UsageError("give --data-dir or --cluster, not both")
    if cluster is not None and "data_dir" not in typed:
        check_objects(cluster, objects)
        return _Services(cluster, objects)
    if "objects" in typed:
        raise click.UsageError("--objects needs --cluster")
    return _Directory(data_dir)


def _fail(error: BaseException) -> None:
    """Do nothing: the next call of the store reports the failure."""


@dataclass(frozen=True, slots=True)
class _Directory:
    """A data directory."""

    path: Path

    def check_source(self) -> None:
        from logmq.storage.local.names import META  # noqa: PLC0415 - the engines are loaded when they are needed

        if not (self.path / META).exists():
            raise UnreadableDirectory(f"{self.path} is not a LogMQ data directory: it holds no {META}")

    async def topic_names(self) -> list[str]:
        from logmq.runtime.clock import SYSTEM_CLOCK  # noqa: PLC0415
        from logmq.storage.local.files import Directory  # noqa: PLC0415
        from logmq.storage.local.meta import SqliteMeta  # noqa: PLC0415
        from logmq.storage.local.names import META  # noqa: PLC0415

        if not (self.path / META).exists():
            return []
        directory = Directory(self.path)
        try:
            meta = SqliteMeta(self.path, Config(), SYSTEM_CLOCK)
            names = [topic.name for topic in await meta.topics()]
            await meta.close()
        finally:
            directory.close()
        return names

    async def open(self, stack: AsyncExitStack) -> Engine:
        from logmq.storage.local.engine import LocalEngine  # noqa: PLC0415
        from logmq.storage.local.files import Directory  # noqa: PLC0415

        directory = Directory(self.path)
        stack.callback(directory.close)
        return await LocalEngine.open(directory, Config(data_dir=self.path), _ADDRESS, stack, _fail, opens_epoch=False)


@dataclass(frozen=True, slots=True)
class _Services:
    """The addresses of a cluster."""

    cluster: str
    objects: str | None

    def check_source(self) -> None:
        """Nothing to check: a cluster that never existed has no topics, which is reported later."""

    async def topic_names(self) -> list[str]:
        from logmq.storage.cluster.inspection import look, topic_names  # noqa: PLC0415 - an extra
        from logmq.storage.cluster.services.services import NoCluster  # noqa: PLC0415

        try:
            found = await look(self.cluster)
        except StartupError as error:
            if isinstance(error.__cause__, NoCluster):
                return []
            raise
        if found.brokers:
            addresses = ", ".join(broker.address for broker in found.brokers)
            raise MigrationRefused(
                f"brokers of the cluster are running ({addresses}): stop them first; after killing one, wait for its"
                " lease to expire (6 s by default)"
            )
        return await topic_names(self.cluster)

    async def open(self, stack: AsyncExitStack) -> Engine:
        from logmq.storage.cluster.engine import ClusterEngine  # noqa: PLC0415

        await self.topic_names()
        engine = await ClusterEngine.open(Config(cluster=self.cluster, objects=self.objects), _ADDRESS, stack, _fail)
        await stack.enter_async_context(engine.failing_on_refusal())
        return engine


type _Location = _Directory | _Services


def _migrate(source: _Location, target: _Location, *, dry_run: bool) -> None:
    source.check_source()
    if dry_run:
        asyncio.run(_list(source, target))
        return
    lost = _run_resumable(_copy_and_compare(source, target))
    for one in lost:
        click.echo(str(one))
    if lost:
        click.echo(f"{len(lost)} ranges were damaged in the source; the target reports them as damaged too", err=True)
        raise SystemExit(ExitCode.REFUSED)


def _run_resumable[T](work: Coroutine[Any, Any, T]) -> T:
    try:
        return asyncio.run(work)
    except KeyboardInterrupt:
        click.echo("\ninterrupted; run the same command again to resume", err=True)
        raise SystemExit(ExitCode.INTERRUPTED) from None


async def _check_empty(target: _Location) -> bool:
    """Return whether a target holds an unfinished migration. Raises: MigrationRefused: it holds other topics."""
    from logmq.broker.migration import MARK  # noqa: PLC0415

    names = await target.topic_names()
    filled = [name for name in names if name not in INTERNAL_TOPICS]
    if filled and MARK not in names:
        raise MigrationRefused(
            f"the target holds topics already ({', '.join(filled[:5])}). A finished copy looks like this: if an earlier"
            " run has finished, start LogMQ on the target. Otherwise, choose an empty one"
        )
    return MARK in names


async def _list(source: _Location, target: _Location) -> None:
    """Print what would be copied. Raises: MigrationRefused: the migration would be refused."""
    await _check_empty(target)
    async with AsyncExitStack() as stack:
        side = _side(await source.open(stack))
        rows = [
            (topic.name, topic.format.value, topic.partition_count,
             sum(side.store.statistics(one).size_bytes for one in topic.partitions()))
            for topic in await side.topics()
        ]  # fmt: skip
    print_table(("topic", "format", "partitions", "bytes"), rows)


async def _copy_and_compare(source: _Location, target: _Location) -> list[LostRange]:
    from logmq.broker.migration.migration import Migration  # noqa: PLC0415

    async with AsyncExitStack() as stack:
        opened = _side(await source.open(stack))
        filled = _side(await target.open(stack))
        migration = Migration(opened, filled, _table_partition_count(target))
        await migration.begin()
        filled.store.hold_back(lambda _: 0)  # only a broker knows which records its queues still need
        _maintain(filled.store, stack)
        size, had = await opened.size(), await filled.size()
        with ProgressLine("copying", size - had, unit="bytes") as shown:
            await migration.copy(shown.advance)
        with ProgressLine("comparing", size, unit="bytes") as shown:
            lost = await migration.compare(shown.advance)
        await migration.finish()
        topics = await opened.topics()
    partitions = sum(topic.partition_count for topic in topics)
    click.echo(f"{len(topics)} topics, {partitions} partitions, {size:,} bytes: copied and compared", err=True)
    return lost


def _table_partition_count(target: _Location) -> int:
    return GROUP_PARTITION_COUNT if isinstance(target, _Services) else 1


def _maintain(store: LogStore, stack: AsyncExitStack) -> None:
    """Do the store's background work until `stack` ends."""
    from logmq.server.engines import maintain  # noqa: PLC0415

    stack.push_async_callback(_cancel, asyncio.create_task(maintain(store)))


async def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


def _side(engine: Engine) -> Side:
    from logmq.broker.migration.migration import Side  # noqa: PLC0415

    return Side(engine.meta, engine.store)
