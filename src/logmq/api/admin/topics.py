"""Administration and key lookup. They use the broker's HTTP API, which computes lag and finds keys next to the data."""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from secrets import token_hex
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

import msgspec

from logmq.api.arguments import positions
from logmq.api.arguments.values import group_name, topic_name
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.retry import is_in_doubt
from logmq.api.record import GroupInfo, GroupPartitionInfo, PartitionInfo, Record, TopicInfo
from logmq.api.sending.routing import Route
from logmq.arguments import check_count, check_settings, checked
from logmq.client import records
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.listings import listed_groups, listed_topics
from logmq.errors import LogMQError, TopicExists, UnknownGroup, UnknownQueue, UnknownTopic

T = TypeVar("T")

_MISSING, _HIDDEN = -1, -2
_SIMPLE_KEY = re.compile(rb"\w[\w .:@+-]*")


class _Found(records.Record, frozen=True, kw_only=True):
    partition: int


class Already(NamedTuple):
    """How to tell that an attempt whose response was lost has created or deleted something."""

    path: str
    """Where it is described. It is looked up first, since the same errors follow if there was nothing to do."""
    errors: tuple[type[LogMQError], ...]
    """With which the broker refuses to make the same change twice."""


class Admin:
    """The calls of `Client` with the same names. All of them retry until the client's deadline."""

    def __init__(self, cluster: ClusterClient, routes: Mapping[str, Route], now_ms: Callable[[], int]) -> None:
        self._cluster = cluster
        self._routes = routes
        self._now_ms = now_ms

    async def get(self, topic: str, key: bytes) -> Record[Any] | None:
        """The newest message of a key, with bytes as its value; None if there is none or it is a tombstone."""
        target = f"/topics/{topic}/keys/{_key_in_url(key)}"
        try:
            answer = await self._run(f"look up a key in {topic}", lambda link: link.ask("GET", target))
        except ServerError as error:
            if error.code == "NO_RECORD":
                return None
            raise
        found = msgspec.json.decode(answer, type=_Found)
        return None if found.value is None else record_of(topic, found.partition, found)

    # -- topics --------------------------------------------------------------------------------------------------------

    async def topics(self) -> list[str]:
        """The names of all topics."""
        return [topic.name for topic in await self._run("list topics", listed_topics)]

    async def create_topic(self, name: str, partitions: int | None, settings: Any, *, exist_ok: bool) -> None:
        """Create a topic."""
        body = {"name": topic_name(name), **_topic_fields(partitions, settings)}
        already = None if exist_ok else Already(f"/topics/{name}", (TopicExists,))
        try:
            await self.change(f"create topic {name}", "POST", "/topics", body, already)
        except TopicExists:
            if not exist_ok:
                raise
        self._expire(name)

    async def find_or_create_topic(self, name: str) -> None:
        """Create a topic as the first send would, unless it exists. Raises: UnknownTopic."""
        await self._cluster.retry(f"find topic {name}").run(partial(self._cluster.layout, name, create=True))

    async def describe_topic(self, name: str) -> TopicInfo:
        """A topic's partitions and settings."""
        found = await self.ask(f"describe topic {name}", f"/topics/{topic_name(name)}")
        partitions = [
            PartitionInfo(one["partition"], one["log_start_offset"], _end(one), one["size_bytes"])
            for one in found["partitions"]
        ]
        settings = {one["name"]: one["value"] for one in found["settings"]}
        return TopicInfo(name, found["format"], partitions, settings, found.get("loss_epoch", 0))

    async def alter_topic(self, name: str, partitions: int | None, settings: Any) -> None:
        """Add partitions and change settings."""
        body = _topic_fields(partitions, settings)
        await self.change(f"alter topic {name}", "PATCH", f"/topics/{topic_name(name)}", body)
        self._expire(name)

    async def convert_topic(self, name: str) -> None:
        """Give a plain topic the batch format."""
        await self.change(f"convert topic {name}", "POST", f"/topics/{topic_name(name)}/conversion")

    async def delete_topic(self, name: str) -> None:
        """Delete a topic."""
        await self.delete(f"delete topic {name}", f"/topics/{topic_name(name)}", UnknownTopic)
        self._expire(name)

    def _expire(self, topic: str) -> None:
        if topic in self._routes:
            self._routes[topic].expire()

    # -- groups --------------------------------------------------------------------------------------------------------

    async def groups(self) -> list[str]:
        """The names of all groups."""
        return [group.name for group in await self._run("list groups", listed_groups)]

    async def describe_group(self, name: str) -> GroupInfo:
        """A group's members and progress."""
        found = await self.ask(f"describe group {name}", group_path(name))
        partitions = [
            GroupPartitionInfo(one["topic"], one["partition"], one["offset"], _lag(one), one["member_id"])
            for one in found["offsets"]
        ]
        return GroupInfo(name, found["state"], [one["member_id"] for one in found["members"]], partitions)

    async def lag(self, group: str, topic: str) -> int:
        """What a group has yet to read of a topic."""
        topic_name(topic)
        found = await self.ask(f"describe group {group}", group_path(group))
        lags = [_lag(one) for one in found["offsets"] if one["topic"] == topic]
        if found.get("type") == "share":
            queues = (await self.ask(f"describe group {group}", f"{group_path(group)}/queues"))["queues"]
            lags = [one["ready"] + one["delayed"] + one["running"] for one in queues if one["topic"] == topic]
        if not lags:
            lags = [one.end_offset - one.start_offset for one in (await self.describe_topic(topic)).partitions]
        return sum(lags)

    async def seek_group(self, group: str, topic: str, to: object, partition: int | None) -> None:
        """Set a group's offsets."""
        path, position = group_path(group), positions.parse(to, "to", self._now_ms())
        if partition is not None:
            partition = check_count(partition, "partition")
        extent = await positions.extent_of(self._cluster, topic_name(topic), partition)
        found = await positions.resolve(self._cluster, extent, position)
        if isinstance(position, Mapping):  # the other partitions stay where they are
            found = {index: offset for index, offset in found.items() if index in position}
        offsets = [{"topic": topic, "partition": index, "offset": offset} for index, offset in found.items()]
        await self.change(f"move group {group}", "PUT", f"{path}/offsets", {"offsets": offsets})

    async def delete_group(self, name: str) -> None:
        """Delete a group."""
        await self.delete(f"delete group {name}", group_path(name), UnknownGroup)

    # -- requests ------------------------------------------------------------------------------------------------------

    async def _run(self, action: str, call: Callable[[HttpLink], Awaitable[T]]) -> T:
        async def attempt(timeout_s: float) -> T:
            async with self._cluster.http(timeout_s) as link:
                return await call(link)

        return await self._cluster.retry(action).run(attempt)

    async def ask(self, action: str, target: str) -> Any:
        """The JSON document at `target`. `action` completes the sentence "cannot ..."."""
        return msgspec.json.decode(await self._run(action, lambda link: link.ask("GET", target)))

    async def delete(self, action: str, path: str, *unknown: type[LogMQError]) -> None:
        """Delete what is at `path`. `unknown` are the errors if there is nothing."""
        await self.change(action, "DELETE", path, None, Already(path, unknown))

    async def change(
        self, action: str, method: str, target: str, body: object = None, already: Already | None = None
    ) -> bytes:
        """Make a change, and return the response, which is empty if an earlier attempt has created or deleted it.

        All attempts have the same `Idempotency-Key`, by which a queue recognizes a repeated request.
        """
        retry, data = self._cluster.retry(action), b"" if body is None else msgspec.json.encode(body)
        key, before = token_hex(16), None

        async def attempt(timeout_s: float) -> bytes:
            nonlocal before
            if already is not None and (before is None or retry.in_doubt):
                async with self._cluster.http(timeout_s) as link:
                    now = await _identity(link, already.path)
                before = now if before is None else before
                if method == "DELETE" and before >= 0 and now not in {before, _HIDDEN}:
                    return b""  # it is gone, and a successor must not be deleted
            try:
                async with self._cluster.http(timeout_s) as link:
                    return await link.ask(method, target, data, idempotency_key=key)
            except LogMQError as error:
                had_work = before == _HIDDEN or (before != _MISSING) == (method == "DELETE")
                if retry.in_doubt and had_work and already is not None and isinstance(error, already.errors):
                    return b""
                retry.in_doubt |= is_in_doubt(error)
                raise

        return await retry.run(attempt)


async def _identity(link: HttpLink, path: str) -> int:
    """What tells a topic or a queue from its successor; 0 for a group; `_MISSING` or `_HIDDEN`. Raises: as `ask`."""
    try:
        found = msgspec.json.decode(await link.ask("GET", path))
    except (UnknownTopic, UnknownGroup, UnknownQueue):
        return _MISSING
    except ServerError:
        return _HIDDEN
    return int(found.get("created_ms") or found.get("version", 0))


def record_of(topic: str, partition: int, found: records.Record) -> Record[Any]:
    """A record that came over HTTP, with bytes as its value."""
    headers = tuple([(one.name, records.bytes_of(one.value)) for one in found.headers])
    value, key = records.bytes_of(found.value), records.bytes_of(found.key)
    return Record(topic, partition, found.offset, value, key, headers, found.timestamp_ms, found.next_offset)


def _topic_fields(partitions: int | None, settings: Any) -> dict[str, object]:
    if partitions is not None:
        partitions = checked(partitions, int, "partitions")
    return {"partitions": partitions, "settings": check_settings(settings)}


def _key_in_url(key: bytes) -> str:
    """The key itself where a URL can hold it, which earlier brokers understand too."""
    if _SIMPLE_KEY.fullmatch(key):
        return quote(key, safe="")
    return f"{urlsafe_b64encode(key).decode() or '='}?base64=true"


def group_path(name: str) -> str:
    """The URL path of a group. Raises: TypeError, InvalidGroupName."""
    return f"/groups/{quote(group_name(name), safe='')}"


def _end(partition: dict[str, Any]) -> int:
    """Where a partition ends for readers. Earlier brokers have only the second name for it."""
    return int(partition.get("last_stable_offset", partition["high_watermark"]))


def _lag(offset: dict[str, Any]) -> int:
    """The lag in a partition. Earlier brokers have only the last of these fields."""
    known = [offset[name] for name in ("lag_records", "lag_bytes", "lag") if offset.get(name) is not None]
    return int(known[0]) if known else _end(offset) - int(offset["log_start_offset"])
