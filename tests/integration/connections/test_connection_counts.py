"""How many connections each kind of program keeps. Operators size their limits by these counts, so none may grow."""

import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import celery
import httpx2
import pytest
import sqlalchemy as sa
from tests.integration.broker import environment
from tests.integration.outbox.shop import new_shop
from tests.integration.python.programs import add_root
from tests.support.waiting import until

import logmq
import logmq.celery


@pytest.fixture
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker() as broker:
        yield broker


@pytest.fixture
def mq(broker) -> Iterator[logmq.Client]:
    with logmq.Client(broker.address) as client:
        yield client


def get(broker, path: str, **options) -> httpx2.Response:
    return httpx2.get(f"http://{broker.address}{path}", verify=False, timeout=60, **options)


def check_count(broker, count_max: int) -> None:
    """A probe or a closed connection may linger for a moment. The wait ends before idle connections are closed."""

    def count() -> int:
        return get(broker, "/broker").json()["connections"]["total"] - 1

    until(lambda: count() <= count_max, 5, failure=lambda: f"{count()} connections instead of {count_max}")


@contextmanager
def working(mq, **options) -> Iterator[None]:
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(mq.work, stop=stop, **options)
        try:
            yield
        finally:
            stop.set()
    worker.result()


def nothing() -> None:
    pass


def test_enqueueing(mq, broker):
    task = mq.task(nothing)
    for _ in range(3):
        task.enqueue()
    check_count(broker, 3)


def test_waiting_for_a_result(mq, broker):
    job = mq.task(nothing).enqueue()
    with pytest.raises(logmq.TimedOut):
        job.result(timeout=0.2)
    check_count(broker, 3)


def test_sending_and_reading_keys(mq, broker):
    mq.create_topic("t", 4)
    topic = mq.topic("t")
    for key in "abc":
        topic.send(b"", key=key)
    check_count(broker, 3)

    topic.send(b"", key="a", if_last=topic.get("a"))
    assert len(list(topic.read(key="a"))) == 2
    check_count(broker, 4)


def test_a_subscription(mq, broker):
    mq.topic("t").send(b"")
    with mq.topic("t").subscribe("g") as messages:
        next(messages)
        check_count(broker, 3)


def test_a_table(mq, broker):
    mq.create_topic("t", 4, {"cleanup.policy": "compact"})
    with mq.topic("t").table():
        check_count(broker, 3)


def test_a_worker(mq, broker):
    done = []
    mq.task(name="task")(lambda: done.append(True)).enqueue()
    with working(mq, concurrency=8):
        until(lambda: done)
        check_count(broker, 4)


def test_a_worker_with_an_outbox(mq, broker, tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    shop = new_shop(mq, engine)
    shop.order(1)
    to_database = []
    sa.event.listen(engine, "connect", lambda connection, _: to_database.append(connection))
    with working(mq, queues=["default"]):
        until(lambda: shop.shipped)
        check_count(broker, 4)
    assert len(to_database) == 1


def test_a_sender_of_celery(broker):
    with celery.Celery(broker=f"logmq://{broker.address}", set_as_current=False) as app:
        for _ in range(3):
            app.send_task("nothing")
        check_count(broker, 3)


@pytest.mark.parametrize(("partition_count", "flags"), [(1, []), (1, ["--key=k"]), (2, ["--key=k"])])
def test_a_lasting_pipe(broker, partition_count, flags):
    with logmq.Client(broker.address) as mq:
        mq.create_topic("t", partition_count)
    command = [sys.executable, "-m", "logmq", "produce", "t", "--offsets", f"--server={broker.address}", *flags]
    with subprocess.Popen(command, env=environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as pipe:
        for pause_s in (0, 0.3):
            time.sleep(pause_s)
            pipe.stdin.write(b"line\n")
            assert pipe.stdout.readline()
        check_count(broker, 1)


def test_eleven_clients_enqueue_within_forty_connections():
    with logmq.Broker(connections_per_address_max=40) as broker, ExitStack() as clients:
        for _ in range(11):
            task = clients.enter_context(logmq.Client(broker.address)).task(nothing)
            task.enqueue()
            task.enqueue()


def test_a_wrong_password_is_one_failed_login(tmp_path):
    add_root(tmp_path)
    with logmq.Broker(tmp_path, authentication="required") as broker:
        with (
            logmq.Client(broker.address, user="root", password="wrong") as mq,
            pytest.raises(logmq.AuthenticationFailed),
        ):
            mq.task(nothing).enqueue()
        metrics = get(broker, "/metrics", auth=("root", "correct horse")).text
    assert sum(map(float, re.findall(r"(?m)^logmq_login_failures_total\S* (\S+)", metrics))) == 1
