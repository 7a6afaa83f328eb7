"""DescribeAcls, CreateAcls and DeleteAcls, bytes in and bytes out."""

from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.rule_fields import NO_FILTER, RULE

from logmq.config import Config
from logmq.errors import DiskFull
from logmq.limits import ACL_COUNT_MAX
from logmq.security import rule_store
from logmq.wire.acl import parse_rule

VERSIONS = [1, 2, 3]


@pytest.fixture
async def root(tmp_path: Path) -> AsyncIterator[AdminSession]:
    config = Config(data_dir=tmp_path, authentication="required", superusers=("root",))
    async with admin_session(tmp_path, config) as session:
        yield session.as_user("root")


async def create(client: AdminSession, *rules: dict[str, Any], version: int = 3) -> list[ErrorCode]:
    response = await client.ask("create_acls", version, creations=rules)
    return [result.error_code for result in response.results]


async def describe(client: AdminSession, version: int = 3, **wanted: Any) -> list[str]:
    """The rules that match a filter, as `type name pattern principal operation`."""
    response = await client.ask("describe_acls", version, **{**NO_FILTER, **wanted})
    assert response.error_code is ErrorCode.none, response.error_message
    return [
        f"{each.resource_type} {each.resource_name} {each.pattern_type} {acl.principal} {acl.operation}"
        for each in response.resources
        for acl in each.acls
    ]


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_rule_comes_and_goes(root: AdminSession, version: int) -> None:
    """In every version, a rule can be created, described and deleted; creating it twice is not an error."""
    assert await create(root, RULE, {**RULE, "operation": 4}, RULE, version=version) == [ErrorCode.none] * 3
    assert await describe(root, version) == ["2 orders 3 User:bob 3", "2 orders 3 User:bob 4"]
    filters = ({**NO_FILTER, "operation": 3}, {**NO_FILTER, "principal_filter": "User:eve"})
    response = await root.ask("delete_acls", version, filters=filters)
    first, second = response.filter_results
    assert [(acl.principal, acl.operation) for acl in first.matching_acls] == [("User:bob", 3)]
    assert (second.error_code, second.matching_acls) == (ErrorCode.none, ())
    assert await describe(root, version) == ["2 orders 3 User:bob 4"]


async def test_rules_for_subjects_are_neither_shown_nor_deleted(root: AdminSession) -> None:
    """Kafka's clients do not know their type."""
    await root.allow("allow bob read subject:orders-value")
    assert await describe(root) == []
    await root.ask("delete_acls", 3, filters=(NO_FILTER,))
    assert parse_rule("allow bob read subject:orders-value") in root.context.security.rules.matching()


@pytest.mark.parametrize(
    "wrong",
    [
        {"resource_type": 0},
        {"resource_type": 1},
        {"resource_type": 6},
        {"resource_type": 100},
        {"principal": "User:bob "},
        {"resource_name": ""},
        {"resource_name": "or*"},
        {"resource_name": "*", "resource_pattern_type": 4},
        {"resource_name": "or/ders"},
        {"resource_type": 4, "resource_name": "orders", "operation": 8},
        {"resource_pattern_type": 1},
        {"resource_pattern_type": 2},
        {"principal": "bob"},
        {"principal": "Group:bob"},
        {"principal": "User:"},
        {"principal": "User:b*"},
        {"host": "example.com"},
        {"host": "10.0.*"},
        {"operation": 0},
        {"operation": 1},
        {"operation": 13},
        {"permission_type": 1},
    ],
)
async def test_a_rule_that_means_nothing_is_refused(root: AdminSession, wrong: dict[str, Any]) -> None:
    """With a reason, while valid rules in the same request are created."""
    response = await root.ask("create_acls", creations=({**RULE, **wrong}, RULE))
    refused, made = response.results
    assert (refused.error_code, made.error_code) == (ErrorCode.invalid_request, ErrorCode.none)
    assert refused.error_message
    assert await describe(root) == ["2 orders 3 User:bob 3"]


async def test_filters_are_kafkas(root: AdminSession) -> None:
    """They match the exact name, or all rules that apply to a name. A filter for something unknown here matches
    nothing."""
    prefixed = {**RULE, "resource_name": "ord", "resource_pattern_type": 4}
    everything = {**RULE, "resource_name": "*"}
    await create(root, RULE, prefixed, everything)
    all_three = ["2 * 3 User:bob 3", "2 ord 4 User:bob 3", "2 orders 3 User:bob 3"]
    assert await describe(root) == all_three
    assert await describe(root, resource_name_filter="orders", pattern_type_filter=2) == all_three
    assert await describe(root, resource_name_filter="orders") == ["2 orders 3 User:bob 3"]
    assert await describe(root, resource_name_filter="*") == ["2 * 3 User:bob 3"]
    assert await describe(root, pattern_type_filter=4) == ["2 ord 4 User:bob 3"]
    assert await describe(root, resource_type_filter=6) == []
    assert await describe(root, operation=13) == []
    assert await describe(root, principal_filter="Group:bob") == []
    (result,) = (await root.ask("delete_acls", filters=({**NO_FILTER, "operation": 13},))).filter_results
    assert (result.error_code, result.matching_acls) == (ErrorCode.none, ())


@pytest.mark.parametrize(
    "unknown",
    [{"resource_type_filter": 0}, {"pattern_type_filter": 0}, {"operation": 0}, {"permission_type": 9}],
)
async def test_a_filter_of_the_unknown_is_refused(root: AdminSession, unknown: dict[str, Any]) -> None:
    """It might have a narrower meaning for the client, so nothing is deleted."""
    await create(root, RULE)
    response = await root.ask("describe_acls", **{**NO_FILTER, **unknown})
    assert response.error_code is ErrorCode.invalid_request
    response = await root.ask("delete_acls", filters=({**NO_FILTER, **unknown},))
    (result,) = response.filter_results
    assert (result.error_code, result.matching_acls) == (ErrorCode.invalid_request, ())
    assert len(await describe(root)) == 1


async def test_without_authentication_there_are_no_rules(tmp_path: Path) -> None:
    """With Kafka's SECURITY_DISABLED, since a rule that is accepted must also be enforced."""
    async with admin_session(tmp_path) as client:
        assert await create(client, RULE) == [ErrorCode.security_disabled]
        response = await client.ask("describe_acls", **NO_FILTER)
        assert response.error_code is ErrorCode.security_disabled
        (result,) = (await client.ask("delete_acls", filters=(NO_FILTER,))).filter_results
        assert result.error_code is ErrorCode.security_disabled


async def test_a_rule_that_is_kept_has_no_error(root: AdminSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """Many rules are stored in steps: if a later step fails, only its rules have the error."""
    monkeypatch.setattr(rule_store, "ACL_CHANGES_AT_ONCE_MAX", 1)
    meta = root.context.security.rules._meta
    change_entries = meta.change_entries

    async def full_after_the_first(kind: str, changes: Mapping[str, str | None]) -> None:
        if root.context.security.rules.matching():
            raise DiskFull("no space left on device")
        await change_entries(kind, changes)

    monkeypatch.setattr(meta, "change_entries", full_after_the_first)
    wrong = {**RULE, "operation": 0}
    codes = await create(root, wrong, RULE, {**RULE, "operation": 4})
    assert codes == [ErrorCode.invalid_request, ErrorCode.none, ErrorCode.kafka_storage_error]
    assert await describe(root) == ["2 orders 3 User:bob 3"]


async def test_a_rule_that_is_deleted_has_no_error(root: AdminSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """Many rules are deleted in steps: if a later step fails, only its rules have the error."""
    await create(root, RULE, {**RULE, "operation": 4})
    monkeypatch.setattr(rule_store, "ACL_CHANGES_AT_ONCE_MAX", 1)
    meta = root.context.security.rules._meta
    change_entries = meta.change_entries

    async def full_after_the_first(kind: str, changes: Mapping[str, str | None]) -> None:
        if len(root.context.security.rules.matching()) < 2:
            raise DiskFull("no space left on device")
        await change_entries(kind, changes)

    monkeypatch.setattr(meta, "change_entries", full_after_the_first)
    filters = (NO_FILTER, {**NO_FILTER, "operation": 4})
    both, second = (await root.ask("delete_acls", filters=filters)).filter_results
    assert both.error_code is ErrorCode.none
    assert [(one.operation, one.error_code) for one in both.matching_acls] == [
        (3, ErrorCode.none),
        (4, ErrorCode.kafka_storage_error),
    ]
    assert (second.error_code, second.matching_acls) == (ErrorCode.kafka_storage_error, ())
    assert await describe(root) == ["2 orders 3 User:bob 4"]


async def test_there_is_an_end_to_rules(root: AdminSession) -> None:
    """If there would be too many, all rules in the request are refused."""
    await root.allow(*[f"allow bob read topic:t{number}" for number in range(ACL_COUNT_MAX)])
    assert await create(root, RULE, {**RULE, "operation": 4}) == [ErrorCode.invalid_request] * 2
    assert parse_rule("allow bob read topic:t1") in root.context.security.rules.matching()
