"""The table of rules against the plainest way to say what Kafka's rules mean."""

import random
from collections.abc import Iterable

import pytest
from tests.simulation.seeds import more_at_length

from logmq.security.access_rules import AccessRules
from logmq.wire.acl import OPERATIONS, Operation, Pattern, Permission, ResourceType, Rule, parse_rule
from logmq.wire.principals import Principal

ALICE, BOB = Principal("alice"), Principal("bob")
HOSTS = ["10.0.0.7", "10.0.0.8"]
NAMES = ["a", "ab", "abc", "b", "bc"]
TYPES = [ResourceType.TOPIC, ResourceType.GROUP]


def model(
    rules: Iterable[Rule], who: Principal, host: str, operation: Operation, kind: ResourceType, name: str
) -> bool | None:
    """What the rules say, read one after the other."""
    about = [
        rule
        for rule in rules
        if rule.type == kind
        and (name.startswith(rule.name) if rule.pattern is Pattern.PREFIXED else rule.name == name or rule.name == "*")
    ]
    mine = [rule for rule in about if rule.principal.name in (who.name, "*") and rule.host in (host, "*")]
    for rule in mine:
        if rule.permission is Permission.DENY and rule.operation in (Operation.ALL, operation):
            return False
    for rule in mine:
        implied = {Operation.ALL, operation}
        if operation is Operation.DESCRIBE:
            implied |= {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER}
        if operation is Operation.DESCRIBE_CONFIGS:
            implied |= {Operation.ALTER_CONFIGS}
        if rule.permission is Permission.ALLOW and rule.operation in implied:
            return True
    return False if about else None


def any_rule(dice: random.Random) -> Rule:
    """One of some thousands, so that they often meet."""
    kind = dice.choice(TYPES)
    pattern = dice.choice(list(Pattern))
    return Rule(
        dice.choice([Permission.ALLOW, Permission.ALLOW, Permission.DENY]),
        dice.choice([ALICE, BOB, Principal("*")]),
        dice.choice([Operation.ALL, *sorted(OPERATIONS[kind])]),
        kind,
        dice.choice([*NAMES, "*"] if pattern is Pattern.LITERAL else NAMES),
        pattern,
        dice.choice([*HOSTS, "*", "*"]),
    )


@pytest.mark.parametrize("seed", more_at_length(20, 60))
def test_the_lookup_table_agrees_with_the_rules(seed: int) -> None:
    """However rules come and go, the table answers every question as the rules read one after the other do."""
    dice = random.Random(seed)
    table, rules = AccessRules(), dict[Rule, None]()
    for _ in range(12):
        added = [any_rule(dice) for _ in range(dice.randint(0, 4))]
        removed = dice.sample(sorted(rules, key=str), min(len(rules), dice.randint(0, 3)))
        table.change(added, removed)
        rules = dict.fromkeys([each for each in [*rules, *added] if each not in removed])
        assert set(table) == set(rules)
        for _ in range(100):
            kind = dice.choice(TYPES)
            asked = (
                dice.choice([ALICE, BOB, Principal("eve")]),
                dice.choice(HOSTS),
                dice.choice(sorted(OPERATIONS[kind])),
                kind,
                dice.choice([*NAMES, "abcd", "c"]),
            )
            assert table.allows(*asked) == model(rules, *asked), (seed, asked, sorted(map(str, rules)))


@pytest.mark.parametrize("seed", range(40))
def test_somewhere_is_where_a_name_can_be_found(seed: int) -> None:
    """Whenever a rule lets write to some name and no rule forbids it there, it is allowed somewhere; and only if some
    rule allows it."""
    dice = random.Random(seed)
    rules = [any_rule(dice) for _ in range(dice.randint(0, 6))]
    table = AccessRules(rules)
    names = [*NAMES, *(f"{name}-x" for name in NAMES), "zz"]
    found = any(model(rules, ALICE, HOSTS[0], Operation.WRITE, ResourceType.TOPIC, name) for name in names)
    said = table.allows_somewhere(ALICE, HOSTS[0], Operation.WRITE, ResourceType.TOPIC)
    assert said == found, (seed, sorted(map(str, rules)))


def test_deny_overrides_allow() -> None:
    """Whatever the order, the pattern and the principal of the rules."""
    table = AccessRules(map(parse_rule, ["allow alice all topic:*", "deny User:* write topic:au*"]))
    assert table.allows(ALICE, "h", Operation.WRITE, ResourceType.TOPIC, "audit") is False
    assert table.allows(ALICE, "h", Operation.READ, ResourceType.TOPIC, "audit") is True
    assert table.allows(ALICE, "h", Operation.WRITE, ResourceType.TOPIC, "a") is True


def test_denying_read_does_not_deny_describe() -> None:
    """Implications belong to what is allowed: denied is an operation by itself alone."""
    table = AccessRules(map(parse_rule, ["allow alice read topic:a", "deny alice read topic:a"]))
    assert table.allows(ALICE, "h", Operation.READ, ResourceType.TOPIC, "a") is False
    assert table.allows(ALICE, "h", Operation.DESCRIBE, ResourceType.TOPIC, "a") is True


def test_every_change_is_a_new_version() -> None:
    """So that who keeps answers sees that they are old."""
    table, rule = AccessRules(), parse_rule("allow alice read topic:a")
    before = table.version
    table.change([rule], ())
    assert (table.version, len(table), rule in table) == (before + 1, 1, True)
    table.change((), [rule, rule])
    assert (table.version, len(table), rule in table) == (before + 2, 0, False)
