"""Access rules, quotas and the audit log cover subjects."""

import logging
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.unit.protocols.http import test_rights
from tests.unit.protocols.http.registry.stage import Api, holding, opened, record, without_worker_processes
from tests.unit.protocols.http.secured_site import Site

from logmq.protocols.http.registry.routes import ROUTES

ONE, TWO = record("A", "a"), record("A", "a", "b")
PAGE = Path(__file__).parents[5] / "docs" / "reference" / "schema-registry.md"


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    with without_worker_processes():
        async with test_rights.opened(tmp_path) as made:
            root = Api(made.client("root"))
            await root.register("A", ONE)
            await root.register("secret", TWO)
            yield made


def test_the_reference_lists_every_call_with_its_rights() -> None:
    rows = re.findall(r"^\| (`[A-Z]+ /.*?) \| (.*?) \|", PAGE.read_text(), re.MULTILINE)
    found = {call: rights for calls, rights in rows for call in re.findall("`(.*?)`", calls)}
    assert found == {route.name: route.rights.words for route in ROUTES}


async def test_each_call_needs_its_right_and_no_other(site: Site) -> None:
    """A refusal is the same whether or not the subject exists."""
    alice = Api(site.client("alice"))
    for route in [one for one in ROUTES if one.rights.required]:
        ((operation, kind),) = [str(right).split() for right in route.rights.required]
        call, body = route.name.format(subject="A", version=9), {"schema": "{"}
        await site.deny_all()
        assert await alice.error(call, body) == await alice.error(call.replace("/A", "/none"), body) == 40301, call
        await site.allow(f"allow User:alice {operation} {'cluster' if kind == 'cluster' else 'subject:A*'}")
        assert (await alice.send(call, body)).status_code != 403, call


async def test_a_user_sees_only_its_subjects(site: Site) -> None:
    alice, root = Api(site.client("alice")), Api(site.client("root"))
    await root.register("hidden", ONE)
    await root.register("B", **holding("B", "A"))
    await site.allow("allow User:alice read subject:A", "allow User:alice all topic:*")
    assert await alice("GET /subjects") == await alice("GET /schemas/ids/1/subjects") == ["A"]
    assert [one["subject"] for one in await alice("GET /schemas")] == ["A"]
    assert await alice("GET /subjects/A/versions/1/referencedby") == []
    assert "subject" not in await alice("GET /schemas/ids/1?subject=hidden")
    guid = (await root("GET /schemas/ids/2"))["guid"]
    for path in ("ids/2", "ids/2/schema", "ids/2/subjects", "ids/2/versions", f"guids/{guid}", f"guids/{guid}/ids"):
        refusal = await alice.send(f"GET /schemas/{path}")
        assert refusal.status_code == 403 and "secret" not in refusal.text


async def test_the_refusal_of_an_id_says_how_to_allow_it(site: Site) -> None:
    alice = Api(site.client("alice"))
    await site.allow("allow User:alice describe subject:A")
    assert "logmq acl add User:alice read subject:A" in (await alice.send("GET /schemas/ids/1")).text
    hidden = await alice.send("GET /schemas/ids/2")
    assert "GET /schemas/ids/2/subjects" in hidden.text and "acl add" not in hidden.text


async def test_aliases_and_resolved_schemas_reveal_no_other_subject(site: Site) -> None:
    alice = Api(site.client("alice"))
    await Api(site.client("root")).register("B", **holding("B", "A"))
    await site.allow("allow User:alice all subject:own", "allow User:alice read subject:B")
    await alice("PUT /config/own", {"alias": "secret"})

    for call in ("GET /subjects/own/versions/1", "DELETE /subjects/own", "GET /subjects/B/versions/1?format=resolved"):
        assert await alice.error(call) == 40301
    assert await alice("GET /schemas?subjectPrefix=own&aliases=true") == []


async def test_a_writer_cannot_reach_beyond_its_subjects(site: Site) -> None:
    alice = Api(site.client("alice"))
    await site.allow(
        "allow User:alice write subject:B", "allow User:alice all subject:own", "allow User:alice all subject::.:"
    )
    assert await alice.error("POST /subjects/B/versions", holding("B", "A")) == 40301
    assert await alice.error("POST /subjects/B/versions?force=true", {"schema": ONE}) == 40301
    assert await alice.error("PUT /config/:.:", {"compatibility": "NONE"}) == 40301
    await alice("PUT /mode/own", {"mode": "IMPORT"})
    assert await alice.error("POST /subjects/own/versions", {"schema": ONE, "id": 50}) == 40301
    await site.allow("allow User:alice read subject:A")
    assert await alice.register("B", **holding("B", "A")) == 3


async def test_one_user_cannot_fill_the_registry(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logmq.broker.registry.coordinator.REGISTRY_PER_OWNER_SIZE_MAX", 1500)
    await site.allow("allow User:* all subject:*")
    alice = Api(site.client("alice"))
    await alice.register("s", record("S"))
    assert await alice.error("POST /subjects/t/versions", {"schema": record("T")}) == 42205
    assert await alice.error("PUT /config/t", {"normalize": True}) == 42205
    await Api(site.client("bob")).register("t", record("T"))


async def test_changes_and_refusals_are_audited(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    """A registration that finds its schema already there changes nothing."""
    caplog.set_level(logging.INFO, "logmq.audit")
    root = Api(site.client("root"))
    for _ in range(2):
        await root.register("A", TWO)
    await root("PUT /mode/A", {"mode": "READWRITE"})
    await root("DELETE /subjects/A/versions/latest")
    await root("DELETE /subjects/A/versions/2?permanent=true")
    await Api(site.client("alice")).error("DELETE /subjects/A")
    assert [(one.message, vars(one)["outcome"], vars(one)["target"]) for one in caplog.records] == [
        ("schema.register", "done", "A/2"),
        ("schema.mode", "done", "A READWRITE"),
        ("schema.delete", "done", "A/2"),
        ("schema.purge", "done", "A/2"),
        ("schema.delete", "refused", "A"),
    ]


async def test_clients_log_in_with_basic_and_get_errors_in_their_format(tmp_path: Path) -> None:
    async with opened(tmp_path, authentication="required", superusers=("alice",)) as (http, api):
        await http.context.security.users.add("alice", "correct horse battery")
        assert await api.error("GET /subjects") == 401
        assert (await http.client.get("/subjects", auth=("alice", "correct horse battery"))).json() == []


async def test_requests_and_responses_count_against_quotas(tmp_path: Path) -> None:
    async with opened(tmp_path, produce_rate_max_bytes=1024, fetch_rate_max_bytes=1024) as (http, api):
        await api.register("s", record("A", "x" * 50_000))
        assert await api.error("POST /subjects/s", {"schema": ONE}) == await api.error("GET /schemas/ids/1") == 429
        http.clock.seconds += 60
        await api("GET /schemas/ids/1")
