"""Log lines and whoever reads them, or does not."""

import logging
import os
from collections.abc import Iterator

import pytest

from logmq.server.logs import JsonFormatter, LogOutput

SIZE = 3000


class Pipe:
    """A pipe, and a handler that writes into it."""

    def __init__(self) -> None:
        self.reading, self._writing = os.pipe()
        os.set_blocking(self.reading, False)
        self._output = LogOutput(self._writing)
        self._output.setFormatter(logging.Formatter("%(message)s %(unread)s", defaults={"unread": 0}))

    def log(self, message: str) -> None:
        self._output.handle(logging.makeLogRecord({"msg": message}))

    def read(self) -> list[str]:
        """All lines that were written."""
        found = b""
        while True:
            try:
                found += os.read(self.reading, 1 << 20)
            except BlockingIOError:
                return found.decode().splitlines()

    def close(self) -> None:
        os.close(self.reading)
        os.close(self._writing)


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    made = Pipe()
    yield made
    made.close()


def test_a_log_that_nobody_reads_stops_nobody(pipe: Pipe) -> None:
    """Lines are left out, and counted in the next one, also when a long one was written in part."""
    for number in range(100):
        pipe.log(f"{number} " + "x" * SIZE)
    read = pipe.read()
    whole = [line for line in read if len(line) > SIZE]
    assert 10 < len(whole) < 50
    assert len(read) - len(whole) <= 1, "at most the last line is cut"
    pipe.log("back")
    pipe.log("again")
    assert [line for line in pipe.read() if line] == [f"back {100 - len(whole)}", "again 0"]


def test_fields_and_odd_characters_are_written(pipe: Pipe) -> None:
    """A lone surrogate, as in the name of a file that is not UTF-8, is escaped."""
    pipe.log("\udcff")
    assert pipe.read() == ["\\udcff 0"]
    assert '"unread": 3' in JsonFormatter().format(logging.makeLogRecord({"msg": "back", "unread": 3}))
