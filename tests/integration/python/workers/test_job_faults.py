"""Workers of the Python API when time moves, locks expire, and connections or brokers go away."""

import asyncio
import re
import signal
import socket
import struct
import subprocess
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.integration.python.logs import opened
from tests.integration.python.programs import add_root, program
from tests.integration.python.queues import counts, filled
from tests.integration.python.short_timeouts import patiently
from tests.support.certificates import Authority
from tests.support.waiting import until

import logmq
from logmq.api.kafka.job_links import JobLinks
from logmq.client import Client as TextClient
from logmq.client.errors import ClientError, ConnectionLost
from logmq.client.http_link import HttpLink
from logmq.testing import Broker
from logmq.wire.acl import parse_rule
from logmq.wire.job_messages import JobsRequest, JobsResponse
from logmq.wire.jobs import TakeRequest
from logmq.wire.protocol import PROTOCOL


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(params=["Client", "AsyncClient"])
def log(request: pytest.FixtureRequest, broker: Broker) -> Iterator[Any]:
    with opened(request.param, broker, broker.address) as log:
        yield log


# -- moved time --------------------------------------------------------------------------------------------------------


def test_the_example_in_the_manual(broker: Broker) -> None:
    page = (Path(__file__).parents[4] / "docs" / "integrations" / "pytest.md").read_text()
    names: dict[str, Any] = {}
    exec(re.search(r"## Testing jobs.*?```python\n(.*?)```", page, re.DOTALL)[1], names)
    names["test_a_failed_reminder_is_retried"](broker)


def test_back_off_and_the_deduplication_window_follow_moved_time(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, backoff=1000, max_attempts=2)
    topic.send(b"a", dedup_id="x")
    next(topic.jobs(name)).retry()
    broker.move_time(700)
    assert counts(queue) == (0, 1, 0, 0)
    broker.move_time(300)
    next(topic.jobs(name, timeout=0)).retry()
    topic.send(b"b", dedup_id="x")
    assert counts(queue) == (1, 0, 0, 1)


def test_a_live_worker_keeps_its_job_however_far_time_moves(log: Any, broker: Broker, name: str) -> None:
    """Also after its connections were cut. A worker that renews nothing loses its job."""
    topic, queue = filled(log, name, b"a", b"b")
    job = next(topic.jobs(name, name=name))
    with socket.create_connection(("127.0.0.1", broker.port)) as text:
        text.sendall(f"TAKE {name} {name}\n".encode())
        assert text.recv(100).startswith(b"JOB")
        broker.move_time(86_400)
        assert counts(queue) == (1, 0, 1, 0)
    broker.cut_connections()
    broker.move_time(86_400)
    job.done()


def test_a_waiting_loop_outlasts_moved_time(log: Any, broker: Broker, name: str) -> None:
    topic, queue = filled(log, name)
    topic.send(b"a", delay=7200)
    with ThreadPoolExecutor(1) as pool:
        taking = pool.submit(next, topic.jobs(name, timeout=60))
        until(lambda: queue.info().workers)
        broker.move_time(3600)
        broker.move_time(3600)
        taking.result().done()


# -- lost locks --------------------------------------------------------------------------------------------------------


def test_acknowledging_too_late(log: Any, broker: Broker, name: str, caplog: Any) -> None:
    """While the job waits, while another worker holds it, and after that has finished it. A block only logs this."""
    topic, queue = filled(log, name, b"a", b"b", b"c", b"d", backoff=0)
    a, b, c, d = topic.jobs(name, timeout=0)
    broker.expire_locks()
    with pytest.raises(logmq.LockLost, match="waiting for its next attempt"):
        a.done()
    again = list(topic.jobs(name, timeout=0))
    with pytest.raises(logmq.LockLost, match="handed out again"):
        b.reject()
    with d:
        pass
    assert "the lock on job 0-3" in caplog.text
    assert counts(queue) == (0, 0, 4, 0)
    for job in again:
        job.done()
    with pytest.raises(logmq.JobFinished):
        c.done()


def test_a_prefetched_job_whose_lock_was_lost_is_not_started(broker: Broker, name: str, caplog: Any) -> None:
    topic, _ = filled(broker, name, b"a", b"b", backoff=3600)
    jobs = topic.jobs(name, prefetch=2, lock_time=1, timeout=0)
    next(jobs).done()
    broker.expire_locks()
    until(lambda: "cannot renew a lock" in caplog.text)
    assert list(jobs) == []


def test_a_worker_that_is_killed_with_500_jobs(broker: Broker, name: str) -> None:
    topic, queue = filled(broker, name, *[b"x"] * 500)
    text = f"""import logmq, sys
jobs = logmq.Client({broker.address!r}).worker({name!r}, [{name!r}]).take(500)
print(len(jobs), flush=True)
sys.stdin.read()"""
    with subprocess.Popen(program(text), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"500\n"
        broker.move_time(60)
        assert counts(queue) == (0, 0, 500, 0)
        process.send_signal(signal.SIGKILL)
    counts(queue)  # by its answer, the broker has noticed the end of the connection
    broker.move_time(60)
    with broker.worker(name, [topic]) as worker:
        assert [job.attempt for job in worker.take(1000, timeout=0)] == [2] * 500


# -- lost connections and brokers --------------------------------------------------------------------------------------


@contextmanager
def one_request_lost(*, is_carried_out: bool) -> Iterator[None]:
    """Within this block, the next request of a worker or its answer is lost, whichever thread sends it."""
    ask, ask_directly, lost = JobLinks.ask, JobLinks.ask_directly, []

    def lose(response: JobsResponse | None) -> None:
        patch.undo()
        lost.append(response)
        raise ConnectionLost("it is lost")

    async def on_the_loop(*arguments: Any) -> None:
        lose(await ask(*arguments) if is_carried_out else None)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(JobLinks, "ask", on_the_loop)
        patch.setattr(JobLinks, "ask_directly", lambda *each: lose(ask_directly(*each) if is_carried_out else None))
        yield
    assert len(lost) == 1


@pytest.mark.parametrize("outcome", ["done", "reject", "release"])
def test_an_acknowledgement_whose_answer_is_lost_succeeds(log: Any, name: str, outcome: str) -> None:
    topic, queue = filled(log, name, b"a")
    jobs = topic.jobs(name)  # which has to stay open for a direct acknowledgement
    job = next(jobs)
    with one_request_lost(is_carried_out=True):
        getattr(job, outcome)()
    assert counts(queue) == (int(outcome == "release"), 0, 0, int(outcome == "reject"))


def test_an_unexpected_error_while_acknowledging_is_raised_and_not_retried(log: Any, name: str, monkeypatch) -> None:
    topic, _ = filled(log, name, b"a")
    jobs = topic.jobs(name)
    job = next(jobs)
    requests = []

    async def fail(*arguments: Any) -> None:
        requests.append(arguments)
        raise MemoryError

    monkeypatch.setattr(JobLinks, "ask", fail)
    job.done(wait=False)
    with pytest.raises(ClientError, match="MemoryError"):
        job.done()
    assert len(requests) == 1


@pytest.mark.parametrize("outcome", ["done", "retry", "reject"])
@pytest.mark.parametrize("is_finished_by_another", [False, True])
def test_an_acknowledgement_that_is_lost_and_then_too_late_raises(
    broker: Broker, name: str, outcome: str, is_finished_by_another: bool
) -> None:
    topic, _ = filled(broker, name, b"a", backoff=0)
    jobs = topic.jobs(name)
    job = next(jobs)
    broker.expire_locks()
    if is_finished_by_another:
        next(topic.jobs(name)).done()
    expected = logmq.JobFinished if is_finished_by_another else logmq.LockLost
    with one_request_lost(is_carried_out=False), pytest.raises(expected):
        getattr(job, outcome)()


@pytest.mark.parametrize("is_carried_out", [False, True])
def test_repeated_administration_reports_the_true_outcome(
    broker: Broker, name: str, is_carried_out: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first attempt at each change is lost, or its answer is."""
    topic, queue = filled(broker, name, b"done", b"dead", b"ready")
    jobs, ask, seen = topic.jobs(name), HttpLink.ask, set()
    next(jobs).done()
    next(jobs).reject()

    async def lose_the_first(link: HttpLink, method: str, *arguments: Any, idempotency_key: str = "") -> bytes:
        is_lost = method != "GET" and idempotency_key not in seen
        seen.add(idempotency_key)
        if not is_lost:
            return await ask(link, method, *arguments, idempotency_key=idempotency_key)
        with suppress(logmq.LogMQError):
            if is_carried_out:
                await ask(link, method, *arguments, idempotency_key=idempotency_key)
        raise ConnectionLost("it is lost")

    monkeypatch.setattr(HttpLink, "ask", lose_the_first)
    assert (queue.retry_all(), queue.cancel("0-2")) == (1, 1)
    with pytest.raises(logmq.JobFinished):
        queue.cancel("0-0")
    broker.create_topic(f"{name}-new")
    with pytest.raises(logmq.TopicExists):
        broker.create_topic(f"{name}-new")
    broker.delete_topic(f"{name}-new")
    with pytest.raises(logmq.UnknownTopic):
        broker.delete_topic(f"{name}-new")


def test_a_change_that_the_broker_would_make_twice_is_not_repeated(
    broker: Broker, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = broker.topic(name, str)
    topic.schedule("nightly", "sales", cron="0 3 * * *")
    ask, events = HttpLink.ask, HttpLink.events

    async def lose_the_response(link: HttpLink, *arguments: Any, **options: Any) -> bytes:
        await ask(link, *arguments, **options)
        raise ConnectionLost("it is lost")

    async def lose_the_last_report(link: HttpLink, request: Any) -> AsyncIterator[tuple[str, bytes]]:
        for report in [one async for one in events(link, request)][:-1]:
            yield report
        raise ConnectionLost("it is lost")

    with monkeypatch.context() as patch:
        patch.setattr(HttpLink, "ask", lose_the_response)
        patch.setattr(HttpLink, "events", lose_the_last_report)
        for change in [lambda: topic.run_schedule("nightly"), lambda: broker.cancel_jobs("mail")]:
            with pytest.raises(logmq.OutcomeUnknown, match="did not say if it could"):
                change()
    assert [message.value for message in topic.read()] == ["sales"]


@pytest.mark.parametrize("kind", ["topic", "queue"])
def test_a_repeated_deletion_spares_a_successor_of_the_same_name(
    broker: Broker, name: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = broker.queue(name, name)
    queue.create()
    ask = HttpLink.ask

    async def lose_the_answer(link: HttpLink, method: str, *arguments: Any, **options: Any) -> bytes:
        answer = await ask(link, method, *arguments, **options)
        if method != "DELETE":
            return answer
        monkeypatch.undo()
        if kind == "topic":
            await ask(link, "POST", "/topics", msgspec.json.encode({"name": name}))
        await ask(link, "PUT", f"/groups/{name}/queues/{name}")
        raise ConnectionLost("the answer is lost")

    monkeypatch.setattr(HttpLink, "ask", lose_the_answer)
    broker.move_time(1)
    if kind == "topic":
        broker.delete_topic(name)
    else:
        queue.delete()
    assert queue.info().topic == name


def test_a_job_whose_answer_is_lost_does_not_wait_for_its_lock(log: Any, name: str) -> None:
    """The first take is made by the worker, the second one directly by the caller."""
    topic, _ = filled(log, name, b"a", b"b", lock_time=3600)
    jobs = topic.jobs(name, timeout=0)
    for value in (b"a", b"b"):
        with one_request_lost(is_carried_out=True):
            job = next(jobs)
        assert (job.value, job.attempt) == (value, 1)
        job.done()


def test_workers_carry_on_after_a_restart(log: Any, broker: Broker, name: str) -> None:
    topic, queue = filled(log, name, b"held")
    jobs = topic.jobs(name)
    held = next(jobs)
    with ThreadPoolExecutor(1) as pool:
        taking = pool.submit(next, jobs)
        broker.restart()
        topic.send(b"later")
        later = taking.result()
    assert (later.value, counts(queue)) == (b"later", (0, 0, 2, 0))
    held.done()
    later.done()


def test_an_outage_longer_than_the_timeout(tmp_path: Path, caplog: Any) -> None:
    """A loop with a timeout raises, one without waits, and an acknowledgement still arrives."""
    with Broker(tmp_path) as first:
        port = first.port
        topic, _ = filled(first, "t", b"held")
        log = logmq.Client(first.address, timeout=0.3)
        jobs = log.topic("t").jobs("t")
        held = patiently(lambda: next(jobs))
    with log, ThreadPoolExecutor(1) as pool:
        taking = pool.submit(next, jobs)
        with pytest.raises(logmq.TimedOut):
            next(log.topic("t").jobs("t", timeout=0))
        with held:
            pass
        assert "cannot acknowledge job 0-0 of topic t within 0.3 s" in caplog.text
        with Broker(tmp_path, port=port) as second:
            topic = second.topic("t")
            topic.send(b"later")
            taking.result().done(wait=False)
            until(lambda: counts(second.queue("t", "t")) == (0, 0, 0, 0))


def test_closing_the_client_retries_a_started_job_and_releases_the_others(broker: Broker, name: str) -> None:
    _, queue = filled(broker, name, b"a", b"b")
    with logmq.Client(broker.address) as log:
        jobs = log.topic(name).jobs(name, prefetch=2)
        job = next(jobs)
    assert [one.attempts for one in queue.list_jobs("ready")] == [1, 0]
    with pytest.raises(logmq.JobFinished, match="its worker was closed"):
        job.done()


def test_cancelled_tasks_keep_no_jobs(broker: Broker, name: str) -> None:
    """One is cancelled while it waits, and one in its block, by the end of `asyncio.run`."""
    topic, queue = filled(broker, name)
    log = logmq.AsyncClient(broker.address)

    async def work(started: asyncio.Event) -> None:
        async for job in log.topic(name).jobs(name):
            async with job:
                started.set()
                await asyncio.Event().wait()

    async def main() -> None:
        jobs = log.topic(name).jobs(name)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(jobs), 0.05)
        topic.send(b"a")
        started = asyncio.Event()
        working = asyncio.create_task(work(started))
        await started.wait()
        assert not working.done()

    asyncio.run(main())
    assert [(one.message.value, one.attempts) for one in queue.list_jobs("ready")] == [(b"a", 1)]


# -- the programs around a worker --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "prelude", ["", pytest.param("from gevent import monkey; monkey.patch_all()", marks=pytest.mark.long)]
)
def test_ctrl_c_gives_back_all_jobs(broker: Broker, name: str, prelude: str) -> None:
    """A process that was forked during a job, and has ended, changes nothing."""
    _, queue = filled(broker, name, b"a", b"b")
    text = f"""
        {prelude}
        import os, signal, sys, time, logmq
        signal.signal(signal.SIGINT, signal.default_int_handler)
        for job in logmq.Client("{broker.address}").topic("{name}").jobs("{name}", prefetch=2):
            if not (child := os.fork()):
                sys.exit()
            os.waitpid(child, 0)
            with job:
                print("started", flush=True)
                while True:  # a signal that comes just before a sleep does not interrupt it
                    time.sleep(0.05)
    """
    with subprocess.Popen(program(text), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"started\n"
            assert counts(queue) == (0, 0, 2, 0)
            process.send_signal(signal.SIGINT)
            errors = process.communicate(timeout=60)[1]
        finally:
            process.kill()
    assert b"KeyboardInterrupt" in errors
    assert b"Exception ignored" not in errors
    assert [one.attempts for one in queue.list_jobs("ready")] == [0, 0]


@pytest.mark.parametrize("is_awaited", [True, False])
def test_ctrl_c_costs_an_asyncio_worker_no_attempt(broker: Broker, name: str, is_awaited: bool) -> None:
    """Whichever task has the job. A timeout, which is a cancellation too, does cost one."""
    _, queue = filled(broker, name, b"a")
    log, started = logmq.AsyncClient(broker.address), asyncio.Event()

    async def run_job() -> None:
        async for job in log.topic(name).jobs(name):
            async with job:
                started.set()
                await asyncio.Event().wait()

    async def main() -> None:
        timed_out = asyncio.create_task(run_job())
        await started.wait()
        started.clear()
        timed_out.cancel()
        working = asyncio.create_task(run_job())
        await started.wait()
        signal.raise_signal(signal.SIGINT)
        await (working if is_awaited else asyncio.Event().wait())

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            asyncio.run(main())
    finally:
        signal.signal(signal.SIGINT, before)
    assert [one.attempts for one in queue.list_jobs("ready")] == [1]


def test_tls_logins_and_rights(tmp_path: Path, caplog: Any) -> None:
    """A worker that loses its right while it waits gets an error instead of the job."""
    caplog.set_level("INFO", "logmq.audit")
    authority, data = Authority(tmp_path), tmp_path / "data"
    pair = authority.sign("broker")
    add_root(data)
    with Broker(data, authentication="required", tls="require", tls_cert=pair.certificate, tls_key=pair.key) as broker:
        place = f"localhost:{broker.port}?ca={authority.file}"
        with (
            TextClient(f"logmqs://root:correct%20horse@{place}") as admin,
            logmq.Client(f"logmqs://{place}", user="root", password="correct horse") as root,
            opened("AsyncClient", None, f"logmqs://{place}", user="ada", password="another horse") as ada,
            ThreadPoolExecutor(1) as pool,
        ):
            admin.add_user("ada", "another horse")
            topic, queue = filled(root, "t", b"a")
            admin.add_acl(parse_rule("allow User:ada read topic:t"))
            with pytest.raises(logmq.NotAuthorized, match="group"):
                next(ada.topic("t").jobs("t"))
            admin.add_acl(parse_rule("allow User:ada read group:t"))
            jobs = ada.topic("t").jobs("t")
            next(jobs).done()
            taking = pool.submit(next, jobs)
            until(lambda: queue.info().workers)
            admin.remove_acl(parse_rule("allow User:ada read group:t"))
            topic.send(b"b")
            with pytest.raises(logmq.NotAuthorized):
                taking.result()
            assert [one.attempts for one in queue.list_jobs("ready")] == [0]
    assert [one for one in caplog.records if one.name == "logmq.audit" and one.message == "take_jobs"]


def test_taken_jobs_count_against_the_quota() -> None:
    with Broker(fetch_rate_max_bytes=1_000) as broker, ThreadPoolExecutor(1) as pool:
        topic, queue = filled(broker, "t", bytes(500_000), b"b")
        jobs = topic.jobs("t", prefetch=2)
        next(jobs).done()
        taking = pool.submit(next, jobs)
        assert counts(queue) == (1, 0, 0, 0)
        until(lambda: broker.move_time(100) or taking.done())
        taking.result().done()


@pytest.mark.parametrize("key", [10_000, 10_001])
@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x93\x01\x02\x03", b"\x93\xa1\xff\x90\xc0", b"\x91" * 9_999], ids=len)
def test_a_malformed_request_ends_its_connection(broker: Broker, key: int, body: bytes, caplog: Any) -> None:
    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        versions = struct.pack(">ihhih", 10, 18, 0, 0, 0)  # which shows the broker that this is Kafka's protocol
        connection.sendall(versions + struct.pack(">ihhih", 10 + len(body), key, PROTOCOL, 1, 0) + body)
        answers = connection.makefile("rb").read()
    assert len(answers) == 4 + int.from_bytes(answers[:4])
    assert [one for one in caplog.records if one.levelname == "ERROR"] == []


@pytest.mark.parametrize(
    ("key", "ack_count", "topic_count", "reason"),
    [(10_000, 1, 1, "0 acknowledgements"), (10_001, 400_000, 1, "not 400000"), (10_000, 0, 300_000, "topics")],
)
def test_an_oversized_request_is_refused_at_once(
    broker: Broker, key: int, ack_count: int, topic_count: int, reason: str
) -> None:
    take = TakeRequest(dict.fromkeys(map(str, range(topic_count))), "w", wait_ms=600_000)
    body = msgspec.msgpack.encode(JobsRequest("g", [["t", 0, [], 1]] * ack_count, take))
    with socket.create_connection(("127.0.0.1", broker.port)) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 0, 0))
        answers.read(int.from_bytes(answers.read(4)))
        connection.sendall(struct.pack(">ihhih", 10 + len(body), key, PROTOCOL, 1, 0) + body)
        response = msgspec.msgpack.decode(answers.read(int.from_bytes(answers.read(4)))[4:], type=JobsResponse)
    assert reason in response.error.sentence
