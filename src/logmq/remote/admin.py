"""The adapter of `logmq topic` and `logmq group` for the text protocol.

The commands get their reports over HTTP. If a port has no HTTP, the functions here return the same documents with fewer
fields: the text protocol has no counts of messages, units of lag or open transactions.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.errors import ServerError
from logmq.model import INTERNAL_TOPICS
from logmq.remote.calls import over_http
from logmq.remote.retries import CommandClient
from logmq.wire.http.call import HttpRequest


def change(server: Address, command: Callable[[Client], object], request: Callable[[], HttpRequest[Any]]) -> None:
    """Make a change with a text `command`, or with the equivalent `request` if the port accepts only HTTP.

    Text comes first because scripts may depend on its error codes, and only it can leave a new topic's format open.
    """
    try:
        with CommandClient(server) as client:
            command(client)
    except ServerError as error:
        if error.code != "WRONG_PROTOCOL":
            raise
        over_http(server, lambda link: link.call(request()))


def topics(server: Address, *, internal: bool) -> list[dict[str, Any]]:
    """The document of `topic list`."""
    with CommandClient(server) as client:
        found = [one for one in client.topics() if internal or one.name not in INTERNAL_TOPICS]
    return [{"name": one.name, "partitions": one.partition_count, "format": one.format} for one in found]


def groups(server: Address) -> list[dict[str, Any]]:
    """The document of `group list`."""
    with CommandClient(server) as client:
        return [{"name": one.name, "state": one.state, "members": one.member_count} for one in client.groups()]


def setting_value(text: str) -> int | str | None:
    """A setting's value: a number, a word, or None for no limit."""
    if text.isascii() and text.removeprefix("-").isdigit():
        return int(text)
    return None if text == "none" else text


def topic(server: Address, name: str) -> dict[str, Any]:
    """The document of `topic describe`."""
    with CommandClient(server) as client:
        description = client.describe(name)
    return {
        "name": description.name,
        "format": description.format,
        "settings": {
            each.name: {"value": setting_value(each.value), "from": each.origin} for each in description.settings
        },
        "partitions": [
            {
                "partition": each.index,
                "log_start_offset": each.log_start_offset,
                "high_watermark": each.high_watermark,
                "size_bytes": each.size_bytes,
                "segment_count": each.segment_count,
            }
            for each in description.partitions
        ],
    }


def group(server: Address, name: str) -> dict[str, Any]:
    """The document of `group describe`."""
    with CommandClient(server) as client:
        description = client.group(name)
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
