"""Access rules (ACLs): describing, creating and deleting them.

In each of Kafka's enumerations, 0 means unknown and 1 means any. A filter for something that Kafka has and LogMQ does
not, such as delegation tokens, matches nothing. Source: KIP-140, KIP-290.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import cache
from itertools import groupby
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.errors import InvalidRule, LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import Turns, in_turns
from logmq.security.rule_filter import NameMatch, RuleFilter
from logmq.security.rule_store import TURN_FILTER_COUNT, RuleStore
from logmq.wire.acl import Operation, Pattern, Permission, ResourceType, Rule, check_kind
from logmq.wire.principals import Principal

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests


_ANY = 1
_RESOURCE_TYPES = range(_ANY, 8)
_OPERATIONS = range(_ANY, 16)
_PERMISSIONS = range(_ANY, 4)


# -- DescribeAcls ------------------------------------------------------------------------------------------------------


async def describe_acls(request: requests.DescribeAcls, context: KafkaContext) -> Fields:
    """Return the access rules that match a filter, by resource.

    Return all of them; their number is limited, so they fit into one response.
    """
    await context.catch_up()
    try:
        _check_enforced(context)
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
        rule_filter = _filter_of(request)
        found = [] if rule_filter is None else context.security.rules.matching(rule_filter)
    except LogMQError as error:
        return {**failure(error), "resources": ()}
    return {**SUCCESS, "resources": await _by_resource(found)}


async def _by_resource(rules: Sequence[Rule]) -> list[Fields]:
    resources: list[Fields] = []
    turns = Turns()
    for (kind, name, pattern), group in groupby(sorted(rules, key=_resource), key=_resource):
        acls = [_fields_of(rule) async for rule in turns.over(group)]
        resources.append({"resource_type": kind, "resource_name": name, "pattern_type": pattern, "acls": acls})
    return resources


def _resource(rule: Rule) -> tuple[ResourceType, str, Pattern]:
    return rule.type, rule.name, rule.pattern


# -- CreateAcls --------------------------------------------------------------------------------------------------------


async def create_acls(request: requests.CreateAcls, context: KafkaContext) -> Fields:
    """Create access rules. A rule that exists already is not an error.

    Store the rules; each result says whether its rule is stored. Durability: stored when this returns.
    """
    await context.catch_up()
    creations: Sequence[requests.AclCreation] = request.creations
    parsed = [_rule_or_error(creation, context.security.rules) async for creation in in_turns(creations)]
    try:
        _check_enforced(context)
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return _create_response([failure(error)] * len(parsed))
    rules = [each for each in parsed if isinstance(each, Rule)]
    failed: dict[Rule, Fields] = {}
    try:
        await context.security.rules.add(rules)
    except LogMQError as error:
        # Many rules are stored in steps: those of the steps before the error stay.
        failed = dict.fromkeys(set(rules).difference(context.security.rules.matching()), failure(error))
    return _create_response(
        [
            {"rule": f"add {each}", **failed.get(each, SUCCESS)} if isinstance(each, Rule) else failure(each)
            for each in parsed
        ]
    )


def _rule_or_error(creation: requests.AclCreation, rules: RuleStore) -> Rule | LogMQError:
    try:
        rule = _rule_of(creation)
        rules.check(rule)
    except LogMQError as error:
        return error
    return rule


def _create_response(results: list[Fields]) -> Fields:
    return {"results": results}


# -- DeleteAcls --------------------------------------------------------------------------------------------------------


async def delete_acls(request: requests.DeleteAcls, context: KafkaContext) -> Fields:
    """Delete the access rules that match filters.

    Return the deleted rules by filter; an invalid filter has an error. Durability: deleted when this returns.
    """
    await context.catch_up()
    filters: Sequence[requests.DeleteAclsFilter] = request.filters
    parsed = [_filter_or_error(acl_filter, number) async for number, acl_filter in in_turns(enumerate(filters))]
    rules = context.security.rules
    try:
        _check_enforced(context)
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return _delete_response([_filter_failure(error)] * len(parsed))
    matching = [
        rules.matching(each) if isinstance(each, RuleFilter) else []
        async for each in in_turns(parsed, TURN_FILTER_COUNT)
    ]
    failed: dict[Rule, Fields] = {}
    try:
        await rules.remove([each for each in parsed if isinstance(each, RuleFilter)])
    except LogMQError as error:
        # Many rules are deleted in steps: those of the steps before the error are gone.
        failed = dict.fromkeys(rules.matching(), failure(error))
    results = zip(parsed, matching, strict=True)

    @cache  # each filter may match every rule
    def shown(rule: Rule) -> Fields:
        return {**failed.get(rule, SUCCESS), **_fields_of(rule)}

    return _delete_response(
        [
            _filter_failure(each) if isinstance(each, ApiError) else _filter_result(found, failed, shown)
            async for each, found in in_turns(results, TURN_FILTER_COUNT)
        ]
    )


def _filter_or_error(acl_filter: requests.DeleteAclsFilter, number: int) -> RuleFilter | ApiError | None:
    if number >= ADMIN_ITEMS_MAX:
        return too_many()
    try:
        return _filter_of(acl_filter)
    except ApiError as error:
        return error


def _filter_result(matching: list[Rule], failed: Mapping[Rule, Fields], shown: Callable[[Rule], Fields]) -> Fields:
    """The result of a filter. If none of its rules could be deleted, the error is the filter's."""
    if matching and all(rule in failed for rule in matching):
        return {**failed[matching[0]], "matching_acls": ()}
    return {**SUCCESS, "matching_acls": list(map(shown, matching))}


def _filter_failure(error: LogMQError) -> Fields:
    return {**failure(error), "matching_acls": ()}


def _delete_response(results: list[Fields]) -> Fields:
    return {"filter_results": results}


# -- converting between Kafka's numbers and rules ----------------------------------------------------------------------


def _check_enforced(context: KafkaContext) -> None:
    """Check that rules are enforced: Kafka's clients cannot find out otherwise. Raises: ApiError."""
    if not context.security.required:
        raise ApiError(
            ErrorCode.security_disabled, "Authentication is off: start the broker with --authentication required."
        )


def _rule_of(creation: requests.AclCreation) -> Rule:
    """The rule to create. Raises: InvalidRule, ApiError."""
    check_kind(creation.principal)
    return Rule(
        _member(Permission, creation.permission_type, "permission type"),
        Principal.parse(creation.principal),
        _member(Operation, creation.operation, "operation"),
        _member(ResourceType, creation.resource_type, "resource type"),
        creation.resource_name,
        _member(Pattern, creation.resource_pattern_type, "pattern type"),
        creation.host,
    )


def _filter_of(acl_filter: requests.DescribeAcls | requests.DeleteAclsFilter) -> RuleFilter | None:
    """The filter of a request; None if no rule here can match it. Raises: ApiError: it has an unknown number."""
    if acl_filter.pattern_type_filter not in {*NameMatch, *Pattern}:
        raise _unknown("pattern type", acl_filter.pattern_type_filter)
    pattern = int(acl_filter.pattern_type_filter)
    try:
        principal = acl_filter.principal_filter
        if principal is not None:
            check_kind(principal)
        return RuleFilter(
            _filter_member(ResourceType, acl_filter.resource_type_filter, _RESOURCE_TYPES, "resource type"),
            acl_filter.resource_name_filter,
            NameMatch(pattern) if pattern in tuple(NameMatch) else Pattern(pattern),
            None if principal is None else Principal.parse(principal),
            acl_filter.host_filter,
            _filter_member(Operation, acl_filter.operation, _OPERATIONS, "operation"),
            _filter_member(Permission, acl_filter.permission_type, _PERMISSIONS, "permission type"),
            except_type=ResourceType.SUBJECT,
        )
    except InvalidRule:
        return None


def _fields_of(rule: Rule) -> Fields:
    """The fields of a rule in responses, and the whole rule for the audit log."""
    return {
        "rule": str(rule),
        "resource_type": rule.type,
        "resource_name": rule.name,
        "pattern_type": rule.pattern,
        "principal": str(rule.principal),
        "host": rule.host,
        "operation": rule.operation,
        "permission_type": rule.permission,
    }


def _member[M: IntEnum](kind: type[M], number: int, what: str) -> M:
    if number in tuple(kind) and kind(number) is not ResourceType.SUBJECT:
        return kind(number)
    raise ApiError(ErrorCode.invalid_request, f"Invalid {what}: {number}.")


def _filter_member[M: IntEnum](kind: type[M], number: int, known: range, what: str) -> M | None:
    """The member that a filter asks for; None for any. Raises: ApiError; InvalidRule: no rule here has it."""
    if number not in known:
        raise _unknown(what, number)
    if number == _ANY:
        return None
    if number not in tuple(kind):
        raise InvalidRule(f"there is no {what} {number} here")
    return kind(number)


def _unknown(what: str, number: int) -> ApiError:
    return ApiError(ErrorCode.invalid_request, f"The filter has an unknown {what}: {number}.")
