"""The asyncio client: `async with connect("127.0.0.1:8080") as c: await c.produce("orders", b"one")`."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING

from logmq.client import requests
from logmq.client.address import Address, parse_address
from logmq.client.connecting import CONNECT_TIMEOUT_S, SERVER
from logmq.client.errors import ProduceError, ServerError
from logmq.client.exchanges import Listing, MessageReplies, ProduceReplies, Single, unexpected
from logmq.client.link import TextLink, open_link
from logmq.client.replies import (
    AclLine,
    CommittedOffset,
    EndOfLog,
    GroupOffset,
    GroupSummary,
    MemberLine,
    Message,
    NotEnforced,
    Ok,
    PartitionSummary,
    Pong,
    ReadsLine,
    Reply,
    Secret,
    SettingValue,
    TokenSummary,
    TopicSummary,
    UserSummary,
)
from logmq.client.requests import Offset, Payload
from logmq.client.streams import MessageStream
from logmq.errors import LogMQError, UnknownTopic
from logmq.model import TopicPartition
from logmq.runtime.background import shielded
from logmq.values.arguments import payload_bytes
from logmq.wire.acl import Rule

if TYPE_CHECKING:
    from logmq.client.transaction import Transaction


BATCH_SIZE_MAX = 256 * 1024
BATCH_COUNT_MAX = 8192
BATCHES_IN_FLIGHT_MAX = 4
"""`produce_many` keeps about 1 MiB in flight: enough for the broker's next commit to be ready while the last one syncs,
and far below the queue that the broker grants a connection (16 MiB)."""


@dataclass(frozen=True, slots=True)
class TopicDescription:
    """A topic with its settings and partitions."""

    name: str
    format: str
    settings: tuple[SettingValue, ...]
    partitions: tuple[PartitionSummary, ...]


@dataclass(frozen=True, slots=True)
class GroupMember:
    """A member of a group and the partitions it reads."""

    member_id: str
    client_id: str
    host: str
    partitions: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class GroupDescription:
    """A consumer group with its members and committed offsets."""

    summary: GroupSummary
    members: tuple[GroupMember, ...]
    offsets: tuple[GroupOffset, ...]


class Connection:
    """One connection to a broker, for asyncio. Get one from `connect`.

    Several tasks may send requests at once, and they are answered in order. It is not thread-safe.

    Every method raises `ServerError` if the broker rejects the request, after which the connection is still usable. It
    raises `ConnectionLost` if the connection ends, which leaves the outcome of requests in flight unknown. There are no
    retries or reconnects.
    """

    def __init__(self, link: TextLink, address: Address, timeout_s: float) -> None:
        self._link = link
        self._timeout_s = timeout_s
        self.address = address

    async def close(self) -> None:
        """Close the connection. Requests in flight raise `ConnectionLost`."""
        await self._link.close()

    # -- messages ------------------------------------------------------------------------------------------------

    async def produce(self, topic: str, payload: Payload, *, partition: int = 0) -> int:
        """Store one message in a partition of `topic`, and return its offset.

        `payload` is bytes, or text that is stored as UTF-8. If the broker's `sync` is `always`, the message survives a
        power cut once this returns.
        """
        return await self._store(requests.produce(topic, partition, [payload]))

    async def send(self, topic: str, payload: Payload, *, partition: int = 0) -> int:
        """Store one message as `produce` does, except that a new topic gets the `batch` format instead of `plain`."""
        return await self._store(requests.send(topic, partition, payload_bytes(payload, "payload")))

    async def _store(self, request: bytes) -> int:
        offset = (await self._ask(request, Ok)).offset
        if offset is None:
            raise unexpected(Ok(None))
        return offset

    async def produce_many(self, topic: str, payloads: Iterable[Payload], *, partition: int = 0) -> list[int]:
        """Store `payloads` in order with pipelined requests, and return their offsets once all are durable.

        `payloads` is consumed as the messages are sent. Raises `ProduceError` if the broker rejects a message. Sending
        stops then, and the error's `results` tell which messages were stored.
        """
        results: list[int | ServerError] = []
        window: deque[asyncio.Future[list[int | ServerError]]] = deque()
        for batch in requests.batches(payloads, BATCH_SIZE_MAX, BATCH_COUNT_MAX):
            request = requests.produce(topic, partition, batch)
            window.append(self._link.send(request, ProduceReplies(len(batch))).future)
            await self._link.drain()
            if len(window) == BATCHES_IN_FLIGHT_MAX:
                results += await window.popleft()
                if any(isinstance(result, ServerError) for result in results[-BATCH_COUNT_MAX:]):
                    break
        for future in window:
            results += await future
        offsets = [result for result in results if isinstance(result, int)]
        if len(offsets) < len(results):
            raise ProduceError(results)
        return offsets

    async def consume(self, topic: str, offset: Offset, *, partition: int = 0) -> Message | None:
        """Return the first message at or after `offset`, or `None` if there is none yet.

        `offset` is a number, `"earliest"` or `"latest"`.
        """
        reply = await self._ask(requests.consume(topic, partition, offset), Message, EndOfLog)
        return reply if isinstance(reply, Message) else None

    async def consume_many(self, topic: str, offset: Offset, count: int, *, partition: int = 0) -> list[Message]:
        """Return up to `count` messages from `offset` on. To stream them instead, use `messages`."""
        return await self._list(requests.consume(topic, partition, offset, count), Message)

    def messages(
        self, topic: str, offset: Offset = "earliest", count: int | None = None, *, partition: int = 0
    ) -> MessageStream:
        """Iterate over the messages from `offset` to the end of the log, or over the first `count` of them.

        `offset` is a number, `"earliest"` or `"latest"`. The iteration uses a connection of its own.
        """
        return MessageStream(self.address, topic, partition, offset, count, False, self._timeout_s)

    def follow(self, topic: str, offset: Offset = "latest", *, partition: int = 0) -> MessageStream:
        """Iterate over the messages from `offset` on, and wait for new ones at the end of the log.

        `offset` is a number, `"earliest"`, or `"latest"` for the end of the log at the time of this call. The iteration
        uses a connection of its own, and raises `ConnectionLost` when the broker stops.
        """
        find_start = self._request_end(topic, partition) if offset == "latest" else None
        return MessageStream(self.address, topic, partition, offset, None, True, self._timeout_s, find_start)

    def _request_end(self, topic: str, partition: int) -> Callable[[], Awaitable[Offset]] | None:
        """Request the end of a partition now, ahead of later requests; returns a function that awaits the result."""
        try:
            response = self._link.send(requests.describe(topic), Listing()).future
        except LogMQError, RuntimeError:  # an invalid name, a closed connection, or no running event loop
            return None

        async def find_end() -> Offset:
            try:
                replies = await shielded(response)
            except LogMQError as error:  # in a topic that was created since, every message is new
                return "earliest" if isinstance(error, UnknownTopic) else "latest"
            ends = {one.index: one.high_watermark for one in replies if isinstance(one, PartitionSummary)}
            return ends.get(partition, "earliest")

        return find_end

    def transaction(self) -> Transaction:
        """Return a context manager that stores messages and offsets atomically at the end of its block.

        Add them with its methods `produce(topic, payload, key=, partition=)` and `commit(group, topic, offset,
        partition=)`. If the block raises, nothing is sent.
        """
        from logmq.client.transaction import Transaction  # noqa: PLC0415 - other programs need no HTTP

        return Transaction(self.address, self._timeout_s)

    # -- topics --------------------------------------------------------------------------------------------------

    async def create(
        self, topic: str, partitions: int | None = None, settings: Mapping[str, str | int] | None = None
    ) -> None:
        """Create a topic. The number of `partitions` and any `settings` that are not given come from the broker.

        Raises `ServerError` with the code `TOPIC_EXISTS` if the name is taken.
        """
        await self._ask(requests.create(topic, partitions, settings or {}), Ok)

    async def alter(
        self, topic: str, partitions: int | None = None, settings: Mapping[str, str | int] | None = None
    ) -> None:
        """Increase the number of `partitions` of a topic, or change `settings`, where `"default"` resets one."""
        await self._ask(requests.alter(topic, partitions, settings or {}), Ok)

    async def drop(self, topic: str) -> None:
        """Permanently delete a topic and all its messages."""
        await self._ask(requests.drop(topic), Ok)

    async def topics(self) -> list[TopicSummary]:
        """Return the name, partition count and format of each topic, sorted by name."""
        return await self._list(requests.TOPICS, TopicSummary)

    async def describe(self, topic: str) -> TopicDescription:
        """Return a topic's settings, and the offsets and size of each partition."""
        replies = await self._link.send(requests.describe(topic), Listing()).future
        names = [reply for reply in replies if isinstance(reply, TopicSummary)]
        if len(names) != 1:
            raise unexpected(replies[0] if replies else EndOfLog())
        return TopicDescription(
            names[0].name,
            names[0].format,
            tuple(reply for reply in replies if isinstance(reply, SettingValue)),
            tuple(reply for reply in replies if isinstance(reply, PartitionSummary)),
        )

    # -- groups --------------------------------------------------------------------------------------------------

    async def commit(self, group: str, topic: str, offset: int, *, partition: int = 0) -> None:
        """Commit `offset` for a group, durably. Pass the `next_offset` of the last message that was processed."""
        requests.commit(group, topic, partition, offset)  # an impossible request fails before anything is sent
        offset = await self._without_false_lag(topic, partition, offset)
        await self._ask(requests.commit(group, topic, partition, offset), Ok)

    async def _without_false_lag(self, topic: str, partition: int, offset: int) -> int:
        """The end of the log if `offset` is the `next_offset` of the last message; otherwise `offset`.

        In a plain topic `next_offset` points into its own message, whose other bytes would count as lag forever.
        """
        if isinstance(offset, int) and offset > 0:
            answer = self._link.send(requests.consume(topic, partition, offset - 1, 2), MessageReplies())
            with suppress(ServerError):  # the commit has the same error, if it matters
                if [one.next_offset async for batch in answer.batches() for one in batch] == [offset]:
                    return answer.next_offset or offset
        return offset

    async def committed(self, group: str, topic: str, *, partition: int = 0) -> int | None:
        """Return the offset that a group has committed in a partition, or `None` if it has not committed one."""
        return (await self._ask(requests.committed(group, topic, partition), CommittedOffset)).offset

    async def groups(self) -> list[GroupSummary]:
        """Return the name, state and member count of each consumer group, sorted by name."""
        return await self._list(requests.GROUPS, GroupSummary)

    async def group(self, name: str) -> GroupDescription:
        """Return a group's members with their partitions, and its committed offsets."""
        replies = await self._link.send(requests.group(name), Listing()).future
        groups = [reply for reply in replies if isinstance(reply, GroupSummary)]
        if len(groups) != 1:
            raise unexpected(replies[0] if replies else EndOfLog())
        offsets = tuple(reply for reply in replies if isinstance(reply, GroupOffset))
        return GroupDescription(groups[0], _members(replies), offsets)

    async def forget(self, group: str) -> None:
        """Permanently delete a group and its committed offsets. The group must have no active members."""
        await self._ask(requests.forget(group), Ok)

    # -- users ---------------------------------------------------------------------------------------------------

    async def users(self) -> list[UserSummary]:
        """Return all users, sorted by name."""
        return await self._list(requests.USERS, UserSummary)

    async def add_user(self, name: str, password: str, *, superuser: bool = False) -> None:
        """Create a user with a password. A `superuser` may do everything; other users need access rules."""
        await self._ask(requests.add_user(name, password, superuser=superuser), Ok)

    async def set_password(self, name: str, password: str) -> None:
        """Change a user's password. Connections that are already open stay open."""
        await self._ask(requests.set_password(name, password), Ok)

    async def drop_user(self, name: str) -> None:
        """Delete a user and its tokens, and close its connections."""
        await self._ask(requests.drop_user(name), Ok)

    async def tokens(self) -> list[TokenSummary]:
        """Return the tokens of all users, or only the caller's own if it may not describe the cluster."""
        return await self._list(requests.TOKENS, TokenSummary)

    async def add_token(self, user: str, name: str, expires_ms: int | None = None) -> str:
        """Create a token called `name` for `user`, and return its secret, which cannot be retrieved later.

        `expires_ms` is the time of its expiry in milliseconds since 1970. With `None` it never expires.
        """
        return (await self._ask(requests.add_token(user, name, expires_ms), Secret)).text

    async def drop_token(self, user: str, name: str) -> None:
        """Revoke the token `name` of `user`. Requests that use it fail from now on."""
        await self._ask(requests.drop_token(user, name), Ok)

    # -- rules of access -----------------------------------------------------------------------------------------

    async def acls(self) -> list[Rule]:
        """Return all access rules (ACLs), sorted by their text."""
        return [line.rule for line in await self._list(requests.ACLS, AclLine)]

    async def add_acl(self, rule: Rule) -> bool:
        """Add an access rule, and return whether the broker enforces rules. Adding an existing rule does nothing."""
        return isinstance(await self._ask(requests.add_acl(rule), Ok, NotEnforced), Ok)

    async def remove_acl(self, rule: Rule) -> None:
        """Remove an access rule. Raises `ServerError` if there is no such rule."""
        await self._ask(requests.remove_acl(rule), Ok)

    async def ping(self) -> None:
        """Send a `PING`, and return when the broker has responded."""
        await self._ask(requests.PING, Pong)

    # -- inside --------------------------------------------------------------------------------------------------

    async def _ask[R](self, request: bytes, *expected: type[R]) -> R:
        exchange = self._link.send(request, Single())
        await self._link.drain()
        reply: Reply = await exchange.future
        if not isinstance(reply, expected):
            raise unexpected(reply)
        return reply

    async def _list[R](self, request: bytes, expected: type[R]) -> list[R]:
        replies = await self._link.send(request, Listing()).future
        results: list[R] = [reply for reply in replies if isinstance(reply, expected)]
        if len(results) < len(replies):
            raise unexpected(next(reply for reply in replies if not isinstance(reply, expected)))
        return results


def _members(replies: Sequence[Reply]) -> tuple[GroupMember, ...]:
    """The members in an answer to GROUP, each with the partitions in the lines after it."""
    found: list[tuple[MemberLine, list[TopicPartition]]] = []
    for reply in replies:
        if isinstance(reply, MemberLine):
            found.append((reply, []))
        elif isinstance(reply, ReadsLine):
            if not found:
                raise unexpected(reply)
            found[-1][1].append(TopicPartition(reply.topic, reply.partition))
    return tuple(GroupMember(one.member_id, one.client_id, one.host, tuple(reads)) for one, reads in found)


class _Connecting:
    """What `connect` returns: await it for a Connection, or use `async with` to have it closed at the end."""

    def __init__(self, address: Address, timeout_s: float) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._connection: Connection | None = None

    async def _connect(self) -> Connection:
        return Connection(await open_link(self._address, self._timeout_s), self._address, self._timeout_s)

    def __await__(self) -> Generator[object, None, Connection]:
        return self._connect().__await__()

    async def __aenter__(self) -> Connection:
        self._connection = await self._connect()
        return self._connection

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._connection is not None:
            await self._connection.close()


def connect(server: str | Address = SERVER, *, timeout_s: float = CONNECT_TIMEOUT_S) -> _Connecting:
    """Open a `Connection`: `async with connect() as connection`, or `connection = await connect()`.

    `server` is `host:port`. Use `logmqs://host:port?ca=FILE` for TLS, and `logmq://user:password@host:port` to log in.

    Raises `ValueError` for an invalid address, `CannotConnect` if no broker responds within `timeout_s` seconds, and
    `ServerError` if the login fails.
    """
    return _Connecting(server if isinstance(server, Address) else parse_address(server), timeout_s)
