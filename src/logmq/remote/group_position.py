"""`logmq consume --group`: reads and commits a group's offsets in a topic.

It uses the text protocol, or HTTP on a port that has nothing else. With `--follow`, or if other such commands are
members of the group, the command joins the group through the Python API and commits as a member.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S, Connection
from logmq.client.errors import CannotConnect, ConnectionLost, ServerError
from logmq.client.http_link import HttpLink
from logmq.client.replies import Message
from logmq.errors import UnknownGroup
from logmq.remote.retries import connect_to_serving, retried
from logmq.wire.http.groups import LIST_OFFSETS
from logmq.wire.http.transactions import RUN_TRANSACTION, GroupOffset, NewTransaction

if TYPE_CHECKING:
    from logmq.api.reading.follower import Follower


class GroupPosition:
    """A group's committed offsets in a topic, stored by the broker."""

    def __init__(
        self,
        server: Address,
        group: str,
        topic: str,
        is_plain: bool,
        *,
        retry_s: float = CONNECT_TIMEOUT_S,
        is_http_only: bool = False,
    ) -> None:
        self._server = server
        self._group = group
        self._topic = topic
        self._is_plain = is_plain
        self._retry_s = retry_s
        self._link = HttpLink(server) if is_http_only else None
        self._connection: Connection | None = None
        self._member: Follower | None = None

    async def aclose(self) -> None:
        """Leave the group and close the connections to the broker."""
        if self._member is not None:
            await self._member.leave()
            self._member = None
        if self._connection is not None:
            await self._connection.close()
            self._connection = None
        if self._link is not None:
            await self._link.close()

    async def join(self) -> bool:
        """Join the group, so that others see this reader and cannot move its offsets.

        Returns False if the port accepts only the text protocol or HTTP, which have no members.
        Raises: ServerError: the group has members of other programs.
        """
        if self._link is not None:
            return False
        from logmq.api.reading.follower import Follower  # noqa: PLC0415 - it loads Kafka's protocol

        self._member = Follower(self._server, self._group, self._topic)
        if not await self._member.join():
            await self._member.leave()
            self._member = None
        return self._member is not None

    async def committed(self, partitions: Iterable[int]) -> dict[int, int]:
        """The group's offsets in those of these partitions that have one."""
        if self._link is not None:
            return await self._committed_over_http(self._link, set(partitions))
        connection = await self._connected()
        found = {index: await connection.committed(self._group, self._topic, partition=index) for index in partitions}
        return {index: offset for index, offset in found.items() if offset is not None}

    async def _committed_over_http(self, link: HttpLink, partitions: set[int]) -> dict[int, int]:
        try:
            offsets = (await link.call(LIST_OFFSETS(group=self._group))).offsets
        except UnknownGroup:
            return {}
        wanted = [one for one in offsets if one.topic == self._topic and one.partition in partitions]
        return {one.partition: one.offset for one in wanted if one.offset is not None}

    async def commit_after(self, partition: int, message: Message) -> None:
        """Commit the offset after a message: the high watermark if it is the last one, so that there is no lag."""
        await self.commit(partition, message.end if self._is_plain else message.next_offset)

    async def commit(self, partition: int, offset: int) -> None:
        """Commit `offset`, from which the group will continue. Durability: as `Connection.commit`."""
        if self._member is not None:
            await self._member.commit(partition, offset)
            return
        try:
            await self._commit(partition, offset)
        except (ConnectionLost, CannotConnect):  # the broker also closes a connection that is idle for long
            commit = partial(self._commit, partition, offset)
            await retried(f"commit for group {self._group!r}", self._retry_s, commit)
        except ServerError as error:
            if error.code != "GROUP_HAS_MEMBERS" or not await self.join():
                raise
            await self.commit(partition, offset)

    async def _commit(self, partition: int, offset: int) -> None:
        if self._link is not None:  # as a transaction, since setting offsets would move a queue of this name
            offsets = [GroupOffset(self._topic, partition, offset, group=self._group)]
            await self._link.call(RUN_TRANSACTION(NewTransaction(offsets=offsets)))
            return
        connection = await self._connected()
        try:
            await connection.commit(self._group, self._topic, offset, partition=partition)
        except ConnectionLost:
            await self.aclose()
            raise

    async def _connected(self) -> Connection:
        if self._connection is None:
            self._connection = await connect_to_serving(self._server)
        return self._connection
