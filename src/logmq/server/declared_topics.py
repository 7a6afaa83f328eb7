"""Creates the topics of the setting `topics` at a start. One that exists is never changed; a difference is reported."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.config.declared_topics import DeclaredTopic, parse_declarations
from logmq.config.ignored_settings import parse_overrides
from logmq.config.topics import TOPIC_SETTINGS
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import InvalidConfig, LogMQError, RequestError, TooManyPartitions, TooManyTopics, TopicExists
from logmq.model import INTERNAL_TOPICS, Format, TopicMetadata

_log = logger("logmq.server")

_PAUSE_S = 0.2
_POLICY = "cleanup.policy"


def check_missing_topics(config: Config, partition_counts: Mapping[str, int]) -> None:
    """Check that the missing topics can be created beside the stored ones. Raises: InvalidConfig."""
    counts = {name: count for name, count in partition_counts.items() if name not in INTERNAL_TOPICS}
    total = sum(counts.values())
    for declared in parse_declarations(config.topics):
        if declared.name in counts:
            continue
        if declared.format is Format.PLAIN and "compact" in str(parse_overrides(declared.overrides).get(_POLICY)):
            raise _refusal(declared, "compaction needs keys, which format=plain lacks; leave the format out")

        counts[declared.name] = declared.partition_count or config.partition_count
        total += counts[declared.name]
        if len(counts) > config.topics_max:
            raise _refusal(declared, TooManyTopics(config.topics_max))
        if total > config.partitions_max:
            raise _refusal(declared, TooManyPartitions(total, config.partitions_max))


def _refusal(declared: DeclaredTopic, reason: RequestError | str) -> InvalidConfig:
    return InvalidConfig(f"topics: cannot create {declared.name}: {reason}")


async def create_declared_topics(broker: BrokerCore) -> None:
    """Create the missing ones. Durability: when it returns. Raises: InvalidConfig, DiskFull, Unavailable."""
    declarations = parse_declarations(broker.config.topics)
    for declared in declarations:
        try:
            with suppress(TopicExists):  # perhaps another broker has just created it
                await broker.topics.create(
                    declared.name,
                    format=declared.format,
                    partition_count=declared.partition_count,
                    overrides=declared.overrides,
                )
        except RequestError as error:
            raise _refusal(declared, error) from error

    await broker.refresher.refresh()
    for declared in declarations:
        _report_differences(broker, declared)


async def warn_of_plain_topics(broker: BrokerCore) -> None:
    """Warn of each declared topic that has several partitions, once a first message without a key has made it plain."""
    undecided = [one.name for one in parse_declarations(broker.config.topics) if one.format is None]
    while True:
        topics = [topic for name in undecided if (topic := broker.topics.by_name.get(name)) and _may_stay_plain(topic)]
        if not topics:
            return
        with suppress(LogMQError):  # a topic was deleted or converted, or has no leader at the moment
            for name in await _first_used(broker, topics):
                undecided.remove(name)
                if (topic := broker.topics.by_name.get(name)) and _may_stay_plain(topic):
                    _warn_of_plain(name)
        await asyncio.sleep(_PAUSE_S)


def _may_stay_plain(topic: TopicMetadata) -> bool:
    return topic.format_is_open and not topic.new_log_ids and topic.partition_count > 1


async def _first_used(broker: BrokerCore, topics: list[TopicMetadata]) -> list[str]:
    """Wait until some of these topics have a message, and return their names. Raises: LogMQError."""
    partitions = [partition for topic in topics for partition in topic.partitions()]
    await broker.records.wait_any(dict.fromkeys(partitions, 0), None, uncommitted=True)
    await broker.refresh_bounds(partitions)
    used = sorted({one.topic for one in partitions if broker.records.bounds(one).high_watermark})
    await broker.refresher.refresh()  # a message with a key may have begun a conversion on another broker
    return used


def _warn_of_plain(name: str) -> None:
    message = (
        f"the first message of topic {name} had no key, so the topic refuses keys and headers; to allow them, declare"
        f" format=batch and run `logmq topic convert {name}`; to keep it plain, declare format=plain"
    )
    _log.warning("a declared topic with several partitions has become plain", extra={"reason": message})


def _report_differences(broker: BrokerCore, declared: DeclaredTopic) -> None:
    def differences() -> str:
        topic = broker.topics.by_name.get(declared.name)
        return "" if topic is None else ", ".join(_differences(topic, declared))

    if found := differences():
        message = f"topic {declared.name} has {found}; change it with `logmq topic alter`, or change the setting topics"
        _log.warning("a topic differs from its declaration", extra={"reason": message})
        broker.store.metrics.problems.report(
            ProblemKind.DECLARED_TOPIC, message, declared.name, lasts=lambda: bool(differences())
        )


def _differences(topic: TopicMetadata, declared: DeclaredTopic) -> list[str]:
    """Settings that have no effect, and those that the declaration leaves out, do not count."""
    found = []
    if declared.partition_count not in {None, topic.partition_count}:
        found.append(f"partitions={topic.partition_count} instead of {declared.partition_count}")
    if declared.format not in {None, topic.format}:
        found.append(f"format={topic.format} instead of {declared.format}")
    for name, wanted in parse_overrides(declared.overrides).items():
        setting = TOPIC_SETTINGS.get(name)
        if setting is not None and (actual := getattr(topic.settings, setting.default)) != wanted:
            found.append(f"{name}={setting.kind.show(actual)} instead of {setting.kind.show(wanted)}")
    return found
