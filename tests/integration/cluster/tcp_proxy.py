"""A TCP proxy in front of a service: what it passes on can be cut, held or lost, as networks do."""

import selectors
import socket
import threading
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum
from random import Random
from types import TracebackType
from typing import Self

_CHUNK = 1 << 16
_LOSS_PROBABILITY = 0.05


class Direction(Enum):
    """Whose bytes: the index of their socket in a pair."""

    REQUESTS = 0
    ANSWERS = 1


class TcpProxy:
    """Passes bytes on to `target`, an address `host:port` or the path of a Unix socket."""

    def __init__(self, target: str) -> None:
        self._target = target
        self._forgotten: set[socket.socket] = set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._pairs: set[tuple[socket.socket, socket.socket]] = set()
        self._open = threading.Event()
        self._open.set()
        self._is_cut = self._over = False
        self._losing: tuple[Direction, Random] | None = None
        self._counting = threading.Lock()
        self.losses_left = 0
        self.sizes = dict.fromkeys(Direction, 0)
        """The bytes that have arrived."""
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._accept, daemon=True)

    def freeze(self) -> None:
        """Hold everything: connections stay, and nothing comes through."""
        self._open.clear()

    def forget(self, directions: Iterable[Direction] = Direction) -> None:
        """Silently drop what the open connections send from now on. New ones work."""
        self._forgotten |= {pair[direction.value] for direction in directions for pair in list(self._pairs)}

    def cut(self) -> None:
        """End all connections and refuse new ones."""
        self._is_cut = True
        for pair in list(self._pairs):
            for one in pair:
                with suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)

    def lose(self, direction: Direction, count: int, random: Random) -> None:
        """Drop so many of the next requests or answers, picked at random, and end the connection of each."""
        self._losing, self.losses_left = (direction, random), count

    def mend(self) -> None:
        """Pass on again, also what was held."""
        self._is_cut = False
        self._open.set()

    def _accept(self) -> None:
        while not self._over:
            with suppress(OSError):
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            if self._is_cut:
                return
            with self._connect() as server:
                pair = (client, server)
                self._pairs.add(pair)
                try:
                    self._pass_on(pair)
                finally:
                    self._pairs.discard(pair)

    def _connect(self) -> socket.socket:
        if self._target.startswith("/"):
            server = socket.socket(socket.AF_UNIX)
            server.connect_ex(self._target)  # a failure shows at its first use
            return server
        host, _, port = self._target.rpartition(":")
        return socket.create_connection((host, int(port)), 5)

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        """Until either side closes, the proxy is cut, or something is lost."""
        with selectors.DefaultSelector() as selector:
            for direction in Direction:
                pair[direction.value].settimeout(None)
                if pair[direction.value].family != socket.AF_UNIX:
                    pair[direction.value].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(pair[direction.value], selectors.EVENT_READ, direction)
            while not self._is_cut:
                for key, _ in selector.select():
                    data = pair[key.data.value].recv(_CHUNK)
                    if not data or self._loses(key.data):
                        return
                    with self._counting:
                        self.sizes[key.data] += len(data)
                    self._open.wait()
                    if key.fileobj not in self._forgotten:
                        pair[1 - key.data.value].sendall(data)

    def _loses(self, direction: Direction) -> bool:
        with self._counting:
            if not self.losses_left or direction is not self._losing[0]:
                return False
            is_lost = self._losing[1].random() < _LOSS_PROBABILITY
            self.losses_left -= is_lost
            return is_lost

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._over = True
        self.mend()
        self.cut()
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
