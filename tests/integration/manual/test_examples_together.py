"""A newcomer can run the examples of the guides on one broker, whichever page comes first."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.unit.cli.example_lines import run_line

from logmq.testing import Broker

ROOT = Path(__file__).parents[3]
PAGES = [
    f"docs/{name}.md" for name in ("start/tutorial", "start/concepts", "events/sending-and-reading", "reference/cli")
]
_LEFT_OUT = re.compile(r"\b(serve|verify|dump|cluster|worker\.py|kcat|nc|curl|xxd|pip|make|venv|pytest|mkdir|cd)\b")
"""Installing, commands for a stopped broker or until Ctrl-C, and other programs, which other tests run."""


def examples(page: str) -> Iterator[tuple[str, str, str | None]]:
    """Each example as its kind (a file name, `python` or `sh`), its code, and its output if the page shows it."""
    pattern = r"(?:\bas\s`([\w/]+\.py)`:\n\n)?^```(python|sh|console)\n(.*?)^```(?:\n\n```text\n(.*?)```)?"
    for file, language, code, shown in re.findall(pattern, (ROOT / page).read_text(), re.MULTILINE | re.DOTALL):
        if language == "python":
            yield file or language, code, shown or None
            continue
        steps = re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", code, re.MULTILINE)
        for line, printed in steps or [(line, None) for line in code.splitlines()]:
            if not _LEFT_OUT.search(line):
                yield "sh", line, printed


def run_page(page: str, address: str, capture: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    names = {"__name__": "__main__"}
    for kind, code, shown in examples(page):
        if kind == "python":
            here = code.replace("127.0.0.1:8080", address).replace("timeout=1", "timeout=0")
            here = here.replace("changes(timeout=0)", "changes(timeout=1)")  # a change is still on its way to the table
            exec(compile(here, page, "exec", dont_inherit=True), names)
            printed = capture.readouterr().out
        elif kind == "sh":
            printed = run_line(re.sub("^python", sys.executable, code), capture, monkeypatch)
        else:
            Path(kind).write_text(code)
            continue
        assert shown is None or printed == shown, (page, code)
    if "mq" in names:
        names["mq"].close()


@pytest.mark.parametrize("pages", [PAGES, pytest.param(PAGES[::-1], marks=pytest.mark.long)], ids=["forward", "back"])
@pytest.mark.slow
def test_the_pages_work_in_any_order(
    pages: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between them, the two orders have each page before and after every other. All print what they show."""
    monkeypatch.chdir(tmp_path)
    for module in ("mails", "orders", "billing"):  # the tutorial's, with clients of the other test's broker
        sys.modules.pop(module, None)
    with Broker() as broker:
        monkeypatch.setenv("LOGMQ_SERVER", broker.address)
        for page in pages:
            run_page(page, broker.address, capsys, monkeypatch)
        listed = run_line("logmq topic list", capsys, monkeypatch)
    uncounted = [line.split()[0] for line in listed.splitlines() if line.split()[3] == "-"]
    assert uncounted == [], "no example has created a plain topic"
