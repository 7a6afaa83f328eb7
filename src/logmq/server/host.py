"""The contract between a broker and its host: `logmq serve` (process.py), or a program that embeds the broker."""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from typing import Protocol

from msgspec import Struct

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.runtime.clock import Clock
from logmq.server.clients import Clients
from logmq.storage.engine import LogStore


class Started(Struct, frozen=True):
    """A broker that is about to accept its first connection."""

    config: Config
    addresses: Sequence[tuple[str, int]]
    """Where it listens: the port, then the additional addresses."""
    facts: Sequence[tuple[str, str]]
    """The other lines of the banner, as label and text."""
    broker: BrokerCore
    clients: Clients
    start_s: float
    """How long the start took."""


class Host(Protocol):
    """Controls what affects the whole process: signals, resource limits, output and garbage collection."""

    @property
    def clock(self) -> Clock:
        """The broker's clock."""
        ...

    @property
    def expects_clients(self) -> bool:
        """Whether to import the code that serves network clients at startup."""
        ...

    def fit(self, config: Config) -> Config:
        """The settings, lowered where the resource limits of the process require it."""
        ...

    def descriptors_max(self) -> int:
        """How many file descriptors the broker may use, after `fit`."""
        ...

    def listen_for_stop(self, stop: Callable[[], None], stack: AsyncExitStack) -> None:
        """Call `stop` when the broker is to stop, until `stack` ends."""
        ...

    def listen_for_reload(self, reload: Callable[[], None], stack: AsyncExitStack) -> None:
        """Call `reload` when the TLS files should be reloaded, until `stack` ends."""
        ...

    def enter(self, store: LogStore) -> LogStore:
        """The store for the broker to use, which the host may wrap."""
        ...

    def announce(self, started: Started, stack: AsyncExitStack) -> None:
        """The broker accepts connections when this returns; what it needs for that lasts until `stack` ends."""
        ...
