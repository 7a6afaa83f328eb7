"""Which rules a filter means."""

import pytest

from logmq.security.rule_filter import EVERY_RULE, NameMatch, RuleFilter, exactly
from logmq.wire.acl import Operation, Pattern, Permission, ResourceType, parse_rule
from logmq.wire.principals import Principal

RULES = [
    parse_rule(text)
    for text in (
        "allow alice read topic:orders",
        "allow alice read topic:ord*",
        "allow User:* describe topic:*",
        "deny bob write topic:orders 10.0.0.7",
        "allow alice read group:orders",
        "allow alice alter cluster",
    )
]


@pytest.mark.parametrize(
    ("wanted", "numbers"),
    [
        (EVERY_RULE, [0, 1, 2, 3, 4, 5]),
        (RuleFilter(ResourceType.TOPIC), [0, 1, 2, 3]),
        (RuleFilter(name="orders"), [0, 3, 4]),
        (RuleFilter(ResourceType.TOPIC, "orders", NameMatch.MATCH), [0, 1, 2, 3]),
        (RuleFilter(ResourceType.TOPIC, "other", NameMatch.MATCH), [2]),
        (RuleFilter(ResourceType.TOPIC, "*"), [2]),
        (RuleFilter(pattern=Pattern.PREFIXED), [1]),
        (RuleFilter(name="orders", pattern=Pattern.PREFIXED), []),
        (RuleFilter(principal=Principal("alice")), [0, 1, 4, 5]),
        (RuleFilter(host="10.0.0.7"), [3]),
        (RuleFilter(operation=Operation.READ), [0, 1, 4]),
        (RuleFilter(permission=Permission.DENY), [3]),
    ],
)
def test_a_filter_matches_the_expected_rules(wanted: RuleFilter, numbers: list[int]) -> None:
    """By name as it stands, by the names that a rule holds for, by any of the other parts."""
    assert [number for number, rule in enumerate(RULES) if wanted.matches(rule)] == numbers


def test_a_filter_can_match_exactly_one_rule() -> None:
    """The filter of a rule lets it through and nothing else."""
    for rule in RULES:
        assert [each for each in RULES if exactly(rule).matches(each)] == [rule]
