"""What release 0.14.1 (c51c785d) stored for waiting jobs with keys, before there were limits. No job has started.

- `export` has `max_per_key=2`. The tenant "large" has the jobs 0 to 5, and then "small" has the job 0.
- `book` is exclusive, in the queue "ledger". "ada" has the jobs 0 to 3.
- `push` is exclusive with `rate_per_key=0.001`, in the queue "crm". "acme" has the jobs 0 to 2.
"""

import json
from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of

SOON_AFTERWARDS = datetime(2027, 1, 5, 14, 20, tzinfo=UTC)

pytestmark = pytest.mark.needs("faketime")


def define(mq, ran, name, queue):
    @mq.task(name=name, queue=queue)
    def task(tenant: str, number: int) -> None:
        ran.append(f"{tenant} {number}")

    return task


@pytest.mark.parametrize("source", ["data", "backup"])
def test_stored_jobs_keep_their_order_their_turns_and_their_rate(source, tmp_path):
    with client_of("limits-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as mq:
        exports, bookings, pushes = [], [], []
        define(mq, exports, "export", "default")
        define(mq, bookings, "book", "ledger")
        define(mq, pushes, "push", "crm")
        assert mq.queue("tasks", "tasks.queue.ledger").info().ready == 1

        mq.work(timeout=0, concurrency=1, raise_errors=True)
        assert exports == ["large 0", "large 1", "small 0", "large 2", "large 3", "large 4", "large 5"]
        assert bookings == ["ada 0", "ada 1", "ada 2", "ada 3"]
        assert pushes == ["acme 0"]


def test_an_override_applies_to_stored_jobs_by_the_name_of_their_task(tmp_path):
    with client_of("limits-killed.tar.xz", "data", SOON_AFTERWARDS, tmp_path) as mq:
        pushes = []
        export = define(mq, [], "export", "default")
        define(mq, pushes, "push", "crm")
        uuids = json.loads((tmp_path / "uuids.json").read_text())

        mq.override_limit("export", max_in_progress=4)
        states = [export.job(uuids[f"export large {number}"]).status().state for number in range(6)]
        assert states == ["ready"] * 4 + ["waiting"] * 2

        mq.override_limit("push", rate=1000)
        mq.work(queues=["crm"], timeout=1, raise_errors=True)
        assert pushes == ["acme 0", "acme 1", "acme 2"]
