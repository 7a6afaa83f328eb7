"""What release 0.12.0 stored for handlers that take batches.

One key has the events 0 to 63. In the group `failed`, three batches have raised an exception before their parts
succeeded. In the group `lost`, one batch of all events has lost a worker, and is locked by a second one that has died.
"""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq

SOON_AFTERWARDS = datetime(2027, 1, 3, 15, 10, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_the_losses_and_the_failures_of_batches_are_kept(source, tmp_path):
    with client_of("batches-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        (failure,) = log.list_failures(group="failed", attempts=True)
        assert (failure.exception, failure.batches, failure.attempts) == ("KeyError", 3, 0)
        calls = []

        @log.topic("orders", int).handler("lost", batch_size=64)
        def handle(events: list[int]) -> None:
            calls.append((events, logmq.current_job().attempt))

        until(lambda: log.work(timeout=0, raise_errors=True) or log.lag("lost", "orders") == 0)
        assert calls == [([0, 1], 1), ([2, 3], 1), (list(range(4, 64)), 1)]
