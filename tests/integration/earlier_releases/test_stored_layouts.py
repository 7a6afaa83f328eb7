"""What release 0.8.0 stored: a topic that grew twice with its index of keys, summaries, and a scheduled call.

Each of 12 keys has the events 0, 1 and 2, one in each generation. A handler that never skips has failed at the first
event of `order-0`, and has handled all other keys. The export for user 37 is retrying.
"""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of
from tests.support.waiting import until

SOON_AFTERWARDS = datetime(2027, 1, 1, 13, 10, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_keys_keep_their_order_and_attempts_their_counts(source, tmp_path):
    with client_of("layouts-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        orders = log.topic("orders", int)
        for number in range(12):
            assert [event.value for event in orders.read(key=f"order-{number}")] == [0, 1, 2]

        assert [(task.name, task.done, task.retried) for task in log.list_tasks(group="shipping")] == [("ship", 33, 1)]
        (group,) = log.list_failures(group="shop", attempts=True)
        assert (group.exception, group.retrying, group.releases) == ("KeyError", 1, {"v1": 1})
        assert [job.state for job in log.search_jobs(group="shop", argument=("user", 37))] == ["delayed"]
        assert [schedule.name for schedule in log.topic("shop.queue.default").schedules()] == ["export:1"]

        handled = []

        @orders.handler("shipping", never_skip=True)
        def ship(event: int) -> None:
            handled.append(event)

        until(lambda: log.work(timeout=0, raise_errors=True) or len(handled) >= 3)
        assert handled == [0, 1, 2]
