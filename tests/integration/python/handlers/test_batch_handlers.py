"""`batch_size` with real threads and processes. tests/simulation/product/test_batches.py has the timing and faults."""

import asyncio
import logging
import sys

import httpx2
import pytest
from tests.integration.broker import run
from tests.integration.python.programs import script
from tests.support.waiting import until

import logmq


@pytest.fixture
def mq(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def numbers(mq):
    mq.create_topic("numbers", 1)
    return mq.topic("numbers", int)


def test_a_handler_gets_a_list_of_values_or_messages_of_its_types(mq, numbers):
    calls = {}

    @numbers.handler("values", batch_size=10, types=int)
    def values(batch: list[int]) -> None:
        calls["values"] = batch

    @numbers.handler("messages", batch_size=10)
    async def messages(batch: list[logmq.Record[int]]) -> None:
        calls["messages"] = batch

    @mq.topic("lists", list[int]).handler("values")
    def one_event(event: list[int]) -> None:
        calls["one event"] = event

    for value in (1, None, 2):
        numbers.send(value, key="a")
    mq.topic("lists", list[int]).send_many([[7], [8, 9]], key="a")
    mq.work(timeout=0, raise_errors=True)
    assert calls == {"values": [1, 2], "messages": list(numbers.read()), "one event": [8, 9]}


@pytest.mark.parametrize("key", [None, "a"])
def test_every_kind_of_work_gives_lists_of_messages(mq, numbers, key):
    batches = []

    async def append(batch):
        batches.append(batch)

    async def work():
        async with logmq.AsyncClient(mq.address) as client:
            await client.topic("numbers", int).work(append, "async", batch_size=3, timeout=0)

    numbers.send_many(range(5), key=key)
    numbers.work(batches.append, "threads", batch_size=3, timeout=0)
    mq.work({numbers: append}, "several", batch_size=3, timeout=0)
    asyncio.run(work())
    assert [[one.value for one in batch] for batch in batches] == 3 * [[0, 1, 2], [3, 4]]


@pytest.mark.parametrize("is_declared", [False, True])
def test_a_message_of_another_type_fails_alone(mq, numbers, is_declared, caplog):
    handled = []

    def add(batch: list[logmq.Record[int]]) -> None:
        handled.extend([one.value for one in batch])

    mq.topic("numbers").send_many([b"0", b"1", b"two", b"3"], key="a")
    if is_declared:
        numbers.handler("sum", batch_size=4, never_skip=False)(add)
        mq.work(timeout=0)
    else:
        numbers.work(add, "sum", batch_size=4, timeout=0)
    assert handled == [0, 1, 3]
    assert [job.id for job in mq.queue("sum", "numbers").list_jobs("failed")] == ["0-2"]
    assert len([one for one in caplog.records if one.levelno == logging.ERROR]) == 1


def test_middleware_surrounds_each_batch_and_hears_only_of_the_bad_event(mq, numbers):
    steps = []

    class Noting(logmq.Middleware):
        def running(self, call):
            steps.append((call.arguments["batch"], call.headers))

        def failed(self, call, error):
            steps.append((call.arguments["batch"], type(error)))

    @numbers.handler("sum", batch_size=4, retry_on=OSError)
    def add(batch: list[int]) -> None:
        if 1 in batch:
            raise ValueError

    mq.middleware = [Noting()]
    numbers.send_many(range(2), key="a", headers={"tenant": "ada"})
    mq.work(timeout=0)
    assert steps == [([0, 1], {}), ([0], {}), ([1], {}), ([1], ValueError)]


def test_raise_errors_shows_a_failure_that_only_a_whole_batch_has(numbers):
    def add(batch):
        (_,) = batch

    numbers.send_many(range(2))
    with pytest.raises(ValueError, match="too many values"):
        numbers.work(add, "sum", batch_size=2, timeout=0, raise_errors=True)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"batch_size": 0}, "batch_size"),
        ({"batch_size": "9"}, "batch_size"),
        ({"batch_size": 1001}, "at most 1000"),
        ({"batch_size": 2, "batch_wait": 61}, "batch_wait"),
        ({"batch_wait": 1}, "needs batch_size"),
        ({"batch_size": 2, "resumable": True}, "resumable"),
    ],
)
def test_wrong_options_are_refused(numbers, options, message):
    def add(batch):
        pass

    with pytest.raises((TypeError, ValueError), match=message):
        numbers.handler("sum", **options)(add)
    with pytest.raises((TypeError, ValueError), match=message):
        numbers.work(add, "sum", timeout=0, **options)


@pytest.mark.parametrize(("annotation", "message"), [(int, r"as list\[int\]"), (list[str], "takes str")])
def test_a_wrong_annotation_is_refused(mq, numbers, annotation, message):
    def add(batch: annotation) -> None:
        pass

    with pytest.raises(TypeError, match=message):
        numbers.handler("sum", batch_size=2)(add)
    with pytest.raises(ValueError, match=r"pass it to @topic\.handler"):
        mq.work(timeout=0, batch_size=2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start_method", "fault"), [(None, "os._exit(1)"), (None, "time.sleep(600)"), ("spawn", "1 / 0")]
)
def test_a_bad_event_is_found_in_processes(mq, numbers, tmp_path, start_method, fault):
    application = f"""
        import multiprocessing, os, time
        import logmq

        mq = logmq.Client()
        numbers = mq.topic("numbers", int)

        @numbers.handler("sum", batch_size=4, max_attempts=1, time_limit={1 if "sleep" in fault else None})
        def add(batch: list[int]) -> None:
            if 2 in batch:
                {fault}
            print("added", batch, flush=True)

        def show(batch):
            print("added", [one.value for one in batch], flush=True)

        if __name__ == "__main__":
            multiprocessing.set_start_method({start_method!r}, force=True)
            mq.work(processes=1, timeout=0)
            numbers.work(show, "show", batch_size=4, processes=1, timeout=0)
    """
    script(tmp_path, application)
    numbers.send_many(range(4), key="a")
    code, output = run([sys.executable, "app.py"], variables={"LOGMQ_SERVER": mq.address}, cwd=tmp_path)
    assert code == 0, output
    added = [line for line in output.splitlines() if line.startswith("added")]
    assert added == ["added [0, 1]", "added [3]", "added [0, 1, 2, 3]"]
    assert [job.id for job in mq.queue("sum", numbers).list_jobs("failed")] == ["0-2"]


def test_a_list_without_a_batch_size_is_refused(numbers):
    def add(batch: list[int]) -> None:
        pass

    with pytest.raises(TypeError, match="pass batch_size"):
        numbers.handler("sum")(add)


@pytest.mark.parametrize("style", ["polls", "async", "ignores"])
def test_cancelling_an_event_interrupts_its_batch_like_a_single_job(mq, numbers, style):
    """A thread cannot be interrupted. If it never asks, it has handled the whole batch."""
    calls = []

    def begin(batch: list[int]) -> bool:
        calls.append((batch, logmq.current_job().attempt))
        if 1 in batch:
            mq.queue("sum", numbers).cancel("0-1", running=True)
        return 1 in batch

    def add(batch: list[int]) -> None:
        job = logmq.current_job()
        if begin(batch):
            until(lambda: job.is_cancelled if style == "polls" else job._attempt.is_cancelled)

    async def add_async(batch: list[int]) -> None:
        if await asyncio.to_thread(begin, batch):
            await asyncio.Event().wait()

    numbers.handler("sum", batch_size=4, never_skip=True)(add_async if style == "async" else add)
    numbers.send_many(range(3), key="a")
    mq.work(timeout=0, raise_errors=True)
    assert calls == [([0, 1, 2], 1), *[([0, 2], 1)] * (style != "ignores")]
    assert mq.lag("sum", "numbers") == 0


@pytest.mark.slow
def test_a_child_process_can_snooze_a_batch_and_is_interrupted_when_an_event_is_cancelled(mq, numbers, tmp_path):
    application = """
        import pathlib, time
        import logmq

        def add(batch):
            values = [one.value for one in batch]
            print("got", values, flush=True)
            if not (marker := pathlib.Path("snoozed")).exists():
                marker.touch()
                raise logmq.Snooze(0)
            if 1 in values:
                logmq.Client().queue("sum", "numbers").cancel("0-1", running=True)
                time.sleep(600)

        if __name__ == "__main__":
            logmq.Client().topic("numbers", int).work(add, "sum", batch_size=4, processes=1, timeout=0)
    """
    script(tmp_path, application)
    numbers.send_many(range(3))
    code, output = run([sys.executable, "app.py"], variables={"LOGMQ_SERVER": mq.address}, cwd=tmp_path)
    assert code == 0, output
    assert [line for line in output.splitlines() if line.startswith("got")] == [*["got [0, 1, 2]"] * 2, "got [0, 2]"]


@pytest.mark.slow
@pytest.mark.parametrize("processes", [None, 1])
def test_failed_batches_reach_sentry_the_metrics_and_the_tools(mq, numbers, tmp_path, processes):
    application = f"""
        import sentry_sdk
        import logmq

        def show(event, hint):
            error = event["exception"]["values"][-1]
            print("sentry", error["type"], error["stacktrace"]["frames"][-1]["function"], flush=True)

        sentry_sdk.init("http://key@127.0.0.1:9/1", before_send=show, default_integrations=False)
        mq = logmq.Client()

        @mq.topic("numbers", int).handler("sum", batch_size=8)
        def upsert(batch: list[int]) -> None:
            if len(batch) > 2:
                raise KeyError("twice")

        if __name__ == "__main__":
            mq.work(processes={processes}, timeout=0)
    """
    script(tmp_path, application)
    numbers.send_many(range(8), key="a")
    variables = {"LOGMQ_SERVER": mq.address}
    code, output = run([sys.executable, "app.py"], variables=variables, cwd=tmp_path)
    assert code == 0, output
    assert [line for line in output.splitlines() if line.startswith("sentry")] == ["sentry KeyError upsert"]
    assert output.count("Traceback") == 1

    metrics = httpx2.get(f"http://{mq.address}/metrics", verify=False).text
    assert 'logmq_queue_failed_batches_total{consumergroup="sum",topic="numbers"} 3' in metrics
    assert 'logmq_queue_retries_total{consumergroup="sum",topic="numbers"} 0' in metrics
    _, output = run([sys.executable, "-m", "logmq", "task", "failures", "--group", "sum"], variables=variables)
    assert "3 batches of " in output
