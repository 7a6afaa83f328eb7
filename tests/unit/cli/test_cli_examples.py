"""The examples of docs/reference/cli.md work one after the other, on a new broker.

Blocks marked `sh` or `console` are run, and what a `console` block shows is compared. Blocks without a mark need a
login, a cluster or minutes of load.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.unit.cli.example_lines import run_line

from logmq.testing import Broker

DOCS = Path(__file__).parents[3] / "docs" / "reference" / "cli.md"


def examples() -> Iterator[tuple[str, str | None]]:
    """Each command line, with its output if the page shows it."""
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", DOCS.read_text(), re.MULTILINE | re.DOTALL):
        if kind == "sh":
            yield from ((line, None) for line in block.splitlines())
        else:
            yield from re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE)


def test_the_examples_work_in_order(
    logmq_own_broker: Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each finds the topics, groups and files that the earlier ones made."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    monkeypatch.chdir(tmp_path)
    for line, shown in examples():
        printed = run_line(line, capsys, monkeypatch)
        assert shown is None or printed == shown, line
    (exported,) = re.findall(r'^\{"_partition".*', DOCS.read_text(), re.MULTILINE)
    timeless = [re.sub('"_time":".*?"', "", each) for each in (exported, Path("deals.jsonl").read_text())]
    assert timeless[0] in timeless[1]
