"""What the children of a worker get from their program: a copy by default, and a new import if it has set `spawn`."""

import shutil
import sqlite3
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.needs import ROOT

from logmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, children are spawned")]

SPAWN = "import multiprocessing; multiprocessing.set_start_method('spawn')\n"
PYTHON = [sys.executable, "-W", "error"]
ONE_CHILD_A_JOB = ["--processes=1", "--max-jobs-per-process=1", "--timeout=0"]
LOGMQ_WORKER = ["-m", "logmq", "worker", "app:mq", *ONE_CHILD_A_JOB]
DJANGO_WORKER = ["-m", "django", "logmq_worker", *ONE_CHILD_A_JOB]
SETTINGS = """
INSTALLED_APPS = ["logmq.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "real.db", "TEST": {"NAME": "test.db"}}}
MAILERS = {"default": {"BACKEND": "django.core.mail.backends.dummy.EmailBackend"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
"""

type Python = Callable[..., list[str]]


@pytest.fixture
def broker() -> Iterator[Broker]:
    """The broker in LOGMQ_SERVER, which stands for the real one."""
    with Broker() as broker:
        yield broker


@pytest.fixture
def python(broker: Broker, tmp_path: Path) -> Python:
    """Runs Python with `-W error` in the test's folder. It has to succeed. Returns the lines of its output."""

    def run_python(*arguments: str, **more: str) -> list[str]:
        variables = {"LOGMQ_SERVER": broker.address, "DJANGO_SETTINGS_MODULE": "settings", **more}
        code, output = run([*PYTHON, *arguments], cwd=tmp_path, variables=variables)
        assert code == 0, output
        assert "Warning" not in output
        return output.splitlines()

    return run_python


def write(path: Path, *texts: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(map(textwrap.dedent, texts)))


def write_project(directory: Path, tasks: str, *, settings: str = "") -> None:
    write(directory / "settings.py", SETTINGS, settings)
    write(directory / "shop/__init__.py")
    write(directory / "shop/tasks.py", tasks)


# -- the tests of an application ---------------------------------------------------------------------------------------

ORDER_MODEL = """
    from django.db import models
    class Order(models.Model):
        pass
"""
CLEARING_TASK = """
    from django.core import mail
    from logmq.django import mq
    from shop.models import Order

    @mq.task
    def clear() -> list[str]:
        Order.objects.all().delete()
        mail.send_mail("Cleared", "", None, ["ada@example.com"])
        return [message.subject for message in mail.outbox]
"""
CLEARING_TEST = """
    from django.test import TransactionTestCase
    from logmq.django import mq
    from shop.models import Order
    from shop.tasks import clear

    class Clearing(TransactionTestCase):
        def test_clear(self):
            Order.objects.create()
            job = clear.enqueue()
            try:
                mq.work(processes=1, timeout=0)
            except RuntimeError as error:
                print("refused:", error)
                print("job:", job.status().state, job.status().attempts)
            else:
                print("job:", job.result(), Order.objects.count())
"""


@pytest.mark.parametrize("settings", ["", SPAWN], ids=["default", "spawn"])
def test_the_jobs_of_a_django_test_never_use_the_real_database(python: Python, tmp_path: Path, settings: str) -> None:
    write_project(tmp_path, CLEARING_TASK, settings=settings)
    write(tmp_path / "shop/models.py", ORDER_MODEL)
    write(tmp_path / "shop/tests.py", CLEARING_TEST)
    with closing(sqlite3.connect(tmp_path / "real.db", autocommit=True)) as real:
        real.execute("CREATE TABLE shop_order AS SELECT 7 AS id")
        lines = python("-m", "django", "test", "shop")
        assert real.execute("SELECT id FROM shop_order").fetchall() == [(7,)]

    if settings:
        assert any(line.startswith("refused: cannot spawn worker processes in a Django test") for line in lines)
        assert "job: ready 0" in lines
    else:
        assert "job: ['Cleared'] 0" in lines


FOLLOWING_APP = """
    import logmq
    mq = logmq.Client()

    @mq.task(name="first")
    def first() -> None:
        second.enqueue()

    @mq.task(name="second", queue="later")
    def second() -> None:
        pass
"""
ATTACHING_TEST = """
    import app

    def test_first(logmq_own_broker):
        with logmq_own_broker.attach(app.mq):
            app.first.enqueue()
            try:
                app.mq.work(queues=["default"], processes=1, timeout=0)
            except RuntimeError as error:
                print("refused:", error)
            print("waiting:", logmq_own_broker.enqueued(app.first), logmq_own_broker.enqueued(app.second))
"""
PYTEST = ["-m", "pytest", "-qs", "--disable-plugin-autoload", "-p", "logmq.pytest_plugin"]


@pytest.mark.parametrize("start", ["", SPAWN], ids=["default", "spawn"])
def test_the_jobs_of_an_attached_client_never_use_the_real_broker(
    python: Python, broker: Broker, tmp_path: Path, start: str
) -> None:
    write(tmp_path / "app.py", start, FOLLOWING_APP)
    write(tmp_path / "test_app.py", ATTACHING_TEST)
    lines = python(*PYTEST)

    assert not broker.topics()
    if start:
        assert lines[0].startswith("refused: cannot spawn worker processes while a client is attached")
        assert "waiting: [{}] []" in lines
    else:
        assert "waiting: [] [{}]" in lines


def test_a_test_may_spawn_children_once_no_client_is_attached(python: Python, tmp_path: Path) -> None:
    write(tmp_path / "app.py", SPAWN, FOLLOWING_APP)
    test = """
        import app

        def test_first(logmq_own_broker):
            with logmq_own_broker.attach(app.mq):
                pass
            job = app.first.enqueue()
            app.mq.work(processes=1, timeout=0)
            job.result(timeout=0)
    """
    write(tmp_path / "test_app.py", test)
    python(*PYTEST)


# -- deployments -------------------------------------------------------------------------------------------------------

RELEASE = """
    import pathlib

    @mq.task(name="deploy")
    def deploy() -> None:
        source = pathlib.Path(__file__)
        source.write_text(source.read_text().partition("# " + "removed")[0].replace("old" + " code", "newer code"))

    @mq.task(name="kept")
    def kept() -> str:
        return "old code"

    # removed
    @mq.task(name="dropped")
    def dropped() -> str:
        return "old code"
"""
ENQUEUE = "jobs = [task.enqueue() for task in (deploy, dropped, kept)]\n"
REPORT = """
    for job in jobs[1:]:
        status = job.status()
        print("job:", job.result() if status.state == "done" else f"{status.attempts} attempts: {status.problem}")
"""
WORKERS = {
    "logmq worker": f"subprocess.run([sys.executable, '-W', 'error', *{LOGMQ_WORKER}], check=True)\n",
    "logmq_worker": f"subprocess.run([sys.executable, '-W', 'error', *{DJANGO_WORKER}], check=True)\n",
    "work": "mq.work(processes=1, max_jobs_per_process=1, timeout=0)\n",
}


def jobs_after_deployment(python: Python, directory: Path, worker: str, start: str) -> list[str]:
    """Runs a job that deploys a release with one task less, and another changed. Tells how jobs of those two fare."""
    if worker == "logmq_worker":
        write_project(directory, f"{start}from logmq.django import mq\n{textwrap.dedent(RELEASE)}")
        imports = "import django; django.setup(); from shop.tasks import *\n"
    else:
        write(directory / "app.py", start, "import logmq; mq = logmq.Client()\n", RELEASE)
        imports = "from app import *\n"
    program = f"import subprocess, sys\n{imports}{ENQUEUE}{WORKERS[worker]}{textwrap.dedent(REPORT)}"
    return [line.removeprefix("job: ") for line in python("-c", program) if line.startswith("job: ")]


@pytest.mark.parametrize("worker", WORKERS)
def test_a_worker_keeps_its_release_when_the_files_change(python: Python, tmp_path: Path, worker: str) -> None:
    assert jobs_after_deployment(python, tmp_path, worker, "") == ["old code", "old code"]


@pytest.mark.parametrize("worker", WORKERS)
def test_a_spawned_child_parks_the_task_that_it_lacks_and_runs_the_others(
    python: Python, tmp_path: Path, worker: str
) -> None:
    """The application's module sets the start method without `force`, and each child imports that module again."""
    dropped, kept = jobs_after_deployment(python, tmp_path, worker, SPAWN)
    assert dropped == "0 attempts: the job waits for a worker with other code: this worker has no task 'dropped'"
    assert kept == "newer code"


HANDLERS = """
    import pathlib, logmq
    mq = logmq.Client()
    orders = mq.topic("orders", type=int)
    last_billed = []

    @orders.handler(group="kept")
    def kept(event: int) -> None:
        print("kept:", event)

    @orders.handler(group="billing", max_attempts=1, {options})
    {kind} bill(event) -> None:
        print("billed:", event)
        last_billed[:] = [event]

    @mq.task(name="greet")
    def greet() -> None:
        print("hello")
"""
CHANGED_HANDLER = """
    import pathlib, sys
    from app import *

    mq.work(timeout=0)  # which creates the groups
    source = pathlib.Path("app.py")
    source.write_text(source.read_text().replace(*sys.argv[1:]))
    orders.send(1, key="a"), orders.send(2, key="a"), greet.enqueue()
    mq.work(processes=1, timeout=0)
    print("a worker with the handler")
    while last_billed not in ([2], [[1, 2]]):
        mq.work(timeout=0.2)
"""


@pytest.mark.parametrize(
    ("kind", "options", "change", "billed"),
    [
        ("def", "", (" bill(", " charge("), ["billed: 1", "billed: 2"]),
        ("async def", "", ('@orders.handler(group="billing"', "# "), ["billed: 1", "billed: 2"]),
        ("def", "batch_size=5", ('"billing"', '"invoices"'), ["billed: [1, 2]"]),
    ],
    ids=["renamed", "no longer a handler", "in another group"],
)
def test_a_spawned_child_leaves_the_events_of_the_handler_that_it_lacks_to_another_worker(
    python: Python, tmp_path: Path, kind: str, options: str, change: tuple[str, str], billed: list[str]
) -> None:
    """The events keep their order, and their only attempt."""
    write(tmp_path / "app.py", SPAWN, HANDLERS.format(kind=kind, options=options))
    lines = python("-u", "-c", textwrap.dedent(CHANGED_HANDLER), *change)

    second_worker = lines.index("a worker with the handler")
    assert {"hello", "kept: 1", "kept: 2"} <= set(lines[:second_worker])
    assert any("with other code: this worker has no handler 'app.bill'" in line for line in lines[:second_worker])
    assert [line for line in lines[second_worker:] if line.startswith("billed")] == billed


def test_a_backends_worker_keeps_the_task_modules_of_its_release(
    python: Python, broker: Broker, tmp_path: Path
) -> None:
    """Of the other applications, one cannot be imported, one exits, and one must not be imported."""
    tasks = """
        import pathlib
        from django.tasks import task

        @task
        def deploy() -> None:
            source = pathlib.Path(__file__)
            source.write_text(source.read_text().replace("old" + " code", "newer code"))

        @task
        def show() -> None:
            print("job: old code")
    """
    backend = {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": f"logmq://{broker.address}"}}
    settings = f"""
        TASKS = {{"default": {backend}}}
        INSTALLED_APPS += ["broken", "exiting", "vendor"]
        LOGMQ = {{"SKIP_APPS": ["vendor"]}}
    """
    write_project(tmp_path, tasks, settings=settings)
    write(tmp_path / "broken/tasks.py", "from django.tasks import task\n@task\ndef mend(): pass\n")
    write(tmp_path / "exiting/tasks.py", "raise SystemExit(3)")
    write(tmp_path / "vendor/tasks.py", "print('imported the vendor')")
    enqueue = "mend.enqueue(), deploy.enqueue(), show.enqueue()"
    python("-c", f"import django; django.setup(); from shop.tasks import *; from broken.tasks import *; {enqueue}")
    write(tmp_path / "broken/tasks.py", "raise KeyError('no such setting')")

    lines = python(*DJANGO_WORKER)
    assert "job: old code" in lines
    assert "imported the vendor" not in lines
    assert any("with other code: cannot import the task broken.tasks.mend: 'no such setting'" in one for one in lines)


def test_children_start_after_the_old_release_and_the_temporary_folder_are_deleted(
    python: Python, tmp_path: Path
) -> None:
    release, temporary = tmp_path / "release", tmp_path / "t"
    temporary.mkdir()
    shutil.copytree(ROOT / "src/logmq", release / "logmq")
    app = f"""
        import os, shutil, logmq
        mq = logmq.Client()

        @mq.task(name="clean_up")
        def clean_up() -> None:
            shutil.rmtree({str(release)!r})
            shutil.rmtree({str(temporary)!r})

        @mq.task(name="later")
        def later() -> str:
            return "done"

        if __name__ == "__main__":
            os.chdir({str(release)!r})
            clean_up.enqueue()
            job = later.enqueue()
            job.status()
            mq.work(processes=1, max_jobs_per_process=1, timeout=0)
            print(job.result(timeout=0))
    """
    write(release / "app.py", app)
    assert python("release/app.py", TMPDIR=str(temporary)) == ["done"]


# -- what the program has set up ---------------------------------------------------------------------------------------


def test_children_share_a_model_which_does_not_count_against_their_memory_limit(python: Python, tmp_path: Path) -> None:
    """The lock selects Python's default start method, which is no choice of the program."""
    app = """
        import multiprocessing, os, logmq
        mq = logmq.Client()
        lock = multiprocessing.Lock()
        model = b"m" * 200_000_000

        @mq.task(name="predict")
        def predict() -> int:
            assert model.count(b"x") == 0
            return os.getpid()

        if __name__ == "__main__":
            jobs = [predict.enqueue() for _ in range(3)]
            mq.work(processes=1, max_memory_per_process=100_000_000, timeout=0)
            print(len({job.result() for job in jobs}))
    """
    write(tmp_path / "app.py", app)
    assert python("app.py") == ["1"]


def test_a_script_needs_no_main_guard(python: Python, tmp_path: Path) -> None:
    app = """
        import logmq
        mq = logmq.Client()

        @mq.task(name="greet")
        def greet() -> None:
            print("hello")

        greet.enqueue()
        mq.work(processes=2, timeout=0)
    """
    write(tmp_path / "app.py", app)
    assert python("app.py") == ["hello"]


def test_children_have_what_was_set_up_under_the_main_guard(python: Python, tmp_path: Path) -> None:
    app = """
        import logging, sys, logmq
        mq = logmq.Client()
        is_dry_run = False

        @mq.task(name="purge")
        def purge() -> None:
            logging.getLogger("shop").info("dry run: %s", is_dry_run)

        if __name__ == "__main__":
            logging.basicConfig(level="INFO", format="%(message)s")
            is_dry_run = "--dry-run" in sys.argv
            purge.enqueue()
            mq.work(processes=1, timeout=0)
    """
    write(tmp_path / "app.py", app)
    assert "dry run: True" in python("app.py", "--dry-run")


def test_a_django_project_is_loaded_once_and_may_make_a_task_of_any_function(python: Python, tmp_path: Path) -> None:
    tasks = """
        from logmq.django import mq
        from shop import services

        print("loaded", flush=True)
        clear = mq.task(name="clear")(services.clear)
        clear.enqueue(), clear.enqueue()
    """
    write_project(tmp_path, tasks)
    write(tmp_path / "shop/services.py", "def clear() -> None: print('cleared')")
    lines = python(*DJANGO_WORKER)
    assert (lines.count("loaded"), lines.count("cleared")) == (1, 2)


def test_a_factory_may_listen_on_a_socket(python: Python, tmp_path: Path) -> None:
    app = """
        import atexit, socket, logmq

        def mq():
            global metrics
            metrics = socket.socket(socket.AF_UNIX)
            metrics.bind("metrics")
            atexit.register(metrics.close)
            client = logmq.Client()
            greet = client.task(name="greet")(lambda: print("hello"))
            greet.enqueue(), greet.enqueue()
            return client
    """
    write(tmp_path / "app.py", app)
    assert python(*LOGMQ_WORKER).count("hello") == 2


# -- choosing spawn ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("place", ["settings", "tasks"])
def test_a_project_with_a_backend_may_set_spawn(python: Python, broker: Broker, tmp_path: Path, place: str) -> None:
    tasks = """
        import multiprocessing, os
        from django.tasks import task

        imported_by = os.getpid()

        @task
        def show() -> None:
            print("spawned:", imported_by == os.getpid(), multiprocessing.get_start_method())
    """
    backend = {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": f"logmq://{broker.address}"}}
    settings = f"TASKS = {{'default': {backend}}}\n"
    if place == "settings":
        settings += SPAWN
    else:
        tasks = SPAWN + textwrap.dedent(tasks)
    write_project(tmp_path, tasks, settings=settings)
    program = f"""
        import django
        from django.core.management import call_command
        django.setup()
        from shop.tasks import show
        show.enqueue()
        call_command("logmq_worker", *{ONE_CHILD_A_JOB})
    """
    assert "spawned: True spawn" in python("-c", textwrap.dedent(program))


def test_a_factory_may_set_spawn(python: Python, tmp_path: Path) -> None:
    app = """
        import multiprocessing, os, logmq

        def mq():
            multiprocessing.set_start_method("spawn")
            client, called_by = logmq.Client(), os.getpid()
            show = client.task(name="show")(lambda: print("spawned:", called_by == os.getpid()))
            if multiprocessing.parent_process() is None:
                show.enqueue()
            return client
    """
    write(tmp_path / "app.py", app)
    assert "spawned: True" in python(*LOGMQ_WORKER)
