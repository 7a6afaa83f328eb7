"""A queue with a job in every state, for tests that store it and open it again somewhere else."""

import json
from typing import Any
from urllib.request import urlopen

from tests.integration.broker import BrokerProcess

NEXT_CENTURY_MS = 4_102_444_800_000


def get(port: int, path: str) -> Any:
    with urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as answer:
        return json.load(answer)


def fill(broker: BrokerProcess) -> None:
    """The topic's retention would delete all of it at once, if the queue did not hold it back."""
    assert broker.ask(b"CREATE emails 1 format=batch retention.ms=1s", b"TAKE mailers emails") == [b"OK", b"NONE"]
    broker.ask(b"SEND emails due=%d -- delayed" % NEXT_CENTURY_MS)
    broker.ask(*[b"SEND emails -- " + value for value in (b"done", b"dead", b"retried", b"running", b"ready")])
    done, dead, retried, _ = [job.split()[1] for job in broker.ask(*[b"TAKE mailers emails lock=1h worker=w"] * 4)]
    answers = broker.ask(
        b"REJECT mailers emails %b -- no such address" % dead,
        b"RETRY mailers emails %b delay=0" % retried,
        b"DONE mailers emails %b" % done,
    )
    assert answers == [b"OK"] * 3


def check(broker: BrokerProcess) -> None:
    """Check that the broker has the queue of `fill`."""
    queue = "/groups/mailers/queues/emails"
    jobs = {
        state: [
            (job["record"]["value"], job["attempts"]) for job in get(broker.port, f"{queue}/jobs?state={state}")["jobs"]
        ]
        for state in ("ready", "delayed", "running", "failed")
    }
    assert jobs == {
        "ready": [("retried", 1), ("ready", 0)],
        "delayed": [("delayed", 0)],
        "running": [("running", 1)],
        "failed": [("dead", 1)],
    }
    assert get(broker.port, f"{queue}/jobs?state=failed")["jobs"][0]["error"] == "no such address"
    assert get(broker.port, f"{queue}/jobs?state=delayed")["jobs"][0]["time_ms"] == NEXT_CENTURY_MS
    assert [problem for problem in get(broker.port, queue)["problems"] if "retention.ms" not in problem] == []
