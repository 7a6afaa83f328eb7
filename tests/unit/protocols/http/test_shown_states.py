"""A request can name what its user has seen, and then changes nothing that has moved on since."""

from itertools import permutations
from typing import Any

import pytest
from tests.unit.protocols.http.http_session import HttpStage

from logmq.records.job_headers import AFTER
from logmq.wire.job_records import new_uuid

QUEUE = "/groups/g/queues/t"
IDS = {"failed": "0-0", "running": "0-1", "ready": "0-2", "delayed": "0-3", "waiting": "0-4"}


async def fill_queue(http: HttpStage) -> None:
    """Give a queue the jobs in `IDS`."""
    parent = new_uuid(http.clock.now_ms())
    records = [
        {"value": "fails"},
        {"value": {"task": "runs", "id": parent}},
        {"value": "stays"},
        {"value": "later", "delay_ms": 3_600_000},
        {"value": "child", "headers": {AFTER: parent}},
    ]
    assert (await http.post("t", {"records": records})).is_success
    failing, _ = (await http.client.post(f"{QUEUE}/take?count=2&timeout_ms=20000")).json()["jobs"]
    assert (await http.client.post(f"{QUEUE}/reject", json={"receipt": failing["receipt"]})).is_success


async def test_a_job_is_cancelled_only_in_the_state_that_was_shown(http: HttpStage) -> None:
    await fill_queue(http)
    for state, shown in permutations(IDS, 2):
        body = {"ids": [IDS[shown], IDS[state]], "if_state": shown, "running": True}
        answer = await http.client.post(f"{QUEUE}/jobs/cancel", json=body)
        assert (answer.status_code, answer.json()["code"]) == (409, "WRONG_JOB_STATE"), body

    for state, id in reversed(IDS.items()):
        answer = await http.client.post(f"{QUEUE}/jobs/cancel", json={"ids": [id], "if_state": state})
        assert answer.json() == {"count": 1}, state


async def test_a_job_is_retried_only_in_the_state_that_was_shown(http: HttpStage) -> None:
    await fill_queue(http)
    for shown, status in (("failed", 409), ("waiting", 409), ("delayed", 200)):
        answer = await http.client.post(f"{QUEUE}/jobs/retry", json={"ids": [IDS["delayed"]], "if_state": shown})
        assert answer.status_code == status

    answer = await http.client.post(f"{QUEUE}/jobs/retry", json={"states": ["failed"], "if_state": "failed"})
    assert (answer.status_code, answer.json()["field"]) == (400, "if_state")


async def previewed(http: HttpStage) -> dict[str, Any]:
    """The body that carries out the preview of a reset to the earliest offsets."""
    answer = await http.client.post("/groups/g/reset", json={"topic": "t", "to": "earliest", "dry_run": True})
    moves = answer.json()["offsets"]
    return {"offsets": [{"offset": move.pop("to"), **move} for move in moves]}


@pytest.mark.parametrize("has_queue", [False, True])
@pytest.mark.parametrize("moved", [0, 1], ids=["a committed partition", "another partition"])
async def test_a_preview_is_refused_once_the_group_has_moved(http: HttpStage, has_queue: bool, moved: int) -> None:
    async def commit(partition: int, offset: int) -> None:
        body = {"offsets": [{"topic": "t", "partition": partition, "offset": offset}]}
        assert (await http.client.put("/groups/g/offsets", json=body)).is_success

    await http.client.post("/topics", json={"name": "t", "partitions": 2})
    await http.post("t", {"records": [{"value": "x", "partition": number % 2} for number in range(80)]})
    if has_queue:
        await http.client.put(QUEUE)
    await commit(0, 20)
    outdated = await previewed(http)
    await commit(moved, 35)
    current = await previewed(http)

    answer = await http.client.put("/groups/g/offsets", json=outdated)
    assert (answer.status_code, answer.json()["code"]) == (409, "PREVIEW_OUTDATED")
    assert await previewed(http) == current
    answer = await http.client.put("/groups/g/offsets", json=current)
    assert [one["offset"] for one in answer.json()["offsets"]] == [0, 0]

    repeated = await http.client.put("/groups/g/offsets", json=current)  # as after a lost answer
    assert (repeated.status_code, [one["offset"] for one in repeated.json()["offsets"]]) == (200, [0, 0])


async def test_a_repeated_reset_does_not_bring_back_the_jobs_that_have_ended_since(http: HttpStage) -> None:
    await http.post("t", {"records": [{"value": "x"}] * 3})
    await http.client.put(QUEUE)
    await http.client.put("/groups/g/offsets", json={"offsets": [{"topic": "t", "partition": 0, "offset": 3}]})
    reset = await previewed(http)
    assert (await http.client.put("/groups/g/offsets", json=reset)).is_success
    assert (await http.client.post(f"{QUEUE}/jobs/cancel", json={"ids": ["0-1"]})).json()["count"] == 1

    assert (await http.client.put("/groups/g/offsets", json=reset)).is_success
    assert [job["id"] for job in (await http.client.post(f"{QUEUE}/take?count=3")).json()["jobs"]] == ["0-0", "0-2"]
