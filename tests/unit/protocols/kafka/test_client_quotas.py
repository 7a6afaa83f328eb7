"""Quotas as Kafka's admin clients see and change them."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

from logmq.security.quotas import Quota
from logmq.wire.principals import Principal

ALICE = {"entity_type": "user", "entity_name": "alice"}
EVERYBODY = {"entity_type": "user", "entity_name": None}
EXACT, DEFAULT, ANY = range(3)


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        yield session


def put(key: str, value: float) -> dict[str, Any]:
    return {"key": key, "value": value, "remove": False}


def take(key: str) -> dict[str, Any]:
    return {"key": key, "value": 0.0, "remove": True}


async def alter(client: AdminSession, entity: Any, *ops: Any, only: bool = False, version: int = 1) -> tuple[Any, str]:
    entities = entity if isinstance(entity, list) else [entity]
    answer = await client.ask(
        "alter_client_quotas", version, entries=({"entity": entities, "ops": ops},), validate_only=only
    )
    (entry,) = answer.entries
    return entry.error_code, entry.error_message or ""


async def describe(client: AdminSession, *components: Any, strict: bool = False, version: int = 1) -> dict[Any, Any]:
    answer = await client.ask("describe_client_quotas", version, components=components, strict=strict)
    assert answer.error_code is ErrorCode.none, answer.error_message
    return {entry.entity[0].entity_name: {each.key: each.value for each in entry.values} for entry in answer.entries}


def match(entity_type: str, match_type: int, name: str | None = None) -> dict[str, Any]:
    return {"entity_type": entity_type, "match_type": match_type, "match": name}


@pytest.mark.parametrize("version", [0, 1])
async def test_quotas_are_set_and_shown(client: AdminSession, version: int) -> None:
    """For a single user and for the default; they take effect at once."""
    ops = put("producer_byte_rate", 1000), put("consumer_byte_rate", 2000)
    assert await alter(client, ALICE, *ops, version=version) == (ErrorCode.none, "")
    assert (await alter(client, EVERYBODY, put("consumer_byte_rate", 5), version=version))[0] is ErrorCode.none
    assert await describe(client, version=version) == {
        "alice": {"producer_byte_rate": 1000.0, "consumer_byte_rate": 2000.0},
        None: {"consumer_byte_rate": 5.0},
    }
    assert client.context.security.quotas.effective(Principal("bob")) == Quota(None, 5)


async def test_a_filter_shows_what_it_names(client: AdminSession) -> None:
    """A user by name, the default, or both; nothing matches a client id."""
    await alter(client, ALICE, put("producer_byte_rate", 1))
    await alter(client, EVERYBODY, put("producer_byte_rate", 2))
    assert list(await describe(client, match("user", EXACT, "alice"))) == ["alice"]
    assert list(await describe(client, match("user", EXACT, "bob"))) == []
    assert list(await describe(client, match("user", DEFAULT))) == [None]
    assert set(await describe(client, match("user", ANY), strict=True)) == {"alice", None}
    assert await describe(client, match("client-id", ANY)) == {}
    assert await describe(client, match("user", ANY), match("client-id", ANY)) == {}
    assert await describe(client, strict=True) == {}


async def test_a_rate_is_removed(client: AdminSession) -> None:
    """The other rate stays; without any rate the entity is gone."""
    await alter(client, ALICE, put("producer_byte_rate", 1), put("consumer_byte_rate", 2))
    await alter(client, ALICE, take("producer_byte_rate"))
    assert await describe(client) == {"alice": {"consumer_byte_rate": 2.0}}
    await alter(client, ALICE, take("consumer_byte_rate"))
    assert await describe(client) == {}


async def test_only_validated_is_not_changed(client: AdminSession) -> None:
    """But an invalid change is refused."""
    assert (await alter(client, ALICE, put("producer_byte_rate", 1), only=True))[0] is ErrorCode.none
    assert (await alter(client, ALICE, put("producer_byte_rate", 0), only=True))[0] is ErrorCode.invalid_request
    assert await describe(client) == {}


@pytest.mark.parametrize(
    ("entity", "op", "words"),
    [
        (ALICE, put("producer_byte_rate", 0), "cannot be 0: use whole bytes per second, 1 or more"),
        (ALICE, put("producer_byte_rate", -1), "1 or more"),
        (ALICE, put("producer_byte_rate", 1.5), "whole number of bytes"),
        (ALICE, put("producer_byte_rate", float("inf")), "whole number of bytes"),
        (ALICE, put("producer_byte_rate", float("nan")), "whole number of bytes"),
        (ALICE, put("producer_byte_rate", 1e300), "1 or more"),
        (ALICE, put("request_percentage", 10), "Unsupported quota 'request_percentage'"),
        ({"entity_type": "client-id", "entity_name": "x"}, put("producer_byte_rate", 1), "Only user quotas"),
        ({"entity_type": "ip", "entity_name": "10.0.0.1"}, put("connection_creation_rate", 1), "Only user quotas"),
        ([ALICE, {"entity_type": "client-id", "entity_name": "x"}], put("producer_byte_rate", 1), "Only user quotas"),
        ([], put("producer_byte_rate", 1), "Only user quotas"),
        ({"entity_type": "user", "entity_name": ""}, put("producer_byte_rate", 1), "printable"),
        ({"entity_type": "user", "entity_name": "a\nb"}, put("producer_byte_rate", 1), "printable"),
        ({"entity_type": "user", "entity_name": "x" * 600}, put("producer_byte_rate", 1), "printable"),
    ],
)
async def test_what_cannot_be_is_refused_in_words(client: AdminSession, entity: Any, op: Any, words: str) -> None:
    """Including a quota of zero, as in Kafka; nothing is stored."""
    code, message = await alter(client, entity, op)
    assert code is ErrorCode.invalid_request
    assert words in message
    assert await describe(client) == {}


async def test_what_is_named_twice_is_refused(client: AdminSession) -> None:
    """A rate within an entry, or an entity within a request, since the order has no meaning."""
    rates = put("producer_byte_rate", 1), put("producer_byte_rate", 2)
    assert (await alter(client, ALICE, *rates))[0] is ErrorCode.invalid_request
    entries = tuple({"entity": [ALICE], "ops": [rate]} for rate in rates)
    answer = await client.ask("alter_client_quotas", entries=entries, validate_only=False)
    assert [entry.error_code for entry in answer.entries] == [ErrorCode.invalid_request] * 2
    for components in ((match("user", ANY), match("user", DEFAULT)), (match("user", 7),), (match("user", EXACT),)):
        refused = await client.ask("describe_client_quotas", components=components, strict=False)
        assert (refused.error_code, refused.entries) == (ErrorCode.invalid_request, None)
    refused = await client.ask("describe_client_quotas", components=(match("planet", ANY),), strict=False)
    assert refused.error_code is ErrorCode.unsupported_version
