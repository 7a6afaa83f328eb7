"""The list of topics tells the job queue's own topics from the user's; on the real broker."""

from pathlib import Path

import httpx2
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.secured_site import opened

from logmq.broker.queue_topics import results_topic


async def roles(client: httpx2.AsyncClient) -> dict[str, str | None]:
    return {topic["name"]: topic["role"] for topic in (await client.get("/topics?roles=true")).json()["topics"]}


async def create(client: httpx2.AsyncClient, name: str, settings: dict[str, str] | None = None) -> None:
    assert (await client.post("/topics", json={"name": name, "settings": settings or {}})).is_success


async def finish_and_fail(client: httpx2.AsyncClient, group: str, topic: str) -> None:
    """One job of the queue returns a result, and another fails."""
    queue = f"/groups/{group}/queues/{topic}"
    assert (await client.post(f"/topics/{topic}/records", json={"records": [{"value": {"task": "a"}}] * 2})).is_success
    first, second = (await client.post(f"{queue}/take?count=2")).json()["jobs"]
    assert (await client.post(f"{queue}/done", json={"receipt": first["receipt"], "result": 1})).is_success
    assert (await client.post(f"{queue}/reject", json={"receipt": second["receipt"]})).is_success


async def test_the_topics_of_an_application_have_roles(http: HttpStage) -> None:
    """The topic of any other queue is the user's, unlike the two that the broker creates for that queue."""
    await finish_and_fail(http.client, "shop", "shop.queue.default")
    await finish_and_fail(http.client, "mailers", "emails")
    await create(http.client, "shop.declared", {"cleanup.policy": "compact"})
    await create(http.client, "shop.results", {"purpose": "outcomes"})
    expected = {
        "emails": None,
        "shop.queue.default": "jobs",
        "shop.declared": "bookkeeping",
        "shop.results": "bookkeeping",
        "dlq.emails.mailers": "failed_jobs",
        "dlq.shop.queue.default.shop": "failed_jobs",
        results_topic("mailers", "emails"): "results",
        results_topic("shop", "shop.queue.default"): "results",
    }
    await eventually(lambda: expected.keys() <= set(http.broker.topics.names()))

    assert await roles(http.client) == expected
    assert {topic["role"] for topic in (await http.client.get("/topics")).json()["topics"]} == {None}


async def test_a_name_alone_gives_no_role(http: HttpStage) -> None:
    """Nor does a dead-letter topic get one if the user has named it."""
    named = {"errors.deadletterqueue.topic.name": "rejects"}
    names = ["shop.queue.unused", "post.queue.in", "shop.results", "post.declared", "rejects", "dlq.orders.billing"]
    for name in [*names, "results.shop", "dlq.shop.queue.default.shop", "shop.queue.default"]:
        await create(http.client, name, {"cleanup.policy": "compact"} if name == "post.declared" else None)
    assert (await http.client.patch("/groups/shop/settings", json={"settings": named})).is_success
    assert (await http.client.put("/groups/shop/queues/shop.queue.default")).is_success
    assert (await http.client.put("/groups/shop/queues/post.queue.in")).is_success

    assert {name: role for name, role in (await roles(http.client)).items() if role} == {"shop.queue.default": "jobs"}


async def test_a_role_does_not_reveal_a_hidden_group(tmp_path: Path) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        await create(root, "shop.queue.default")
        assert (await root.put("/groups/shop/queues/shop.queue.default")).is_success

        await site.allow("allow alice read topic:shop.queue.default")
        assert await roles(alice) == {"shop.queue.default": None}
        await site.allow("allow alice describe group:shop")
        assert await roles(alice) == {"shop.queue.default": "jobs"}
