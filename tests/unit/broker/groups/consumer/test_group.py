"""Consumer groups (KIP-848) as a state machine: joining, reconciling, leaving, expiring, fencing."""

import pytest
from tests.unit.broker.groups.consumer.scene import REBALANCE_MS, SESSION_MS, Stage

from logmq.broker.groups.consumer import membership
from logmq.broker.groups.consumer.group import ConsumerGroupState
from logmq.broker.groups.consumer.member import ConsumerHeartbeat, MemberState, Owned
from logmq.broker.groups.refusal import GroupRefusal


def test_a_lone_member_reads_at_once() -> None:
    """The answer to the first heartbeat assigns all partitions, without waiting for other members."""
    stage = Stage(orders=3)
    answer = stage.beat(stage.consumer("a", "orders"))
    assert answer.assignment == frozenset({Owned(1, 0), Owned(1, 1), Owned(1, 2)})
    assert (answer.epoch, stage.group.state) == (1, ConsumerGroupState.STABLE)


def test_a_partition_waits_until_it_is_given_up() -> None:
    """A new member gets its share only when the previous owner has reported that it no longer reads it."""
    stage = Stage(orders=2)
    old, new = stage.consumer("a", "orders"), stage.consumer("b", "orders")
    stage.beat(old)
    assert stage.beat(new).assignment == frozenset()
    told = stage.beat(old)
    assert told.assignment is not None and len(told.assignment) == 1
    assert told.epoch == 1, "it stays in its epoch until it has given up what it must"
    assert stage.beat(new).assignment is None
    assert stage.group.state.name == "RECONCILING"
    old.settle()
    assert stage.beat(old).epoch == 2
    given = stage.beat(new)
    assert given.assignment is not None and len(given.assignment) == 1
    assert stage.group.state is ConsumerGroupState.STABLE


def test_a_heartbeat_that_says_nothing_of_partitions_gives_none_up() -> None:
    """A member that must give up a partition owns it until it reports otherwise."""
    stage = Stage(orders=2)
    old, new = stage.consumer("a", "orders"), stage.consumer("b", "orders")
    stage.beat(old)
    stage.beat(new)
    for _ in range(3):
        stage.send(ConsumerHeartbeat("a", 1))
    assert stage.group.members["a"].state is MemberState.UNREVOKED
    assert stage.beat(new).assignment is None


def test_who_does_not_give_up_in_time_is_put_out() -> None:
    """A member that keeps partitions beyond its rebalance timeout is removed despite its heartbeats; the others
    continue."""
    stage = Stage(orders=2)
    old, new = stage.consumer("a", "orders"), stage.consumer("b", "orders")
    stage.beat(old)
    stage.beat(new)
    stage.beat(old)
    for _ in range(3):
        stage.pass_time(REBALANCE_MS // 3)
        stage.beat(new)
        stage.send(ConsumerHeartbeat("a", 1))
    assert stage.send(ConsumerHeartbeat("a", 1)).refusal is GroupRefusal.UNKNOWN_MEMBER
    stage.beat(new)
    assert len(new.told) == 2


def test_the_dead_make_room() -> None:
    """A member that sends no heartbeat for its session timeout is removed, and its partitions go to the others."""
    stage = Stage(orders=2)
    dead, alive = stage.consumer("a", "orders"), stage.consumer("b", "orders")
    stage.converge()
    del stage.consumers["a"]
    stage.pass_time(SESSION_MS - 1)
    stage.beat(alive)
    assert len(alive.told) == 1
    stage.pass_time(1)
    stage.beat(alive)
    assert len(alive.told) == 2
    assert stage.beat(dead).refusal is GroupRefusal.UNKNOWN_MEMBER


def test_leaving() -> None:
    """A member that leaves gets its epoch back, and its partitions are free at once. The last one leaves an empty
    group."""
    stage = Stage(orders=2)
    first, second = stage.consumer("a", "orders"), stage.consumer("b", "orders")
    stage.converge()
    assert stage.leave(first).epoch == -1
    stage.beat(second)
    assert len(second.told) == 2
    stage.leave(second)
    assert stage.group.state is ConsumerGroupState.EMPTY
    assert stage.group.deadline_ms is None
    assert stage.leave(second).refusal is GroupRefusal.UNKNOWN_MEMBER


@pytest.mark.parametrize("epoch", [2, 4, 7])
def test_epochs_that_are_not_the_members(epoch: int) -> None:
    """A wrong epoch fences the member, unless it is the previous one and the member owns no partition too many."""
    stage = Stage(orders=2)
    stage.consumer("a", "orders")
    for name in ("b", "c"):
        stage.consumer(name, "orders")
        stage.converge()
    assert stage.group.members["a"].epoch == 3
    assert stage.send(ConsumerHeartbeat("a", epoch)).refusal is GroupRefusal.FENCED_EPOCH
    assert (
        stage.send(ConsumerHeartbeat("a", epoch, owned=frozenset({Owned(9, 9)}))).refusal is GroupRefusal.FENCED_EPOCH
    )


def test_a_lost_answer_is_given_again() -> None:
    """A member that missed the answer with its new epoch sends the old one, and gets the full answer again."""
    stage = Stage(orders=2)
    member = stage.consumer("a", "orders")
    stage.beat(member)
    stage.topic("orders", 3)
    lost = stage.send(ConsumerHeartbeat("a", 1))
    assert lost.epoch == 2
    again = stage.send(ConsumerHeartbeat("a", 1, owned=member.reading))
    assert (again.refusal, again.epoch, again.assignment) == (None, 2, lost.assignment)


def test_joining_anew_under_the_same_id() -> None:
    """A member that joins again with its id starts without partitions and keeps its place and the group epoch."""
    stage = Stage(orders=2)
    member = stage.consumer("a", "orders")
    stage.converge()
    before = member.told
    member.lose()
    assert stage.beat(member).assignment == before
    assert stage.group.epoch == 1


def test_topics_that_come_grow_and_go() -> None:
    """Each change of a subscribed topic begins a new epoch; changes of other topics do not."""
    stage = Stage(orders=1)
    member = stage.consumer("a", "orders", "later")
    stage.beat(member)
    stage.topic("other", 5)
    stage.beat(member)
    assert stage.group.epoch == 1
    stage.topic("later", 2)
    stage.topic("orders", 3)
    stage.beat(member)
    assert (stage.group.epoch, len(member.told)) == (2, 5)
    stage.topic("orders", 0)
    stage.converge()
    assert (stage.group.epoch, len(member.reading)) == (3, 2)
    stage.topic("orders", 1)
    stage.converge()
    assert Owned(4, 0) in member.reading, "a topic made anew is another one"


def test_subscriptions_change() -> None:
    """A member that changes its subscription gives up the old topics, and others take them over."""
    stage = Stage(orders=2, bills=2)
    first, second = stage.consumer("a", "orders", "bills"), stage.consumer("b", "orders")
    stage.converge()
    first.topics = frozenset({"bills"})
    stage.beat(first, full=True)
    stage.converge()
    assert first.reading == {Owned(2, 0), Owned(2, 1)}
    assert second.reading == {Owned(1, 0), Owned(1, 1)}
    assert stage.group.is_subscribed("bills") and not stage.group.is_subscribed("other")


def test_patterns() -> None:
    """A pattern adds matching topics, including future ones, to the named ones; an empty one removes it."""
    stage = Stage(orders=1, bills=1)
    member = stage.consumer("a", "bills", pattern="ord.*")
    stage.converge()
    assert len(member.reading) == 2
    stage.topic("ordinary", 2)
    stage.topic("disorder", 2)
    stage.converge()
    assert len(member.reading) == 4 and stage.group.is_subscribed("ordinary")
    member.pattern = ""
    stage.beat(member, full=True)
    stage.converge()
    assert member.reading == {Owned(2, 0)}


def test_a_pattern_that_is_none() -> None:
    """A join with an invalid pattern is refused and creates no group; an existing member keeps its old pattern."""
    stage = Stage(orders=1)
    broken = stage.consumer("a", pattern="(")
    answer = stage.beat(broken)
    assert answer.refusal is GroupRefusal.INVALID_PATTERN and "'('" in answer.reason
    assert stage.group.is_empty
    broken.pattern = "orders"
    stage.converge()
    broken.pattern = "["
    assert stage.beat(broken, full=True).refusal is GroupRefusal.INVALID_PATTERN
    assert len(stage.group.members["a"].assigned) == 1


def test_a_pattern_that_takes_too_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pattern that becomes too expensive with new topics is refused from then on, with a reason."""
    stage = Stage(orders=1)
    costly, other = stage.consumer("a", pattern="(o|r|d|e|r|s)*"), stage.consumer("b", "orders")
    stage.converge()
    monkeypatch.setattr("logmq.broker.groups.consumer.pattern.PATTERN_STEPS_MAX", 0)
    monkeypatch.setattr("logmq.broker.groups.consumer.pattern.PATTERN_STEPS_A_NAME_MAX", 1)
    stage.topic("orders-of-today", 1)
    answer = stage.beat(costly)
    assert answer.refusal is GroupRefusal.INVALID_PATTERN and "steps" in answer.reason
    assert stage.beat(stage.consumer("c", pattern="o*")).refusal is GroupRefusal.INVALID_PATTERN
    assert set(stage.group.members) == {"a", "b"}
    assert stage.beat(other).refusal is None


def test_assignors_are_elected() -> None:
    """All members use the assignor that most ask for, `uniform` by default; unknown ones are refused."""
    stage = Stage(orders=4)
    stage.converge()
    stage.consumer("a", "orders")
    stage.converge()
    assert stage.group.assignor == "uniform"
    stage.consumer("b", "orders", assignor="range")
    stage.converge()
    assert stage.group.assignor == "range"
    refused = stage.beat(stage.consumer("c", "orders", assignor="sticky"))
    assert refused.refusal is GroupRefusal.UNSUPPORTED_ASSIGNOR and "range" in refused.reason
    assert "c" not in stage.group.members


def test_groups_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A group has a limit of members; existing ones continue when it is reached."""
    monkeypatch.setattr("logmq.broker.groups.consumer.group.GROUP_MEMBER_COUNT_MAX", 2)
    stage = Stage(orders=4)
    first = stage.consumer("a", "orders")
    stage.consumer("b", "orders")
    stage.converge()
    assert stage.beat(stage.consumer("c", "orders")).refusal is GroupRefusal.GROUP_FULL
    first.lose()
    assert stage.beat(first).refusal is None


def test_commits_need_the_present_epoch() -> None:
    """A member may commit only in its current epoch, and only with its own id."""
    stage = Stage(orders=1)
    stage.consumer("a", "orders", instance_id="i")
    stage.converge()
    check = stage.group.check_epoch
    assert check("a", 1) is None
    assert check("a", 1, instance_id="i") is None
    assert check("a", 0) is GroupRefusal.STALE_EPOCH
    assert check("a", 2) is GroupRefusal.STALE_EPOCH
    assert check("b", 1) is GroupRefusal.UNKNOWN_MEMBER
    assert check("b", 1, instance_id="i") is GroupRefusal.FENCED_INSTANCE
    assert check("a", 1, instance_id="j") is GroupRefusal.UNKNOWN_MEMBER


# -- static members ----------------------------------------------------------------------------------------------------


def test_a_static_member_comes_back() -> None:
    """A static member that leaves for a while gets its partitions back with a new id, and no others move."""
    stage = Stage(orders=4)
    one, other = stage.consumer("a", "orders", instance_id="i"), stage.consumer("b", "orders")
    stage.converge()
    before, epoch = one.reading, stage.group.epoch
    assert stage.go_away(one).epoch == -2
    assert stage.group.state is ConsumerGroupState.STABLE
    stage.beat(other)
    assert len(other.told) == 2
    del stage.consumers["a"]
    back = stage.consumer("a2", "orders", instance_id="i")
    assert stage.beat(back).assignment == before
    assert stage.group.epoch == epoch and set(stage.group.members) == {"a2", "b"}


def test_a_static_member_that_does_not_come_back() -> None:
    """It keeps its place until its session ends."""
    stage = Stage(orders=4)
    one, other = stage.consumer("a", "orders", instance_id="i"), stage.consumer("b", "orders")
    stage.converge()
    stage.go_away(one)
    del stage.consumers["a"]
    stage.pass_time(SESSION_MS - 1)
    stage.beat(other)
    assert len(other.told) == 2
    stage.pass_time(1)
    stage.beat(other)
    assert len(other.told) == 4


def test_what_an_away_member_shall_not_have_is_free() -> None:
    """While a static member is away, partitions that go to other members are free at once."""
    stage = Stage(orders=4)
    one = stage.consumer("a", "orders", instance_id="i")
    stage.converge()
    stage.go_away(one)
    del stage.consumers["a"]
    stage.beat(newcomer := stage.consumer("b", "orders"))
    assert len(newcomer.told) == 2


def test_two_with_the_same_instance_id() -> None:
    """While the first one is alive, the second is refused. The first one's member id with another instance id is
    fenced."""
    stage = Stage(orders=4)
    stage.consumer("a", "orders", instance_id="i")
    stage.converge()
    assert stage.beat(stage.consumer("b", "orders", instance_id="i")).refusal is GroupRefusal.UNRELEASED_INSTANCE
    assert stage.send(ConsumerHeartbeat("b", 1, "i")).refusal is GroupRefusal.FENCED_INSTANCE
    assert stage.send(ConsumerHeartbeat("b", -1, "i")).refusal is GroupRefusal.FENCED_INSTANCE
    assert stage.send(ConsumerHeartbeat("a", 1, "j")).refusal is GroupRefusal.UNKNOWN_MEMBER
    joins_otherwise = ConsumerHeartbeat("a", 0, "j", rebalance_timeout_ms=1, topics=frozenset(), owned=frozenset())
    assert stage.send(joins_otherwise).refusal is GroupRefusal.FENCED_EPOCH
    assert set(stage.group.members) == {"a"}


def test_a_topic_that_goes_while_the_broker_is_away() -> None:
    """Its partitions are given up, although the restored group has never seen the topic."""
    stage = Stage(orders=2)
    one = stage.consumer("a", "orders")
    stage.converge()
    group = stage.group
    fields = membership.encode(group)
    stage.group = membership.decode(group.name, fields, SESSION_MS, stage.now_ms)
    stage.topic("orders", 0)
    stage.converge()
    assert (one.reading, stage.group.target) == (frozenset(), {"a": frozenset()})
