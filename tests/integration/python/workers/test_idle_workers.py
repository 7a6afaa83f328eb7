"""What a worker asks the broker to keep its declarations in force. `test_growth.py` counts its other idle costs."""

import threading
from collections import Counter

import pytest

import logmq
from logmq.api.task_queue.declared import check_all


def started(mq, queue_count, **timing):
    """Apply the declarations of a worker, and return a function that checks them once."""
    for number in range(queue_count):
        mq.task(name=f"task{number}", queue=f"q{number}", **timing)(lambda: None)
        mq.create_topic(f"tasks.queue.q{number}", exist_ok=True)
    declarations = mq._tasks.declarations(mq, sorted(mq._tasks.declared_topics()))
    for one in declarations:
        one.start()
    return lambda: check_all(declarations, threading.Event())


def counts(broker):
    """The requests by kind, and all errors."""
    broker._set(lambda: None)  # the broker's loop counts a request after it has answered
    metrics = broker._thread().started.broker.metrics
    found = Counter({kind: one.count for kind, one in {**metrics.kafka, **metrics.http}.items()})
    found["errors"] = metrics.kafka.error_count + metrics.http.error_count
    return found


@pytest.mark.parametrize("timing", [{}, {"cron": "@yearly"}], ids=["no schedules", "schedules"])
def test_a_check_is_at_most_two_requests_without_an_error_for_any_number_of_queues(logmq_own_broker, timing):
    with logmq.Client(logmq_own_broker.address) as mq:
        check = started(mq, 5, **timing)
        check()
        before = counts(logmq_own_broker)
        check()
        added = counts(logmq_own_broker) - before
    assert added["GetTopicVersion"] == (2 if timing else 1)  # the second shows whether a topic has been replaced
    assert not [kind for kind in added if "key" in kind.lower() or kind == "errors"]


@pytest.mark.parametrize("timing", [{}, {"cron": "@yearly"}], ids=["no schedules", "schedules"])
def test_a_settled_worker_takes_over_once_the_other_has_gone(logmq_own_broker, timing):
    with logmq.Client(logmq_own_broker.address) as new, logmq.Client(logmq_own_broker.address) as old:
        check_new = started(new, 1, **timing)
        check_new()
        check_old = started(old, 1, cron="@monthly")
        for _ in range(5):
            check_old()
            check_new()
        assert [one.cron for one in new.topic("tasks.queue.q0").schedules()] == ["@monthly"]

        for _ in range(4):
            check_new()
        assert [one.cron for one in new.topic("tasks.queue.q0").schedules()] == list(timing.values())
