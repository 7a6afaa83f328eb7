"""Unique and exclusive jobs, and jobs that expire. The broker decides on all three."""

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.waiting import until

import logmq
from logmq.storage.sole_member import SoleMember

TOPIC = "tasks.queue.default"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def ran():
    return []


@pytest.fixture
def define(broker, ran):
    def define(name="index", **options):
        @broker.task(name=name, **options)
        def task(shelf: str, *, full: bool = False) -> int:
            ran.append(shelf)
            return len(ran)

        return task

    return define


def take(broker, count=10):
    """The jobs that a worker would get now. They stay locked."""
    return broker.topic(TOPIC).jobs("tasks", timeout=0, prefetch=count)


def test_calls_with_the_same_arguments_become_one_job_and_share_its_result(broker, define, ran):
    index = define(unique=True)
    jobs = [index.enqueue("a"), index.enqueue(shelf="a", full=False), index.using(queue="other").enqueue("a")]
    others = [index.enqueue("b"), index.enqueue("a", full=True), define("second", unique=True).enqueue("a")]
    assert {job.status().uuid for job in jobs} == {jobs[0].uuid}

    broker.work(timeout=0)
    assert ran == ["a", "b", "a", "a"]
    assert [job.result(0) for job in jobs + others] == [1, 1, 1, 2, 3, 4]
    assert not jobs[1].cancel()


@pytest.mark.parametrize("queue", ["default", "other"])
@pytest.mark.parametrize("by_uuid", [False, True])
def test_cancelling_a_merged_call_cancels_the_job_that_does_the_work(broker, define, ran, queue, by_uuid):
    index = define(unique=True)
    first = index.enqueue("a")
    assert first.status().state == "ready"
    merged = index.using(queue=queue).enqueue("a")
    assert (index.job(merged.uuid) if by_uuid else merged).cancel()

    assert [first.status().state, merged.status().state] == ["cancelled", "cancelled"]
    assert not merged.cancel()
    broker.work(timeout=0)
    assert ran == []


def test_cancelling_a_job_that_was_skipped_for_its_dedup_id_leaves_the_first_job_alone(broker, define, ran):
    index = define().using(dedup_id="once")
    _, skipped = index.enqueue("a"), index.enqueue("b")
    assert not skipped.cancel()
    broker.work(timeout=0)
    assert ran == ["a"]


def test_a_bound_call_has_the_key_of_its_arguments_as_they_were_when_it_was_bound(broker):
    @broker.task(unique=True)
    def export(filters: dict[str, int]) -> int:
        return filters["shop"]

    filters = {}
    calls = []
    for shop in range(3):
        filters["shop"] = shop
        calls.append(export.bind(filters))
    jobs = broker.enqueue_many(calls)

    broker.work(timeout=0)
    assert [job.result(0) for job in jobs] == [0, 1, 2]


def test_calls_that_the_queue_has_not_read_yet_are_merged_before_the_job_starts(broker, define, ran):
    index = define(unique=True)
    for _ in range(20):
        assert index.enqueue("a").status().state == "ready"
        index.enqueue("a")
        broker.work(timeout=0)
    assert len(ran) == 20


def test_a_change_that_arrives_during_a_run_makes_one_more_run_after_it(broker):
    states = []

    @broker.task(unique=True)
    def index() -> None:
        if not states:
            later = [index.enqueue() for _ in range(3)]
            states.extend((job.status().state, job.status().waits_for) for job in later)
        else:
            states.append("again")

    first = index.enqueue()
    broker.work(timeout=0, concurrency=4)
    assert states == [("waiting", f"job {first.uuid}, which has the same key")] * 3 + ["again"]


def test_a_job_is_not_merged_into_one_that_is_due_later(broker, define, ran):
    index = define(unique=True)
    later = index.using(delay=3600).enqueue("a")
    index.enqueue("a")
    broker.work(timeout=0)
    assert later.result(0) == 1
    broker.move_time(3601)
    broker.work(timeout=0)
    assert ran == ["a"]


@pytest.mark.parametrize("ending", ["done", "reject", "cancel", "lost worker", "cancel all"])
def test_a_key_is_free_again_however_its_job_ends(broker, define, ending):
    sync = define(exclusive="account")
    first = sync.enqueue("a")
    queue = broker.queue("tasks", TOPIC)
    queue.configure(max_attempts=1)
    if ending == "cancel all":
        queue.cancel_all()
    second = sync.enqueue("b")

    if ending == "cancel":
        first.cancel()
    elif ending != "cancel all":
        with take(broker) as jobs:
            job = next(jobs)
            broker.restart()
            assert second.status().state == "waiting"
            broker.expire_locks() if ending == "lost worker" else getattr(job, ending)()
            assert second.status().state in {"ready", "running"}
    assert second.status().state == "ready"


def test_exclusive_jobs_all_run_in_order_and_hold_up_no_other_key(broker, define, ran):
    sync = define(exclusive=lambda call: call.arguments["shelf"][0])
    delayed = sync.using(delay=60).enqueue("a0")
    jobs = [sync.enqueue(shelf) for shelf in ("a1", "a2", "b1", "a3")]
    assert [job.status().state for job in (delayed, *jobs)] == ["delayed", "ready", "waiting", "ready", "waiting"]
    broker.work(timeout=0)
    assert [shelf for shelf in ran if shelf[0] == "a"] == ["a1", "a2", "a3"]


def test_a_retried_dead_job_waits_for_its_key(broker, define):
    sync = define(exclusive="account")
    dead = sync.enqueue("a")
    with take(broker) as jobs:
        next(jobs).reject()
    holder = sync.enqueue("b")
    assert holder.status().state == "ready"
    broker.queue("tasks", TOPIC).retry(dead.uuid)
    assert dead.status().waits_for == f"job {holder.uuid}, which has the same key"


def test_a_key_can_come_from_a_header(broker, define, ran):
    index = define(unique=lambda call: call.headers["tenant"])
    for tenant in ("acme", "acme", "initech"):
        index.using(headers={"tenant": tenant}).enqueue(tenant)
    broker.remote_task("index").using(unique="acme").enqueue("by name")
    broker.work(timeout=0)
    assert ran == ["acme", "initech"]


@pytest.mark.parametrize("options", [{"unique": True}, {"unique": "all"}, {"debounce": 5}])
def test_a_call_with_headers_is_refused_until_the_task_says_which_count(define, options):
    index = define(**options)
    with pytest.raises(ValueError, match=r"headers tenant .* separate customers.* leave out request ids") as raised:
        index.using(headers={"tenant": "acme"}).enqueue("a")
    assert "unique_headers=" not in str(raised.value)
    assert index.using(headers={"traceparent": "00-1-1-01"}).enqueue("a").status().state in {"ready", "delayed"}


@pytest.mark.parametrize(("names", "results"), [(["tenant"], ["acme", "acme", "initech", None]), ([], ["acme"] * 4)])
def test_only_the_named_headers_keep_calls_apart(broker, names, results):
    runs = []

    @broker.task(unique=True, unique_headers=names)
    def report() -> str | None:
        runs.append(logmq.current_job().headers.get("tenant"))
        return runs[-1]

    tenants = ("acme", "acme", "initech")
    jobs = [report.using(headers={"tenant": one, "request": str(at)}).enqueue() for at, one in enumerate(tenants)]
    jobs.append(report.enqueue())
    broker.work(timeout=0)
    assert [job.result() for job in jobs] == results
    assert len(runs) == len(set(results))


@pytest.mark.parametrize("names", ["tenant", ["traceparent"], ["baggage:"], [7]])
def test_unique_headers_are_checked(define, names):
    with pytest.raises((TypeError, ValueError), match="unique_headers"):
        define(unique=True, unique_headers=names)


def test_the_ticks_of_a_unique_task_do_not_pile_up(broker, ran):
    sweep = broker.task(name="sweep", every=60, unique=True)(lambda: ran.append("sweep"))
    broker.work(timeout=0)
    for _ in range(3):
        broker.topic(TOPIC).run_schedule("task:sweep")
    job = sweep.enqueue()
    broker.work(timeout=0)
    assert ran == ["sweep"]
    assert job.status().state == "done"


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"unique": 1}, TypeError),
        ({"exclusive": ["shelf"]}, TypeError),
        ({"unique": ""}, ValueError),
        ({"expires": 0}, ValueError),
        ({"expires": datetime(2030, 1, 1, tzinfo=UTC)}, TypeError),
    ],
)
def test_wrong_options_are_refused(define, options, error):
    with pytest.raises(error, match=next(iter(options))):
        define(**options)


def test_equal_values_make_the_same_key(broker):
    store = broker.task(name="store", unique=True)(lambda value: None)
    jobs = [store.enqueue(value) for value in ({"a": 1, "b": [2.0]}, {"b": [2], "a": 1.0}, {"a": 1.5, "b": [2]})]
    assert [job.status().uuid for job in jobs] == [jobs[0].uuid, jobs[0].uuid, jobs[2].uuid]


def test_a_schedule_whose_key_needs_a_header_says_so(broker):
    broker.task(name="sweep", every=60, unique=lambda call: call.headers["tenant"])(lambda: None)
    with pytest.raises(ValueError, match="schedule of task sweep, whose calls have no headers: KeyError"):
        broker.work(timeout=0)


def test_a_key_that_is_not_data_is_refused(define):
    with pytest.raises(TypeError, match="cannot make a key for task index"):
        define(unique=lambda call: object()).enqueue("a")


# -- expiry ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_job_that_has_not_started_in_time_is_dropped_and_its_record_says_so(broker, define, ran, is_restarted):
    notify = define(expires=60)
    late = notify.enqueue("late")
    notify.using(delay=50).enqueue("counted from its due time")
    by_date = notify.using(expires=datetime.now(UTC) + timedelta(seconds=30)).enqueue("by date")
    assert late.status().state == "ready"
    if is_restarted:
        broker.restart()
    broker.move_time(61)
    broker.work(timeout=0)

    assert ran == ["counted from its due time"]
    assert [(job.status().state, job.status().ended.outcome) for job in (late, by_date)] == [("expired", "expired")] * 2
    with pytest.raises(logmq.TaskFailed, match="has expired: it has not started in time"):
        late.result()
    assert {job.uuid for job in broker.search_jobs(state="expired")} == {late.uuid, by_date.uuid}
    until(lambda: [task.expired for task in broker.list_tasks()] == [2])


def test_a_long_expired_backlog_hands_out_nothing(broker, define, ran):
    notify = define(expires=60)
    broker.enqueue_many(notify.bind("late") for _ in range(1500))
    fresh = notify.using(expires=3600).enqueue("fresh")
    broker.move_time(61)
    broker.work(timeout=0)
    assert (ran, fresh.status().state) == (["fresh"], "done")


def test_a_unique_job_that_repeats_the_dedup_id_of_another_task_has_no_result(broker, define, monkeypatch):
    """It neither waits for the other task's job, nor shows its status."""
    monkeypatch.setattr(SoleMember, "has_previous_protocol", True)  # whose ids match every task
    first = define("pay").using(dedup_id="event", delay=3600).enqueue("a")
    index = define(unique=True)
    skipped = index.using(dedup_id="event").enqueue("a")
    broker.work(timeout=0)

    for job in (skipped, index.job(skipped.uuid), index.job(skipped.id)):
        status = job.status()
        assert (status.state, status.uuid, status.ended.duplicate_of) == ("duplicate", skipped.uuid, first.uuid)
        with pytest.raises(logmq.TaskFailed, match=f"it was a duplicate of job {first.uuid}"):
            job.result(60)
