"""The rights that the calls about a tree need for its queues, and their lines in the audit log; on the real broker."""

import logging
from pathlib import Path

import pytest
from tests.unit.protocols.http.secured_site import opened

from logmq.records.job_headers import TREE
from logmq.wire.job_records import new_uuid

ROOT = new_uuid(1_700_000_000_000)
PATH = f"/groups/shop/trees/{ROOT}"
CALLS = [("GET", PATH), ("POST", f"{PATH}/retry"), ("POST", f"{PATH}/cancel"), ("GET", f"{PATH}?timeout_ms=60000")]


async def test_a_client_needs_the_right_to_read_every_queue_with_members(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        for topic, uuid in (("shop.queue.default", ROOT), ("shop.queue.payroll", new_uuid(1_700_000_000_000))):
            record = {"value": f'{{"task":"a","id":"{uuid}"}}', "headers": {TREE: ROOT}}
            assert (await root.post(f"/topics/{topic}/records", json={"records": [record]})).is_success
            assert (await root.put(f"/groups/shop/queues/{topic}")).is_success

        async def statuses() -> set[int]:
            return {(await alice.request(*call)).status_code for call in CALLS}

        await site.allow("allow alice read group:shop", "allow alice read topic:shop.queue.default")
        assert await statuses() == {404}
        other = new_uuid(1_700_000_000_000)
        hidden, missing = await alice.get(PATH), await alice.get(PATH.replace(ROOT, other))
        assert hidden.text == missing.text.replace(other, ROOT)

        await site.allow("allow alice describe topic:shop.queue.payroll")
        assert await statuses() == {403}
        assert (await root.get(PATH)).json()["state"] == "running"

        await site.allow("allow alice read topic:shop.queue.payroll")
        caplog.set_level(logging.INFO, "logmq.audit")
        caplog.clear()
        assert await statuses() == {200}
        assert [(one.getMessage(), vars(one)["target"]) for one in caplog.records if one.name == "logmq.audit"] == [
            ("tree.retry", f"shop/{ROOT}"),
            ("tree.cancel", f"shop/{ROOT}"),
        ]


async def test_the_list_has_only_the_trees_whose_queues_a_client_may_all_read(tmp_path: Path) -> None:
    """Neither a hidden tree nor its uuid in a cursor shows, and a hidden tree does not shorten a page."""
    older, newer, mixed, hidden = [new_uuid(1_700_000_000_000 + number) for number in range(4)]
    jobs = [("default", uuid, uuid) for uuid in (older, newer, mixed)]
    jobs += [("payroll", hidden, hidden), ("payroll", new_uuid(1_700_000_000_000), mixed)]
    async with opened(tmp_path) as site, site.client("root") as root, site.client("alice") as alice:
        for queue, uuid, tree in jobs:
            record = {"value": f'{{"task":"a","id":"{uuid}"}}', "headers": {TREE: tree}}
            assert (await root.post(f"/topics/shop.queue.{queue}/records", json={"records": [record]})).is_success
            assert (await root.put(f"/groups/shop/queues/shop.queue.{queue}")).is_success

        async def page(query: str = "") -> tuple[list[str], str | None]:
            answer = (await alice.get(f"/groups/shop/trees?{query}")).json()
            return [tree["root"] for tree in answer["trees"]], answer["next"]

        await site.allow("allow alice describe group:shop", "allow alice describe topic:shop.queue.payroll")
        assert await page() == ([], None)
        await site.allow("allow alice read topic:shop.queue.default")
        assert await page("limit=1") == ([newer], f"open.{newer}")
        assert await page(f"limit=1&after=open.{newer}") == ([older], None)
        await site.allow("allow alice read topic:shop.queue.payroll")
        assert await page() == ([hidden, mixed, newer, older], None)

        for query in ("after=open.x", "after=x", "limit=0", "limit=201", "state=running"):
            assert (await alice.get(f"/groups/shop/trees?{query}")).status_code == 400
        for query, detail in {
            "after=zzz": "'after' cannot be 'zzz' (pagination cursor: the `next` of the previous page)",
            "state=running": "'state' cannot be 'running'; use one of cancelled, done, failed, open",
        }.items():
            assert (await alice.get(f"/groups/shop/trees?{query}")).json()["detail"] == detail
        assert (await root.get("/groups/other/trees")).json() == {"trees": [], "next": None}
