"""Tasks and an event handler that note when they run, in a file that the measuring process reads."""

import struct
import time
from pathlib import Path

import logmq
from bench.tasks import work

_TICK = struct.Struct("d")


class App:
    """Its queue and topic are named after the directory, so that several measurements can share a broker."""

    def __init__(self, address: str, directory: Path) -> None:
        self._path = directory / work.TICKS
        self._file = self._path.open("ab", buffering=0)

        def tick(number: int) -> int:
            self._file.write(_TICK.pack(time.monotonic()))
            return number

        def sleep(duration_s: float) -> float:
            """Return when it began. Short and long jobs are the same task, so a worker cannot tell them apart."""
            began_s = time.monotonic()
            time.sleep(duration_s)
            tick(0)
            return began_s

        self.name = directory.name
        self.mq = logmq.Client(address)
        self.tick = self.mq.task(name="tick", queue=self.name)(tick)
        self.sleep = self.mq.task(name="sleep", queue=self.name)(sleep)
        self.events = self.mq.topic(f"{self.name}-events", type=int)
        self.events.handler(group=self.name, name="handle")(tick)

    def tick_count(self) -> int:
        return self._path.stat().st_size // _TICK.size

    def ticks_s(self) -> list[float]:
        """When each job or event was done."""
        return sorted(tick_s for (tick_s,) in _TICK.iter_unpack(self._path.read_bytes()))

    def close(self) -> None:
        self.mq.close()
        self._file.close()


def client() -> logmq.Client:
    """The factory for `logmq worker`."""
    return App(work.address(), Path.cwd()).mq
