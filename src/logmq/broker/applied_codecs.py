"""Which topics' own `compression.type` is applied.

Releases up to 491f57dd stored the setting but ignored it, so such a topic's consumers may lack the library for its
codec. It therefore stays ignored until it is set again. Setting it leaves an entry in Meta:

    applied/<topic>     the broker compresses
    ignored/<topic>     it does not, and has logged that. An entry `applied` takes precedence

Release 38c22497 applied the setting without an entry. Its topics are recognised by their recent batches: if those have
the codec, the consumers need it anyway.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange
from logmq.limits import READ_SIZE
from logmq.model import SettingValue, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.compression import CODECS
from logmq.storage.engine import Meta, RecordStore

_log = logger(__name__)

KIND = "codec"
_SETTING = "compression.type"
_APPLIED = "applied/"
_IGNORED = "ignored/"
_DISTANCES = (1, 1_000)
"""From the end of a partition to the offsets at which batches are examined."""


class AppliedCodecs:
    """The entries of one broker's topics. Not thread-safe."""

    def __init__(self, meta: Meta) -> None:
        self._meta = meta
        self._keys: set[str] = set()
        self._examining = asyncio.Lock()

    def is_ignored(self, topic: TopicMetadata) -> bool:
        """Whether the topic has a `compression.type` that has no effect until it is set again."""
        return _has_codec(topic.overrides) and _APPLIED + topic.name not in self._keys

    async def note_set(self, name: str, settings: Mapping[str, SettingValue]) -> None:
        """Call it before a client's settings are stored for a topic. Raises: DiskFull, Unavailable."""
        if _has_codec(settings):
            await self._add(_APPLIED + name)

    async def forget(self, name: str) -> None:
        """Remove the entries of a topic that is dropped."""
        if keys := self._keys & {_APPLIED + name, _IGNORED + name}:
            with suppress(LogMQError):  # entries that are left behind do no harm
                await self._meta.change_entries(KIND, dict.fromkeys(keys))
            self._keys -= keys

    async def reload(self, topics: Iterable[TopicMetadata]) -> None:
        """Learn of the entries of other brokers and earlier runs, if a topic needs one. Raises: Unavailable."""
        if any(map(self.is_ignored, topics)):
            self._keys |= (await self._meta.entries(KIND)).keys()

    def unexamined(self, topics: Iterable[TopicMetadata]) -> list[TopicMetadata]:
        """The topics that got their codec from a release without entries."""
        return [topic for topic in topics if self.is_ignored(topic) and _IGNORED + topic.name not in self._keys]

    async def examine(self, topic: TopicMetadata, records: RecordStore) -> None:
        """Give one of those topics its entry. Its bounds must be up to date. Raises: LogMQError."""
        async with self._examining:
            if not self.unexamined([topic]):
                return
            name = topic.settings.compression_type
            for partition in topic.partitions():
                if CODECS.get(name, Compression.NONE) in await _recent_codecs(topic, partition, records):
                    await self._add(_APPLIED + topic.name)
                    return
            await self._add(_IGNORED + topic.name)
            _log.warning(ignored_codec_warning(topic), extra={"topic": topic.name})

    async def _add(self, key: str) -> None:
        await self._meta.change_entries(KIND, {key: ""})
        self._keys.add(key)


def ignored_codec_warning(topic: TopicMetadata) -> str:
    """What an operator needs to know about a topic whose codec is ignored."""
    setting = f"{_SETTING}={topic.settings.compression_type}"
    return (
        f"{setting} of topic {topic.name} is ignored, since it may be from a release in which it had no effect; if the"
        f" topic's consumers can read that codec, apply it with: logmq topic alter {topic.name} --set {setting}"
    )


def _has_codec(settings: Mapping[str, SettingValue]) -> bool:
    return settings.get(_SETTING, "producer") != "producer"


async def _recent_codecs(topic: TopicMetadata, partition: TopicPartition, records: RecordStore) -> set[int]:
    bounds = records.bounds(partition)
    codecs = set()
    for offset in {max(bounds.log_start_offset, bounds.last_stable_offset - distance) for distance in _DISTANCES}:
        with suppress(Damaged, OffsetOutOfRange):
            chunk = await records.read(partition, offset, READ_SIZE)
            if not chunk.is_plain(topic):
                codecs |= {header.compression for _, header in batches.headers(chunk.data) if header.record_count}
    return codecs
