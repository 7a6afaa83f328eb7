"""The calls about all queues of an application, in the names that its author wrote; on the real broker."""

import json
import logging
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.support.exposition import Exposition
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.queue_calls import move
from tests.unit.protocols.http.secured_site import opened

from logmq.limits import JOB_SEARCH_LOGS_MAX
from logmq.wire.job_records import new_uuid


def path_of(queue: str) -> str:
    return f"/groups/tasks/queues/tasks.queue.{queue}"


async def enqueue(client: httpx2.AsyncClient, queue: str, task: str, *args: object, **fields: object) -> None:
    record = {"value": {"task": task, "args": args}, **fields}
    assert (await client.post(f"/topics/tasks.queue.{queue}/records", json={"records": [record]})).is_success
    assert (await client.put(path_of(queue))).is_success


async def take(client: httpx2.AsyncClient, queue: str, worker: str = "w") -> str:
    return (await client.post(f"{path_of(queue)}/take", params={"worker": worker})).json()["jobs"][0]["receipt"]


async def search(client: httpx2.AsyncClient, **query: Any) -> list[tuple[str, str, str]]:
    jobs = (await client.get("/jobs", params=query)).json()["jobs"]
    return [(job["queue"], job["arguments"], job["state"]) for job in jobs]


async def counted(http: HttpStage) -> None:
    """Wait until the records of all jobs that have ended are stored."""
    queues = http.broker.queues.coordinators.of("tasks").of_group("tasks")
    await eventually(lambda: not any(one.queue.state.unmoved_results for one in queues))


async def test_an_application_without_queues_has_nothing(http: HttpStage) -> None:
    assert (await http.client.get("/tasks")).json() == {"tasks": []}
    assert (await http.client.get("/workers")).json() == {"workers": []}
    assert await search(http.client) == []
    assert (await http.client.get("/failures")).json()["groups"] == []
    assert (await http.client.get("/tasks/history")).json()["releases"] == []
    assert (await http.client.post("/jobs/cancel", json={"task": "mail"})).json() == {"count": 0}
    assert (await http.client.get("/jobs?queue=typo")).json()["code"] == "UNKNOWN_QUEUE"


async def test_tasks_workers_and_jobs_span_the_queues(http: HttpStage) -> None:
    client = http.client
    for queue, verb in ("default", "done"), ("slow", "reject"):
        await enqueue(client, queue, "mail", f"Ann {queue}", 7)
        move(http, 200)
        receipt = await take(client, queue)
        move(http, 2_000)
        await client.post(f"{path_of(queue)}/{verb}", json={"receipt": receipt})
        await enqueue(client, queue, "bill")
        await take(client, queue, "both")
        move(http, 1)

    await counted(http)
    dead, done = ("slow", '"Ann slow", 7', "failed"), ("default", '"Ann default", 7', "done")
    assert await search(client, search="7 ANN") == await search(client, task="mail", until_ms=2**50) == [dead, done]
    assert await search(client, queue="slow", state="failed") == [dead]
    assert await search(client, queue="tasks.queue.default", state="done") == [done]
    running, task = (await client.get("/tasks")).json()["tasks"]
    assert (running["task"], running["queues"], running["done"]) == ("bill", ["default", "slow"], 0)
    assert (task["task"], task["queues"], task["done"], task["failed"]) == ("mail", ["default", "slow"], 1, 1)
    assert (task["running"], task["waiting"]["mean_ms"]) == ({"mean_ms": 2000, "p95_ms": 2000}, 200)
    assert task["per_minute"] == 2 * task["failures_per_minute"] > 0
    (worker,) = (await client.get("/workers")).json()["workers"]
    assert (worker["name"], worker["queues"], worker["running"]) == ("both", ["default", "slow"], 2)


async def test_metrics_by_task_escape_its_name(http: HttpStage) -> None:
    name = 'a"b\\c\nd'
    await enqueue(http.client, "default", name)
    await http.client.post(f"{path_of('default')}/reject", json={"receipt": await take(http.client, "default")})
    await counted(http)

    families = Exposition((await http.client.get("/metrics")).text).families
    samples = [one for family in families for one in family.samples if one.labels.get("task") == name]
    outcomes = {one.labels["outcome"]: one.value for one in samples if "outcome" in one.labels}
    others = ["done", "retried", "cancelled", "expired", "duplicate"]
    assert outcomes == {"failed": 1, **dict.fromkeys(others, 0)}
    assert [one.value for one in samples if one.name == "logmq_task_acknowledged_jobs"] == [0]
    assert [one.value for one in samples if one.name.endswith("_count")] == [1, 1]


async def test_changes_by_task_are_audited(http: HttpStage, caplog: pytest.LogCaptureFixture) -> None:
    client = http.client
    for queue in "default", "slow":
        await enqueue(client, queue, "mail", delay_ms=60_000)
    caplog.set_level(logging.INFO, "logmq.audit")
    caplog.clear()

    assert (await client.post("/jobs/retry", json={"task": "mail"})).json() == {"count": 0}
    retried = await client.post("/jobs/retry", json={"task": "mail", "queue": "slow", "states": ["delayed"]})
    assert retried.json() == {"count": 1}
    assert (await client.post("/jobs/cancel", json={"task": "mail"})).json() == {"count": 2}
    assert [(one.getMessage(), vars(one)["target"]) for one in caplog.records if one.name == "logmq.audit"] == [
        ("jobs.retry", "tasks/* task mail failed"),
        ("jobs.retry", "tasks/slow task mail delayed"),
        ("jobs.cancel", "tasks/* task mail delayed,ready,waiting"),
    ]


async def test_queues_that_a_user_may_not_read_are_left_out(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        for queue in "open", "secret":
            await enqueue(root, queue, "mail")
            await enqueue(root, queue, "mail")
            await take(root, queue, queue)
        await site.allow("allow alice read group:tasks", "allow alice read topic:tasks.queue.open")

        assert await search(alice, state="ready") == [("open", "", "ready")]
        assert [one["name"] for one in (await alice.get("/workers")).json()["workers"]] == ["open"]
        assert [(await alice.get(f"/jobs?queue={name}")).status_code for name in ("secret", "missing")] == [403, 403]
        assert (await alice.post("/jobs/cancel", json={"task": "mail"})).json() == {"count": 1}
        assert await search(root, state="ready") == [("secret", "", "ready")]


async def test_failures_need_the_right_to_read_and_a_change_needs_a_filter(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        for queue in "open", "secret":
            await enqueue(root, queue, "mail")
            await root.post(f"{path_of(queue)}/reject", json={"receipt": await take(root, queue), "reason": queue})
        await site.allow(
            "allow alice describe group:tasks",
            "allow alice read topic:tasks.queue.open",
            "allow alice describe topic:tasks.queue.secret",
        )

        assert [one["exception"] for one in (await alice.get("/failures")).json()["groups"]] == ["open"]
        assert sum((await alice.get("/tasks/history")).json()["hour"]["failed"]) == 2
        assert (await alice.post("/jobs/retry", json={"dry_run": True})).status_code == 403
        for body in {}, {"search": " "}, {"preview": "2"}, {"preview": "2.5.x"}:
            assert (await root.post("/jobs/retry", json=body)).json()["code"] == "INVALID_JOB_REQUEST"
        preview = (await root.post("/jobs/retry", json={"dry_run": True})).json()["preview"]
        assert (await root.post("/jobs/retry", json={"preview": preview})).json() == {"count": 2}


async def test_a_dry_run_also_counts_the_matches_that_its_change_leaves(http: HttpStage) -> None:
    client = http.client
    for _ in range(4):
        await enqueue(client, "default", "mail", "ada")
    await enqueue(client, "default", "mail", "ada", headers={"logmq-job-delay": "1h"})
    await enqueue(client, "default", "mail", "bob")
    await client.post(f"{path_of('default')}/reject", json={"receipt": await take(client, "default")})
    await take(client, "default")

    body = {"search": "ada", "states": ["ready"]}
    others = {"dry_run": True, "also_count": ["delayed", "waiting", "running", "failed"]}
    seen = (await client.post("/jobs/cancel", json=body | others)).json()
    assert (seen["count"], seen["by_state"]) == (2, {"ready": 2, "delayed": 1, "running": 1, "failed": 1})

    await enqueue(client, "default", "mail", "ada")
    assert (await client.post("/jobs/cancel", json=body | {"preview": seen["preview"]})).json() == {"count": 2}
    queue = (await client.get(path_of("default"))).json()
    assert [queue[state] for state in ("ready", "delayed", "running", "failed")] == [2, 1, 1, 1]


@pytest.mark.parametrize("has_preview", [True, False])
async def test_a_change_covers_more_partitions_than_a_search(http: HttpStage, has_preview: bool) -> None:
    client = http.client
    count = JOB_SEARCH_LOGS_MAX + 2
    assert (await client.post("/topics", json={"name": "tasks.queue.wide", "partitions": count})).is_success
    records = [{"value": {"task": "mail"}, "partition": index} for index in range(count)]
    assert (await client.post("/topics/tasks.queue.wide/records", json={"records": records})).is_success
    await enqueue(client, "wide", "mail")
    assert (await client.get("/jobs")).status_code == 400

    body = {"task": "mail"}
    if has_preview:
        seen = (await client.post("/jobs/cancel", json={"dry_run": True, "also_count": ["failed"]})).json()
        assert seen.get("count") == count + 1, seen
        await enqueue(client, "wide", "mail")
        body = {"preview": seen["preview"]}
    assert (await client.post("/jobs/cancel", json=body)).json() == {"count": count + 1}
    assert (await client.get(path_of("wide"))).json()["ready"] == (1 if has_preview else 0)


async def test_a_change_by_topic_spares_the_queue_of_tasks_with_that_name(http: HttpStage) -> None:
    client = http.client
    await enqueue(client, "emails", "mail")
    await client.post("/topics/emails/records", json={"records": [{"value": "a"}, {"value": "b"}]})
    await client.put("/groups/tasks/queues/emails")

    preview = (await client.post("/jobs/cancel", json={"topic": "emails", "dry_run": True})).json()["preview"]
    assert (await client.post("/jobs/cancel", json={"topic": "emails", "preview": preview})).json() == {"count": 2}
    assert (await client.get(path_of("emails"))).json()["ready"] == 1


async def test_missing_rights_do_not_look_like_an_absence_of_failures(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        await site.allow("allow alice describe group:tasks")
        without_queues = await alice.get("/failures")
        for queue in "hidden", "open", "secret":
            await enqueue(root, queue, "mail")
        refused = await alice.get("/failures")
        assert (refused.status_code, refused.json()) == (403, without_queues.json())

        await site.allow("allow alice describe topic:tasks.queue.secret")
        assert "may not read topic:tasks.queue.secret" in (await alice.get("/failures")).text
        await site.allow("allow alice read topic:tasks.queue.open")
        assert (await alice.get("/failures")).json()["unreadable_queues"] == ["secret"]


async def test_a_schedule_runs_now_and_keeps_its_next_tick(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root:
        path = "/topics/reports/schedules/nightly"
        assert (await root.post(f"{path}/run")).json()["code"] == "UNKNOWN_SCHEDULE"
        schedule = (await root.put(path, json={"cron": "0 3 * * *", "value": "sales"})).json()

        assert (await root.post(f"{path}/run")).json() == {"partition": 0, "offset": 0}
        (record,) = (await root.get("/topics/reports/records")).json()["records"]
        assert (record["value"], record["headers"][0]) == ("sales", {"name": "logmq-schedule", "value": "nightly"})
        assert (await root.get("/schedules")).json()["schedules"] == [schedule]


async def listed(client: httpx2.AsyncClient) -> dict[str, tuple[list[str], Any]]:
    """The queues and the schedule of each task."""
    return {one["task"]: (one["queues"], one["schedule"]) for one in (await client.get("/tasks")).json()["tasks"]}


async def test_a_task_is_listed_once_it_has_jobs_or_a_schedule(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        await enqueue(root, "default", "delayed", delay_ms=60_000)
        assert await listed(root) == {"delayed": (["default"], None)}

        await enqueue(root, "default", "waiting", headers={"logmq-job-after": new_uuid(1)})
        await enqueue(root, "secret", "ready")
        for name, task in ("task:nightly", "nightly"), ("report-7", "report"):
            schedule = {"cron": "0 3 * * *", "value": {"task": task}, "is_task": True}
            assert (await root.put(f"/topics/tasks.queue.secret/schedules/{name}", json=schedule)).is_success
        assert await listed(root) == {
            "delayed": (["default"], None),
            "waiting": (["default"], None),
            "ready": (["secret"], None),
            "nightly": (["secret"], {"topic": "tasks.queue.secret", "name": "task:nightly"}),
            "report": (["secret"], None),
        }

        await site.allow("allow alice describe group:tasks", "allow alice describe topic:tasks.queue.default")
        assert list(await listed(alice)) == ["delayed", "waiting"]


async def test_a_long_backlog_is_read_in_several_requests_and_only_once(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logmq.broker.queues.operations.failures.JOB_SEARCH_TIME_S", 0)
    records = [{"value": {"task": task}} for task in ["common"] * 600 + ["rare"]]
    await enqueue(http.client, "default", "common")
    assert (await http.client.post("/topics/tasks.queue.default/records", json={"records": records})).is_success

    answers = [(await http.client.get("/tasks")).json() for _ in range(4)]
    assert [one.get("is_counting", False) for one in answers] == [True, True, False, False]
    assert [len(one["tasks"]) for one in answers] == [1, 1, 2, 2]


async def test_a_listing_does_not_wait_for_the_end_of_a_huge_backlog(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logmq.broker.queues.records.task_names.TASK_LIST_EXAMINED_MAX", 200)
    records = [{"value": {"task": task}} for task in ["common"] * 300 + ["rare"]]
    await enqueue(http.client, "default", "common")
    assert (await http.client.post("/topics/tasks.queue.default/records", json={"records": records})).is_success
    assert [list(await listed(http.client)) for _ in range(2)] == [["common"], ["common", "rare"]]


async def test_the_waiting_jobs_of_celery_are_listed_by_their_task(http: HttpStage) -> None:
    envelope = json.dumps({"headers": {"task": "shop.mail", "id": new_uuid(1)}, "properties": {}})
    record = {"value": [[], {}, {}], "headers": {"celery": envelope}}
    assert (await http.client.post("/topics/celery.queue.default/records", json={"records": [record]})).is_success
    assert (await http.client.put("/groups/celery/queues/celery.queue.default")).is_success
    assert [one["task"] for one in (await http.client.get("/tasks?group=celery")).json()["tasks"]] == ["shop.mail"]
