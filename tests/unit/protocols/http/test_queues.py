"""Queues over HTTP, for workers and for operators; on the real broker."""

import asyncio
import logging
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.unit.protocols.http.http_session import Client, HttpStage, running
from tests.unit.protocols.http.queue_calls import QUEUE, counts, joined_share, listed, move, send, take, tell, values
from tests.unit.protocols.http.secured_site import opened

from logmq.protocols.http.app import make_app
from logmq.protocols.http.handlers import queues as handlers


async def workers_are(client: httpx2.AsyncClient, count: int) -> None:
    async with asyncio.timeout(30):
        while (await client.get(QUEUE)).json().get("worker_count") != count:  # noqa: ASYNC110
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("format", ["batch", "plain"])
async def test_a_job_can_be_done_retried_rejected_or_extended(http: HttpStage, format: str) -> None:
    """Each outcome moves its job to the right state, where lists show its worker or its error."""
    await http.client.post("/topics", json={"name": "emails", "format": format})
    await send(http, "a", "b", "c", "d")
    jobs = await take(http, count=9, worker="w1")
    a, b, c, d = [job["receipt"] for job in jobs]
    assert (values(jobs), jobs[0]["attempt"], jobs[0]["lock_ms"]) == (["a", "b", "c", "d"], 1, 30_000)
    assert await tell(http, "done", receipt=a) is None
    assert await tell(http, "retry", receipt=b, delay_ms=60_000, reason="busy") is None
    assert await tell(http, "reject", receipt=c, reason="no such user") is None
    assert await tell(http, "extend", receipt=d, lock_ms=600_000) is None
    assert await counts(http) == (0, 1, 1, 1)
    found = [(await listed(http, state))["jobs"][0] for state in ("delayed", "failed", "running")]
    assert values(found) == ["b", "c", "d"]
    assert [(job["error"], job["worker"]) for job in found] == [("busy", None), ("no such user", None), (None, "w1")]
    assert [job["id"] for job in found] == [job["id"] for job in jobs[1:]]
    move(http, 61_000)
    assert [(job["record"]["value"], job["attempt"]) for job in await take(http, count=9)] == [("b", 2)]


async def test_a_binary_value_can_be_taken_as_it_is(http: HttpStage) -> None:
    """The receipt is then in a header."""
    await http.post("emails", b"\x00\xff\n")
    raw = {"accept": "application/octet-stream"}
    answer = await http.client.post(f"{QUEUE}/take", headers=raw)
    assert (answer.content, answer.headers["logmq-attempt"]) == (b"\x00\xff\n", "1")
    assert await tell(http, "done", receipt=answer.headers["logmq-receipt"]) is None
    assert (await http.client.post(f"{QUEUE}/take", headers=raw)).status_code == 204


async def test_wrong_acknowledgements_are_refused_and_lose_no_job(http: HttpStage) -> None:
    """After the lock expired, while another worker holds the job, for a job never handed out, and twice."""
    await send(http, "a", "b")
    (first,) = await take(http)
    assert await tell(http, "done", receipt="0-1-abc") == (404, "UNKNOWN_JOB")
    assert await tell(http, "done", receipt="7-0-abc") == (404, "UNKNOWN_JOB")
    move(http, 31_000)
    assert await tell(http, "done", receipt=first["receipt"]) == (409, "LOCK_LOST")
    move(http, 2_000)
    jobs = await take(http, count=2)
    assert await tell(http, "reject", receipt=first["receipt"]) == (409, "LOCK_LOST")
    answer = await http.client.post(f"{QUEUE}/done", json={"receipts": [jobs[1]["receipt"], first["receipt"]]})
    problem = answer.json()
    assert (problem["field"], [one["receipt"] for one in problem["refused"]]) == ("receipts[1]", [first["receipt"]])
    assert await counts(http) == (0, 0, 1, 0)
    assert await tell(http, "done", receipt=jobs[1]["receipt"]) == (409, "JOB_FINISHED")


@pytest.mark.parametrize(
    ("call", "body", "status", "code", "field"),
    [
        (f"POST {QUEUE}/done", {"receipt": "0-0"}, 400, "INVALID_JOB_ID", "receipt"),
        (f"POST {QUEUE}/done", {}, 400, "INVALID_INPUT", "receipt"),
        (f"POST {QUEUE}/done", {"receipt": "0-0-1", "reason": "x"}, 400, "INVALID_INPUT", "reason"),
        (f"POST {QUEUE}/retry", {"receipt": "0-0-1", "delay_ms": -1}, 400, "INVALID_INPUT", "delay_ms"),
        (f"POST {QUEUE}/take", {"count": 5}, 400, "INVALID_INPUT", None),
        (f"POST {QUEUE}/take?worker=a%0Ab", None, 400, "INVALID_JOB_REQUEST", None),
        (f"POST {QUEUE}/jobs/cancel", {}, 400, "INVALID_INPUT", None),
        (f"POST {QUEUE}/jobs/cancel", {"ids": []}, 400, "INVALID_INPUT", "ids"),
        (f"POST {QUEUE}/jobs/cancel", {"states": ["running"]}, 400, "INVALID_INPUT", "states[0]"),
        (f"POST {QUEUE}/jobs/retry", {"ids": ["0-0", "x"]}, 400, "INVALID_JOB_ID", "ids[1]"),
        (f"POST {QUEUE}/jobs/retry", {"ids": ["0-0"]}, 409, "WRONG_JOB_STATE", None),
        (f"GET {QUEUE}/jobs", None, 400, "INVALID_INPUT", "state"),
        ("GET /groups/other/queues/emails", None, 404, "UNKNOWN_QUEUE", None),
        ("GET /groups/other/queues", None, 404, "UNKNOWN_GROUP", "group"),
        ("POST /groups/mailers/queues/none/take", None, 404, "UNKNOWN_TOPIC", "topic"),
        ("POST /groups/billing/queues/emails/take", None, 409, "GROUP_IN_USE", "group"),
        ("POST /topics/emails/records", {"value": 1, "due_ms": 1893456000}, 400, "INVALID_INPUT", "due_ms"),
        ("POST /topics/emails/records", {"value": 1, "due_ms": 2**41, "delay_ms": 1}, 400, "INVALID_INPUT", "due_ms"),
        ("POST /topics/emails/records", {"value": 1, "dedup_id": "x" * 257}, 400, "INVALID_INPUT", "dedup_id"),
        (
            "POST /topics/emails/records",
            {"value": 1, "headers": {"logmq-job-due": "soon"}},
            400,
            "INVALID_JOB_HEADER",
            "headers",
        ),
    ],
)
async def test_invalid_requests(http: HttpStage, call: str, body: Any, status: int, code: str, field: str) -> None:
    """Each is refused with its code and the input at fault, and changes nothing."""
    await send(http, "a")
    await http.client.put(QUEUE)
    await http.client.put(
        "/groups/billing/offsets", json={"offsets": [{"topic": "emails", "partition": 0, "offset": 0}]}
    )
    method, path = call.split()
    problem = (await http.client.request(method, path, json=body)).json()
    assert (problem["status"], problem["code"], problem.get("field")) == (status, code, field)
    assert await counts(http) == (1, 0, 0, 0)


async def test_records_can_be_delayed_and_deduplicated(http: HttpStage) -> None:
    """With fields of a JSON record, or with parameters if the body is the value."""
    await send(http, "due", due_ms=http.clock.now_ms() + 120_000)
    await send(http, "once", "twice", dedup_id="order-1")
    await http.post("emails", b"delayed", params={"delay_ms": 60_000})
    for value in ("once", "delayed", "due"):
        jobs = await take(http, count=9)
        assert values(jobs) == [value]
        await tell(http, "done", receipt=jobs[0]["receipt"])
        move(http, 61_000)


async def test_records_can_have_priorities(http: HttpStage) -> None:
    await send(http, "low", priority=-3)
    await send(http, "usual", priority=0)
    await http.post("emails", b"high", params={"priority": 100})
    queue = (await http.client.put(QUEUE)).json()
    assert queue["priorities"] == [{"priority": 100, "ready": 1}, {"priority": -3, "ready": 1}]
    series = 'logmq_queue_priority_jobs{consumergroup="mailers",topic="emails",priority="high"} 1\n'
    assert series in (await http.client.get("/metrics")).text
    assert values(await take(http, count=9)) == ["high", "usual", "low"]
    for wrong in 101, 1.5, "1", True:
        refusal = await http.post("emails", {"value": "x", "priority": wrong})
        assert (refusal.status_code, refusal.json()["field"]) == (400, "priority")


async def test_pausing_is_shown_and_audited(http: HttpStage, caplog: pytest.LogCaptureFixture) -> None:
    await send(http, "a")
    await http.client.put(QUEUE)
    caplog.set_level(logging.INFO, "logmq.audit")
    caplog.clear()
    assert (await http.client.post(f"{QUEUE}/pause")).status_code == 204
    assert (await take(http), (await http.client.get("/queues")).json()["queues"][0]["paused"]) == ([], True)
    assert 'logmq_queue_paused{consumergroup="mailers",topic="emails"} 1\n' in (await http.client.get("/metrics")).text
    assert (await http.client.post(f"{QUEUE}/resume")).status_code == 204
    assert values(await take(http)) == ["a"]
    audited = [(one.getMessage(), vars(one)["target"]) for one in caplog.records if one.name == "logmq.audit"]
    assert audited == [(f"queue.{verb}", "mailers/emails") for verb in ("pause", "resume")]


async def test_one_job_is_found_by_its_id_or_receipt(http: HttpStage) -> None:
    await send(http, "a")
    (job,) = await take(http)
    assert (await http.client.get(f"{QUEUE}/jobs/0-0")).json()["state"] == "running"
    await tell(http, "done", receipt=job["receipt"])
    found = (await http.client.get(f"{QUEUE}/jobs/{job['receipt']}")).json()
    assert (found["id"], found["state"], found["record"]["value"]) == ("0-0", "finished", "a")
    assert (await http.client.get(f"{QUEUE}/history")).json()["done"] == [1]
    codes = [(await http.client.get(f"{QUEUE}/jobs/{id}")).json()["code"] for id in ("0-1", "seven")]
    assert codes == ["UNKNOWN_JOB", "INVALID_JOB_ID"]


async def test_a_search_examines_a_limited_number_of_jobs_for_each_page(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handlers, "JOBS_LISTED_MAX", 2)
    monkeypatch.setattr(handlers, "JOBS_SEARCHED_MAX", 4)
    await send(http, *"abcde", "for ZOË")
    await send(http, r'"zo\u00eb"')
    await http.client.put(QUEUE)
    pages = [await listed(http, "ready", search="Zoë")]
    while pages[-1]["next"]:
        pages.append(await listed(http, "ready", search="Zoë", after=pages[-1]["next"]))
    assert [values(page["jobs"]) for page in pages] == [[], ["for ZOË"], [r'"zo\u00eb"']]


async def test_a_long_poll_ends_with_its_client_and_wakes_for_a_released_job(http: HttpStage) -> None:
    """The job goes to the worker that is still there, although the other one has waited longer."""
    await send(http, "a")
    (job,) = await take(http, worker="first")
    gone = Client("POST", f"{QUEUE}/take", "timeout_ms=60000&worker=gone")
    gone.send(b"", more=False)
    async with running(gone, make_app(http.context)) as task:
        await workers_are(http.client, 2)
        waiting = asyncio.ensure_future(take(http, timeout_ms=60_000, worker="live"))
        await workers_are(http.client, 3)
        gone.go()
        await task
    await tell(http, "retry", receipt=job["receipt"], delay_ms=0)
    assert [job["attempt"] for job in await waiting] == [2]


async def test_jobs_are_returned_if_their_client_has_gone(http: HttpStage) -> None:
    """The attempt does not count."""
    await send(http, "a")
    gone = Client("POST", f"{QUEUE}/take")
    gone.send(b"", more=False)
    gone.go()
    await gone.run(make_app(http.context))
    assert [job["attempt"] for job in await take(http)] == [1]


async def test_a_worker_that_loses_its_rights_while_it_waits_gets_no_job(tmp_path: Path) -> None:
    """And lists show only the queues whose group and topic the client may describe."""
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        await root.post("/topics", json={"name": "emails"})
        await root.put("/groups/hidden/queues/emails")
        await site.allow("allow alice read group:mailers", "allow alice read topic:emails")
        waiting = asyncio.ensure_future(alice.post(f"{QUEUE}/take?timeout_ms=60000"))
        await workers_are(root, 1)
        assert [queue["group"] for queue in (await alice.get("/queues")).json()["queues"]] == ["mailers"]
        await site.deny_all()
        await root.post("/topics/emails/records", json={"value": "secret"})
        assert (await waiting).status_code == 403
        assert [job["attempt"] for job in (await root.post(f"{QUEUE}/take")).json()["jobs"]] == [1]
        await site.allow("allow alice describe group:mailers")
        assert (await alice.get("/queues")).json()["queues"] == []
        assert (await alice.get("/groups/mailers/queues")).json()["queues"] == []


async def test_taking_counts_against_the_fetch_quota(http: HttpStage) -> None:
    """A worker above its quota gets no jobs, but can acknowledge those that it has."""
    await send(http, "x" * 100_000, "b")
    await http.client.put("/quotas/default", json={"fetch": 1000})
    (job,) = await take(http)
    assert (await http.client.post(f"{QUEUE}/take")).status_code == 429
    assert await tell(http, "done", receipt=job["receipt"]) is None


async def test_operators_retry_and_cancel_jobs(http: HttpStage, caplog: pytest.LogCaptureFixture) -> None:
    """By id or by state. The audit log has these changes, but not the work of workers."""
    await send(http, "a", "b", "c", "d")
    caplog.set_level(logging.INFO, "logmq.audit")
    caplog.clear()
    await tell(http, "reject", receipts=[job["receipt"] for job in await take(http, count=3)])
    page = await listed(http, "failed", limit=2)
    rest = await listed(http, "failed", limit=1, after=page["next"])
    assert (values(page["jobs"]), values(rest["jobs"]), rest["next"]) == (["a", "b"], ["c"], None)
    assert await tell(http, "jobs/cancel", ids=["0-1", "0-3"]) == 2
    assert await tell(http, "jobs/retry", states=["failed"]) == 2
    assert values(await take(http, count=9)) == ["a", "c"]
    assert await tell(http, "jobs/cancel", ids=["0-0"]) == (409, "WRONG_JOB_STATE")
    assert [(one.getMessage(), vars(one)["target"]) for one in caplog.records if one.name == "logmq.audit"] == [
        ("queue.create", "mailers/emails"),
        ("jobs.cancel", "mailers/emails 0-1,0-3"),
        ("jobs.retry", "mailers/emails all failed"),
    ]


async def test_queues_are_created_listed_and_deleted(http: HttpStage) -> None:
    """A queue with running jobs cannot be deleted."""
    assert (await http.client.get("/queues")).json() == {"queues": [], "total": 0, "next": None}
    await send(http, "a")
    assert (await http.client.put("/groups/eu%2Fmailers/queues/emails")).json()["ready"] == 1
    (job,) = await take(http)
    page = (await http.client.get("/queues?limit=1")).json()
    rest = (await http.client.get("/queues", params={"after": page["next"]})).json()
    assert [one["group"] for one in page["queues"] + rest["queues"]] == ["eu/mailers", "mailers"]
    assert (await http.client.delete(QUEUE)).status_code == 409
    await tell(http, "done", receipt=job["receipt"])
    assert (await http.client.delete(QUEUE)).status_code == 204
    assert (await http.client.get(QUEUE)).status_code == 404


async def test_a_share_group_is_listed_moved_and_deleted_like_other_groups(http: HttpStage) -> None:
    """Its lag is its unfinished jobs, and its offsets move its queue, but not while a job is running."""
    group, offsets = "/groups/mailers", {"offsets": [{"topic": "emails", "partition": 0, "offset": 2}]}
    await send(http, "a", "b", "c")
    a, b = [job["receipt"] for job in await take(http, count=2)]
    await tell(http, "done", receipt=a)
    (line,) = (await http.client.get("/groups?topic=emails")).json()["groups"]
    assert (line["type"], line["topic_count"], line["lag_records"], line["jobs"]["running"]) == ("share", 1, 2, 1)
    assert (await http.client.get(group)).json()["lag_records"] == 2
    assert (await http.client.put(f"{group}/offsets", json=offsets)).status_code == 409
    await tell(http, "done", receipt=b)
    moved = await http.client.post(f"{group}/reset", json={"topic": "emails", "to": "earliest"})
    assert (moved.json()["offsets"][0]["from"], await counts(http)) == (2, (3, 0, 0, 0))
    assert (await http.client.put(f"{group}/offsets", json=offsets)).json()["offsets"][0]["offset"] == 2
    assert values((await listed(http, "ready"))["jobs"]) == ["c"]
    assert (await http.client.delete(f"{group}/offsets?topic=emails&partition=0")).status_code == 400
    for path in (f"{group}/offsets?topic=emails", group):
        await http.client.put(QUEUE)
        assert (await http.client.delete(path)).status_code == 204
        assert (await http.client.get(group)).status_code == 404


async def test_a_queue_with_kafka_members_is_not_moved_or_deleted(http: HttpStage) -> None:
    """Not even between their fetches. Such a group shows Kafka's defaults."""
    await send(http, "a")
    await joined_share(http, "mailers", "emails")
    offsets = {"offsets": [{"topic": "emails", "partition": 0, "offset": 0}]}
    assert (await http.client.put("/groups/mailers/offsets", json=offsets)).status_code == 409
    assert (await http.client.delete(QUEUE)).status_code == 409
    assert (await http.client.get("/groups/mailers/settings")).json()["settings"][0]["value"] == "latest"


async def test_group_settings_apply_and_can_be_reset(http: HttpStage) -> None:
    """They can be set before the group exists. One invalid value refuses the whole change."""

    async def alter(settings: dict[str, Any]) -> Any:
        return (await http.client.patch("/groups/mailers/settings", json={"settings": settings})).json()

    lock = "share.record.lock.duration.ms"
    await alter({lock: "2m", "queue.key.order": True})
    assert (await alter({lock: "5m", "queue.backoff.ms": "soon"}))["field"] == "settings.queue.backoff.ms"
    await send(http, "a")
    assert (await take(http))[0]["lock_ms"] == 120_000
    await alter({lock: None})
    settings = (await http.client.get("/groups/mailers/settings")).json()["settings"]
    shown = {one["name"]: (one["value"], one["source"]) for one in settings}
    assert (shown[lock], shown["queue.key.order"]) == (("30s", "default"), ("true", "group"))
