"""CreateAcls (30): create access rules. A rule that exists already is not an error."""

from __future__ import annotations

from typing import Any

from logmq.errors import LogMQError
from logmq.protocols.kafka.acls import check_enforced, rule_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.security.acl import Rule
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Store the rules; each result says whether its rule is stored. Durability: stored when this returns."""
    parsed = [_rule_or_error(creation) async for creation in in_turns(request.creations)]
    try:
        check_enforced(context)
        context.access.require(Operation.ALTER, ResourceType.CLUSTER)
    except LogMQError as error:
        return _response([failure(error)] * len(parsed))
    rules = [each for each in parsed if isinstance(each, Rule)]
    failed: dict[Rule, Fields] = {}
    try:
        await context.security.rules.add(rules)
    except LogMQError as error:
        # Many rules are stored in steps: those of the steps before the error stay.
        failed = dict.fromkeys(set(rules).difference(context.security.rules.matching()), failure(error))
    return _response(
        [
            {"rule": f"add {each}", **failed.get(each, SUCCESS)} if isinstance(each, Rule) else failure(each)
            for each in parsed
        ]
    )


def _rule_or_error(creation: Any) -> Rule | LogMQError:
    try:
        return rule_of(creation)
    except LogMQError as error:
        return error


def _response(results: list[Fields]) -> Fields:
    return {"results": results}
