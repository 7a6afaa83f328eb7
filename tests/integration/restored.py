"""A broker that can lose its newest data and come back on its port, while its clients keep running."""

import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.integration.broker import BrokerProcess
from tests.support.ports import free_ports

import logmq


class RestorableBroker:
    """A broker process, and a copy of its directory."""

    def __init__(self, directory: Path, *flags: str) -> None:
        (self.port, self._hidden_port) = free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        self._data, self._copy = directory / "data", directory / "copy"
        self._flags = flags
        self.process = self._start(self.port)

    def _start(self, port: int) -> BrokerProcess:
        process = BrokerProcess(self._data, f"--port={port}", *self._flags)
        self._started_s = time.time()
        return process

    def save(self) -> None:
        """Copy the directory as a crash would leave it now."""
        self.process.freeze()
        shutil.copytree(self._data, self._copy)
        self.process.signal(signal.SIGCONT)

    def restart(self) -> None:
        """Kill the broker and start it on its own files."""
        self.process.kill()
        self.process = self._start(self.port)

    @contextmanager
    def losing_data(self) -> Iterator[logmq.Client]:
        """Go back to the copy, or to an empty directory if there is none.

        The old clients cannot reach the broker until the block ends, so that its client can write past their offsets.
        """
        self.process.kill()
        shutil.rmtree(self._data)
        if self._copy.exists():
            self._copy.rename(self._data)
        else:  # a new directory has only the clock to tell its epoch from the lost one, and epochs count seconds
            time.sleep(max(0.0, int(self._started_s) + 1 - time.time()))
        with self._start(self._hidden_port), logmq.Client(f"127.0.0.1:{self._hidden_port}") as log:
            yield log
        self.process = self._start(self.port)

    def restore(self) -> None:
        """Go back to the copy, or to an empty directory if there is none."""
        with self.losing_data():
            pass


@contextmanager
def restorable(directory: Path, *flags: str) -> Iterator[RestorableBroker]:
    """A broker that is stopped at the end, which fails if its log has a traceback."""
    broker = RestorableBroker(directory, *flags)
    try:
        yield broker
    except BaseException:
        broker.process.kill()
        raise
    broker.process.stop()


def numbered(prefix: str, count: int) -> list[bytes]:
    """Values such as `new-0`."""
    return [f"{prefix}-{number}".encode() for number in range(count)]


KEPT, LOST, NEW = numbered("kept", 5), numbered("lost", 10), numbered("new", 30)
