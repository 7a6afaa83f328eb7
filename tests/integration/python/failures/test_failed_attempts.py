"""With the default number of attempts, a bad release shows at once: in Python, in the shell, and in the metrics."""

import json

import httpx2
import pytest
from tests.integration.python.failures.test_task_failures import _complete_counts, shell, suggested  # noqa: F401

import logmq
import logmq.testing


class ImportFailed(Exception):
    pass


@pytest.fixture
def shop():
    """One job is retrying since v1. In v2, a new bug has hit five more behind the same exception."""
    with logmq.testing.Broker() as broker, logmq.Client(broker.address, application="shop") as mq:

        @mq.task(name="shop.load", backoff=3000)
        def load(row: dict) -> int:
            try:
                return int(row["cents"])
            except Exception as error:
                raise ImportFailed from error

        load.using(delay=3000).enqueue({"cents": "7"})
        for release, rows in ("v1", [{"cents": "many"}]), ("v2", [{}] * 5):
            mq.enqueue_many(map(load.bind, rows))
            mq.work(timeout=0, release=release)
        yield broker, mq


def test_python_divides_retrying_jobs_by_their_causes_and_tells_them_from_delayed_ones(shop):
    _, mq = shop
    new, old = mq.list_failures(attempts=True)
    assert (new.attempts, new.retrying, new.count, new.new_in, old.new_in) == (5, 5, 0, "v2", None)
    assert [one.causes[0].split()[0] for one in (new, old)] == ["KeyError", "ValueError"]
    assert "KeyError: 'cents'" in new.example.error

    assert [len(mq.search_jobs(state="delayed", retrying=one)) for one in (None, True, False)] == [7, 6, 1]
    assert mq.list_failures() == mq.search_jobs(failure=new.id) == mq.search_jobs(release="v2") == []
    assert mq.cancel_jobs(release="v1") == mq.retry_jobs(failure=new.id) == 0
    assert mq.cancel_jobs(release="v1", retrying=True) == 1
    assert mq.retry_jobs(failure=new.id, retrying=True) == 5


def test_failed_jobs_are_selected_by_their_chain_or_by_the_whole_group(shop):
    _, mq = shop
    mq.queue("shop", "shop.queue.default").configure(max_attempts=2)
    mq.retry_jobs(retrying=True)
    mq.work(timeout=0)

    groups = mq.list_failures() + mq.list_failures(attempts=True)
    assert [one.count for one in groups] == [mq.retry_jobs(failure=one.id, dry_run=True) for one in groups] == [6, 5, 1]


def test_the_shell_shows_the_cause_and_how_to_retry_its_jobs(shell):  # noqa: F811
    text = shell("failures")
    assert "5 jobs of shop.load, new in v2" in text
    assert "  cause    KeyError at test_failed_attempts.py:" in text
    assert "5 retrying, 0 failed; failed attempts: 5" in text
    assert max(map(len, text.splitlines())) <= 80

    assert json.loads(shell("failures", "--format=json")) == []
    assert [one["retrying"] for one in json.loads(shell("failures", "--format=json", "--attempts"))] == [5, 1]
    assert len(json.loads(shell("jobs", "--not-retrying", "--format=json"))) == 1
    assert shell(*suggested(text), "--yes").splitlines()[0] == "5 jobs made ready"


def test_a_task_and_a_handler_that_mostly_fail_are_named_also_after_a_restart(shop):
    broker, mq = shop
    orders = mq.topic("orders", type=dict)

    @orders.handler("billing", backoff=3000)
    def bill(order: dict) -> None:
        raise LookupError("no such customer")

    for number in range(5):
        orders.send({}, key=str(number))
    mq.work(timeout=0)
    broker.restart()

    (group,) = mq.list_failures(group="billing", attempts=True)
    assert (group.task.rpartition(".")[2], group.exception, group.retrying) == ("bill", "LookupError", 5)
    assert len(mq.search_jobs(group="billing", task=group.task, failure=group.id, retrying=True)) == 5
    assert [task.retried for task in mq.list_tasks()] == [6]

    with httpx2.Client(base_url=f"http://{broker.address}", verify=False) as http:
        assert [queue["failing_tasks"] for queue in http.get("/queues").json()["queues"]] == [
            [{"task": group.task, "attempts": 5, "failed": 5}],
            [{"task": "shop.load", "attempts": 6, "failed": 6}],
        ]
        labels = 'consumergroup="shop",topic="shop.queue.default",task="shop.load"'
        assert f"logmq_task_mostly_fails{{{labels}}} 1\n" in http.get("/metrics").text
