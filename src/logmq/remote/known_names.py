"""Compares names that a user has typed with those that the broker lists for this user."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from logmq.client.address import Address
from logmq.client.listings import listed_schedules
from logmq.errors import LogMQError, UnknownGroup
from logmq.remote import admin
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.values.similar_names import did_you_mean
from logmq.wire.http.access import LIST_USERS
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP
from logmq.wire.http.tasks import LIST_TASKS, ApplicationQuery, queue_name


def corrections(server: Address, typed: Sequence[tuple[str, str]]) -> list[str]:
    """A line for each name that seems misspelled. `typed` has pairs such as `("topic", "ordrs")`.

    Queues and tasks are looked up in the group among them, and schedules in the topic. It raises no error, since a
    hint must not fail its command.
    """
    group = dict(typed).get("group")
    topic = dict(typed).get("topic")
    lines = []
    for kind, name in dict.fromkeys(typed):
        with suppress(LogMQError, OSError):
            lines += corrections_among(_known_names(server, kind, group, topic), kind, name)
    return lines


def corrections_among(known: Collection[str], kind: str, name: str) -> list[str]:
    """A line that says which of the `known` names was probably meant. There is none unless `name` seems misspelled."""
    question = did_you_mean(name, known)
    return [] if question is None else [visible_line(f"found no {kind} {name}; {question}")]


def _known_names(server: Address, kind: str, group: str | None, topic: str | None) -> set[str]:
    """All that a user could have meant by a name of this kind. Raises: ClientError."""
    if kind == "group":
        return {one["name"] for one in admin.list_groups(server)}
    if kind == "topic":  # commands about a group accept the short name of a queue for its topic
        return {one["name"] for one in admin.list_topics(server, internal=False)} | _queue_names(server, group)
    if kind == "queue":
        return _queue_names(server, group)
    if kind == "user":
        return {one.user for one in call(server, LIST_USERS()).users}
    if kind == "schedule":
        return {one.name for one in call(server, lambda link: listed_schedules(link, topic))}

    assert kind == "task" and group is not None
    return {one.task for one in call(server, LIST_TASKS(ApplicationQuery(group))).tasks}


def _queue_names(server: Address, group: str | None) -> set[str]:
    """The short names and the topics of a group's queues; none without a group. Raises: ClientError."""
    if group is None:
        return set()
    try:
        topics = {one.topic for one in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues}
    except UnknownGroup:
        return set()
    return topics | {queue_name(group, topic) for topic in topics}
