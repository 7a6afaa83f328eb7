"""Healthy work fires none of the shipped alerts, and broken work does. Prometheus' own `promtool` evaluates them."""

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import celery
import httpx2
import pytest
import yaml
from tests.integration.celery.conftest import close_clients  # noqa: F401
from tests.integration.celery.project import WAIT_S, Project
from tests.support.exposition import Exposition
from tests.support.waiting import until

import logmq
import logmq.testing

pytestmark = pytest.mark.needs("promtool")

RULES = Path(__file__).parents[3] / "deploy" / "prometheus" / "alerts.yml"
OF_WORK = ("logmq_queue_", "logmq_task_", "logmq_group_", "logmq_schedule_", "logmq_request_errors", "logmq_problems")
"""The other metrics describe the machine on which the test runs."""
SCRAPE_S = 120
SCRAPE_COUNT = 30


class Scrapes:
    """What Prometheus would have stored, had it scraped a broker every `SCRAPE_S`."""

    def __init__(self, broker: logmq.Broker) -> None:
        self._url = f"http://{broker.address}/metrics"
        self._scrapes: list[dict[str, float]] = []

    def add(self) -> None:
        families = Exposition(httpx2.get(self._url, verify=False).text).families
        samples = [sample for family in families for sample in family.samples if sample.name.startswith(OF_WORK)]
        self._scrapes.append({_series(sample): sample.value for sample in samples if "le" not in sample.labels})

    def fired(self, directory: Path) -> set[str]:
        """The names of the alerts that have fired at any time."""
        names = {name for scrape in self._scrapes for name in scrape}
        series = [
            {"series": name, "values": " ".join(f"{one[name]:f}" if name in one else "_" for one in self._scrapes)}
            for name in names
        ]
        end = f"{len(self._scrapes) * SCRAPE_S}s"
        check = {"expr": f'count_over_time(ALERTS{{alertstate="firing"}}[{end}])', "eval_time": end, "exp_samples": []}
        test = {"interval": f"{SCRAPE_S}s", "input_series": series, "promql_expr_test": [check]}
        (directory / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))

        command = ["promtool", "test", "rules", directory / "test.yml"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        fired = set(re.findall(r'alertname="(\w+)"', done.stdout + done.stderr))
        assert bool(fired) == bool(done.returncode), done
        return fired


def _series(sample) -> str:
    return sample.name + "{" + ",".join(f"{name}={json.dumps(value)}" for name, value in sample.labels.items()) + "}"


@pytest.fixture
def mq(logmq_own_broker: logmq.testing.Broker) -> logmq.testing.Broker:
    return logmq_own_broker


@pytest.fixture
def fired_by(mq: logmq.testing.Broker, tmp_path: Path) -> Callable[[Callable[[int], object]], set[str]]:
    """Runs a step before each scrape of an hour, and returns the alerts."""

    def run(step: Callable[[int], object]) -> set[str]:
        scrapes = Scrapes(mq)
        for number in range(SCRAPE_COUNT):
            step(number)
            scrapes.add()
            mq.move_time(SCRAPE_S)
        return scrapes.fired(tmp_path)

    return run


def test_a_task_that_fails_is_noticed(mq, fired_by):
    divide = mq.task(name="divide", max_attempts=1)(lambda number: 1 // number)

    def step(_):
        divide.enqueue(0)
        mq.work(timeout=0)

    assert fired_by(step) == {"LogMQTaskFails", "LogMQDeadLetters"}


@pytest.mark.parametrize(("good_count", "is_fired"), [(980, False), (0, True)])
def test_the_retries_of_a_few_bad_jobs_are_no_bad_release(mq, fired_by, good_count, is_fired):
    divide = mq.task(name="divide")(lambda number: 1 // number)
    mq.enqueue_many(map(divide.bind, [0] * 20 + [1] * good_count))
    assert ("LogMQTaskMostlyFails" in fired_by(lambda _: mq.work(timeout=0, prefetch="auto"))) == is_fired


@pytest.mark.parametrize(("offset", "expected"), [(1, {"LogMQEventsLost"}), (3, set())])
def test_events_that_expire_unread_are_noticed(mq, fired_by, offset, expected):
    mq.create_topic("orders", settings={"retention.ms": "60000"})
    mq.topic("orders").send_many([b"1", b"2", b"3"])
    mq.seek_group("billing", "orders", offset, partition=0)
    assert fired_by(lambda _: None) == expected


def test_jobs_without_a_worker_are_noticed(mq, fired_by):
    mq.task(name="noop")(lambda: None).enqueue()
    assert fired_by(lambda _: None) == {"LogMQJobsWait", "LogMQNoWorker"}


@pytest.mark.parametrize(("is_paused", "expected"), [(False, {"LogMQJobsWaitForKey"}), (True, set())])
def test_a_job_that_waits_long_for_its_key_is_noticed(mq, fired_by, is_paused, expected):
    @mq.task(name="poll", exclusive=True)
    def poll() -> None:
        raise logmq.Snooze(7200)

    poll.enqueue()
    poll.enqueue()
    mq.work(timeout=0)
    if is_paused:
        mq.queue("tasks", "tasks.queue.default").pause()
    assert fired_by(lambda _: None) & {"LogMQJobsWaitForKey", "LogMQJobsWait"} == expected


def test_snoozes_duplicates_delays_parents_and_cancellations_are_healthy(mq, fired_by):
    @mq.task(name="poll")
    def poll() -> None:
        raise logmq.Snooze(60)

    noop = mq.task(name="noop")(lambda number: None)
    polling = poll.using(exclusive="line").enqueue()
    noop.using(after=polling).enqueue(0)
    noop.using(delay=SCRAPE_S * SCRAPE_COUNT * 2).enqueue(0)
    noop.using(delay=40 * 60).enqueue(0)

    def step(number):
        for _ in range(3):
            noop.using(unique=True).enqueue(number)
            noop.using(dedup_id=str(number)).enqueue(number)
        noop.using(delay=3600).enqueue(number).cancel()
        noop.using(delay=1, expires=1).enqueue(number)
        mq.work(timeout=0)

    assert fired_by(step) == set()


def test_a_delayed_job_that_has_just_become_ready_has_not_waited(mq, fired_by):
    noop = mq.task(name="noop")(lambda: None)
    for number in range(SCRAPE_COUNT):
        noop.using(delay=number * SCRAPE_S + 1).enqueue()

    def step(_):
        mq.work(timeout=0)
        mq.move_time(2)

    assert fired_by(step) == set()


def test_a_growing_number_of_delayed_jobs_is_no_lag(mq, fired_by):
    reminders = mq.topic("reminders")
    queue = mq.queue("mailers", "reminders")
    queue.create()

    def step(number):
        count = 1 if number else 11_000
        reminders.send_many([b""] * count, headers={"logmq-job-delay": "30d"})
        until(lambda: queue.info().delayed == 11_000 + number)

    assert fired_by(step) == set()


def test_a_backlog_that_is_worked_off_at_its_rate_limit_is_healthy(mq, fired_by):
    noop = mq.task(name="noop")(lambda: None)
    mq.enqueue_many([noop.bind()] * 200)
    mq.queue("tasks", "tasks.queue.default").configure(rate_limit=0.01)

    assert fired_by(lambda _: mq.work(timeout=0)) == set()


def test_a_deployment_is_healthy(mq, fired_by):
    """For ten minutes, the workers lack a task whose jobs are enqueued already."""
    old = mq.task(name="old")(lambda: None)

    def step(number):
        if number == 5:
            mq.task(name="new")(lambda: None)
        old.enqueue()
        for _ in range(3):
            mq.remote_task("new").enqueue()
        mq.work(timeout=0)

    assert fired_by(step) == set()


def test_celery_waits_for_a_chord_without_an_alert(mq, tmp_path):
    """With most result backends, `chord_unlock` retries until the parts are done. A task with errors is noticed."""
    (results := tmp_path / "results").mkdir()
    held = tmp_path / "held"

    def fired_while(task: str) -> set[str]:
        """Time is compressed: a scrape follows whenever the task has been retried twice more."""
        scrapes = Scrapes(mq)
        for _ in range(12):
            wanted = retried(task) + 2
            until(lambda wanted=wanted: retried(task) >= wanted, WAIT_S)
            scrapes.add()
        return scrapes.fired(tmp_path)

    def retried(task: str) -> int:
        return sum(one.retried for one in mq.list_tasks(group="shop") if one.name == task)

    with Project(f"logmq://{mq.address}/shop", result_backend=f"file://{results}") as project:
        project.worker(pool="prefork").ready()
        chord = celery.chord([project.task("hold").s(str(held), report=False)], project.task("echo").s())
        result = chord.apply_async(countdown=0, interval=0.1)
        assert fired_while("celery.chord_unlock") == set()
        held.with_suffix(".go").touch()
        result.get(WAIT_S, interval=0.02)

        project.task("keep_failing").delay()
        assert fired_while("keep_failing") == {"LogMQTaskFails"}  # its retries are new messages, but one call
        for _ in range(4):
            project.task("keep_failing").delay()
        assert fired_while("keep_failing") == {"LogMQTaskFails", "LogMQTaskMostlyFails"}


def test_a_saturated_broker_is_noticed_with_its_busy_group(mq, tmp_path):
    scrapes = Scrapes(mq)
    taken = 'logmq_queue_jobs_taken_total{consumergroup="shop",topic="t"}'
    scrapes._scrapes = [{'logmq_problems{kind="saturated"}': 1, taken: 5000 * SCRAPE_S * n} for n in range(10)]
    assert scrapes.fired(tmp_path) == {"LogMQSaturated", "LogMQGroupOnSaturatedBroker"}
