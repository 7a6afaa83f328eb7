"""Adapts the client's group member to `logmq consume --group`, which chooses its own partitions.

The command joins only so that others see it and cannot move its offsets. It cannot use a `GroupFeed`, which reads the
assigned partitions, and only over Kafka's protocol: two commands would each print a part of the topic, and neither
could name a partition or have the broker decode. Since it ignores its assignment, it leaves when another program joins.
"""

import asyncio
from contextlib import suppress
from functools import partial

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import process_name
from logmq.api.kafka.member import GroupMemberClient
from logmq.api.waiting import Changes
from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.connection import GroupMember, connect
from logmq.client.errors import ConnectionLost, ProtocolViolation, ServerError
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks

_LEAVE_S = 3.0
_PROGRAM = "logmq-consume"
"""The start of the client id, by which these commands recognise each other."""


class Follower:
    """A member that commits for all partitions of a topic. Call `leave` in the end, even if `join` has failed."""

    def __init__(self, server: Address, group: str, topic: str) -> None:
        self._server = server
        self._cluster = ClusterClient([server], TIMEOUT_S)
        self._group = group
        self._topic = topic
        self._changes = Changes()
        client_id = f"{_PROGRAM}@{process_name()}"
        self._member = GroupMemberClient(self._cluster, group, topic, self._changes.notify, client_id)
        self._tasks = Tasks()
        self._ended: LogMQError | None = None
        """Why this is no longer a member."""

    async def join(self) -> bool:
        """Join the group, and stay until `leave`. Returns False if the port accepts only the text protocol.

        Raises: GroupHasMembers, the group's other refusals, CannotConnect.
        """
        try:
            layout = await self._cluster.layout(self._topic, CONNECT_TIMEOUT_S)
        except ConnectionLost, ProtocolViolation:
            return False
        except ServerError as error:
            if error.code != "WRONG_PROTOCOL":
                raise
            return False

        await self._check_other_members()
        self._member.read(layout.id)
        self._tasks.start(self._keep_membership())
        await self._cluster.retry(f"join group {self._group!r}").run(self._joined)
        return True

    async def commit(self, partition: int, offset: int) -> None:
        """Commit an offset, durably. Raises: GroupHasMembers: another program has joined. TimedOut."""

        async def attempt(timeout_s: float) -> None:
            await self._joined(timeout_s)
            await self._member.commit({partition: await self._within_log(partition, offset)}, timeout_s)

        await self._cluster.retry(f"commit for group {self._group!r}").run(attempt)

    async def _within_log(self, partition: int, offset: int) -> int:
        """The offset, or the end of the log if that is earlier: a restore expels members and may have shortened it."""
        if self._member.session == 0:
            return offset
        from logmq.api.arguments.positions import extent_of  # noqa: PLC0415 - slow to load, and rarely needed

        return min(offset, (await extent_of(self._cluster, self._topic, partition)).ends[partition])

    async def leave(self) -> None:
        """Leave the group, so that its offsets can be moved at once."""
        await self._tasks.cancel()
        await self._leave()
        await self._cluster.close()

    async def _joined(self, timeout_s: float) -> None:
        """Wait for the first heartbeat's answer. Raises: why it is no longer a member; ConnectionLost."""
        if self._ended is None and not self._member.has_joined:
            await self._changes.wait(timeout_s)
        if self._ended is not None:
            raise self._ended
        if not self._member.has_joined:
            raise ConnectionLost(str(self._member.retry.error or "the group's coordinator does not answer"))

    async def _keep_membership(self) -> None:
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(self._member.send_heartbeats())
                both.create_task(self._watch_other_members())
        except* LogMQError as errors:
            self._ended = next(one for one in errors.exceptions if isinstance(one, LogMQError))
        self._changes.notify()
        await self._leave()

    async def _watch_other_members(self) -> None:
        """Check the other members after each rebalance. Raises: GroupHasMembers."""
        member = self._member

        def has_changed(epoch: int) -> bool:
            return member.epoch != epoch or member.owned != member.assigned

        while True:
            epoch = member.epoch
            await self._cluster.retry(f"describe group {self._group!r}").run(lambda _: self._check_other_members())
            if taken := member.owned - member.assigned:
                member.release(taken)
            await self._changes.until(partial(has_changed, epoch))

    async def _check_other_members(self) -> None:
        members: tuple[GroupMember, ...] = ()
        async with connect(self._server) as connection:
            with suppress(ServerError):  # the group is new, or may not be seen
                members = (await connection.group(self._group)).members
        if any(not member.client_id.startswith(_PROGRAM) for member in members):
            reason = f"group {self._group!r} has active members from other programs; stop them or use another group"
            raise ServerError("GROUP_HAS_MEMBERS", reason)

    async def _leave(self) -> None:
        with suppress(LogMQError):  # the group then notices by itself
            await self._member.leave(_LEAVE_S)
        self._member.close()
