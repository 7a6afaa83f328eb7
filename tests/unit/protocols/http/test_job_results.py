"""Results, progress, snoozing and cancelling for workers that use HTTP; on the real broker."""

from typing import Any

import pytest
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.queue_calls import QUEUE, counts, move, send, take, tell

from logmq.broker.queues.core import capacity


async def taken(http: HttpStage) -> str:
    """The receipt of a new job."""
    await send(http, "a")
    (job,) = await take(http)
    return job["receipt"]


async def job(http: HttpStage) -> Any:
    return (await http.client.get(f"{QUEUE}/jobs/0-0")).json()


@pytest.mark.parametrize(
    "result", [{"pages": 12345678901234567890}, None, "", [0] * 200_000], ids=["object", "null", "empty", "long"]
)
async def test_a_result_is_stored_with_the_acknowledgement(http: HttpStage, result: Any) -> None:
    assert await tell(http, "done", receipt=await taken(http), result=result) is None
    found = await job(http)
    assert (found["state"], found["outcome"], found["result"]) == ("done", "done", result)


async def test_a_job_without_a_result_has_no_outcome(http: HttpStage) -> None:
    assert await tell(http, "done", receipt=await taken(http)) is None
    assert not {"outcome", "result"} & (await job(http)).keys()


async def test_an_attempt_that_has_lost_its_lock_changes_neither_progress_nor_result(http: HttpStage) -> None:
    lost = await taken(http)
    move(http, 31_000)
    await counts(http)
    move(http, 2_000)
    (second,) = await take(http)
    assert await tell(http, "progress", receipt=lost, progress=1) == (409, "LOCK_LOST")
    assert await tell(http, "done", receipt=lost, result="first") == (409, "LOCK_LOST")
    assert await tell(http, "done", receipt=second["receipt"], result="second") is None
    assert await tell(http, "done", receipt=lost, result="first") == (409, "JOB_FINISHED")
    assert (await job(http))["result"] == "second"


async def test_a_refused_result_or_progress_leaves_the_job_running(http: HttpStage) -> None:
    receipt = await taken(http)
    assert await tell(http, "done", receipt=receipt, result="x" * 2**20) == (413, "MESSAGE_TOO_LARGE")
    assert await tell(http, "progress", receipt=receipt, progress="x" * 4096) == (413, "MESSAGE_TOO_LARGE")
    assert await tell(http, "done", receipts=[receipt], result=1) == (400, "INVALID_INPUT")
    assert await tell(http, "progress", receipts=[receipt], progress=1) == (400, "INVALID_INPUT")
    assert await counts(http) == (0, 0, 1, 0)


async def test_a_result_under_backpressure_can_be_sent_again(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    body = {"receipt": await taken(http), "result": 1}
    with monkeypatch.context() as patch:
        patch.setattr(capacity, "UNMOVED_SIZE_MAX", -1)
        answer = await http.client.post(f"{QUEUE}/done", json=body)
    assert (answer.status_code, answer.json()["code"], answer.headers["retry-after"]) == (429, "THROTTLED", "1")
    assert await tell(http, "done", **body) is None


async def test_progress_is_shown_and_its_answer_tells_of_a_cancellation(http: HttpStage) -> None:
    receipt = await taken(http)
    assert await tell(http, "progress", receipt=receipt, progress={"page": 2}) is None
    assert await tell(http, "progress", receipt=receipt) is None
    assert (await job(http))["progress"] == {"page": 2}
    assert await tell(http, "jobs/cancel", ids=["0-0"], running=True) == 1
    assert await tell(http, "progress", receipt=receipt) == (409, "WRONG_JOB_STATE")
    assert await tell(http, "release", receipt=receipt) is None
    assert ((await job(http))["outcome"], await counts(http)) == ("cancelled", (0, 0, 0, 0))


async def test_a_snoozed_job_comes_back_with_the_same_attempt(http: HttpStage) -> None:
    receipt = await taken(http)
    for _ in range(2):  # as after a lost answer
        assert await tell(http, "release", receipt=receipt, delay_ms=60_000) is None
    assert (await take(http), await counts(http)) == ([], (0, 1, 0, 0))
    move(http, 60_000)
    assert [(one["id"], one["attempt"]) for one in await take(http)] == [("0-0", 1)]
