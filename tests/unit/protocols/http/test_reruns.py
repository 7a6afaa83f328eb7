"""Running a task's job again; on the real broker."""

import json
import logging
from pathlib import Path

import httpx2
import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.queue_calls import move
from tests.unit.protocols.http.secured_site import opened

from logmq.wire.job_records import new_uuid

TOPIC = "tasks.queue.default"
QUEUE = f"/groups/tasks/queues/{TOPIC}"
UUID = new_uuid(1_700_000_000_000)
CALL = '{"task":"login","args":[1.10,"hunter2"],"id":"%s","secrets":[["args",1]],"names":["rate","password"]}'


async def ended_job(client: httpx2.AsyncClient, verb: str = "done", value: str = CALL % UUID, **fields: object) -> str:
    """Enqueue a job, let a worker end it, and return its id."""
    assert (await client.post(f"/topics/{TOPIC}/records", json={"records": [{"value": value, **fields}]})).is_success
    (job,) = (await client.post(f"{QUEUE}/take", params={"worker": "w"})).json()["jobs"]
    assert (await client.post(f"{QUEUE}/{verb}", json={"receipt": job["receipt"]})).is_success
    return job["id"]


async def last_message(client: httpx2.AsyncClient) -> dict:
    return (await client.get(f"/topics/{TOPIC}/records", params={"offset": "earliest"})).json()["records"][-1]


@pytest.mark.parametrize("verb", ["done", "reject"])
async def test_the_copy_has_a_new_uuid_and_keeps_its_secrets(
    http: HttpStage, verb: str, caplog: pytest.LogCaptureFixture
) -> None:
    client = http.client
    await ended_job(client, verb)
    state = (await client.get(f"{QUEUE}/jobs/0-0")).json()["state"]
    caplog.set_level(logging.INFO, "logmq.audit")
    caplog.clear()

    copy = (await client.post(f"{QUEUE}/jobs/{UUID}/rerun")).json()
    assert copy == {"id": "0-1", "uuid": copy["uuid"], "task": "login"} and copy["uuid"] != UUID
    assert (await last_message(client))["value"] == CALL % copy["uuid"]
    shown = await client.get(f"{QUEUE}/jobs/{copy['uuid']}")
    assert shown.json()["state"] == "ready" and shown.json()["masked"] and "hunter2" not in shown.text
    assert (await client.get(f"{QUEUE}/jobs/0-0")).json()["state"] == state
    assert [(one.getMessage(), vars(one)["target"]) for one in caplog.records if one.name == "logmq.audit"] == [
        ("job.rerun", f"tasks/{TOPIC} {UUID} as {copy['uuid']}")
    ]

    again = (await client.post(f"{QUEUE}/jobs/0-0/rerun")).json()
    assert again["id"] == "0-2" and again["uuid"] not in {UUID, copy["uuid"]}


async def test_the_copy_keeps_only_the_headers_that_describe_the_work(http: HttpStage) -> None:
    client = http.client
    kept = {
        "tenant": "acme",
        "logmq-job-priority": "5",
        "logmq-job-exclusive": "e",
        "logmq-job-max-per-key": "2",
        "logmq-job-rate-per-key": "5",
        "logmq-schedule": "task:login",
        "logmq-schedule-time": "1700000000000",
    }
    dropped = {
        "logmq-job-unique": "u",
        "logmq-job-debounce": "3s",
        "logmq-job-max-debounce": "1m",
        "logmq-job-delay": "1h",
        "logmq-job-expires": "2h",
        "logmq-job-after": new_uuid(1),
        "logmq-job-even-if-failed": "true",
        "logmq-job-dedup-id": "once",
        "logmq-outbox-id": UUID,
        "traceparent": f"00-{'1' * 32}-{'2' * 16}-01",
    }
    record = {"value": CALL % UUID, "key": "ann", "headers": kept | dropped}
    assert (await client.post(f"/topics/{TOPIC}/records", json={"records": [record]})).is_success
    assert (await client.post(f"{QUEUE}/jobs/cancel", json={"ids": ["0-0"]})).is_success
    move(http, 1000)

    assert (await client.post(f"{QUEUE}/jobs/0-0/rerun")).is_success
    message = await last_message(client)
    assert (message["key"], {one["name"]: one["value"] for one in message["headers"]}) == ("ann", kept)
    assert [one["id"] for one in (await client.post(f"{QUEUE}/take?worker=w")).json()["jobs"]] == ["0-1"]


async def test_a_job_that_has_not_ended_is_refused(http: HttpStage) -> None:
    client = http.client
    await client.post(f"/topics/{TOPIC}/records", json={"value": CALL % UUID})
    await client.put(QUEUE)
    for state in "ready", "running":
        refusal = await client.post(f"{QUEUE}/jobs/0-0/rerun")
        assert (refusal.status_code, refusal.json()["code"]) == (409, "WRONG_JOB_STATE")
        assert f"is still {state}, so it cannot be run again" in refusal.text
        await client.post(f"{QUEUE}/take?worker=w")
    assert (await client.post(f"{QUEUE}/jobs/0-7/rerun")).json()["code"] == "UNKNOWN_JOB"


@pytest.mark.parametrize("value", ["no call", json.dumps({"task": "of.django", "queue_name": "default"})])
async def test_only_the_job_of_a_task_can_run_again(http: HttpStage, value: str) -> None:
    id = await ended_job(http.client, value=value)
    assert (await http.client.post(f"{QUEUE}/jobs/{id}/rerun")).json()["code"] == "INVALID_JOB_REQUEST"


@pytest.mark.parametrize(("verb", "status"), [("done", 404), ("reject", 200)])
async def test_only_a_failed_job_outlives_its_message(http: HttpStage, verb: str, status: int) -> None:
    client = http.client
    await ended_job(client, verb)
    queue = http.broker.queues.coordinators.of("tasks").find("tasks", TOPIC).queue
    await eventually(lambda: not queue.state.partitions[0].failed and not queue.state.unmoved_results)
    assert (await client.delete(f"/topics/{TOPIC}/records")).is_success

    answer = await client.post(f"{QUEUE}/jobs/0-0/rerun")
    assert answer.status_code == status
    if answer.is_success:
        message = await last_message(client)
        assert (message["value"], message["headers"]) == (CALL % answer.json()["uuid"], [])
    else:
        assert "its message is no longer stored" in answer.text


async def test_the_copy_is_held_to_the_size_limit_and_the_quota(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        await ended_job(root, value=json.dumps({"task": "large", "args": ["x" * 500_000]}))
        await site.allow("allow alice describe group:tasks", f"allow alice all topic:{TOPIC}")
        assert (await root.put("/quotas/users/alice", json={"produce": 2000})).is_success
        assert [(await alice.post(f"{QUEUE}/jobs/0-0/rerun")).status_code for _ in range(2)] == [200, 429]

        assert (await root.patch(f"/topics/{TOPIC}", json={"settings": {"max.message.bytes": 5000}})).is_success
        assert (await root.post(f"{QUEUE}/jobs/0-0/rerun")).status_code == 413
