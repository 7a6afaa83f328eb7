"""What release 0.14.1 (c51c785d) stored, opened after three days: it stored holds instead of owners.

- `load` is done with the result 7. Its child `report` is due after four days.
- `charge(5)` has failed. Its group holds failed jobs, and its letter is in "failures", which keeps records for an hour.
- The application "other" has a result that nothing needs.
- The outbox has `charge(6)`, which expires after ten minutes.
"""

import json
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from tests.integration.archives import client_of
from tests.support.waiting import until

from logmq.broker.queue_topics import results_topic
from logmq.sqlalchemy import Outbox

STORED_AT = datetime(2027, 1, 5, 10, 22, tzinfo=UTC)

pytestmark = [pytest.mark.needs("faketime"), pytest.mark.slow]


@pytest.mark.parametrize("source", ["data", "backup"])
def test_retention_leaves_what_the_stored_jobs_need(source, tmp_path):
    """The row of the outbox has no time of its own, so its expiry counts from its relay."""
    with client_of("holds-killed.tar.xz", source, STORED_AT + timedelta(days=3), tmp_path) as client:
        uuids = json.loads((tmp_path / "uuids.json").read_text())
        unneeded = client.topic(results_topic("other", "other.queue.default"))
        until(lambda: not list(unneeded.read()))
        charged = []

        @client.task(name="load")
        def load() -> int:
            raise AssertionError("it is done")

        @client.task(name="report")
        def report() -> int:
            return load.parents()[0].result()

        @client.task(name="charge", queue="charges")
        def charge(amount: int) -> None:
            charged.append(amount)

        engine = sa.create_engine(f"sqlite:///{tmp_path / 'shop.db'}")
        Outbox(client, engine, sa.MetaData())
        assert client.queue("tasks", "tasks.queue.default").retry(uuids["report"]) == 1
        client.job(uuids["charge"]).retry()
        client.work(timeout=0, raise_errors=True)
        engine.dispose()

        assert report.job(uuids["report"]).result(timeout=60) == 7
        assert sorted(charged) == [5, 6]
