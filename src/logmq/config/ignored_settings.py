"""Kafka's topic settings that LogMQ accepts and stores but ignores.

Programs set them when they create topics, and read them back later. Impossible values are refused, so that a typo is
noticed as it would be with Kafka. Names, types, bounds and defaults are those of Kafka 4.

*Foreign* settings are those of older Kafka releases, Confluent and Redpanda that make no difference here. They are
accepted, but not stored: Kafka 4 does not describe them either.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from logmq.config.kinds import SettingKind, choice
from logmq.config.quantities import MINUTE
from logmq.config.topics import TOPIC_SETTINGS, parse_topic_settings
from logmq.errors import InvalidSetting, shown
from logmq.limits import IGNORED_SETTING_SIZE_MAX
from logmq.model import SettingValue

_INT32_MAX = (1 << 31) - 1
_INT64_MAX = (1 << 63) - 1
_RECORD_SIZE_MAX = _INT32_MAX - 8  # the largest array that Java can allocate


class IgnoredSetting(Struct, frozen=True):
    """An ignored setting. `type` is Kafka's name for the type of its value, and `default` is its default as text."""

    name: str
    type: str
    kind: SettingKind[str]
    default: str
    meaning: str


def _number(minimum: int, maximum: int) -> SettingKind[str]:
    def parse(text: str) -> str:
        digits = text.removeprefix("-")
        if not (digits.isascii() and digits.isdigit() and len(digits) <= 19 and minimum <= int(text) <= maximum):
            raise ValueError(text)
        return str(int(text))

    return SettingKind(f"a whole number from {minimum} to {maximum}", parse, str)


def _parse_list(text: str) -> str:
    if len(text) > IGNORED_SETTING_SIZE_MAX or not (text.isprintable() and text.isascii()):
        raise ValueError(text)
    return ",".join(filter(None, [word.strip() for word in text.split(",")]))


_COUNT = _number(0, _INT64_MAX)
_COUNT_MIN_ONE = _number(1, _INT64_MAX)
_BOOLEAN = choice("true", "false")
_LIST = SettingKind("a comma-separated list, which may be empty", _parse_list, str)
_LOCAL = _number(-2, _INT64_MAX)
_LAG = _number(-1, _INT64_MAX)

IGNORED_SETTINGS: Mapping[str, IgnoredSetting] = {
    each.name: each
    for each in (
        IgnoredSetting(
            "errors.deadletterqueue.group.enable",
            "BOOLEAN",
            _BOOLEAN,
            "false",
            "whether share groups may write dead letters here",
        ),
        IgnoredSetting("file.delete.delay.ms", "LONG", _COUNT, str(MINUTE), "time before a file is removed"),
        IgnoredSetting("flush.messages", "LONG", _COUNT_MIN_ONE, str(_INT64_MAX), "messages between syncs; see `sync`"),
        IgnoredSetting("flush.ms", "LONG", _COUNT, str(_INT64_MAX), "time between syncs; see `sync`"),
        IgnoredSetting(
            "follower.replication.throttled.replicas",
            "LIST",
            _LIST,
            "",
            "replicas whose replication is throttled on the follower",
        ),
        IgnoredSetting(
            "index.interval.bytes", "INT", _number(0, _INT32_MAX), "4096", "log bytes between index entries"
        ),
        IgnoredSetting(
            "leader.replication.throttled.replicas",
            "LIST",
            _LIST,
            "",
            "replicas whose replication is throttled on the leader",
        ),
        IgnoredSetting("local.retention.bytes", "LONG", _LOCAL, "-2", "local size limit with tiered storage"),
        IgnoredSetting("local.retention.ms", "LONG", _LOCAL, "-2", "local retention time with tiered storage"),
        IgnoredSetting(
            "max.decompressed.message.bytes",
            "INT",
            _number(1, _RECORD_SIZE_MAX),
            str(_RECORD_SIZE_MAX),
            "size limit of a record after decompression",
        ),
        IgnoredSetting(
            "min.insync.replicas", "INT", _number(1, _INT32_MAX), "1", "replicas that must acknowledge a write"
        ),
        IgnoredSetting("preallocate", "BOOLEAN", _BOOLEAN, "false", "whether segment files are preallocated"),
        IgnoredSetting("remote.copy.lag.bytes", "LONG", _LAG, "-1", "newer bytes needed before a segment is tiered"),
        IgnoredSetting("remote.copy.lag.ms", "LONG", _LAG, "0", "age at which a segment is tiered"),
        IgnoredSetting("remote.log.copy.disable", "BOOLEAN", _BOOLEAN, "false", "whether tiered storage is read-only"),
        IgnoredSetting(
            "remote.log.delete.on.disable",
            "BOOLEAN",
            _BOOLEAN,
            "false",
            "whether disabling tiered storage deletes its data",
        ),
        IgnoredSetting("remote.storage.enable", "BOOLEAN", choice("false"), "false", "whether segments are tiered"),
        IgnoredSetting("segment.index.bytes", "INT", _number(4, _INT32_MAX), "10485760", "size of a segment's index"),
        IgnoredSetting("segment.jitter.ms", "LONG", _COUNT, "0", "random jitter subtracted from segment.ms"),
        IgnoredSetting(
            "unclean.leader.election.enable",
            "BOOLEAN",
            _BOOLEAN,
            "false",
            "whether an out-of-sync replica may become leader",
        ),
    )
}


_FOREIGN_NAMES = frozenset(
    {
        # Kafka before 4.0
        "message.downconversion.enable",
        "message.format.version",
        # Redpanda
        "flush.bytes",
        "initial.retention.local.target.bytes",
        "initial.retention.local.target.ms",
        "retention.local.target.bytes",
        "retention.local.target.ms",
        "write.caching",
    }
)
_FOREIGN_PREFIXES = ("confluent.", "redpanda.")
_OFF = frozenset({"false", "none", "disabled", ""})
_FOREIGN_EFFECTS: Mapping[str, frozenset[str]] = {
    "message.timestamp.difference.max.ms": frozenset({str(_INT64_MAX)}),
    "confluent.key.schema.validation": _OFF,
    "confluent.value.schema.validation": _OFF,
    "redpanda.key.schema.id.validation": _OFF,
    "redpanda.value.schema.id.validation": _OFF,
    "redpanda.iceberg.mode": _OFF,
    "redpanda.remote.readreplica": _OFF,
    "redpanda.remote.recovery": _OFF,
}
"""The foreign settings that would make a difference, each with the values that turn it off. Others are refused."""


def is_foreign(name: str) -> bool:
    """Whether this is a setting of an older Kafka release, of Confluent or of Redpanda."""
    return name in _FOREIGN_NAMES or name in _FOREIGN_EFFECTS or name.startswith(_FOREIGN_PREFIXES)


def _check_foreign(name: str, text: str) -> None:
    if name in _FOREIGN_EFFECTS and text.strip().lower() not in _FOREIGN_EFFECTS[name]:
        raise InvalidSetting(name, f"LogMQ lacks what {shown(text)} would turn on; leave the setting out")


def check_names(names: Iterable[str]) -> None:
    """Check that these are names of topic settings. Raises: InvalidSetting."""
    for name in names:
        if name not in TOPIC_SETTINGS and name not in IGNORED_SETTINGS and not is_foreign(name):
            parse_topic_settings({name: ""})  # raises, and lists those that exist


def parse_overrides(texts: Mapping[str, str]) -> dict[str, SettingValue]:
    """Parse a topic's own settings, both those that take effect and those that are ignored, but no foreign ones.

    Raises:
        InvalidSetting: there is no such setting, or its value is not allowed.
    """
    values: dict[str, SettingValue] = {}
    for name, text in texts.items():
        if is_foreign(name):
            _check_foreign(name, text)
            continue
        ignored = IGNORED_SETTINGS.get(name)
        if ignored is None:
            values |= parse_topic_settings({name: text})
            continue
        try:
            values[name] = ignored.kind.parse(text.strip())
        except ValueError:
            raise InvalidSetting(name, f"{shown(text)} is not allowed; expected {ignored.kind.allowed}") from None
    return values
