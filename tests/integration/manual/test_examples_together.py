"""A newcomer can run the examples of the guides on one broker, whichever page comes first."""

import re
import sys
from pathlib import Path

import pytest
from tests.integration.manual.reading import examples
from tests.unit.cli.example_lines import run_line

from logmq.testing import Broker

PAGES = [
    f"docs/{name}.md" for name in ("start/tutorial", "start/concepts", "events/sending-and-reading", "reference/cli")
]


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
