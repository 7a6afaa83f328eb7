"""An import from an awkward registry copies all that it can, and keeps the meaning of ids and configs."""

from collections.abc import Iterator

import pytest
from tests.integration.registry_calls import ask, register
from tests.unit.protocols.http.registry.stage import holding, without_worker_processes

import logmq
from logmq.cli.copying.registry_import import Import, read_registry
from logmq.client.address import parse_address
from logmq.client.http_link import HttpLink
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.registry.site import Site


@pytest.fixture
def source() -> Iterator[str]:
    with without_worker_processes(), logmq.Broker() as broker:
        register(broker.registry_url, "A")
        yield broker.registry_url


@pytest.fixture
def target(source: str) -> Iterator[str]:
    with logmq.Broker() as broker:
        yield broker.registry_url


async def copy(site: Site, target: str) -> list[str]:
    """Import, and return what was reported."""
    reported: list[str] = []
    async with HttpLink(parse_address(target), 10) as link:
        await Import(link, reported.append).run(await read_registry(site))
    return reported


async def test_an_inherited_level_stays_inherited(source: str, target: str) -> None:
    register(source, "B")
    ask(source, "PUT /config/A", {"normalize": True})
    ask(source, "PUT /config/B", {"normalize": True, "compatibility": "BACKWARD"})
    assert await copy(Site(source), target) == []

    ask(target, "PUT /config", {"compatibility": "FULL"})
    assert ask(target, "GET /config/A") == {"normalize": True, "compatibilityLevel": "FULL"}
    assert ask(target, "GET /config/B") == {"normalize": True, "compatibilityLevel": "BACKWARD"}


async def test_aliases_are_copied(source: str, target: str) -> None:
    ask(source, "PUT /config/other", {"alias": "A"})
    assert await copy(Site(source), target) == []
    assert ask(target, "GET /subjects/other/versions/1")["id"] == 1


async def test_the_id_of_a_deleted_schema_is_not_given_to_another(source: str, target: str) -> None:
    deleted_id = register(source, "B")
    ask(source, "DELETE /subjects/B")
    ask(source, "DELETE /subjects/B?permanent=true")
    await copy(Site(source), target)
    assert await copy(Site(source), target) == []
    assert register(target, "C") > deleted_id


async def test_an_unreadable_version_is_reported_and_can_be_imported_later(source: str, target: str) -> None:
    class Failing(Site):
        async def get(self, path: str) -> bytes:
            if path.startswith("/subjects/B/versions/1"):
                raise UndecodablePayload("status 422")
            return await super().get(path)

    register(source, "B")
    assert "B, version 1: status 422" in await copy(Failing(source), target)
    assert ask(target, "GET /subjects") == ["A"]

    register(target, "C")
    assert await copy(Site(source), target) == []
    assert ask(target, "GET /subjects") == ["A", "B", "C"]


async def test_a_reference_may_name_the_default_context(source: str, target: str) -> None:
    class Qualifying(Site):
        async def get(self, path: str) -> bytes:
            return (await super().get(path)).replace(b'"subject":"A"', b'"subject":":.:A"')

    ask(source, "POST /subjects/B/versions", holding("B", "A"))
    assert await copy(Qualifying(source), target) == []


def test_a_schema_whose_reference_is_gone_is_found(source: str) -> None:
    ask(source, "PUT /mode/B", {"mode": "IMPORT"})
    ask(source, "POST /subjects/B/versions", holding("B", "gone") | {"id": 5})
    assert ask(source, "POST /subjects/B", holding("B", "gone"))["id"] == 5


async def test_schemas_that_refer_to_each_other_are_copied(source: str, target: str) -> None:
    ask(source, "PUT /mode?force=true", {"mode": "IMPORT"})
    ask(source, "POST /subjects/B/versions", holding("B", "C") | {"id": 2, "version": 1})
    ask(source, "POST /subjects/C/versions", holding("C", "B") | {"id": 3, "version": 1})
    for _ in range(2):
        assert await copy(Site(source), target) == []
    assert ask(target, "GET /subjects") == ["A", "B", "C"]
