"""`logmq consume --group`: reads and commits a group's offsets in a topic.

It uses the text protocol. With `--follow`, or if other such commands are members of the group, the command joins the
group through the Python API and commits as a member.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from logmq.client.address import Address
from logmq.client.connection import Connection, connect
from logmq.client.errors import ConnectionLost, ServerError
from logmq.client.replies import Message

if TYPE_CHECKING:
    from logmq.api.reading.follower import Follower


class GroupPosition:
    """A group's committed offsets in a topic, stored by the broker."""

    def __init__(self, server: Address, group: str, topic: str, is_plain: bool) -> None:
        self._server = server
        self._group = group
        self._topic = topic
        self._is_plain = is_plain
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

    async def join(self) -> bool:
        """Join the group, so that others see this reader and cannot move its offsets.

        Returns False if the port accepts only the text protocol, which has no members.
        Raises: ServerError: the group has members of other programs.
        """
        from logmq.api.reading.follower import Follower  # noqa: PLC0415 - it loads Kafka's protocol

        self._member = Follower(self._server, self._group, self._topic)
        if not await self._member.join():
            await self._member.leave()
            self._member = None
        return self._member is not None

    async def committed(self, partitions: Iterable[int]) -> dict[int, int]:
        """The group's offsets in those of these partitions that have one."""
        connection = await self._connected()
        found = {index: await connection.committed(self._group, self._topic, partition=index) for index in partitions}
        return {index: offset for index, offset in found.items() if offset is not None}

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
        except ConnectionLost:  # the broker closes this connection if it is idle between rare messages
            await self.aclose()
            await self._commit(partition, offset)
        except ServerError as error:
            if error.code != "GROUP_HAS_MEMBERS" or not await self.join():
                raise
            await self.commit(partition, offset)

    async def _commit(self, partition: int, offset: int) -> None:
        connection = await self._connected()
        await connection.commit(self._group, self._topic, offset, partition=partition)

    async def _connected(self) -> Connection:
        if self._connection is None:
            self._connection = await connect(self._server)
        return self._connection
