"""What is beyond LogMQ's limits is named before anything is copied."""

from logmq.broker.migration.from_kafka.admin import SourceGroup, SourceTopic
from logmq.broker.migration.from_kafka.commits import Commit
from logmq.broker.migration.from_kafka.settings import Translation
from logmq.broker.migration.from_kafka.survey import Survey, cautions, obstacles
from logmq.limits import GROUP_NAME_SIZE_MAX, OFFSET_METADATA_SIZE_MAX, PARTITION_COUNT_MAX
from logmq.model import Bounds, TopicPartition


def survey(excess: int) -> Survey:
    """A source that exceeds each limit by so much."""
    topic = SourceTopic("wide", "id", (Bounds(0, 0, 0, 0),) * (PARTITION_COUNT_MAX + excess))
    commits = {TopicPartition("wide", 0): Commit(0, "x" * (OFFSET_METADATA_SIZE_MAX + excess))}
    group = SourceGroup("g" * (GROUP_NAME_SIZE_MAX + excess), commits, False, frozenset())
    return Survey(0, {"wide": topic}, {}, [group])


def test_a_source_at_the_limits_can_be_copied() -> None:
    assert [*obstacles(survey(0)), *cautions(survey(0))] == []


def test_a_source_beyond_the_limits_gets_advice() -> None:
    partitions, group = obstacles(survey(1))
    assert ("--exclude-topic" in partitions, "--exclude-group" in group) == (True, True)
    (metadata,) = cautions(survey(1))
    assert "more metadata" in metadata


def test_a_policy_that_cannot_be_copied_stops_the_run() -> None:
    (obstacle,) = obstacles(Survey(0, {}, {"rows": Translation({}, (), ("cleanup.policy=archive",))}, []))
    assert obstacle.startswith("topic rows has cleanup.policy=archive, which decides what is kept")
