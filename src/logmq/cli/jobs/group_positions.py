"""What `logmq group seek` needs in order to let a handler go on where a consumer has stopped."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

import click

from logmq.client.address import Address
from logmq.errors import GroupInUse, UnknownGroup
from logmq.remote import admin
from logmq.remote.calls import call
from logmq.wire.http.groups import ALTER_GROUP_SETTINGS, DESCRIBE_GROUP, GroupSettingsChange
from logmq.wire.http.queues import CREATE_QUEUE, LIST_QUEUES_OF_GROUP


def committed_by(server: Address, group: str, topic: str, partitions: Sequence[Mapping[str, int]]) -> dict[int, int]:
    """Where a stopped group of consumers would continue in these partitions. Raises: UsageError, UnknownGroup."""
    document, damage = admin.describe_group(server, group)
    if damage is not None:
        raise click.UsageError(f"the offsets of group {group} may be lost or outdated, because {damage}")
    if document["members"]:
        raise click.UsageError(f"group {group} has active members, so its position is still moving; stop them first")
    of_topic = [one for one in document["offsets"] if one["topic"] == topic and one["offset"] is not None]
    committed = {one["partition"]: one["offset"] for one in of_topic}
    if not committed:
        raise click.UsageError(f"group {group} has committed no offset in topic {topic}")

    offsets = {}
    for partition in partitions:
        index, start = partition["partition"], partition["log_start_offset"]
        if index not in committed:
            click.echo(
                f"group {group} has committed nothing in {topic}/{index}, so that is read from its start", err=True
            )
        offsets[index] = max(start, committed.get(index, start))
    return offsets


def not_reached_by(
    server: Address, group: str, topic: str, partitions: Sequence[Mapping[str, int]], offsets: Mapping[int, int]
) -> dict[int, int]:
    """Keep the offsets before which a group's queue has unfinished jobs; all, if the group has no such queue.

    Setting any other offset would make the finished jobs after it run again.
    """
    queues = []
    with suppress(UnknownGroup):
        if call(server, DESCRIBE_GROUP(group=group)).type == "share":
            queues = call(server, LIST_QUEUES_OF_GROUP(group=group)).queues
    queue = next((one for one in queues if one.topic == topic), None)
    if queue is None:
        return dict(offsets)

    reached = {one.partition: one.start_offset for one in queue.partitions}
    ahead = {}
    for partition in partitions:
        index = partition["partition"]
        if offsets[index] > max(reached.get(index, 0), partition["log_start_offset"]):
            ahead[index] = offsets[index]
        else:
            click.echo(
                f"group {group} is already at or beyond offset {offsets[index]} in {topic}/{index}, and stays there",
                err=True,
            )
    return ahead


def prepare_for_handlers(server: Address, group: str, topic: str) -> None:
    """Create a group's queue as a worker with handlers would. Raises: GroupInUse, before anything is changed.

    The settings come first, since the queue begins to read its topic at once, and would drop repeated messages.
    """
    with suppress(UnknownGroup):
        if (kind := call(server, DESCRIBE_GROUP(group=group)).type) != "share":
            raise GroupInUse(group, kind)
    settings = GroupSettingsChange({"queue.key.order": True, "queue.deduplication.window.ms": 0})
    call(server, ALTER_GROUP_SETTINGS(settings, group=group))
    call(server, CREATE_QUEUE(group=group, topic=topic))
