"""Lists, describes and changes topics and groups, with whichever protocol the port serves.

Reports are JSON documents. Without HTTP they have fewer fields: the text protocol has no counts of messages, units of
lag or open transactions.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, cast

import msgspec
from msgspec import UNSET

from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.errors import ServerError
from logmq.client.listings import NoListing, listed_groups, listed_topics
from logmq.model import Format, is_internal
from logmq.remote.calls import TextClient, call, over_http
from logmq.remote.retries import report
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.groups import (
    DELETE_GROUP,
    DESCRIBE_GROUP,
    SET_OFFSETS,
    GroupAnswer,
    GroupJobs,
    GroupLine,
    NewOffsets,
    OffsetAnswer,
    OffsetChange,
)
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP
from logmq.wire.http.topics import (
    ALTER_TOPIC,
    CREATE_TOPIC,
    DELETE_TOPIC,
    DESCRIBE_TOPIC,
    NewTopic,
    SettingAnswer,
    TopicAnswer,
    TopicChange,
)
from logmq.wire.job_state import COUNTED_STATES


def list_topics(server: Address, *, internal: bool) -> list[dict[str, Any]]:
    """The fields of each topic: without messages and size if the port accepts only the text protocol."""
    try:
        return [
            {
                "name": t.name,
                "partitions": t.partition_count,
                "format": t.format,
                "messages": t.record_count,
                "size_bytes": t.size_bytes,
                "messages_exact": t.record_count_exact,
                "compacted": t.compacted,
            }
            for t in call(server, lambda link: listed_topics(link, internal=internal))
        ]
    except NoListing:
        with TextClient(server) as client:
            found = [one for one in client.topics() if internal or not is_internal(one.name)]
        return [{"name": one.name, "partitions": one.partition_count, "format": one.format} for one in found]


def describe_topic(server: Address, name: str) -> dict[str, Any]:
    """A topic's settings and partitions, and with HTTP its counts and open transactions."""
    details = details_of(server, DESCRIBE_TOPIC(topic=name))
    return _topic_over_text(server, name) if details is None else _topic_document(details)


def describe_partitions(server: Address, topic: str) -> list[dict[str, int]]:
    """The number and the range of offsets of each partition."""
    try:
        return list(_topic_document(call(server, DESCRIBE_TOPIC(topic=topic)))["partitions"])
    except NoListing:
        return list(_topic_over_text(server, topic)["partitions"])


def create_topic(server: Address, topic: str, partitions: int | None, settings: dict[str, str]) -> None:
    """Create a topic. The settings may include its format."""
    others = {name: value for name, value in settings.items() if name != "format"}
    format = cast("Format", settings.get("format", Format.BATCH))  # the broker checks it
    body = NewTopic(topic, partitions, format, {**others})
    _change(server, lambda client: client.create(topic, partitions, settings), lambda: CREATE_TOPIC(body))


def alter_topic(server: Address, topic: str, partitions: int | None, settings: dict[str, str]) -> None:
    """Change a topic's settings, or add partitions."""
    body = TopicChange(partitions, {**settings})
    _change(server, lambda client: client.alter(topic, partitions, settings), lambda: ALTER_TOPIC(body, topic=topic))


def delete_topic(server: Address, topic: str) -> None:
    """Delete a topic and its messages."""
    _change(server, lambda client: client.drop(topic), lambda: DELETE_TOPIC(topic=topic))


def _topic_document(details: TopicAnswer) -> dict[str, Any]:
    return {
        "name": details.name,
        "format": details.format,
        "settings": _settings_json(details.settings),
        "partitions": [
            {
                "partition": each.partition,
                "log_start_offset": each.log_start_offset,
                "last_stable_offset": each.last_stable_offset,
                "log_end_offset": each.log_end_offset,
                "high_watermark": each.last_stable_offset,
                "size_bytes": each.size_bytes,
                "segment_count": each.segment_count,
                "messages": each.record_count,
                "messages_exact": each.record_count_exact,
            }
            for each in details.partitions
        ],
        "compacted": details.compacted,
        "open_transactions": details.open_transactions,
    }


def _topic_over_text(server: Address, name: str) -> dict[str, Any]:
    with TextClient(server) as client:
        description = client.describe(name)
    return {
        "name": description.name,
        "format": description.format,
        "settings": {
            each.name: {"value": _setting_value(each.value), "from": each.origin} for each in description.settings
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


def _settings_json(settings: Sequence[SettingAnswer]) -> dict[str, object]:
    """The settings that have an effect, with plain numbers instead of units."""
    from logmq.config import TOPIC_SETTINGS  # noqa: PLC0415 - a list of topics needs no settings
    from logmq.config.ignored_settings import IGNORED_SETTINGS  # noqa: PLC0415

    found: dict[str, object] = {}
    for one in settings:
        value = one.value
        with suppress(KeyError, ValueError):  # a newer broker may have other settings and values
            value = TOPIC_SETTINGS[one.name].kind.parse(value)
        text = "none" if value in (None, "") else str(value)
        if one.name not in IGNORED_SETTINGS:
            found[one.name] = {"value": _setting_value(text), "from": one.source}
    return found


def _setting_value(text: str) -> int | str | None:
    """A setting's value: a number, a word, or None for no limit."""
    if text.isascii() and text.removeprefix("-").isdigit():
        return int(text)
    return None if text == "none" else text


def list_groups(server: Address) -> list[dict[str, Any]]:
    """The fields of each group: without its lag if the port accepts only the text protocol."""
    try:
        return [
            {"name": each.group, "state": each.state, "members": each.member_count, **_lag_json(each)}
            | ({} if each.jobs is UNSET else {"jobs": _jobs_json(each.jobs)})
            | ({"has_losses": True} if each.has_losses else {})
            for each in call(server, listed_groups)
        ]
    except NoListing:
        with TextClient(server) as client:
            return [{"name": one.name, "state": one.state, "members": one.member_count} for one in client.groups()]


def describe_group(server: Address, name: str) -> tuple[dict[str, Any], str | None]:
    """A group's members with its offsets or queues, and why those offsets may be damaged."""
    details = details_of(server, DESCRIBE_GROUP(group=name))
    if details is None:
        return _group_over_text(server, name), None
    if details.type == "share":
        queues = call(server, LIST_QUEUES_OF_GROUP(group=name).with_answer(dict))["queues"]
        return _members_json(details) | {"offsets": [], "queues": queues}, None
    return _group_document(details), details.damage


def delete_group(server: Address, name: str) -> None:
    """Delete a group with its offsets or queues."""
    _change(server, lambda client: client.forget(name), lambda: DELETE_GROUP(group=name))


def set_offsets(server: Address, name: str, topic: str, offsets: Mapping[int, int], *, skip_copies: bool) -> None:
    """Commit the offsets of several partitions: all or none, unless the port has no HTTP.

    With `skip_copies`, a queue also skips its copied jobs if an offset is the start of its log.
    """
    body = NewOffsets([OffsetChange(topic, index, at, skip_copies=skip_copies) for index, at in offsets.items()])
    try:
        call(server, SET_OFFSETS(body, group=name))
    except NoListing as no_http:
        try:
            with TextClient(server) as client:
                for index, offset in offsets.items():
                    client.commit(name, topic, offset, partition=index)
        except ServerError as error:
            if error.code == "GROUP_IN_USE":  # it works on queues, which only HTTP can move
                raise no_http from None
            raise


def _group_document(details: GroupAnswer) -> dict[str, Any]:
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
        | ({"lost": each.lost} if each.lost else {})
        for each in details.offsets
    ]
    return {
        **_members_json(details),
        "offsets": [each for each in offsets if each["offset"] is not None],
        "uncommitted": [each for each in offsets if each["offset"] is None],
        **_lag_json(details),
        "open_transactions": details.open_transactions,
    }


def _group_over_text(server: Address, name: str) -> dict[str, Any]:
    with TextClient(server) as client:
        description = client.group(name)
    if not description.members and not description.offsets:
        report("the text protocol shows no queues or workers; to see those, use a port with HTTP")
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
        "offsets": msgspec.to_builtins(list(description.offsets)),
    }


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


def _lag_json(lag: GroupLine | GroupAnswer | OffsetAnswer) -> dict[str, Any]:
    return {"lag_messages": lag.lag_records, "lag_messages_exact": lag.lag_records_exact, "lag_bytes": lag.lag_bytes}


def _jobs_json(jobs: GroupJobs) -> dict[str, int]:
    counts = {state: getattr(jobs, state) for state in COUNTED_STATES}
    return counts | {"workers": jobs.worker_count, "problems": jobs.problem_count}


def details_of[T](server: Address, describe: HttpRequest[T]) -> T | None:
    """Describe a topic or a group over HTTP; None if the port has no HTTP. Raises: ClientError."""
    try:
        return call(server, describe)
    except NoListing:
        return None


def _change(server: Address, command: Callable[[Client], object], request: Callable[[], HttpRequest[Any]]) -> None:
    """Make a change with a text `command`, or with the equivalent `request` if the port accepts only HTTP.

    Text comes first because scripts may depend on its error codes, and only it can leave a new topic's format open.
    """
    try:
        with TextClient(server) as client:
            command(client)
    except ServerError as error:
        if error.code != "WRONG_PROTOCOL":
            raise
        over_http(server, lambda link: link.call(request()))
