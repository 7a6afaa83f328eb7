"""A broker that measures the turns of its event loop: python -m bench.waits.timed_broker FILE WORD...

A turn lasts from one look at the sockets to the next, and no client is served sooner. FILE always holds the processor
time of the longest one so far. The words are those of the `logmq` command. The loop is asyncio's own, since uvloop
cannot be measured from inside.
"""

import mmap
import selectors
import struct
import sys
import time
from pathlib import Path
from typing import Any

from logmq.cli.main import main as run

_SECONDS = struct.Struct("d")


class LongestTurn:
    """The file, open in the broker and in the process that started it."""

    def __init__(self, file: Path) -> None:
        with file.open("r+b") as opened:
            self._shared = mmap.mmap(opened.fileno(), _SECONDS.size)

    def note(self, turn_s: float) -> None:
        """Keep it if it is the longest."""
        if turn_s > _SECONDS.unpack_from(self._shared)[0]:
            _SECONDS.pack_into(self._shared, 0, turn_s)

    def take_s(self) -> float:
        """The longest turn since the last call."""
        (longest_s,) = _SECONDS.unpack_from(self._shared)
        _SECONDS.pack_into(self._shared, 0, 0.0)
        return float(longest_s)


class _TimedSelector(selectors.EpollSelector):
    """Looks at the sockets, and measures the time between two looks."""

    longest: LongestTurn
    _began_s: float | None = None

    def select(self, timeout: float | None = None) -> list[Any]:
        if self._began_s is not None:
            self.longest.note(time.thread_time() - self._began_s)
        ready = super().select(timeout)
        self._began_s = time.thread_time()
        return ready


def timed_program(file: Path) -> list[str]:
    """The `program` of a `LogMQServer` that measures its turns. Creates the file."""
    file.write_bytes(_SECONDS.pack(0.0))
    return ["bench.waits.timed_broker", str(file)]


if __name__ == "__main__":
    _TimedSelector.longest = LongestTurn(Path(sys.argv[1]))
    selectors.DefaultSelector = _TimedSelector  # type: ignore[assignment, misc]
    sys.modules["uvloop"] = None  # type: ignore[assignment] # importing it fails, so the broker does without
    run(sys.argv[2:])
