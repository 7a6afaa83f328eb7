"""The types that all layers share: partitions, topics, their settings, and where a partition begins and ends."""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from logmq.errors import InvalidTopicName
from logmq.limits import (
    LOG_IDS_PER_MS,
    RETAINED_SEGMENT_AGE_MIN_MS,
    RETAINED_SEGMENT_SIZE_MIN,
    RETAINED_SEGMENTS,
    TOPIC_NAME_SIZE_MAX,
)

_TOPIC_NAME = re.compile(rf"[A-Za-z0-9._-]{{1,{TOPIC_NAME_SIZE_MAX}}}")

OFFSETS_TOPIC = "__consumer_offsets"
"""Committed offsets, and the members of groups."""

TRANSACTIONS_TOPIC = "__transaction_state"
"""What is known of transactional ids. Without this topic there has never been a transaction."""

QUEUES_TOPIC = "__share_group_state"
"""The state of work queues. Without this topic there has never been one."""

SCHEDULES_TOPIC = "__logmq_schedules"
"""The schedules of all topics. Without this topic there has never been one."""

SCHEMAS_TOPIC = "__logmq_schemas"
"""The schema registry. Without this topic it has never been changed."""

STREAMS_TOPIC = "__durable_streams"
"""The state of durable streams. Without this topic there has never been one."""

TASK_TOPIC_PREFIX = "tasks.queue."
"""The topic of a queue of tasks has this before the name of the queue."""

INTERNAL_TOPICS = frozenset(
    {OFFSETS_TOPIC, QUEUES_TOPIC, SCHEDULES_TOPIC, SCHEMAS_TOPIC, STREAMS_TOPIC, TRANSACTIONS_TOPIC, "__migration"}
)
"""The topics that belong to the broker. Other names that begin with `__` are free, as in Kafka: Debezium, Strimzi and
Cruise Control use some."""

BUNDLES_TOPIC_PREFIX = "__logmq_bundles."
"""The start of the name of each topic in which a queue keeps copies of its old messages."""


def is_internal(topic: str) -> bool:
    """Whether the topic of this name belongs to the broker, as a whole or to one of its queues."""
    return topic in INTERNAL_TOPICS or topic.startswith(BUNDLES_TOPIC_PREFIX)


type Octets = bytes | bytearray | memoryview
"""Bytes to be read, wherever they lie: views of a buffer save copies."""

type SettingValue = int | str | None
"""What one setting of a topic can be; None is without limit."""


class TopicPartition(NamedTuple):
    """One partition of a topic, written `topic/index` for people."""

    topic: str
    index: int  # type: ignore[assignment]  # hides tuple.index, which nobody needs here

    def __str__(self) -> str:
        return f"{self.topic}/{self.index}"


class Format(StrEnum):
    """How a topic's records are stored on disk. A plain topic can be converted to batch, but not the other way."""

    PLAIN = "plain"
    """Frames of a 4-byte big-endian length and the payload; a record's offset is its byte position."""
    BATCH = "batch"
    """Kafka record batches, back to back; a record's offset is its number."""


def asks_for_compression(settings: Mapping[str, object]) -> bool:
    """Whether these topic settings, by Kafka's names, choose a codec."""
    return str(settings.get("compression.type")).strip().lower() in ("gzip", "snappy", "lz4", "zstd")


def plain_compression_warning(topic: str) -> str:
    """What users are told about a plain topic whose settings choose a codec."""
    return (
        f"compression.type has no effect, because topic {topic} is plain; change it to format=batch with:"
        f" logmq topic convert {topic}"
    )


KeyHash = Literal["murmur2", "crc32", "fnv1a"]


class TopicSettings(Struct, frozen=True):
    """What may be set for one topic. `None` means without limit. Sizes in bytes, times in milliseconds."""

    retention_ms: int | None
    retention_bytes: int | None
    segment_size_bytes: int
    message_size_max_bytes: int
    message_timestamp_type: str = "CreateTime"
    """Whose clock dates a record: its producer's, or with `LogAppendTime` the broker's."""
    message_timestamp_before_max_ms: int = (1 << 63) - 1
    message_timestamp_after_max_ms: int = 3_600_000
    """How far the time that a client gives a record may lie from the broker's clock."""
    cleanup_policy: str = "delete"
    """What becomes of old records: `delete`, `compact` or both, with a comma between. If empty, they stay forever."""
    segment_ms: int = 604_800_000
    """The age at which a new segment is started."""
    delete_retention_ms: int = 86_400_000
    """How long compaction keeps a tombstone."""
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int = (1 << 63) - 1
    """The ages before which records are not compacted, and after which they are in any case."""
    min_cleanable_dirty_ratio: str = "0.5"
    """The share of a log that has to be new for it to be compacted, as a text like the other settings of words."""
    key_encoding: str = "auto"
    value_encoding: str = "auto"
    """How keys and values are decoded to be shown."""
    compression_type: str = "producer"
    """The codec of stored batches, `uncompressed`, or `producer` to store them as they come."""
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_zstd_level: int = 3
    key_hash: Literal["auto"] | KeyHash = "auto"
    """The hash that places keys, or `auto` to follow the topic's other producers."""
    topic_purpose: str = "auto"
    """`outcomes` if workers need it in order to finish tasks, `messages` if not, or `auto` if nobody has said."""

    @property
    def compression_level(self) -> int | None:
        """The level for `compression_type`; None if that has no levels."""
        return getattr(self, f"compression_{self.compression_type}_level", None)

    @property
    def stamps_records(self) -> bool:
        """Whether the broker dates records, whatever time their producers gave them."""
        return self.message_timestamp_type == "LogAppendTime"

    @property
    def may_delete(self) -> bool:
        """Whether retention may delete old records. It may not in a topic that is only compacted."""
        return "delete" in self.cleanup_policy.split(",")

    @property
    def is_compacted(self) -> bool:
        """Whether only the last record of each key is kept."""
        return "compact" in self.cleanup_policy

    @property
    def has_retention(self) -> bool:
        """Whether there is an age or a size beyond which records are deleted."""
        return self.may_delete and not (self.retention_ms is None and self.retention_bytes is None)

    @property
    def segment_size_max_bytes(self) -> int:
        """The size at which a new segment is started: `segment.bytes`, or less if retention needs that."""
        if self.retention_bytes is None or not self.may_delete:
            return self.segment_size_bytes
        retained = max(self.retention_bytes // RETAINED_SEGMENTS, RETAINED_SEGMENT_SIZE_MIN)
        return min(self.segment_size_bytes, retained)

    @property
    def segment_age_max_ms(self) -> int:
        """The age at which a new segment is started: `segment.ms`, or less if retention or compaction needs that."""
        age_ms = min(self.segment_ms, self.max_compaction_lag_ms) if self.is_compacted else self.segment_ms
        if self.retention_ms is None or not self.may_delete:
            return age_ms
        return min(age_ms, max(self.retention_ms // RETAINED_SEGMENTS, RETAINED_SEGMENT_AGE_MIN_MS))


_FORMAT_FACTS = ("format_is_open", "new_log_ids", "first_log_id", "has_byte_offsets", "is_found")


class Growth(NamedTuple):
    """An occasion on which a topic got more partitions."""

    count_before: int
    time_ms: int
    """Too early if the store did not take its log ids from the clock."""


class Boundary(Struct, frozen=True):
    """A moment at which keys moved to other partitions. It ends a *generation* of the topic's records."""

    ends: tuple[int, ...]
    """Where each partition that the topic had then ended."""
    key_hash: KeyHash | None
    """The hash that placed keys in the generation before this boundary."""
    epoch: int


class KeyLayout(Struct, frozen=True, omit_defaults=True):
    """How LogMQ's own producers place the keys of a topic, and when keys have moved (decision 44)."""

    key_hash: KeyHash | None = None
    """None until they first need one."""
    is_fixed: bool = False
    """Whether the setting `key.hash` has chosen it."""
    own_setting: str | None = None
    """The topic's own `key.hash` that this layout has adopted."""
    has_strays: bool = False
    """Whether some keys must stay where that hash would not put them, so that each has to be looked up."""
    boundaries: tuple[Boundary, ...] = ()
    change_count: int = 0
    pause_id: int = 0
    """While this is not 0, the layout is being changed, and no key is placed."""


class TopicMetadata(Struct, frozen=True):
    """A topic as it is stored in Meta.

    `overrides` holds only what was set for this topic, by setting name; `settings` is the result of
    laying them over the broker's defaults. `log_ids` has one id a partition: a log's id is never used
    again, so that a topic dropped and created again shares nothing with its predecessor.
    """

    name: str
    format: Format
    log_ids: tuple[int, ...]
    overrides: Mapping[str, SettingValue]
    settings: TopicSettings
    created_ms: int
    format_is_open: bool = False
    """Whether it is plain only because nobody chose a format. Its first message may then change that."""
    new_log_ids: tuple[int, ...] = ()
    """While it is being converted to batch: the logs that will replace its own."""
    first_log_id: int = 0
    """After a conversion: the id that its first log had before."""
    has_byte_offsets: bool = False
    """Whether it had messages when it was converted. They kept their offsets, which count bytes."""
    is_found: bool = False
    """Whether Meta learned of it from its files. It has then had another id before, which other files may still use."""
    key_layout: KeyLayout = KeyLayout()

    @property
    def layout_version(self) -> int:
        """Grows whenever keys are placed differently. It is 1 for as long as the topic has one partition."""
        return len(self.log_ids) + self.key_layout.change_count

    @property
    def has_new_key_hash(self) -> bool:
        """Whether its layout has yet to adopt the topic's own `key.hash`."""
        return len(self.log_ids) > 1 and self.overrides.get("key.hash") != self.key_layout.own_setting

    @property
    def id(self) -> int:
        """Identifies the topic from its creation until it is dropped; a new topic of the same name has another id."""
        return self.first_log_id or self.log_ids[0]

    def growths(self) -> list[Growth]:
        """When partitions were added, as told by the jumps in its log ids. Old releases did not always leave one."""
        ids = self.log_ids
        jumps = [index for index in range(1, len(ids)) if ids[index] != ids[index - 1] + 1]
        return [Growth(index, ids[index] // LOG_IDS_PER_MS) for index in jumps]

    def format_facts(self) -> dict[str, Any]:
        """The fields about the topic's format and conversion that are set, to be stored as JSON."""
        return {name: value for name in _FORMAT_FACTS if (value := getattr(self, name))}

    def with_format_facts(self, facts: Mapping[str, Any]) -> TopicMetadata:
        """The topic with the fields that `format_facts` returned."""
        return replace(self, **{**facts, "new_log_ids": tuple(facts.get("new_log_ids", ()))}) if facts else self

    def converted(self) -> TopicMetadata:
        """The topic when its conversion has finished."""
        logs = {"log_ids": self.new_log_ids, "new_log_ids": (), "first_log_id": self.id}
        return replace(self, format=Format.BATCH, format_is_open=False, **logs)

    @property
    def partition_count(self) -> int:
        """The number of partitions, at least one."""
        return len(self.log_ids)

    @property
    def internal(self) -> bool:
        """Whether the broker keeps its own state in it; clients may read but not write or drop it."""
        return is_internal(self.name)

    def partitions(self) -> list[TopicPartition]:
        """Its partitions in order."""
        return [TopicPartition(self.name, index) for index in range(len(self.log_ids))]


class Bounds(Struct, frozen=True):
    """Where a partition's readable records begin and end: `[log_start_offset, high_watermark)`.

    `last_stable_offset` is where the first open transaction begins. All readers stop there, except Kafka clients with
    `read_uncommitted`.
    """

    log_start_offset: int
    high_watermark: int
    last_stable_offset: int
    leader_epoch: int
    """Always 0, and part of what peers exchange. The real one is `Epochs.current`."""
    hidden_at_end: int = 0
    """How many offsets directly before the last stable one hold nothing for readers, as after an aborted transaction.
    """
    compaction_version: int = 0
    """Changes whenever compaction may have removed records. A cache drops what it has read under another version."""

    @property
    def visible_end(self) -> int:
        """The offset after the last record that readers see."""
        return max(self.log_start_offset, self.last_stable_offset - self.hidden_at_end)

    def lag(self, offset: int) -> int:
        """The distance from `offset` to the end, not counting records that have been deleted."""
        return max(0, self.visible_end - max(offset, self.log_start_offset))


def check_topic_name(name: str) -> str:
    """Return `name` if it is a legal topic name.

    Raises:
        InvalidTopicName: the name is not `[A-Za-z0-9._-]{1,249}`, or is `.` or `..`.
    """
    if _TOPIC_NAME.fullmatch(name) is None or name in {".", ".."}:
        raise InvalidTopicName(name)
    return name
