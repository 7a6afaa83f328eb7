"""Converts access rules between Kafka's numbers and ours, for DescribeAcls, CreateAcls and DeleteAcls.

In each of Kafka's enumerations 0 means unknown and 1 means any. A filter for something that Kafka has and this broker
does not (delegation tokens) matches nothing. Source: KIP-140, KIP-290.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, TypeVar

from kio.schema.errors import ErrorCode

from logmq.errors import InvalidRule
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.messages import Fields
from logmq.security.acl import Operation, Pattern, Permission, ResourceType, Rule, check_kind
from logmq.security.principals import Principal
from logmq.security.rule_filter import NameMatch, RuleFilter

M = TypeVar("M", bound=IntEnum)

_ANY = 1
_RESOURCE_TYPES = range(_ANY, 8)
_OPERATIONS = range(_ANY, 16)
_PERMISSIONS = range(_ANY, 4)


def check_enforced(context: Context) -> None:
    """Check that rules are enforced: Kafka's clients cannot find out otherwise. Raises: ApiError."""
    if not context.security.required:
        raise ApiError(
            ErrorCode.security_disabled, "Authentication is off: start the broker with --authentication required."
        )


def rule_of(creation: Any) -> Rule:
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


def filter_of(wanted: Any) -> RuleFilter | None:
    """The filter of a request; None if no rule here can match it. Raises: ApiError: it has an unknown number."""
    if wanted.pattern_type_filter not in {*NameMatch, *Pattern}:
        raise _unknown("pattern type", wanted.pattern_type_filter)
    pattern = wanted.pattern_type_filter
    try:
        principal = wanted.principal_filter
        if principal is not None:
            check_kind(principal)
        return RuleFilter(
            _wanted(ResourceType, wanted.resource_type_filter, _RESOURCE_TYPES, "resource type"),
            wanted.resource_name_filter,
            NameMatch(pattern) if pattern in tuple(NameMatch) else Pattern(pattern),
            None if principal is None else Principal.parse(principal),
            wanted.host_filter,
            _wanted(Operation, wanted.operation, _OPERATIONS, "operation"),
            _wanted(Permission, wanted.permission_type, _PERMISSIONS, "permission type"),
        )
    except InvalidRule:
        return None


def fields_of(rule: Rule) -> Fields:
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


def _member(kind: type[M], number: int, what: str) -> M:
    if number in tuple(kind):
        return kind(number)
    raise ApiError(ErrorCode.invalid_request, f"Invalid {what}: {number}.")


def _wanted(kind: type[M], number: int, known: range, what: str) -> M | None:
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
