"""Django's tasks framework. It needs Django 6, so the cases in `project/` run in a process that has it."""

import os
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.compatibility.releases import last_release
from tests.integration.broker import environment
from tests.integration.restored import restorable
from tests.support.ports import refusing_address

ROOT = Path(__file__).parents[3]
PROJECT = Path(__file__).with_name("project")

pytestmark = pytest.mark.slow


def run_django_tests(project: Path, arguments: str, directory: Path, **variables: str) -> int:
    """Run a project's tests, which must pass, in `directory`. Returns their number."""
    variables |= {"PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{project}", "DJANGO_SETTINGS_MODULE": "settings"}
    command = [sys.executable, "-m", "django", "test", "--noinput", *arguments.split()]
    done = subprocess.run(command, cwd=directory, env=environment(variables), capture_output=True, check=False)
    output = done.stderr.decode()
    assert done.returncode == 0, output
    return int(re.search(r"^Ran (\d+) test", output, re.MULTILINE)[1])


def test_the_backend_and_its_worker(tmp_path: Path) -> None:
    assert run_django_tests(PROJECT, "cases --exclude-tag=slow", tmp_path) > 0


def test_resumable_tasks(tmp_path: Path) -> None:
    assert run_django_tests(PROJECT, "resumable_cases", tmp_path) == 4


@pytest.mark.slow
def test_a_task_resumes_after_a_restore(tmp_path: Path) -> None:
    class Control(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            {"/save": broker.save, "/restore": broker.restore}[self.path]()
            self.send_response(200)
            self.end_headers()

    with restorable(tmp_path) as broker, HTTPServer(("127.0.0.1", 0), Control) as control:
        threading.Thread(target=control.serve_forever, daemon=True).start()
        variables = {"BROKER": broker.address, "CONTROL": f"http://127.0.0.1:{control.server_port}"}
        try:
            assert run_django_tests(PROJECT, "restored_cases", tmp_path, **variables) == 2
        finally:
            control.shutdown()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_worker_as_a_process(tmp_path: Path) -> None:
    for package in ("sentry_sdk", "urllib3"):  # Django's environment lacks these, and they are pure Python
        (tmp_path / package).symlink_to(Path(find_spec(package).origin).parent)
    assert run_django_tests(PROJECT, "cases --tag=slow", tmp_path) > 0


@pytest.mark.slow
@pytest.mark.timeout(480)
def test_programs_of_earlier_releases(tmp_path: Path) -> None:
    for package in ("httpx2", "httpcore2", "truststore"):
        (tmp_path / package).symlink_to(Path(find_spec(package).origin).parent)
    assert run_django_tests(PROJECT, "promises", tmp_path) > 0


@pytest.mark.needs("git-history")
def test_the_last_release_works_beside_this_one(tmp_path: Path, tmp_path_factory) -> None:
    sources = last_release(tmp_path_factory)["PYTHONPATH"]
    assert run_django_tests(PROJECT, "releases", tmp_path, EARLIER=sources) > 0


def test_the_project_in_the_manual(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    page = (ROOT / "docs/integrations/django.md").read_text().partition("\n## The backend")[2]
    page = page.replace("127.0.0.1:8080", refusing_address())
    for name, code in re.findall(r'```python title="(.+?)"\n(.*?)```', page, re.DOTALL):
        (tmp_path / name).write_text(code)
    assert run_django_tests(tmp_path, "shop.tests", tmp_path) == 1


@pytest.mark.slow
def test_the_outbox(tmp_path: Path) -> None:
    assert run_django_tests(PROJECT.with_name("outbox_project"), "cases", tmp_path) > 0


@pytest.mark.slow
def test_the_route_for_output_in_the_manual(tmp_path: Path) -> None:
    page = (ROOT / "docs/integrations/django.md").read_text()
    (tmp_path / "summaries.py").write_text(re.search(r'title="shop/summaries.py"\n(.*?)```', page, re.DOTALL)[1])
    assert run_django_tests(PROJECT, "output_cases", tmp_path) == 1
