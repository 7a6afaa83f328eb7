"""The rights that each HTTP call needs, and that a client without them learns nothing."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client
from tests.unit.protocols.http.live_session import KeptOutput
from tests.unit.protocols.http.secured_site import Site, opened

from logmq.protocols.http.live.events import SERVER_SENT_EVENTS
from logmq.protocols.http.live.hub import Hub, Selection
from logmq.protocols.http.live.key_subscription import KeySubscription
from logmq.protocols.http.live.positions import at_offset
from logmq.protocols.http.live.subscription import LiveSubscription
from logmq.protocols.http.records.key_follower import KeyFollower
from logmq.protocols.http.records.stored_records import RecordView
from logmq.protocols.http.routes import API_ROUTES

NEEDS = {route.name: route.rights for route in API_ROUTES}


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with opened(tmp_path) as site:
        site.context.broker.store.finish_drops_of(site.context.broker.topics._meta)  # backups read its Meta
        async with site.client("root") as root:
            assert (await root.post("/topics/orders/records", json={"value": "one"})).status_code == 200
            assert (await root.put("/streams/events", content=b"")).status_code == 201
            offsets = [{"topic": "orders", "partition": 0, "offset": 0}]
            assert (await root.put("/groups/billing/offsets", json={"offsets": offsets})).status_code == 200
        yield site


RULE = {
    "permission": "allow",
    "principal": "User:bob",
    "operation": "read",
    "resource_type": "topic",
    "resource_name": "orders",
}
V2 = {"content-type": "application/vnd.kafka.json.v2+json"}
OFFSETS = {"offsets": [{"topic": "orders", "partition": 0, "offset": 0}]}
TREE = "/groups/shop/trees/01a2c019-c21a-786c-8000-000000000000"
QUEUE, MAILERS = "/groups/{group}/queues/{topic}", "/groups/mailers/queues/orders"
WORK = ["read group:mailers", "read topic:orders"]

CALLS: dict[str, tuple[str, dict[str, Any], list[str]]] = {
    "POST /topics/{topic}/records": ("/topics/orders/records", {"json": {"value": "x"}}, ["write topic:orders"]),
    "GET /topics/{topic}/records": ("/topics/orders/records", {}, ["read topic:orders"]),
    "GET /topics/{topic}/records/{offset}": ("/topics/orders/records/0", {}, ["read topic:orders"]),
    "PUT /topics/{topic}/schedules/{schedule}": (
        "/topics/orders/schedules/s",
        {"json": {"every_ms": 60_000, "value": "x"}},
        ["write topic:orders"],
    ),
    "DELETE /topics/{topic}/schedules/{schedule}": ("/topics/orders/schedules/s", {}, ["write topic:orders"]),
    "POST /topics/{topic}/schedules/{schedule}/run": ("/topics/orders/schedules/s/run", {}, ["write topic:orders"]),
    **{
        f"GET {path}": (f"{path}?queue=a", {}, ["describe group:tasks", f"{operation} topic:tasks.queue.a"])
        for path, operation in (
            ("/tasks", "describe"),
            ("/tasks/history", "describe"),
            ("/workers", "describe"),
            ("/jobs", "read"),
            ("/failures", "read"),
        )
    },
    **{
        f"POST {path}": (path, {"json": {"task": "t", "queue": "a"}}, ["read group:tasks", "read topic:tasks.queue.a"])
        for path in ("/jobs/retry", "/jobs/cancel")
    },
    "GET /groups/{group}/limits": ("/groups/shop/limits", {}, ["describe_configs group:shop"]),
    "PUT /groups/{group}/limits/{limit}": (
        "/groups/shop/limits/a",
        {"json": {"rate": 2}},
        ["alter_configs group:shop"],
    ),
    "DELETE /groups/{group}/limits/{limit}": ("/groups/shop/limits/a", {}, ["alter_configs group:shop"]),
    "POST /groups/{group}/keys/{hash}/resume": (f"/groups/shop/keys/{'0' * 16}/resume", {}, ["read group:shop"]),
    "GET /groups/{group}/trees": ("/groups/shop/trees", {}, ["describe group:shop"]),
    "GET /groups/{group}/trees/{root}": (TREE, {}, ["describe group:shop"]),
    "POST /groups/{group}/trees/{root}/cancel": (f"{TREE}/cancel", {}, ["read group:shop"]),
    "POST /groups/{group}/trees/{root}/retry": (f"{TREE}/retry", {}, ["read group:shop"]),
    "GET /outboxes": ("/outboxes?group=shop", {}, ["describe group:shop"]),
    "PUT /groups/{group}/outboxes/{outbox}": ("/groups/shop/outboxes/a", {"json": {}}, ["read group:shop"]),
    "POST /groups/{group}/outboxes/{outbox}/cancel": ("/groups/shop/outboxes/a/cancel", {}, ["read group:shop"]),
    "DELETE /groups/{group}/outboxes/{outbox}": ("/groups/shop/outboxes/a", {}, ["delete group:shop"]),
    "GET /backup": ("/backup", {}, ["describe cluster"]),
    "POST /backup/copies": ("/backup/copies", {}, ["alter cluster"]),
    "POST /topics/{topic}/conversion": ("/topics/orders/conversion", {}, ["alter topic:orders"]),
    "POST /topics/{topic}/copies": (
        "/topics/orders/copies",
        {"json": {"to": "new"}},
        ["read topic:orders", "describe_configs topic:orders", "create topic:new", "write topic:new"],
    ),
    "GET /topics/{topic}/search": ("/topics/orders/search?query=one", {}, ["read topic:orders"]),
    "POST /topics": ("/topics", {"json": {"name": "new"}}, ["create topic:new"]),
    "GET /topics/{topic}": ("/topics/orders", {}, ["describe topic:orders"]),
    "PATCH /topics/{topic}": (
        "/topics/orders",
        {"json": {"partitions": 2, "settings": {"retention.ms": "1d"}}},
        ["alter topic:orders", "alter_configs topic:orders"],
    ),
    "DELETE /topics/{topic}": ("/topics/orders", {}, ["delete topic:orders"]),
    "DELETE /topics/{topic}/records": ("/topics/orders/records", {}, ["delete topic:orders"]),
    "GET /groups/{group}": ("/groups/billing", {}, ["describe group:billing"]),
    "DELETE /groups/{group}": ("/groups/billing", {}, ["delete group:billing"]),
    "GET /groups/{group}/offsets": ("/groups/billing/offsets", {}, ["describe group:billing"]),
    "PUT /groups/{group}/offsets": (
        "/groups/billing/offsets",
        {"json": OFFSETS},
        ["read group:billing", "read topic:orders"],
    ),
    "DELETE /groups/{group}/offsets": (
        "/groups/billing/offsets?topic=orders",
        {},
        ["delete group:billing", "read topic:orders"],
    ),
    "POST /groups/{group}/reset": (
        "/groups/billing/reset",
        {"json": {"topic": "orders", "to": "earliest"}},
        ["read group:billing", "read topic:orders"],
    ),
    "GET /groups/{group}/settings": ("/groups/billing/settings", {}, ["describe_configs group:billing"]),
    "PATCH /groups/{group}/settings": (
        "/groups/billing/settings",
        {"json": {"settings": {"errors.deadletterqueue.topic.name": "failed"}}},
        ["alter_configs group:billing", "write topic:failed"],
    ),
    "GET /groups/{group}/queues": ("/groups/mailers/queues", {}, ["describe group:mailers"]),
    f"GET {QUEUE}": (MAILERS, {}, ["describe group:mailers", "describe topic:orders"]),
    f"PUT {QUEUE}": (MAILERS, {}, WORK),
    f"DELETE {QUEUE}": (MAILERS, {}, ["delete group:mailers", "read topic:orders"]),
    f"GET {QUEUE}/jobs": (f"{MAILERS}/jobs?state=ready", {}, ["describe group:mailers", "read topic:orders"]),
    f"GET {QUEUE}/keys": (f"{MAILERS}/keys", {}, ["describe group:mailers", "read topic:orders"]),
    f"GET {QUEUE}/jobs/{{job}}": (f"{MAILERS}/jobs/0-0", {}, ["describe group:mailers", "read topic:orders"]),
    f"GET {QUEUE}/jobs/{{job}}/parents": (
        f"{MAILERS}/jobs/0-0/parents",
        {},
        ["describe group:mailers", "read topic:orders"],
    ),
    f"POST {QUEUE}/jobs/{{job}}/rerun": (
        f"{MAILERS}/jobs/0-0/rerun",
        {},
        ["describe group:mailers", "read topic:orders", "write topic:orders"],
    ),
    "POST /topics/{topic}/webhook": ("/topics/orders/webhook", {"content": b"x"}, ["write topic:orders"]),
    f"GET {QUEUE}/history": (f"{MAILERS}/history", {}, ["describe group:mailers", "describe topic:orders"]),
    **{
        f"POST {QUEUE}/{verb}": (f"{MAILERS}/{verb}", {"json": {}}, WORK)
        for verb in (
            "take",
            "done",
            "retry",
            "reject",
            "release",
            "extend",
            "progress",
            "bookmark",
            "jobs/retry",
            "jobs/cancel",
            "pause",
            "resume",
        )
    },
    "GET /acls": ("/acls", {}, ["describe cluster"]),
    "POST /acls": ("/acls", {"json": {"rules": [RULE]}}, ["alter cluster"]),
    "DELETE /acls": ("/acls?principal=User:bob", {}, ["alter cluster"]),
    "GET /users": ("/users", {}, ["describe cluster"]),
    "POST /users": ("/users", {"json": {"user": "carol", "password": "correct horse"}}, ["alter cluster"]),
    "DELETE /users/{user}": ("/users/carol", {}, ["alter cluster"]),
    "PUT /users/{user}/password": ("/users/carol/password", {"json": {"password": "correct horse"}}, ["alter cluster"]),
    "POST /tokens": ("/tokens", {"json": {"user": "carol", "name": "nightly"}}, ["alter cluster"]),
    "DELETE /tokens/{user}/{name}": ("/tokens/carol/nightly", {}, ["alter cluster"]),
    "GET /quotas": ("/quotas", {}, ["describe_configs cluster"]),
    "PUT /quotas/default": ("/quotas/default", {"json": {"produce": 1_000_000}}, ["alter_configs cluster"]),
    "DELETE /quotas/default": ("/quotas/default", {}, ["alter_configs cluster"]),
    "PUT /quotas/users/{user}": ("/quotas/users/carol", {"json": {"fetch": 1_000_000}}, ["alter_configs cluster"]),
    "DELETE /quotas/users/{user}": ("/quotas/users/carol", {}, ["alter_configs cluster"]),
    "GET /broker/settings": ("/broker/settings", {}, ["describe_configs cluster"]),
    "GET /broker/statistics": ("/broker/statistics", {}, ["describe cluster"]),
    "GET /metrics": ("/metrics", {}, ["describe cluster"]),
    "GET /cluster/status": ("/cluster/status", {}, ["alter cluster"]),
    "POST /cluster/confirm": ("/cluster/confirm", {}, ["alter cluster"]),
    "GET /cluster": ("/cluster", {}, ["describe cluster"]),
    "POST /transactions": (
        "/transactions",
        {
            "json": {
                "records": [{"topic": "orders", "value": 1}],
                "offsets": [{"group": "billing", "topic": "orders", "partition": 0, "offset": 1}],
            }
        },
        ["write topic:orders", "read group:billing", "read topic:orders"],
    ),
    "GET /topics/{topic}/keys/{key}": ("/topics/orders/keys/k", {}, ["read topic:orders"]),
    "GET /topics/{topic}/keys/{key}/records": ("/topics/orders/keys/k/records", {}, ["read topic:orders"]),
    "POST /topics/{topic}/partitioner": ("/topics/orders/partitioner", {"json": {"keys": []}}, ["write topic:orders"]),
    "GET /topics/{topic}/partitioner": ("/topics/orders/partitioner", {}, ["describe topic:orders"]),
    "POST /topics/{topic}": (
        "/topics/orders",
        {"json": {"records": [{"value": 1}]}, "headers": V2},
        ["write topic:orders"],
    ),
    "POST /topics/{topic}/partitions/{partition}": (
        "/topics/orders/partitions/0",
        {"json": {"records": [{"value": 1}]}, "headers": V2},
        ["write topic:orders"],
    ),
    "POST /v3/clusters/{cluster}/topics/{topic}/records": (
        "/v3/clusters/x/topics/orders/records",
        {"json": {"value": {"type": "JSON", "data": 1}}},
        ["write topic:orders"],
    ),
    "PUT /streams/{topic}": (
        "/streams/fork",
        {"content": b"x", "headers": {"content-type": "text/plain", "stream-forked-from": "/streams/source"}},
        ["create topic:fork", "write topic:fork", "read topic:source"],
    ),
    "POST /streams/{topic}": (
        "/streams/events",
        {"content": b"x", "headers": {"content-type": "application/octet-stream"}},
        ["write topic:events"],
    ),
    "GET /streams/{topic}": ("/streams/events", {}, ["read topic:events"]),
    "DELETE /streams/{topic}": ("/streams/events", {}, ["delete topic:events"]),
}
LISTS = {"GET /topics", "GET /groups", "GET /queues", "GET /schedules", "GET /tokens", "GET /groups/{group}/jobs/{job}"}


def test_the_table_is_complete() -> None:
    """Each call that needs a right is tried here."""
    free = {kind for kind, rights in NEEDS.items() if rights.words.startswith("none")}
    assert set(CALLS) | free | LISTS | {"GET /topics/{topic}/stream"} == set(NEEDS)


@pytest.mark.parametrize("kind", CALLS)
async def test_a_call_needs_what_the_table_says(site: Site, kind: str) -> None:
    """It is refused if any one of its rights is missing, and allowed with exactly those rights."""
    path, given, rights = CALLS[kind]
    method = kind.partition(" ")[0]
    async with site.client("alice") as alice:
        for right in rights:
            operation, _, resource = right.partition(" ")
            assert f"{operation} {resource.partition(':')[0]}" in NEEDS[kind].words or "its source" in NEEDS[kind].words
            await site.allow(*[f"allow alice {other}" for other in rights if other != right])
            refused = await alice.request(method, path, **given)
            assert refused.status_code == 403, (right, refused.text)
            said = refused.json()
            assert f"User:alice may not {operation} {resource}" in (said.get("detail") or said["message"])
            assert said.get("code", "NOT_AUTHORIZED") == "NOT_AUTHORIZED"
            await site.deny_all()
        await site.allow(*[f"allow alice {right}" for right in rights])
        assert (await alice.request(method, path, **given)).status_code != 403


@pytest.mark.parametrize(
    "kind", [kind for kind, rights in NEEDS.items() if rights.words.startswith("none") and kind.startswith("GET")]
)
async def test_calls_without_rights_refuse_nobody(site: Site, kind: str) -> None:
    """Their responses contain nothing that the client may not see."""
    path = re.sub(r"\{\w+\}", site.context.broker.cluster_id, kind.partition(" ")[2])
    async with site.client("alice") as alice:
        answer = await alice.get(path)
        assert answer.status_code == 200
        if path == "/broker":
            assert (answer.json()["topic_count"], answer.json()["data_dir"]) == (0, "")


async def test_a_refusal_does_not_tell_what_exists(site: Site) -> None:
    """Existing and missing resources get the same response, also on the Durable Streams paths."""
    async with site.client("alice") as alice:
        for path in ("/topics/{}", "/topics/{}/records", "/streams/{}", "/v1/stream/{}", "/topics/{}/stream"):
            answers = [await alice.get(path.format(name)) for name in ("orders", "events", "nowhere")]
            assert [answer.status_code for answer in answers] == [403] * 3, path
            texts = [re.sub("orders|events|nowhere", "T", answer.text) for answer in answers]
            assert len(set(texts)) == 1
            assert (await alice.head(path.format("orders"))).status_code == 403


async def test_lists_hide_what_the_client_may_not_describe(site: Site) -> None:
    """Topics and groups that may not be described are in no list, nor a group's offsets in such topics."""
    async with site.client("root") as root, site.client("alice") as alice:
        await root.post("/topics/secret/records", json={"value": "x"})
        for group in ("billing", "hidden"):
            offsets = [{"topic": "secret", "partition": 0, "offset": 0}]
            assert (await root.put(f"/groups/{group}/offsets", json={"offsets": offsets})).status_code == 200
        await site.allow("allow alice read topic:orders", "allow alice describe group:billing")
        listed = (await alice.get("/topics")).json()
        assert ([topic["name"] for topic in listed["topics"]], listed["total"]) == (["orders"], 1)
        groups = (await alice.get("/groups")).json()
        assert [(each["group"], each["topic_count"]) for each in groups["groups"]] == [("billing", 1)]
        assert (await alice.get("/groups?topic=secret")).json()["groups"] == []
        for path in ("/groups/billing", "/groups/billing/offsets"):
            assert [each["topic"] for each in (await alice.get(path)).json()["offsets"]] == ["orders"]
        assert (await alice.get("/topics/orders")).json()["settings"] == []
        await site.allow("allow alice describe_configs topic:orders")
        assert (await alice.get("/topics/orders")).json()["settings"] != []


async def test_users_can_see_what_they_may_do(site: Site) -> None:
    """Topics, groups and the cluster list the allowed operations, so that the console can hide the others."""

    async def who() -> tuple[list[str], bool]:
        answer = (await alice.get("/whoami")).json()
        return answer["operations"], answer["creates_topics"]

    async with site.client("root") as root, site.client("alice") as alice:
        offsets = [{"topic": "orders", "partition": 0, "offset": 0}]
        await root.put("/groups/billing/offsets", json={"offsets": offsets})
        await site.allow("allow alice write topic:orders", "allow alice delete group:billing")
        assert (await alice.get("/topics/orders")).json()["operations"] == ["describe", "write"]
        assert (await alice.get("/groups/billing")).json()["operations"] == ["delete", "describe"]
        assert await who() == ([], False)
        await site.allow("allow alice create topic:mine.*", "allow alice alter cluster")
        assert await who() == (["alter", "describe"], True)


async def test_write_right_does_not_create_topics(site: Site) -> None:
    """With every way of producing, the first record creates a topic only if the user may create it."""
    ways: list[tuple[str, dict[str, Any]]] = [
        ("/topics/new/records", {"json": {"value": "x"}}),
        ("/topics/new/records", {"content": b"x", "headers": {"content-type": "text/plain"}}),
        ("/topics/new/records", {"content": b'{"value": 1}\n', "headers": {"content-type": "application/x-ndjson"}}),
        ("/topics/new", {"json": {"records": [{"value": 1}]}, "headers": V2}),
    ]
    async with site.client("alice") as alice:
        await site.allow("allow alice write topic:*")
        for path, given in ways:
            refused = await alice.post(path, **given)
            assert (refused.status_code, "may not create topic:new" in refused.text) == (403, True), refused.text
        report = await alice.post("/v3/clusters/x/topics/new/records", json={"value": {"type": "JSON", "data": 1}})
        assert "may not create topic:new" in report.text
        await site.allow("allow alice create topic:new")
        assert (await alice.post(*ways[0][:1], **ways[0][1])).status_code == 200


async def test_to_create_a_stream_is_not_to_take_over_a_topic(site: Site) -> None:
    """An expiring stream deletes its topic, so PUT on someone else's topic needs more than the right to create."""
    expiring = {"stream-ttl": "1"}
    async with site.client("alice") as alice, site.client("root") as root:
        await site.allow("allow alice create cluster")
        assert (await alice.put("/streams/own", headers=expiring)).status_code == 201
        refused = await alice.put("/streams/orders", headers={"stream-closed": "true"})
        assert (refused.status_code, "may not alter_configs topic:orders" in refused.text) == (403, True)
        await site.allow("allow alice alter_configs topic:orders")
        refused = await alice.put("/streams/orders", headers=expiring)
        assert (refused.status_code, "may not delete topic:orders" in refused.text) == (403, True)
        assert len((await root.get("/topics/orders/records")).json()["records"]) == 1
        assert (await alice.put("/streams/orders")).status_code == 201


async def test_a_live_stream_ends_with_the_right(site: Site) -> None:
    """It ends at once with a problem, and later records are not sent. Other changes of rules do not affect it."""
    await site.allow("allow alice read topic:orders")
    context, hub = site.context, Hub(site.context)
    session = context.security.session("http", "10.0.0.7", "alice")
    topic = context.broker.topics.get("orders")
    wanted = Selection(topic, None, RecordView(), None, SERVER_SENT_EVENTS)
    start = await at_offset(context, topic, None, "earliest")
    output = KeptOutput()
    async with (
        LiveSubscription(context, session, hub, wanted, start, output) as subscription,
        site.client("root") as root,
    ):
        await output.holds(1)
        await site.allow("allow alice read topic:other")
        await root.post("/topics/orders/records", json={"value": "two"})
        await output.holds(2)
        await site.deny_all()
        await asyncio.wait_for(subscription.ended, 30)
        await root.post("/topics/orders/records", json={"value": "three"})
    assert output.values == ["one", "two"]
    assert output.events[-1].data["code"] == "NOT_AUTHORIZED"
    hub.stopping.cancel()


async def test_followers_of_a_key_need_the_right_for_as_long_as_they_wait(site: Site) -> None:
    await site.allow("allow alice read topic:output")
    context = site.context
    session = context.security.session("http", "10.0.0.7", "alice")
    follower = KeyFollower(context.broker, "output", b"k")
    output = KeptOutput()
    async with site.client("root") as root, site.client("alice") as alice:
        await root.post("/topics/output/records", json={"key": "k", "value": "one"})
        poll = asyncio.create_task(alice.get("/topics/output/keys/k/records?position=latest&timeout_ms=30000"))
        await eventually(lambda: context.broker.key_feeds.by_topic)
        async with KeySubscription(context, session, follower, RecordView(), SERVER_SENT_EVENTS, output) as stream:
            await output.holds(1)
            await site.deny_all()
            await asyncio.wait_for(stream.ended, 30)
            await root.post("/topics/output/records", json={"key": "k", "value": "two"})
            assert (await poll).status_code == 403
        assert (await alice.get("/topics/missing/stream?key=k")).status_code == 403
    assert (output.values, output.events[-1].data["code"]) == (["one"], "NOT_AUTHORIZED")


@pytest.mark.parametrize("live", ["long-poll", "sse"])
async def test_a_durable_stream_ends_with_the_right(site: Site, live: str) -> None:
    """A reader that is waiting for more data is refused at once."""
    await site.allow("allow alice read topic:events")
    client = Client("GET", "/streams/events", f"offset=now&live={live}")
    async with site.running_as("alice", client) as task:
        if live == "sse":
            await eventually(lambda: b"event: control" in client.body)
        else:
            await asyncio.sleep(0.02)
        assert not task.done()
        await site.deny_all()
        await asyncio.wait_for(task, 30)
    assert b"NOT_AUTHORIZED" in client.body


async def test_a_copy_ends_with_the_right(site: Site) -> None:
    """Also while it waits for its user's quota; nothing of it is left."""
    await site.allow("allow alice all topic:*")
    client = Client("POST", "/topics/orders/copies", headers={"accept": "text/event-stream"})
    client.send(b'{"to": "copy"}', more=False)
    async with site.client("root") as root:
        await root.put("/quotas/default", json={"produce": 1})
        async with site.running_as("alice", client) as task:
            await eventually(lambda: b'"copied_records":1' in client.body)
            assert (await root.get("/topics/copy")).status_code == 200
            await site.deny_all()
            await asyncio.wait_for(task, 30)
        assert b"event: problem" in client.body and b"NOT_AUTHORIZED" in client.body
        assert (await root.get("/topics/copy")).status_code == 404


async def test_a_long_poll_hands_out_nothing_once_the_right_is_gone(site: Site) -> None:
    """A read that waited for records is refused when they come."""
    await site.allow("allow alice read topic:orders")
    client = Client("GET", "/topics/orders/records", "offset=latest&timeout_ms=20000")
    async with site.running_as("alice", client) as task, site.client("root") as root:
        await asyncio.sleep(0.02)
        await site.deny_all()
        await root.post("/topics/orders/records", json={"value": "later"})
        await asyncio.wait_for(task, 30)
    assert client.status == 403
    assert b"later" not in client.body


async def test_rules_are_shown_and_changed(site: Site) -> None:
    """Added rules are listed and can be filtered, removed ones are gone, and invalid ones are explained."""
    async with site.client("root") as root:
        prefixed = {**RULE, "resource_name": "ord", "pattern_type": "prefixed", "host": "10.0.0.7"}
        added = await root.post("/acls", json={"rules": [RULE, prefixed]})
        assert (added.status_code, added.json()["enforced"]) == (201, True)
        whole = [{**RULE, "pattern_type": "literal", "host": "*"}, prefixed]
        assert added.json()["rules"] == whole
        listed = (await root.get("/acls?resource_name=orders&pattern_type=match&resource_type=topic")).json()["rules"]
        assert sorted(listed, key=str) == sorted(whole, key=str)
        assert (await root.get("/acls?host=10.0.0.7")).json()["rules"] == [prefixed]
        assert (await root.delete("/acls?pattern_type=prefixed")).json()["rules"] == [prefixed]
        assert (await root.get("/acls")).json()["rules"] == whole[:1]
        for body, field in [
            ({"rules": [RULE, {**RULE, "resource_name": "o*s"}]}, "rules[1]"),
            ({"rules": [{**RULE, "principal": "b*"}]}, "rules[0]"),
            ({"rules": [{**RULE, "operation": "levitate"}]}, "rules[0]"),
            ({"rules": [{**RULE, "resource_type": "queue"}]}, "rules[0].resource_type"),
            ({"rules": []}, "rules"),
        ]:
            refused = await root.post("/acls", json=body)
            assert (refused.status_code, refused.json()["field"]) == (400, field), refused.text
        assert (await root.delete("/acls")).status_code == 400
        assert (await root.get("/acls?operation=levitate")).status_code == 400
