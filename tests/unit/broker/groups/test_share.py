"""Share groups among the other groups, and their members."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, on_both_engines, on_one_broker

from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.consumer.member import ConsumerHeartbeat
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.share.group import ShareHeartbeat
from logmq.broker.groups.share.groups import ShareGroups
from logmq.errors import GroupHasMembers, GroupInUse, UnknownGroup
from logmq.model import TopicPartition


async def beat(rig, member="m", epoch=0, topics=None):
    topics = frozenset([TOPIC] if topics is None else topics) if topics or not epoch else None
    groups = rig.broker.groups.of(GROUP).groups_of(ShareGroups)
    return await groups.heartbeat(
        GROUP, ShareHeartbeat(member, epoch, None, "app", "/127.0.0.1", topics), lambda _: True
    )


@on_both_engines
async def test_a_group_with_queues_is_listed_reported_and_deleted(rig):
    """It has the type `share`, commits no offsets, and cannot be deleted while a job runs."""
    admin = rig.broker.group_admin
    await rig.create()
    await rig.send(b"a")
    (job,) = await rig.take()
    assert (await admin.report(GROUP)).overview.type == "share"
    assert [(one.name, one.type, one.state) for one in await admin.overviews()] == [(GROUP, "share", "Empty")]
    with pytest.raises(GroupInUse, match="works on queues"):
        await rig.broker.commit_offsets(GROUP, {TopicPartition(TOPIC, 0): 0})
    with pytest.raises(GroupHasMembers):
        await admin.delete(GROUP)
    await rig.ack(job)
    await admin.delete(GROUP)
    with pytest.raises(UnknownGroup):
        await admin.report(GROUP)
    assert await admin.overviews() == []
    assert await rig.broker.queues.reports(GROUP) == []


@on_one_broker
async def test_a_group_reads_logs_or_works_on_queues(rig):
    """Members of either kind are refused by a group of the other, also before the topic exists."""
    await beat(rig)
    consumer = ConsumerHeartbeat("c", 0, rebalance_timeout_ms=1000, topics=frozenset([TOPIC]))
    with pytest.raises(GroupInUse, match="works on queues"):
        await rig.broker.groups.of(GROUP).groups_of(ConsumerGroups).consumer_heartbeat(GROUP, consumer)
    await beat(rig, epoch=-1)
    await rig.broker.group_admin.delete(GROUP)
    await rig.create()
    await rig.broker.commit_offsets(GROUP, {TopicPartition(TOPIC, 0): 0})
    with pytest.raises(GroupInUse, match="reads logs"):
        await beat(rig)


@on_one_broker
async def test_every_member_gets_all_partitions_of_its_topics(rig):
    """The assignment follows topics that appear, is sent when it changes, and again if that response is lost."""
    first = await beat(rig, topics=[TOPIC, "__consumer_offsets", "no name"])
    assert first.assignment == {}
    await rig.create(partitions=2)
    id = rig.broker.topics.get(TOPIC).id
    second = await beat(rig, epoch=first.epoch)
    assert second.assignment == (await beat(rig, epoch=first.epoch)).assignment == {id: 2}
    assert rig.broker.queue_registry.of_group(GROUP)[TOPIC].kafka_only
    assert (await beat(rig, "other")).assignment == {id: 2}
    third = await beat(rig, epoch=second.epoch)
    assert third.assignment is None
    assert (await beat(rig, epoch=third.epoch + 1)).refusal is GroupRefusal.FENCED_EPOCH
    assert (await beat(rig, epoch=first.epoch)).refusal is GroupRefusal.FENCED_EPOCH


@on_one_broker
async def test_a_silent_member_is_removed_after_the_session_timeout(rig):
    """The group's own timeout counts, from each member's last heartbeat."""
    await rig.create()
    await rig.configure(share_session_timeout_ms="10s")
    await beat(rig, "silent")
    epoch = (await beat(rig)).epoch
    await asyncio.sleep(6)
    await beat(rig, epoch=epoch)
    await asyncio.sleep(6)
    assert [one.member_id for one in (await rig.broker.group_admin.report(GROUP)).readers] == ["m"]
    assert (await beat(rig, "silent", 1)).refusal is GroupRefusal.UNKNOWN_MEMBER


@pytest.mark.parametrize(("running_s", "has_outlived"), [(1, True), (3600, False)])
@on_one_broker
async def test_only_soon_after_a_start_is_an_unknown_member_taken_for_an_earlier_one(rig, running_s, has_outlived):
    """Later it is one whose session has expired, and its new queues start where those of any other member would."""
    await rig.create()
    await beat(rig, "other")
    await asyncio.sleep(running_s)
    assert (await beat(rig, epoch=5)).refusal is GroupRefusal.UNKNOWN_MEMBER
    await beat(rig)
    member = rig.broker.groups.of(GROUP).groups_of(ShareGroups).groups[GROUP].members["m"]
    assert member.has_outlived_broker is has_outlived
