"""`logmq consume`: print the messages of a topic or of one partition, up to the end or continuously."""

import gc
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, nullcontext
from dataclasses import dataclass

import click

from logmq.cli.consuming.decoding import Decoding, decoding_of
from logmq.cli.consuming.formats import Rendering, rendering_of
from logmq.cli.consuming.messages import grep
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import Target, server_option, target_argument
from logmq.cli.options.parameters import CountParameter, Position, Quantity, Separator, parse_seconds
from logmq.cli.options.typed_names import NameOf, suggest_before_creating
from logmq.cli.output.standard_output import while_output_is_read, write_all
from logmq.cli.output.terminal import ProgressLine
from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.replies import Message
from logmq.remote import key_reading
from logmq.remote.group_position import GroupPosition
from logmq.remote.reading import Batch, Messages, MessageSource, RawRecord
from logmq.runtime.interrupts import run, run_until_terminated

_EXPORT_FORMATS = ("json", "jsonl", "csv")
_GARBAGE_THRESHOLD = 100_000
"""Messages form no reference cycles, and collecting garbage at the default threshold takes 25% of the CPU time."""


@click.command()
@target_argument
@click.option(
    "start",
    "--from",
    type=Position(),
    default="earliest",
    help="Where to start: an offset, earliest, latest, -10 (the last ten), 15m (15 minutes ago), or a date and time.",
)
@click.option("end", "--until", type=Position(), help="Stop before this position, written like --from.")
@click.option("--count", "-n", type=CountParameter(min=0), help="Stop after this many messages.")
@click.option("--follow", "-f", is_flag=True, help="Keep running and print new messages as they arrive.")
@click.option(
    "retry_ms",
    "--retry",
    type=Quantity("duration", parse_seconds, "30s or 10m", minimum=1),
    help=f"How long to wait for a broker that goes away; {CONNECT_TIMEOUT_S:g}s by default.",
)
@click.option(
    "--group", "-g", type=NameOf("group"), metavar="GROUP", help="Resume from this group's offsets, and commit them."
)
@click.option(
    "--key", "-k", metavar="KEY", help="Print only the newest message with this key; with --follow, all of them."
)
@click.option("--history", is_flag=True, help="With --key, print all messages with that key, oldest first.")
@click.option(
    "pattern", "--grep", metavar="PATTERN", help="Print only messages whose value matches a regular expression."
)
@click.option("--ignore-case", "-i", is_flag=True, help="Make --grep case-insensitive.")
@click.option(
    "form", "--format", metavar="FORMAT", help="raw, text, json, jsonl, csv, or a pattern such as '%k %v\\n'."
)
@click.option("--key-separator", type=Separator(), help="Print the key and this separator before each value.")
@click.option(
    "--decode/--no-decode", default=None, help="Print Avro, Protobuf and others as JSON; the default on a terminal."
)
@click.option(
    "--schema",
    metavar="FILE",
    help="Decode values with a local schema: order.avsc, a JSON Schema, or shop.desc:shop.Order.",
)
@click.option("--registry", metavar="URL", help="Decode with this schema registry.")
@server_option
def consume(
    target: Target,
    start: str,
    end: str | None,
    count: int | None,
    follow: bool,
    retry_ms: int | None,
    group: str | None,
    key: str | None,
    history: bool,
    pattern: str | None,
    ignore_case: bool,
    form: str | None,
    key_separator: str | None,
    decode: bool | None,
    schema: str | None,
    registry: str | None,
    server: Address,
) -> None:
    """Print the messages of a topic.

    Without --follow, it prints one partition after the other, and stops at the messages that existed when it started.
    With --follow, it prints the messages of all partitions as they arrive.

    With --group it starts at the group's committed offset, or at --from if there is none, and commits what was printed,
    so that the next run continues from there.

    The default format is raw (each value and a newline), or on a terminal text, which escapes control characters. The
    output of --format json can be restored with `logmq produce --format json`. With --format jsonl, the fields of JSON
    values become columns for pandas, Polars and DuckDB. If an open transaction hides messages for more than ten
    seconds, an export as json, jsonl or csv fails instead of ending early. Other formats end early, with a warning.
    """
    if follow or group is not None:
        suggest_before_creating()
    rendering, decoding = rendering_of(form, key_separator, target.topic), decoding_of(decode, schema, registry, form)
    retry_s = CONNECT_TIMEOUT_S if retry_ms is None else retry_ms / 1000
    if key is not None and follow:
        if (group, end, target.index) != (None,) * 3 or start not in {"earliest", "latest"}:
            raise click.UsageError(
                "--key with --follow cannot be used with --group, --until, a partition, or a --from other than latest"
            )
    elif key is not None:
        if (group, count, end, pattern) != (None,) * 4 or start != "earliest":
            raise click.UsageError("--key cannot be used with --group, --count, --from, --until or --grep")
        run(_print_key(server, target, key, Printer(rendering, decoding), is_history=history))
        _exit_if_undecoded(decoding)
        return
    elif history:
        raise click.UsageError("--history needs --key")
    if follow and end is not None:
        raise click.UsageError("--follow cannot be used with --until")
    if ignore_case and pattern is None:
        raise click.UsageError("--ignore-case needs --grep")
    search = None if pattern is None else grep(pattern, ignore_case=ignore_case)
    printer = Printer(rendering, decoding, search, count, follow)

    async def print_topic() -> None:
        limit = None if search else count
        source = await MessageSource.open(server, target.topic, target.index, limit, retry_s, follows=follow)
        source = await source.with_detail(whole=rendering.whole, can_omit=rendering.can_omit, decodes=printer.decodes)
        _check_range(source, start, end)
        hidden = None
        if not follow and group is None:
            source, hidden = await _around_transactions(source, printer, start, end, is_export=form in _EXPORT_FORMATS)
        source = await source.between(start, end)
        if form == "json" and not follow:
            source = await source.in_key_order()

        if group is None:
            has_reached_count = await printer.print_source(source)
            if hidden is not None and not has_reached_count:
                click.echo(f"logmq: warning: the output ends early, since {hidden}", err=True)
        else:
            async with aclosing(GroupPosition(source, group)) as position:
                source = await position.resume(commits_starts=start != "earliest" and not start.isdigit())
                await printer.print_source(source, position)

    async def follow_key(followed: bytes) -> None:
        await printer.print(key_reading.follow(server, target.topic, followed, start, retry_s, decodes=printer.decodes))

    gc.set_threshold(_GARBAGE_THRESHOLD)
    run_until_terminated(print_topic() if key is None else follow_key(os.fsencode(key)))
    _exit_if_undecoded(decoding)


def _exit_if_undecoded(decoding: Decoding | None) -> None:
    if decoding is not None and decoding.has_failed:
        raise SystemExit(ExitCode.REFUSED)


def _check_range(source: MessageSource, start: str, end: str | None) -> None:
    if len(source.starts) > 1 and (start.isdigit() or (end or "").isdigit()):
        problem = f"each of the {len(source.starts)} partitions has its own offsets"
        raise click.UsageError(f"{problem}: name one, such as {source.topic.name}/0")


async def _around_transactions(
    source: MessageSource, printer: Printer, start: str, end: str | None, *, is_export: bool
) -> tuple[MessageSource, str | None]:
    """The source to print, and the open transaction that still hides some of its messages, if there is one.

    An export waits for the hidden messages, unless the others are enough for its count. Raises: ServerError.
    """
    hidden = await source.hidden_before(end)
    if not is_export:
        return source, hidden
    if hidden is not None and await printer.would_reach_count(await source.between(start, end)):
        return source, hidden
    return await source.past_transactions(end), None


async def _print_key(server: Address, target: Target, key: str, printer: Printer, *, is_history: bool) -> None:
    """Print all messages with a key, or the newest. A deletion is left out, unless the format can show it."""
    decodes = printer.decodes
    if is_history:
        await printer.print(key_reading.history(server, target.topic, target.index, os.fsencode(key), decodes=decodes))
    else:
        partition, found = await key_reading.newest(server, target.topic, target.index, key, decodes=decodes)
        shown = found if printer.decoding is None else await printer.decoding.decode(found)
        sys.stdout.buffer.write(printer.rendering.head + printer.rendering.render(partition, shown))


@dataclass(frozen=True, slots=True)
class Printer:
    """Prints the messages that `search` keeps, at most `count` of them."""

    rendering: Rendering
    decoding: Decoding | None
    search: Callable[[Messages], Messages] | None = None
    count: int | None = None
    follows: bool = False

    @property
    def decodes(self) -> bool:
        """Whether the broker should decode the messages."""
        return self.decoding is not None and self.decoding.is_by_broker

    async def would_reach_count(self, source: MessageSource) -> bool:
        """Whether there is a `count`, and the source has that many messages to print. This reads those messages."""
        if self.count is None:
            return False
        left = self.count
        async with aclosing(source.batches()) as batches:
            while left != 0 and (batch := await anext(batches, None)) is not None:
                _, received = batch
                chosen, _ = await self._chosen(received, left)
                left -= len(chosen)
        return left == 0

    async def print_source(self, source: MessageSource, position: GroupPosition | None = None) -> bool:
        """`print` a topic's messages, with a progress bar unless they go to a terminal or have no end."""
        has_bar = not self.follows and not sys.stdout.isatty()
        with ProgressLine(f"from {source.topic.name}", source.length(), enabled=has_bar) as bar:
            return await self.print(source.batches(), position, bar)

    async def print(
        self, batches: AsyncGenerator[Batch], position: GroupPosition | None = None, bar: ProgressLine | None = None
    ) -> bool:
        """Print messages as they arrive; `position` then commits them. Returns whether the `count` was reached."""
        left = self.count
        reached: dict[int, int] = {}
        sys.stdout.buffer.write(self.rendering.head)
        async with aclosing(batches):
            while left != 0 and (batch := await self._next_of(batches)) is not None:
                partition, received = batch
                printed, last = await self._chosen(received, left)
                if printed:
                    write_all(self.rendering.render(partition, printed))
                if position is not None:
                    await position.commit_after(partition, last)
                if bar is not None:
                    bar.advance(last.next_offset - reached.get(partition, received[0].offset), len(received))
                reached[partition] = last.next_offset
                left = None if left is None else left - len(printed)
        return left == 0

    async def _next_of(self, batches: AsyncIterator[Batch]) -> Batch | None:
        """The next messages; None at the end. Raises: BrokenPipeError: it follows, and nobody would read them."""
        async with while_output_is_read() if self.follows else nullcontext():
            return await anext(batches, None)

    async def _chosen(self, received: Messages, left: int | None) -> tuple[Messages, Message | RawRecord]:
        """The messages to print, `left` at most, and the last one that was looked at, as it was received."""
        chosen = received if self.decoding is None else await self.decoding.decode(received)
        if self.search is not None:
            chosen = self.search(chosen)
        printed = chosen[:left]
        if len(printed) == len(chosen):
            return printed, received[-1]
        return printed, next(each for each in received if each.offset == printed[-1].offset)
