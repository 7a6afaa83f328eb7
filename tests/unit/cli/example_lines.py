"""Runs the command lines of the manual."""

import re
import shlex
import subprocess
from itertools import groupby
from pathlib import Path

import pytest
from tests.unit.cli.logmq_command import logmq


def run_line(line: str, capture: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a pipeline as a shell would, but `logmq` in this process; returns what a terminal would show."""
    line = re.sub(r"\$\(cat (\S+)\)", lambda found: Path(found[1]).read_text(), line)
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
