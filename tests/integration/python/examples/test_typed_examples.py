"""The Python examples of the manual pass the type checker of most editors."""

import re
import subprocess
import sys
from textwrap import dedent

import pytest
from tests.needs import ROOT
from tests.support.type_checkers import check_types, with_each_checker

_EXAMPLE = re.compile(r"(?:\bas\s`([\w/]+)\.py`[^`]*\n\n)?^( *)```python\n(.*?)```", re.DOTALL | re.MULTILINE)
_FRAGMENT_HEAD = "# pyright: reportUndefinedVariable=false, reportAssignmentType=false\n"
"""A fragment may use the reader's own names, and define those of earlier examples again."""


def write_examples(page, folder):
    """Make a module of each example. One that is not a whole file sees the names of the one before it."""
    context = "import logmq\nmq = logmq.Client()\n"
    for number, (name, _, code) in enumerate(_EXAMPLE.findall(page.read_text())):
        module = name or f"example_{number}"
        file = folder / f"{module}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(("" if name else _FRAGMENT_HEAD + context) + dedent(code))
        context = f"import logmq\nfrom {module.replace('/', '.')} import *\n"


@pytest.mark.needs("pyright")
def test_the_examples_pass_pyright(tmp_path):
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/*/*.md"))]:
        folder = page.relative_to(ROOT).with_suffix("")
        write_examples(page, tmp_path / folder)
    assert (tmp_path / "docs/jobs/long-jobs/offers.py").exists()

    command = ["pyright", "--pythonpath", sys.executable]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


@with_each_checker
def test_a_record_job_or_task_of_a_subclass_is_one_of_its_base_class(checker, tmp_path):
    names = ("Record", "Job", "AsyncJob", "JobInfo", "TaskStatus", "TaskJob", "AsyncTaskJob")
    kinds = [f"{name}[{{}}]" for name in names] + ["Task[[], {}]", "AsyncTask[[], {}]"]
    lines = ["import logmq"]
    for number, kind in enumerate(kinds):
        narrow, wide = f"logmq.{kind.format('int')}", f"logmq.{kind.format('object')}"
        lines.append(f"def widen_{number}(value: {narrow}) -> {wide}: return value")
        lines.append(f"def narrow_{number}(value: {wide}) -> {narrow}: return value  # wrong")

    check_types(checker, "\n".join(lines), tmp_path)
