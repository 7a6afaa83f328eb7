"""The audit log's own file."""

import json
import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from logmq.errors import StartupError
from logmq.server.logs import configure_audit

AUDIT = logging.getLogger("logmq.audit")


@pytest.fixture(autouse=True)
def as_before() -> Iterator[None]:
    yield
    configure_audit(None)
    AUDIT.setLevel(logging.NOTSET)


def lines_of(path: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_a_file_of_its_own(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A JSON object a line, which nobody else may read, and nothing of it in the other log."""
    path = tmp_path / "audit.log"
    configure_audit(path)
    AUDIT.info("topic.create", extra={"outcome": "done", "target": "orders"})
    (line,) = lines_of(path)
    assert (line["message"], line["outcome"], line["target"]) == ("topic.create", "done", "orders")
    assert path.stat().st_mode & 0o777 == 0o600
    assert not caplog.records


def test_a_file_that_was_moved_away_is_begun_anew(tmp_path: Path) -> None:
    """As logrotate does it; and a restart goes on behind what is there."""
    path = tmp_path / "audit.log"
    configure_audit(path)
    AUDIT.info("one")
    path.rename(tmp_path / "audit.log.1")
    AUDIT.info("two")
    configure_audit(path)
    AUDIT.info("three")
    assert [line["message"] for line in lines_of(tmp_path / "audit.log.1")] == ["one"]
    assert [line["message"] for line in lines_of(path)] == ["two", "three"]


def test_without_a_file_lines_are_among_the_others(caplog: pytest.LogCaptureFixture) -> None:
    """Those of the level `info` too, whatever level the others have."""
    caplog.set_level(logging.ERROR)
    caplog.handler.setLevel(logging.NOTSET)
    configure_audit(None)
    AUDIT.info("login")
    assert [record.getMessage() for record in caplog.records] == ["login"]


def test_a_file_that_cannot_be_written_stops_the_start(tmp_path: Path) -> None:
    """With the reason, and what to do."""
    with pytest.raises(StartupError, match=r"cannot write the audit log .*: No such file or directory; choose another"):
        configure_audit(tmp_path / "nowhere" / "audit.log")
