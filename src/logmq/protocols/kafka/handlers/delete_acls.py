"""DeleteAcls (31): delete the access rules that match filters."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.acls import check_enforced, fields_of, filter_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.security.acl import Rule
from logmq.security.rule_filter import RuleFilter
from logmq.security.rule_store import TURN_FILTER_COUNT
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Return the deleted rules by filter; an invalid filter has an error. Durability: deleted when this returns."""
    parsed = [_rule_or_error(wanted, number) async for number, wanted in in_turns(enumerate(request.filters))]
    rules = context.security.rules
    try:
        check_enforced(context)
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return _response([_refused(error)] * len(parsed))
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
        return {**failed.get(rule, SUCCESS), **fields_of(rule)}

    return _response(
        [
            _refused(each) if isinstance(each, ApiError) else _result(found, failed, shown)
            async for each, found in in_turns(results, TURN_FILTER_COUNT)
        ]
    )


def _rule_or_error(wanted: Any, number: int) -> RuleFilter | ApiError | None:
    if number >= ADMIN_ITEMS_MAX:
        return too_many()
    try:
        return filter_of(wanted)
    except ApiError as error:
        return error


def _result(matching: list[Rule], failed: Mapping[Rule, Fields], shown: Callable[[Rule], Fields]) -> Fields:
    """The result of a filter. If none of its rules could be deleted, the error is the filter's."""
    if matching and all(rule in failed for rule in matching):
        return {**failed[matching[0]], "matching_acls": ()}
    return {**SUCCESS, "matching_acls": list(map(shown, matching))}


def _refused(error: LogMQError) -> Fields:
    return {**failure(error), "matching_acls": ()}


def _response(results: list[Fields]) -> Fields:
    return {"filter_results": results}
