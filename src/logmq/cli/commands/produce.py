"""`logmq produce`: one message from the command line, or each line of standard input."""

from __future__ import annotations

import os
import sys

import click

from logmq.cli.broker_options import Target, server_option, target_argument
from logmq.cli.lines import AUTO, TextLines
from logmq.cli.new_records import Recipe
from logmq.cli.options import NameAndValue, OneOf
from logmq.cli.output import MessageFormat
from logmq.cli.progress import progress
from logmq.cli.record_sender import RecordSender
from logmq.cli.standard_input import runs_of_lines, size_of_stdin, text_lines
from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.errors import ProduceError
from logmq.model import TopicPartition


@click.command()
@target_argument
@click.argument("message", required=False, help="The message; without it, lines of standard input.")
@click.option("--key", "-k", metavar="KEY", help="The key of each message; it chooses the partition.")
@click.option(
    "headers",
    "--header",
    type=NameAndValue("source=web", may_be_empty=True),
    multiple=True,
    help="A header of each message.",
)
@click.option("--key-separator", metavar="TEXT", help="What separates the key from the value in each line.")
@click.option(
    "form",
    "--format",
    type=OneOf(MessageFormat),
    default="raw",
    help="Lines are values, or records as `consume` prints them.",
)
@click.option("--spread", is_flag=True, help="Choose each partition by the key, or without one in turn.")
@click.option(
    "--encoding",
    metavar="NAME",
    default=AUTO,
    help="That of standard input, such as cp1252; bytes leaves it unchanged.",
)
@click.option("--offsets", is_flag=True, help="Print the offset of each line.")
@click.option("--quiet", "-q", is_flag=True, help="No words, only errors.")
@server_option
def produce(
    target: Target,
    message: str | None,
    key: str | None,
    headers: tuple[tuple[str, str], ...],
    key_separator: str | None,
    form: MessageFormat,
    spread: bool,
    encoding: str,
    offsets: bool,
    quiet: bool,
    server: Address,
) -> None:
    """Store messages, and return when all of them are durable.

    With a MESSAGE, its offset is printed. Without one, each line of standard input is a message, as an editor shows it:
    in UTF-8, without line ends and byte-order marks.

    Messages without a key go to partition 0, unless TOPIC names another one or --spread is given.
    """
    partition, text = target.partition, text_lines(encoding)
    recipe = Recipe(
        form,
        None if key is None else os.fsencode(key),
        headers,
        None if key_separator is None else os.fsencode(key_separator),
        target.index,
        spread,
    )
    _check(recipe)
    if not recipe.is_plain:
        _produce_records(server, partition.topic, recipe, message, text, print_offsets=offsets, quiet=quiet)
        return
    with Client(server) as client:
        if message is not None:
            click.echo(client.produce(partition.topic, os.fsencode(message), partition=partition.index))
        else:
            _produce_lines(client, partition, text, print_offsets=offsets, quiet=quiet)


def _check(recipe: Recipe) -> None:
    """Refuse options that exclude each other. Raises: click.UsageError."""
    if recipe.form is MessageFormat.JSON and (recipe.key, recipe.headers, recipe.key_separator) != (None, (), None):
        raise click.UsageError("with --format json, keys and headers are fields of each line")
    if recipe.key is not None and recipe.key_separator is not None:
        raise click.UsageError("--key is one key for all messages, --key-separator is for lines with one each")
    if recipe.key_separator == b"":
        raise click.UsageError("--key-separator needs at least one character")
    if recipe.spreads and recipe.partition is not None:
        raise click.UsageError("--spread is for all partitions: name the topic alone")


def _produce_lines(
    client: Client, target: TopicPartition, text: TextLines, *, print_offsets: bool, quiet: bool
) -> None:
    at_terminal = _greeted(quiet=quiet)
    count, first, last = 0, None, None
    with progress(f"to {target.topic}", size_of_stdin(), wanted=not (quiet or at_terminal)) as shown:
        for size, lines in runs_of_lines(text, quiet=quiet):
            try:
                stored = client.produce_many(target.topic, lines, partition=target.index)
            except ProduceError as error:
                _report(error, count)
                raise SystemExit(1) from None
            if print_offsets and stored:
                click.echo("\n".join(map(str, stored)))
            if stored:
                first = stored[0] if first is None else first
                last = stored[-1]
            count += len(lines)
            shown.advance(size, len(lines))
    if not quiet:
        where = f", offsets {first} to {last}" if count > 1 else f", offset {first}" if count else ""
        click.echo(f"{_messages(count)} stored in {target}{where}", err=True)


def _produce_records(
    server: Address,
    topic: str,
    recipe: Recipe,
    message: str | None,
    text: TextLines,
    *,
    print_offsets: bool,
    quiet: bool,
) -> None:
    """Store messages that are more than a value in a known partition."""
    with RecordSender(server, topic, recipe) as sender:
        if message is not None:
            for place in sender.send([os.fsencode(message)]):
                click.echo(place.offset)
            return
        at_terminal = _greeted(quiet=quiet)
        count = 0
        with progress(f"to {topic}", size_of_stdin(), wanted=not (quiet or at_terminal)) as shown:
            for size, lines in runs_of_lines(text, quiet=quiet):
                places = sender.send(lines)
                if print_offsets and places:
                    click.echo("\n".join([f"{place.partition}/{place.offset}" for place in places]))
                count += len(places)
                shown.advance(size, len(places))
    if not quiet:
        click.echo(f"{_messages(count)} stored in {topic}", err=True)


def _greeted(*, quiet: bool) -> bool:
    """Whether somebody types the messages, who is told how."""
    at_terminal = sys.stdin.isatty()
    if at_terminal and not quiet:
        click.echo("type messages, one a line; Ctrl-D ends", err=True)
    return at_terminal


def _messages(count: int) -> str:
    return f"{count:,} {'message' if count == 1 else 'messages'}"


def _report(error: ProduceError, before: int) -> None:
    """Say which line was refused and what became of the others, so that the user knows where to continue."""
    refused = before + error.first_refused + 1
    sent = before + len(error.results)
    count = sum(not isinstance(result, int) for result in error.results)
    others = "" if count == 1 else f", and {count - 1:,} more after it"
    click.echo(f"logmq: line {refused:,} was refused{others}: {error.reason} ({error.code})", err=True)
    stored = f"the other lines up to {sent:,} are stored" if sent > count else "no line is stored"
    click.echo(f"logmq: {stored}, later ones were not sent", err=True)
