"""Writers, a reader and workers that keep going through every fault, and note each time that they make progress."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import cycle, pairwise

from tests.integration.broker import LineClient

import logmq

PARTITION_COUNT = 12
QUEUE_COUNT = 12
"""Enough of both that every broker has some."""
_JOB_COUNT = 5_000
_PAUSE_S = 0.1
"""Between two requests of one client."""
_RECOVERY_MAX_S = 90.0
KINDS = ("text writers", "Python writers", "reader", "workers")


class Clients:
    """One client for each partition or queue. The text clients use the first broker for as long as it answers."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._ports = ports
        self._servers = ",".join(f"127.0.0.1:{port}" for port in ports)
        self._progress: dict[tuple[str, int], list[float]] = {}
        self._over = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the topics, and run the clients during the block."""
        with logmq.Client(self._servers) as log:
            for name in ("lines", "events"):
                log.create_topic(name, partitions=PARTITION_COUNT)
            with log.topic("jobs").buffered() as buffer:
                for _ in range(_JOB_COUNT):
                    buffer.send(b"job")
            threads = [self._start(self._read, log)]
            for number in range(PARTITION_COUNT):
                threads += [self._start(self._write_text, number), self._start(self._send, log, number)]
            threads += [self._start(self._work, log, number) for number in range(QUEUE_COUNT)]
            try:
                self.wait_for_all()
                yield
            finally:
                self._over.set()
                for thread in threads:
                    thread.join(5)

    def wait_for_all(self) -> None:
        """Return when every client has made progress twice from now on. Raises: TimeoutError."""
        began, count = time.monotonic(), 3 * PARTITION_COUNT + QUEUE_COUNT
        while len(going := [key for key, times in list(self._progress.items()) if times[-2] > began]) < count:
            if time.monotonic() - began > _RECOVERY_MAX_S:
                raise TimeoutError(f"these clients make no progress: {self._progress.keys() - set(going)}")
            time.sleep(0.1)

    def longest_waits(self, since_s: float) -> dict[str, float]:
        """For each kind of client, the longest time without progress that ended after `since_s`."""
        longest = dict.fromkeys(KINDS, 0.0)
        for (kind, _), times in list(self._progress.items()):
            waits = [end - start - _PAUSE_S for start, end in pairwise(list(times)) if start and end > since_s]
            longest[kind] = max([longest[kind], *waits])
        return longest

    def _start(self, client: Callable[..., None], *arguments: object) -> threading.Thread:
        thread = threading.Thread(target=client, args=arguments, daemon=True)
        thread.start()
        return thread

    def _note(self, kind: str, number: int) -> None:
        self._progress.setdefault((kind, number), [0.0, 0.0]).append(time.monotonic())

    def _write_text(self, partition: int) -> None:
        ports = cycle(self._ports)
        while not self._over.wait(_PAUSE_S):
            with suppress(OSError, EOFError, AssertionError), LineClient(next(ports), timeout_s=60) as client:
                while not self._over.is_set():
                    if client.ask(b"PRODUCE lines/%d x" % partition).startswith(b"OK "):
                        self._note("text writers", partition)
                    time.sleep(_PAUSE_S)

    def _send(self, log: logmq.Client, partition: int) -> None:
        events = log.topic("events")
        while not self._over.wait(_PAUSE_S):
            events.send(b"x", partition=partition)
            self._note("Python writers", partition)

    def _read(self, log: logmq.Client) -> None:
        for message in log.topic("lines").subscribe():
            self._note("reader", message.partition)
            if self._over.is_set():
                return

    def _work(self, log: logmq.Client, queue: int) -> None:
        for job in log.topic("jobs").jobs(group=f"workers-{queue}"):
            with job:
                self._note("workers", queue)
            if self._over.wait(_PAUSE_S):
                return
