"""The worker commands as the first process of a container."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.needs("namespaces")

JOB = """
(true & echo $! > orphans); (setsid true & echo $! >> orphans)
for id in $(cat orphans); do while [ -e /proc/$id ]; do sleep 0.02; done; done
touch reaped
while [ ! -e go ]; do sleep 0.02; done
exit 3
"""
TASK = """
def run():
    import subprocess
    print("exit code", subprocess.run(["sh", "job"]).returncode, flush=True)
"""
APP = f"import logmq\nmq = logmq.Client()\n@mq.task{TASK}run.using(dedup_id='once').enqueue()"
SETTINGS = "INSTALLED_APPS = ['logmq.django']\nTASKS = {'default': {'BACKEND': 'logmq.django.TaskBackend'}}"
CTRL_C = b"\x03"
CTRL_Z = b"\x1a"
UNSHARE = ["unshare", "--pid", "--kill-child", "--mount-proc"]
LOGMQ = [sys.executable, "-m", "logmq"]


@pytest.fixture
def container(logmq_own_broker, tmp_path):
    @contextmanager
    def running(*command, launcher=(*UNSHARE, "setsid"), stdin=None):
        variables = {"LOGMQ_SERVER": logmq_own_broker.address, "PYTHONPATH": str(Path(logmq.__file__).parents[1])}
        with subprocess.Popen(
            [*launcher, *command],
            stdin=stdin,
            cwd=tmp_path,
            env=environment(variables),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    (tmp_path / "job").write_text(JOB)
    return running


def check_worker(process, directory: Path) -> None:
    """Orphans are collected, Ctrl-C counts once, and the job gets the exit code of its own child."""
    until((directory / "reaped").exists)
    first_process = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
    os.killpg(first_process, signal.SIGINT)
    assert any("waiting for running jobs" in line for line in process.stdout)
    (directory / "go").touch()
    assert "exit code 3" in process.stdout.read()
    assert process.wait() == 0


def test_logmq_work_reaps_however_busy_it_is(container, logmq_own_broker, tmp_path):
    """The command fills the worker's standard error, which holds up its event loop until the test reads."""
    logmq_own_broker.topic("jobs").send(b"")
    script = "yes | head -c 100000 >&2; . ./job"
    with container(*LOGMQ, "work", "jobs", "--group=g", "--", "sh", "-c", script) as process:
        check_worker(process, tmp_path)


@pytest.mark.parametrize("flag", ["--concurrency=2", "--processes=1"])
def test_logmq_worker_reaps(container, tmp_path, flag):
    (tmp_path / "app.py").write_text(APP)
    with container(*LOGMQ, "worker", "app:mq", flag) as process:
        check_worker(process, tmp_path)


@pytest.mark.needs("namespaces")
def test_djangos_worker_reaps(container, tmp_path):
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "app.py").write_text(f"from django.tasks import task\n@task{TASK}")
    django = [sys.executable, "-m", "django"]
    with container(*django, "shell", "--settings=settings", "-c", "import app; app.run.enqueue()") as process:
        assert process.wait() == 0
    with container(*django, "logmq_worker", "--settings=settings") as process:
        check_worker(process, tmp_path)


@pytest.mark.parametrize(("ending", "code"), [("os._exit(7)", 7), ("os.kill(os.getpid(), 9)", 137)])
def test_the_container_gets_the_workers_exit_code(container, tmp_path, ending, code):
    (tmp_path / "app.py").write_text(f"import os; {ending}")
    with container(*LOGMQ, "worker", "app:mq") as process:
        assert process.wait() == code


@pytest.mark.parametrize("start", ["threading.Thread(target=signal.pause).start()", "os.fork() or signal.pause()"])
def test_a_program_with_threads_or_children_is_not_forked(container, tmp_path, start):
    (tmp_path / "app.py").write_text("import os; os._exit(40 + os.getpid())")
    program = f"import os, signal, threading; {start}; from logmq.cli.main import main; main(['worker', 'app:mq'])"
    with container(sys.executable, "-c", program) as process:
        assert process.wait() == 41


def test_logmq_work_is_not_forked_if_there_are_threads(container, logmq_own_broker):
    logmq_own_broker.topic("jobs").send(b"")
    start = "threading.Thread(target=threading.Event().wait, daemon=True).start()"
    arguments = ["work", "jobs", "--group=g", "--count=1", "--", "sh", "-c", "echo parent $PPID."]
    program = f"import threading; {start}; from logmq.cli.main import main; main({arguments})"
    with container(sys.executable, "-c", program) as process:
        assert "parent 1." in process.stdout.read()


def test_logmq_work_with_threads_reaps_by_itself(container, logmq_own_broker, tmp_path):
    logmq_own_broker.topic("jobs").send(b"")
    start = "threading.Thread(target=threading.Event().wait, daemon=True).start()"
    arguments = ["work", "jobs", "--group=g", "--", "sh", "job"]
    program = f"import threading; {start}; from logmq.cli.main import main; main({arguments})"
    with container(sys.executable, "-c", program) as process:
        check_worker(process, tmp_path)


def test_logmq_can_be_in_a_zip_archive(container, tmp_path):
    archive = shutil.make_archive(tmp_path / "library", "zip", Path(logmq.__file__).parents[1], "logmq")
    (tmp_path / "app.py").write_text("import os; os._exit(7)")
    with container("env", f"PYTHONPATH={archive}", *LOGMQ, "worker", "app:mq") as process:
        assert process.wait() == 7


@pytest.mark.parametrize(
    ("launcher", "keys"),
    [
        ([*UNSHARE, "setsid", "--ctty"], CTRL_Z + CTRL_C),
        (["setsid", "--ctty", *UNSHARE], CTRL_C),  # Ctrl-Z would stop unshare itself
    ],
)
def test_the_worker_keeps_the_terminal(container, tmp_path, launcher, keys):
    """It can read from it, Ctrl-Z does not stop it, and Ctrl-C counts once."""
    (tmp_path / "app.py").write_text(f"print(open('/dev/tty').readline(), flush=True)\n{APP}")
    (tmp_path / "job").write_text(f"trap '' INT{JOB}")
    master, slave = os.openpty()
    with (
        os.fdopen(master, "wb", buffering=0) as keyboard,
        os.fdopen(slave) as terminal,
        container(*LOGMQ, "worker", "app:mq", launcher=launcher, stdin=terminal) as process,
    ):
        keyboard.write(b"hello\n")
        assert process.stdout.readline() == "hello\n"
        until((tmp_path / "reaped").exists)
        keyboard.write(keys)
        assert any("waiting for running jobs" in line for line in process.stdout)
        (tmp_path / "go").touch()
        assert "exit code 3" in process.stdout.read()
        assert process.wait() == 0
