"""`logmq consume --group`: reads and commits a group's offsets in a topic.

It uses the text protocol, or HTTP on a port that has nothing else. With `--follow`, or if other such commands are
members of the group, the command joins the group through the Python API and commits as a member.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from logmq.client.connection import Connection, TopicDescription
from logmq.client.errors import CannotConnect, ClientError, ConnectionLost, ServerError
from logmq.client.http_link import HttpLink
from logmq.client.replies import Message
from logmq.errors import UnknownGroup
from logmq.model import Format
from logmq.remote.reading import MessageSource, RawRecord
from logmq.remote.retries import connect_to_serving, retried
from logmq.runtime.interrupts import finish
from logmq.wire.http.groups import LIST_OFFSETS
from logmq.wire.http.transactions import RUN_TRANSACTION, GroupOffset, NewTransaction

if TYPE_CHECKING:
    from logmq.api.reading.follower import Follower


class GroupPosition:
    """A group's committed offsets in a topic, stored by the broker."""

    def __init__(self, source: MessageSource, group: str) -> None:
        self._source = source
        self._server = source.server
        self._topic = source.topic.name
        self._group = group
        self._link = HttpLink(source.server) if source.is_http_only else None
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

    async def resume(self, *, commits_starts: bool) -> MessageSource:
        """The source from the group's offsets on. Raises: ClientError, also if unread messages were deleted.

        With `commits_starts`, partitions without an offset get that of their start. A position such as `latest` or
        `15m` moves, so the next run would otherwise skip messages if this one prints none.
        """
        source = self._source
        if source.follows:
            await self._join()
        offsets = await self._committed(source.starts)
        _check_offsets(self._group, offsets, source.topic, whole_topic=source.partition is None)

        for partition in source.topic.partitions:
            index = partition.index
            if commits_starts and index in source.starts and index not in offsets:
                start = source.starts[index]
                offsets[index] = start if isinstance(start, int) else partition.high_watermark
                await finish(self.commit(index, offsets[index]))
        return replace(source, starts={**source.starts, **offsets})

    async def _join(self) -> bool:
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

    async def _committed(self, partitions: Iterable[int]) -> dict[int, int]:
        """The group's committed offsets in these partitions, where it has any."""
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

    async def commit_after(self, partition: int, message: Message | RawRecord) -> None:
        """Commit the offset after a message: the high watermark if it is the last one, so that there is no lag."""
        is_plain = self._source.topic.format == Format.PLAIN
        offset = message.end if is_plain and isinstance(message, Message) else message.next_offset
        await finish(self.commit(partition, offset))

    async def commit(self, partition: int, offset: int) -> None:
        """Commit `offset`, from which the group will continue. Durability: as `Connection.commit`."""
        if self._member is not None:
            await self._member.commit(partition, offset)
            return
        try:
            await self._commit(partition, offset)
        except ConnectionLost, CannotConnect:  # the broker also closes a connection that is idle for long
            commit = partial(self._commit, partition, offset)
            await retried(f"commit for group {self._group!r}", self._source.retry_s, commit)
        except ServerError as error:
            if error.code != "GROUP_HAS_MEMBERS" or not await self._join():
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


def _check_offsets(group: str, offsets: Mapping[int, int], description: TopicDescription, *, whole_topic: bool) -> None:
    """Fail if unread messages were deleted, and name the commands that skip them. Raises: ClientError."""
    starts = {each.index: each.log_start_offset for each in description.partitions}
    behind = [index for index, offset in offsets.items() if offset < starts.get(index, 0)]
    if not behind:
        return
    topic, first = description.name, behind[0]
    is_whole = whole_topic and all(offset <= starts[index] for index, offset in offsets.items())
    targets = [topic] if is_whole else [f"{topic}/{index}" for index in behind]
    commands = "; ".join([f"logmq group seek {shlex.quote(group)} {target} earliest" for target in targets])
    raise ClientError(
        f"group {group!r} is at offset {offsets[first]} of {topic}/{first}, but the messages before offset"
        f" {starts[first]} were deleted (OFFSET_OUT_OF_RANGE); to continue with the oldest remaining ones, run:"
        f" {commands}"
    )
