"""`logmq topic copy` and `convert`: the broker does the work, and the command shows its progress."""

from contextlib import aclosing

import click

from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import OneOf, Position, argument, partitions_option, settings_option
from logmq.cli.options.typed_names import note_name
from logmq.cli.output.terminal import ProgressLine
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost, ServerError
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.progress import progress_reports
from logmq.model import Format
from logmq.remote.calls import over_http
from logmq.wire.http.topics import CONVERT_TOPIC, COPY_TOPIC, CopyProgress, NewCopy

stored_as_option = click.option(
    "--stored-as",
    type=OneOf(Format),
    help="Storage format: plain (values only) or batch (also keys, headers and timestamps).",
)


@click.command()
@topic_argument
@argument("target", metavar="TO", help="The name of the new topic.")
@click.option(
    "start",
    "--from",
    type=Position(),
    default="earliest",
    help="Start at this position: an offset, -10, 15m or a date and time, as in `logmq consume`.",
)
@click.option("end", "--until", type=Position(), default="latest", help="Stop before this position.")
@partitions_option
@settings_option
@stored_as_option
@click.option("--append", is_flag=True, help="Append to an existing topic.")
@server_option
def copy(
    topic: str,
    target: str,
    start: str,
    end: str,
    partitions: int | None,
    settings: tuple[tuple[str, str], ...],
    stored_as: Format | None,
    append: bool,
    server: Address,
) -> None:
    """Copy a topic, or a part of it, into a new one.

    Messages keep their keys, headers, timestamps and order. The new topic gets the partitions, format and settings of
    the old one unless you override them. It is deleted again if the copy does not finish.
    """
    if append:
        note_name("topic", target, click.get_current_context())
    wanted = NewCopy(target, start, end, append, partitions, stored_as, dict(settings))
    copied = over_http(server, lambda link: _copy(link, topic, wanted))
    click.echo(f"copied {copied.copied_records:,} messages from {topic} to {target}", err=True)
    if copied.warning:
        click.echo(f"warning: {copied.warning}", err=True)


async def _copy(link: HttpLink, source: str, wanted: NewCopy) -> CopyProgress:
    """Copy, and show the progress on a terminal. Raises: ServerError, CannotConnect, ConnectionLost."""
    async with aclosing(progress_reports(link, COPY_TOPIC(wanted, topic=source))) as reports:
        try:
            first = await anext(reports)
            with ProgressLine(f"to {wanted.to}", first.total) as shown:
                shown.advance(first.done, first.copied_records)
                done = first
                async for report in reports:
                    shown.advance(report.done - done.done, report.copied_records - done.copied_records)
                    done = report
        except RequestRefused as error:
            if error.code != "TOPIC_EXISTS":
                raise
            raise ServerError(error.code, f"{error.reason}; use --append to add the messages to it") from None
        except ConnectionLost as error:
            raise ConnectionLost(f"{error}; {wanted.to} may be incomplete; check it before you retry") from None
    return done


@click.command()
@topic_argument
@server_option
def convert(topic: str, server: Address) -> None:
    """Convert a plain topic to the batch format.

    The batch format adds keys, headers and timestamps. Producers and consumers can keep running. Messages keep their
    order and offsets, and groups their positions. If the command or the broker is interrupted, the conversion
    continues; run the command again to wait for it.
    """
    over_http(server, lambda link: _convert(link, topic))
    click.echo(f"topic {topic} has format=batch", err=True)


async def _convert(link: HttpLink, topic: str) -> None:
    """Convert, and show the progress on a terminal. Raises: ServerError, CannotConnect, ConnectionLost."""
    async with aclosing(progress_reports(link, CONVERT_TOPIC(topic=topic))) as reports:
        last = await anext(reports)
        with ProgressLine(f"converting {topic}", last.total or None, unit="bytes") as shown:
            shown.advance(last.done)
            async for report in reports:
                if report.done > last.done:
                    shown.advance(report.done - last.done)
                    last = report
