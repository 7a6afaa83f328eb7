"""Waits for many sockets: with epoll where there is one, and otherwise with the system's default selector."""

import select
import selectors
from typing import Protocol

IN, OUT = 0x001, 0x004
"""The values of EPOLLIN and EPOLLOUT, which only Linux defines."""


class Poller(Protocol):
    """The interface of `select.epoll`, as far as it is used here."""

    def register(self, descriptor: int, events: int) -> None:
        """Watch a socket."""
        ...

    def modify(self, descriptor: int, events: int) -> None:
        """Watch it for other events."""
        ...

    def unregister(self, descriptor: int) -> None:
        """Watch it no longer."""
        ...

    def poll(self, timeout: float) -> list[tuple[int, int]]:
        """Wait for so many seconds at most; returns sockets and their events."""
        ...

    def close(self) -> None:
        """Release it."""
        ...


class _Selector:
    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def register(self, descriptor: int, events: int) -> None:
        self._selector.register(descriptor, _TO_SELECTOR[events])

    def modify(self, descriptor: int, events: int) -> None:
        self._selector.modify(descriptor, _TO_SELECTOR[events])

    def unregister(self, descriptor: int) -> None:
        self._selector.unregister(descriptor)

    def poll(self, timeout: float) -> list[tuple[int, int]]:
        return [(key.fd, _FROM_SELECTOR[events]) for key, events in self._selector.select(timeout) if events]

    def close(self) -> None:
        self._selector.close()


_TO_SELECTOR = {
    IN: selectors.EVENT_READ,
    OUT: selectors.EVENT_WRITE,
    IN | OUT: selectors.EVENT_READ | selectors.EVENT_WRITE,
}
_FROM_SELECTOR = {theirs: ours for ours, theirs in _TO_SELECTOR.items()}


def new_poller() -> Poller:
    """The best one that the system has."""
    return select.epoll() if hasattr(select, "epoll") else _Selector()


def wait_exactly(poller: Poller, seconds: float) -> list[tuple[int, int]]:
    """Wait up to `seconds` for ready sockets, exact to microseconds where the system can do that.

    epoll itself counts in milliseconds.
    """
    if not hasattr(select, "epoll") or not isinstance(poller, select.epoll):
        return poller.poll(seconds)
    select.select([poller], [], [], seconds)
    return poller.poll(0)
