"""Work queues through the Python API: the same behaviour for the blocking and the asynchronous classes."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from tests.integration.line_client import LineClient
from tests.integration.python.logs import KINDS, opened
from tests.integration.python.queues import Email, counts, filled
from tests.support.waiting import until

import logmq
import logmq.testing
from logmq.client import Client as TextClient


@pytest.fixture(scope="module")
def broker() -> Iterator[logmq.testing.Broker]:
    with logmq.testing.Broker() as broker:
        yield broker


@pytest.fixture(scope="module", params=["Client", "AsyncClient"])
def log(request: pytest.FixtureRequest, broker: logmq.Broker) -> Iterator[Any]:
    with opened(request.param, broker, broker.address) as log:
        yield log


@pytest.mark.parametrize("kind", KINDS)
def test_a_job_is_a_message_that_is_done_at_the_end_of_its_block(kind: str, broker: Any, name: str) -> None:
    with opened(kind, broker, broker.address) as log:
        emails = log.topic(name, type=Email)
        receipt = emails.send(Email("a"), key="k", headers={"h": "v"})
        seen = []
        for job in emails.jobs(group=name, timeout=0):
            with job:
                seen.append((job.id, job.value, job.key, job.headers, job.attempt, job.max_attempts))
        assert seen == [(receipt.id, Email("a"), "k", {"h": "v"}, 1, 10)]
        assert counts(log.queue(name, emails)) == (0, 0, 0, 0)


def test_an_exception_retries_the_job_and_the_loop_goes_on(log: Any, name: str, caplog: Any) -> None:
    topic, queue = filled(log, name, b"bad", b"good", max_attempts=2, backoff=0)
    seen = []
    for job in topic.jobs(name, timeout=0):
        with job:
            seen.append((job.value, job.attempt))
            if job.value == b"bad":
                raise ValueError("no such address")
    assert sorted(seen) == [(b"bad", 1), (b"bad", 2), (b"good", 1)]
    (dead,) = queue.list_jobs("failed")
    assert (dead.message.value, dead.attempts) == (b"bad", 2)
    assert dead.error.startswith("ValueError: no such address\nTraceback (most recent call last):\n")
    assert 'raise ValueError("no such address")' in dead.error
    assert [one.exc_info[0] for one in caplog.records if one.name == "logmq.jobs"] == [ValueError, ValueError]


def test_raise_errors_lets_the_exception_through_after_the_retry(log: Any, name: str) -> None:
    topic, queue = filled(log, name, b"a", backoff=3600)
    with pytest.raises(ValueError, match="file"), next(topic.jobs(name, raise_errors=True)):
        raise ValueError("no file \udcff")  # as in a file name that is not UTF-8
    assert counts(queue) == (0, 1, 0, 0)
    assert [job.error.splitlines()[0] for job in queue.list_jobs("delayed")] == [r"ValueError: no file \udcff"]


@pytest.mark.parametrize(("interruption", "attempt"), [(KeyboardInterrupt, 1), (SystemExit, 2)])
def test_an_interruption_gives_the_job_back_at_once(log: Any, name: str, interruption: Any, attempt: int) -> None:
    topic, _ = filled(log, name, b"a", backoff=3600)
    with pytest.raises(interruption), next(topic.jobs(name)):
        raise interruption
    with next(topic.jobs(name, timeout=20)) as job:
        pass
    assert job.attempt == attempt


def test_urgent_jobs_start_first_however_they_were_sent(broker: Any, log: Any, name: str) -> None:
    topic = log.topic(name)
    topic.send_many([b"low"], priority=-1)
    topic.send(b"usual")
    with topic.buffered() as buffer:
        buffer.send(b"1", priority=1)
    with log.transaction() as transaction:
        transaction.send(topic, b"2", priority=2)
    topic.send(b"3", priority=3)
    with LineClient(broker.port) as client:
        assert client.ask(b"SEND %b priority=4 -- 4" % name.encode()).startswith(b"OK ")
        assert b"from -100 to 100" in client.ask(b"SEND %b priority=101 -- x" % name.encode())
    values = []
    for job in topic.jobs(name, timeout=0, prefetch=9):
        with job:
            values.append(job.value)
    assert values == [b"4", b"3", b"2", b"1", b"usual", b"low"]


@pytest.mark.parametrize(("priority", "error"), [(101, ValueError), (1.0, TypeError), (True, TypeError)])
def test_a_wrong_priority_raises(log: Any, name: str, priority: Any, error: Any) -> None:
    with pytest.raises(error, match="priority must be"):
        log.topic(name).send(b"a", priority=priority)


def test_a_queue_can_be_paused_limited_and_asked_about_a_job(log: Any, name: str) -> None:
    topic, queue = log.topic(name, type=Email), log.queue(name, log.topic(name, type=Email))
    queue.create()
    queue.pause()
    queue.configure(rate_limit=0.001)
    first, second = topic.send(Email("a")), topic.send(Email("b"))
    assert (list(topic.jobs(name, timeout=0)), queue.info().paused, queue.settings().rate_limit) == ([], True, 0.001)
    queue.resume()
    for job in topic.jobs(name, timeout=0):
        job.done()
    assert (queue.job(first).state, queue.job(second.id).state) == ("finished", "ready")
    assert queue.job(first).message.value == Email("a")
    assert [[one.id for one in queue.list_jobs("ready", search=text)] for text in ('"B"', "c")] == [[second.id], []]
    with log.transaction() as transaction:
        transaction.send(topic, Email("c"))
    for marker_or_beyond in "0-3", "0-4":
        with pytest.raises(logmq.UnknownJob):
            queue.job(marker_or_beyond)
    with pytest.raises(TypeError, match="rate_limit must be a number"):
        queue.configure(rate_limit="10")


def test_jobs_can_be_acknowledged_explicitly(log: Any, name: str) -> None:
    topic, queue = filled(log, name, b"done", b"retry", b"reject", b"release")
    done, retry, reject, release = topic.jobs(name, timeout=0)
    assert counts(queue) == (0, 0, 4, 0)
    with done:
        done.done()
    retry.retry(delay=timedelta(hours=1), reason="busy")
    reject.reject("never")
    release.release()
    assert (counts(queue), log.lag(name, name)) == ((1, 1, 0, 1), 2)
    assert [queue.list_jobs(state)[0].error for state in ("delayed", "failed")] == ["busy", "never"]
    for again in (done.done, done.retry, reject.done):
        with pytest.raises(logmq.JobFinished, match="has already been"):
            again()


def test_a_dropped_job_is_retried_with_an_explanation(broker: Any, name: str) -> None:
    topic, queue = filled(broker, name, b"a", backoff=3600)
    assert [job.value for job in topic.jobs(name, timeout=0)] == [b"a"]
    until(lambda: counts(queue) == (0, 1, 0, 0))
    assert "with job:" in queue.list_jobs("delayed")[0].error


def test_a_value_of_another_type_becomes_a_dead_letter(log: Any, name: str) -> None:
    _, queue = filled(log, name, b"not json", b'{"to": "a"}')
    emails = log.topic(name, Email)
    (job,) = emails.jobs(name, timeout=0)
    job.done()
    assert job.value == Email("a")
    (dead,) = queue.list_jobs("failed")
    assert dead.message.value == b"not json"
    assert "is not of type Email" in dead.error


@pytest.mark.parametrize("prefetch", [0, 5])
def test_a_malformed_record_becomes_a_dead_letter(broker: Any, name: str, prefetch: int) -> None:
    """The broker stores batches without decoding their records. This one has a value that is longer than itself."""
    topic, queue = filled(broker, name)
    codec, runner = topic._codec, broker._runner()
    message = codec.outgoing(None, codec.now_ms(), b"x", "k", None, None, None)
    message.body = message.body.replace(b"\x02x", b"\x7ex")
    runner.call(runner.session.send(name, message))
    topic.send(b"good")
    (job,) = topic.jobs(name, timeout=0, prefetch=prefetch)
    job.done()
    assert job.value == b"good"
    assert counts(queue) == (0, 0, 0, 1)


def test_closing_gives_back_prefetched_jobs_without_counting_an_attempt(log: Any, name: str) -> None:
    topic, queue = filled(log, name, b"a", b"b", b"c", b"d")
    with topic.jobs(name, prefetch=3, name="w1") as jobs:
        first = next(jobs)
        assert [(one.name, one.running) for one in queue.info().workers] == [("w1", 3)]
    assert counts(queue) == (3, 0, 1, 0)
    first.done()
    assert [one.attempts for one in queue.list_jobs("ready")] == [0, 0, 0]


def test_break_gives_back_prefetched_jobs(broker: Any, name: str) -> None:
    topic, queue = filled(broker, name, b"a", b"b")
    for job in topic.jobs(name, prefetch=1):
        job.done()
        break
    assert counts(queue) == (1, 0, 0, 0)


def test_with_prefetch_each_job_costs_one_request(log: Any, broker: Any, name: str) -> None:
    async def count() -> int:
        kinds = broker._thread().started.broker.metrics.kafka
        return sum(kinds[kind].count for kind in ("TakeJobs", "AcknowledgeJobs"))

    def requests() -> int:
        return broker._thread().call(count())  # on the broker's loop, which counts a request after answering it

    topic, _ = filled(log, name, *[b"x"] * 10)
    before = requests()
    for job in topic.jobs(name, prefetch=1, timeout=0):
        job.done()
    assert requests() - before == 12  # the first take, and the one that finds nothing


def test_a_waiting_worker_gets_a_job_of_a_topic_that_did_not_exist(log: Any, name: str) -> None:
    with ThreadPoolExecutor(1) as pool:
        taking = pool.submit(next, log.topic(name).jobs(name, timeout=60))
        until(lambda: [one for one in log.queues(name) if one.workers])
        log.topic(name).send(b"a", key="k")
        with taking.result() as job:
            pass
    assert job.value == b"a"


def test_closing_ends_a_waiting_loop_and_the_next_job_goes_to_a_live_worker(log: Any, name: str) -> None:
    topic, queue = filled(log, name)
    jobs = topic.jobs(name)
    with ThreadPoolExecutor(1) as pool:
        taking = pool.submit(list, jobs)
        until(lambda: queue.info().workers)
        jobs.close()
        assert taking.result() == []
    topic.send(b"a")
    assert (queue.info().workers, counts(queue)) == ([], (1, 0, 0, 0))


def test_a_deleted_topic_ends_the_loop_with_an_error(log: Any, name: str) -> None:
    topic, _ = filled(log, name, b"a")
    jobs = topic.jobs(name)
    job = next(jobs)
    log.delete_topic(name)
    with pytest.raises(logmq.LockLost):
        job.done()
    with pytest.raises(logmq.UnknownTopic):
        next(jobs)


def test_a_group_that_reads_logs_cannot_take_jobs(log: Any, name: str) -> None:
    log.topic(name).send(b"a")
    log.seek_group(name, name, "earliest")
    with pytest.raises(logmq.GroupInUse):
        next(log.topic(name).jobs(name))


# -- workers -----------------------------------------------------------------------------------------------------------


def test_a_worker_takes_batches_from_several_topics(log: Any, name: str) -> None:
    _, queue = filled(log, name, b"a", b"b")
    log.topic(f"{name}-2", Email).send(Email("c"))
    emails = log.topic(f"{name}-2", Email)
    with log.worker(name, [name, getattr(emails, "_inner", emails)]) as worker:
        jobs = worker.take(10, timeout=0)
        assert {repr(job.value) for job in jobs} == {"b'a'", "b'b'", "Email(to='c')"}
        assert worker.take(timeout=0) == []
        for job in jobs:
            if job.value != b"b":
                job.done(wait=False)
        worker.flush()
        assert counts(queue) == (0, 0, 1, 0)
    assert [(one.message.value, one.attempts) for one in queue.list_jobs("ready")] == [(b"b", 0)]


def test_interrupt_ends_a_take_and_keeps_the_held_jobs(log: Any, name: str) -> None:
    _, queue = filled(log, name, b"a")
    with log.worker(name, [name], name="w") as worker, ThreadPoolExecutor(1) as pool:
        (job,) = worker.take()
        worker.interrupt()
        assert worker.take() == []  # it was not waiting yet
        taking = pool.submit(worker.take, topics=[f"{name}-2"])
        until(lambda: [one for one in log.queues(name)[1:] if one.workers])
        worker.interrupt()
        assert taking.result() == []
        assert counts(queue) == (0, 0, 1, 0)
        job.done()


def test_no_job_is_lost_when_an_interrupt_and_a_job_cross(broker: Any, name: str) -> None:
    topic, queue = filled(broker, name, lock_time=3600)
    with broker.worker(name, [name]) as worker:
        sending = threading.Thread(target=lambda: [topic.send(b"x") for _ in range(30)])
        sending.start()
        jobs, pause_s = [], 0.001
        while len(jobs) < 30:
            threading.Timer(pause_s, worker.interrupt).start()
            taken = worker.take(timeout=20)
            jobs, pause_s = jobs + taken, pause_s * (0.5 if taken else 2)  # about as long as a take needs
            assert sending.is_alive() or queue.info().running == len(jobs)
        sending.join()


def test_the_lock_is_renewed_while_the_program_blocks(log: Any, name: str) -> None:
    """Even if that blocks the event loop of an AsyncClient. Real time has to pass for this."""
    topic, _ = filled(log, name, b"a")
    job = next(topic.jobs(name, lock_time=1))
    getattr(log, "_call", lambda call, *args: call(*args))(time.sleep, 1.3)
    job.done()


# -- sending -----------------------------------------------------------------------------------------------------------


def test_delays_due_times_and_duplicates(log: Any, name: str) -> None:
    topic, queue = filled(log, name)
    due = datetime(2100, 1, 1, tzinfo=UTC)
    topic.send(b"due", due=due, headers={"h": "v"})
    topic.send(b"delay", delay=60)
    topic.send_many([b"many"], delay=timedelta(hours=1))
    with topic.buffered() as buffer:
        buffer.send(b"buffer", delay=60)
    with log.transaction() as transaction:
        transaction.send(topic, b"transaction", delay=60)
    topic.send(b"first", dedup_id="one")
    topic.send(b"second", dedup_id="one")
    assert counts(queue) == (1, 5, 0, 0)
    first = queue.list_jobs("delayed", limit=1)[0]
    assert (first.time, first.message.headers["h"]) == (due, "v")
    assert len(list(topic.read())) == 7


@pytest.mark.parametrize("format", ["batch", "plain"])
def test_what_send_returns_cancels_the_job(log: Any, broker: Any, name: str, format: str) -> None:
    """In a plain topic, Kafka's protocol has other offsets than queues do."""
    topic = log.topic(name)
    if format == "plain":
        with TextClient(broker.address) as client:
            log.queue(name, name).cancel(f"0-{client.produce(name, b'zeroth')}")
    receipts = [topic.send(value) for value in (b"first", b"second", b"third")]
    assert log.describe_topic(name).format == format
    assert log.queue(name, name).cancel(receipts[0], receipts[2].id) == 2
    (job,) = topic.jobs(name, timeout=0)
    message = list(topic.read())[-2]
    assert (job.id, job.value, job.next_offset) == (receipts[1].id, b"second", message.next_offset)
    with pytest.raises(logmq.WrongJobState):
        log.queue(name, name).cancel(job.id)
    job.done()


# -- administration ----------------------------------------------------------------------------------------------------


def test_dead_jobs_are_retried_and_cancelled(log: Any, name: str) -> None:
    topic, queue = filled(log, name, b"a", b"b", b"c")
    for job in topic.jobs(name, timeout=0):
        job.reject()
    dead = queue.list_jobs("failed")
    assert (queue.retry(), queue.cancel()) == (0, 0)  # an empty selection is not "all"
    assert (queue.retry(dead[0]), counts(queue)) == (1, (1, 0, 0, 2))
    assert (queue.retry_all(), counts(queue)) == (2, (3, 0, 0, 0))
    assert (queue.cancel_all(), counts(queue)) == (3, (0, 0, 0, 0))
    with pytest.raises(logmq.JobFinished):
        queue.retry(dead[0])
    assert [one.topic for one in log.queues() if one.group == name] == [name]
    queue.delete()
    with pytest.raises(logmq.UnknownQueue):
        queue.info()
    with pytest.raises(logmq.UnknownQueue):
        queue.list_jobs("ready")


def test_lists_have_more_than_one_page(broker: Any, name: str) -> None:
    _, queue = filled(broker, name, *[b"\xff"] * 1_002)
    assert [one.id for one in queue.list_jobs("ready")] == [f"0-{offset}" for offset in range(1_002)]


def test_settings(log: Any, name: str) -> None:
    queue = log.queue(name, name)
    defaults = queue.settings()
    assert (defaults.max_attempts, defaults.lock_time, defaults.max_in_progress) == (10, timedelta(seconds=30), None)
    changes = {
        "max_attempts": 3, "backoff": timedelta(seconds=0.25), "max_backoff": timedelta(minutes=1),
        "lock_time": timedelta(hours=1), "key_order": True, "max_in_progress": 2, "dedup_window": timedelta(0),
        "dead_letter_topic": "none", "hold_retention": False, "start": "latest",
    }  # fmt: skip
    queue.configure(**changes)
    assert queue.settings() == logmq.QueueSettings(**changes)
    queue.configure(**dict.fromkeys(changes))
    assert queue.settings() == defaults
    with pytest.raises(logmq.InvalidSetting):
        queue.configure(max_attempts=0)


@pytest.mark.parametrize(
    ("call", "error", "words"),
    [
        (lambda topic, _: topic.send(b"", delay=-1), ValueError, "delay must be 0 or more"),
        (lambda topic, _: topic.send(b"", delay="60"), TypeError, "delay must be a number"),
        (lambda topic, _: topic.send(b"", delay=float("inf")), ValueError, "delay must be from"),
        (lambda topic, _: topic.send(b"", due=1893456000), TypeError, "due must be datetime"),
        (lambda topic, _: topic.send(b"", delay=1, due=datetime.now(UTC)), ValueError, "not both"),
        (lambda topic, _: topic.send(b"", dedup_id=""), ValueError, "1 to 256 bytes"),
        (lambda topic, _: topic.send(b"", dedup_id=7), TypeError, "dedup_id must be str"),
        (lambda topic, _: topic.send(b"", headers={"logmq-job-due": "soon"}), logmq.RequestError, "logmq-job-due"),
        (lambda topic, _: topic.jobs(""), logmq.InvalidGroupName, "group name"),
        (lambda topic, _: topic.jobs("g", lock_time=0), ValueError, "lock_time must be from 0.1"),
        (lambda topic, _: topic.jobs("g", prefetch=10_001), ValueError, "at most 10000"),
        (lambda topic, _: topic.jobs("g", name="a\nb"), logmq.RequestError, "printable"),
        (lambda topic, _: topic.jobs("g", timeout=-1), ValueError, "timeout"),
        (lambda _, queue: queue.cancel(17), TypeError, "must be an id"),
        (lambda _, queue: queue.cancel(["0-1"]), TypeError, "unpack"),
        (lambda _, queue: queue.cancel("17"), logmq.RequestError, "not a job id"),
        (lambda _, queue: queue.cancel_all("running"), ValueError, "ready, delayed, waiting, failed"),
        (lambda _, queue: queue.list_jobs("broken"), ValueError, "not 'broken'"),
        (lambda _, queue: queue.configure(attempts=3), TypeError, "max_attempts"),
        (lambda _, queue: queue.configure(key_order=1), TypeError, "must be bool"),
    ],
)
def test_wrong_arguments(broker: Any, call: Any, error: type[Exception], words: str) -> None:
    with pytest.raises(error, match=words):
        call(broker.topic("wrong"), broker.queue("g", "wrong"))
