"""DescribeAcls (29): the access rules that match a filter, by resource."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any

from logmq.errors import LogMQError
from logmq.protocols.kafka.acls import check_enforced, fields_of, filter_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.security.acl import Pattern, Rule
from logmq.turns import Turns


async def handle(request: Any, context: Context) -> Fields:
    """Return all of them; their number is limited, so they fit into one response."""
    try:
        check_enforced(context)
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
        wanted = filter_of(request)
        found = [] if wanted is None else context.security.rules.matching(wanted)
    except LogMQError as error:
        return {**failure(error), "resources": ()}
    return {**SUCCESS, "resources": await _by_resource(found)}


async def _by_resource(rules: Sequence[Rule]) -> list[Fields]:
    resources: list[Fields] = []
    turns = Turns()
    for (kind, name, pattern), group in groupby(sorted(rules, key=_resource), key=_resource):
        acls = [fields_of(rule) async for rule in turns.over(group)]
        resources.append({"resource_type": kind, "resource_name": name, "pattern_type": pattern, "acls": acls})
    return resources


def _resource(rule: Rule) -> tuple[ResourceType, str, Pattern]:
    return rule.type, rule.name, rule.pattern
