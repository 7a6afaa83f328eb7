"""The broker keeps the locks of a worker whose interpreter gets no turn, but not those of a dead one.

Real time has to pass in these tests, since the broker asks the kernel whether the worker still answers.
"""

import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import program
from tests.integration.python.queues import counts, filled
from tests.support.waiting import until

import logmq
from logmq.api.kafka.job_links import JobLinks
from logmq.testing import Broker

LOCK_MS = 600


@contextmanager
def started(text: str) -> Iterator[subprocess.Popen[bytes]]:
    """A program that has printed its first line."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(program(text), start_new_session=True, **pipes) as process:
        try:
            assert process.stdout.readline() == b"started\n"
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def test_a_job_may_hold_the_gil_but_dies_with_its_process(name: str) -> None:
    """For longer than the lock time and the idle timeout. A child that was forked meanwhile does not keep the job."""
    with logmq.Broker(idle_timeout_ms=500) as broker:
        _, queue = filled(broker, name, b"a", b"b", backoff=3600)
        text = f"""
            import ctypes, os, logmq
            worker = logmq.Client("{broker.address}").worker("{name}", ["{name}"], lock_time=1)
            jobs = worker.take(2)
            jobs[0].done()
            if os.fork():
                print("started", flush=True)
            ctypes.PyDLL(None).sleep(600)
        """
        with started(text) as process:
            time.sleep(1.6)
            assert counts(queue) == (0, 0, 1, 0)
            process.kill()
            until(lambda: counts(queue) == (0, 1, 0, 0))


@pytest.mark.slow
@pytest.mark.parametrize(("prefetch", "other_limit"), [(0, None), (3, 2)])
def test_the_time_limit_of_a_task_frees_its_job_from_a_frozen_worker(prefetch: int, other_limit: int | None) -> None:
    """The worker has no limit, and is frozen before it has renewed the lock for the first time.

    If all of its tasks have limits, the jobs that it has prefetched are freed too.
    """
    with logmq.Broker() as broker:
        text = f"""
            import ctypes, logmq
            log = logmq.Client("{broker.address}")

            @log.task(name="freeze", time_limit=1, max_attempts=2)
            def freeze() -> None:
                ctypes.PyDLL(None).write(1, b"started\\n", 8)
                ctypes.PyDLL(None).sleep(600)

            @log.task(name="other", time_limit={other_limit})
            def other() -> None:
                pass

            log.enqueue_many([freeze.bind() for _ in range(1 + {prefetch})])
            log.work(lock_time=1, prefetch={prefetch})
        """
        with started(text):
            until(lambda: not broker.queue("tasks", "tasks.queue.default").info().running)


def test_a_job_may_hold_the_gil_of_the_broker_s_own_process(name: str) -> None:
    """The broker wakes up after the lock time has passed, and finds the worker still connected."""
    with logmq.Broker() as broker:
        topic, _ = filled(broker, name, b"a")
        job = next(topic.jobs(name, lock_time=0.3))
        ctypes.PyDLL(None).usleep(700_000)
        job.done()


def test_a_job_whose_acknowledgement_has_failed_is_not_kept(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with Broker() as broker:
        topic, queue = filled(broker, name, b"a", backoff=3600)
        jobs = topic.jobs(name, lock_time=LOCK_MS / 1000)
        job = next(jobs)

        def refuse(*_: object) -> None:
            raise logmq.ServerError("AUTHENTICATION_FAILED", "the password has changed")

        monkeypatch.setattr(JobLinks, "ask", refuse)
        monkeypatch.setattr(JobLinks, "ask_directly", refuse)
        with pytest.raises(logmq.AuthenticationFailed):
            job.done()
        until(lambda: counts(queue) == (0, 1, 0, 0))


@pytest.mark.long
def test_a_worker_that_does_not_read_keeps_its_job(name: str) -> None:
    """A large job arrives for its next take while it holds the GIL."""
    with logmq.Broker(slow_reader_timeout_ms=1000) as broker:
        broker.create_topic(name, settings={"max.message.bytes": 20_000_000})
        topic, queue = filled(broker, name, b"a", backoff=3600)
        text = f"""
            import ctypes, threading, time, logmq
            worker = logmq.Client("{broker.address}").worker("{name}", ["{name}"], lock_time=3)
            jobs = worker.take()
            threading.Thread(target=worker.take).start()
            time.sleep(0.3)
            print("started", flush=True)
            ctypes.PyDLL(None).sleep(600)
        """
        with started(text):
            topic.send(bytes(15_000_000))
            time.sleep(12)
            assert counts(queue) == (0, 0, 2, 0)


@pytest.mark.long
@pytest.mark.needs("namespaces")
def test_the_job_of_a_lost_machine_returns_within_the_lock_time() -> None:
    """The worker is frozen, which keeps its job. Then the network disappears, and no connection is closed."""
    text = """
        import os, signal, subprocess, time, logmq
        network = lambda state: subprocess.run(["ip", "link", "set", "lo", state], check=True)
        network("up")
        with logmq.Broker() as broker:
            broker.topic("t").send(b"job")
            queue, port = broker.queue("g", "t"), broker.port
            queue.configure(backoff=3600, lock_time=6)
            if not (child := os.fork()):
                job = next(logmq.Client(f"127.0.0.1:{port}").topic("t").jobs("g"))
                os.kill(os.getpid(), signal.SIGSTOP)
            os.waitpid(child, os.WUNTRACED)
            time.sleep(9)
            print(queue.info().running)
            network("down")
            time.sleep(6.2)
            network("up")
            print(queue.info().running)
            os.kill(child, signal.SIGKILL)
    """
    assert run(["unshare", "--net", *program(text)]) == (0, "1\n0\n")
