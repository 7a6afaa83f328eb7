"""Access rules: list, add, remove."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import InvalidRule
from logmq.limits import HTTP_ITEMS_MAX, HTTP_RULES_MAX
from logmq.protocols.http.calls.auditing import audit_rules
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import Fault, InvalidInput
from logmq.protocols.http.requests.bodies import Query, answer_json, json_of, query_of
from logmq.security.rule_filter import NameMatch, RuleFilter
from logmq.turns import in_turns
from logmq.wire.acl import (
    WILDCARD,
    Pattern,
    Permission,
    Rule,
    parse_operation,
    parse_pattern,
    parse_permission,
    parse_type,
    word_of,
)
from logmq.wire.principals import Principal

_Operation = Annotated[str, Meta(description="read, write, create, describe, ... or all")]
_Type = Literal["topic", "group", "cluster", "transactional_id"]


class RuleFields(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule: whether a principal may do something, from some host, to resources with this name or prefix."""

    permission: Literal["allow", "deny"]
    principal: Annotated[str, Meta(description="User:alice, or User:* for everybody")]
    operation: _Operation
    resource_type: _Type
    resource_name: Annotated[str, Meta(description="* for all of the type; kafka-cluster for the cluster")]
    pattern_type: Literal["literal", "prefixed"] = "literal"
    host: Annotated[str, Meta(description="an address, or * for all")] = WILDCARD


class NewRules(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Rules to add."""

    rules: Annotated[list[RuleFields], Meta(min_length=1, max_length=HTTP_RULES_MAX)]


class RulesAnswer(msgspec.Struct, frozen=True):
    """Rules; `enforced` says whether authentication is on, without which they have no effect."""

    enforced: bool
    rules: list[RuleFields]


class RulesQuery(Query, frozen=True):
    """Selects rules that match all given parameters."""

    permission: Annotated[Literal["allow", "deny"], Meta(description="only allow rules, or only deny rules")] | None = (
        None
    )
    principal: Annotated[str, Meta(description="only rules for this principal")] | None = None
    operation: _Operation | None = None
    resource_type: Annotated[_Type, Meta(description="only rules for this type of resource")] | None = None
    resource_name: Annotated[str, Meta(description="the name as it is written in the rule")] | None = None
    pattern_type: (
        Annotated[
            Literal["literal", "prefixed", "match"],
            Meta(description="match: all that apply to a resource of this name, also by prefix or wildcard"),
        ]
        | None
    ) = None
    host: Annotated[str, Meta(description="the host as it is written in the rule")] | None = None


async def list_rules(request: Request) -> Response:
    """List the rules, or some of them."""
    return _answer(request, context_of(request).security.rules.matching(_filter_of(query_of(request, RulesQuery))))


async def add_rules(request: Request) -> Response:
    """Add access rules. Existing rules are kept. Durability: they survive a power cut once this returns."""
    body = await json_of(request, _NEW_RULES, 10 * HTTP_ITEMS_MAX)
    rules = [_rule_of(fields, f"rules[{number}]") async for number, fields in in_turns(enumerate(body.rules))]
    await audit_rules(request, "add", await context_of(request).security.rules.add(rules))
    return _answer(request, rules, 201)


async def remove_rules(request: Request) -> Response:
    """Remove rules, and return them. Durability: they stay removed after a power cut once this returns."""
    query = query_of(request, RulesQuery)
    if query == RulesQuery():
        raise InvalidInput("this would remove all rules; select some with at least one parameter")
    (removed,) = await context_of(request).security.rules.remove([_filter_of(query)])
    await audit_rules(request, "remove", removed)
    return _answer(request, removed)


_NEW_RULES = msgspec.json.Decoder(NewRules)


def _answer(request: Request, rules: list[Rule], status: int = 200) -> Response:
    answer = RulesAnswer(context_of(request).security.required, [_fields_of(rule) for rule in rules])
    return answer_json(answer, status)


def _rule_of(fields: RuleFields, where: str) -> Rule:
    """Raises: Fault: the rule could never match."""
    try:
        return Rule(
            parse_permission(fields.permission),
            Principal.parse(fields.principal),
            parse_operation(fields.operation),
            parse_type(fields.resource_type),
            fields.resource_name,
            parse_pattern(fields.pattern_type),
            fields.host,
        )
    except InvalidRule as error:
        raise Fault(error, where) from None


def _filter_of(query: RulesQuery) -> RuleFilter:
    """Raises: InvalidRule."""
    pattern: Pattern | NameMatch = NameMatch.ANY
    if query.pattern_type is not None:
        pattern = NameMatch.MATCH if query.pattern_type == "match" else parse_pattern(query.pattern_type)
    return RuleFilter(
        None if query.resource_type is None else parse_type(query.resource_type),
        query.resource_name,
        pattern,
        None if query.principal is None else Principal.parse(query.principal),
        query.host,
        None if query.operation is None else parse_operation(query.operation),
        None if query.permission is None else parse_permission(query.permission),
    )


def _fields_of(rule: Rule) -> RuleFields:
    return RuleFields(
        "allow" if rule.permission is Permission.ALLOW else "deny",
        str(rule.principal),
        word_of(rule.operation),
        _TYPES[word_of(rule.type)],
        rule.name,
        "literal" if rule.pattern is Pattern.LITERAL else "prefixed",
        rule.host,
    )


_TYPES: dict[str, _Type] = {
    "topic": "topic",
    "group": "group",
    "cluster": "cluster",
    "transactional_id": "transactional_id",
}
