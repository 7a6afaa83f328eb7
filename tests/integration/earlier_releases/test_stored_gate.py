"""What release 0.3.0 (1e27a4f1) stored for jobs with conditions: which are cleared, their keys, and their outcomes.

Each job calls `say` with its own name, except that "merged" repeats "once". "old parent" and "forgotten" ran two days
before the others, and have expired. The result of the first was copied forward for "child", which also waits for
"parent". That and "holder", which has the exclusive key of "in line", are in the queue `later`. The four exports share
a key with `max_per_key=2`. "due" was delayed by an hour, and "delayed" by a day.

The broker closed blocks of its index after eight messages, so that one block has a gap of two days in its uuids.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq

SOON_AFTERWARDS = datetime(2026, 12, 31, 6, 30, tzinfo=UTC)
"""The date of the broker and the client, four hours after the kill. Finished jobs are kept for a day."""
EXPORTS = [f"export {number}" for number in range(1, 5)]


@pytest.fixture(params=["data", "backup"])
def log(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[logmq.Client]:
    with client_of("gate-killed.tar.xz", request.param, SOON_AFTERWARDS, tmp_path) as log:
        yield log


@pytest.mark.needs("faketime")
def test_the_jobs_of_1e27a4f1_obey_their_conditions(log: logmq.Client, tmp_path: Path) -> None:
    """The stored keys still match those of new jobs, and a child gets the result of its expired parent."""
    said = []

    @log.task(name="say", other_queues=["later"])
    def say(word: str) -> str:
        said.append([word, *[job.result() for job in say.parents()]])
        return word.upper()

    def states(*names: str) -> list[str]:
        return [jobs[name].status().state for name in names]

    jobs = {name: say.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}

    assert jobs["done"].result(0) == "DONE"
    assert states("cancelled", "cleared child", "once") == ["cancelled", "ready", "ready"]
    assert states("child", "in line", "delayed") == ["waiting", "waiting", "delayed"]
    assert states(*EXPORTS) == ["ready", "ready", "waiting", "waiting"]
    with pytest.raises(logmq.UnknownJob):
        jobs["forgotten"].status()

    jobs["new duplicate"] = say.using(unique="k").enqueue("once")
    jobs["new in line"] = say.using(exclusive="e").enqueue("new in line")
    until(lambda: jobs["new duplicate"].status().uuid == jobs["once"].uuid)

    jobs[EXPORTS[0]].cancel()
    until(lambda: states(*EXPORTS) == ["cancelled", "ready", "ready", "waiting"])

    log.work(queues=["default"], timeout=0, raise_errors=True)
    assert sorted(said) == [["cleared child", "DONE"], ["due"], ["export 2"], ["export 3"], ["export 4"], ["once"]]
    assert [jobs[name].result(0) for name in ("merged", "new duplicate")] == ["ONCE", "ONCE"]

    said.clear()
    log.work(timeout=0, raise_errors=True)
    assert sorted(said) == [["child", "OLD PARENT", "PARENT"], ["holder"], ["in line"], ["new in line"], ["parent"]]
    assert said.index(["holder"]) < said.index(["in line"]) < said.index(["new in line"])
    assert states("delayed") == ["delayed"]
