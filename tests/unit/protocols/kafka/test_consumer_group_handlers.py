"""Consumer groups of KIP-848 in Kafka's APIs, bytes in and bytes out, together with the classic protocol."""

import asyncio
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.group_requests import beat, commit, join, member

from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.subscription import assigned_partitions, encode_assignment
from logmq.errors import DiskFull
from logmq.protocols.kafka.topic_ids import topic_id

SESSION_MS = 45_000


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        await session.make("orders", 3)
        yield session


def assigned(response: Any) -> list[int]:
    """The partitions of `orders` in a response."""
    return [index for topic in response.assignment.topic_partitions for index in topic.partitions]


async def test_joining(client: AdminSession) -> None:
    """The first heartbeat of a single member returns all partitions by topic id, and the heartbeat interval."""
    response = await beat(client)
    assert (response.error_code, response.member_id, response.member_epoch) == (ErrorCode.none, "a", 1)
    (topic,) = response.assignment.topic_partitions
    assert (topic.topic_id, topic.partitions) == (topic_id(client.broker.topics.get("orders")), (0, 1, 2))
    assert response.heartbeat_interval == timedelta(seconds=5)
    again = await beat(client, "a", 1)
    assert (again.error_code, again.assignment) == (ErrorCode.none, None)


async def test_version_0_makes_the_member_id(client: AdminSession) -> None:
    """Before version 1, the broker generates the id of a new member."""
    response = await beat(client, "", version=0)
    assert (response.error_code, response.member_epoch) == (ErrorCode.none, 1)
    assert response.member_id
    assert (await beat(client, response.member_id, 1, version=0)).error_code is ErrorCode.none


async def test_handing_over(client: AdminSession) -> None:
    """A second member waits, with a short heartbeat interval, until the first one has given up its partitions."""
    await beat(client)
    waiting = await beat(client, "b")
    assert (assigned(waiting), waiting.heartbeat_interval) == ([], timedelta(milliseconds=500))
    told = await beat(client, "a", 1)
    kept = assigned(told)
    assert len(kept) == 2
    owned = ({"topic_id": topic_id(client.broker.topics.get("orders")), "partitions": tuple(kept)},)
    assert (await beat(client, "a", 1, topic_partitions=owned)).member_epoch == 2
    assert len(assigned(await beat(client, "b", 2))) == 1


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"member_id": ""}, "member id"),
        ({"member_epoch": -3}, "epoch"),
        ({"member_epoch": -2}, "instance id"),
        ({"rebalance_timeout": timedelta(milliseconds=-1)}, "rebalance timeout"),
        ({"topic_partitions": None}, "empty list of owned partitions"),
        ({"subscribed_topic_names": None}, "subscribed topics"),
        ({"instance_id": ""}, "empty"),
        ({"rack_id": ""}, "empty"),
        ({"member_id": "x" * 300}, "characters"),
    ],
)
async def test_mistakes(client: AdminSession, changes: dict[str, Any], words: str) -> None:
    """An invalid heartbeat is refused with a reason, and creates no group."""
    response = await beat(client, **changes)
    assert response.error_code is ErrorCode.invalid_request
    assert words in response.error_message
    assert not client.broker.groups.of("billing").exists("billing")


async def test_refusals(client: AdminSession) -> None:
    """Each refusal has Kafka's code."""

    async def code(*words: Any, **changes: Any) -> ErrorCode:
        response = await beat(client, *words, **changes)
        assert response.error_message
        refused: ErrorCode = response.error_code
        return refused

    assert await code("a", 5) is ErrorCode.unknown_member_id
    assert await code("a", -1) is ErrorCode.unknown_member_id
    assert await code("a", server_assignor="mine") is ErrorCode.unsupported_assignor
    assert await code("a", subscribed_topic_regex="(") is ErrorCode.invalid_regular_expression
    assert await code("a", group_id="") is ErrorCode.invalid_group_id
    assert not client.broker.groups.of("billing").exists("billing"), "a first member that was refused leaves nothing"
    await beat(client, instance_id="i")
    assert await code("a", 5) is ErrorCode.fenced_member_epoch
    assert await code("b", 1) is ErrorCode.unknown_member_id
    assert await code("b", instance_id="i") is ErrorCode.unreleased_instance_id
    assert await code("b", 1, instance_id="i") is ErrorCode.fenced_instance_id


async def test_commits_and_fetches_of_members(client: AdminSession) -> None:
    """While a group has members, only they may commit, with their current epoch; an old epoch is refused."""
    await beat(client)
    assert await commit(client, member_id="a", generation_id_or_member_epoch=1) == [ErrorCode.none]
    assert await commit(client, member_id="a", generation_id_or_member_epoch=0) == [ErrorCode.stale_member_epoch]
    assert await commit(client, member_id="b", generation_id_or_member_epoch=1) == [ErrorCode.unknown_member_id]
    assert await commit(client) == [ErrorCode.unknown_member_id]

    async def fetch(member_id: str | None, epoch: int) -> ErrorCode:
        group = {"group_id": "billing", "member_id": member_id, "member_epoch": epoch, "topics": None}
        (answered,) = (await client.ask("offset_fetch", 9, groups=(group,), require_stable=False)).groups
        code: ErrorCode = answered.error_code
        return code

    assert await fetch("a", 1) is ErrorCode.none
    assert await fetch(None, -1) is ErrorCode.none
    assert await fetch("a", 7) is ErrorCode.stale_member_epoch
    assert await fetch("b", 1) is ErrorCode.unknown_member_id
    await beat(client, "a", -1)
    assert await commit(client) == [ErrorCode.none]


async def test_description(client: AdminSession) -> None:
    """ConsumerGroupDescribe returns members with their assignments and targets. Classic groups and unknown ones are not
    found."""
    await beat(client, rack_id="r", subscribed_topic_regex="ord.*")
    await beat(client, "b")
    await join(client, 3, group_id="classic")
    names = ("billing", "classic", "none")
    groups = (await client.ask("consumer_group_describe", group_ids=names, include_authorized_operations=False)).groups
    assert [group.error_code for group in groups[1:]] == [ErrorCode.group_id_not_found] * 2
    group = groups[0]
    assert (group.group_state, group.group_epoch, group.assignor_name) == ("Reconciling", 2, "uniform")
    member = group.members[0]
    assert (member.member_id, member.rack_id, member.client_id, member.client_host) == ("a", "r", "test", "/127.0.0.1")
    assert (member.subscribed_topic_names, member.subscribed_topic_regex) == (("orders",), "ord.*")
    assert member.assignment.topic_partitions[0].partitions == (0, 1, 2)
    (target,) = member.target_assignment.topic_partitions
    assert (target.topic_name, len(target.partitions)) == ("orders", 2)
    assert group.members[1].assignment.topic_partitions == ()


async def test_both_types(client: AdminSession) -> None:
    """A group with members has one type, which lists show; a member with the new protocol waits for a rebalance of a
    classic group to end. An empty group takes the type of its next member, and keeps its offsets."""
    await beat(client)
    listed = (await client.ask("list_groups", states_filter=(), types_filter=("Consumer",))).groups
    assert [(one.group_id, one.group_type, one.group_state) for one in listed] == [("billing", "consumer", "Stable")]
    described = (await client.ask("describe_groups", groups=("billing",), include_authorized_operations=False)).groups
    assert described[0].group_state == "Dead"
    await commit(client, member_id="a", generation_id_or_member_epoch=1)
    await beat(client, "a", -1)
    classic = await join(client, 3)
    assert classic.error_code is ErrorCode.none
    assert (await beat(client)).error_code is ErrorCode.coordinator_load_in_progress
    await client.ask("leave_group", 2, group_id="billing", member_id=classic.member_id)
    assert (await beat(client)).error_code is ErrorCode.none
    assert len(client.broker.groups.of("billing").offsets.of_group("billing")) == 1


async def test_an_administrator_removes_members(client: AdminSession) -> None:
    """Java names a static member by its instance id, with an empty member id, and any other by its member id."""
    await beat(client, "a")
    await beat(client, "b", instance_id="static")
    names = [("a", None), ("", "static"), ("", None), ("", "unknown")]
    members = [{"member_id": member_id, "group_instance_id": instance_id} for member_id, instance_id in names]

    left = await client.ask("leave_group", 4, group_id="billing", members=members)
    assert [one.error_code for one in left.members] == [ErrorCode.none] * 2 + [ErrorCode.unknown_member_id] * 2
    assert (await beat(client, "a", 1)).error_code is not ErrorCode.none
    assert assigned(await beat(client, "c")) == [0, 1, 2]


async def test_a_group_moves_over_while_its_members_read(client: AdminSession) -> None:
    """A member joins a stable classic group with the new protocol. The old member keeps its generation, is asked to
    join again, gets its share by JoinGroup and SyncGroup, commits, and leaves; admin clients see the protocol of each
    member."""
    whole = encode_assignment(client.broker.topics.get("orders").partitions())
    old = await member(client, whole)
    new = await beat(client, "new")
    assert (new.error_code, assigned(new)) == (ErrorCode.none, [])
    group = {"group_id": "billing", "member_id": old}
    told = await client.ask("heartbeat", 3, **group, generation_id=1)
    assert told.error_code is ErrorCode.rebalance_in_progress
    joined = await join(client, 3, member_id=old)
    assert (joined.error_code, joined.protocol_name, joined.members) == (ErrorCode.none, "range", ())
    generation = joined.generation_id
    synced = await client.ask("sync_group", 3, **group, generation_id=generation, assignments=())
    assert len(assigned_partitions(synced.assignment)) == 2
    fields = {"member_id": old, "generation_id_or_member_epoch": generation}
    assert await commit(client, 5, **fields) == [ErrorCode.none]
    assert await commit(client, 5, **{**fields, "generation_id_or_member_epoch": 1}) == [ErrorCode.illegal_generation]
    assert len(assigned(await beat(client, "new", new.member_epoch))) == 1
    described = await client.ask("consumer_group_describe", group_ids=("billing",), include_authorized_operations=False)
    assert [one.member_type for one in described.groups[0].members] == [0, 1]
    left = await client.ask("leave_group", 2, **group)
    assert left.error_code is ErrorCode.none
    assert len(assigned(await beat(client, "new", generation))) == 3


async def test_a_classic_member_joins_a_consumer_group(client: AdminSession) -> None:
    """It shares the partitions with the members that use the new protocol, as soon as they have given some up."""
    await beat(client)
    joined = await join(client, 3)
    assert (joined.error_code, joined.protocol_name) == (ErrorCode.none, "range")
    kept = assigned(await beat(client, "a", 1))
    assert len(kept) == 2
    owned = ({"topic_id": topic_id(client.broker.topics.get("orders")), "partitions": kept},)
    await beat(client, "a", 1, topic_partitions=owned)
    group = {"group_id": "billing", "member_id": joined.member_id}
    told = await client.ask("heartbeat", 3, **group, generation_id=joined.generation_id)
    assert told.error_code is ErrorCode.rebalance_in_progress
    again = await join(client, 3, member_id=joined.member_id)
    synced = await client.ask("sync_group", 3, **group, generation_id=again.generation_id, assignments=())
    assert len(assigned_partitions(synced.assignment)) == 1


async def test_a_group_of_others_does_not_move_over(client: AdminSession) -> None:
    """If the broker cannot determine the assignments, a member with the new protocol is refused permanently."""
    await member(client, b"mine")
    assert (await beat(client, "new")).error_code is ErrorCode.group_id_not_found


async def test_deletion(client: AdminSession) -> None:
    """A consumer group can be deleted when it has no members."""
    await beat(client)

    async def delete() -> ErrorCode:
        (result,) = (await client.ask("delete_groups", groups_names=("billing",))).results
        code: ErrorCode = result.error_code
        return code

    assert await delete() is ErrorCode.non_empty_group
    await beat(client, "a", -1)
    assert await delete() is ErrorCode.none
    assert not client.broker.groups.of("billing").exists("billing")


async def test_offsets_of_topics_that_are_read(client: AdminSession) -> None:
    """Offsets for topics that members of a consumer group subscribe to cannot be deleted."""
    await commit(client)
    await beat(client)
    topics = ({"name": "orders", "partitions": ({"partition_index": 0},)},)
    response = await client.ask("offset_delete", group_id="billing", topics=topics)
    assert response.topics[0].partitions[0].error_code is ErrorCode.group_subscribed_to_topic


async def test_the_timer_ends_sessions(client: AdminSession) -> None:
    """A silent member expires without any request, and the group's offsets stay however long it is idle."""
    await beat(client)
    await commit(client, member_id="a", generation_id_or_member_epoch=1)
    client.clock.ms += SESSION_MS
    consumer_groups = client.broker.groups.of("billing").groups_of(ConsumerGroups)
    ((_, timer),) = consumer_groups.timers.values()
    timer._run()  # instead of waiting for the loop
    assert not consumer_groups.has_members("billing") and not consumer_groups.timers and consumer_groups.size == 0
    await client.expire("billing")
    assert client.broker.groups.of("billing").exists("billing")
    client.clock.ms += 8 * 24 * 3_600_000
    await client.expire("billing")
    await client.expire("billing")
    assert client.broker.groups.of("billing").exists("billing")


async def test_a_restart_goes_unnoticed(tmp_path: Path) -> None:
    """A member keeps its epoch and its assignment, and a partition that it must give up is not assigned to another one
    before it has."""
    async with admin_session(tmp_path) as before:
        await before.make("orders", 2)
        await beat(before, instance_id="i", subscribed_topic_regex="ord.*", server_assignor="range")
        await beat(before, "b")
        kept = assigned(await beat(before, "a", 1, instance_id="i"))
        described = before.broker.groups.of("billing").groups_of(ConsumerGroups).groups.get("billing")
    async with admin_session(tmp_path) as after:
        group = after.broker.groups.of("billing").groups_of(ConsumerGroups).groups.get("billing")
        assert group is not None and described is not None
        assert (group.epoch, group.assignor, group.target) == (described.epoch, "range", described.target)
        assert list(group.members) == ["a", "b"] and group._owners == described._owners
        waiting = await beat(after, "b", 2)
        assert (waiting.error_code, waiting.assignment) == (ErrorCode.none, None)
        assert await commit(after, member_id="a", generation_id_or_member_epoch=1, group_instance_id="i") == [
            ErrorCode.none
        ]
        owned = ({"topic_id": topic_id(after.broker.topics.get("orders")), "partitions": tuple(kept)},)
        given_up = await beat(after, "a", 1, instance_id="i", topic_partitions=owned)
        assert given_up.error_code is ErrorCode.none and given_up.member_epoch > 1
        assert len(assigned(await beat(after, "b", waiting.member_epoch))) == 1
        await beat(after, "a", -1, instance_id="i")
        await beat(after, "b", -1)
    async with admin_session(tmp_path) as at_last:
        assert not at_last.broker.groups.of("billing").groups_of(ConsumerGroups).has_members("billing")


async def test_the_dead_stay_dead(tmp_path: Path) -> None:
    """An expired member does not reappear after a restart."""
    async with admin_session(tmp_path) as before:
        await before.make("orders", 2)
        await beat(before)
        before.clock.ms += SESSION_MS
        consumer_groups = before.broker.groups.of("billing").groups_of(ConsumerGroups)
        for _, timer in list(consumer_groups.timers.values()):
            timer._run()
        await asyncio.gather(*consumer_groups._keeping)
    async with admin_session(tmp_path) as after:
        assert not after.broker.groups.of("billing").exists("billing")


async def test_members_are_told_when_nothing_can_be_stored(
    client: AdminSession, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A full disk does not stop a group from reading; a log line says that its members are not stored."""

    async def full(*_: object) -> None:
        raise DiskFull("no room")

    monkeypatch.setattr(client.broker.groups.of("billing").offsets, "store_membership", full)
    assert (await beat(client)).error_code is ErrorCode.none
    assert "could not store the members" in caplog.text


async def test_many_heartbeats_share_a_store(client: AdminSession) -> None:
    """Members that join at the same time are stored together, and each is answered after its own change is stored."""
    store = client.broker.groups.of("billing").offsets.store_membership
    sizes = []

    async def counting(name: str, fields: Any) -> None:
        sizes.append(len(fields["members"]))
        await store(name, fields)

    client.broker.groups.of("billing").offsets.store_membership = counting  # type: ignore[method-assign, assignment]
    responses = await asyncio.gather(*[beat(client, f"m{number}") for number in range(50)])
    assert all(response.error_code is ErrorCode.none for response in responses)
    assert sizes[-1] == 50 and len(sizes) <= 3


async def test_bounds(client: AdminSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """The number of groups and the size of all their members are limited; existing members continue."""
    await beat(client)
    monkeypatch.setattr("logmq.broker.groups.coordinator.GROUP_COUNT_MAX", 1)
    assert (await beat(client, group_id="other")).error_code is ErrorCode.group_max_size_reached
    monkeypatch.setattr("logmq.broker.groups.group_type.GROUPS_SIZE_MAX", 10)
    assert (await beat(client, "b")).error_code is ErrorCode.group_max_size_reached
    assert (await beat(client, "a", 1)).error_code is ErrorCode.none
    monkeypatch.setattr("logmq.broker.groups.consumer.groups.GROUP_MEMBER_SIZE_MAX", 10)
    names = ("a-long-name-of-a-topic",)
    assert (await beat(client, "a", 1, subscribed_topic_names=names)).error_code is ErrorCode.invalid_request
