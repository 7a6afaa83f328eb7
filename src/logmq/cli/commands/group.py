"""`logmq group list|describe|seek|delete`. group_queues.py has the subcommands for queues."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from itertools import groupby
from typing import Any

import click
import msgspec
from msgspec import UNSET

from logmq.cli.app import CommandGroup
from logmq.cli.jobs import group_queues
from logmq.cli.jobs.group_queues import STATES, group_argument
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
from logmq.cli.output.details import count_cell, details_of, end_header, print_transactions
from logmq.cli.output.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.listings import NoListing, listed_groups, needing_http
from logmq.client.records import offset_at
from logmq.client.requests import check_group
from logmq.remote import admin as over_text
from logmq.remote.calls import call, over_http
from logmq.remote.retries import CommandClient
from logmq.wire.http.groups import (
    DELETE_GROUP,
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
from logmq.wire.http.topics import DESCRIBE_TOPIC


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
        return over_text.groups(server)


@group.command()
@group_argument
@server_option
@format_option
def describe(name: str, server: Address, output: OutputFormat) -> None:
    """Show a group's members, offsets and lag, or its queues."""
    check_group(name)
    details = details_of(server, DESCRIBE_GROUP(group=name))
    if details is not None and details.type == "share":
        _describe_queues(server, _members_json(details), output)
        return
    document = over_text.group(server, name) if details is None else _document(details)
    if output is OutputFormat.JSON:
        print_json(msgspec.to_builtins(document))
    else:
        _print_description(document)
    if details is not None and details.damage is not None:
        click.echo(f"committed offsets may be lost or outdated, because {details.damage}", err=True)


def _describe_queues(server: Address, document: dict[str, Any], output: OutputFormat) -> None:
    name = document["name"]
    request = LIST_QUEUES_OF_GROUP(group=name)
    if output is OutputFormat.JSON:
        print_json(document | {"offsets": [], "queues": call(server, request.with_answer(dict))["queues"]})
        return
    queues = call(server, request).queues
    click.echo(f"group {name}, queues: {len(queues)}\n")
    group_queues.print_queues(queues)
    if document["readers"]:
        click.echo()
        _print_members(document["readers"])


for command in group_queues.COMMANDS:
    group.add_command(command)


@group.command()
@group_argument
@target_argument
@argument("position", type=Position(), help="An offset, earliest, latest, an age such as 2h, or a date and time.")
@server_option
def seek(name: str, target: Target, position: str, server: Address) -> None:
    """Set a group's committed offsets.

    The group must have no active members. All partitions of the topic are moved, unless you name one. In a queue,
    the messages before the position count as done, and the others become new jobs.

    A time such as 'yesterday 14:00' or 2026-01-31T14:00 is in this machine's time zone, unless it ends with Z or an
    offset such as +01:00.
    """
    check_group(name)
    if position.startswith("@"):
        _announce_time(int(position[1:]))
    try:
        topic = call(server, DESCRIBE_TOPIC(topic=target.topic).with_answer(dict))
    except NoListing:
        topic = over_text.topic(server, target.topic)
    partitions = [one for one in topic["partitions"] if target.index in {None, one["partition"]}]
    if not partitions:
        raise click.UsageError(f"topic {target.topic} has no partition {target.index}")

    if is_offset(position):
        offsets = {one["partition"]: _offset(target.topic, one, position) for one in partitions}
    else:
        offsets = _find_offsets(server, target.topic, [one["partition"] for one in partitions], position)
    _commit(server, name, target.topic, offsets)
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
        over_text.change(server, lambda client: client.forget(name), lambda: DELETE_GROUP(group=name))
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


def _find_offsets(server: Address, topic: str, partitions: Sequence[int], position: str) -> dict[int, int]:
    """The offset at which `logmq consume --from` would start in each partition."""

    async def find(link: HttpLink) -> dict[int, int]:
        return {index: await offset_at(link, topic, index, position) for index in partitions}

    with needing_http():
        return over_http(server, find)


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


def _commit(server: Address, name: str, topic: str, offsets: Mapping[int, int]) -> None:
    """Commit the offsets of several partitions: all or none, unless the port has no HTTP."""
    body = NewOffsets([NewOffset(topic, index, offset) for index, offset in offsets.items()])
    try:
        call(server, SET_OFFSETS(body, group=name))
    except NoListing as no_http:
        try:
            with CommandClient(server) as client:
                for index, offset in offsets.items():
                    client.commit(name, topic, offset, partition=index)
        except ServerError as error:
            if error.code == "GROUP_IN_USE":  # it works on queues, which only HTTP can move
                raise no_http from None
            raise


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


def _members_json(details: GroupAnswer) -> dict[str, Any]:
    """Clients choose their ids, so these are made safe to print, in the same way as by the text protocol."""
    readers = [
        {
            "member_id": _printable(one.member_id),
            "client_id": _printable(one.client_id).replace(" ", "_") or "-",
            "host": one.client_host or "-",
            "partitions": msgspec.to_builtins(one.partitions),
        }
        for one in details.members
    ]
    return {"name": details.group, "state": details.state, "members": len(readers), "readers": readers}


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() else "?" for letter in text)


def _document(details: GroupAnswer) -> dict[str, Any]:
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
        **_members_json(details),
        "offsets": [each for each in offsets if each["offset"] is not None],
        "uncommitted": [each for each in offsets if each["offset"] is None],
        **_lag_json(details),
        "open_transactions": details.open_transactions,
    }
