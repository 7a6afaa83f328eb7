"""What release 0.14.0 (ab6c72b8) stored for turns, rates, debouncing and Sarama's hash.

- The exports 0 to 3 share a key with two places. Export 0 has failed once, and backs off without a place.
- The pushes 1 to 3 share a key with three places, and a rate of one job in 1,000 seconds. None has started.
- Two equal calls of `index` have a `debounce` of one hour, and a `max_debounce` of two.
- The topic "customers" has `key.hash=fnv1a`, and a message for each of four keys.
"""

import json
from datetime import UTC, datetime, timedelta

import pytest
from tests.integration.archives import client_of

STORED_AT = datetime(2027, 1, 4, 19, 45, tzinfo=UTC)

pytestmark = pytest.mark.needs("faketime")


@pytest.fixture(params=["data", "backup"])
def client(request, tmp_path):
    with client_of("rates-killed.tar.xz", request.param, STORED_AT + timedelta(minutes=10), tmp_path) as client:
        yield client


@pytest.fixture
def jobs(client, tmp_path):
    return {name: client.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}


def test_a_stored_retry_holds_no_place(jobs):
    statuses = [jobs[f"export {number}"].status() for number in range(4)]
    assert [status.state for status in statuses] == ["delayed", "ready", "ready", "waiting"]
    assert statuses[0].attempts == 1


def test_stored_jobs_keep_their_rate(client, jobs):
    """The task no longer has a rate, so only the stored jobs can hold each other back."""
    ran = []

    @client.task(name="push", queue="pushes")
    def push(number: int) -> None:
        ran.append(number)

    client.work(timeout=0, raise_errors=True)
    assert ran == [1]
    assert jobs["push 2"].status().state == "ready"


def test_a_stored_job_is_put_off_until_its_own_max_debounce(client, jobs):
    queue = client.queue("tasks", "tasks.queue.edits")
    (stored,) = queue.list_jobs("delayed")

    @client.task(name="index", queue="edits", debounce=timedelta(days=1))
    def index(document: int) -> None:
        pass

    assert index.enqueue(7).status().uuid == jobs["index 2"].status().uuid == stored.uuid
    (put_off,) = queue.list_jobs("delayed")
    assert abs(put_off.time - stored.time - timedelta(hours=1)) < timedelta(seconds=1)


def test_keys_stay_in_their_partitions(client):
    customers = client.topic("customers")
    for key in ("ada", "bob", "eve", "zoë"):
        stored = customers.get(key)
        assert customers.send(b"second", key=key).partition == stored.partition
    assert client.describe_topic("customers").settings["key.hash"] == "fnv1a"
