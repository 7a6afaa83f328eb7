"""What release 0.10.0 stored about keys and schedules that have moved.

Ten keys have the events 0 to 2, with a change of hash and a growth between them. A group has read the first events.
A periodic task has moved from the queue a to b.
"""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of

SOON_AFTERWARDS = datetime(2027, 1, 2, 3, 0, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_keys_groups_and_schedules_go_on_where_they_were(source, tmp_path):
    with client_of("boundaries-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        orders = log.topic("orders", int)
        assert [[one.value for one in orders.read(key=f"k{number}")] for number in range(10)] == [[0, 1, 2]] * 10
        unread = orders.subscribe("billing", start="latest", timeout=0)
        assert sorted(one.value for one in unread) == [1] * 10 + [2] * 10
        assert log.describe_topic("quiz.results").settings["purpose"] == "messages"

        with type(log)(f"127.0.0.1:{log.port}", application="shop") as first_site:  # with the broker's date
            first_site.task(name="nightly", queue="a", every=86_400)(lambda: None)
            first_site.work(timeout=0)
        assert all(log.topic(f"shop.queue.{name}").schedules() for name in "ab")
