"""What another thread, or the client's own, may do at the worst moment. Each test brings that moment about."""

import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from itertools import count

import pytest
from tests.integration.broker import run
from tests.support.interruptions import interrupted

import logmq
from logmq.api.admin.topics import Admin
from logmq.api.jobs.attempt import Attempt
from logmq.api.sending.routing import Route
from logmq.api.task_queue.abandoned import find_abandoned
from logmq.api.task_queue.registry import Registry
from logmq.api.task_queue.schedules import QueueSchedules
from logmq.api.task_queue.worker import _ClientTasks
from logmq.api.worker.slots.process.template import ForkedProcess
from logmq.celery.revocations import Revocations
from logmq.embedded.handles import OwnClients
from logmq.results.namespace import Namespace, Url
from logmq.results.store import RESULTS, ResultStore

KEY_OF_PARTITION_1 = "h"
"""In a topic with two partitions, by either hash."""


@pytest.fixture
def client(broker):
    with logmq.Client(broker.address) as client:
        yield client


@pytest.fixture
def namespace(logmq_own_broker):
    namespace = Namespace(Url.parse(f"logmq://{logmq_own_broker.address}"), 30)
    with namespace.log:
        yield namespace


@contextmanager
def overtaken(function, action, instruction=0):
    """Call `action` once, when this thread is about to run an instruction of `function`. Yields as `interrupted`."""
    with interrupted(function, lambda number: number == instruction and action()) as numbers:
        yield numbers
    assert instruction in numbers


def test_closing_sends_what_was_buffered_just_after_a_flush(client, broker, name, monkeypatch):
    """The flush has ended before the timer that the first message started, so the second message starts none."""
    monkeypatch.setattr("logmq.api.sending.buffer._LINGER_S", 600)
    buffer = client.topic(name).buffered()
    buffer.send(b"first")
    buffer.flush()
    buffer.send(b"second")
    client.close()
    assert [message.value for message in broker.topic(name).read()] == [b"first", b"second"]


def test_done_raises_if_the_worker_has_just_given_the_job_up(client, name):
    """The job is ready again, so `done` must not take the answer to its release for its own."""
    client.topic(name).send(b"job")
    worker = client.worker(name, [name])
    (job,) = worker.take()
    with overtaken(Attempt.ack_for, worker.close), pytest.raises(logmq.JobFinished, match="its worker was closed"):
        job.done()
    assert client.queue(name, name).job(job.id).state == "ready"


@pytest.mark.parametrize("fails", [False, True])
def test_a_block_leaves_its_job_to_the_thread_that_has_just_acknowledged_it(client, name, fails):
    """The block ends as it would have if the other thread had been a moment earlier."""
    client.topic(name).send(b"job")
    with client.worker(name, [name]) as worker:
        (job,) = worker.take()
        with overtaken(Attempt.ack_for, job.reject), job:
            if fails:
                raise ValueError
        with pytest.raises(logmq.JobFinished, match="already been rejected"):
            job.done()


@pytest.mark.parametrize("kind", [logmq.Client, logmq.AsyncClient])
def test_two_threads_define_the_first_tasks(broker, kind):
    """Both end up in the same registry."""
    log = kind(broker.address)

    def nothing() -> None:
        pass

    with overtaken(Registry.__init__, lambda: log.task(name="first")(nothing)):
        log.task(name="second")(nothing)
    assert list(log._tasks.by_name) == ["first", "second"]


@pytest.mark.parametrize("reader", [QueueSchedules.__init__, find_abandoned])
def test_tasks_are_defined_while_a_worker_starts(client, reader):
    def nothing() -> None:
        pass

    client.task(nothing)
    with interrupted(reader, lambda number: number < 100 and client.task(name=f"late-{number}")(nothing)) as numbers:
        assert _ClientTasks(client._tasks, {}).declarations(client, ["tasks.queue.default"])
    assert numbers


def test_a_retention_that_has_just_been_extended_is_not_shortened(namespace, monkeypatch):
    """The other caller comes after this one has found the retention too short."""
    store = ResultStore(namespace)
    store.topic(RESULTS, 60)

    def describe_and_fall_behind(*arguments):
        monkeypatch.undo()
        found = store.describe(*arguments)
        store.topic(RESULTS, 7200)
        return found

    monkeypatch.setattr(store, "describe", describe_and_fall_behind)
    store.topic(RESULTS, 3600)
    assert store.describe().settings["retention.ms"] == "2h"


def test_the_filter_of_revoked_tasks_is_dropped_while_it_is_fetched(namespace):
    revocations = Revocations(namespace)
    with interrupted(Revocations._loaded_filter, lambda _: revocations.on_failure(ValueError())):
        assert revocations._loaded_filter() is not None


def test_two_threads_make_the_first_administrative_calls(client):
    """They share one `Admin`, which remembers what has to be set up again after a restore."""
    admins = []
    with overtaken(Admin.__init__, lambda: admins.append(client._runner().session.admin)):
        client.topics()
    assert admins == [client._runner().session.admin]


@pytest.mark.slow
def test_a_key_is_not_placed_by_the_partitions_of_an_expired_route(client, name):
    """After `alter_topic`, another thread's send refreshes the route at each point of this thread's look at it."""
    for instruction in count():
        topic = client.topic(f"{name}-{instruction}")
        topic.send(b"", key=KEY_OF_PARTITION_1)
        client.alter_topic(topic.name, partitions=2)
        send = partial(topic.send, b"", key=KEY_OF_PARTITION_1)
        with overtaken(Route.partition_of, send, instruction) as numbers:
            assert send().partition == 1
        if instruction == numbers[-1]:
            break


def test_killing_a_child_does_not_lose_its_exit_code():
    """The event loop kills a child while the caller's thread learns of its end. The worker has to replace it."""
    exit_codes = {}

    def note_end():
        exit_codes[child.pid] = -9
        assert process.exitcode == -9

    with subprocess.Popen([sys.executable, "-S", "-c", "input()"], stdin=subprocess.PIPE) as child:
        for instruction in count():
            process = ForkedProcess(child.pid, exit_codes)
            with overtaken(ForkedProcess, note_end, instruction) as numbers:
                process.kill()
            assert process.exitcode == -9
            if instruction == numbers[-1]:
                break


def test_a_broker_is_closed_during_its_first_call():
    """The call fails at once, instead of trying to reach the stopped broker until it times out."""
    with logmq.Broker() as broker, overtaken(OwnClients.__init__, broker.close), pytest.raises(logmq.BrokerClosed):
        broker.topics()


def test_a_broker_starts_while_another_thread_imports_multiprocessing(monkeypatch):
    """The module is in `sys.modules` before it has its functions."""
    monkeypatch.delattr("multiprocessing.parent_process")
    with logmq.Broker() as broker:
        assert broker.append("events", b"first") == 0


IMPORTS_OF_A_PACKAGE = """
import sys, logmq.client
print([name for name in sys.modules if name.startswith("logmq.client.")])
assert issubclass(logmq.errors.UnknownTopic, Exception) and logmq.client.errors.ServerError is logmq.client.ServerError
from logmq.client import *
"""


def test_the_client_package_imports_none_of_its_modules():
    """Otherwise two threads that each import one of them, as for their first calls of a `Broker`, can deadlock."""
    assert run([sys.executable, "-B", "-c", IMPORTS_OF_A_PACKAGE]) == (0, "[]\n")


TWO_BROKERS_IN_A_CHILD = """
import multiprocessing, threading, logmq
from tests.support.interruptions import interrupted

def start_both():
    with interrupted(threading.Thread.start, lambda number: number or logmq.Broker().start()):
        logmq.Broker().start()

child = multiprocessing.get_context("fork").Process(target=start_both, daemon=True)
child.start()
child.join(60)
print(child.exitcode)
"""


@pytest.mark.slow
def test_a_child_ends_after_two_threads_have_started_brokers(pytestconfig):
    """Each has started a thread that closes the brokers after all others. Those two must not wait for each other."""
    assert run([sys.executable, "-c", TWO_BROKERS_IN_A_CHILD], cwd=pytestconfig.rootpath) == (0, "0\n")
