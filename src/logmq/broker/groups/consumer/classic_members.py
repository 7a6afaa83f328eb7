"""Members of the classic protocol in a consumer group (KIP-848), so that a group can change over while it reads.

The first member that joins a stable classic group with the new protocol turns it into a consumer group. The old members
stay and continue to use the classic protocol, which this module translates:

    JoinGroup    a full heartbeat, with the partitions that the member still owns
    SyncGroup    returns the member's assignment; there is no leader, and assignments from members are ignored
    Heartbeat    extends the session; asks the member to join again when it has partitions to give up or to get
    generation   the member's epoch

With eager rebalancing a member owns nothing when it joins. With cooperative rebalancing it gives up the partitions that
it is not assigned again, and joins once more. Either way it never reads a partition together with another member.
Source: KIP-848, "Online migration".
"""

from collections.abc import Iterable

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import ClassicGroup, GroupState
from logmq.broker.groups.classic.member import ClassicMember, JoinRequest, JoinResult, SyncResult
from logmq.broker.groups.consumer.group import ConsumerGroup, TopicsImage
from logmq.broker.groups.consumer.member import (
    JOINING_EPOCH,
    LEAVING_EPOCH,
    ClassicSide,
    ConsumerHeartbeat,
    ConsumerMember,
    MemberState,
    Owned,
)
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.subscription import (
    CONSUMER,
    encode_assignment,
    owned_partitions,
    read_assignment,
    subscribed_topics,
)
from logmq.model import TopicPartition


def converted(group: ClassicGroup, topics: TopicsImage, session_timeout_ms: int) -> ConsumerGroup | None:
    """Convert a stable classic group to a consumer group; None if the metadata of a member cannot be read."""
    assert group.state is GroupState.STABLE
    if group.protocol_type != CONSUMER:
        return None
    members = [_converted(member, group, topics) for member in group.members.values()]
    known = [member for member in members if member is not None]
    held = [one for member in known for one in member.assigned]
    if len(known) < len(members) or len(held) > len(set(held)):
        return None
    target = {member.member_id: member.assigned for member in known}
    consumer_group = ConsumerGroup.restored(
        group.name, session_timeout_ms, group.generation, ConsumerGroup.default_assignor, known, target
    )
    consumer_group.topics = topics
    consumer_group.version = 1
    return consumer_group


def _converted(member: ClassicMember, group: ClassicGroup, topics: TopicsImage) -> ConsumerMember | None:
    subscribed = subscribed_topics(member.metadata(group.protocol_name))
    assigned = read_assignment(member.assignment)
    if subscribed is None or assigned is None:
        return None
    return ConsumerMember(
        member.member_id,
        member.instance_id,
        None,
        member.client_id,
        member.client_host,
        member.rebalance_timeout_ms,
        subscribed,
        epoch=group.generation,
        previous_epoch=group.generation,
        assigned=_by_id(assigned, topics),
        session_deadline_ms=member.deadline_ms,
        classic=ClassicSide(member.protocols, member.session_timeout_ms),
    )


def _by_id(partitions: Iterable[TopicPartition], topics: TopicsImage) -> frozenset[Owned]:
    """These partitions with topic ids, without those that do not exist."""
    known = [(topics.by_name.get(one.topic, (0, 0)), one.index) for one in partitions]
    return frozenset([Owned(topic_id, index) for (topic_id, count), index in known if index < count])


# -- requests ----------------------------------------------------------------------------------------------------------


def join(group: ConsumerGroup, request: JoinRequest, now_ms: int) -> JoinResult:
    """Process a JoinGroup. It is answered at once, since no member waits for the others."""
    subscription = request.protocols[0] if request.protocols and request.protocol_type == CONSUMER else None
    topics = None if subscription is None else subscribed_topics(subscription.metadata)
    if subscription is None or topics is None:
        return JoinResult(request.member_id, GroupRefusal.INCONSISTENT_PROTOCOL)
    member_id, refusal = _identify(group, request)
    if refusal is not None:
        return JoinResult(member_id, refusal)
    known = group.members.get(member_id)
    beat = ConsumerHeartbeat(
        member_id,
        JOINING_EPOCH if known is None else known.epoch,
        request.instance_id,
        client_id=request.client_id,
        client_host=request.client_host,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        topics=topics,
        owned=_by_id(owned_partitions(subscription.metadata), group.topics),
    )
    answer = group.heartbeat(beat, now_ms)
    if answer.refusal is not None:
        return JoinResult(member_id, answer.refusal)
    member = group.members[member_id]
    member.classic = ClassicSide(request.protocols, request.session_timeout_ms)
    member.session_deadline_ms = now_ms + request.session_timeout_ms
    return JoinResult(member_id, None, member.epoch, CONSUMER, subscription.name)


def _identify(group: ConsumerGroup, request: JoinRequest) -> tuple[str, GroupRefusal | None]:
    """The id with which a member joins. A dynamic member may have to join again with a new id (KIP-394)."""
    if request.member_id:
        refusal = group.check_member(request.member_id, request.instance_id)
        unknown = refusal is GroupRefusal.UNKNOWN_MEMBER and request.instance_id is None
        return request.member_id, None if unknown else refusal
    if request.requires_member_id and request.instance_id is None:
        return request.fresh_member_id, GroupRefusal.MEMBER_ID_REQUIRED
    return request.fresh_member_id, None


def sync(group: ConsumerGroup, caller: Caller, generation: int) -> SyncResult:
    """Process a SyncGroup, which returns the member's assignment."""
    refusal = check(group, caller, generation)
    member = group.members.get(caller.member_id)
    if refusal is not None or member is None or member.classic is None:
        return SyncResult(refusal or GroupRefusal.UNKNOWN_MEMBER)
    # A member that has to give up partitions first learns which from this assignment, which lacks them.
    if member.epoch < group.epoch and member.state is not MemberState.UNREVOKED:
        return SyncResult(GroupRefusal.REBALANCE_IN_PROGRESS)
    names = {topic_id: name for name, (topic_id, _) in group.topics.by_name.items()}
    assigned = [TopicPartition(names[one.topic_id], one.partition) for one in member.assigned if one.topic_id in names]
    return SyncResult(None, CONSUMER, member.classic.protocols[0].name, encode_assignment(assigned))


def heartbeat(group: ConsumerGroup, caller: Caller, generation: int, now_ms: int) -> GroupRefusal | None:
    """Process a Heartbeat. A member that is asked to join again must do so within its rebalance timeout."""
    refusal = check(group, caller, generation)
    member = group.members.get(caller.member_id)
    if refusal is not None or member is None or member.classic is None:
        return refusal or GroupRefusal.UNKNOWN_MEMBER
    member.session_deadline_ms = now_ms + member.classic.session_timeout_ms
    if not group.has_news_for(member):
        return None
    if member.revoke_deadline_ms is None:
        member.revoke_deadline_ms = now_ms + member.rebalance_timeout_ms
    return GroupRefusal.REBALANCE_IN_PROGRESS


def leave(group: ConsumerGroup, caller: Caller, now_ms: int) -> GroupRefusal | None:
    """Process a LeaveGroup. Administrators name a static member by its instance id alone."""
    member_id = caller.member_id or group.instance_member(caller.instance_id) or ""
    return group.heartbeat(ConsumerHeartbeat(member_id, LEAVING_EPOCH, caller.instance_id), now_ms).refusal


def check(group: ConsumerGroup, caller: Caller, generation: int) -> GroupRefusal | None:
    """Check that a request of a classic member has its current epoch."""
    refusal = group.check_epoch(caller.member_id, generation, instance_id=caller.instance_id)
    return GroupRefusal.ILLEGAL_GENERATION if refusal is GroupRefusal.STALE_EPOCH else refusal
