"""`logmq restore`: rebuilds a data directory from a backup. Exit code: 1 if refused, or if the backup is damaged."""

import asyncio
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import click

from logmq.cli.copying.backups import describe, exit_if_damaged, from_option, open_point, until_option
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import ServerAddress, TopicName
from logmq.cli.options.parameters import settings_option
from logmq.cli.options.storage import new_data_dir_option
from logmq.cli.output.terminal import ProgressLine
from logmq.client.address import Address
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.server.descriptors import raise_descriptor_limit
from logmq.storage.local.backup import restore as restoring
from logmq.storage.local.confirmation import waiting_message
from logmq.storage.local.files import Directory
from logmq.storage.local.names import UNCONFIRMED


@click.command()
@from_option
@new_data_dir_option(help="The directory to restore into. It must not have a broker's files.")
@until_option
@click.option("topics", "--topic", type=TopicName(), multiple=True, help="Restore only this topic; can be repeated.")
@click.option(
    "server",
    "--into",
    type=ServerAddress(),
    help="Create the topics of --topic on this running broker, instead of restoring a directory.",
)
@click.option("with_schedules", "--schedules", is_flag=True, help="With --into, also set the topics' schedules again.")
@settings_option
@click.pass_context
def restore(
    context: click.Context,
    url: str,
    data_dir: Path,
    until_ms: int | None,
    topics: tuple[str, ...],
    server: Address | None,
    with_schedules: bool,
    settings: tuple[tuple[str, str], ...],
) -> None:
    """Rebuild a data directory from a backup, as it was at one commit, or bring back a deleted topic.

    All checksums are verified. If the restore of a directory is interrupted, run the same command again to resume it.
    """
    if server is not None:
        if not topics or context.get_parameter_source("data_dir") is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError("--into needs --topic, and takes no --data-dir")
        with TemporaryDirectory(prefix="logmq-restore-") as scratch:
            outcome = asyncio.run(
                _restore(url, Path(scratch), until_ms, topics, server, settings=settings, with_schedules=with_schedules)
            )
        click.echo(f"restored {describe(outcome.point, outcome.logs)}", err=True)
        exit_if_damaged(outcome, "all other messages were restored")
        return
    if with_schedules:
        raise click.UsageError("--schedules needs --into; a restored directory always has its schedules")
    if settings:
        raise click.UsageError("--set needs --into; a restored directory has the settings of the backup")
    try:
        outcome = asyncio.run(_restore(url, data_dir, until_ms, topics))
    except KeyboardInterrupt:
        click.echo("\ninterrupted; run the same command again to resume", err=True)
        raise SystemExit(ExitCode.INTERRUPTED) from None
    click.echo(f"restored {data_dir}: {describe(outcome.point, outcome.logs)}", err=True)
    if (data_dir / UNCONFIRMED).exists():
        click.echo(waiting_message(data_dir), err=True)
    elif expired := outcome.expired_topics(SYSTEM_CLOCK.now_ms()):
        click.echo(
            f"warning: a broker will delete messages of {', '.join(expired)} when it starts, because they are older"
            " than retention.ms; only those of unfinished jobs stay. To keep all, create the file"
            f" {data_dir / UNCONFIRMED}, start the broker, raise retention.ms, and delete the file",
            err=True,
        )
    if until_ms is None and not topics:
        click.echo(
            "to replace the backup's broker, start with --backup-takeover; for a rehearsal, with --backup none",
            err=True,
        )
    exit_if_damaged(outcome, "everything else was restored, and the broker reports these offsets as damaged")


async def _restore(
    url: str,
    path: Path,
    until_ms: int | None,
    topics: tuple[str, ...],
    server: Address | None = None,
    *,
    settings: tuple[tuple[str, str], ...] = (),
    with_schedules: bool = False,
) -> restoring.Outcome:
    objects, found = await open_point(url, until_ms)
    size = restoring.size_of(restoring.select(found.point, topics))
    with closing(Directory(path, raise_descriptor_limit() // 2)) as directory:
        with ProgressLine("restoring", size, unit="bytes") as shown:
            outcome = await restoring.restore(objects, found, directory, path, topics=topics, progress=shown.advance)
        if server is not None:
            from logmq.cli.copying.rescue import send_topics  # noqa: PLC0415 - it loads the engine and the client

            await send_topics(directory, topics, server, dict(settings), with_schedules=with_schedules)
    return outcome
