"""What a session may do."""

import asyncio

import pytest

from logmq.broker.queue_topics import bundles_topic
from logmq.errors import (
    ClusterNotAuthorized,
    GroupNotAuthorized,
    NotAuthorized,
    TopicNotAuthorized,
    TransactionalIdNotAuthorized,
)
from logmq.security.access import ALL, Operation, ResourceType, RuledAccess
from logmq.security.access_rules import AccessRules, Authorizer
from logmq.wire.acl import OPERATIONS, parse_rule
from logmq.wire.principals import Principal

ALICE = Principal("alice")


def access_by(*texts: str, superuser: str = "root", name: str = "alice", default: bool = False) -> RuledAccess:
    rules = AccessRules(map(parse_rule, texts))
    return RuledAccess(
        Authorizer(rules, lambda who: who.name == superuser, everyone_if_no_rule=default), Principal(name), "10.0.0.7"
    )


def test_access_is_denied_by_default() -> None:
    """Unless the broker is set to allow it: then whatever no rule is about is everybody's, and nothing else."""
    assert not access_by().may(Operation.READ, ResourceType.TOPIC, "a")
    lenient = access_by("allow bob read topic:a", default=True)
    assert lenient.may(Operation.READ, ResourceType.TOPIC, "b")
    assert not lenient.may(Operation.READ, ResourceType.TOPIC, "a")


def test_superusers_have_every_right() -> None:
    """Even what is denied to all."""
    root = access_by("deny User:* all topic:*", name="root")
    assert root.may(Operation.DELETE, ResourceType.TOPIC, "a")
    assert root.may_somewhere(Operation.WRITE, ResourceType.TOPIC)


def test_host_rules_match_the_client_address() -> None:
    """A rule for another host allows nothing, and denies nothing."""
    access = access_by(
        "allow alice all topic:a 10.0.0.7", "allow alice all topic:b 10.0.0.8", "deny alice all topic:a ::1"
    )
    assert access.may(Operation.READ, ResourceType.TOPIC, "a")
    assert not access.may(Operation.READ, ResourceType.TOPIC, "b")


@pytest.mark.parametrize(
    ("operation", "kind", "name", "error"),
    [
        (Operation.READ, ResourceType.TOPIC, "orders", TopicNotAuthorized),
        (Operation.READ, ResourceType.GROUP, "billing", GroupNotAuthorized),
        (Operation.ALTER, ResourceType.CLUSTER, "kafka-cluster", ClusterNotAuthorized),
        (Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "tx", TransactionalIdNotAuthorized),
    ],
)
def test_a_refusal_names_principal_operation_and_resource(
    operation: Operation, kind: ResourceType, name: str, error: type[NotAuthorized]
) -> None:
    """With the command that would allow it, whose words are a rule."""
    with pytest.raises(error) as refused:
        access_by().require(operation, kind, name)
    sentence = str(refused.value)
    assert sentence.startswith(f"User:alice may not {operation.name.lower()} ")
    rule = parse_rule("allow " + sentence.partition("logmq acl add ")[2])
    assert (rule.principal, rule.operation, rule.type, rule.name) == (ALICE, operation, kind, name)
    ALL.require(operation, kind, name)


def test_create_on_the_topic_or_the_cluster_allows_creating_it() -> None:
    """That of the cluster, or that of the name."""
    assert access_by("allow alice create cluster").may_create("a")
    assert access_by("allow alice create topic:a").may_create("a")
    with pytest.raises(TopicNotAuthorized):
        access_by("allow alice create topic:a").require_create("b")


def test_lists_show_only_what_may_be_described() -> None:
    """Topics one by one; groups one by one, or all for who may describe the cluster."""
    access = access_by("allow alice read topic:a", "allow alice describe group:g")
    assert access.visible(["a", "b"]) == ["a"]
    assert access.visible_groups(["f", "g"], str) == ["g"]
    assert access_by("allow alice describe cluster").visible_groups(["f", "g"], str) == ["f", "g"]
    assert ALL.visible(["a", "b"]) == ["a", "b"]


def test_operations_are_bits() -> None:
    """A bit for each operation that is allowed, by its number."""
    assert access_by("allow alice read topic:a").operations(ResourceType.TOPIC, "a") == 1 << 3 | 1 << 8
    everything = sum(1 << operation for operation in OPERATIONS[ResourceType.CLUSTER])
    assert ALL.operations(ResourceType.CLUSTER) == everything


async def test_cached_decisions_follow_rule_changes() -> None:
    """A rule that comes or goes counts from the next question on, and wakes who waits for the right to go."""
    rules, rule = AccessRules(), parse_rule("allow alice read topic:a")
    authorizer = Authorizer(rules, lambda _: False)
    access = RuledAccess(authorizer, ALICE, "h")
    asked = (Operation.READ, ResourceType.TOPIC, "a")
    assert not access.may(*asked)
    rules.change([rule], ())
    assert access.may(*asked)
    waiting = [asyncio.ensure_future(access.revoked(*asked)) for _ in range(2)]
    await asyncio.sleep(0)
    waiting[0].cancel()  # takes nothing away from the other
    rules.change([parse_rule("allow bob read topic:a")], ())
    authorizer.announce()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert not waiting[1].done()
    rules.change((), [rule])
    authorizer.announce()
    await asyncio.wait_for(waiting[1], 30)
    assert not access.may(*asked)


def test_the_decision_cache_is_bounded() -> None:
    """A client that asks for ever new names costs no more memory than so many of them."""
    access = access_by()
    for number in range(10_100):
        access.may(Operation.READ, ResourceType.TOPIC, f"t{number}")
    assert len(access._known) <= 10_000


def test_a_name_that_is_too_long_for_any_resource_is_not_remembered() -> None:
    """Ten thousand of them could take gigabytes."""
    access = access_by()
    assert not access.may(Operation.READ, ResourceType.GROUP, "g" * 100_000)
    assert not access._known


def test_bundles_are_only_for_those_who_may_change_the_rules() -> None:
    """They have the messages of another topic, so a pattern must not get around the rules for that."""
    bundles = bundles_topic("billing", "secrets")
    reader = access_by("allow alice all topic:*", "deny alice read topic:secrets")
    assert reader.may(Operation.READ, ResourceType.TOPIC, "__logmq_bundles")
    assert not reader.operations(ResourceType.TOPIC, bundles)
    lenient = access_by("allow bob alter cluster", "allow bob read topic:secrets", default=True)
    assert not lenient.may(Operation.READ, ResourceType.TOPIC, bundles)

    for access in (access_by("allow alice read topic:*", "allow alice alter cluster"), access_by(name="root")):
        assert access.may(Operation.READ, ResourceType.TOPIC, bundles)
