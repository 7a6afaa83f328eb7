"""The client that waits: it sends PING every millisecond, from a process of its own."""

import multiprocessing
import socket
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from types import TracebackType
from typing import Self

from bench.waits.timed_broker import LongestTurn
from logmq.client.address import Address

_PAUSE_S = 0.001


class Watcher:
    """Asks all the time."""

    def __init__(self, address: Address, login: bytes) -> None:
        """`login` is the first line that is sent."""
        context = multiprocessing.get_context("spawn")
        self._results, theirs = context.Pipe()
        self._process = context.Process(target=_watch, args=(address, login, theirs), daemon=True)
        self._process.start()
        self._results.recv()

    def longest_s(self) -> float:
        """The longest wait since the last call."""
        self._results.send(None)
        longest_s: float = self._results.recv()
        return longest_s

    def measure(self, send: Callable[[], object], turn: LongestTurn) -> dict[str, float]:
        """How long a call takes, and the longest wait and the longest turn of the event loop meanwhile."""
        self.longest_s()  # both forget what happened before
        turn.take_s()
        began_s = time.monotonic()
        send()
        return {
            "takes, s": time.monotonic() - began_s,
            "longest wait, ms": 1000 * self.longest_s(),
            "longest turn, ms": 1000 * turn.take_s(),
        }

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._process.kill()
        self._process.join()


def _watch(address: Address, login: bytes, results: Connection) -> None:
    with socket.create_connection((address.host, address.port)) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(login)
        connection.recv(100)
        results.send(None)
        longest_s = 0.0
        while True:
            began_s = time.perf_counter()
            connection.sendall(b"PING\n")
            connection.recv(100)
            longest_s = max(longest_s, time.perf_counter() - began_s)
            if results.poll():
                results.recv()
                results.send(longest_s)
                longest_s = 0.0
            time.sleep(_PAUSE_S)
