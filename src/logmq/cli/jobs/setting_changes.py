"""Checks the changes of `logmq group settings`. A setting for one queue or limit names that subject after a colon."""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import click

from logmq.cli.jobs.limit_names import known_limits
from logmq.cli.options.typed_names import refuse_typos
from logmq.client.address import Address
from logmq.client.listings import listed_queues
from logmq.config.groups import OVERRIDE_SETTINGS, QUEUE_LIMITS, is_task_queue, limit_name
from logmq.errors import LogMQError, UnknownTopic
from logmq.remote.admin import list_groups
from logmq.remote.calls import call
from logmq.remote.known_names import corrections, corrections_among
from logmq.values.escaping import visible_line
from logmq.wire.http.groups import LIST_GROUP_SETTINGS
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP
from logmq.wire.http.tasks import DEFAULT_GROUP, queue_name
from logmq.wire.http.topics import DESCRIBE_TOPIC


def checked_changes(
    server: Address, group: str, changes: Sequence[tuple[str, str]], resets: Sequence[str], *, is_forced: bool
) -> dict[str, str | None]:
    """The values to store, by the full names of their settings. None resets a setting. Raises: UsageError."""
    subjects = _Subjects(server, group)
    stored = _own_settings(server, group) if resets else set()
    values = {subjects.full_name(setting): value for setting, value in changes}
    removed = {setting if setting in stored else subjects.full_name(setting) for setting in resets}
    if both := sorted(values.keys() & removed):
        raise click.UsageError(f"{both[0]} cannot be both set and reset")

    # A stored setting can always be reset, also if its names are misspelled.
    doubtful = sorted(values.keys() | (removed - stored))
    if doubtful and not is_forced:
        refuse_typos(subjects.corrections(doubtful))
    subjects.warn_of_missing_queues(values)
    return {**values, **dict.fromkeys(removed)}


def corrections_of_group(server: Address, group: str) -> list[str]:
    """A line if an unknown group resembles another, or has the name of a queue of tasks. It raises no error."""
    if lines := corrections(server, [("group", group)]):
        return lines

    with suppress(LogMQError):
        for one in call(server, listed_queues):
            is_meant = is_task_queue(one.group, one.topic) and group in {one.topic, queue_name(one.group, one.topic)}
            if is_meant and all(known["name"] != group for known in list_groups(server)):
                example = f"logmq group settings {one.group} --set queue.rate.limit:{one.topic}=5"
                return [visible_line(f"found no group {group}, but a queue of {one.group}; limit it as in: {example}")]
    return []


def _own_settings(server: Address, group: str) -> set[str]:
    """The names of the settings that a group has stored; none if the user may not list them."""
    with suppress(LogMQError):
        return {one.name for one in call(server, LIST_GROUP_SETTINGS(group=group)).settings if one.source == "group"}
    return set()


class _Subjects:
    """Finds what the settings of one group name."""

    def __init__(self, server: Address, group: str) -> None:
        self._server = server
        self._group = group
        self._topics: set[str] = set()
        """The topics of the group's queues."""
        with suppress(LogMQError):
            self._topics = {one.topic for one in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues}
        self._task_queues = {queue_name(group, topic) for topic in self._topics if is_task_queue(group, topic)}

    def full_name(self, name: str) -> str:
        """The name under which the broker stores a setting: with the topic in place of the short name of a queue."""
        setting, _, subject = name.partition(":")
        if setting in QUEUE_LIMITS and subject and self._is_short_name(subject):
            return limit_name(setting, self._task_topic(subject))
        return name

    def corrections(self, names: Iterable[str]) -> list[str]:
        """A line for each misspelling in the group's name, or else in the subjects of these settings."""
        if not self._topics and (lines := corrections_of_group(self._server, self._group)):
            return lines

        lines = []
        for setting, _, subject in (name.partition(":") for name in names):
            if setting in OVERRIDE_SETTINGS:
                lines += known_limits(self._server, self._group).corrections(subject)
            elif setting in QUEUE_LIMITS and subject and not self._exists(subject):
                lines += self._corrections_of_topic(subject)
        return list(dict.fromkeys(lines))

    def warn_of_missing_queues(self, names: Iterable[str]) -> None:
        """Say which of these settings have no effect yet, or may have none, since the group lacks their queues."""
        for setting, _, topic in (name.partition(":") for name in names):
            if setting in QUEUE_LIMITS and topic and topic not in self._topics:
                warning = self._warning(setting, topic)
                may_have_tasks = bool(self._task_queues) or not self._topics
                if may_have_tasks and ".queue." not in topic:
                    warning += f"; for a queue of tasks, name the topic {self._task_topic(topic)}"
                click.echo(visible_line(warning), err=True)

    def _warning(self, setting: str, topic: str) -> str:
        exists = self._exists(topic)
        if exists is None:
            return f"you may not see the topic {topic}, so check its name: with a wrong one, {setting} has no effect"
        if exists:
            return f"{self._group} has no queue for the topic {topic} yet, so {setting} has no effect until it has"
        return f"there is no topic {topic} yet, so {setting} has no effect until there is"

    def _is_short_name(self, name: str) -> bool:
        """Whether a name stands for a queue of tasks, which may not exist yet, rather than for a topic."""
        if name in self._topics or ".queue." in name:
            return False
        if name in self._task_queues:
            return True
        has_only_tasks = len(self._task_queues) == len(self._topics)
        is_application = has_only_tasks and (bool(self._topics) or self._group == DEFAULT_GROUP)
        # The user of an application may see only that application's topics.
        return not self._exists(name) and (is_application or self._exists(self._task_topic(name)) is True)

    def _corrections_of_topic(self, topic: str) -> list[str]:
        if is_task_queue(self._group, topic):  # their common prefix would make all these topics look alike
            return corrections_among(self._task_queues, "queue", queue_name(self._group, topic))
        as_queue = corrections_among(self._task_queues, "queue", topic)
        return as_queue or corrections(self._server, [("topic", topic)])

    def _task_topic(self, queue: str) -> str:
        return f"{self._group}.queue.{queue}"

    def _exists(self, topic: str) -> bool | None:
        """Whether a topic exists; None if the user cannot find out."""
        if topic in self._topics:
            return True
        try:
            call(self._server, DESCRIBE_TOPIC(topic=topic))
        except UnknownTopic:
            return False
        except LogMQError:
            return None
        return True
