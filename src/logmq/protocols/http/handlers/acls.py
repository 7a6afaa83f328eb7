"""Access rules: list, add, remove."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import InvalidRule
from logmq.limits import HTTP_ITEMS_MAX
from logmq.protocols.http.calls.auditing import audit_rules
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import Fault, InvalidInput
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.runtime.turns import in_turns
from logmq.security.rule_filter import NameMatch, RuleFilter
from logmq.wire.acl import (
    Pattern,
    Permission,
    Rule,
    parse_operation,
    parse_pattern,
    parse_permission,
    parse_type,
    word_of,
)
from logmq.wire.http.access import NewRules, ResourceTypeName, RuleFields, RulesAnswer, RulesQuery
from logmq.wire.principals import Principal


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
    """The access rule that the fields of a request describe. Raises: Fault: the rule could never match."""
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
    """The filter for access rules that the parameters of a query describe. Raises: InvalidRule."""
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


_TYPES: dict[str, ResourceTypeName] = {
    "topic": "topic",
    "group": "group",
    "cluster": "cluster",
    "transactional_id": "transactional_id",
    "subject": "subject",
}
