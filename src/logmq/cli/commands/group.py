"""`logmq group list|describe|seek|delete`. group_queues.py has the subcommands for queues."""

import sys
import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from itertools import groupby
from typing import Any

import click
import msgspec

from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.jobs import busy_keys, group_positions, group_queues, group_settings
from logmq.cli.jobs.group_queues import group_argument
from logmq.cli.options.broker import Target, TopicName, server_option, target_argument
from logmq.cli.options.parameters import (
    OutputFormat,
    Position,
    argument,
    ask_to_delete,
    format_option,
    is_offset,
    show_time,
    yes_option,
)
from logmq.cli.options.typed_names import NameOf, force_option, refuse_typos
from logmq.cli.output.details import count_cell, end_header, print_transactions
from logmq.cli.output.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.records import offsets_at
from logmq.client.requests import check_group
from logmq.remote import admin
from logmq.remote.calls import call
from logmq.remote.known_names import corrections
from logmq.values.escaping import visible_line
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import DELETE_QUEUE, QueueAnswer


@click.group(cls=CommandGroup)
def group() -> None:
    """Inspect and manage consumer groups and their queues."""


@group.command("list")
@server_option
@format_option
def list_groups(server: Address, output: OutputFormat) -> None:
    """List the groups."""
    groups = admin.list_groups(server)
    if output is OutputFormat.JSON:
        print_json(groups)
    elif groups:
        _print_groups(groups)
    else:
        click.echo("there are no groups yet; a group is created by its first member or offset commit", err=True)


def _print_groups(groups: Sequence[Mapping[str, Any]]) -> None:
    """Print a table of the groups that read logs, and one of those that work on queues."""
    readers = [
        [one["name"], one["state"], one["members"], *([_lag_text(one)] if "lag_bytes" in one else [])]
        for one in groups
        if "jobs" not in one
    ]
    workers = [_worker_row(one["name"], one["jobs"]) for one in groups if "jobs" in one]
    if readers:
        print_table(["GROUP", "STATE", "MEMBERS", "LAG"][: len(readers[0])], readers)
    if readers and workers:
        click.echo()
    if workers:
        print_table(["GROUP", *group_queues.STATE_HEADERS, "WORKERS", "PROBLEMS"], workers)
    for one in groups:
        if one.get("has_losses"):
            loss = f"messages were deleted before group {one['name']} had read them"
            click.echo(visible_line(f"{loss}; `logmq group describe` says how many"), err=True)


def _worker_row(name: str, jobs: Mapping[str, int]) -> list[Cell]:
    return [name, *group_queues.state_cells(jobs), jobs["workers"], jobs["problems"]]


@group.command()
@group_argument
@server_option
@format_option
def describe(name: str, server: Address, output: OutputFormat) -> None:
    """Show a group's members, offsets and lag, or its queues."""
    check_group(name)
    document, damage = admin.describe_group(server, name)
    if output is OutputFormat.JSON:
        print_json(document)
    elif "queues" in document:
        _print_queues(document)
    else:
        _print_description(document)
    if damage is not None:
        click.echo(f"committed offsets may be lost or outdated, because {damage}", err=True)
        raise SystemExit(ExitCode.REFUSED)


def _print_queues(document: dict[str, Any]) -> None:
    queues = decode_answer(msgspec.json.encode(document["queues"]), list[QueueAnswer])
    click.echo(f"group {document['name']}, queues: {len(queues)}\n")
    group_queues.print_queues(queues)
    if document["readers"]:
        click.echo()
        _print_members(document["readers"])


for command in (*group_queues.COMMANDS, group_settings.settings, busy_keys.keys):
    group.add_command(command)


@group.command()
@group_argument
@target_argument
@argument(
    "position",
    type=Position(),
    required=False,
    help="An offset, earliest, latest, an age such as 2h, or a date and time.",
)
@click.option(
    "source",
    "--from-group",
    type=NameOf("group"),
    metavar="GROUP",
    help="In place of POSITION, where this group has got to.",
)
@click.option(
    "is_handler", "--handler", is_flag=True, help="The group is for handlers, so create its queue if necessary."
)
@force_option
@server_option
def seek(
    name: str, target: Target, position: str | None, source: str | None, is_handler: bool, force: bool, server: Address
) -> None:
    """Set a group's committed offsets.

    The group must have no active members. All partitions of the topic are moved, unless you name one. In a queue,
    the messages before the position count as done, and the others become new jobs.

    A new group becomes a group of consumers, which no handler can use. To let a handler go on where a consumer has
    stopped, give the handler a new group, and run this before its first worker starts:

    \b
        logmq group seek billing-handler orders --handler --from-group billing

    With both options, the command never moves a handler back, so it can be repeated.

    A time such as 'yesterday 14:00' or 2026-01-31T14:00 is in this machine's time zone, unless it ends with Z or an
    offset such as +01:00.
    """
    if (position is None) == (source is None):
        raise click.UsageError(
            "Missing argument 'POSITION'." if source is None else "pass POSITION or --from-group, not both"
        )
    check_group(name)
    if source is None and not force:  # with --from-group, the group is usually new, and named after the other
        refuse_typos(corrections(server, [("group", name)]))
    if position is not None and position.startswith("@"):
        _announce_time(int(position[1:]))
    described = admin.describe_partitions(server, target.topic)
    partitions = [one for one in described if target.index in {None, one["partition"]}]
    if not partitions:
        raise click.UsageError(f"topic {target.topic} has no partition {target.index}")

    if source is not None:
        offsets = group_positions.committed_by(server, source, target.topic, partitions)
    elif position is not None and is_offset(position):
        offsets = {one["partition"]: _offset(target.topic, one, position) for one in partitions}
    else:
        indexes = [one["partition"] for one in partitions]
        offsets = call(server, lambda link: offsets_at(link, target.topic, indexes, str(position)))
    if is_handler and source is not None:
        offsets = group_positions.not_reached_by(server, name, target.topic, partitions, offsets)
        if not offsets:
            click.echo("nothing was changed; to handle events again, pass a position instead of --from-group", err=True)
            return
    if is_handler:
        group_positions.prepare_for_handlers(server, name, target.topic)
    admin.set_offsets(server, name, target.topic, offsets, skip_copies=position == "latest")
    for index, number in offsets.items():
        click.echo(f"group {name} continues from {number} in {target.topic}/{index}", err=True)


@group.command()
@group_argument
@click.option("topic", "--queue", type=TopicName(), help="Delete only the group's queue for this topic.")
@yes_option
@server_option
def delete(name: str, topic: str | None, yes: bool, server: Address) -> None:
    """Delete an inactive group and its committed offsets or queues."""
    what = f"group {name}" if topic is None else f"the queue of group {name} for {topic}"
    if not yes:
        ask_to_delete(what if topic else f"{what} and its committed offsets or queues")
    if topic is None:
        admin.delete_group(server, name)
    else:
        call(server, DELETE_QUEUE(group=name, topic=topic))
    click.echo(f"deleted {what}", err=True)


def _announce_time(time_ms: int) -> None:
    """Say how a time was understood. Raises: UsageError: it is in the future, as a wrong time zone can make it."""
    if time_ms > time.time() * 1000:
        raise click.UsageError(
            "this time is in the future, so the group would skip every message; check the time zone, or use latest"
        )
    local = datetime.fromtimestamp(time_ms / 1000).astimezone()
    click.echo(f"seeking to {local:%Y-%m-%d %H:%M:%S %Z} ({show_time(time_ms)})", err=True)


def _offset(topic: str, partition: Mapping[str, int], text: str) -> int:
    """Turn the text into an offset from the partition's start to its end."""
    start = partition["log_start_offset"]
    end = partition["high_watermark"]
    offset = {"earliest": start, "latest": end}.get(text)
    if offset is None:
        offset = int(text)
        if not start <= offset <= end:
            raise click.UsageError(f"{topic}/{partition['partition']} has offsets from {start} to {end}, not {offset}")
    return offset


# -- output ------------------------------------------------------------------------------------------------------------


def _lag_text(lag: Mapping[str, Any]) -> str:
    """`15 messages`, `120 bytes` or both."""
    counts = {"message": count_cell(lag["lag_messages"], exact=lag["lag_messages_exact"]), "byte": lag["lag_bytes"]}
    spec = "," if sys.stdout.isatty() else ""
    parts = [f"{count:{spec}} {unit}{'' if count == 1 else 's'}" for unit, count in counts.items() if count is not None]
    return " and ".join(parts) or "0"


def _print_description(document: dict[str, Any]) -> None:
    has_units = "lag_bytes" in document
    lag = f", lag: {_lag_text(document)}" if has_units else ""
    click.echo(f"group {document['name']}, {document['state']}, members: {document['members']}{lag}\n")
    if document["readers"]:
        _print_members(document["readers"])
        click.echo()

    transactions = document.get("open_transactions", [])
    headers = ["TOPIC", "PARTITION", "OFFSET", end_header(transactions), "LAG"]
    if has_units:
        headers.append("UNIT")
    rows = sorted(map(_offset_row, document["offsets"] + document.get("uncommitted", [])))
    print_table(headers, rows, exact=headers[2:4])
    print_transactions(transactions)
    for each in document["offsets"]:
        if "lost" in each:
            _print_loss(each)


def _print_loss(each: Mapping[str, Any]) -> None:
    unit = "message" if each["lag_bytes"] is None else "byte"
    amount = f"{each['lost']:,} {unit}{'' if each['lost'] == 1 else 's'}"
    place = f"{each['topic']}/{each['partition']}"
    click.echo(f"lost: {amount} of {place}, deleted before the group had read them; the lag leaves them out", err=True)


def _print_members(readers: Sequence[Mapping[str, Any]]) -> None:
    rows = [(one["client_id"], one["host"], _shown(one["partitions"]), one["member_id"]) for one in readers]
    print_table(["CLIENT", "HOST", "READS", "MEMBER"], rows)


def _offset_row(each: Mapping[str, Any]) -> tuple[Cell, ...]:
    place = (each["topic"], each["partition"], each["offset"], each["high_watermark"])
    if "lag_bytes" not in each:
        return (*place, each["lag"])
    if each["lag_bytes"] is not None:
        return (*place, each["lag_bytes"], "bytes")
    return (*place, count_cell(each["lag_messages"], exact=each["lag_messages_exact"]), "messages")


def _shown(partitions: Sequence[Mapping[str, Any]]) -> str:
    """Ascending partitions in short form: `orders/0-3,7 payments/0`."""
    words = []
    for topic, group in groupby(partitions, key=lambda each: each["topic"]):
        ranges: list[list[int]] = []
        for each in group:
            if ranges and each["partition"] == ranges[-1][-1] + 1:
                ranges[-1] = [ranges[-1][0], each["partition"]]
            else:
                ranges.append([each["partition"]])
        words.append(f"{topic}/{','.join('-'.join(map(str, one)) for one in ranges)}")
    return " ".join(words) or "-"
