"""Requests that wait for one job or one key. An event reaches only its own waiters, however many others there are."""

import asyncio
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from contextlib import contextmanager

from logmq.diagnostics.callbacks import call_each


class KeyedWaiters[K: Hashable, E]:
    """For each key, the functions to call with its events. Not thread-safe."""

    def __init__(self) -> None:
        self.by_key: dict[K, dict[Callable[[E], None], None]] = {}

    def add(self, key: K, waiter: Callable[[E], None]) -> None:
        """Call `waiter` with the events of a key, until it is removed."""
        self.by_key.setdefault(key, {})[waiter] = None

    def remove(self, key: K, waiter: Callable[[E], None]) -> None:
        """Stop calling `waiter` with the events of this key."""
        del self.by_key[key][waiter]
        if not self.by_key[key]:
            del self.by_key[key]

    def notify(self, key: K, event: E) -> None:
        """Call the waiters of a key, the oldest first. They may remove themselves."""
        call_each(tuple(self.by_key.get(key, ())), event)

    def wake(self: KeyedWaiters[K, None], keys: Iterable[K]) -> None:
        """Notify the waiters of several keys, if events carry no data."""
        for key in keys:
            self.notify(key, None)

    @contextmanager
    def waiting(self, keys: Collection[K]) -> Iterator[asyncio.Future[E]]:
        """A future for the first event that any of these distinct keys has during the block."""
        first: asyncio.Future[E] = asyncio.get_running_loop().create_future()

        def resolve(event: E) -> None:
            """Complete the future with the first event, and ignore later ones."""
            if not first.done():
                first.set_result(event)

        for key in keys:
            self.add(key, resolve)
        try:
            yield first
        finally:
            for key in keys:
                self.remove(key, resolve)
