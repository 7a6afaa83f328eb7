"""The questions of one survey, in their order. They run in the child process of source.py."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from logmq.broker.migration.from_kafka.admin import Admin, SourceGroup, SourceSetting, SourceTopic
from logmq.broker.migration.from_kafka.errors import TemporaryRefusal
from logmq.broker.migration.from_kafka.selection import Selection
from logmq.model import INTERNAL_TOPICS, OFFSETS_TOPIC

_INTERNAL = INTERNAL_TOPICS | {
    *("__cluster_metadata", "__remote_log_metadata"),
    *("__amazon_msk_canary", "__amazon_msk_canary_state"),
}
"""The topics of Kafka and of its hosts. Some have the names of LogMQ's, but other formats."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """What Kafka has said about the chosen topics and groups."""

    cluster_id: str
    topic_names: Sequence[str]
    group_names: Sequence[str]
    """All that Kafka lists, whether they are chosen or not."""
    topics: Mapping[str, SourceTopic]
    settings: Mapping[str, Mapping[str, SourceSetting]]
    groups: Sequence[SourceGroup]
    undescribed_groups: Sequence[str]
    """The chosen groups of which Kafka tells only the names."""
    has_had_consumers: bool
    """Whether Kafka is known to have its topic for committed offsets. Reading records makes Kafka create that topic:
    each consumer of librdkafka looks for a coordinator, even if it joins no group."""


def take_snapshot(admin: Admin, *, topics: Selection, groups: Selection, required: Collection[str] | None) -> Snapshot:
    """Ask about the listed groups, and the groups that the user has named.

    The last run also asks about the `required` groups, and needs every coordinator. Kafka lists no group whose
    coordinator is down, and some hosts list only running groups. Raises: MigrationRefused.
    """
    leaderless = admin.leaderless_partitions()
    if required is not None and leaderless.get(OFFSETS_TOPIC) and not groups.is_only_names:
        raise TemporaryRefusal(
            f"Kafka hides some groups, since partition {leaderless[OFFSETS_TOPIC][0]} of {OFFSETS_TOPIC} has no leader",
            "start the broker that is down, or name each group with --group",
        )

    consumer_groups, other_groups, undescribed_groups = admin.group_names()
    listed = [*consumer_groups, *other_groups]
    unlisted = sorted({*groups.names, *(required or ())}.difference(listed))

    def chosen(names: Sequence[str]) -> list[str]:
        return [name for name in names if name and groups.has(name)]  # librdkafka refuses an empty name

    # Groups come first, so that no committed offset is beyond the end of its partition.
    found_groups = admin.groups(chosen([*consumer_groups, *unlisted]), chosen(other_groups))
    topic_names = sorted(leaderless.keys() - _INTERNAL)
    found_topics = admin.topics(list(filter(topics.has, topic_names)))
    return Snapshot(
        cluster_id=admin.cluster_id,
        topic_names=topic_names,
        group_names=listed,
        topics=found_topics,
        settings=admin.topic_settings(found_topics),
        groups=found_groups,
        undescribed_groups=chosen(undescribed_groups),
        has_had_consumers=OFFSETS_TOPIC in leaderless or bool(listed),  # a user may see groups, but not that topic
    )
