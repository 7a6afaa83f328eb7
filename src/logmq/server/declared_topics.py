"""Creates the topics of the setting `topics` at a start. One that exists is never changed; a difference is reported."""

from __future__ import annotations

from contextlib import suppress

from logmq.broker.broker import BrokerCore
from logmq.config.declared_topics import DeclaredTopic, parse_declarations
from logmq.config.ignored_settings import parse_overrides
from logmq.config.topics import TOPIC_SETTINGS
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import InvalidConfig, RequestError, TopicExists
from logmq.model import TopicMetadata

_log = logger("logmq.server")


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
            raise InvalidConfig(f"topics: cannot create {declared.name}: {error}") from error

    await broker.refresher.refresh()
    for declared in declarations:
        _report_differences(broker, declared)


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
