"""The broker's tools see an outbox: its backlog, its refused rows, and that no worker relays it."""

import json
from datetime import timedelta

import httpx2
import pytest
from tests.integration.outbox.marks import on_sqlite
from tests.integration.outbox.shop import Shop, relay_batch
from tests.support.exposition import Exposition
from tests.support.waiting import until

import logmq.testing
from logmq.cli.main import main
from logmq.limits import OUTBOXES_PER_GROUP_MAX
from logmq.wire.job_records import new_uuid

TOO_LARGE = "x" * 2_000_000
NAME = "app.db.logmq_outbox"


@pytest.fixture(autouse=True)
def patient_reports(monkeypatch):
    """A busy machine must not make a relay skip a report."""
    monkeypatch.setattr("logmq.api.outbox.reports._REPORT_TIME_MAX_S", 60)


@pytest.fixture
def task_command(logmq_own_broker, capsys):
    """Runs `logmq task`, and returns all that it prints."""

    def run(*words: str, code: int = 0) -> str:
        capsys.readouterr()
        with pytest.raises(SystemExit) as ended:
            main(["task", *words, "--server", logmq_own_broker.address])
        printed = "".join(capsys.readouterr())
        assert (ended.value.code or 0) == code, printed
        return printed

    return run


def the_outbox(shop) -> logmq.OutboxInfo:
    (outbox,) = shop.log.list_outboxes()
    return outbox


def metrics_of(broker) -> Exposition:
    return Exposition(httpx2.get(f"http://{broker.address}/metrics", verify=False).text)


def order(shop, what):
    with shop.engine.begin() as connection:
        return shop.outbox.enqueue(connection, shop.ship, what)


def set_claims(shop, until_ms: int) -> None:
    with shop.engine.begin() as connection:
        connection.execute(shop.outbox._table.update().values(claimed_until_ms=until_ms))


def test_a_relay_reports_the_backlog_and_its_age(shop, monkeypatch):
    now_ms = shop.log._time_source()()
    with monkeypatch.context() as patch:
        patch.setattr("logmq.api.task_queue.definition.new_uuids", lambda *_: [new_uuid(now_ms - 3_600_000)])
        shop.order(1)
    shop.order(2, 3)
    set_claims(shop, now_ms + 5000)  # another relay has them
    relay = shop.outbox._relay(shop.log)
    relay._now_ms = lambda: now_ms
    with relay.running():
        until(shop.log.list_outboxes)

    outbox = the_outbox(shop)
    assert (outbox.backlog, outbox.oldest_age // timedelta(hours=1)) == (3, 1)
    assert metrics_of(shop.log).value("logmq_outbox_backlog_rows") == 3

    set_claims(shop, 0)
    assert shop.work() == [1, 2, 3]
    assert (the_outbox(shop).backlog, the_outbox(shop).oldest_age) == (0, timedelta(0))


@on_sqlite
@pytest.mark.parametrize("restarts", [False, True])
def test_a_missing_relay_is_noticed_until_its_outbox_is_forgotten(shop, task_command, restarts):
    shop.work()
    if restarts:
        shop.log.restart()
    assert not the_outbox(shop).lacks_relay

    shop.order(1)
    shop.log.move_time(31)
    assert (the_outbox(shop).lacks_relay, the_outbox(shop).backlog) == (True, None)
    assert metrics_of(shop.log).value("logmq_outbox_unattended_seconds") > 30
    assert not metrics_of(shop.log).series("logmq_outbox_backlog_rows")
    for command in ("list", "failures", "workers", "jobs"):
        assert f"the outbox {NAME} has had no relay for " in task_command(command)

    assert "has no outbox 'other'" in task_command("workers", "--forget-outbox", "other", code=1)
    task_command("workers", "--forget-outbox", NAME)
    shop.log.restart()
    assert shop.log.list_outboxes() == []
    assert (shop.work(), the_outbox(shop).lacks_relay) == ([1], False)


@on_sqlite
def test_a_relay_that_fails_says_why(logmq_own_broker, engine):
    shop = Shop(logmq_own_broker, engine, name="main")  # without its table
    logmq_own_broker.move_time(31)
    shop.work()
    outbox = the_outbox(shop)
    assert (outbox.name, outbox.lacks_relay) == ("main", True)
    assert outbox.error.endswith("no such table: logmq_outbox")


def test_a_refused_job_has_its_reason_and_is_cancelled_without_a_worker(shop):
    job = order(shop, TOO_LARGE)
    shop.work()
    shop.work()  # this relay has not tried the row
    outbox = the_outbox(shop)
    (row,) = outbox.refused_rows
    assert (outbox.backlog, outbox.refused, row.id, row.task) == (0, 1, job.uuid, "ship")
    assert "MESSAGE_TOO_LARGE" in row.reason
    assert row.reason in job.status().wait_reason

    assert job.cancel()
    assert (shop.row_count(), shop.ship.job(job.uuid).status().state) == (0, "cancelled")
    assert (shop.work(), the_outbox(shop).refused) == ([], 0)


@on_sqlite
def test_a_row_that_is_being_tried_is_not_cancelled(shop):
    job = order(shop, TOO_LARGE)
    relay_batch(shop)
    seen_before_the_claim = shop.outbox._find(job.uuid)
    set_claims(shop, shop.log._time_source()() + 35_000)
    assert not seen_before_the_claim.refused.delete()
    assert not shop.outbox._find(job.uuid).refused.delete()


@on_sqlite
def test_a_refused_job_runs_once_the_cause_is_gone(shop):
    order(shop, TOO_LARGE)
    shop.work()
    settings = {"settings": {"max.message.bytes": "4MiB"}}
    httpx2.patch(
        f"http://{shop.log.address}/topics/tasks.queue.default", json=settings, verify=False
    ).raise_for_status()
    shop.log.move_time(31)
    assert (len(shop.work()), the_outbox(shop).refused) == (1, 0)


@pytest.mark.slow
def test_an_operator_cancels_refused_rows_through_a_relay(shop, task_command):
    job = order(shop, TOO_LARGE)
    with shop.engine.begin() as connection:
        shop.outbox.send(connection, shop.log.topic("events", str), TOO_LARGE)
        connection.execute(shop.outbox._table.insert(), {"topic": "events", "message": b""})
    shop.work()
    assert "MESSAGE_TOO_LARGE" in task_command("job", job.uuid, code=1)
    assert "cannot be decoded" in task_command("workers", "--outboxes")
    assert json.loads(task_command("workers", "--outboxes", "--format", "json"))[0]["refused"] == 3
    assert task_command("cancel", "--refused", "ship", "--dry-run") == "1\n"

    shop.log.move_time(31)
    assert "start a worker" in task_command("cancel", job.uuid, code=1)
    with shop.outbox._relay(shop.log).running():
        until(lambda: not the_outbox(shop).lacks_relay)
        assert "1 job cancelled" in task_command("cancel", job.uuid)
        assert (shop.row_count(), job.status().state) == (2, "cancelled")
        assert shop.log.cancel_refused("3", "unknown") == 1
        assert "1 job cancelled" in task_command("cancel", "--refused", "--yes")
    assert (shop.row_count(), the_outbox(shop).refused) == (0, 0)


def test_outboxes_are_limited(logmq_own_broker):
    with httpx2.Client(base_url=f"http://{logmq_own_broker.address}/groups/shop/outboxes/", verify=False) as client:
        assert client.put('a"b', json={}).status_code == 400
        statuses = [client.put(str(number), json={}).status_code for number in range(OUTBOXES_PER_GROUP_MAX + 1)]
    assert statuses == [200] * OUTBOXES_PER_GROUP_MAX + [400]


def test_a_queue_is_unattended_while_it_has_ready_jobs_and_no_worker(logmq_own_broker, task_command):
    def unattended_s() -> float:
        return metrics_of(mq).value("logmq_queue_unattended_seconds")

    mq = logmq_own_broker
    mq.task(name="noop")(lambda: None).enqueue()
    mq.move_time(3600)
    assert unattended_s() >= 3599
    assert "the queue default has had no worker for " in task_command("workers")

    mq.restart()
    mq.move_time(31)
    assert 30 < unattended_s() < 3000
    queue = mq.queue("tasks", "tasks.queue.default")
    queue.pause()
    assert unattended_s() == 0
    queue.resume()
    mq.work(timeout=0)
    mq.move_time(31)
    assert unattended_s() == 0


def test_every_command_points_to_the_application(logmq_own_broker, task_command):
    with logmq.Client(logmq_own_broker.address, application="shop") as mq:
        job = mq.task(name="noop")(lambda: None).enqueue()
        hint = "pass --application with its name: shop"
        for words in ("list", "failures", "workers", "jobs", "cancel noop --dry-run"):
            assert hint in task_command(*words.split())
        for words in ("retry noop", "cancel noop -y"):
            assert "pass --application shop" in task_command(*words.split(), code=1)
        assert hint in task_command("jobs", "--queue", "default", code=1)
        for command in ("job", "wait", "retry", "cancel"):
            assert f"has this job; {hint}" in task_command(command, job.uuid, code=1)
        assert "application tasks has no job" in task_command("job", job.uuid, code=1)

        take = f"http://{logmq_own_broker.address}/groups/shop/queues/shop.queue.default/take?lock_ms=600000"
        assert httpx2.post(take, json={}, verify=False).json()["jobs"]
        assert f"has workers; {hint}" in task_command("workers")
