"""What workers tell the broker about themselves, and what it does with that: routing, explanations and records."""

import asyncio
import gc
import pickle
import weakref
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq
from logmq.broker.queues.core import parking
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.records.task_names import TaskNames
from logmq.limits import TASK_NEWEST_JOBS_MAX, UNKNOWN_TASKS_NAMED_MAX

PROMPT_S = 2
TOPIC = "tasks.queue.default"


class Application:
    """One version of an application. Each of its tasks notes its argument, and sleeps for as long as it is told."""

    def __init__(self, simulation: Simulation, names: Sequence[str], **options: Any) -> None:
        self.mq = simulation.client()
        self.queue = self.mq.queue("tasks", TOPIC)
        self.started: list[object] = []
        self._simulation = simulation

        async def run(label: int | str = 0, seconds: float = 0) -> None:
            self.started.append(label)
            await asyncio.sleep(seconds)
            if label == "fail":
                raise RuntimeError("as planned")

        self.tasks = {name: self.mq.task(name=name, **options)(run) for name in names}

    async def work(self, **options: Any) -> None:
        """Run the jobs that can start now."""
        await self._simulation.work(self.mq, timeout=0, **options)

    async def start(self, **options: Any) -> asyncio.Task[None]:
        """Start a worker, and give it time to connect."""
        working = asyncio.create_task(self._simulation.work(self.mq, **options))
        await asyncio.sleep(PROMPT_S)
        return working


def versions(simulation: Simulation) -> tuple[Application, Application]:
    return Application(simulation, ["old"]), Application(simulation, ["old", "new"])


async def describe_queue(simulation: Simulation) -> dict[str, Any]:
    return (await simulation.http("GET", f"/groups/tasks/queues/{TOPIC}")).json


async def reason_of(job: logmq.AsyncTaskJob) -> str | None:
    return (await job.status()).wait_reason


# -- jobs whose tasks workers lack -------------------------------------------------------------------------------------


@on_either_engine
async def test_a_backlog_of_an_unknown_task_holds_up_nothing(simulation: Simulation, monkeypatch) -> None:
    """It is longer than the read-ahead, is not delivered, and starts in order once a worker has the task."""
    monkeypatch.setattr(chunks, "QUEUE_READ_AHEAD_COUNT", 10)
    monkeypatch.setattr(chunks, "_READ_AHEAD_MIN", 10)
    monkeypatch.setattr(chunks, "READ_SIZE", 1)
    old, new = versions(simulation)
    for start in range(0, 100, 20):
        jobs = await new.mq.enqueue_many([new.tasks["new"].bind(number) for number in range(start, start + 20)])
    await new.tasks["old"].enqueue("healthy")

    await old.start(name="old")
    await asyncio.sleep(3)
    queue = await describe_queue(simulation)
    assert old.started == ["healthy"]
    assert (queue["ready"], queue["put_off"]) == (100, 100)
    taken_count = queue["counters"]["taken"]
    assert taken_count <= 1  # it starts again if the queue moves to another broker
    assert await reason_of(jobs[-1]) == "it is ready, but no worker of its queue has the task 'new'"

    await new.start(name="new", prefetch=50)
    await jobs[-1].result(timeout=PROMPT_S)
    assert new.started == list(range(100))
    assert (await describe_queue(simulation))["counters"]["taken"] == taken_count + 100


def warnings_in(caplog: pytest.LogCaptureFixture) -> list[str]:
    """What workers have logged about unknown tasks."""
    return [one.getMessage() for one in caplog.records if "no running worker has the task" in one.getMessage()]


@pytest.mark.parametrize("is_enqueued_first", [False, True])
@on_either_engine
async def test_a_worker_names_the_task_that_it_lacks(simulation: Simulation, caplog, is_enqueued_first: bool) -> None:
    old, new = versions(simulation)
    if is_enqueued_first:
        await new.tasks["new"].enqueue()
    working = await old.start()
    if not is_enqueued_first:
        await new.tasks["new"].enqueue()

    await asyncio.sleep(7)
    (warning,) = warnings_in(caplog)
    assert warning.startswith("jobs wait in queue default, since no running worker has the task 'new';")
    working.cancel()


@on_one_broker
async def test_the_warning_is_repeated_every_ten_minutes_until_the_jobs_have_run(
    simulation: Simulation, caplog
) -> None:
    old, new = versions(simulation)
    working = await old.start()
    for _ in range(2):
        await new.tasks["new"].enqueue()
        await asyncio.sleep(295)
    assert len(warnings_in(caplog)) == 1
    await asyncio.sleep(30)
    assert len(warnings_in(caplog)) == 2

    await new.work()
    await asyncio.sleep(620)
    assert len(warnings_in(caplog)) == 2
    working.cancel()


@on_one_broker
async def test_a_job_that_waits_for_a_busy_worker_is_not_reported(simulation: Simulation, caplog) -> None:
    old, new = versions(simulation)
    workers = [await old.start(), await new.start(concurrency=1)]
    for _ in range(2):
        await new.tasks["new"].enqueue(seconds=60)
    await asyncio.sleep(30)
    assert len(new.started) == 1 and warnings_in(caplog) == []
    for working in workers:
        working.cancel()


@on_either_engine
async def test_a_worker_without_a_free_slot_names_the_task_that_it_lacks(simulation: Simulation, caplog) -> None:
    old, new = versions(simulation)
    working = await old.start(concurrency=1)
    await old.tasks["old"].enqueue(seconds=60)
    await old.tasks["old"].enqueue()
    await asyncio.sleep(10)
    assert warnings_in(caplog) == []

    await new.tasks["new"].enqueue()
    await asyncio.sleep(10)
    (warning,) = warnings_in(caplog)
    assert "the task 'new'" in warning and len(old.started) == 1
    working.cancel()


@on_one_broker
async def test_the_queues_of_a_busy_worker_read_their_backlogs_in_turns(simulation: Simulation, monkeypatch) -> None:
    read_until = TaskNames.read_until
    reading: set[TaskNames] = set()
    counts = []

    async def read_slowly(names: TaskNames, deadline_s: float) -> bool:
        reading.add(names)
        counts.append(len(reading))
        await asyncio.sleep(0.05)
        reading.remove(names)
        return await read_until(names, deadline_s)

    monkeypatch.setattr(TaskNames, "read_until", read_slowly)
    app = Application(simulation, ["task"], other_queues=["mail", "reports"])
    working = await app.start(concurrency=1)
    await app.tasks["task"].enqueue(seconds=60)
    for queue in ("default", "mail", "reports"):
        await app.tasks["task"].using(queue=queue).enqueue(seconds=60)
    await asyncio.sleep(20)
    assert counts == [1, 1, 1]
    working.cancel()


@on_one_broker
async def test_a_copy_of_a_task_is_freed_without_the_garbage_collector(simulation: Simulation) -> None:
    task = Application(simulation, ["task"]).tasks["task"]
    gc.disable()
    try:
        copy = weakref.ref(task.using(delay=5))
        assert copy() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("has_other_worker", [False, True])
@on_either_engine
async def test_a_worker_that_ends_at_once_names_the_task_that_it_lacks(
    simulation: Simulation, caplog, has_other_worker: bool
) -> None:
    old, new = versions(simulation)
    if has_other_worker:
        working = await new.start(concurrency=1)
    for _ in range(2):
        await new.tasks["new"].enqueue(seconds=60)
    await old.work()
    assert len(warnings_in(caplog)) == (0 if has_other_worker else 1)
    if has_other_worker:
        working.cancel()


@on_one_broker
async def test_many_unknown_tasks_do_not_flood_the_log(simulation: Simulation, caplog) -> None:
    old, _ = versions(simulation)
    working = await old.start()
    for number in range(50):
        await old.mq.remote_task(f"unknown-{number}").enqueue()
    await asyncio.sleep(120)
    assert len(warnings_in(caplog)) == UNKNOWN_TASKS_NAMED_MAX
    working.cancel()


@on_one_broker
async def test_a_new_job_goes_only_to_a_worker_that_has_its_task(simulation: Simulation) -> None:
    """The other worker has waited longer, and is idle while this one is busy."""
    old, new = versions(simulation)
    await old.start(name="old")
    await new.start(name="new")
    jobs = [await new.tasks["new"].enqueue(number, 1) for number in range(3)]
    assert await reason_of(jobs[-1]) == "it is ready, but all workers that can run it are busy"

    await jobs[-1].result(timeout=3.5)
    queue = await describe_queue(simulation)
    assert (new.started, queue["counters"]["taken"]) == ([0, 1, 2], 3)


@on_one_broker
async def test_parked_jobs_keep_their_priorities(simulation: Simulation) -> None:
    old, new = versions(simulation)
    for priority in (1, 5, -3):
        await new.tasks["new"].using(priority=priority).enqueue(priority)
    await old.work()
    await new.tasks["old"].using(priority=3).enqueue(3)

    await new.work()
    assert new.started == [5, 3, 1, -3]


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_a_parked_job_keeps_its_keys(simulation: Simulation, restarts: bool) -> None:
    old, new = versions(simulation)
    await new.tasks["new"].using(key="ada").enqueue("first")
    follower = await new.tasks["old"].using(key="ada").enqueue("second")
    await new.tasks["new"].using(unique="u").enqueue("unique")
    await old.queue.configure(key_order=True)
    working = await old.start()
    if restarts:
        await simulation.hosts[0].restart()
        await asyncio.sleep(PROMPT_S)
    await new.tasks["new"].using(unique="u").enqueue("unique")
    assert await reason_of(follower) == "it is ready, but an earlier job with the same key has not ended"
    assert old.started == []

    working.cancel()
    await asyncio.sleep(PROMPT_S)
    await new.work()
    assert new.started == ["first", "second", "unique"]


@on_one_broker
async def test_key_order_that_is_turned_on_later_includes_parked_jobs(simulation: Simulation) -> None:
    old, new = versions(simulation)
    await new.tasks["new"].using(key="ada").enqueue("first")
    await old.work()
    await new.tasks["old"].using(key="ada").enqueue("second")
    await old.queue.configure(key_order=True)
    await old.work()
    assert old.started == []


@on_one_broker
async def test_a_parked_job_can_be_cancelled_and_can_expire(simulation: Simulation) -> None:
    old, new = versions(simulation)
    cancelled = await new.tasks["new"].enqueue()
    expiring = await new.tasks["new"].using(expires=5).enqueue()
    await old.work()
    assert await cancelled.cancel()
    await asyncio.sleep(6)

    await new.work()
    assert [(await job.status()).state for job in (cancelled, expiring)] == ["cancelled", "expired"]
    assert new.started == []


@on_one_broker
async def test_parking_does_not_use_up_the_rate_limit(simulation: Simulation) -> None:
    old, new = versions(simulation)
    await new.tasks["new"].enqueue()
    await new.tasks["old"].enqueue("healthy")
    await old.queue.configure(rate_limit=0.01)
    await old.work()
    assert old.started == ["healthy"]


@on_one_broker
async def test_the_jobs_of_too_many_unknown_tasks_are_snoozed(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr(parking, "PARKED_TASKS_MAX", 1)
    old, new = Application(simulation, ["old"]), Application(simulation, ["a", "b"])
    jobs = [await task.enqueue() for task in new.tasks.values()]
    await old.work()
    assert [(await job.status()).state for job in jobs] == ["ready", "delayed"]


@on_one_broker
async def test_a_worker_that_lists_no_tasks_is_sent_parked_jobs(simulation: Simulation) -> None:
    old, new = versions(simulation)
    job = await new.tasks["new"].enqueue()
    await old.work()
    answer = await simulation.http("POST", f"/groups/tasks/queues/{TOPIC}/take", {})
    assert [one["id"] for one in answer.json["jobs"]] == [job.id]


@on_one_broker
async def test_a_job_fails_when_the_workers_have_lacked_its_task_for_too_long(simulation: Simulation):
    """The time without any worker does not count. A later job, and one that is retried, wait for the whole time."""
    old, new = versions(simulation)
    first = await new.tasks["new"].enqueue()
    await old.work()
    await simulation.pass_minutes(90)

    await old.start()
    await simulation.pass_minutes(30)
    later = await new.tasks["new"].enqueue()
    assert (await first.status()).state == "ready"
    await simulation.pass_minutes(31)
    with pytest.raises(logmq.TaskFailed, match="no worker has the task 'new'"):
        await first.result(timeout=12)

    await old.queue.retry(first.id)
    await simulation.pass_minutes(15)
    assert [(await job.status()).state for job in (first, later)] == ["ready", "ready"]
    await simulation.pass_minutes(54)
    assert (await old.queue.info()).failed == 2


# -- why a job has not started -----------------------------------------------------------------------------------------


@on_one_broker
async def test_every_way_of_asking_gives_the_same_reason(simulation: Simulation) -> None:
    app = Application(simulation, ["task"])
    job = await app.tasks["task"].enqueue()
    await app.queue.pause()

    reason = "it is ready, but its queue is paused, and no worker serves its queue"
    assert await reason_of(job) == (await app.queue.job(job.id)).wait_reason == reason
    assert pickle.loads(pickle.dumps(await job.status())).wait_reason == reason
    assert (await simulation.http("GET", f"/groups/tasks/jobs/{job.uuid}")).json["wait_reason"] == reason
    with pytest.raises(logmq.TimedOut, match=f"within 1 s: {reason}$"):
        await job.result(timeout=1)


@pytest.mark.parametrize(
    ("limit", "words"),
    [({"max_in_progress": 1}, "limit of running jobs (1)"), ({"rate_limit": 0.1}, "rate limit (0.1 per second)")],
)
@on_one_broker
async def test_the_reason_names_the_limit(simulation: Simulation, limit, words) -> None:
    app = Application(simulation, ["task"])
    running, waiting = [await app.tasks["task"].enqueue(0, 60) for _ in range(2)]
    await app.queue.configure(**limit)
    await app.start(concurrency=2)
    assert await reason_of(running) is None
    assert await reason_of(waiting) == f"it is ready, but its queue is at its {words}"


@on_one_broker
async def test_the_reason_of_a_delayed_job_has_its_time_or_its_parent(simulation: Simulation) -> None:
    app = Application(simulation, ["task"], backoff=600)
    failed = await app.tasks["task"].enqueue("fail")
    child = await app.tasks["task"].using(after=failed).enqueue()
    await app.work()

    due = (await app.queue.job(failed.id)).time
    assert await reason_of(failed) == f"it is delayed until {due:%Y-%m-%d %H:%M:%S} UTC, since attempt 1 has failed"
    assert await reason_of(child) == f"it waits for {(await child.status()).waits_for}"


# -- who the workers are -----------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_killed_worker_is_not_called_busy(simulation: Simulation) -> None:
    app = Application(simulation, ["task"])
    await app.tasks["task"].enqueue(0, 100)
    party = simulation.party("killed")
    party.start(simulation.work(Application(simulation, ["task"]).mq))
    await asyncio.sleep(PROMPT_S)
    waiting = await app.tasks["task"].enqueue()
    assert await reason_of(waiting) == "it is ready, but all workers that can run it are busy"

    simulation.network.kill(party)
    await asyncio.sleep(PROMPT_S)
    assert await reason_of(waiting) == "it is ready, but the workers that hold other jobs are busy or have died"


@pytest.mark.slow
@on_either_engine
async def test_a_busy_worker_serves_all_its_queues_even_after_a_restart(simulation: Simulation) -> None:
    app = Application(simulation, ["task"], other_queues=["mail"])
    busy = await app.tasks["task"].enqueue(0, 100)
    await app.start(name="web-1", release="2.4.1")
    waiting = await app.tasks["task"].using(queue="mail").enqueue()
    assert await reason_of(waiting) == "it is ready, but all workers that can run it are busy"

    for host in simulation.hosts:
        await host.restart()
    await asyncio.sleep(10)
    assert await reason_of(waiting) == "it is ready, but all workers that can run it are busy"
    assert app.started == [0]
    (worker,) = await app.mq.list_workers()
    assert (worker.name, worker.queues, worker.running) == ("web-1", ("default", "mail"), 1)
    assert (worker.slots, worker.tasks, worker.release) == (1, ("task",), "2.4.1")

    await waiting.result(timeout=100)
    assert [(await job.status()).ended.release for job in (busy, waiting)] == ["2.4.1"] * 2


@on_one_broker
async def test_a_worker_that_has_stopped_or_died_is_no_longer_listed(simulation: Simulation) -> None:
    app, doomed = Application(simulation, ["task"]), Application(simulation, ["task"])
    stop = asyncio.Event()
    working = await app.start(name="stopped", stop=stop)
    party = simulation.party("killed")
    party.start(simulation.work(doomed.mq))
    await asyncio.sleep(PROMPT_S)
    assert [worker.name for worker in await app.mq.list_workers()] == ["killed", "stopped"]

    stop.set()
    await working
    simulation.network.kill(party)
    await asyncio.sleep(PROMPT_S)
    assert await app.mq.list_workers() == []


@on_one_broker
async def test_the_release_defaults_to_the_environment(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setenv("LOGMQ_RELEASE", "abc123")
    app = Application(simulation, ["task"], max_attempts=2, backoff=0)
    job = await app.tasks["task"].enqueue("fail")
    await app.work()
    assert [(one.outcome, one.release) for one in await job.history()] == [("retried", "abc123"), ("failed", "abc123")]

    with pytest.raises(logmq.LogMQError, match="printable"):
        await app.work(release="two\nlines")


# -- prefetched jobs ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("keeps_result", [True, False])
@on_one_broker
async def test_the_time_in_the_prefetch_buffer_counts_as_waiting(simulation: Simulation, keeps_result: bool) -> None:
    app = Application(simulation, ["task"], max_attempts=1, keep_result=keeps_result)
    task = app.tasks["task"]
    jobs = await app.mq.enqueue_many([task.bind(label, 0.1) for label in [*range(29), "fail"]])
    await app.work(prefetch=100)

    run = pytest.approx(timedelta(seconds=0.1), abs=timedelta(milliseconds=5))
    for job in jobs[-2:]:
        record = (await job.status()).ended
        assert record.finished - record.started == run
        assert record.started - record.enqueued > timedelta(seconds=2.8)
    (counted,) = await app.mq.list_tasks()
    assert counted.mean_duration == run
    assert timedelta(seconds=1.4) < counted.mean_wait < timedelta(seconds=2)
    (report,) = await simulation.hosts[0].broker.queues.reports("tasks")
    assert report.counters.running_s == pytest.approx(3, abs=0.1)


# -- the list of tasks -------------------------------------------------------------------------------------------------


@on_both_engines
async def test_every_broker_lists_all_tasks_and_runs_a_job_again(simulation: Simulation) -> None:
    """A task is shown in the queues of its jobs and its schedule, or else in the queues of its worker."""
    app = Application(simulation, ["idle", "once"])
    app.mq.task(name="nightly", queue="reports")(lambda: None)
    schedule = {"cron": "0 3 * * *", "value": {"task": "nightly"}, "is_task": True}
    await simulation.http("PUT", "/topics/tasks.queue.reports/schedules/task:nightly", schedule)
    await app.mq.remote_task("later").using(delay=3600).enqueue()
    working = await app.start()
    job = await app.tasks["once"].enqueue("again")
    await job.result()

    assert {task.name: task.queues for task in await app.mq.list_tasks()} == {
        "idle": ["default", "reports"],
        "later": ["default"],
        "nightly": ["reports"],
        "once": ["default"],
    }
    copy = (await simulation.http("POST", f"/groups/tasks/queues/{TOPIC}/jobs/{job.uuid}/rerun")).json
    await app.mq.job(copy["uuid"]).result()
    assert app.started == ["again", "again"]
    working.cancel()


@on_either_engine
async def test_the_list_counts_queued_jobs_and_says_which_lack_a_worker(simulation: Simulation) -> None:
    async def listed() -> dict[str, tuple[int, bool, bool]]:
        tasks = (await simulation.http("GET", "/tasks")).json["tasks"]
        return {one["task"]: (one["queued"], one["queued_exact"], one["lacks_worker"]) for one in tasks}

    old, new = versions(simulation)
    workers = [await old.start()]
    delayed = [await old.tasks["old"].using(delay=3600).enqueue() for _ in range(3)]
    await new.mq.enqueue_many([new.tasks["new"].bind() for _ in range(TASK_NEWEST_JOBS_MAX + 1)])
    assert await listed() == {"old": (3, True, False), "new": (TASK_NEWEST_JOBS_MAX + 1, True, True)}

    await delayed[0].cancel()
    workers.append(await new.start())
    await asyncio.sleep(10)
    assert await listed() == {"old": (2, True, False), "new": (0, True, False)}

    # A burst pushes the delayed jobs out of the task's newest ones. They are still counted.
    later = old.tasks["old"].using(delay=60)
    await old.mq.enqueue_many([later.bind() for _ in range(TASK_NEWEST_JOBS_MAX)])
    assert (await listed())["old"] == (TASK_NEWEST_JOBS_MAX + 2, True, False)
    await asyncio.sleep(70)
    assert (await listed())["old"] == (2, True, False)
    for working in workers:
        working.cancel()


@on_one_broker
async def test_the_end_of_a_burst_does_not_make_the_list_read_other_jobs_again(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    examined: list[int] = []
    tasks_at = TaskNames._tasks_at

    async def counting(names: TaskNames, index: int, offsets: list[int]) -> dict[int, str | None]:
        examined.extend(offsets)
        return await tasks_at(names, index, offsets)

    async def queued() -> dict[str, int]:
        return {one["task"]: one["queued"] for one in (await simulation.http("GET", "/tasks")).json["tasks"]}

    monkeypatch.setattr(TaskNames, "_tasks_at", counting)
    _, new = versions(simulation)
    for task, count in (("old", 300), ("new", 3)):
        await new.mq.enqueue_many([new.tasks[task].using(delay=3600).bind() for _ in range(count)])
    await new.mq.enqueue_many([new.tasks["new"].bind() for _ in range(150)])
    assert await queued() == {"old": 300, "new": 153}

    working = await new.start()
    await asyncio.sleep(10)
    examined.clear()
    assert (await queued(), examined) == ({"old": 300, "new": 3}, [])
    working.cancel()
