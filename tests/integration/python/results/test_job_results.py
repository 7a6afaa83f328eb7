"""Results, progress, snoozing, waiting for a job, and cancelling a running one, through the Python API."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from tests.support.waiting import until

import logmq
from logmq.broker.queue_topics import results_topic


@pytest.fixture(scope="module")
def log():
    with logmq.Broker() as broker:
        yield broker


def taken(log, name: str):
    """A queue, its worker, and the one job that this has taken."""
    log.topic(name).send(b"job")
    worker = log.worker(name, [name])
    (job,) = worker.take()
    return log.queue(name, name), worker, job


def test_a_result_is_stored_with_the_outcome_and_survives_a_restart(tmp_path: Path) -> None:
    with logmq.Broker(tmp_path) as log:
        queue, _, job = taken(log, "q")
        with job:
            job.set_result({"pages": 3, "at": datetime(2030, 1, 1, tzinfo=UTC)})
            assert queue.job(job.id).result is None
        with pytest.raises(logmq.JobFinished):
            job.set_result("too late")
    with logmq.Broker(tmp_path) as log:
        found = log.queue("q", "q").job("0-0")
        assert (found.state, found.outcome) == ("done", "done")
        assert found.result == {"pages": 3, "at": "2030-01-01T00:00:00Z"}


def test_a_job_without_a_result_creates_no_topic(log, name: str) -> None:
    queue, _, job = taken(log, name)
    job.done()
    assert (queue.wait(job.id).state, queue.job(job.id).outcome) == ("finished", None)
    assert results_topic(name, name) not in log.topics()


def test_a_failed_attempt_keeps_no_result(log, name: str) -> None:
    queue, _, job = taken(log, name)
    job.set_result(1)
    job.reject("no good")
    found = queue.wait(job.id)
    assert (found.state, found.error, found.outcome, found.result) == ("failed", "no good", None, None)


def test_bad_results_and_progress_raise_in_the_handler(log, name: str) -> None:
    _, _, job = taken(log, name)
    with pytest.raises(logmq.MessageTooLarge, match="a result can have at most 1048576"):
        job.set_result("x" * 2**20)
    with pytest.raises(logmq.MessageTooLarge, match="progress can have at most 4096"):
        job.set_progress("x" * 5000)
    nested: list[object] = []
    nested.append(nested)
    for value in (object(), float("nan"), nested):
        with pytest.raises(TypeError):
            job.set_result(value)
    job.done()


def test_large_results_are_sent_in_several_requests(log, name: str) -> None:
    receipts = [log.topic(name).send(b"%d" % number) for number in range(6)]
    with log.worker(name, [name]) as worker:
        jobs = []
        while len(jobs) < len(receipts):
            jobs += worker.take(6)
        for job in jobs:
            job.set_result(job.value.decode() * 1_000_000)
        for job in jobs:
            job.done(wait=False)
    for number, receipt in enumerate(receipts):
        assert log.queue(name, name).wait(receipt).result == str(number) * 1_000_000


def test_a_wait_may_begin_before_the_first_worker(log, name: str) -> None:
    receipt = log.topic(name).send(b"21")
    queue = log.queue(name, name)
    with pytest.raises(logmq.TimedOut, match="has no queue"):
        queue.wait(receipt, timeout=0)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(queue.wait, receipt, 10)
        log.topic(name).work(lambda job: job.set_result(2 * int(job.value)), name, timeout=0)
        assert waiting.result().result == 42


def test_a_wait_times_out_with_the_state_of_the_job(log, name: str) -> None:
    queue, _, job = taken(log, name)
    with pytest.raises(logmq.TimedOut, match=r"within 0\.05 s: it is running"):
        queue.wait(job.id, timeout=0.05)
    job.done()


@pytest.mark.slow
def test_many_waits_share_few_connections_and_do_not_hold_each_other_up() -> None:
    async def main() -> None:
        async with logmq.AsyncClient(broker.address, timeout=5) as client:
            queue = client.queue("q", "q")
            await queue.create()
            receipts = [await client.topic("q").send(b"job") for _ in range(200)]
            waits = [asyncio.create_task(queue.wait(receipt)) for receipt in receipts]
            with pytest.raises(logmq.TimedOut, match=r"has not ended within 0\.5 s"):
                await queue.wait(receipts[0], 0.5)

            await queue.cancel(receipts[-1])
            assert (await waits.pop()).outcome == "cancelled"

            abandoned = [waits.pop(), waits.pop(0)]
            for wait in abandoned:
                wait.cancel()
            await queue.cancel_all()
            assert [job.id for job in await asyncio.gather(*waits)] == [f"0-{offset}" for offset in range(1, 198)]

    with logmq.Broker(connections_max=10) as broker:
        asyncio.run(main())


def test_a_wait_does_not_outlive_its_client(log, name: str) -> None:
    async def main() -> None:
        async with logmq.AsyncClient(log.address) as client:
            receipt = await client.topic(name).send(b"job")
            await client.queue(name, name).create()
            wait = asyncio.create_task(client.queue(name, name).wait(receipt, 10))
            await asyncio.sleep(0)
        with pytest.raises(logmq.ClientClosed):
            await wait

    asyncio.run(main())


def test_snoozing_uses_no_attempt(log, name: str) -> None:
    queue, worker, job = taken(log, name)
    queue.configure(max_attempts=1)
    for _ in range(3):
        job.snooze(timedelta(hours=1))
        found = queue.job(job.id)
        assert (found.state, found.attempts) == ("delayed", 0)
        assert found.time > datetime.now(UTC) + timedelta(minutes=59)
        queue.retry(job.id)
        (job,) = worker.take()
        assert (job.id, job.attempt) == (found.id, 1)
    job.done()


def test_progress_is_shown_while_its_attempt_runs(log, name: str) -> None:
    queue, worker, job = taken(log, name)
    job.set_progress({"page": 1})
    job.set_progress({"page": 2})
    until(lambda: queue.job(job.id).progress == {"page": 2})
    assert [one.progress for one in queue.list_jobs("running")] == [{"page": 2}]
    job.retry(0)
    (job,) = worker.take()
    assert queue.job(job.id).progress is None
    job.done()


@pytest.mark.parametrize("ending", ["done", "retry", "reject", "release"])
def test_a_cancelled_job_is_finished_however_its_attempt_ends(log, name: str, ending: str) -> None:
    queue, _, job = taken(log, name)
    with pytest.raises(logmq.WrongJobState):
        queue.cancel(job.id)
    assert not job.is_cancelled
    assert queue.cancel(job.id, running=True) == 1
    until(lambda: job.is_cancelled)
    assert (queue.job(job.id).state, queue.job(job.id).outcome) == ("cancelled", "cancelled")
    job.set_result("half of it")
    getattr(job, ending)()
    found = queue.wait(job.id, 0)
    assert (found.state, found.outcome, found.result) == ("cancelled", "cancelled", None)


def test_a_job_sees_that_its_worker_is_stopping(log, name: str) -> None:
    log.topic(name).send(b"job")
    with log.topic(name).jobs(name) as jobs:
        job = next(jobs)
        assert not job.is_stopping
    assert job.is_stopping
    job.snooze(0)


def test_the_asynchronous_client_has_the_same(log, name: str) -> None:
    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        seen.append(job.attempt)
        if len(seen) == 1:
            await job.snooze(0.01)
        else:
            job.set_result(None)

    async def main() -> logmq.JobInfo[bytes]:
        async with logmq.AsyncClient(log.address) as client:
            receipt = await client.topic(name).send(b"job")
            working = client.topic(name).work(handle, name, timeout=0.2)
            found, _ = await asyncio.gather(client.queue(name, name).wait(receipt, 30), working)
            return found

    seen: list[int] = []
    found = asyncio.run(main())
    assert (found.outcome, found.result, seen) == ("done", None, [1, 1])


def running(queue: logmq.Queue[bytes], receipt: logmq.Receipt) -> None:
    until(lambda: queue.job(receipt).progress == "started")


def test_a_cancelled_asynchronous_handler_is_cancelled(log, name: str, caplog: pytest.LogCaptureFixture) -> None:
    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        job.set_progress("started")
        await asyncio.Event().wait()

    async def main() -> None:
        async with logmq.AsyncClient(log.address) as client:
            working = asyncio.create_task(client.topic(name).work(handle, name, timeout=0))
            await asyncio.to_thread(running, queue, receipt)
            await client.queue(name, name).cancel(receipt, running=True)
            await working

    receipt = log.topic(name).send(b"job")
    queue = log.queue(name, name)
    queue.create()
    asyncio.run(main())
    assert queue.wait(receipt, 0).outcome == "cancelled"
    assert "failed" not in caplog.text


def in_child(job: logmq.Job[bytes]) -> None:
    if job.value == b"until stopping":
        job.set_progress("started")
        until(lambda: job.is_stopping)
        job.set_result(["stopped", job.is_cancelled])
        return
    try:
        job.set_progress("started")  # the interruption may come at once
        time.sleep(60)
    except BaseException as error:
        Path(job.value.decode()).write_text(f"{error}: {job.is_cancelled}")
        if job.key == b"goes on":
            time.sleep(60)
        raise


@pytest.mark.slow
@pytest.mark.parametrize("key", ["ends", "goes on"])
def test_a_child_process_is_interrupted_and_returns_results(log, name: str, tmp_path: Path, key: str) -> None:
    topic, queue, stop = log.topic(name), log.queue(name, name), threading.Event()
    queue.create()
    cancelled = topic.send(str(tmp_path / "seen"), key=key)
    other = topic.send("until stopping", key=key)
    with ThreadPoolExecutor() as pool:
        working = pool.submit(topic.work, in_child, name, processes=1, stop=stop)
        try:
            running(queue, cancelled)
            queue.cancel(cancelled, running=True)
            assert queue.wait(cancelled, 30).outcome == "cancelled"
            running(queue, other)
        finally:
            stop.set()
        working.result()
    assert (tmp_path / "seen").read_text() == "the job was cancelled: True"
    assert queue.job(other).result == ["stopped", False]
