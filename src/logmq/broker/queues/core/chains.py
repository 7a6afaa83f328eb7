"""Keeps the jobs of a queue blocked that are not the first of their keys. key_order.py has the chains of keys."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from logmq.broker.queues.core.key_order import KeyOrder
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState


class Chains:
    """Moves the jobs of a queue between `ready` and `blocked`. Not thread-safe."""

    def __init__(self, state: QueueState) -> None:
        self.orders: dict[int, KeyOrder] | None = None
        """By partition. None unless the group runs keys in order and reading the keys has begun."""
        self._state = state

    def start(self) -> None:
        """Begin with empty chains, which all unfinished jobs have yet to join."""
        self.orders = defaultdict(KeyOrder)
        for index, jobs in self._state.partitions.items():
            self.orders[index].note_unread(0, jobs.cursor)

    def forget(self) -> None:
        """Drop the chains. Jobs that are blocked stay so."""
        self.orders = None

    @property
    def is_complete(self) -> bool:
        """Whether the keys of all unfinished jobs have been read."""
        return self.orders is not None and not any(one.unread for one in self.orders.values())

    def known_end(self, index: int) -> int:
        """The offset before which it is known whether a job of a partition may start."""
        if self.orders is None:
            return 0
        return self.orders[index].known_end if index in self.orders else NEVER

    def rejoin(self, index: int, offsets: Sequence[int]) -> None:
        """Note that these jobs, in ascending order, wait again after they have left the chains of their keys."""
        if self.orders is not None:
            self.orders[index].note_unread(offsets[0], offsets[-1] + 1)

    def is_follower(self, index: int, offset: int) -> bool:
        """Whether a job is known to be behind another with the key of its message."""
        return self.first_before(index, offset) is not None

    def first_before(self, index: int, offset: int) -> int | None:
        """The first of the jobs that a job is known to be behind."""
        order = (self.orders or {}).get(index)
        return None if order is None else order.first_before(offset)

    def block_followers(self, index: int, offsets: Iterable[int]) -> bool:
        """Block those of these ready jobs that have to wait for their key. Returns whether there were any."""
        order = (self.orders or {}).get(index)
        return order is not None and self._state.partitions[index].block(order.followers(list(offsets)))

    def leave(self, index: int, finished: Iterable[int]) -> None:
        """Take jobs out of their chains, and make the next job of each key ready."""
        if self.orders is None or (order := self.orders.get(index)) is None:
            return
        jobs = self._state.partitions[index]
        for offset in finished:
            if (first := order.finish(offset)) is not None:
                jobs.unblock_one(first)
