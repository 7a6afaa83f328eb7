"""LogMQ keeps working when a library without an upper version bound renames something private."""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


def run_with_renamed(directory, package, names, program):
    """Run a program with a copy of `package` in which each of `names` is spelled differently."""
    original = Path(find_spec(package).origin).parent
    copy = shutil.copytree(original, directory / package)
    for name in names:
        sources = [path for path in copy.rglob("*.py") if name in path.read_text()]
        assert sources, f"{package} no longer has {name}"
        for path in sources:
            path.write_text(path.read_text().replace(name, f"{name}_renamed"))
        for path in copy.rglob(f"{name}.py"):
            path.rename(path.with_stem(f"{name}_renamed"))
    return subprocess.check_output([sys.executable, "-c", program], cwd=directory, text=True)


def test_clients_work_after_kio_renames_its_private_module(tmp_path):
    program = """
import logmq
with logmq.Broker() as broker, logmq.Client(broker.address) as client:
    client.topic("t", type=str).send("hello")
    print(*[record.value for record in client.topic("t", type=str).read()])
"""
    assert run_with_renamed(tmp_path, "kio", ["_phantom"], program) == "hello\n"


def test_tasks_and_results_work_after_celery_renames_its_private_methods(tmp_path):
    program = """
import celery, logmq
with logmq.Broker() as broker:
    url = f"logmq://{broker.address}"
    app = celery.Celery(broker=url, backend=url)
    result = app.send_task("add", (1, 2))
    app.backend.mark_as_done(result.id, 3)
    print(result.get(timeout=60))
"""
    names = ["_create_task_sender", "_ensure_not_eager", "_maybe_set_cache"]
    assert run_with_renamed(tmp_path, "celery", names, program) == "3\n"
