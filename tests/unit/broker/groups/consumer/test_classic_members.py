"""A classic group that becomes a consumer group while its members read: old members stay, new ones join."""

import struct
from dataclasses import dataclass
from random import Random

import pytest
from msgspec.structs import replace
from tests.unit.broker.groups.classic.scene import REBALANCE_MS, SESSION_MS, Scene, request, subscription
from tests.unit.broker.groups.consumer.scene import Consumer, Stage

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import GroupState
from logmq.broker.groups.classic.member import JoinProtocol, JoinResult
from logmq.broker.groups.consumer import classic_members, membership
from logmq.broker.groups.consumer.group import ConsumerGroup, TopicsImage
from logmq.broker.groups.consumer.member import Owned
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.subscription import assigned_partitions, encode_assignment, owned_partitions
from logmq.model import TopicPartition

LEFT = {None, GroupRefusal.UNKNOWN_MEMBER}
TOPIC = TopicsImage(1, {"orders": (1, 6)}, ["orders"])


def orders(*indexes: int) -> list[TopicPartition]:
    return [TopicPartition("orders", index) for index in indexes]


def claim(*owned: TopicPartition) -> bytes:
    """Join metadata of version 1, with the partitions that the member still owns."""
    return b"\x00\x01" + subscription("orders")[2:] + encode_assignment(owned)[2:-4]


@dataclass
class Old:
    """A client of the classic protocol. An eager one gives up all partitions before it joins; a cooperative one gives
    up those that it is not assigned again, and then joins once more."""

    member_id: str
    eager: bool
    generation: int
    reading: frozenset[Owned]
    must_join: bool = False
    must_sync: bool = False

    def act(self, stage: Stage) -> None:
        """Send one request: a heartbeat, or what the last answer asks for. Other clients can act between a join and its
        sync."""
        group = stage.group
        group.update_topics(TopicsImage(stage._version, dict(stage.topics), list(stage.topics)))
        if self.must_sync:
            self.sync(stage)
        elif self.must_join:
            if self.eager:
                self.reading = frozenset()
            answer = self.join(stage)
            assert answer.refusal is None
            self.generation, self.must_join, self.must_sync = answer.generation, False, True
        else:
            told = classic_members.heartbeat(group, Caller(self.member_id), self.generation, stage.now_ms)
            assert told in {None, GroupRefusal.REBALANCE_IN_PROGRESS}
            self.must_join = told is not None

    def sync(self, stage: Stage) -> None:
        """Process an assignment. A cooperative client gives up the other partitions, and joins again to report that."""
        synced = classic_members.sync(stage.group, Caller(self.member_id), self.generation)
        self.must_sync = False
        if synced.refusal is not None:
            assert synced.refusal is GroupRefusal.REBALANCE_IN_PROGRESS
            self.must_join = True
            return
        given = frozenset(Owned(1, one.index) for one in assigned_partitions(synced.assignment))
        self.must_join = bool(self.reading - given)
        self.reading = given

    def join(self, stage: Stage) -> JoinResult:
        """Send a JoinGroup with the partitions that the client reads."""
        metadata = claim(*orders(*(one.partition for one in self.reading)))
        asked = replace(request("new"), member_id=self.member_id, protocols=(JoinProtocol("range", metadata),))
        return classic_members.join(stage.group, asked, stage.now_ms)


def classic_group(*shares: list[TopicPartition]) -> Scene:
    """A stable group whose members `m0`, `m1`, ... have these partitions."""
    scene = Scene()
    ids = [f"m{number}" for number in range(len(shares))]
    scene.stable(*ids)
    for member_id, share in zip(ids, shares, strict=True):
        scene.group.members[member_id].assignment = encode_assignment(share)
    return scene


def migrated(*shares: list[TopicPartition], eager: bool = True) -> tuple[Stage, list[Old]]:
    """A consumer group that was converted from a classic one, and its old members."""
    scene = classic_group(*shares)
    group = classic_members.converted(scene.group, TOPIC, SESSION_MS)
    assert group is not None
    stage = Stage(orders=6)
    stage.group, stage.now_ms = group, scene.now_ms
    old = [
        Old(f"m{number}", eager, scene.group.generation, frozenset(Owned(1, one.index) for one in share))
        for number, share in enumerate(shares)
    ]
    return stage, old


def check_nobody_shares(stage: Stage, old: list[Old]) -> int:
    """The number of partitions that are read. Raises: AssertionError if one is read twice."""
    held = [one for member in old for one in member.reading]
    held += [one for consumer in stage.consumers.values() for one in consumer.reading]
    assert len(held) == len(set(held)), held
    return len(held)


def test_conversion_takes_nothing_from_anybody() -> None:
    """Members keep their ids, their partitions, and their generation as the epoch, and do not notice."""
    stage, old = migrated(orders(0, 1, 2), orders(3, 4, 5))
    for member in old:
        member.act(stage)
        assert not member.must_join
    assert check_nobody_shares(stage, old) == 6
    assert {one.epoch for one in stage.group.members.values()} == {old[0].generation}
    assert stage.group.has_classic_members


@pytest.mark.parametrize("eager", [True, False])
def test_an_old_member_hands_over_to_a_new_one(eager: bool) -> None:
    """The new member waits until an old one has joined again without its partitions; in the end all are read."""
    stage, old = migrated(orders(0, 1, 2, 3, 4, 5), eager=eager)
    new = stage.consumer("new", "orders")
    assert stage.beat(new).assignment == frozenset()
    for _ in range(20):
        old[0].act(stage)
        check_nobody_shares(stage, old)
        stage.beat(new)
        new.settle()
        check_nobody_shares(stage, old)
    assert (len(old[0].reading), len(new.reading)) == (3, 3)
    assert old[0].generation == new.epoch == stage.group.epoch


@pytest.mark.parametrize("seed", range(30))
def test_whatever_happens_nobody_shares_and_all_is_read(seed: int) -> None:
    """Old members of both kinds, some of which are replaced by new ones, act in any order, with lost answers. No
    partition ever has two readers, and in the end each has one."""
    print("seed", seed)
    rng = Random(seed)
    stage, old = migrated(orders(0, 3), orders(1, 4), orders(2, 5))
    for member in old:
        member.eager = rng.random() < 0.5
    for number in range(150):
        actor = rng.choice([*old, *stage.consumers.values(), None])
        if actor is None and len(stage.consumers) < 2:
            stage.consumer(f"new{number}", "orders")
        elif actor is None and len(old) < 4 and stage.group.has_classic_members:
            old.append(Old(f"old{number}", rng.random() < 0.5, 0, frozenset(), must_join=True))
        elif isinstance(actor, Old) and rng.random() < 0.05:
            old.remove(actor)  # it may not have joined yet
            assert classic_members.leave(stage.group, Caller(actor.member_id), stage.now_ms) in LEFT
        elif isinstance(actor, Old):
            actor.act(stage)
        elif isinstance(actor, Consumer) and rng.random() < 0.05:
            stage.leave(actor)
        elif isinstance(actor, Consumer):
            stage.beat(actor)
            check_nobody_shares(stage, old)
            if rng.random() < 0.7:
                actor.settle()
        check_nobody_shares(stage, old)
    for _ in range(60):
        for member in old:
            member.act(stage)
        for consumer in stage.consumers.values():
            stage.beat(consumer)
            consumer.settle()
        check_nobody_shares(stage, old)
    if old or stage.consumers:
        assert check_nobody_shares(stage, old) == 6


def test_an_old_member_that_does_not_come_in_time_is_put_out() -> None:
    """A member that is asked to join again but only sends heartbeats is removed after its rebalance timeout."""
    stage, old = migrated(orders(0, 1, 2, 3, 4, 5))
    new = stage.consumer("new", "orders")
    stage.beat(new)
    caller = Caller(old[0].member_id)
    for _ in range(REBALANCE_MS // SESSION_MS * 2):
        assert classic_members.heartbeat(stage.group, caller, old[0].generation, stage.now_ms) is not None
        stage.beat(new)
        stage.pass_time(SESSION_MS // 2)
    assert old[0].member_id not in stage.group.members
    stage.beat(new)
    assert len(new.told) == 6


def test_old_members_die_by_their_own_session() -> None:
    """The session timeout from a member's join still applies."""
    stage, old = migrated(orders(0, 1, 2))
    stage.pass_time(SESSION_MS - 1)
    assert old[0].member_id in stage.group.members
    stage.pass_time(1)
    assert stage.group.is_empty


def test_new_members_of_the_old_protocol_may_join_meanwhile() -> None:
    """A restarted process of the old version gets an id and its share. One whose protocol is not a consumer's is
    refused."""
    stage, old = migrated(orders(0, 1, 2, 3, 4, 5))
    asked = request("fresh", requires_member_id=True)
    first = classic_members.join(stage.group, asked, stage.now_ms)
    assert (first.member_id, first.refusal) == ("fresh", GroupRefusal.MEMBER_ID_REQUIRED)
    second = classic_members.join(stage.group, replace(asked, member_id="fresh"), stage.now_ms)
    assert (second.refusal, second.leader, second.protocol_name) == (None, "", "range")
    old.append(Old("fresh", True, second.generation, frozenset()))
    for _ in range(20):
        for member in old:
            member.act(stage)
            check_nobody_shares(stage, old)
    assert sorted(len(member.reading) for member in old) == [3, 3]
    strange = replace(asked, protocol_type="connect")
    assert classic_members.join(stage.group, strange, stage.now_ms).refusal is GroupRefusal.INCONSISTENT_PROTOCOL
    strange = replace(asked, protocols=(JoinProtocol("range", b"?"),))
    assert classic_members.join(stage.group, strange, stage.now_ms).refusal is GroupRefusal.INCONSISTENT_PROTOCOL


def test_a_static_member_comes_back_with_the_new_protocol() -> None:
    """Its old process need not leave first: the new one takes its place and its partitions at once."""
    scene = classic_group(orders(0, 1, 2, 3, 4, 5))
    member = scene.group.members["m0"]
    member.instance_id = "one"
    group = classic_members.converted(scene.group, TOPIC, SESSION_MS)
    assert group is not None
    stage = Stage(orders=6)
    stage.group, stage.now_ms = group, scene.now_ms
    new = stage.consumer("new", "orders", instance_id="one")
    answer = stage.beat(new)
    assert answer.assignment is not None and len(answer.assignment) == 6
    assert classic_members.heartbeat(group, Caller("m0", "one"), 1, stage.now_ms) is GroupRefusal.FENCED_INSTANCE
    assert not group.has_classic_members


@pytest.mark.parametrize("generation", [0, 2])
def test_another_generation_is_refused(generation: int) -> None:
    """Heartbeats, syncs and commits for another generation are refused with the classic protocol's errors."""
    stage, old = migrated(orders(0))
    caller = Caller(old[0].member_id)
    assert old[0].generation == 1
    assert classic_members.heartbeat(stage.group, caller, generation, stage.now_ms) is GroupRefusal.ILLEGAL_GENERATION
    assert classic_members.sync(stage.group, caller, generation).refusal is GroupRefusal.ILLEGAL_GENERATION
    assert classic_members.check(stage.group, caller, generation) is GroupRefusal.ILLEGAL_GENERATION
    assert classic_members.check(stage.group, Caller("nobody"), 1) is GroupRefusal.UNKNOWN_MEMBER


@pytest.mark.parametrize("spoil", ["protocol", "metadata", "assignment", "twice"])
def test_what_cannot_be_understood_is_not_converted(spoil: str) -> None:
    """Members that are not consumers, or whose partitions the broker cannot determine, stay as they are."""
    scene = classic_group(orders(0, 1), orders(1) if spoil == "twice" else orders(2))
    assert scene.is_in(GroupState.STABLE)
    member = scene.group.members["m0"]
    if spoil == "protocol":
        scene.group.protocol_type = "connect"
    elif spoil == "metadata":
        member.protocols = (JoinProtocol("range", b"?"),)
    elif spoil == "assignment":
        member.assignment = b"mine"
    assert classic_members.converted(scene.group, TOPIC, SESSION_MS) is None


def test_partitions_that_are_gone_are_nobodys() -> None:
    """An assignment may name a dropped topic, or partitions that never existed."""
    scene = classic_group([TopicPartition("gone", 0), TopicPartition("orders", 9), *orders(0)])
    group = classic_members.converted(scene.group, TOPIC, SESSION_MS)
    assert group is not None and group.members["m0"].assigned == {Owned(1, 0)}


def test_a_restart_goes_unnoticed_by_old_members() -> None:
    """A mixed group is stored with everything that its old members need."""
    stage, old = migrated(orders(0, 1, 2, 3, 4, 5))
    new = stage.consumer("new", "orders")
    stage.beat(new)
    fields = membership.encode(stage.group)
    stage.group = membership.decode("billing", fields, 45_000, stage.now_ms)
    assert isinstance(stage.group, ConsumerGroup) and stage.group.has_classic_members
    for _ in range(20):
        old[0].act(stage)
        stage.beat(new)
        new.settle()
    assert (len(old[0].reading), len(new.reading)) == (3, 3)
    stage.pass_time(SESSION_MS)
    assert old[0].member_id not in stage.group.members


def test_what_a_member_owns_is_read_from_its_metadata() -> None:
    """From version 1 on. With version 0 or invalid bytes, the member owns nothing."""
    owned = [*orders(0, 5), TopicPartition("other", 2)]
    metadata = claim(*owned)
    assert owned_partitions(metadata) == owned
    assert owned_partitions(metadata + struct.pack(">i", 7)) == owned  # version 2 goes on with a generation
    assert owned_partitions(subscription("orders", user_data=b"x")) == []
    for size in range(len(metadata)):
        assert owned_partitions(metadata[:size]) in ([], owned[:2])
    assert assigned_partitions(encode_assignment(owned)) == owned
