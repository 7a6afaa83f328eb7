"""The examples of docs/integrations/celery.md, run as a user's project."""

import re
import sys
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.integration.celery.project import ROOT

DJANGO_TASKS = """
import os

from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
app = Celery("mysite")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task
def add(x, y):
    return x + y
"""


@pytest.mark.parametrize("with_django", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.slow
def test_a_project_tests_its_tasks_with_the_fixture(tmp_path: Path, with_django: bool) -> None:
    """It imports nothing of LogMQ, and the fixture's broker takes the place of the configured one."""
    page = (ROOT / "docs/integrations/celery.md").read_text().replace("logmq://127.0.0.1:8080", "unused://")
    # The broker loads each protocol at its first request, which a busy machine may not manage within Celery's 4 s.
    page = page.replace("@pytest.fixture", "app.conf.broker_connection_timeout = 60\n@pytest.fixture")
    page = page.replace("timeout=10", "timeout=60")
    for name, code in re.findall(r'```python title="(.+?)"\n(.*?)```', page, re.DOTALL):
        (tmp_path / name).write_text(code)
    if with_django:
        (tmp_path / "tasks.py").write_text(DJANGO_TASKS)
        (tmp_path / "settings.py").write_text("CELERY_BROKER_URL = CELERY_RESULT_BACKEND = 'unused://'")
    flags = ["--disable-plugin-autoload", "-p", "logmq.pytest_plugin", "-p", "no:cacheprovider"]
    code, output = run([str(Path(sys.executable).with_name("pytest")), *flags], cwd=tmp_path)
    assert (code, "2 passed" in output) == (0, True), output
