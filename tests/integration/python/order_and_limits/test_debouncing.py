"""A debounced task runs once, some time after the last of a burst of equal calls."""

import json
from datetime import UTC, datetime, timedelta

import httpx2
import pytest

import logmq
from logmq.records.job_headers import DEBOUNCE, MAX_DEBOUNCE, UNIQUE

TOPIC = "tasks.queue.default"
HOUR = 3600
"""The unit of these tests, beside which the time that they really take does not count."""


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def ran():
    return []


@pytest.fixture
def index(broker, ran):
    @broker.task(name="index", debounce=3 * HOUR)
    def index(document: str) -> int:
        ran.append(document)
        return len(ran)

    return index


@pytest.fixture
def after(broker, ran):
    def after(hours):
        """Let time pass, run the jobs that are ready, and return all calls that have run so far."""
        broker.work(timeout=0, raise_errors=True)
        broker.move_time(hours * HOUR)
        broker.work(timeout=0, raise_errors=True)
        return ran

    return after


def test_a_burst_runs_once_after_its_last_call_and_all_calls_get_the_result(index, after):
    jobs = []
    for _ in range(8):
        jobs.append(index.enqueue("a"))
        assert after(2) == []
    assert {job.status().uuid for job in jobs} == {jobs[0].uuid}
    assert after(0.9) == []
    assert after(0.2) == ["a"]
    assert [job.result(0) for job in jobs] == [1] * 8
    assert after(100) == ["a"]


def test_a_call_puts_off_only_the_job_with_equal_arguments(index, after):
    index.enqueue("a")
    index.enqueue("b")
    after(2)
    index.using(queue="other").enqueue(document="a").status()
    assert after(2) == ["b"]
    assert after(2) == ["b", "a"]


@pytest.mark.parametrize("restarts", [pytest.param(False, marks=pytest.mark.release), True])
@pytest.mark.parametrize(("longest", "expected"), [(None, [30, 60]), (9 * HOUR, [10, 20, 30, 40, 50, 60])])
def test_steady_calls_cannot_put_a_job_off_beyond_its_longest_wait(broker, index, after, longest, expected, restarts):
    hours_of_runs = []
    for hour in range(2, 62, 2):
        index.using(max_debounce=longest).enqueue("a").status()
        if restarts and hour % 16 == 6:
            broker.restart()
        if len(after(2.001)) > len(hours_of_runs):
            hours_of_runs.append(hour)
    assert hours_of_runs == expected


def test_calls_that_the_queue_reads_together_count_from_their_own_times(broker, index, after):
    index.using(max_debounce=4 * HOUR).enqueue("a")
    broker.move_time(2 * HOUR)
    broker.enqueue_many([index.bind("a") for _ in range(600)])
    assert after(1.9) == []
    assert after(0.2) == ["a"]
    assert after(100) == ["a"]


def test_a_call_with_a_shorter_debounce_does_not_bring_the_job_forward(index, after):
    first = index.enqueue("a")
    assert index.using(debounce=HOUR).enqueue("a").status().uuid == first.uuid
    assert after(2) == []
    assert after(2) == ["a"]


def test_a_call_without_debounce_runs_at_once_for_all_waiting_calls(index, after):
    jobs = [index.enqueue("a"), index.enqueue("a"), index.using(debounce=0).enqueue("a")]
    assert after(0) == ["a"]
    assert [job.result(0) for job in jobs] == [1, 1, 1]
    assert after(100) == ["a"]


def test_a_job_that_is_not_debounced_is_not_put_off(index, after):
    first = index.using(debounce=0, delay=HOUR).enqueue("a")
    assert index.enqueue("a").status().uuid == first.uuid
    assert after(1.1) == ["a"]


def test_a_job_that_holds_its_key_is_not_put_off(broker, index, after):
    first = index.enqueue("a")
    broker.move_time(4 * HOUR)
    assert first.status().state == "ready"
    second = index.enqueue("a")
    assert after(0) == ["a"]
    assert second.result(0) == 1


def test_calls_during_a_run_lead_to_one_more_run_which_is_put_off_while_it_waits_for_the_key(broker, index, after):
    index.enqueue("a")
    broker.move_time(4 * HOUR)
    with broker.topic(TOPIC).jobs("tasks", timeout=0, lock_time=100 * HOUR) as jobs:
        running = next(jobs)
        second = index.enqueue("a")
        second.status()
        broker.move_time(4 * HOUR)
        assert second.status().state == "waiting"
        assert index.enqueue("a").status().state == "delayed"
        running.done()

    assert after(2) == []
    assert after(2) == ["a"]
    assert second.result(0) == 1
    assert after(100) == ["a"]


def test_the_expiry_moves_with_the_due_time(index, after):
    for _ in range(3):
        index.using(expires=HOUR).enqueue("a")
        assert after(2) == []
    assert after(1.5) == ["a"]


def test_cancelling_the_latest_call_cancels_the_burst(index, after):
    jobs = [index.enqueue("a") for _ in range(3)]
    assert jobs[-1].cancel()
    assert after(4) == []
    assert {job.status().state for job in jobs} == {"cancelled"}


async def test_an_async_job_cancels_the_burst_too(broker):
    @broker.aio.task(name="index", debounce=HOUR)
    async def index() -> None: ...

    first, latest = await index.enqueue(), await index.enqueue()
    assert await latest.cancel()
    assert (await first.status()).state == "cancelled"


def test_a_call_after_a_cancellation_begins_a_new_wait(index, after):
    assert index.enqueue("a").cancel()
    after(2)
    index.enqueue("a")
    assert after(2) == []
    assert after(2) == ["a"]


def test_a_job_that_is_run_again_does_not_wait_and_leaves_the_burst_alone(broker, index, after):
    done = index.enqueue("a")
    after(4)
    index.enqueue("a")
    httpx2.post(f"http://{broker.address}/groups/tasks/queues/{TOPIC}/jobs/{done.uuid}/rerun").raise_for_status()
    assert len(after(0)) == 2
    assert len(after(4)) == 3


def post(broker, value, headers):
    record = {"value": value, "headers": headers}
    httpx2.post(f"http://{broker.address}/topics/{TOPIC}/records", json={"records": [record]}).raise_for_status()


def produce(broker, value, headers):
    producer = pytest.importorskip("confluent_kafka").Producer({"bootstrap.servers": broker.address})
    producer.produce(TOPIC, value, headers=headers)
    assert producer.flush(30) == 0


@pytest.mark.parametrize("send", [post, produce])
def test_any_producer_can_debounce_with_headers(broker, index, after, send):
    after(0)
    call = json.dumps({"task": "index", "args": ["a"]})
    for _ in range(3):
        send(broker, call, {UNIQUE: "a", DEBOUNCE: "3h", MAX_DEBOUNCE: "390m"})
        assert after(2) == []
    assert after(0.6) == ["a"]
    assert after(100) == ["a"]


def test_the_calls_of_each_tenant_are_debounced_apart(broker):
    tenants = []
    task = broker.task(name="index", debounce=3, unique_headers=["tenant"])(
        lambda: tenants.append(logmq.current_job().headers["tenant"])
    )
    for tenant in ("acme", "initech", "acme"):
        task.using(headers={"tenant": tenant}).enqueue()
    broker.move_time(4)
    broker.work(timeout=0)
    assert sorted(tenants) == ["acme", "initech"]


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"debounce": "3s"}, TypeError, "debounce must be"),
        ({"debounce": True}, TypeError, "debounce must be"),
        ({"debounce": -1}, ValueError, "debounce must be 0 or more"),
        ({"debounce": float("inf")}, ValueError, "debounce must be"),
        ({"debounce": 3, "unique": lambda call: 1}, ValueError, "first call's arguments"),
        ({"debounce": 3, "unique": "all"}, ValueError, "first call's arguments"),
        ({"debounce": 3, "unique": False}, ValueError, "cannot have unique=False"),
        ({"debounce": 3, "exclusive": "all", "max_per_key": 2}, ValueError, "debounced task cannot have a max_per_key"),
        ({"max_debounce": 3}, ValueError, "max_debounce needs debounce"),
        ({"debounce": timedelta(seconds=3), "max_debounce": 2}, ValueError, r"at least debounce \(3 seconds\), not 2"),
    ],
)
def test_wrong_options_are_refused(options, error, text):
    with logmq.Client("127.0.0.1:1") as mq:  # which is never asked
        with pytest.raises(error, match=text):
            mq.task(name="index", **options)(lambda: None)
        with pytest.raises(error, match=text):
            mq.remote_task("index").using(**options)


@pytest.mark.parametrize(
    "other",
    [{"delay": 0}, {"due": datetime(2030, 1, 1, tzinfo=UTC)}, {"unique": lambda call: 1}],
    ids=["delay", "due", "key"],
)
def test_options_that_conflict_are_refused_in_either_order(other):
    with logmq.Client("127.0.0.1:1") as mq:
        task = mq.remote_task("index")
        for first, second in ({"debounce": 3}, other), (other, {"debounce": 3}):
            with pytest.raises(ValueError, match=r"^debounce"):
                task.using(**first).using(**second)


def test_a_schedule_cannot_be_debounced(broker, index):
    with pytest.raises(ValueError, match="has a schedule, so it cannot have debounce"):
        broker.task(name="sweep", every=60, debounce=3)(lambda: None)
    with pytest.raises(ValueError, match="cannot have debounce"):
        broker.schedule("nightly", index.bind("a"), every=60)
