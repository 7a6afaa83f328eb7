"""The work of `logmq migrate from-kafka`, and its report. Importing this module needs confluent-kafka."""

import asyncio
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path

import click

from logmq.broker.migration.from_kafka.admin import SourceTopic
from logmq.broker.migration.from_kafka.migration import KafkaMigration
from logmq.broker.migration.from_kafka.properties import read_properties
from logmq.broker.migration.from_kafka.sizes import estimate_sizes
from logmq.broker.migration.from_kafka.source import Source
from logmq.broker.migration.from_kafka.survey import Survey, Surveyor, cautions, lag_of, obstacles, open_transactions
from logmq.broker.migration.from_kafka.target import Target
from logmq.cli.output.terminal import Cell, ProgressLine, print_table, visible_text
from logmq.config.quantities import show_duration, show_size
from logmq.errors import MigrationRefused
from logmq.records.batches import Compression

_TOPIC_HEADERS = ("topic", "partitions", "cleanup", "retention", "offsets")
_NO_SIZES = (
    "no records were read to estimate sizes, since Kafka seems never to have had a consumer. Any consumer makes it"
    " create its empty topic __consumer_offsets, and so will the copy"
)


def source_at(address: str, properties: Path | None) -> Source:
    """The cluster, which says on standard error what it ignores and what it retries. Raises: InvalidConfig, OSError."""
    used, unused = read_properties(properties) if properties else ({}, [])
    if unused:
        _say(f"not used of {properties}: {', '.join(unused)}")
    return Source(address, used, on_retry=lambda reason: _say(f"trying again; {reason}"))


def _say(text: str) -> None:
    click.echo(visible_text(f"logmq: {text}"), err=True)


def check_obstacles(survey: Survey) -> None:
    """Refuse a source that exceeds LogMQ's limits. Raises: MigrationRefused."""
    if found := list(obstacles(survey)):
        refusal = MigrationRefused("nothing can be copied yet")
        for obstacle in found:
            refusal.add_note(f"  {obstacle}")
        raise refusal


def look(surveyor: Surveyor, compression: Compression) -> None:
    """Print what a run would copy, and what it would not keep. Raises: MigrationRefused."""
    survey = surveyor.survey()
    may_read = survey.has_had_consumers
    sizes = estimate_sizes(surveyor.source, survey.topics.values(), compression) if may_read else {}
    rows = [(*_topic_cells(survey, topic), sizes.get(topic.name, "unknown")) for topic in survey.topics.values()]

    _print_title(survey, "nothing was written")
    _print_topics((*_TOPIC_HEADERS, "estimated bytes"), rows)
    _print_groups(survey)
    _print_list("Not copied", surveyor.omissions(survey))
    size_notes = [] if may_read else [_NO_SIZES]
    _print_list("Notes", [*size_notes, *cautions(survey), *open_transactions(survey), *_codec_notes(compression)])
    check_obstacles(survey)


async def run(
    surveyor: Surveyor,
    survey: Survey,
    target: Target,
    compression: Compression,
    *,
    finish: bool,
    force: bool,
    stopped_groups: Sequence[str],
) -> None:
    """Carry out one run and print its report. Raises: MigrationRefused, and the errors of the target."""
    omissions = await asyncio.to_thread(surveyor.omissions, survey)
    migration = KafkaMigration(surveyor, survey, target, compression)
    try:
        offset_count = await migration.prepare()
        with ProgressLine("copying", offset_count, unit="records") as shown:
            await migration.copy(shown.advance)
        if finish:
            await migration.finish(force=force, stopped_groups=stopped_groups)
        else:
            await migration.check()
    except BaseException:
        _print_list("Notes", migration.notes)
        raise

    rows = [
        (
            *_topic_cells(survey, topic),
            migration.record_counts[topic.name],
            sum(target.size(partition) for partition, _ in topic.partitions()),
        )
        for topic in survey.topics.values()
    ]
    _print_title(survey, "the copy is finished" if finish else "the copy is not finished yet")
    _print_topics((*_TOPIC_HEADERS, "new records", "bytes"), rows)
    _print_groups(survey)
    _print_list("Not copied", omissions)
    _print_list("Notes", [*migration.notes, *cautions(survey), *_codec_notes(compression)])
    _print_list("Next", _LAST_STEPS if finish else _NEXT_RUN)


_NEXT_RUN = (
    "repeat this command to copy what is new",
    "stop Kafka's producers and consumers, and repeat it with --finish, which also copies the groups' offsets",
)
_LAST_STEPS = (
    "start LogMQ on the target",
    "if you use a schema registry, copy it with: logmq schema import URL",
    "start your consumers and producers with LogMQ's address",
)


def _codec_notes(compression: Compression) -> list[str]:
    if compression in (Compression.NONE, Compression.GZIP):
        return []
    codec = compression.name.lower()
    return [f"the copy is compressed with {codec}, for which kafka-python, aiokafka and KafkaJS need a further package"]


def _print_title(survey: Survey, state: str) -> None:
    time = datetime.fromtimestamp(survey.time_ms // 1000, UTC)
    click.echo(visible_text(f"Kafka cluster {survey.cluster_id} at {time:%Y-%m-%d %H:%M:%S} UTC: {state}"))


def _topic_cells(survey: Survey, topic: SourceTopic) -> tuple[Cell, ...]:
    settings = survey.settings[topic.name].effective
    limits = []
    if settings.has_retention and settings.retention_ms is not None:
        limits.append(show_duration(settings.retention_ms))
    if settings.has_retention and settings.retention_bytes is not None:
        limits.append(show_size(settings.retention_bytes))
    retention = ",".join(limits) or "none"
    return topic.name, len(topic.bounds), settings.cleanup_policy or "none", retention, topic.offset_count


def _print_topics(headers: Sequence[str], rows: Sequence[Sequence[Cell]]) -> None:
    """Print the rows, and the totals of their columns of numbers."""
    if not rows:
        return
    _, *columns = zip(*rows, strict=True)
    totals = [sum(column) if isinstance(column[0], int) else "" for column in columns]
    click.echo()
    print_table(headers, [*rows, ("(total)", *totals)])


def _print_groups(survey: Survey) -> None:
    rows = [(group.name, len(group.commits), lag_of(survey, group)) for group in survey.groups if group.commits]
    if rows:
        click.echo()
        print_table(("group", "partitions", "lag"), rows)


def _print_list(title: str, lines: Iterable[str]) -> None:
    if items := [f"- {visible_text(line)}" for line in lines]:
        click.echo("\n".join(["", f"{title}:", *items]))
