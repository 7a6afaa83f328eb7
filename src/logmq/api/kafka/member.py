"""A member of a consumer group that reads one topic (KIP-848).

The broker assigns the partitions, also when members of Kafka's classic protocol share the group. A partition that is
taken away stays with this member until it calls `release`, so no other member reads it meanwhile.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress
from math import inf
from typing import Any

from logmq.api.kafka.cluster import GROUP, ClusterClient, CoordinatorClient
from logmq.api.kafka.link import Links, process_name
from logmq.api.kafka.requests import HEARTBEAT, OFFSET_COMMIT, OFFSET_FETCH, Code, RequestType
from logmq.api.kafka.retry import Retry, jittered
from logmq.client.errors import ServerError
from logmq.errors import LogMQError
from logmq.runtime.sources import uuid4

_JOINING = 0
_LEAVING = -1
_FOREVER_MS = 2**31 - 1
"""The time that the member may take to release a partition: as long as its handler needs."""
_INTERVAL_MAX_S = 1.0
"""Heartbeats are how a member learns of a rebalance, so they are sent more often than the broker asks for."""
_EXPELLED = frozenset({Code.UNKNOWN_MEMBER_ID, Code.FENCED_MEMBER_EPOCH, Code.GROUP_ID_NOT_FOUND})


class GroupMemberClient:
    """Keeps a membership alive with heartbeats, and commits its offsets.

    `on_change` is called after each heartbeat, which may have changed `epoch`, `assigned` and `owned`.
    """

    def __init__(
        self, cluster: ClusterClient, group: str, topic: str, on_change: Callable[[], None], client_id: str = ""
    ) -> None:
        self._links = Links(cluster.watchdog, client_id or process_name())
        """Its own, since heartbeats must not wait behind other requests."""
        self._coordinator = CoordinatorClient(cluster, self._links, GROUP, group)
        self._group = group
        self._topic = topic
        self._on_change = on_change
        self._id = str(uuid4())
        self._topic_id = b""
        self._assignment: Mapping[bytes, Collection[int]] = {}
        """The partitions that the group has assigned, by topic id."""
        self.epoch = _JOINING
        self._has_news = asyncio.Event()
        self._may_be_known = False
        self._is_leaving = False
        """Whether it leaves the group once it has released its partitions."""
        self._resumed = asyncio.Event()
        self.retry = cluster.retry(f"stay in group {group!r}")
        self.session = 0
        """Increases when the member is expelled and joins again."""
        self.assigned: frozenset[int] = frozenset()
        """The partitions that the member is to read."""
        self.owned: frozenset[int] = frozenset()
        """The assigned partitions, and those that it has yet to release. Empty after the member was expelled."""

    @property
    def has_joined(self) -> bool:
        """Whether the group has accepted the member."""
        return self.epoch != _JOINING

    def release(self, partitions: Collection[int]) -> None:
        """Let other members have these partitions."""
        self.owned = self.owned.difference(partitions)
        self._has_news.set()

    def read(self, topic_id: bytes) -> None:
        """Set the id of the topic. It changes if the broker has lost the topic and it was created again."""
        if topic_id != self._topic_id:
            self._topic_id = topic_id
            self.owned = frozenset()
            self._take_assignment()
            self._has_news.set()

    def suspend(self) -> None:
        """Revoke all partitions, leave the group when they have been released, and stay away until `resume`."""
        self._is_leaving = True
        self._resumed.clear()
        self._take_assignment()
        self._has_news.set()
        self._on_change()

    def resume(self) -> None:
        """Let a member that was suspended join again."""
        self._resumed.set()

    def _take_assignment(self) -> None:
        self.assigned = frozenset(() if self._is_leaving else self._assignment.get(self._topic_id, ()))
        self.owned |= self.assigned

    async def send_heartbeats(self) -> None:
        """Join, and send heartbeats until cancelled. Raises: errors that retrying cannot cure."""
        while True:
            try:
                if self._is_leaving and not self.owned:
                    await self._leave_until_resumed()
                interval_s = await self._heartbeat()
            except LogMQError as error:
                self._has_news.set()  # the answer may be lost, and the broker repeats it for a full heartbeat
                await self.retry.pause(error)
                continue
            self.retry.restart()
            self._on_change()
            with suppress(TimeoutError):
                async with asyncio.timeout(jittered(interval_s)):
                    await self._has_news.wait()

    async def _leave_until_resumed(self) -> None:
        await self.leave(self.retry.attempt_s)
        self.retry.restart()
        self._end_session(keeps_id=False)
        self.close()

        await self._resumed.wait()
        self._is_leaving = False

    def _end_session(self, *, keeps_id: bool) -> None:
        """Forget the membership, so that the next heartbeat joins again."""
        self.epoch = _JOINING
        self.assigned = frozenset()
        self.owned = frozenset()
        self._assignment = {}
        if not keeps_id:
            # A group that was lost repeats its epochs. A commit that is still on its way must not fit again.
            self._id = str(uuid4())
            self._may_be_known = False
        self.session += 1

    async def _heartbeat(self) -> float:
        """Send one heartbeat; returns the time until the next."""
        request = self._identity() | {"rebalance_timeout_ms": -1}
        if self._has_news.is_set() or not self.has_joined:
            owned = [{"id": self._topic_id, "partitions": sorted(self.owned)}] if self.owned else []
            request |= {"rebalance_timeout_ms": _FOREVER_MS, "topics": [self._topic], "owned": owned}
        self._has_news.clear()
        self._may_be_known = True
        answer = await self._coordinator.ask(HEARTBEAT, request, self.retry.attempt_s)
        if answer.code in _EXPELLED and self.has_joined:
            self._end_session(keeps_id=answer.code == Code.FENCED_MEMBER_EPOCH)
            return 0.0
        if answer.code == Code.GROUP_ID_NOT_FOUND:  # a join creates the group, unless it has another type
            raise ServerError("GROUP_IN_USE", answer.reason)
        self._coordinator.check(answer.code, answer.reason)
        self.epoch = answer.member_epoch
        if answer.assignment is not None:
            self._assignment = {one.id: one.partitions for one in answer.assignment.topics}
            self._take_assignment()
        return min(float(answer.interval_ms) / 1000, _INTERVAL_MAX_S)

    async def leave(self, timeout_s: float) -> None:
        """Leave the group, so that the others need not wait for the session to expire. One attempt."""
        if self._may_be_known:
            request = self._identity() | {"member_epoch": _LEAVING, "rebalance_timeout_ms": -1}
            answer = await self._coordinator.ask(HEARTBEAT, request, timeout_s)
            self._coordinator.check(0 if answer.code in _EXPELLED else answer.code, answer.reason)

    async def leave_eventually(self) -> None:
        """Repeat `leave` until a broker answers, and then `close`. A session does not expire while none is running."""
        with closing(self), suppress(LogMQError):
            await Retry(f"leave group {self._group!r}", inf).run(lambda _: self.leave(self.retry.attempt_s))

    def close(self) -> None:
        """Close the member's connections."""
        self._links.close()

    async def committed(self, partitions: Collection[int], timeout_s: float) -> dict[int, int]:
        """The group's offsets, for those of these partitions that have one. One attempt."""
        request = {"group": self._group, "topics": [{"name": self._topic, "partitions": sorted(partitions)}]}
        answer = await self._coordinator.ask(OFFSET_FETCH, request, timeout_s)
        self._coordinator.check(answer.code)
        return {one.index: one.offset for one in self._checked(answer) if one.offset >= 0}

    async def commit(
        self, offsets: Mapping[int, int], timeout_s: float, api: RequestType = OFFSET_COMMIT, **producer: object
    ) -> None:
        """Commit offsets of owned partitions; with another `api` and a `producer`, in a transaction. One attempt.

        The request has the epoch at the time of the call, so the broker refuses it if the partitions move meanwhile.
        """
        partitions = [{"index": index, "offset": offset} for index, offset in offsets.items()]
        request = self._identity() | producer | {"topics": [{"name": self._topic, "partitions": partitions}]}
        self._checked(await self._coordinator.ask(api, request, timeout_s))

    def _checked(self, answer: Any) -> list[Any]:
        partitions = [one for topic in answer.topics for one in topic.partitions]
        for one in partitions:
            self._coordinator.check(one.code)
        return partitions

    def _identity(self) -> dict[str, Any]:
        return {"group": self._group, "member_id": self._id, "member_epoch": self.epoch}
