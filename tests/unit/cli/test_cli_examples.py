"""The examples of docs/reference/cli.md work one after the other, on a new broker.

Blocks marked `sh` or `console` are run, and what a `console` block shows is compared. Blocks without a mark need a
login, a cluster or minutes of load.
"""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker

DOCS = Path(__file__).parents[3] / "docs" / "reference" / "cli.md"


def examples() -> Iterator[tuple[str, str | None]]:
    """Each command line, with its output if the page shows it."""
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", DOCS.read_text(), re.MULTILINE | re.DOTALL):
        if kind == "sh":
            yield from ((line, None) for line in block.splitlines())
        else:
            yield from re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE)


def run_line(line: str, capture: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a pipeline as a shell would, but `logmq` in this process; returns what a terminal would show."""
    words, target, data, errors = shlex.split(line, comments=True), None, "", ""
    if ">" in words:
        words, target = words[:-2], words[-1]
    for program, *args in [list(stage) for is_pipe, stage in groupby(words, "|".__eq__) if not is_pipe]:
        if program != "logmq":
            data = subprocess.run([program, *args], input=data, capture_output=True, text=True, check=True).stdout
            continue
        more = ["--count", "0"] if "--follow" in args else ["--yes"] if {"delete", "empty"} & set(args) else []
        Path("stdin").write_text(data)
        with Path("stdin").open() as stdin:
            monkeypatch.setattr("sys.stdin", stdin)
            code = logmq(*args, *more)
        data, errors = capture.readouterr()
        assert code == 0, f"{line}\n{errors}"
    if target is None:
        return errors + data
    Path(target).write_text(data)
    return errors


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
