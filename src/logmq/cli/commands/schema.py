"""`logmq schema list|show|import|skip-ids`."""

from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

import click
import msgspec

from logmq.cli.app import CommandGroup
from logmq.cli.copying.registry_import import Contents, Import, read_registry, subject_path
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, argument, format_option
from logmq.cli.options.passwords import existing_password
from logmq.cli.output.terminal import print_json, print_list, visible_text
from logmq.client.address import Address
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.config.kinds import SITE
from logmq.limits import REGISTRY_PAGE_COUNT_MAX
from logmq.payloads.registry.site import Site
from logmq.remote.calls import over_http, with_link
from logmq.runtime.interrupts import run, run_until_terminated
from logmq.wire.http.registry import ErrorCode, SchemaAnswer, SkippedIds


@click.group(cls=CommandGroup)
def schema() -> None:
    """List, show and import the schemas in the registry."""


@schema.command("list")
@argument("subject", required=False, help="List all versions of this subject.")
@server_option
@format_option
def list_schemas(subject: str | None, server: Address, output: OutputFormat) -> None:
    """List the subjects with their newest versions."""
    found = over_http(server, lambda link: _newest(link) if subject is None else _versions(link, subject))
    rows = [(one.subject, one.version, one.id, one.schema_type) for one in found]
    fields = [dict(zip(("subject", "version", "id", "type"), row, strict=True)) for row in rows]
    print_list(output, fields, ["SUBJECT", "VERSION", "ID", "TYPE"], rows, "there are no subjects")


async def _newest(link: HttpLink) -> list[SchemaAnswer]:
    found: list[SchemaAnswer] = []
    limit = REGISTRY_PAGE_COUNT_MAX
    while True:
        try:
            page = await _get(link, f"/schemas?latestOnly=true&offset={len(found)}&limit={limit}", list[SchemaAnswer])
        except RequestRefused as error:
            if error.code != str(ErrorCode.SCHEMA_TOO_LARGE) or limit == 1:
                raise
            limit //= 2
            continue
        found += page
        if len(page) < limit:
            return found


async def _versions(link: HttpLink, subject: str) -> list[SchemaAnswer]:
    path = f"{_path(subject)}/versions"
    return [await _get(link, f"{path}/{number}", SchemaAnswer) for number in await _get(link, path, list[int])]


async def _get[T](link: HttpLink, path: str, kind: type[T]) -> T:
    return msgspec.json.decode(await link.ask("GET", path), type=kind)


def _path(subject: str) -> str:
    if not subject or visible_text(subject) != subject:
        raise click.UsageError(f"{subject!r} is not a subject")
    return subject_path(subject)


@schema.command()
@argument("subject", help="The subject, such as orders-value.")
@argument("version", required=False, type=click.IntRange(min=1), help="The version; by default the newest.")
@server_option
@format_option
def show(subject: str, version: int | None, server: Address, output: OutputFormat) -> None:
    """Print the schema of a subject."""
    path = f"{_path(subject)}/versions/{version or 'latest'}"
    body = over_http(server, lambda link: link.ask("GET", path))
    if output is OutputFormat.JSON:
        print_json(msgspec.json.decode(body))
        return
    found = msgspec.json.decode(body, type=SchemaAnswer)
    click.echo(
        visible_text(found.schema.rstrip() if found.schema_type == "PROTOBUF" else msgspec.json.format(found.schema))
    )


@schema.command("import")
@argument("url", help="The other registry, such as https://registry:8081, or https://USER@registry to log in.")
@click.option("--password-file", metavar="FILE", help="Read that user's password from this file; - is standard input.")
@click.option(
    "--ca",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="CA certificates that verify that registry.",
)
@server_option
def import_schemas(url: str, password_file: str | None, ca: Path | None, server: Address) -> None:
    """Copy another registry's subjects with their ids. It can be repeated."""
    contents = run(read_registry(Site(_with_password(url, password_file), ca)))
    writing = with_link(server, lambda link: _write(link, contents))
    run_until_terminated(writing)  # so that SIGTERM does not leave the registry in import mode


async def _write(link: HttpLink, contents: Contents) -> None:
    work = Import(link, lambda problem: click.echo(visible_text(problem), err=True))
    mode = await work.run(contents)
    version_count = len(contents.versions) + len(contents.unreadable)
    subject_count = len({subject for subject, _ in work.imported})
    click.echo(f"imported {len(work.imported)} of {version_count} versions; subjects: {subject_count}", err=True)
    if mode != "READWRITE":
        click.echo(f"the registry stays in the mode {mode}, as it was before; DELETE /mode ends that", err=True)
    if work.problem_count:
        raise SystemExit(ExitCode.REFUSED)


def _with_password(url: str, password_file: str | None) -> str:
    try:
        parts = urlsplit(SITE.parse(url) or "")
    except ValueError:
        parts = urlsplit("")
    if not parts.hostname:
        raise click.UsageError("the registry's address must be like https://registry:8081")
    if parts.password is not None:
        raise click.UsageError(
            "other users of this machine can see a password on the command line; use --password-file"
        )
    if parts.username is None:
        if password_file is not None:
            raise click.UsageError("--password-file needs a user: write the address like https://USER@registry")
        return url
    password = quote(existing_password(unquote(parts.username), password_file), safe="")
    return parts._replace(netloc=f"{parts.username}:{password}@{parts.netloc.rpartition('@')[2]}").geturl()


@schema.command("skip-ids")
@server_option
def skip_ids(server: Address) -> None:
    """Skip all ids that may be in use, after a loss of data."""
    body = over_http(server, lambda link: link.ask("POST", "/schemas/skip-ids"))
    click.echo(f"new schemas get ids from {msgspec.json.decode(body, type=SkippedIds).next_id} on", err=True)
