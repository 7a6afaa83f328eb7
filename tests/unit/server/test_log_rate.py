"""What clients do wrong is logged, but not as often as they do it."""

import logging
from typing import Any

import pytest

from logmq.limits import LOGGED_REFUSALS_A_SECOND, LOGGED_REFUSALS_AT_ONCE
from logmq.server.logs import BoundedRate


class Log:
    """A log whose clock is moved by hand."""

    def __init__(self) -> None:
        self.now = 0.0
        self._filter = BoundedRate(lambda: self.now)

    def write(self, count: int, name: str = "logmq.protocols.kafka.dispatch", level: int = logging.INFO) -> list[Any]:
        """Log so many equal lines; returns those that are written."""
        records = [logging.LogRecord(name, level, "", 0, "refused a request", None, None) for _ in range(count)]
        return [record for record in records if self._filter.filter(record)]


def test_a_flood_is_cut_short() -> None:
    """The first line after it says how many were left out."""
    log = Log()
    assert len(log.write(1000)) == LOGGED_REFUSALS_AT_ONCE
    log.now += 1.0
    later = log.write(100)
    assert len(later) == LOGGED_REFUSALS_A_SECOND
    assert vars(later[0])["left_out"] == 1000 - LOGGED_REFUSALS_AT_ONCE
    assert "left_out" not in vars(later[1])


def test_each_part_of_the_broker_has_its_own_allowance() -> None:
    """A flood of one kind does not hide another."""
    log = Log()
    log.write(1000)
    assert len(log.write(1, "logmq.server.handshakes")) == 1


@pytest.mark.parametrize(
    ("name", "level"),
    [("logmq.audit", logging.INFO), ("logmq.server", logging.INFO), ("logmq.protocols.detect", logging.WARNING)],
)
def test_what_the_broker_says_of_itself_is_always_written(name: str, level: int) -> None:
    """So are warnings, and the audit log, which has bounds of its own."""
    assert len(Log().write(1000, name, level)) == 1000
