"""What release 0.9.0 stored for workers with `prefetch="auto"`.

One key has the events 0 to 79. In each of two groups, a worker has died at event 50 while it held some later ones.
The locks of one group have expired.
"""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq

SOON_AFTERWARDS = datetime(2027, 1, 1, 17, 10, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_prefetched_events_keep_their_order_and_their_attempts(source, tmp_path):
    with client_of("prefetch-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        orders = log.topic("orders", int)
        expired, held = [], []

        @orders.handler("expired")
        def after_expiry(event: int) -> None:
            expired.append((event, logmq.current_job().attempt))

        @orders.handler("held")
        def before_expiry(event: int) -> None:
            held.append((event, logmq.current_job().attempt))

        until(lambda: log.work(timeout=0, prefetch="auto", raise_errors=True) or len(expired + held) >= 60)
        assert expired == held == [(event, 1) for event in range(50, 80)]
