"""The client without asyncio: each call blocks until it is done."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Self

from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S, SERVER
from logmq.client.connection import Connection, GroupDescription, TopicDescription, connect
from logmq.client.replies import GroupSummary, Message, TokenSummary, TopicSummary, UserSummary
from logmq.client.requests import Offset, Payload
from logmq.client.streams import MessageStream
from logmq.wire.acl import Rule

if TYPE_CHECKING:
    from logmq.client.transaction import Transaction


class Client:
    """One blocking connection to a broker: `with Client() as client: client.produce("orders", b"one")`.

    `server` is an address as for `connect`. Raises `CannotConnect` if no broker responds within `timeout_s` seconds. It
    is not thread-safe, and cannot be used inside a running event loop.

    Every method raises `ServerError` if the broker rejects the request, after which the connection is still usable. It
    raises `ConnectionLost` if the connection ends, which leaves the outcome of requests in flight unknown. There are no
    retries or reconnects.
    """

    def __init__(self, server: str | Address = SERVER, *, timeout_s: float = CONNECT_TIMEOUT_S) -> None:
        self._runner = asyncio.Runner()
        self._closed = False
        try:
            self._connection: Connection = self._runner.run(self._open(server, timeout_s))
        except BaseException:
            self._runner.close()
            raise

    async def _open(self, server: str | Address, timeout_s: float) -> Connection:
        return await connect(server, timeout_s=timeout_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. Calling it again does nothing."""
        if not self._closed:
            self._closed = True
            self._runner.run(self._close())
            self._runner.close()

    async def _close(self) -> None:
        # Ctrl-C may leave a call not started or half done, whose result nobody awaits any more.
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        await self._connection.close()

    def produce(self, topic: str, payload: Payload, *, partition: int = 0) -> int:
        """Store one message in a partition of `topic`, and return its offset.

        `payload` is bytes, or text that is stored as UTF-8. If the broker's `sync` is `always`, the message survives a
        power cut once this returns.
        """
        return self._run(self._connection.produce(topic, payload, partition=partition))

    def send(self, topic: str, payload: Payload, *, partition: int = 0) -> int:
        """Store one message as `produce` does, except that a new topic gets the `batch` format instead of `plain`."""
        return self._run(self._connection.send(topic, payload, partition=partition))

    def produce_many(self, topic: str, payloads: Iterable[Payload], *, partition: int = 0) -> list[int]:
        """Store `payloads` in order with pipelined requests, and return their offsets once all are durable.

        `payloads` is consumed as the messages are sent. Raises `ProduceError` if the broker rejects a message. Sending
        stops then, and the error's `results` tell which messages were stored.
        """
        return self._run(self._connection.produce_many(topic, payloads, partition=partition))

    def consume(self, topic: str, offset: Offset, *, partition: int = 0) -> Message | None:
        """Return the first message at or after `offset`, or `None` if there is none yet.

        `offset` is a number, `"earliest"` or `"latest"`.
        """
        return self._run(self._connection.consume(topic, offset, partition=partition))

    def consume_many(self, topic: str, offset: Offset, count: int, *, partition: int = 0) -> list[Message]:
        """Return up to `count` messages from `offset` on. To stream them instead, use `messages`."""
        return self._run(self._connection.consume_many(topic, offset, count, partition=partition))

    def messages(
        self, topic: str, offset: Offset = "earliest", count: int | None = None, *, partition: int = 0
    ) -> Iterator[Message]:
        """Iterate over the messages from `offset` to the end of the log, or over the first `count` of them.

        `offset` is a number, `"earliest"` or `"latest"`. The iteration uses a connection of its own.
        """
        return self._iterate(self._connection.messages(topic, offset, count, partition=partition))

    def follow(self, topic: str, offset: Offset = "latest", *, partition: int = 0) -> Iterator[Message]:
        """Iterate over the messages from `offset` on, and wait for new ones at the end of the log.

        `offset` is a number, `"earliest"`, or `"latest"` for the end of the log at the time of this call. The iteration
        uses a connection of its own, and raises `ConnectionLost` when the broker stops.
        """

        async def start() -> MessageStream:
            stream = self._connection.follow(topic, offset, partition=partition)
            if stream._find_start is not None:
                await stream._find_start()  # so that messages from other connections cannot overtake it
            return stream

        return self._iterate(self._run(start()))

    @contextmanager
    def transaction(self) -> Iterator[Transaction]:
        """Return a context manager that stores messages and offsets atomically at the end of its block.

        Add them with its methods `produce(topic, payload, key=, partition=)` and `commit(group, topic, offset,
        partition=)`. If the block raises, nothing is sent.
        """
        transaction = self._connection.transaction()
        yield transaction
        self._run(transaction.store())

    def create(
        self, topic: str, partitions: int | None = None, settings: Mapping[str, str | int] | None = None
    ) -> None:
        """Create a topic. The number of `partitions` and any `settings` that are not given come from the broker.

        Raises `ServerError` with the code `TOPIC_EXISTS` if the name is taken.
        """
        self._run(self._connection.create(topic, partitions, settings))

    def alter(self, topic: str, partitions: int | None = None, settings: Mapping[str, str | int] | None = None) -> None:
        """Increase the number of `partitions` of a topic, or change `settings`, where `"default"` resets one."""
        self._run(self._connection.alter(topic, partitions, settings))

    def drop(self, topic: str) -> None:
        """Permanently delete a topic and all its messages."""
        self._run(self._connection.drop(topic))

    def topics(self) -> list[TopicSummary]:
        """Return the name, partition count and format of each topic, sorted by name."""
        return self._run(self._connection.topics())

    def describe(self, topic: str) -> TopicDescription:
        """Return a topic's settings, and the offsets and size of each partition."""
        return self._run(self._connection.describe(topic))

    def commit(self, group: str, topic: str, offset: int, *, partition: int = 0) -> None:
        """Commit `offset` for a group, durably. Pass the `next_offset` of the last message that was processed."""
        self._run(self._connection.commit(group, topic, offset, partition=partition))

    def committed(self, group: str, topic: str, *, partition: int = 0) -> int | None:
        """Return the offset that a group has committed in a partition, or `None` if it has not committed one."""
        return self._run(self._connection.committed(group, topic, partition=partition))

    def groups(self) -> list[GroupSummary]:
        """Return the name, state and member count of each consumer group, sorted by name."""
        return self._run(self._connection.groups())

    def group(self, name: str) -> GroupDescription:
        """Return a group's members with their partitions, and its committed offsets."""
        return self._run(self._connection.group(name))

    def forget(self, group: str) -> None:
        """Permanently delete a group and its committed offsets. The group must have no active members."""
        self._run(self._connection.forget(group))

    def users(self) -> list[UserSummary]:
        """Return all users, sorted by name."""
        return self._run(self._connection.users())

    def add_user(self, name: str, password: str, *, superuser: bool = False) -> None:
        """Create a user with a password. A `superuser` may do everything; other users need access rules."""
        self._run(self._connection.add_user(name, password, superuser=superuser))

    def set_password(self, name: str, password: str) -> None:
        """Change a user's password. Connections that are already open stay open."""
        self._run(self._connection.set_password(name, password))

    def drop_user(self, name: str) -> None:
        """Delete a user and its tokens, and close its connections."""
        self._run(self._connection.drop_user(name))

    def tokens(self) -> list[TokenSummary]:
        """Return the tokens of all users, or only the caller's own if it may not describe the cluster."""
        return self._run(self._connection.tokens())

    def add_token(self, user: str, name: str, expires_ms: int | None = None) -> str:
        """Create a token called `name` for `user`, and return its secret, which cannot be retrieved later.

        `expires_ms` is the time of its expiry in milliseconds since 1970. With `None` it never expires.
        """
        return self._run(self._connection.add_token(user, name, expires_ms))

    def drop_token(self, user: str, name: str) -> None:
        """Revoke the token `name` of `user`. Requests that use it fail from now on."""
        self._run(self._connection.drop_token(user, name))

    def acls(self) -> list[Rule]:
        """Return all access rules (ACLs), sorted by their text."""
        return self._run(self._connection.acls())

    def add_acl(self, rule: Rule) -> bool:
        """Add an access rule, and return whether the broker enforces rules. Adding an existing rule does nothing."""
        return self._run(self._connection.add_acl(rule))

    def remove_acl(self, rule: Rule) -> None:
        """Remove an access rule. Raises `ServerError` if there is no such rule."""
        self._run(self._connection.remove_acl(rule))

    def ping(self) -> None:
        """Send a `PING`, and return when the broker has responded."""
        self._run(self._connection.ping())

    def _run[R](self, call: Coroutine[Any, Any, R]) -> R:
        return self._runner.run(call)

    def _iterate(self, stream: MessageStream) -> Iterator[Message]:
        batches = stream.batches()

        async def following() -> list[Message] | None:
            return await anext(batches, None)

        try:
            while batch := self._run(following()):
                yield from batch
        finally:
            if not self._closed:  # else the runner has closed the connection
                self._run(batches.aclose())
