"""Django's tasks framework. It needs Django 6, so the cases in `project/` run in a process that has it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.needs import DJANGO_ENVIRONMENT, HAS_DJANGO_6
from tests.support.ports import refusing_address

ROOT = Path(__file__).parents[3]

pytestmark = [] if HAS_DJANGO_6 else pytest.mark.needs("django-6")


@pytest.fixture
def python() -> str:
    if HAS_DJANGO_6:
        return sys.executable
    return str(DJANGO_ENVIRONMENT / "venv" / "bin" / "python")


def run_django_tests(python: str, project: Path, label: str, directory: Path) -> int:
    """Run a project's tests, which must pass, in `directory`. Returns their number."""
    variables = {"PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{project}", "DJANGO_SETTINGS_MODULE": "settings"}
    command = [python, "-m", "django", "test", "--noinput", label]
    done = subprocess.run(command, cwd=directory, env=environment(variables), capture_output=True, check=False)
    output = done.stderr.decode()
    assert done.returncode == 0, output
    return int(re.search(r"^Ran (\d+) test", output, re.MULTILINE)[1])


def test_the_backend_and_its_worker(python: str, tmp_path: Path) -> None:
    project = Path(__file__).with_name("project")
    count = len(re.findall(r"def test_", (project / "cases.py").read_text()))
    assert run_django_tests(python, project, "cases", tmp_path) == count


def test_the_project_in_the_manual(python: str, tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    page = (ROOT / "docs" / "django.md").read_text().replace("127.0.0.1:8080", refusing_address())
    for name, code in re.findall(r'```python title="(.+?)"\n(.*?)```', page, re.DOTALL):
        (tmp_path / name).write_text(code)
    assert run_django_tests(python, tmp_path, "shop.tests", tmp_path) == 1
