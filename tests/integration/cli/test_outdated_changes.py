"""The commands change no job or tree against what the operator has decided or seen."""

from collections.abc import Iterator
from uuid import uuid4

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.records.job_headers import TREE
from logmq.testing import Broker

TOPIC = "tasks.queue.default"
QUEUE = f"/groups/tasks/queues/{TOPIC}"
ROOT = str(uuid4())


@pytest.fixture
def http(logmq_own_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx2.Client]:
    """A client of a broker whose only job, 0-0, is the failed root of a tree."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    with httpx2.Client(base_url=f"http://{logmq_own_broker.address}", trust_env=False, timeout=30) as client:
        record = {"value": {"task": "parse", "id": ROOT}, "headers": {TREE: ROOT}}
        client.post(f"/topics/{TOPIC}/records", json=record).raise_for_status()
        (job,) = client.post(f"{QUEUE}/take?timeout_ms=20000").json()["jobs"]
        client.post(f"{QUEUE}/reject", json={"receipt": job["receipt"]}).raise_for_status()
        assert client.get(f"/groups/tasks/trees/{ROOT}?timeout_ms=20000").json()["state"] == "failed"
        yield client


def test_a_retry_says_what_it_has_skipped(http: httpx2.Client, capfd: pytest.CaptureFixture[str]) -> None:
    assert logmq("task", "tree", ROOT, "--cancel") == 0
    for command in (["task", "retry", "parse"], ["group", "retry", "tasks", TOPIC, "--all", "failed"]):
        capfd.readouterr()
        assert logmq(*command) == 0
        assert capfd.readouterr().err == "0 jobs retried; 1 job was not retried, since its tree was cancelled\n"
    assert logmq("task", "retry", ROOT) == 1
    assert http.get(QUEUE).json()["failed"] == 1


@pytest.mark.parametrize(
    "command",
    [["task", "cancel", ROOT, "--state"], ["group", "cancel", "tasks", TOPIC, "0-0", "--if-state"]],
    ids=["task", "group"],
)
def test_a_job_is_changed_only_in_the_named_state(
    command: list[str], http: httpx2.Client, capfd: pytest.CaptureFixture[str]
) -> None:
    assert logmq("task", "retry", ROOT, "--state", "delayed") == 1
    assert logmq("group", "retry", "tasks", TOPIC, "0-0", "--if-state", "delayed") == 1
    assert logmq("task", "retry", ROOT, "--state", "failed") == 0

    assert logmq(*command, "failed") == 1
    assert "is ready instead of failed, so it cannot be cancelled" in capfd.readouterr().err
    assert logmq(*command, "ready") == 0


def test_a_tree_is_cancelled_only_in_the_named_state(http: httpx2.Client, capfd: pytest.CaptureFixture[str]) -> None:
    assert logmq("task", "tree", ROOT, "--cancel", "--if-state", "running") == 1
    assert "is failed instead of running" in capfd.readouterr().err
    assert logmq("task", "tree", ROOT, "--cancel", "--if-state", "failed") == 0
    assert http.get(f"/groups/tasks/trees/{ROOT}").json()["state"] in {"cancelling", "cancelled"}
