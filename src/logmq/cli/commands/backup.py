"""`logmq backup --to URL`, `logmq backup status` and `logmq backup verify`."""

import asyncio
from contextlib import aclosing
from secrets import token_hex

import click

from logmq.cli.app import CommandGroup
from logmq.cli.copying.backups import (
    BackupAddress,
    describe,
    exit_if_damaged,
    from_option,
    open_point,
    time_and_age,
    until_option,
)
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, format_option
from logmq.cli.output.terminal import ProgressLine, print_json, visible_text
from logmq.client.address import Address
from logmq.client.backups import backup_objects
from logmq.client.http_link import HttpLink
from logmq.remote.calls import over_http
from logmq.storage.local.backup import restore as restoring
from logmq.storage.local.backup.catalog import list_objects
from logmq.storage.local.backup.format import STATES, BackupError
from logmq.storage.local.backup.ownership import check_generation, claim
from logmq.storage.local.backup.stores import giving_up, open_to_write, prepare_to_write
from logmq.wire.http.broker import DESCRIBE_BACKUP


@click.group(cls=CommandGroup, invoke_without_command=True, no_args_is_help=True)
@click.option("url", "--to", type=BackupAddress(), help="Write a one-off backup to this directory or bucket.")
@server_option
@click.pass_context
def backup(context: click.Context, url: str | None, server: Address) -> None:
    """Make a consistent copy of a running broker with --to, or check a backup.

    The copy has everything that the broker stores, as it was at one commit; `logmq restore` turns it into a data
    directory. For a continuous backup, start the broker with --backup.
    """
    if context.invoked_subcommand is not None:
        if url is not None or context.get_parameter_source("server") is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError(f"put the options after {context.invoked_subcommand}; --to is only for a new copy")
        return
    if url is None:
        raise click.UsageError("say where to write the copy, as in: logmq backup --to /backups/today")
    over_http(server, lambda link: _copy(link, url))


async def _copy(link: HttpLink, url: str) -> None:
    store = open_to_write(url)
    await prepare_to_write(store, url)
    objects = giving_up(store)
    if await list_objects(objects, STATES):
        raise BackupError(f"{url} has a backup already, which is never overwritten: choose another path")
    token = token_hex(8)
    generation = await claim(objects, token)
    with ProgressLine("copying", None, unit="bytes") as shown:
        async with aclosing(backup_objects(link, generation)) as made:
            async for name, data in made:
                if name.startswith(STATES):
                    await check_generation(objects, generation, token)
                await objects.put(name, data)
                shown.advance(len(data))
    await check_generation(objects, generation, token)
    _, found = await open_point(url)
    outcome = restoring.Outcome(found.point, restoring.select(found.point, ()), found.problems, [])
    click.echo(f"copied to {url}: {describe(outcome.point, outcome.logs)}", err=True)
    exit_if_damaged(outcome, "everything else was copied")


@backup.command()
@server_option
@click.option("url", "--from", type=BackupAddress(), help="Look at the backup itself, instead of asking its broker.")
@format_option
def status(server: Address, url: str | None, output: OutputFormat) -> None:
    """Show whether the backup works and how far behind it is.

    Exits with 1 if it does not work.
    """
    if url is not None:
        _show_stored(url, output)
        return
    found = over_http(server, lambda link: link.call(DESCRIBE_BACKUP()))
    if output is OutputFormat.JSON:
        print_json(found)
    else:
        _print_facts(
            ("backup", found.url),
            ("state", f"{found.state}: {found.error}" if found.error else found.state),
            ("behind", f"at least {found.lag_s:.1f} s" if found.error else f"{found.lag_s:.1f} s"),
            ("newest point", "none" if found.point_ms is None else time_and_age(found.point_ms)),
            ("uploaded", f"{found.uploaded_bytes:,} bytes since the start"),
            ("requests", f"{found.requests:,}, of which {found.failed_requests:,} failed"),
        )
    if found.error:
        raise SystemExit(ExitCode.REFUSED)


def _show_stored(url: str, output: OutputFormat) -> None:
    _, found = asyncio.run(open_point(url))
    point = found.point
    logs = restoring.select(point, ())
    size, problems = restoring.size_of(logs), [*found.problems, *restoring.describe_copied_damage(logs)]
    if output is OutputFormat.JSON:
        facts = {"url": url, "point_ms": point.time_ms, "earliest_ms": found.earliest_ms, "size_bytes": size}
        print_json({**facts, "problems": problems})
    else:
        _print_facts(
            ("backup", url),
            ("newest point", time_and_age(point.time_ms)),
            ("oldest point", time_and_age(found.earliest_ms)),
            ("size", f"{size:,} bytes to restore"),
            *[("problem", problem) for problem in problems],
        )
    if problems:
        raise SystemExit(ExitCode.REFUSED)


def _print_facts(*facts: tuple[str, str]) -> None:
    for name, text in facts:
        click.echo(f"{name:<13} {visible_text(text)}")


@backup.command()
@from_option
@until_option
def verify(url: str, until_ms: int | None) -> None:
    """Check a whole backup for damage.

    Downloads all of it, verifies the checksums, and checks that nothing is missing for a restore. Changes nothing.
    """
    outcome = asyncio.run(_verify(url, until_ms))
    click.echo(f"checked {url}: {describe(outcome.point, outcome.logs)}", err=True)
    exit_if_damaged(outcome, "if `logmq verify` finds the broker's data intact, give --backup a new path")
    click.echo("no problems found", err=True)


async def _verify(url: str, until_ms: int | None) -> restoring.Outcome:
    objects, found = await open_point(url, until_ms)
    with ProgressLine("checking", restoring.size_of(restoring.select(found.point, ())), unit="bytes") as shown:
        return await restoring.verify(objects, found, shown.advance)
