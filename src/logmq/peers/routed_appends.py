"""Appends to partitions that other brokers lead, in order for each partition, even when leaders change.

A call of `append` is divided into a part for each leader. A part is sent at once if the earlier parts for its
partitions go to the same broker, since the connection and led_appends.py there keep the order. If a leader refuses (it
has handed the partition over) or cannot be reached, nothing was stored: the part is sent again in its turn, to the new
leader, and later ones wait for it. If the connection ends before the answer, the outcome is unknown and nothing is sent
again.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

from logmq.config import Config
from logmq.errors import LogMQError, NotLeader, PartitionUnreadable, PeerUnreachable, SeveralLeaders, Throttled
from logmq.limits import ROUTE_TIME_MAX_S
from logmq.model import TopicPartition
from logmq.peers.calls import APPEND, AppendPart, AppendRequest, Known
from logmq.peers.led_appends import LedAppends
from logmq.peers.peers import PeerClient
from logmq.peers.routes import Routes
from logmq.runtime.background import Tasks
from logmq.storage.calls import PendingCall
from logmq.storage.engine import Append, AppendResult, LogStore, Node
from logmq.wire.failures import error_of

type Learn = Callable[[Iterable[Known]], None]


class LeaderAppends:
    """The appends of one call that go to one leader, as currently known."""

    __slots__ = ("appends", "atomic", "before", "done", "node", "numbers", "results")

    def __init__(self, numbers: list[int], appends: list[Append], node: Node | None, *, atomic: bool) -> None:
        self.numbers = numbers
        """The positions of the appends in the call."""
        self.appends = appends
        self.node = node
        self.atomic = atomic
        self.before: set[LeaderAppends] = set()
        """The previous part for each of the partitions."""
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.results: list[AppendResult] = [NotLeader(str(append.partition)) for append in appends]

    @property
    def partitions(self) -> set[TopicPartition]:
        """The partitions that it appends to."""
        return {append.partition for append in self.appends}


class RoutedAppends:
    """The appends with at least one partition that this broker does not lead."""

    def __init__(self, store: LogStore, routes: Routes, peers: PeerClient, learn: Learn, config: Config) -> None:
        self._store = store
        self._led = LedAppends(store)
        self._routes = routes
        self._peers = peers
        self._learn = learn
        self._queue_size_max = config.append_queue_size_bytes
        self._refusal_size = config.append_refusal_size
        self._size = 0
        self._capacity: asyncio.Future[None] | None = None
        self._last: dict[TopicPartition, LeaderAppends] = {}
        """The last part in progress for each partition."""
        self._delayed: Counter[TopicPartition] = Counter()
        """Partitions with parts that wait for their turn or for a new leader, which no other part may overtake."""
        self._sending: dict[Node, asyncio.Lock] = {}
        """Held while a part is written, so that none overtakes another that waits for the connection."""
        self._tasks = Tasks()

    def concerns(self, appends: Iterable[Append]) -> bool:
        """Whether any partition is led elsewhere, or still has appends in progress here, which must stay ahead."""
        for append in appends:  # noqa: SIM110 - every append passes here, and `any` takes two more calls
            if append.partition in self._last or not self._store.leads(append.partition):
                return True
        return False

    def backpressure(self) -> asyncio.Future[None] | None:
        """None while few bytes are waiting for other brokers; otherwise a future that completes when there is room."""
        if self._size < self._queue_size_max:
            return None
        if self._capacity is None:
            self._capacity = asyncio.get_running_loop().create_future()
        return self._capacity

    def append(self, appends: Sequence[Append], *, atomic: bool) -> PendingCall:
        """Start to send appends to the leaders of their partitions. The returned call gets a result for each append.

        Appends to several leaders are separate commits, so with `atomic` they are refused.
        """
        call = PendingCall(appends, sum([len(append.data) for append in appends]), atomic=atomic)
        parts = self._divide(list(range(len(appends))), appends, atomic=atomic)
        if atomic and len(parts) > 1:
            call.complete([SeveralLeaders()] * len(appends))
        elif self._size + call.size > self._refusal_size:
            call.complete([Throttled("too many bytes are waiting for other brokers; retry later")] * len(appends))
        else:
            self._size += call.size
            for part in parts:
                part.before = {self._last[one] for one in part.partitions if one in self._last}
                self._last.update(dict.fromkeys(part.partitions, part))
            self._tasks.start(self._finish(call, parts))
            for part in parts:
                self._tasks.start(self._deliver(part))
        return call

    def _divide(self, numbers: Sequence[int], appends: Sequence[Append], *, atomic: bool) -> list[LeaderAppends]:
        """Divide appends with these positions into a part for each leader."""
        by_node: dict[Node | None, list[int]] = {}
        for number, append in zip(numbers, appends, strict=True):
            by_node.setdefault(self._routes.leader(append.partition), []).append(number)
        placed = dict(zip(numbers, appends, strict=True))
        return [
            LeaderAppends(those, [placed[n] for n in those], node, atomic=atomic) for node, those in by_node.items()
        ]

    async def _finish(self, call: PendingCall, parts: Sequence[LeaderAppends]) -> None:
        await asyncio.wait([part.done for part in parts])
        results: dict[int, AppendResult] = {}
        for part in parts:
            results.update(zip(part.numbers, part.results, strict=True))
        self._size -= call.size
        if self._capacity is not None and self._size < self._queue_size_max:
            self._capacity.set_result(None)
            self._capacity = None
        call.complete([results[number] for number in range(len(call.appends))])

    # -- a part --------------------------------------------------------------------------------------------------------

    async def _deliver(self, part: LeaderAppends) -> None:
        """Send a part, in its turn, and set its results."""
        partitions = part.partitions
        waits = any(not one.done.done() and one.node != part.node for one in part.before) or any(
            self._delayed[one] for one in partitions
        )
        if waits:
            self._delayed.update(partitions)
        try:
            if not waits:
                part.results = await self._send(part)
                if _refused(part):
                    self._delayed.update(partitions)
                    waits = True
            if waits:
                await self._send_in_turn(part)
        finally:
            if waits:
                self._delayed.subtract(partitions)
                self._delayed += Counter()
            for partition in partitions:
                if self._last.get(partition) is part:
                    del self._last[partition]
            part.done.set_result(None)

    async def _after(self, part: LeaderAppends) -> None:
        if part.before:
            await asyncio.wait([one.done for one in part.before])

    async def _send_in_turn(self, part: LeaderAppends) -> None:
        """After the earlier parts, send what was refused to the current leaders, until it is taken or time is up."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + ROUTE_TIME_MAX_S
        await self._after(part)
        while (refused := _refused(part)) and loop.time() < deadline:
            again = self._divide(refused, [part.appends[n] for n in refused], atomic=part.atomic)
            if part.atomic and len(again) > 1:
                part.results = [SeveralLeaders()] * len(part.appends)
                return
            for one in again:
                for number, result in zip(one.numbers, await self._send(one), strict=True):
                    part.results[number] = result
            if _refused(part):
                await self._routes.changed()

    async def _send(self, part: LeaderAppends) -> list[AppendResult]:
        follows = any(not one.done.done() for one in part.before)
        if part.node is None:
            return [self._routes.refusal(append.partition) for append in part.appends]
        try:
            if part.node == self._routes.here:
                return await self._led.append(None, part.appends, atomic=part.atomic, follows=follows)
            return await self._send_to(part.node, part, follows=follows)
        except LogMQError as error:
            return [error] * len(part.appends)

    async def _send_to(self, node: Node, part: LeaderAppends, *, follows: bool) -> list[AppendResult]:
        parts = [AppendPart.of(append) for append in part.appends]
        request = AppendRequest(parts, part.atomic, self._routes.here.node_id, follows)
        async with self._sending.setdefault(node, asyncio.Lock()):
            posted = await self._peers.post(node, APPEND, request, [append.data for append in part.appends])
        answer = (await posted.answer()).fields
        self._learn(answer.known)
        return [
            error_of(answer.failures[number]) if stored is None else stored
            for number, stored in enumerate(answer.stored)
        ]

    def forget(self, nodes: Mapping[Node, object]) -> None:
        """Drop the locks of brokers that have left the cluster."""
        for node in [one for one in self._sending if one not in nodes and not self._sending[one].locked()]:
            del self._sending[node]


def _refused(part: LeaderAppends) -> list[int]:
    """The positions in the part of appends that another broker may still accept, since none has stored them."""
    return [
        n
        for n, result in enumerate(part.results)
        if isinstance(result, NotLeader | PeerUnreachable) and not isinstance(result, PartitionUnreadable)
    ]
