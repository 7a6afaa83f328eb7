"""Bookmarks for workers that use HTTP, with their limits and their lifetime; on the real broker."""

from base64 import b64decode

import pytest
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.queue_calls import QUEUE, move, take, tell
from tests.unit.protocols.http.test_job_results import job, taken

from logmq.broker.queues.core import runs


async def test_only_the_latest_save_of_the_current_run_counts(http: HttpStage) -> None:
    receipt = await taken(http)
    for sequence in (1, 2, 1):
        assert await tell(http, "bookmark", receipt=receipt, bookmark=[sequence], sequence=sequence) is None
    assert await tell(http, "bookmark", receipt=receipt, bookmark="x" * 4095) == (413, "MESSAGE_TOO_LARGE")
    assert await tell(http, "bookmark", receipt=receipt) == (400, "INVALID_INPUT")
    for _ in range(2):  # as after a lost answer
        assert await tell(http, "release", receipt=receipt, interrupted=True) is None
    assert await tell(http, "bookmark", receipt=receipt, bookmark=0, sequence=3) == (409, "LOCK_LOST")

    (again,) = await take(http)
    assert (again["bookmark"], again["attempt"], (await job(http))["interruptions"]) == ([2], 1, 1)
    assert await tell(http, "bookmark", receipt=again["receipt"], bookmark=3) is None
    assert await tell(http, "release", receipt=again["receipt"]) is None
    answer = await http.client.post(f"{QUEUE}/take", headers={"Accept": "application/octet-stream"})
    assert b64decode(answer.headers["LogMQ-Bookmark"]) == b"3"


@pytest.mark.parametrize(
    ("outcome", "change", "body"),
    [
        ("done", None, {}),
        ("release", "cancel", {"states": ["ready", "delayed"]}),
        ("reject", "cancel", {"ids": ["0-0"]}),
        ("reject", "retry", {"ids": ["0-0"], "fresh": True}),
    ],
)
async def test_a_bookmark_takes_room_until_it_is_dropped(http: HttpStage, monkeypatch, outcome, change, body) -> None:
    monkeypatch.setattr(runs, "QUEUE_BOOKMARKS_SIZE_MAX", 300)
    first, second = await taken(http), await taken(http)
    for page in (1, 2):
        assert await tell(http, "bookmark", receipt=first, bookmark=page) is None
    assert await tell(http, outcome, receipt=first) is None
    if change:
        assert (await tell(http, "bookmark", receipt=second, bookmark=1))[0] == 400
        assert await tell(http, f"jobs/{change}", **body) == 1
    assert await tell(http, "bookmark", receipt=second, bookmark=1) is None


async def test_a_stalled_job_is_in_the_metrics_until_it_advances(http: HttpStage) -> None:
    series = 'logmq_task_stalled_jobs{consumergroup="mailers",topic="emails",task="emails"} 1'
    receipt = await taken(http)
    for _ in range(5):
        assert await tell(http, "release", receipt=receipt, delay_ms=1) is None
        move(http, 1)
        receipt = (await take(http))[0]["receipt"]
    assert series in (await http.client.get("/metrics")).text
    assert await tell(http, "bookmark", receipt=receipt, bookmark=1) is None
    assert (await http.client.get(QUEUE)).json()["stalled_tasks"] == []
