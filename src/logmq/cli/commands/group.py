"""`logmq group list|describe|seek|delete`. group_queues.py has the subcommands for queues."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any

import click
import msgspec
from msgspec import UNSET

from logmq.cli import group_queues
from logmq.cli.app import CommandGroup
from logmq.cli.broker_options import Target, TopicName, server_option, target_argument
from logmq.cli.details import count_cell, details_of, end_header, print_transactions
from logmq.cli.group_queues import STATES, group_argument
from logmq.cli.http_calls import call, over_http
from logmq.cli.options import OutputFormat, argument, ask_to_delete, format_option, yes_option
from logmq.cli.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.connection import GroupDescription
from logmq.client.errors import ServerError
from logmq.client.listings import NoListing, listed_groups
from logmq.client.replies import PartitionSummary
from logmq.model import TopicPartition
from logmq.wire.http.groups import (
    DESCRIBE_GROUP,
    SET_OFFSETS,
    GroupAnswer,
    GroupJobs,
    GroupLine,
    NewOffset,
    NewOffsets,
    OffsetAnswer,
)
from logmq.wire.http.queues import DELETE_QUEUE, LIST_QUEUES_OF_GROUP


@click.group(cls=CommandGroup)
def group() -> None:
    """Inspect and manage consumer groups and their queues."""


@group.command("list")
@server_option
@format_option
def list_groups(server: Address, output: OutputFormat) -> None:
    """List the groups."""
    groups = _listed(server)
    if output is OutputFormat.JSON:
        print_json(groups)
    elif groups:
        _print_groups(groups)
    else:
        click.echo("there are no groups yet; a group is created by its first member or offset commit", err=True)


def _print_groups(groups: Sequence[Mapping[str, Any]]) -> None:
    """Print a table of the groups that read logs, and one of those that work on queues."""
    readers = [
        [one["name"], one["state"], one["members"], *([_lag_text(one)] if "lag" in one else [])]
        for one in groups
        if "jobs" not in one
    ]
    counts = (*STATES, "workers", "problems")
    workers = [[one["name"], *map(one["jobs"].get, counts)] for one in groups if "jobs" in one]
    if readers:
        print_table(["GROUP", "STATE", "MEMBERS", "LAG"][: len(readers[0])], readers)
    if readers and workers:
        click.echo()
    if workers:
        print_table(["GROUP", *map(str.upper, counts)], workers)


def _listed(server: Address) -> list[dict[str, Any]]:
    """The fields of each group: without its lag if the port accepts only the text protocol."""
    try:
        return [
            {"name": each.group, "state": each.state, "members": each.member_count, "lag": each.lag, **_lag_json(each)}
            | ({} if each.jobs is UNSET else {"jobs": _jobs_json(each.jobs)})
            for each in over_http(server, listed_groups)
        ]
    except NoListing:
        with Client(server) as client:
            return [{"name": each.name, "state": each.state, "members": each.member_count} for each in client.groups()]


@group.command()
@group_argument
@server_option
@format_option
def describe(name: str, server: Address, output: OutputFormat) -> None:
    """Show a group's members, offsets and lag, or its queues."""
    with Client(server) as client:
        description = client.group(name)
    details = details_of(server, DESCRIBE_GROUP(group=name))
    if details is not None and details.type == "share":
        _describe_queues(server, description, output)
        return
    if output is OutputFormat.JSON:
        print_json(_description_json(description) | ({} if details is None else _details_json(details)))
    else:
        _print_description(description, details)
    if details is not None and details.damage is not None:
        click.echo(f"committed offsets may be lost or outdated, because {details.damage}", err=True)


def _describe_queues(server: Address, description: GroupDescription, output: OutputFormat) -> None:
    name = description.summary.name
    request = LIST_QUEUES_OF_GROUP(group=name)
    if output is OutputFormat.JSON:
        print_json(_description_json(description) | {"queues": call(server, request.with_answer(dict))["queues"]})
        return
    queues = call(server, request).queues
    click.echo(f"group {name}, queues: {len(queues)}\n")
    group_queues.print_queues(queues)
    if description.members:
        click.echo()
        _print_members(description)


for command in group_queues.COMMANDS:
    group.add_command(command)


@group.command()
@group_argument
@target_argument
@argument("offset", help="A number, earliest or latest.")
@server_option
def seek(name: str, target: Target, offset: str, server: Address) -> None:
    """Set a group's committed offsets.

    The group must have no active members. All partitions of the topic are moved, unless you name one. In a queue,
    the messages before the offset count as done, and the others become new jobs.
    """
    if offset not in {"earliest", "latest"} and not (offset.isascii() and offset.isdigit()):
        raise click.UsageError(f"{offset!r} is not an offset: use a number, earliest or latest")
    with Client(server) as client:
        partitions = [one for one in client.describe(target.topic).partitions if target.index in {None, one.index}]
        if not partitions:
            raise click.UsageError(f"topic {target.topic} has no partition {target.index}")
        offsets = {one.index: _offset(target.topic, one, offset) for one in partitions}
        is_simple = len(offsets) == 1 and not _has_queues(server, name)
        if is_simple or not _commit_together(server, name, target.topic, offsets):
            for index, number in offsets.items():
                client.commit(name, target.topic, number, partition=index)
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
        with Client(server) as client:
            client.forget(name)
    else:
        call(server, DELETE_QUEUE(group=name, topic=topic))
    click.echo(f"deleted {what}", err=True)


def _has_queues(server: Address, name: str) -> bool:
    with suppress(ServerError):  # the group is new, or may not be described
        details = details_of(server, DESCRIBE_GROUP(group=name))
        return details is not None and details.type == "share"
    return False


def _offset(topic: str, partition: PartitionSummary, text: str) -> int:
    """Turn the text into an offset from the partition's start to its end."""
    start, end = partition.log_start_offset, partition.high_watermark
    offset = {"earliest": start, "latest": end}.get(text)
    if offset is None:
        offset = int(text)
        if not start <= offset <= end:
            raise click.UsageError(f"{topic}/{partition.index} has offsets from {start} to {end}, not {offset}")
    return offset


def _commit_together(server: Address, name: str, topic: str, offsets: Mapping[int, int]) -> bool:
    """Commit the offsets of several partitions, all or none. Returns False if the port has no HTTP to do that."""
    body = NewOffsets([NewOffset(topic, index, offset) for index, offset in offsets.items()])
    with suppress(NoListing):
        call(server, SET_OFFSETS(body, group=name))
        return True
    return False


# -- output ------------------------------------------------------------------------------------------------------------


def _lag_json(lag: GroupLine | GroupAnswer | OffsetAnswer) -> dict[str, Any]:
    return {"lag_messages": lag.lag_records, "lag_messages_exact": lag.lag_records_exact, "lag_bytes": lag.lag_bytes}


def _jobs_json(jobs: GroupJobs) -> dict[str, int]:
    counts = {state: getattr(jobs, state) for state in STATES}
    return counts | {"workers": jobs.worker_count, "problems": jobs.problem_count}


def _lag_text(lag: Mapping[str, Any]) -> str:
    """`15 messages`, `120 bytes` or both. Older brokers report only `lag`, which has no unit."""
    counts = {"message": count_cell(lag["lag_messages"], exact=lag["lag_messages_exact"]), "byte": lag["lag_bytes"]}
    spec = "," if sys.stdout.isatty() else ""
    parts = [f"{count:{spec}} {unit}{'' if count == 1 else 's'}" for unit, count in counts.items() if count is not None]
    return " and ".join(parts) or f"{lag.get('lag', 0):{spec}}"


def _print_description(description: GroupDescription, details: GroupAnswer | None) -> None:
    summary = description.summary
    lag = "" if details is None else f", lag: {_lag_text(_lag_json(details))}"
    click.echo(f"group {summary.name}, {summary.state}, members: {summary.member_count}{lag}\n")
    if description.members:
        _print_members(description)
        click.echo()
    transactions = [] if details is None else details.open_transactions
    headers = ["TOPIC", "PARTITION", "OFFSET", end_header(transactions), "LAG"]
    rows: list[Sequence[Cell]] = [
        (each.topic, each.partition, each.offset, each.high_watermark, each.lag) for each in description.offsets
    ]
    if details is not None:
        headers.append("UNIT")
        rows = [_offset_row(each) for each in details.offsets]
    print_table(headers, rows, exact=headers[2:4])
    print_transactions(transactions)


def _print_members(description: GroupDescription) -> None:
    members = [(one.client_id, one.host, shown(one.partitions), one.member_id) for one in description.members]
    print_table(["CLIENT", "HOST", "READS", "MEMBER"], members)


def _offset_row(each: OffsetAnswer) -> Sequence[Cell]:
    place = (each.topic, each.partition, each.offset, each.last_stable_offset)
    if each.lag_bytes is not None:
        return (*place, each.lag_bytes, "bytes")
    return (*place, count_cell(each.lag_records, exact=each.lag_records_exact), "messages")


def shown(partitions: Sequence[TopicPartition]) -> str:
    """Ascending partitions in short form: `orders/0-3,7 payments/0`."""
    words = []
    for topic, group in groupby(partitions, key=lambda each: each.topic):
        ranges: list[list[int]] = []
        for each in group:
            if ranges and each.index == ranges[-1][-1] + 1:
                ranges[-1] = [ranges[-1][0], each.index]
            else:
                ranges.append([each.index])
        words.append(f"{topic}/{','.join('-'.join(map(str, one)) for one in ranges)}")
    return " ".join(words) or "-"


def _description_json(description: GroupDescription) -> dict[str, object]:
    summary = description.summary
    return {
        "name": summary.name,
        "state": summary.state,
        "members": summary.member_count,
        "readers": [
            {
                "member_id": one.member_id,
                "client_id": one.client_id,
                "host": one.host,
                "partitions": [{"topic": each.topic, "partition": each.index} for each in one.partitions],
            }
            for one in description.members
        ],
        "offsets": [
            {
                "topic": each.topic,
                "partition": each.partition,
                "offset": each.offset,
                "high_watermark": each.high_watermark,
                "lag": each.lag,
            }
            for each in description.offsets
        ],
    }


def _details_json(details: GroupAnswer) -> dict[str, object]:
    offsets = [
        {
            "topic": each.topic,
            "partition": each.partition,
            "offset": each.offset,
            "last_stable_offset": each.last_stable_offset,
            "log_end_offset": each.log_end_offset,
            "high_watermark": each.last_stable_offset,
            "lag": each.lag,
            **_lag_json(each),
        }
        for each in details.offsets
    ]
    return {
        "offsets": [each for each in offsets if each["offset"] is not None],
        "uncommitted": [each for each in offsets if each["offset"] is None],
        **_lag_json(details),
        "open_transactions": msgspec.to_builtins(details.open_transactions),
    }
