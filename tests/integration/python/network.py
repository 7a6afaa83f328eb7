"""A proxy that stops passing on the requests of single connections, as a congested or forgetful network does."""

import select
import socket
import threading
from collections.abc import Callable

from tests.integration.cluster.tcp_proxy import TcpProxy


class Network(TcpProxy):
    """Holds back what a test chooses. It forgets connections that are idle for `idle_max_s` by the clock `now_s`."""

    def __init__(self, target: str, now_s: Callable[[], float] = lambda: 0, idle_max_s: float = 1) -> None:
        super().__init__(target)
        self._now_s = now_s
        self._idle_max_s = idle_max_s
        self._marker = b""
        self._count_max = 0
        self._released = threading.Event()
        self._answered = threading.Semaphore(0)
        self.lost_marker: bytes | None = None
        """The next answer that contains it is lost, together with its connection."""
        self.held_count = 0
        self.forgotten_count = 0
        """How often a forgotten connection was used. It is then closed, so that no test waits for a timeout."""

    def hold(self, marker: bytes, count_max: int) -> None:
        """Delay the next requests that contain `marker`, and whatever follows on their connections."""
        self._marker = marker
        self._count_max = count_max

    def deliver(self) -> None:
        """Let the delayed requests arrive, and wait until the broker has answered them."""
        self._count_max = 0
        self._released.set()
        for _ in range(self.held_count):
            assert self._answered.acquire(timeout=30)

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        client, server = pair
        used_s = self._now_s()
        while data := (source := select.select(pair, [], [])[0][0]).recv(1 << 16):
            if source is server:
                if self.lost_marker is not None and self.lost_marker in data:
                    self.lost_marker = None
                    return
                client.sendall(data)
                continue
            if self._now_s() > used_s + self._idle_max_s:
                self.forgotten_count += 1
                return
            used_s = self._now_s()
            is_held = self.held_count < self._count_max and self._marker in data
            if is_held:
                self.held_count += 1
                self._released.wait(60)
            server.sendall(data)
            if is_held:
                select.select([server], [], [], 30)
                self._answered.release()
