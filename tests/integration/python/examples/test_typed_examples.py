"""The Python examples of the manual pass the type checker of most editors."""

import re
import subprocess
import sys
from textwrap import dedent

import pytest
from tests.needs import ROOT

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
