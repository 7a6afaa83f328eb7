"""Tables and progress bars, which are formatted only on a terminal."""

import io
import sys

import pytest

from logmq.cli.output import terminal as module
from logmq.cli.output.terminal import ProgressLine, print_table


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def plain_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)


def test_a_table_has_separated_thousands_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a terminal, numbers are plain digits."""
    terminal, file = Terminal(), io.StringIO()
    for stream in (terminal, file):
        monkeypatch.setattr(sys, "stdout", stream)
        print_table(["NAME", "SIZE"], [("a", 1_234_567), ("[b]", 2)])
    assert "1,234,567" in terminal.getvalue()
    assert "[b]" in terminal.getvalue()  # not taken for markup
    assert file.getvalue() == "NAME     SIZE\na     1234567\n[b]         2\n"


def test_offsets_have_no_thousands_separators(monkeypatch: pytest.MonkeyPatch) -> None:
    """Users copy them from a table into `--from`."""
    terminal = Terminal()
    monkeypatch.setattr(sys, "stdout", terminal)
    print_table(["OFFSET", "LAG"], [(1_234_567, 7_654_321)], exact=("OFFSET",))
    assert "1234567" in terminal.getvalue()
    assert "7,654,321" in terminal.getvalue()


@pytest.mark.parametrize(("kind", "enabled"), [(io.StringIO, True), (Terminal, False)])
def test_progress_is_shown_only_on_a_terminal(monkeypatch: pytest.MonkeyPatch, kind: type, enabled: bool) -> None:
    """Standard error in a file, or --quiet, gets no progress."""
    now = [0.0]
    monkeypatch.setattr(module, "time", type("Time", (), {"monotonic": staticmethod(lambda: now[0])}))
    monkeypatch.setenv("FORCE_COLOR", "1")  # so that Rich would draw in a file too
    monkeypatch.setattr(sys, "stderr", kind())
    with ProgressLine("x", 1, enabled=enabled) as shown:
        now[0] = 2.0
        shown.advance(1)
    assert sys.stderr.getvalue() == ""


@pytest.mark.parametrize("total", [None, 200])
def test_progress_appears_when_work_takes_a_while(monkeypatch: pytest.MonkeyPatch, total: int | None) -> None:
    """Quick work shows nothing; after a moment there is a line with count and rate, gone at the end."""
    now = [0.0]
    monkeypatch.setattr(module, "time", type("Time", (), {"monotonic": staticmethod(lambda: now[0])}))
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    with ProgressLine("to t", total) as shown:
        shown.advance(50, 5)
        assert terminal.getvalue() == ""
        now[0] = 2.0
        shown.advance(50, 5)
    written = terminal.getvalue()
    assert "10 messages, 5/s" in written
    assert ("50 %" in written) is (total is not None)
