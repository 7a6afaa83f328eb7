"""Every kind of client works with one wss:// address, behind a real nginx with TLS."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.integration.broker import BrokerProcess, environment, run
from tests.integration.python.programs import add_root
from tests.needs import ROOT
from tests.support.nginx import Nginx
from tests.support.ports import refusing_address
from tests.support.waiting import until

import logmq
import logmq.client

pytestmark = pytest.mark.needs("nginx")

LOGIN = {"user": "root", "password": "correct horse"}

TASKS = """
import logmq, sqlalchemy, sqlalchemy.orm
from logmq.sqlalchemy import Outbox

mq = logmq.Client()
engine = sqlalchemy.create_engine("sqlite:///shop.db")
metadata = sqlalchemy.MetaData()
outbox = Outbox(mq, engine, metadata)

@mq.task(name="double")
def double(number: int) -> int:
    mq.topic("from-child", int).send(number)
    return 2 * number

def main():
    with sqlalchemy.orm.Session(engine) as session, session.begin():
        job = outbox.enqueue(session, double, 21)
    print(job.result(120))
"""
DJANGO = """
from logmq.django import mq

@mq.task
def double(number: int) -> int:
    return 2 * number
"""
DJANGO_TASKS = """
from django.conf import settings
settings.configure(INSTALLED_APPS=["logmq.django"], TASKS={"default": {"BACKEND": "logmq.django.TaskBackend"}})

import django.core.management, django.tasks
django.setup()

@django.tasks.task
def double(number):
    return 2 * number

def main():
    result = double.enqueue(21)
    django.core.management.call_command("logmq_worker", timeout=0)
    result.refresh()
    print(result.return_value)
"""
SLEEPER = """
import logmq, pathlib, time

def sleep(job):
    pathlib.Path("started").touch()
    time.sleep(600)

if __name__ == "__main__":
    logmq.Client().topic("lost").work(sleep, "lost", processes=1)
"""
CELERY = """
from celery import Celery

app = Celery("shop", broker="logmq:///shop", backend="logmq:///shop")

@app.task
def double(number):
    return 2 * number

def main():
    print(double.delay(21).get(120))
"""


@pytest.fixture(scope="module")
def upstream(tmp_path_factory):
    """A broker that advertises an address at which nobody reaches it."""
    add_root(data := tmp_path_factory.mktemp("broker") / "data")
    flags = ["--websocket-tunnel", "--authentication=required", f"--advertise={refusing_address()}"]
    with BrokerProcess(data, *flags) as broker:
        yield f"127.0.0.1:{broker.port}"


@pytest.fixture
def router(upstream, tmp_path):
    with Nginx(tmp_path, [upstream]) as router:
        yield router


@pytest.fixture
def mq(router):
    with logmq.Client(router.url, timeout=120, **LOGIN) as mq:
        yield mq


def variables_of(router):
    return {"LOGMQ_SERVER": router.url, "LOGMQ_USER": "root", "LOGMQ_PASSWORD": LOGIN["password"]}


def python(router, *arguments, cwd=None):
    code, printed = run([sys.executable, *arguments], cwd=cwd, variables=variables_of(router))
    assert code == 0, printed
    return printed


@contextmanager
def running(router, command, cwd):
    variables = environment({**variables_of(router), "C_FORCE_ROOT": "1"})
    with subprocess.Popen([sys.executable, "-m", *command.split()], cwd=cwd, env=variables) as process:
        try:
            yield
        finally:
            process.terminate()


def test_messages_of_any_size_reach_a_group(mq):
    values = [os.urandom(size) for size in (1, 125, 126, 65_536, 900_000, 5, 900_000)]
    for value in values:
        mq.topic("sizes").send(value)
    with mq.topic("sizes").subscribe(group="readers", start="earliest") as messages:
        assert [next(messages).value for _ in values] == values


def test_a_blocking_caller_has_a_tunnel_of_its_own(mq):
    def has_sent_directly():
        mq.topic("direct").send(bytes(300_000))
        links = mq._runner().session._sender.links._links.values()
        return any(link._sent_count > 3 and link.is_usable() for link in links)

    until(has_sent_directly)


def test_the_router_may_add_a_path(router):
    with logmq.client.Client(f"wss://root:correct%20horse@127.0.0.1:{router.port}/logmq/?ca={router.ca}") as client:
        assert client.produce("below-a-path", b"x") == 0


def test_a_job_and_calls_outlast_a_deployment(router, upstream, mq):
    topic = mq.topic("deployed")
    topic.send(b"before")
    with topic.jobs("g") as jobs, ThreadPoolExecutor() as pool:
        job = next(jobs)
        router.reload([refusing_address()])
        calls = [pool.submit(topic.send, b"during"), pool.submit(mq.create_topic, "new"), pool.submit(job.done)]
        until(lambda: router.requests().count('" 502 ') > 6)
        router.reload([upstream])
        for call in calls:
            call.result()
    assert [message.value for message in topic.read()] == [b"before", b"during"]


def test_commands(router):
    def command(words):
        return python(router, "-m", "logmq", *words.split())

    command("produce words one")
    assert command("consume words") == "one\n"
    assert "words" in command("topic list")
    command("bench produce --duration 200ms")


@pytest.mark.release
@pytest.mark.timeout(600)
def test_the_other_commands(router, tmp_path):
    script = """
        logmq() { "$0" -m logmq "$@"; }
        logmq topic create lines --partitions 2
        (echo one; sleep 1; seq 5000) | logmq produce lines/0
        logmq produce lines --key k keyed
        logmq consume lines --key k | grep keyed
        logmq consume lines --group tail | grep -x 5000
        logmq consume lines --follow --group tail --count 1 > followed &
        logmq produce lines late
        wait $!
        grep late followed
        logmq consume lines --format json | logmq produce copy --format json --spread
        logmq group describe tail
        logmq group seek tail lines earliest
        logmq produce chores sweep
        logmq work chores --group cleaners --count 1 -- cat | grep sweep
        echo long-enough | logmq user add ada
        logmq acl add ada read topic:lines
        logmq acl list | grep ada
        logmq token create ci | grep lmq_
        logmq user delete ada --yes
        logmq task workers --group cleaners
        logmq schedule list
        logmq schema list
        logmq topic delete copy --yes
    """
    code, printed = run(["sh", "-exc", script, sys.executable], cwd=tmp_path, variables=variables_of(router))
    assert code == 0, printed


def test_a_worker_with_child_processes_and_an_outbox(router, mq, tmp_path):
    (tmp_path / "shop.py").write_text(TASKS)
    python(router, "-c", "import shop; shop.metadata.create_all(shop.engine)", cwd=tmp_path)
    with running(router, "logmq worker shop:mq --processes 1", tmp_path):
        assert python(router, "-c", "import shop; shop.main()", cwd=tmp_path).endswith("42\n")
    assert [message.value for message in mq.topic("from-child", int).read()] == [21]


def test_django(router, tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").touch()
    (tmp_path / "shop" / "tasks.py").write_text(DJANGO)
    (tmp_path / "settings.py").write_text('INSTALLED_APPS = ["logmq.django", "shop"]\nLOGMQ = {"APPLICATION": "site"}')
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    call = "import django; django.setup(); from shop.tasks import double; print(double.enqueue(21).result(120))"
    with running(router, "django logmq_worker", tmp_path):
        assert python(router, "-c", call, cwd=tmp_path).endswith("42\n")


@pytest.mark.slow
def test_the_backend_for_django_tasks(router, tmp_path):
    (tmp_path / "shop.py").write_text(DJANGO_TASKS)
    variables = variables_of(router) | {"PYTHONPATH": str(ROOT / "src")}
    _, printed = run([sys.executable, "-c", "import shop; shop.main()"], cwd=tmp_path, variables=variables)
    assert printed.endswith("42\n"), printed


def test_a_silent_worker_with_processes_loses_its_job_within_the_lock_time(upstream, tmp_path):
    """To the broker, a stopped worker looks just like a lost machine. This router would wait for an hour."""
    (tmp_path / "worker.py").write_text(SLEEPER)
    with Nginx(tmp_path, [upstream], idle_s=3600) as router, logmq.Client(router.url, **LOGIN) as mq:
        mq.topic("lost").send(b"x")
        mq.queue("lost", "lost").configure(lock_time=2, backoff=0)
        variables = environment(variables_of(router))
        with subprocess.Popen([sys.executable, "worker.py"], cwd=tmp_path, env=variables) as worker:
            try:
                until((tmp_path / "started").exists)
                worker.send_signal(signal.SIGSTOP)
                with mq.topic("lost").jobs("lost", timeout=30) as jobs:
                    assert next(jobs).attempt > 1
            finally:
                worker.kill()


def test_celery(router, tmp_path):
    (tmp_path / "shop.py").write_text(CELERY)
    with running(router, "celery -A shop worker -c 1 --without-mingle", tmp_path):
        assert python(router, "-c", "import shop; shop.main()", cwd=tmp_path).endswith("42\n")


def test_the_error_for_another_address_names_the_remedy(router):
    remedy = f"start the broker with --websocket-tunnel, and use the address wss://127.0.0.1:{router.port}$"
    with (
        logmq.Client(router.url.replace("wss:", "https:")) as mq,
        pytest.raises(logmq.ProtocolViolation, match=remedy),
    ):
        mq.topic("t").send(b"x")


def test_the_routers_certificate_is_verified(router):
    with (
        logmq.Client(f"wss://127.0.0.1:{router.port}", **LOGIN) as mq,
        pytest.raises(logmq.CannotConnect, match="certificate is not accepted"),
    ):
        mq.topic("t").send(b"x")
