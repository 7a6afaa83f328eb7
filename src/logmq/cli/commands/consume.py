"""`logmq consume`: print the messages of a topic or of one partition, up to the end or continuously."""

from __future__ import annotations

import gc
import os
import shlex
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, nullcontext
from dataclasses import dataclass, replace
from typing import NamedTuple

import click

from logmq.cli.consuming.decoding import Decoding, decoding_of
from logmq.cli.consuming.formats import Rendering, rendering_of
from logmq.cli.consuming.messages import Stage, grep
from logmq.cli.options.broker import Target, server_option, target_argument
from logmq.cli.options.parameters import CountParameter, Position, Quantity, Separator, is_offset, parse_seconds
from logmq.cli.output.standard_output import while_output_is_read, write_all
from logmq.cli.output.terminal import progress
from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S, TopicDescription
from logmq.client.errors import ClientError
from logmq.client.http_link import HttpLink
from logmq.client.records import (
    boundaries_of,
    offsets_at,
    takes_http,
)
from logmq.client.replies import Message
from logmq.client.requests import Offset
from logmq.model import Format
from logmq.remote import key_reading
from logmq.remote.group_position import GroupPosition
from logmq.remote.reading import Batch, Detail, Messages, MessageSource, RawRecord, describe
from logmq.runtime.interrupts import finish, run, run_until_terminated
from logmq.wire.http.records import SHOW_PARTITIONER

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
@click.option("--group", "-g", metavar="GROUP", help="Resume from this group's offsets, and commit them.")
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
    values become columns for pandas, Polars and DuckDB.
    """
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
        run(_print_key(server, target, key, Printer(rendering, decoding, [], None), is_history=history))
        return
    elif history:
        raise click.UsageError("--history needs --key")
    if follow and end is not None:
        raise click.UsageError("--follow cannot be used with --until")
    if ignore_case and pattern is None:
        raise click.UsageError("--ignore-case needs --grep")
    stages = [] if pattern is None else [grep(pattern, ignore_case=ignore_case)]
    printer = Printer(rendering, decoding, stages, count)
    gc.set_threshold(_GARBAGE_THRESHOLD)
    span = ReadSpan(start, end, follow, retry_s, form == "json" and not follow)
    if key is None:
        run_until_terminated(_consume(server, target, span, printer, group))
    else:
        run_until_terminated(printer.print_key(_followed(server, target.topic, key, span, printer), follows=True))


class ReadSpan(NamedTuple):
    """The range to read in each partition as the user wrote it, and how long to wait for a broker that goes away."""

    start: str
    end: str | None
    follows: bool
    retry_s: float
    is_export: bool = False


async def _print_key(server: Address, target: Target, key: str, printer: Printer, *, is_history: bool) -> None:
    """Print all messages with a key, or the newest. A deletion is left out, unless the format can show it."""
    decodes = await printer.asks_broker(server, target.topic)
    if is_history:
        batches = key_reading.history(server, target.topic, target.index, os.fsencode(key), decodes=decodes)
        await printer.print_key(batches, follows=False)
    else:
        partition, found = await key_reading.newest(server, target.topic, target.index, key, decodes=decodes)
        shown = found if printer.decoding is None else await printer.decoding.decode(found)
        sys.stdout.buffer.write(printer.rendering.head + printer.rendering.render(partition, shown))


async def _followed(
    server: Address, topic: str, key: str, span: ReadSpan, printer: Printer
) -> AsyncGenerator[Batch, None]:
    start = "earliest" if await key_reading.wait_for_topic(server, topic, span.retry_s) else span.start
    decodes = await printer.asks_broker(server, topic)
    async with aclosing(
        key_reading.follow(server, topic, os.fsencode(key), start, span.retry_s, decodes=decodes)
    ) as batches:
        async for batch in batches:
            yield batch


async def _consume(server: Address, target: Target, span: ReadSpan, printer: Printer, group: str | None) -> None:
    """Print the messages of a partition or a topic, from the offsets of `group` if it has any."""
    source = await _source(server, target, span, printer)
    if span.is_export and source.detail is not Detail.VALUES and len(source.starts) > 1:
        source = await _in_key_order(source)
    if group is None:
        await printer.print(source)
        return
    is_plain = source.topic.format == Format.PLAIN
    place = GroupPosition(server, group, target.topic, is_plain, retry_s=span.retry_s, is_http_only=source.is_http_only)
    async with aclosing(place):
        if span.follows:
            await place.join()
        committed = await place.committed(source.starts)
        _check_offsets(group, committed, source.topic, whole_topic=target.index is None)
        if span.start != "earliest" and not span.start.isdigit():
            committed |= await _commit_starts(source, place, committed)
        await printer.print(replace(source, starts={**source.starts, **committed}), place)


async def _in_key_order(source: MessageSource) -> MessageSource:
    """An export has the messages from before keys moved first, since its lines do not say where that was."""
    name = source.topic.name
    async with HttpLink(source.server) as link:
        boundaries = await boundaries_of(link, name)
        if not any(map(any, boundaries)):
            return source
        key_hash = (await link.call(SHOW_PARTITIONER(topic=name))).partitioner

    advice = f"import this with --spread, into a topic with key.hash={key_hash}"
    click.echo(f"logmq: the keys of {name} have moved between partitions; {advice}", err=True)
    source = replace(source, boundaries=boundaries)
    if source.readable_count <= len(boundaries):
        click.echo(
            "logmq: warning: this ends where they moved, since an open transaction hides earlier messages", err=True
        )
    return source


async def _commit_starts(source: MessageSource, place: GroupPosition, committed: Mapping[int, int]) -> dict[int, int]:
    """Commit and return the start of each partition that has no offset yet.

    A position such as `latest`, `-10` or `15m` moves, so the next run would skip messages if this one prints none.
    """
    starts = {}
    for partition in source.topic.partitions:
        index = partition.index
        if index in source.starts and index not in committed:
            start = source.starts[index]
            starts[index] = start if isinstance(start, int) else partition.high_watermark
            await finish(place.commit(index, starts[index]))
    return starts


async def _source(server: Address, target: Target, span: ReadSpan, printer: Printer) -> MessageSource:
    """Resolve the range to offsets. Without --follow, reading stops at the current end, since the topic may grow."""
    topic, needs_http = await describe(server, target.topic)
    detail = await _detail(server, topic, printer)
    partitions = [each.index for each in topic.partitions] if target.index is None else [target.index]
    if len(partitions) > 1 and (span.start.isdigit() or (span.end or "").isdigit()):
        raise click.UsageError(
            f"each of the {len(partitions)} partitions has its own offsets: name one, such as {topic.name}/0"
        )
    ends = {} if span.follows else {each.index: each.high_watermark for each in topic.partitions}
    if span.end is not None:
        ends |= await offsets_at(server, topic.name, partitions, span.end)
    starts: Mapping[int, Offset]
    if is_offset(span.start):
        offset: Offset = int(span.start) if span.start.isdigit() else "latest" if span.start == "latest" else "earliest"
        starts = dict.fromkeys(partitions, offset)
    else:
        starts = await offsets_at(server, topic.name, partitions, span.start)
    count = None if printer.stages else printer.count
    return MessageSource(
        server, topic, target.index, detail, starts, ends, span.follows, count, span.retry_s, needs_http
    )


def _check_offsets(group: str, offsets: Mapping[int, int], description: TopicDescription, *, whole_topic: bool) -> None:
    """Fail if unread messages were deleted, and name the commands that skip them. Raises: ClientError."""
    starts = {each.index: each.log_start_offset for each in description.partitions}
    behind = [index for index, offset in offsets.items() if offset < starts.get(index, 0)]
    if not behind:
        return
    topic, first = description.name, behind[0]
    is_whole = whole_topic and all(offset <= starts[index] for index, offset in offsets.items())
    targets = [topic] if is_whole else [f"{topic}/{index}" for index in behind]
    commands = "; ".join([f"logmq group seek {shlex.quote(group)} {target} earliest" for target in targets])
    raise ClientError(
        f"group {group!r} is at offset {offsets[first]} of {topic}/{first}, but the messages before offset"
        f" {starts[first]} were deleted (OFFSET_OUT_OF_RANGE); to continue with the oldest remaining ones, run:"
        f" {commands}"
    )


async def _detail(server: Address, topic: TopicDescription, printer: Printer) -> Detail:
    """How much of each message the output needs, as far as the port provides it."""
    rendering, decoding = printer.rendering, printer.decoding
    is_whole = rendering.whole and topic.format != Format.PLAIN
    if not is_whole and decoding is None:
        return Detail.VALUES
    if (rendering.can_omit or not is_whole) and not await takes_http(server, topic.name, CONNECT_TIMEOUT_S):
        if is_whole:
            click.echo("this port accepts only the text protocol, which has no keys, headers or timestamps", err=True)
        return Detail.VALUES
    if await printer.asks_broker(server, topic.name):
        return Detail.DECODED
    return Detail.RECORDS if is_whole else Detail.VALUES


async def _next_of(batches: AsyncIterator[Batch], *, follows: bool) -> Batch | None:
    """The next messages; None at the end. Raises: BrokenPipeError: it `follows`, and nobody would read them."""
    async with while_output_is_read() if follows else nullcontext():
        return await anext(batches, None)


@dataclass(frozen=True, slots=True)
class Printer:
    """Prints what the stages leave of the messages, at most `count` of them."""

    rendering: Rendering
    decoding: Decoding | None
    stages: Sequence[Stage]
    count: int | None

    async def asks_broker(self, server: Address, topic: str) -> bool:
        """Whether the broker should decode the messages."""
        return self.decoding is not None and await self.decoding.asks_broker(server, topic)

    async def print(self, source: MessageSource, place: GroupPosition | None = None) -> None:
        """Print the messages as they arrive; `place` then commits how far they were read."""
        follows = source.follows
        # On a terminal the messages themselves show the progress.
        shows = not follows and not sys.stdout.isatty()
        left, reached = self.count, dict[int, int]()
        sys.stdout.buffer.write(self.rendering.head)
        with progress(f"from {source.topic.name}", source.length(), enabled=shows) as shown:
            async with aclosing(source.batches()) as batches:
                while left != 0 and (batch := await _next_of(batches, follows=follows)) is not None:
                    partition, received = batch
                    printed, last = await self._chosen(received, left)
                    if printed:
                        write_all(self.rendering.render(partition, printed))
                    if place is not None and isinstance(last, Message):
                        await finish(place.commit_after(partition, last))
                    elif place is not None:
                        await finish(place.commit(partition, last.next_offset))
                    shown.advance(last.next_offset - reached.get(partition, received[0].offset), len(received))
                    reached[partition] = last.next_offset
                    left = None if left is None else left - len(printed)

    async def print_key(self, batches: AsyncGenerator[Batch, None], *, follows: bool) -> None:
        """Print the messages of a key as they arrive."""
        left = self.count
        sys.stdout.buffer.write(self.rendering.head)
        async with aclosing(batches):
            while left != 0 and (batch := await _next_of(batches, follows=follows)) is not None:
                partition, received = batch
                printed, _ = await self._chosen(received, left)
                if printed:
                    write_all(self.rendering.render(partition, printed))
                left = None if left is None else left - len(printed)

    async def _chosen(self, received: Messages, left: int | None) -> tuple[Messages, Message | RawRecord]:
        """The messages to print, `left` at most, and the last one that was looked at, as it was received."""
        chosen = received if self.decoding is None else await self.decoding.decode(received)
        for stage in self.stages:
            chosen = stage(chosen)
        printed = chosen[:left]
        if len(printed) == len(chosen):
            return printed, received[-1]
        return printed, next(each for each in received if each.offset == printed[-1].offset)
