"""`logmq group list|describe|seek|delete`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from itertools import groupby

import click

from logmq.cli.broker_options import Target, server_option, target_argument
from logmq.cli.command_group import CommandGroup
from logmq.cli.consent import ask_to_delete
from logmq.cli.interrupts import run
from logmq.cli.options import format_option, yes_option
from logmq.cli.output import OutputFormat
from logmq.cli.table import print_table
from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.connection import CONNECT_TIMEOUT_S, GroupDescription
from logmq.client.http_link import HttpLink
from logmq.client.listings import ListedGroup, NoListing, listed_groups
from logmq.model import TopicPartition

_group = click.argument("name", metavar="GROUP", help="The group's name.")


@click.group(cls=CommandGroup)
def group() -> None:
    """List, describe, move and delete consumer groups."""


@group.command("list")
@server_option
@format_option
def list_groups(server: Address, output: OutputFormat) -> None:
    """List the groups."""
    groups = _listed(server)
    if output is OutputFormat.JSON:
        _print_json(groups)
    elif groups:
        print_table(["GROUP", "STATE", "MEMBERS", "LAG"][: len(groups[0])], [list(group.values()) for group in groups])
    else:
        click.echo("there are no groups yet; the first member or committed offset makes one", err=True)


def _listed(server: Address) -> list[dict[str, str | int]]:
    """The fields of each group: without its lag if the port takes only the text protocol."""

    async def listed() -> list[ListedGroup]:
        async with HttpLink(server, CONNECT_TIMEOUT_S) as link:
            return await listed_groups(link)

    try:
        return [
            {"name": each.name, "state": each.state, "members": each.members, "lag": each.lag} for each in run(listed())
        ]
    except NoListing:
        with Client(server) as client:
            return [{"name": each.name, "state": each.state, "members": each.member_count} for each in client.groups()]


@group.command()
@_group
@server_option
@format_option
def describe(name: str, server: Address, output: OutputFormat) -> None:
    """Show a group's members, committed offsets and lag."""
    with Client(server) as client:
        description = client.group(name)
    if output is OutputFormat.JSON:
        _print_json(_description_json(description))
    else:
        _print_description(description)


@group.command()
@_group
@target_argument
@click.argument("offset", help="A number, earliest or latest.")
@server_option
def seek(name: str, target: Target, offset: str, server: Address) -> None:
    """Set the offset from which a group without members continues."""
    with Client(server) as client:
        number = _offset(client, target.partition, offset)
        client.commit(name, target.topic, number, partition=target.partition.index)
    click.echo(f"group {name} continues from {number} in {target.partition}", err=True)


@group.command()
@_group
@yes_option
@server_option
def delete(name: str, yes: bool, server: Address) -> None:
    """Delete a group without members and its committed offsets."""
    if not yes:
        ask_to_delete(f"group {name} with all that it committed")
    with Client(server) as client:
        client.forget(name)
    click.echo(f"deleted group {name}", err=True)


def _offset(client: Client, partition: TopicPartition, text: str) -> int:
    """Turn the text into an offset from the partition's start to its end."""
    if text not in {"earliest", "latest"} and not (text.isascii() and text.isdigit()):
        raise click.UsageError(f"{text!r} is not an offset: use a number, earliest or latest")
    partitions = client.describe(partition.topic).partitions
    if partition.index >= len(partitions):
        raise click.UsageError(f"topic {partition.topic} has no partition {partition.index}")
    start, end = partitions[partition.index].log_start_offset, partitions[partition.index].high_watermark
    offset = {"earliest": start, "latest": end}.get(text)
    if offset is None:
        offset = int(text)
        if not start <= offset <= end:
            raise click.UsageError(f"{partition} has offsets from {start} to {end}, not {offset}")
    return offset


# -- output ------------------------------------------------------------------------------------------------------------


def _print_description(description: GroupDescription) -> None:
    summary = description.summary
    click.echo(f"group {summary.name}, {summary.state}, members: {summary.member_count}\n")
    if description.members:
        members = [(one.client_id, one.host, shown(one.partitions), one.member_id) for one in description.members]
        print_table(["CLIENT", "HOST", "READS", "MEMBER"], members)
        click.echo()
    print_table(
        ["TOPIC", "PARTITION", "OFFSET", "HIGH WATERMARK", "LAG"],
        [(each.topic, each.partition, each.offset, each.high_watermark, each.lag) for each in description.offsets],
        exact=("OFFSET", "HIGH WATERMARK"),
    )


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


def _print_json(document: object) -> None:
    click.echo(json.dumps(document, indent=2))
