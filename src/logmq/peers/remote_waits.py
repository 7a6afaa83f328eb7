"""Waiting for partitions that other brokers lead. One call to each leader serves all waiters of this broker."""

import asyncio
from collections.abc import Callable, Iterable, Mapping

from logmq.errors import LogMQError, NotLeader, RequestError
from logmq.limits import PEER_WAIT_TIME_S
from logmq.model import Bounds, TopicPartition
from logmq.peers.calls import WAIT, BoundsResponse, Known, WaitRequest
from logmq.peers.peers import PeerClient
from logmq.peers.routes import Routes
from logmq.storage.engine import Node
from logmq.storage.waiters import Waiters


class RemoteWaits:
    """The waiters of this broker, and a watch on each leader for their partitions."""

    def __init__(
        self,
        routes: Routes,
        peers: PeerClient,
        learn: Callable[[Iterable[Known]], None],
        end: Callable[[TopicPartition], int],
    ) -> None:
        """`learn` receives the answers, and calls `grown`; `end` returns the last known end of a partition."""
        self._routes = routes
        self._peers = peers
        self._learn = learn
        self._end = end
        self._waiters = Waiters()
        self._watches: dict[Node, _Watch] = {}

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait until a partition that another broker leads has grown beyond its offset.

        Returns False after the timeout. Raises: NotLeader: a leader has changed or is missing, so look it up again.
        """
        for partition in offsets:
            node = self._routes.leader(partition)
            if node is None or node == self._routes.here:
                raise NotLeader(str(partition))
            watch = self._watches.get(node)
            if watch is None:
                watch = self._watches[node] = _Watch(asyncio.ensure_future(self._watch(node)))
            if partition not in watch.offsets:
                watch.stale.set()
        return await self._waiters.wait_any(offsets, timeout_s, uncommitted=uncommitted)

    def grown(self, partition: TopicPartition, bounds: Bounds) -> None:
        """Wake the waiters for a partition that now has these bounds."""
        self._waiters.wake(partition, bounds.last_stable_offset, bounds.high_watermark)

    def moved(self, partitions: Iterable[TopicPartition]) -> None:
        """Make the waiters for these partitions look up the leaders again."""
        for partition in partitions:
            self._waiters.fail(partition, NotLeader(str(partition)))

    async def _watch(self, node: Node) -> None:
        try:
            while True:
                await asyncio.sleep(0)  # let the caller of `wait_any` begin to wait
                watch = self._watches[node]
                watch.stale.clear()
                watch.offsets = {one: self._end(one) for one in self._waiters if self._routes.leader(one) == node}
                if not watch.offsets:
                    return
                try:
                    await self._look(node, watch)
                except LogMQError as error:
                    self._fail(watch.offsets, error)
                    await self._routes.changed()
        finally:
            del self._watches[node]

    async def _look(self, node: Node, watch: _Watch) -> None:
        """Wait until one of the partitions grows, or there are more to wait for. Raises: LogMQError."""
        request = WaitRequest(list(watch.offsets.items()), PEER_WAIT_TIME_S)
        asking = asyncio.ensure_future(self._peers.ask(node, WAIT, request))
        stale = asyncio.ensure_future(watch.stale.wait())
        try:
            await asyncio.wait([asking, stale], return_when=asyncio.FIRST_COMPLETED)
            if asking.done():
                answer: BoundsResponse = asking.result().fields
                self._learn(answer.known)
        finally:
            stale.cancel()
            asking.cancel()

    def _fail(self, partitions: Iterable[TopicPartition], error: LogMQError) -> None:
        for partition in partitions:
            reason: LogMQError = NotLeader(str(partition))
            if isinstance(error, RequestError):  # one of them is gone; this broker's store may know which
                try:
                    self._routes.check_known(partition)
                except LogMQError as gone:
                    reason = gone
            self._waiters.fail(partition, reason)


class _Watch:
    """A waiting call, and its partitions."""

    __slots__ = ("offsets", "stale", "task")

    def __init__(self, task: asyncio.Task[None]) -> None:
        self.task = task
        self.offsets: dict[TopicPartition, int] = {}
        self.stale = asyncio.Event()
