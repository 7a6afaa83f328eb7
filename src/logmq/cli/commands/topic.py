"""`logmq topic list|create|describe|alter|copy|convert|empty|delete`."""

from contextlib import suppress
from typing import Any

import click

from logmq.cli.app import CommandGroup
from logmq.cli.copying.topic_copy import convert, copy, stored_as_option
from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import (
    OutputFormat,
    ask_to_delete,
    format_option,
    partitions_option,
    settings_option,
    yes_option,
)
from logmq.cli.output.details import count_cell, end_header, print_transactions
from logmq.cli.output.terminal import Cell, print_json, print_list, print_table
from logmq.client.address import Address
from logmq.errors import LogMQError
from logmq.model import Format, asks_for_compression, plain_compression_warning
from logmq.remote import admin
from logmq.remote.calls import over_http
from logmq.wire.http.topics import EMPTY_TOPIC


@click.group(cls=CommandGroup)
def topic() -> None:
    """List, create, describe, alter, copy, convert, empty and delete topics."""


@topic.command("list")
@click.option("every", "--all", "-a", is_flag=True, help="Include internal topics.")
@server_option
@format_option
def list_topics(every: bool, server: Address, output: OutputFormat) -> None:
    """List the topics."""
    topics = admin.list_topics(server, internal=every)
    headers = ["TOPIC", "PARTITIONS", "FORMAT"]
    rows: list[list[Cell]] = [[one["name"], one["partitions"], one["format"]] for one in topics]
    if topics and "size_bytes" in topics[0]:
        headers += ["MESSAGES", "SIZE", "COMPACTED"]
        for row, one in zip(rows, topics, strict=True):
            compacted = {True: "yes", False: "no"}.get(one["compacted"], "-")
            count = 0 if one["size_bytes"] == 0 else count_cell(one["messages"], exact=one["messages_exact"])
            row.extend([count, one["size_bytes"], compacted])
    print_list(output, topics, headers, rows, "there are no topics yet; a topic is created by its first message")


@topic.command()
@topic_argument
@partitions_option
@settings_option
@stored_as_option
@server_option
def create(
    topic: str,
    partitions: int | None,
    settings: tuple[tuple[str, str], ...],
    stored_as: Format | None,
    server: Address,
) -> None:
    """Create a topic. Settings that you omit follow the broker's defaults."""
    chosen = dict(settings)
    partitions = _partition_count(partitions, chosen)
    if stored_as is not None:
        chosen["format"] = stored_as.value
    admin.create_topic(server, topic, partitions, chosen)
    click.echo(f"created topic {topic}", err=True)
    _report_ignored(server, topic, chosen)
    if "format" not in chosen:
        _explain_open_format(server, topic)


@topic.command()
@topic_argument
@server_option
@format_option
def describe(topic: str, server: Address, output: OutputFormat) -> None:
    """Show a topic's settings, partitions and open transactions."""
    document = admin.describe_topic(server, topic)
    if output is OutputFormat.JSON:
        print_json(document)
    else:
        _print_description(document)
    _report_unused_codec(document, {name: one["value"] for name, one in document["settings"].items()})


@topic.command()
@topic_argument
@partitions_option
@settings_option
@click.option("--reset", "-r", metavar="NAME", multiple=True, help="Reset a setting to the broker's default.")
@server_option
def alter(
    topic: str,
    partitions: int | None,
    settings: tuple[tuple[str, str], ...],
    reset: tuple[str, ...],
    server: Address,
) -> None:
    """Change a topic's settings, or add partitions."""
    chosen = dict(settings) | dict.fromkeys(reset, "default")
    partitions = _partition_count(partitions, chosen)
    if partitions is None and not chosen:
        raise click.UsageError("nothing to change: give --set, --reset or --partitions")
    admin.alter_topic(server, topic, partitions, chosen)
    click.echo(f"altered topic {topic}", err=True)
    _report_ignored(server, topic, chosen)


def _partition_count(option: int | None, settings: dict[str, str]) -> int | None:
    """`--partitions`, or else `--set partitions=N`, which is taken out of `settings` since HTTP has no such setting."""
    text = settings.get("partitions", "")
    if option is None and text.isascii() and text.isdigit() and int(text) > 0:
        return int(settings.pop("partitions"))
    return option


topic.add_command(copy)
topic.add_command(convert)


@topic.command()
@topic_argument
@yes_option
@server_option
def delete(topic: str, yes: bool, server: Address) -> None:
    """Permanently delete a topic and all its messages."""
    if not yes:
        ask_to_delete(f"topic {topic} with all its messages")
    admin.delete_topic(server, topic)
    click.echo(f"deleted topic {topic}", err=True)


@topic.command()
@topic_argument
@yes_option
@server_option
def empty(topic: str, yes: bool, server: Address) -> None:
    """Permanently delete all messages of a topic, but keep the topic."""
    if not yes:
        ask_to_delete(f"all messages of topic {topic}")
    over_http(server, lambda link: link.call(EMPTY_TOPIC(topic=topic)))
    click.echo(f"emptied topic {topic}", err=True)


def _explain_open_format(server: Address, topic: str) -> None:
    """Say what the first message will decide, for a new topic whose format nobody has chosen."""
    with suppress(LogMQError):  # the topic has been created, even if the user may not describe it
        if admin.describe_topic(server, topic)["format"] == Format.PLAIN:
            click.echo(
                "Its first message decides its format. If that is only a value, as from send(value), the topic is plain"
                " and refuses keys, headers and delays.\n"
                f"To allow them in any case, run: logmq topic convert {topic}",
                err=True,
            )


def _report_ignored(server: Address, topic: str, settings: dict[str, str]) -> None:
    from logmq.config.ignored_settings import IGNORED_SETTINGS, is_foreign  # noqa: PLC0415 - a list needs no settings

    for name in settings:
        if name in IGNORED_SETTINGS:
            click.echo(f"{name} has no effect: it is only stored for Kafka clients", err=True)
        elif is_foreign(name):
            click.echo(f"{name} is ignored: it makes no difference in LogMQ, and is not stored", err=True)
    if asks_for_compression(settings):
        with suppress(LogMQError):  # the change has been made, even if the user may not describe the topic
            _report_unused_codec(admin.describe_topic(server, topic), settings)


def _report_unused_codec(document: dict[str, Any], settings: dict[str, str]) -> None:
    if document["format"] == Format.PLAIN and asks_for_compression(settings):
        click.echo(plain_compression_warning(document["name"]), err=True)


# -- output ----------------------------------------------------------------------------------------------------


def _print_description(document: dict[str, Any]) -> None:
    compacted = ", compacted" if document.get("compacted") else ""
    click.echo(f"topic {document['name']}, format {document['format']}{compacted}\n")
    settings = [(name, _shown(name, one["value"]), one["from"]) for name, one in document["settings"].items()]
    if settings:
        print_table(["SETTING", "VALUE", "FROM"], settings)
        click.echo()
    else:
        click.echo("settings are shown only to users with the permission describe_configs", err=True)

    partitions = document["partitions"]
    transactions = document.get("open_transactions", [])
    headers = ["PARTITION", "LOG START OFFSET", end_header(transactions), "SIZE", "SEGMENTS"]
    fields = ["partition", "log_start_offset", "high_watermark", "size_bytes", "segment_count"]
    rows = [[one[field] for field in fields] for one in partitions]
    if "messages" in partitions[0]:
        headers.append("MESSAGES")
        for row, one in zip(rows, partitions, strict=True):
            row.append(count_cell(one["messages"], exact=one["messages_exact"]))
    print_table(headers, rows, exact=headers[1:3])
    print_transactions(transactions)


def _shown(name: str, value: int | str | None) -> str:
    """A value as a user would write it, with its unit."""
    from logmq.config import TOPIC_SETTINGS  # noqa: PLC0415 - a list of topics needs no settings

    if name in TOPIC_SETTINGS and isinstance(value, int):
        return TOPIC_SETTINGS[name].kind.show(value)
    return "none" if value is None else str(value)
