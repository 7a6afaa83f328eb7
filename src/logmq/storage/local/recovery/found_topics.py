"""Topics that only their logs know: `meta.sqlite` was lost, restored from an older copy, or never there.

A directory needs nothing but `<topic>.log` files, written by LogMQ or by any program that follows the format. The names
say topic and partition, the bytes say the format, and the indexes, where there are any, under which ids the journal
knows the logs. Settings cannot be found again; the topics get the defaults.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from logmq.config import Config, topic_settings
from logmq.limits import MIB
from logmq.model import INTERNAL_TOPICS, Format, TopicMetadata
from logmq.records import batches, frames
from logmq.records.codec import CODECS
from logmq.storage.local import checkpoint
from logmq.storage.local.files import Files
from logmq.storage.local.index import HEADER_SIZE, log_id_of
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import SegmentName, parse_segment, stored_partition, topic_of
from logmq.storage.local.recovery.chain import open_journal_files, read_chain

_START = re.compile(r"@|\+|\.(?:log|index)$")
"""Follows the topic in most names, and is found faster than all parts of a name."""
_HEAD_SIZE = 64 * 1024
"""Bytes of a log that are read to recognise its format."""
_FIRST_RECORD_SIZE_MAX = 512 * MIB
"""Four printable characters, as a text file begins with, say that more than this follows."""


class _Found(Struct):
    """What the files say of a topic."""

    name: str = ""
    """Empty if only the shortened names of its files are left."""
    logs: list[str] = field(default_factory=list)
    is_empty: bool = True
    log_ids: dict[int, int] = field(default_factory=dict)
    """By partition; 0 where no index says it."""


async def find_topics(meta: SqliteMeta, files: Files, config: Config, now_ms: int) -> list[TopicMetadata]:
    """Add to `meta` the topics of which there are logs that it does not know; returns them. Raises: OSError."""
    topics = await meta.topics()
    known = [*topics, *await meta.dropping()]
    sizes = files.sizes()
    for topic in _converted_since(files, sizes, topics):
        await _mark_converted(meta, topic)
    found = _unknown_topics(files, sizes, known)
    formats = {one.name: format for one in found if one.name and (format := _format_of(files, sizes, one))}
    if not formats:
        return []
    taken = {log_id for topic in known for log_id in topic.log_ids}
    await meta.raise_log_ids(max(0, *taken, *_ids_in_use(files), *(max(one.log_ids.values()) for one in found)))
    added: list[TopicMetadata] = []
    for one in found:
        if one.name in formats:
            topic = await _add(meta, one, formats[one.name], taken, config, now_ms)
            if topic.format is Format.BATCH and any(_has_byte_offsets(files, name) for name in one.logs):
                topic = await _mark_converted(meta, topic)
            added.append(topic)
            taken.update(topic.log_ids)
    return added


async def _mark_converted(meta: SqliteMeta, topic: TopicMetadata) -> TopicMetadata:
    """Record that a topic has been converted. It keeps its log ids: recovery takes the real ones from the indexes."""
    unchanged_ids = replace(topic, new_log_ids=topic.log_ids)
    return await meta.finish_conversion(unchanged_ids, range(topic.partition_count), has_records=True)


def _has_byte_offsets(files: Files, name: str) -> bool:
    """Whether a segment begins with converted frames: a batch with the broker's time and an offset for each byte."""
    head = files.open(name).read_at(0, batches.HEADER_SIZE)
    if len(head) < batches.HEADER_SIZE:
        return False
    header = batches.header_at(head, 0)
    is_sparse = 0 < frames.HEADER_SIZE * header.record_count <= header.last_offset_delta + 1
    return is_sparse and header.attributes == batches.LOG_APPEND_TIME


async def _add(
    meta: SqliteMeta, found: _Found, format: Format, taken: set[int], config: Config, now_ms: int
) -> TopicMetadata:
    """Enter a topic with the ids that its logs had, so that it still fits when the old `meta.sqlite` is put back."""
    log_ids = tuple([found.log_ids.get(index, 0) for index in range(max(found.log_ids) + 1)])
    if 0 in log_ids or len({*log_ids}) < len(log_ids) or taken.intersection(log_ids):
        is_open = found.is_empty and format is Format.PLAIN and found.name not in INTERNAL_TOPICS  # to any format
        return await meta.create_topic(found.name, None if is_open else format, len(log_ids), {}, is_found=True)
    settings = topic_settings(config, {})
    return await meta.import_topic(TopicMetadata(found.name, format, log_ids, {}, settings, now_ms, is_found=True))


def _converted_since(files: Files, sizes: Mapping[str, int], topics: Iterable[TopicMetadata]) -> list[TopicMetadata]:
    """The plain topics whose files are newer logs with batches: `meta.sqlite` is from before their conversion."""
    plain = {stored_partition(one.partitions()[0]).topic: one for one in topics if one.format is Format.PLAIN}
    converted = []
    for name, size in sizes.items():
        if not (name.endswith(".log") and size and (parsed := parse_segment(name))):
            continue
        topic = plain.pop(parsed.stored.topic, None)  # one file of each is enough
        if topic is None:
            continue
        with suppress(FileNotFoundError):
            log_id = log_id_of(files.open(name.removesuffix("log") + "index").read_at(0, HEADER_SIZE))
            if log_id > max(topic.log_ids) and _fits(Format.BATCH, files.open(name).read_at(0, _HEAD_SIZE), size):
                converted.append(topic)
    return converted


def _unknown_topics(files: Files, sizes: Mapping[str, int], known: Iterable[TopicMetadata]) -> list[_Found]:
    stored = {stored_partition(partition).topic for topic in known for partition in topic.partitions()[:1]}
    found: dict[str, _Found] = {}
    for name in sorted(name for name in sizes if _START.split(name, 1)[0] not in stored):
        parsed = parse_segment(name)
        if parsed is None or parsed.kind == "torn" or parsed.stored.topic in stored:
            continue
        one = found.setdefault(parsed.stored.topic, _Found())
        one.name = one.name or topic_of(name)
        if parsed.kind == "log":
            one.logs.append(name)
            one.is_empty &= not sizes[name]
            one.log_ids.setdefault(parsed.stored.index, 0)
        else:
            _note_id(files, one, parsed, name)
    return [one for one in found.values() if one.logs]


def _note_id(files: Files, found: _Found, parsed: SegmentName, name: str) -> None:
    log_id = log_id_of(files.open(name).read_at(0, HEADER_SIZE))
    found.log_ids[parsed.stored.index] = log_id or found.log_ids.get(parsed.stored.index, 0)


def _format_of(files: Files, sizes: Mapping[str, int], found: _Found) -> Format | None:
    """The format of the first records; None if these files are not logs."""
    for name in found.logs:
        if sizes[name]:
            head = files.open(name).read_at(0, _HEAD_SIZE)
            return next((format for format in (Format.BATCH, Format.PLAIN) if _fits(format, head, sizes[name])), None)
    # Kafka's clients can write everything to a `batch` topic, and other clients do not notice.
    is_ours = any(found.log_ids.values()) and found.name not in INTERNAL_TOPICS
    return Format.BATCH if is_ours else Format.PLAIN


def _fits(format: Format, head: bytes, file_size: int) -> bool:
    codec = CODECS[format]
    size = codec.size(head)
    if size is None or size > min(file_size, _FIRST_RECORD_SIZE_MAX):
        return False
    return size > len(head) or codec.matches(head, 0)


def _ids_in_use(files: Files) -> set[int]:
    """The log ids that checkpoint and journal know."""
    start = checkpoint.read(files) or checkpoint.EMPTY
    chain = read_chain(open_journal_files(files), start.commit or None)
    return {*start.logs, *chain.log_ids}
