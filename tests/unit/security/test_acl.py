"""Rules of access: their texts, and what is refused because it would never match."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.errors import InvalidRule
from logmq.security.rule_filter import RuleFilter
from logmq.wire.acl import (
    CLUSTER_NAME,
    OPERATIONS,
    Operation,
    Pattern,
    Permission,
    ResourceType,
    Rule,
    parse_rule,
)
from logmq.wire.addresses import plain_address
from logmq.wire.principals import Principal

ALICE = Principal("alice")


@st.composite
def rules(draw: st.DrawFn) -> Rule:
    """Any rule that can be."""
    kind = draw(st.sampled_from(ResourceType))
    pattern = draw(st.sampled_from(Pattern))
    if kind is ResourceType.CLUSTER:
        name, pattern = CLUSTER_NAME, Pattern.LITERAL
    elif kind is ResourceType.TOPIC:
        name = draw(st.from_regex(r"[A-Za-z0-9._-]{1,20}", fullmatch=True))
    else:
        name = draw(st.text(st.characters(exclude_characters="*", codec="utf-8"), min_size=1, max_size=20))
    if pattern is Pattern.LITERAL and kind is not ResourceType.CLUSTER and draw(st.booleans()):
        name = "*"
    if kind is ResourceType.TOPIC and pattern is Pattern.LITERAL and name in {".", ".."}:
        name = "orders"
    who = draw(st.text(st.characters(exclude_characters="*", exclude_categories=["C", "Z"]), min_size=1, max_size=20))
    return Rule(
        draw(st.sampled_from(Permission)),
        Principal(draw(st.sampled_from([who, f"CN={who} {who},O=%41", "*"]))),
        draw(st.sampled_from([Operation.ALL, *sorted(OPERATIONS[kind])])),
        kind,
        name,
        pattern,
        draw(st.sampled_from(["*", "10.0.0.7", "2001:db8::7"])),
    )


@given(rules())
def test_a_rule_round_trips_through_its_text(rule: Rule) -> None:
    """The text of a rule is one line of five words, and means that rule."""
    assert len(str(rule).split(" ")) == 5
    assert "\n" not in str(rule)
    assert parse_rule(str(rule)) == rule


@pytest.mark.parametrize(
    ("text", "rule"),
    [
        ("allow alice read topic:orders", Rule(Permission.ALLOW, ALICE, Operation.READ, ResourceType.TOPIC, "orders")),
        (
            "DENY User:* DescribeConfigs Topic:logs.* 10.0.0.7",
            Rule(
                Permission.DENY,
                Principal("*"),
                Operation.DESCRIBE_CONFIGS,
                ResourceType.TOPIC,
                "logs.",
                Pattern.PREFIXED,
                "10.0.0.7",
            ),
        ),
        ("allow alice all topic:*", Rule(Permission.ALLOW, ALICE, Operation.ALL, ResourceType.TOPIC, "*")),
        (
            "allow alice alter cluster",
            Rule(Permission.ALLOW, ALICE, Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME),
        ),
        (
            "allow alice write transactional-id:pay%20ments",
            Rule(Permission.ALLOW, ALICE, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "pay ments"),
        ),
    ],
)
def test_rules_are_written_as_people_do(text: str, rule: Rule) -> None:
    """`User:` may be left out, letter case does not matter, a star at the end makes a prefix, alone it is all names."""
    assert parse_rule(text) == rule


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("allow alice read", "write it like"),
        ("permit alice read topic:a", "use deny, allow"),
        ("allow alice reed topic:a", "use all, read"),
        ("allow alice read queue:a", "use topic, group"),
        ("allow alice read topic:", "lacks a name"),
        ("allow alice read topic", "lacks a name"),
        ("allow alice read topic:or*ders", "contains a star"),
        ("allow alice read topic:**", "contains a star"),
        ("allow alice read group:a*b*", "contains a star"),
        ("allow alice read group:\udcff", "not valid UTF-8"),
        ("allow al* read topic:a", "must stand alone"),
        ("allow alice read topic:a/b", "not a topic name"),
        ("allow alice read topic:..", "not a topic name"),
        (
            "allow alice write group:a",
            "write does not apply to a group: use all, alter_configs, delete",
        ),
        ("allow alice read cluster", "read does not apply to a cluster"),
        ("allow alice alter cluster:other", "the only cluster is kafka-cluster"),
        ("allow alice read topic:a 10.0.0", "not a host address"),
        ("allow alice read topic:a example.com", "not a host address"),
        ("allow alice read topic:a 10.0.0.*", "not a host address"),
        (f"allow {'a' * 250} read topic:a", "is not a user"),
        (f"allow alice read group:{'a' * 250}", "1 to 249 characters"),
    ],
)
def test_a_rule_that_could_never_match_is_refused(text: str, says: str) -> None:
    """Wildcards inside of names, names that nothing can have, operations without meaning: refused in words."""
    with pytest.raises(InvalidRule) as refused:
        parse_rule(text)
    assert says in str(refused.value)


@pytest.mark.parametrize("host", ["2001:DB8::7", "2001:db8:0:0::7", "2001:db8::7%eth0", "::ffff:10.0.0.7"])
def test_a_rule_matches_any_spelling_of_its_host(host: str) -> None:
    """Clients are compared by one spelling of their address, and so are filters."""
    rule = parse_rule(f"deny alice read topic:a {host}")
    assert rule.host in {"2001:db8::7", "10.0.0.7"}
    assert rule.host == plain_address(host)
    assert parse_rule(str(rule)) == rule
    assert RuleFilter(host=host).matches(rule)


def test_addresses_are_compared_as_rules_write_them() -> None:
    """An IPv4 client on a socket of IPv6 has its IPv4 address; a zone is no part of an address."""
    assert plain_address("::ffff:10.0.0.7") == "10.0.0.7"
    assert plain_address("fe80::1%eth0") == "fe80::1"
    assert plain_address("10.0.0.7") == "10.0.0.7"
    assert plain_address("") == ""
