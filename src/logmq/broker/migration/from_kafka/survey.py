"""What a run is to copy, and what a user has to know about all that the copy will lack."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.migration.from_kafka.admin import Admin, SourceGroup, SourceTopic
from logmq.broker.migration.from_kafka.selection import Selection
from logmq.broker.migration.from_kafka.settings import Translation, translate
from logmq.broker.migration.from_kafka.snapshot import take_snapshot
from logmq.broker.migration.from_kafka.source import Source
from logmq.config import Config
from logmq.errors import InvalidGroupName, MigrationRefused
from logmq.limits import GROUP_COUNT_MAX, GROUP_NAME_SIZE_MAX, OFFSET_METADATA_SIZE_MAX, PARTITION_COUNT_MAX
from logmq.runtime.clock import SYSTEM_CLOCK, Clock


@dataclass(frozen=True, slots=True)
class Survey:
    """The chosen topics and groups, as they were at `time_ms` or a little later."""

    time_ms: int
    topics: Mapping[str, SourceTopic]
    settings: Mapping[str, Translation]
    groups: Sequence[SourceGroup]
    """The groups that read those topics, with only their offsets in those topics."""
    other_topics: Sequence[str] = ()
    other_groups: Sequence[str] = ()
    """The topics and groups that were not chosen."""
    groups_without_offsets: Sequence[str] = ()
    """The chosen groups that are no consumer groups and have no offsets."""
    undescribed_groups: Sequence[str] = ()
    """The chosen groups without offsets of which Kafka tells only the names, such as share groups."""
    gone_groups: Sequence[str] = ()
    """The groups that an earlier run has seen, and for which their coordinators have no offsets."""
    has_nameless_group: bool = False
    has_had_consumers: bool = True
    cluster_id: str = ""


class Surveyor:
    """Looks at the part of a cluster that the user has chosen. Its calls block, and raise MigrationRefused."""

    def __init__(self, source: Source, topics: Selection, groups: Selection, clock: Clock = SYSTEM_CLOCK) -> None:
        self.source = source
        self.topics = topics
        self.clock = clock
        self._groups = groups

    def survey(self, seen_groups: Collection[str] = (), *, is_last: bool = False) -> Survey:
        """The current state of the chosen topics and groups. The last run needs an answer for all `seen_groups`."""
        time_ms = self.clock.now_ms()
        required = frozenset(seen_groups) if is_last else None
        found = self.source.ask(partial(take_snapshot, topics=self.topics, groups=self._groups, required=required))

        with_offsets = {group.name for group in found.groups if group.commits}
        _check_matched("topic", self.topics, found.topic_names)
        _check_matched("group", self._groups, {*found.group_names, *with_offsets, *seen_groups})

        without_offsets = [group for group in found.groups if not group.commits]
        return Survey(
            time_ms=time_ms,
            topics=found.topics,
            settings={name: translate(found.settings[name]) for name in found.topics},
            groups=[group for one in found.groups if (group := _within(one, found.topics)) is not None],
            other_topics=[name for name in found.topic_names if name not in found.topics],
            other_groups=sorted(name for name in found.group_names if not self._groups.has(name)),
            groups_without_offsets=[group.name for group in without_offsets if not group.is_consumer_group],
            undescribed_groups=[name for name in found.undescribed_groups if name not in with_offsets],
            gone_groups=[group.name for group in without_offsets if group.name in (required or ())],
            has_nameless_group="" in found.group_names and self._groups.has(""),
            has_had_consumers=found.has_had_consumers,
            cluster_id=found.cluster_id,
        )

    def omissions(self, survey: Survey) -> list[str]:
        """All that the copy will lack, in lines for the report."""
        ask = self.source.ask_once
        return [
            *_line("topics that were not chosen", survey.other_topics),
            *_line("groups that were not chosen", survey.other_groups),
            *_line("share groups, and other groups without committed offsets", survey.groups_without_offsets),
            *_line("groups that an earlier run has seen, and whose offsets are gone in Kafka", survey.gone_groups),
            *_setting_lines("which LogMQ lacks or does not allow", survey, lambda one: one.lost),
            *_setting_lines("which makes no difference in LogMQ", survey, lambda one: one.ignored),
            *_if_allowed("users", lambda: _line("users with SCRAM credentials", ask(Admin.users))),
            *_if_allowed("ACLs", lambda: [f"ACL: {rule}" for rule in ask(Admin.acls)]),
            *_if_allowed("the broker's settings", self._broker_lines),
            "quotas, the settings of groups, and users other than SCRAM's, which this command cannot list",
        ]

    def _broker_lines(self) -> list[str]:
        title = "the broker's settings, except where the copied topics inherit them"
        return _line(title, self.source.ask_once(Admin.broker_setting_names))


def _check_matched(kind: str, selection: Selection, names: Collection[str]) -> None:
    if unmatched := selection.unmatched(names):
        raise MigrationRefused(f"Kafka has no {kind} that matches {unmatched[0]!r}, or the user may not describe it")


def _within(group: SourceGroup, topics: Mapping[str, SourceTopic]) -> SourceGroup | None:
    """The group as far as it concerns these topics; None if it does not."""
    commits = {
        partition: commit
        for partition, commit in group.commits.items()
        if partition.topic in topics and partition.index < len(topics[partition.topic].bounds)
    }
    is_assigned = not group.assigned_topics.isdisjoint(topics)
    return replace(group, commits=commits) if commits or is_assigned else None


def _line(title: str, names: Sequence[str]) -> list[str]:
    return [f"{title}: {', '.join(names)}"] if names else []


def _setting_lines(reason: str, survey: Survey, chosen: Callable[[Translation], Iterable[str]]) -> list[str]:
    topics_by_setting: dict[str, list[str]] = {}
    for name, translation in survey.settings.items():
        for setting in chosen(translation):
            topics_by_setting.setdefault(setting, []).append(name)
    return [f"{setting}, {reason}, of: {', '.join(names)}" for setting, names in sorted(topics_by_setting.items())]


def _if_allowed(subject: str, list_lines: Callable[[], list[str]]) -> list[str]:
    """Hosted services do not list everything, which is no reason to copy nothing."""
    try:
        return list_lines()
    except MigrationRefused as error:
        return [f"{subject}, which cannot be listed: {error}"]


def obstacles(survey: Survey) -> Iterator[str]:
    """What is beyond LogMQ's limits, so that nothing is copied until the user has left it out."""
    for topic in survey.topics.values():
        if len(topic.bounds) > PARTITION_COUNT_MAX:
            yield (
                f"topic {topic.name} has {len(topic.bounds):,} partitions, and LogMQ allows {PARTITION_COUNT_MAX:,}:"
                " leave it out with --exclude-topic"
            )
    for name, translation in survey.settings.items():
        for setting in translation.indispensable:
            yield (
                f"topic {name} has {setting}, which decides what is kept and which LogMQ does not allow: change it in"
                " Kafka, or leave the topic out with --exclude-topic"
            )
    if survey.has_nameless_group:
        yield "a group has an empty name, so its offsets cannot be read: leave the group out with --exclude-group ''"
    if len(survey.groups) > GROUP_COUNT_MAX:
        yield f"there are {len(survey.groups):,} groups, and LogMQ allows {GROUP_COUNT_MAX:,}: choose some with --group"
    for group in survey.groups:
        try:
            check_group_name(group.name)
        except InvalidGroupName:
            yield (
                f"the name of group {group.name!r} does not have 1 to {GROUP_NAME_SIZE_MAX} bytes: leave the group out"
                " with --exclude-group"
            )


def cautions(survey: Survey) -> Iterator[str]:
    """What is copied, but may need the user's attention."""
    spellings: dict[str, list[str]] = {}
    for name in survey.topics:
        spellings.setdefault(name.lower(), []).append(name)
    for names in spellings.values():
        if len(names) > 1:
            yield (
                f"topics {' and '.join(names)} differ only in case: a data directory can hold only one of them if its"
                " file system ignores case, as on macOS"
            )

    defaults = Config()
    partition_count = sum(len(topic.bounds) for topic in survey.topics.values())
    if len(survey.topics) >= defaults.topics_max or partition_count >= defaults.partitions_max:
        yield "the broker can create no further topics, unless you raise topics_max and partitions_max"

    for group in survey.groups:
        if any(len(commit.metadata.encode()) > OFFSET_METADATA_SIZE_MAX for commit in group.commits.values()):
            yield f"group {group.name} commits more metadata than LogMQ allows ({OFFSET_METADATA_SIZE_MAX:,} bytes)"
        if any(commit.is_cut for commit in group.commits.values()):
            yield f"group {group.name} commits metadata that contains a NUL, and is copied only up to that character"
        if not group.is_consumer_group:
            yield (
                f"group {group.name} uses group.protocol=streams, and Kafka does not tell this command whether it runs:"
                " stop its application before the last run, confirm that with --stopped-group, and give the application"
                " group.protocol=classic for LogMQ"
            )


def lag_of(survey: Survey, group: SourceGroup) -> int:
    """The offsets that a group has not committed yet."""
    commits = group.commits.items()
    return sum(survey.topics[topic].bounds[index].lag(commit.offset) for (topic, index), commit in commits)


def open_transactions(survey: Survey) -> Iterator[str]:
    """A line for each partition whose end cannot be copied yet."""
    for topic in survey.topics.values():
        for partition, bounds in topic.partitions():
            if bounds.last_stable_offset < bounds.high_watermark:
                yield (
                    f"{partition} has an open transaction, so its offsets {bounds.last_stable_offset} to"
                    f" {bounds.high_watermark - 1} are not copied; Kafka aborts it after its transaction.timeout.ms"
                )


def activity(before: Survey, after: Survey) -> Iterator[str]:
    """The signs that applications have used the source between two surveys, or still use it."""
    for name, topic in after.topics.items():
        earlier = before.topics.get(name)
        if earlier is None:
            yield f"topic {name} has just been created"
        elif _ends(topic) != _ends(earlier):
            yield f"topic {name} is still being written to; if you need no copy of it, add --exclude-topic {name}"
        elif after.settings[name] != before.settings[name]:
            yield f"the settings of topic {name} have just been changed"

    earlier_commits = {group.name: group.commits for group in before.groups}
    for group in after.groups:
        if group.has_members and group.has_lasting_members:
            yield (
                f"group {group.name} still has members. Static members and Kafka Streams stay in their group until"
                " their session.timeout.ms has passed (45 s by default), so if they have stopped, wait for that"
            )
        elif group.has_members:
            yield f"group {group.name} still has members"
        elif group.commits != earlier_commits.get(group.name):
            yield f"group {group.name} is still committing offsets"


def unconfirmed_groups(survey: Survey, stopped_groups: Collection[str]) -> Iterator[str]:
    """A line for each group whose members cannot be listed, unless the user has said that it has stopped."""
    with_offsets = [group.name for group in survey.groups if not group.is_consumer_group]
    for name in sorted({*with_offsets, *survey.undescribed_groups}.difference(stopped_groups)):
        yield (
            f"group {name} may be running, since Kafka does not tell this command its members; if its application has"
            f" stopped, add --stopped-group {name}"
        )


def _ends(topic: SourceTopic) -> list[tuple[int, int]]:
    return [(bounds.last_stable_offset, bounds.high_watermark) for bounds in topic.bounds]
