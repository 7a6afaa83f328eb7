"""`logmq migrate`: copies a whole data directory into a cluster, or a whole cluster into a data directory."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import stacked
from logmq.cli.options.storage import check_objects, cluster_option, data_dir_option, objects_option
from logmq.cli.output.terminal import ProgressLine, print_table
from logmq.config import Config
from logmq.errors import MigrationRefused, StartupError, UnreadableDirectory
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import INTERNAL_TOPICS

if TYPE_CHECKING:
    from logmq.broker.migration.migration import LostRange, Side
    from logmq.storage.engine import Engine


_ADDRESS = ("logmq-migrate", 0)
"""The address announced to the cluster, at which this process cannot be reached."""

_dry_run = click.option("--dry-run", is_flag=True, help="Show what would be copied, and change nothing in the target.")
_options = stacked(cluster_option, objects_option, data_dir_option, _dry_run)


@click.group(cls=CommandGroup)
def migrate() -> None:
    """Copy a data directory into a cluster, or back."""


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


_Location = _Directory | _Services


def _migrate(source: _Location, target: _Location, *, dry_run: bool) -> None:
    source.check_source()
    if dry_run:
        asyncio.run(_list(source, target))
        return
    try:
        lost = asyncio.run(_copy_and_compare(source, target))
    except KeyboardInterrupt:
        click.echo("\ninterrupted; run the same command again to resume", err=True)
        raise SystemExit(ExitCode.INTERRUPTED) from None
    for one in lost:
        click.echo(str(one))
    if lost:
        click.echo(f"{len(lost)} ranges were damaged in the source; the target reports them as damaged too", err=True)
        raise SystemExit(ExitCode.REFUSED)


async def _list(source: _Location, target: _Location) -> None:
    """Print what would be copied. Raises: MigrationRefused: the migration would be refused."""
    from logmq.broker.migration import MARK  # noqa: PLC0415

    names = await target.topic_names()
    filled = [name for name in names if name not in INTERNAL_TOPICS]
    if filled and MARK not in names:
        raise MigrationRefused(f"the target holds topics already ({', '.join(filled[:5])}): choose an empty one")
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
    from logmq.server.engines import maintain  # noqa: PLC0415

    async with AsyncExitStack() as stack:
        opened = _side(await source.open(stack))
        filled = _side(await target.open(stack))
        migration = Migration(opened, filled, GROUP_PARTITION_COUNT if isinstance(target, _Services) else 1)
        await migration.begin()
        filled.store.hold_back(lambda _: 0)  # only a broker knows which records its queues still need
        maintenance = asyncio.create_task(maintain(filled.store))
        stack.push_async_callback(_cancel, maintenance)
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


async def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


def _side(engine: Engine) -> Side:
    from logmq.broker.migration.migration import Side  # noqa: PLC0415

    return Side(engine.meta, engine.store)
