"""Finds the leader of a partition, and waits for changes of leaders."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from logmq.errors import (
    CoordinatorLoading,
    LogMQError,
    NotCoordinator,
    NotLeader,
    PartitionUnreadable,
    PeerUnreachable,
    Unavailable,
)
from logmq.limits import ROUTE_RETRY_S, ROUTE_TIME_MAX_S
from logmq.model import TopicPartition
from logmq.storage.engine import LogStore, Membership, Node


class Routes:
    """The leaders of partitions, by the cluster's membership and by what this broker's store leads."""

    def __init__(self, store: LogStore, membership: Membership) -> None:
        self._store = store
        self._membership = membership
        self._change = asyncio.Event()
        membership.on_change(self._changed)
        store.on_led(lambda _led, _lost: self._changed())

    @property
    def here(self) -> Node:
        """This broker."""
        return self._membership.node

    def leader(self, partition: TopicPartition) -> Node | None:
        """The broker that leads the partition; None if there is none at the moment."""
        if self._store.leads(partition):
            return self.here
        node = self._membership.leader(partition)
        return None if node == self.here else node  # handed over a moment ago: the membership is not updated yet

    def _changed(self) -> None:
        self._change.set()
        self._change = asyncio.Event()

    async def changed(self, timeout_s: float | None = None) -> None:
        """Wait until leaders have changed, or the timeout has passed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(ROUTE_RETRY_S if timeout_s is None else timeout_s):
                await self._change.wait()

    async def ask_leader[T](
        self,
        partition: TopicPartition,
        here: Callable[[], Awaitable[T]],
        there: Callable[[Node], Awaitable[T]],
        *,
        once: bool = False,
    ) -> T:
        """Call `here` if this broker leads the partition, else `there` with the leader; wait while there is no leader.

        With `once`, a call that may have taken effect is not repeated.

        Raises: NotLeader: there was no leader for `ROUTE_TIME_MAX_S`, or there will be none (PartitionUnreadable).
            Unavailable, and what `here` and `there` raise.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + ROUTE_TIME_MAX_S
        while True:
            node = self.leader(partition)
            try:
                if node == self.here:
                    return await here()
                if node is not None:
                    return await there(node)
                reason: LogMQError = NotLeader(str(partition))
            except PartitionUnreadable:
                raise
            except (NotLeader, NotCoordinator, CoordinatorLoading, PeerUnreachable) as error:
                reason = error
            except Unavailable as error:
                if once or node == self.here:
                    raise
                reason = error
            if loop.time() >= deadline:
                raise reason
            self.check_known(partition)
            if self.leader(partition) == node:  # or it has changed during the call
                await self.changed()

    def check_known(self, partition: TopicPartition) -> None:
        """Check that the partition exists and can have a leader.

        Raises: UnknownTopic, UnknownPartition, PartitionUnreadable.
        """
        try:
            self._store.bounds(partition)
        except PartitionUnreadable:
            raise
        except NotLeader:
            pass

    def refusal(self, partition: TopicPartition) -> LogMQError:
        """The error for a partition that has no leader."""
        try:
            self.check_known(partition)
        except LogMQError as error:
            return error
        return NotLeader(str(partition))


def unreadable(store: LogStore, partition: TopicPartition) -> PartitionUnreadable | None:
    """The error of a partition that this store should lead and cannot read, so that nobody leads it; else None."""
    try:
        store.bounds(partition)
    except PartitionUnreadable as error:
        return error
    except LogMQError:
        pass
    return None
