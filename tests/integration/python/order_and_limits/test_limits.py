"""`logmq.Limit`, its overrides and its tools, as an application uses them."""

import json
import threading
from dataclasses import replace

import pytest
from tests.integration.broker import logmq as command

import logmq
from logmq.records import job_headers

pytestmark = pytest.mark.slow


def tenant(call: logmq.TaskCall) -> str:
    return call.arguments["tenant"]


CRM = logmq.Limit("crm", key=tenant, max_in_progress=1)


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(f"127.0.0.1:{logmq_own_broker.port}") as client, logmq_own_broker.attach(client):
        yield client


def states(*jobs):
    return [job.status().state for job in jobs]


def test_debounced_jobs_take_turns(mq, logmq_own_broker):
    ran = []

    @mq.task(limit=CRM, debounce=3)
    def index(tenant: str, document: int) -> None:
        ran.append(tenant)

    mq.enqueue_many(index.bind("large", document) for document in [*range(30), *range(30)])
    index.enqueue("small", 1)
    logmq_own_broker.move_time(4)
    logmq_own_broker.work_until_done(mq, concurrency=1)
    assert (len(ran), ran.index("small")) == (31, 1)


def test_a_job_can_have_other_numbers_or_no_limit(mq):
    @mq.task(limit=CRM)
    def push(tenant: str) -> None: ...

    first, second = push.enqueue("acme"), push.enqueue("acme")
    unlimited = push.using(limit=False).enqueue("acme")
    larger = [push.using(limit=replace(CRM, max_in_progress=2)).enqueue("globex") for _ in range(3)]
    assert states(first, second, unlimited, *larger) == ["ready", "waiting", "ready", "ready", "ready", "waiting"]


def test_a_worker_adds_the_limit_that_a_caller_could_not_know(mq, logmq_own_broker):
    @mq.task(name="push", limit=replace(CRM, rate=0.01))
    def push(tenant: str) -> None:
        pass

    with logmq.Client(f"127.0.0.1:{logmq_own_broker.port}") as other:
        remote = other.remote_task("push")
        jobs = [remote.enqueue("acme"), remote.enqueue("acme"), remote.using(limit=False).enqueue("acme")]
        mq.work(timeout=0, concurrency=1)
        assert states(*jobs) == ["done", "ready", "done"]
        logmq_own_broker.work_until_done(mq)
        assert states(*jobs) == ["done"] * 3


def test_a_worker_adds_the_exclusive_key_to_the_limit_of_a_caller(mq, logmq_own_broker):
    @mq.task(name="push", exclusive=tenant, backoff=100)
    def push(tenant: str, fails: bool) -> None:
        assert not fails

    with logmq.Client(f"127.0.0.1:{logmq_own_broker.port}") as other:
        remote = other.remote_task("push").using(limit=logmq.Limit("crm", max_in_progress=5))
        jobs = [remote.enqueue("acme", True), remote.enqueue("acme", False)]
        mq.work(timeout=0, concurrency=1)
        assert states(*jobs) == ["delayed", "waiting"]


def test_the_ticks_of_a_schedule_have_the_limit(mq, logmq_own_broker):
    limit = logmq.Limit("crm", max_in_progress=1)

    @mq.task(limit=limit)
    def push() -> None: ...

    @mq.task(name="sync", limit=limit, every=60)
    def sync() -> None: ...

    push.enqueue()
    logmq_own_broker.move_time(61)
    assert [job.state for job in mq.search_jobs(task="sync")] == ["waiting"]


def test_an_operator_overrides_a_limit_and_finds_the_jobs_of_a_key(mq, logmq_own_broker):
    @mq.task(limit=CRM)
    def push(tenant: str) -> None: ...

    def task(*arguments):
        code, output = command("task", *arguments, f"--server=127.0.0.1:{logmq_own_broker.port}")
        assert code == 0, output
        return output

    jobs = [push.enqueue("acme") for _ in range(4)]
    push.enqueue("globex")
    task("limit", "crm", "--max-in-progress", "2")
    task("limit", "crm", "--rate", "0.5")
    assert states(*jobs) == ["ready", "ready", "waiting", "waiting"]
    logmq_own_broker.restart()
    assert mq.list_limit_overrides() == [logmq.LimitOverride("crm", 2, 0.5)]

    (key,) = json.loads(task("keys", "--format=json"))
    assert (key["limit"], key["waits_for"], key["max_in_progress"], key["overridden"]) == ("crm", "place", 2, True)
    assert {job.uuid for job in mq.search_jobs(key=key["hash"])} == {job.uuid for job in jobs}
    assert len(json.loads(task("jobs", "--key", key["hash"], "--format=json"))) == 4
    assert mq.cancel_jobs(None, "waiting", key=key["hash"]) == 2

    assert "cleared the override of the limit 'crm'" in task("limit", "crm", "--clear")
    assert mq.list_limit_overrides() == []


def test_an_operator_sees_and_ends_the_pause_of_a_key(mq, logmq_own_broker):
    ran = []

    @mq.task(limit=CRM)
    def push(tenant: str) -> None:
        ran.append(tenant)
        if len(ran) == 1:
            raise logmq.Snooze(3600, whole_key=True)

    def task(*arguments):
        return command("task", *arguments, f"--server=127.0.0.1:{logmq_own_broker.port}")

    snoozed, waiting = push.enqueue("acme"), push.enqueue("acme")
    mq.work(timeout=0)
    (key,) = json.loads(task("keys", "--format=json")[1])
    assert "a pause until" in task("keys")[1]
    for job in (snoozed, waiting):
        assert f"a job has paused its key {key['hash']} until" in task("job", job.uuid)[1]

    assert "its hash of 16 digits" in task("resume-key", "acme")[1]
    code, output = task("resume-key", key["hash"])
    assert code == 0, output
    assert "is not paused" in task("resume-key", key["hash"])[1]
    assert mq.retry_jobs(None, "delayed", key=key["hash"]) == 1
    mq.work(timeout=0)
    assert states(snoozed, waiting) == ["done", "done"]


def test_the_commands_point_out_mistakes_and_a_paused_queue(mq, logmq_own_broker):
    @mq.task(name="push it", limit=CRM)
    def push(tenant: str) -> None: ...

    def task(*arguments):
        return command("task", *arguments, f"--server=127.0.0.1:{logmq_own_broker.port}")

    mq.enqueue_many(push.bind("acme") for _ in range(3))
    for name, rate, message in [("a b:c", "1", job_headers.LIMIT_NAME_RULE), ("crm", "nan", "rate must be from")]:
        code, output = task("limit", name, "--rate", rate)
        assert code == 2
        assert message in output
    assert mq.list_limit_overrides() == []

    assert "check the name" not in task("limit", "crm", "--rate=2")[1]
    assert "did you mean crm?" in task("limit", "crmm", "--rate=2")[1]
    assert "check the name (limits in use: crm)" in task("limit", "crmm", "--rate=2", "--force")[1]
    task("limit", "push it", "--rate=2")
    assert [one.name for one in mq.list_limit_overrides()] == ["crm", "crmm", "push it"]

    assert "paused" not in task("keys")[1]
    mq.queue("tasks", "tasks.queue.default").pause()
    assert "the paused queue" in task("keys")[1]


def test_a_remote_call_explains_why_its_key_function_finds_no_argument(mq):
    push = mq.remote_task("push")
    with pytest.raises(TypeError, match=r"cannot make a key for task push: .*'tenant'.* give the key as a string"):
        push.using(limit=CRM).enqueue(tenant="acme")
    jobs = [push.using(limit=replace(CRM, key="acme")).enqueue(tenant="acme") for _ in range(2)]
    assert states(*jobs) == ["ready", "waiting"]


def test_one_worker_uses_the_places_that_an_override_adds(mq):
    barrier = threading.Barrier(3, timeout=20)

    @mq.task(limit=CRM)
    def push(tenant: str) -> None:
        barrier.wait()

    mq.override_limit("crm", max_in_progress=3)
    jobs = [push.enqueue("acme") for _ in range(3)]
    mq.work(timeout=0, concurrency=3, raise_errors=True)
    assert states(*jobs) == ["done"] * 3


async def test_an_asynchronous_client_has_limits_and_overrides(logmq_own_broker):
    async with logmq.AsyncClient(f"127.0.0.1:{logmq_own_broker.port}") as mq:

        @mq.task(limit=logmq.Limit("crm", rate=0.001))
        async def push(number: int) -> int:
            return number

        jobs = [await push.enqueue(number) for number in range(3)]
        with pytest.raises(TimeoutError, match=r"after 100 seconds: 2 in tasks\.queue\.default"):
            await logmq_own_broker.awork_until_done(mq, within=100)

        await mq.override_limit("crm", rate=0.1)
        assert await mq.list_limit_overrides() == [logmq.LimitOverride("crm", None, 0.1)]
        await logmq_own_broker.awork_until_done(mq, within=30)
        assert [await job.result() for job in jobs] == [0, 1, 2]


def test_working_until_done_covers_delays_and_back_offs(mq, logmq_own_broker):
    @mq.task(max_attempts=3, backoff=60)
    def flaky() -> None:
        raise ConnectionError

    job = flaky.using(delay=600).enqueue()
    logmq_own_broker.work_until_done(mq)
    assert (job.status().state, job.status().attempts) == ("failed", 3)


def test_two_tasks_cannot_define_a_name_differently():
    mq = logmq.Client()
    mq.task(name="first", limit=CRM)(lambda tenant: None)
    mq.task(name="second", limit=replace(CRM))(lambda tenant: None)
    with pytest.raises(ValueError, match="define the limit 'crm' differently"):
        mq.task(name="third", limit=replace(CRM, rate=5))(lambda tenant: None)
    with pytest.raises(ValueError, match="a job has one limit"):
        mq.task(name="fourth", limit=CRM, exclusive=tenant, max_per_key=2)(lambda tenant: None)


@pytest.mark.parametrize(
    ("name", "options", "message"),
    [
        ("crm", {}, "needs max_in_progress, rate or both"),
        ("the crm", {"rate": 1}, job_headers.LIMIT_NAME_RULE),
        ("crm", {"rate": "5/s"}, "rate must be a number"),
        ("crm", {"max_in_progress": 0}, "max_in_progress"),
        ("crm", {"rate": 1, "key": True}, "key must be a function"),
    ],
)
def test_a_wrong_limit_is_refused(name, options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        logmq.Limit(name, **options)
