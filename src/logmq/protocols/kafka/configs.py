"""Settings as Kafka's admin clients see them: names, types, the source of each value, and its fallbacks.

    topic   its own value  >  the broker's setting  >  the default
    group   its own value  >  the broker's setting  >  the default
    broker  the broker's setting  >  the default

A broker's settings come from its flags, environment and file, so they are read-only here. Kafka writes -1 for "no
limit". Source: KIP-133, KIP-226, KIP-569; Kafka's LogConfig and AbstractKafkaConfig for names and types.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from logmq.broker.groups.settings import GROUP_SETTINGS
from logmq.config import SETTINGS, TOPIC_SETTINGS, Config, show_address
from logmq.config.groups import QUEUE_SETTINGS, QueueSetting
from logmq.config.ignored_settings import IGNORED_SETTINGS
from logmq.model import SettingValue, TopicMetadata
from logmq.protocols.kafka.encoding import Fields, Shared
from logmq.storage.engine import Node


class Resource(IntEnum):
    """The kinds of resources that have settings."""

    TOPIC = 2
    BROKER = 4
    GROUP = 32


class ConfigSource(IntEnum):
    """The source of a value."""

    TOPIC = 1
    STATIC_BROKER = 4
    DEFAULT = 5
    GROUP = 8


class Type(IntEnum):
    """The type of a value."""

    BOOLEAN = 1
    STRING = 2
    INT = 3
    LONG = 5
    DOUBLE = 6
    LIST = 7


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """A topic setting. `setting` is the broker setting that it falls back to, `broker_name` Kafka's name for that."""

    name: str
    type: Type
    setting: str | None
    broker_name: str | None
    default: str
    meaning: str


@dataclass(frozen=True, slots=True)
class BrokerConfig:
    """A broker setting in Kafka's terms: either our `setting`, or a `fixed` value that follows from LogMQ's design."""

    name: str
    type: Type
    setting: str | None
    fixed: str = ""
    meaning: str = ""


def _text(value: object) -> str:
    """Format a value as Kafka does."""
    if value is None:
        return "-1"
    return str(value).lower() if isinstance(value, bool) else str(value)


_EFFECTIVE = {
    "retention.ms": (Type.LONG, "log.retention.ms"),
    "retention.bytes": (Type.LONG, "log.retention.bytes"),
    "segment.bytes": (Type.INT, "log.segment.bytes"),
    "max.message.bytes": (Type.INT, "message.max.bytes"),
    "message.timestamp.type": (Type.STRING, "log.message.timestamp.type"),
    "message.timestamp.before.max.ms": (Type.LONG, "log.message.timestamp.before.max.ms"),
    "message.timestamp.after.max.ms": (Type.LONG, "log.message.timestamp.after.max.ms"),
    "cleanup.policy": (Type.LIST, "log.cleanup.policy"),
    "segment.ms": (Type.LONG, "log.roll.ms"),
    "delete.retention.ms": (Type.LONG, "log.cleaner.delete.retention.ms"),
    "min.compaction.lag.ms": (Type.LONG, "log.cleaner.min.compaction.lag.ms"),
    "max.compaction.lag.ms": (Type.LONG, "log.cleaner.max.compaction.lag.ms"),
    "min.cleanable.dirty.ratio": (Type.DOUBLE, "log.cleaner.min.cleanable.ratio"),
    "key.hash": (Type.STRING, "log.key.hash"),
    "purpose": (Type.STRING, "log.purpose"),
    "key.encoding": (Type.STRING, "log.key.encoding"),
    "value.encoding": (Type.STRING, "log.value.encoding"),
    "compression.type": (Type.STRING, "compression.type"),
    "compression.gzip.level": (Type.INT, "compression.gzip.level"),
    "compression.lz4.level": (Type.INT, "compression.lz4.level"),
    "compression.zstd.level": (Type.INT, "compression.zstd.level"),
}

_IGNORED_BROKER_NAMES = {
    "file.delete.delay.ms": "log.segment.delete.delay.ms",
    "flush.messages": "log.flush.interval.messages",
    "flush.ms": "log.flush.interval.ms",
    "index.interval.bytes": "log.index.interval.bytes",
    "local.retention.bytes": "log.local.retention.bytes",
    "local.retention.ms": "log.local.retention.ms",
    "max.decompressed.message.bytes": "max.decompressed.message.bytes",
    "min.insync.replicas": "min.insync.replicas",
    "preallocate": "log.preallocate",
    "remote.copy.lag.bytes": "log.remote.copy.lag.bytes",
    "remote.copy.lag.ms": "log.remote.copy.lag.ms",
    "segment.index.bytes": "log.index.size.max.bytes",
    "segment.jitter.ms": "log.roll.jitter.ms",
    "unclean.leader.election.enable": "unclean.leader.election.enable",
}


def _topic_configs() -> Iterator[TopicConfig]:
    for effective in TOPIC_SETTINGS.values():
        kind, effective_name = _EFFECTIVE[effective.name]
        default = _text(SETTINGS[effective.default].default)
        yield TopicConfig(effective.name, kind, effective.default, effective_name, default, effective.meaning)
    for kept in IGNORED_SETTINGS.values():
        broker_name = _IGNORED_BROKER_NAMES.get(kept.name)
        yield TopicConfig(
            kept.name, Type[kept.type], None, broker_name, kept.default, f"{kept.meaning}; stored, but has no effect"
        )


TOPIC_CONFIGS: Mapping[str, TopicConfig] = {
    each.name: each for each in sorted(_topic_configs(), key=lambda each: each.name)
}


_IDS = ("broker.id", "node.id")
"""The settings that differ between the brokers of a cluster."""
_LISTENERS = ("advertised.listeners", "listeners")
"""The settings that depend on how the client reaches the broker."""


_SHARE_DEFAULTS = {f"group.{row.name}": row for row in QUEUE_SETTINGS.values() if row.broker_setting is not None}
_UNCONFIGURED = Config()


def _broker_configs() -> Iterator[BrokerConfig]:
    for name, kind, setting in (
        ("auto.create.topics.enable", Type.BOOLEAN, "auto_create_topics"),
        ("connections.max.idle.ms", Type.LONG, "idle_timeout_ms"),
        ("group.consumer.heartbeat.interval.ms", Type.INT, "consumer_heartbeat_interval_ms"),
        ("group.consumer.session.timeout.ms", Type.INT, "consumer_session_timeout_ms"),
        ("group.initial.rebalance.delay.ms", Type.INT, "group_initial_rebalance_delay_ms"),
        ("log.dirs", Type.STRING, "data_dir"),
        ("log.retention.check.interval.ms", Type.LONG, "retention_check_interval_ms"),
        ("max.connections", Type.INT, "connections_max"),
        ("num.partitions", Type.INT, "partition_count"),
        ("producer.id.expiration.ms", Type.INT, "producer_id_expiration_ms"),
        ("socket.request.max.bytes", Type.INT, "kafka_request_size_max_bytes"),
        ("transaction.max.timeout.ms", Type.INT, "transaction_max_timeout_ms"),
        ("transactional.id.expiration.ms", Type.INT, "transactional_id_expiration_ms"),
    ):
        yield BrokerConfig(name, kind, setting, meaning=SETTINGS[setting].meaning)
    for name, kind, fixed, meaning in (
        ("default.replication.factor", Type.INT, "1", "a partition has one replica, on its leader"),
        ("offsets.topic.replication.factor", Type.INT, "1", "a partition has one replica, on its leader"),
        ("transaction.state.log.min.isr", Type.INT, "1", "a partition has one replica, on its leader"),
        ("transaction.state.log.replication.factor", Type.INT, "1", "a partition has one replica, on its leader"),
        ("delete.topic.enable", Type.BOOLEAN, "true", "topics can be deleted"),
    ):
        yield BrokerConfig(name, kind, None, fixed, meaning)
    for name, row in _SHARE_DEFAULTS.items():
        yield BrokerConfig(name, Type.INT, row.broker_setting, meaning=row.meaning)
    for name in _IDS:
        yield BrokerConfig(name, Type.INT, None, meaning="the id of this broker")
    for name in _LISTENERS:
        yield BrokerConfig(name, Type.STRING, None, meaning="the address at which this client reaches the broker")
    for each in TOPIC_CONFIGS.values():
        if each.broker_name is not None:
            meaning = each.meaning if each.setting is None else SETTINGS[each.setting].meaning
            yield BrokerConfig(each.broker_name, each.type, each.setting, each.default, meaning)


BROKER_CONFIGS: Mapping[str, BrokerConfig] = {
    each.name: each for each in sorted(_broker_configs(), key=lambda each: each.name)
}


# -- topics ------------------------------------------------------------------------------------------------------------


class Detail(NamedTuple):
    """What is shown of a setting beside its value."""

    synonyms: bool = False
    """The other places that a value could come from, in the order of their precedence."""
    documentation: bool = False


BRIEF = Detail()


def describe_topic(
    topic: TopicMetadata, config: Config, names: Iterable[str] | None = None, detail: Detail = BRIEF
) -> list[Fields]:
    """A topic's settings: all, or those in `names` that exist."""
    return _describe(topic.overrides, config, names, detail)


def describe_new_topic(overrides: Mapping[str, SettingValue], config: Config) -> list[Fields]:
    """The settings of a topic that does not exist yet."""
    return _describe(overrides, config, None, BRIEF)


def value_of(topic: TopicMetadata, name: str, config: Config) -> str:
    """The effective value of a setting."""
    return str(_describe(topic.overrides, config, [name], BRIEF)[0]["value"])


def _describe(
    overrides: Mapping[str, SettingValue], broker: Config, names: Iterable[str] | None, detail: Detail
) -> list[Fields]:
    defaults = _defaults(broker, detail)
    own = {name: _overridden(name, value, broker, detail) for name, value in overrides.items()}
    described = {**defaults, **own} if own else defaults
    return [described[name] for name in _chosen(defaults, names)]


def _chosen(known: Iterable[str], names: Iterable[str] | None) -> Iterable[str]:
    if names is None:
        return known
    requested = set(names)
    return [name for name in known if name in requested]


@lru_cache(16)
def _defaults(broker: Config, detail: Detail) -> Mapping[str, Shared]:
    """The settings of a topic that has none of its own, by name."""
    return {
        each.name: _fields(each.name, each.type, each.meaning, _default_chain(each, broker), detail, read_only=False)
        for each in TOPIC_CONFIGS.values()
    }


@lru_cache(1024)
def _overridden(name: str, value: SettingValue, broker: Config, detail: Detail) -> Shared:
    config = TOPIC_CONFIGS[name]
    chain = [_synonym(name, _text(value), ConfigSource.TOPIC), *_default_chain(config, broker)]
    return _fields(name, config.type, config.meaning, chain, detail, read_only=False)


def _default_chain(config: TopicConfig, broker: Config) -> list[Fields]:
    if config.broker_name is not None and config.setting is not None:
        return _broker_chain(config.broker_name, config.setting, broker)
    return [_synonym(config.broker_name or config.name, config.default, ConfigSource.DEFAULT)]


def _broker_chain(name: str, setting: str, broker: Config) -> list[Fields]:
    """The broker's value, unless it is the default, and the default."""
    value = _text(getattr(broker, setting))
    default = _text(SETTINGS[setting].default)
    default_entry = _synonym(name, default, ConfigSource.DEFAULT)
    if value == default:
        return [default_entry]
    return [_synonym(name, value, ConfigSource.STATIC_BROKER), default_entry]


def _synonym(name: str, value: str, source: ConfigSource) -> Fields:
    return {"name": name, "value": value, "source": source}


def _fields(name: str, kind: Type, meaning: str, chain: list[Fields], detail: Detail, *, read_only: bool) -> Shared:
    return Shared(
        {
            "name": name,
            "value": chain[0]["value"],
            "read_only": read_only,
            "config_source": chain[0]["source"],
            "is_sensitive": False,
            "synonyms": chain if detail.synonyms else (),
            "config_type": kind,
            "documentation": meaning if detail.documentation else None,
        }
    )


# -- groups ------------------------------------------------------------------------------------------------------------


def describe_group(
    own: Mapping[str, object], config: Config, names: Iterable[str] | None, detail: Detail, *, kafka_only: bool
) -> list[Fields]:
    """The settings of a group that has set these itself: all, or those in `names` that exist."""
    described: list[Fields] = []
    for name in _chosen([*GROUP_SETTINGS, *QUEUE_SETTINGS], names):
        if (row := QUEUE_SETTINGS.get(name)) is None:
            kind = Type.INT
            meaning = SETTINGS[GROUP_SETTINGS[name]].meaning
            chain = _broker_chain(f"group.{name}", GROUP_SETTINGS[name], config)
        else:
            kind = _queue_setting_type(row)
            meaning = row.meaning
            chain = _queue_chain(row, config, kafka_only=kafka_only)
        if name in own:
            chain = [_synonym(name, _text(own[name]), ConfigSource.GROUP), *chain]
        described.append(_fields(name, kind, meaning, chain, detail, read_only=False))
    return described


def _queue_chain(row: QueueSetting, broker: Config, *, kafka_only: bool) -> list[Fields]:
    """The fallbacks of a queue's setting: the broker's value, unless that is the default, and then the default."""
    name = row.name if row.broker_setting is None else f"group.{row.name}"
    value, default = (_text(row.default_in(one, kafka_only=kafka_only)) for one in (broker, _UNCONFIGURED))
    default_entry = _synonym(name, default, ConfigSource.DEFAULT)
    if value == default:
        return [default_entry]
    return [_synonym(name, value, ConfigSource.STATIC_BROKER), default_entry]


def _queue_setting_type(row: QueueSetting) -> Type:
    if isinstance(row.default, bool | str):
        return Type.BOOLEAN if isinstance(row.default, bool) else Type.STRING
    if row.field == "rate_max":
        return Type.DOUBLE
    return Type.INT if row.name.startswith("share.") else Type.LONG


# -- the broker --------------------------------------------------------------------------------------------------------


def describe_broker(
    config: Config, node: Node, names: Iterable[str] | None = None, detail: Detail = BRIEF
) -> list[Fields]:
    """The broker's settings: all, or those in `names` that exist. `node` has the address that the client uses."""
    chosen = _chosen(BROKER_CONFIGS, names)
    return [_describe_broker_config(BROKER_CONFIGS[name], config, node, detail) for name in chosen]


def _describe_broker_config(each: BrokerConfig, config: Config, node: Node, detail: Detail) -> Fields:
    if each.name in _IDS:
        chain = [_synonym(each.name, str(node.node_id), ConfigSource.DEFAULT)]
    elif each.name in _LISTENERS:
        chain = [_synonym(each.name, _listeners(config, node), ConfigSource.STATIC_BROKER)]
    elif each.name in _SHARE_DEFAULTS:
        chain = _queue_chain(_SHARE_DEFAULTS[each.name], config, kafka_only=True)
    elif each.setting is None:
        chain = [_synonym(each.name, each.fixed, ConfigSource.DEFAULT)]
    else:
        chain = _broker_chain(each.name, each.setting, config)
    return _fields(each.name, each.type, each.meaning, chain, detail, read_only=True)


def _listeners(config: Config, node: Node) -> str:
    """The address once for each of Kafka's security protocols that clients may use there."""
    has_tls = config.tls in {"on", "require"} or (config.tls == "auto" and config.tls_cert is not None)
    protocols = [*(["PLAINTEXT"] if config.tls != "require" else []), *(["SSL"] if has_tls else [])]
    login = "SASL_" if config.authentication == "required" else ""
    return ",".join([f"{login}{protocol}://{show_address(node.host, node.port)}" for protocol in protocols])
