"""Gives a topic to each log that is newer than the recovered metadata, so that its records can be read again.

Such a log belongs to a new topic or partition, or has replaced a plain log in a conversion, which the first message
with a key can cause. Its label says where it belongs. If it has none, or that place is taken, it becomes a topic of its
own. This module does no I/O.
"""

import json
from collections.abc import Collection, Iterator, Mapping
from itertools import count

from msgspec.structs import replace

from logmq.config import Config, topic_settings
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.storage.cluster.formats import COUNTERS, TOPICS, LogLabel, lane_of
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.metadata.catalog import next_log_id
from logmq.storage.cluster.metadata.meta import fields_of, topics_in

_PREFIX = "recovered-"
_KEEPING = {"retention.ms": None, "retention.bytes": None, "cleanup.policy": "delete"}
_CANDIDATES_NAMED_MAX = 5


def with_strays(
    values: Mapping[str, str], logs: Mapping[int, LaneLog], first_unknown_id: int, now_ms: int
) -> tuple[dict[str, str], list[str]]:
    """The metadata with the logs from `first_unknown_id` on, and a sentence for each topic that is new or has changed.

    An older log without a topic gets none, as its topic was deleted. The counters must be beyond the ids of all logs.
    """
    strays = {log_id: log for log_id, log in sorted(logs.items()) if log_id >= first_unknown_id}
    known = {topic.name: topic for topic in topics_in(values)}
    used_ids = {log_id for log_id, log in logs.items() if log.next_offset}
    free_ids = count(next_log_id(values))
    new = dict(values)
    sentences = []

    for name, labels in _labels_by_topic(strays).items():
        topic = _with_logs(known.get(name) or _new_topic(name, now_ms), labels, used_ids, free_ids)
        if topic is None:
            continue
        new[TOPICS + name] = json.dumps(fields_of(topic))
        for log_id in labels:
            del strays[log_id]
        if name in known:
            sentences.append(f"topic {name} has its newer records, but the settings from the catalog")
        elif not topic.internal:
            sentences.append(f"topic {name} has its records, but has lost its settings; it now keeps all records")

    for log_id, log in strays.items():
        if log.size:
            name = f"{_PREFIX}{log_id}"
            while TOPICS + name in new:
                name += "-"
            topic = replace(_new_topic(name, now_ms), format=_format_of(log), log_ids=(log_id,))
            new[TOPICS + name] = json.dumps(fields_of(topic))
            sentences.append(f"topic {name} has {_origin(log_id, log, known.values(), used_ids)}")

    new[COUNTERS] = json.dumps(json.loads(values[COUNTERS]) | {"log_id": next(free_ids)})
    return new, sentences


def _labels_by_topic(logs: Mapping[int, LaneLog]) -> dict[str, dict[int, LogLabel]]:
    by_topic: dict[str, dict[int, LogLabel]] = {}
    for log_id, log in logs.items():
        if log.label is not None:
            by_topic.setdefault(log.label.topic, {})[log_id] = log.label
    return by_topic


def _new_topic(name: str, now_ms: int) -> TopicMetadata:
    """A topic that has no logs yet."""
    return TopicMetadata(name, Format.PLAIN, (), _KEEPING, topic_settings(Config(), _KEEPING), now_ms)


def _with_logs(
    topic: TopicMetadata, labels: Mapping[int, LogLabel], used_ids: Collection[int], free_ids: Iterator[int]
) -> TopicMetadata | None:
    """The topic with these logs in place of its unused ones. None if they do not fit, as during a conversion."""
    kept = [index for index, log_id in enumerate(topic.log_ids) if log_id in used_ids]
    indexes = [*kept, *(label.index for label in labels.values())]
    formats = {label.format for label in labels.values()} | ({topic.format} if kept else set())
    if len(formats) > 1 or len(set(indexes)) < len(indexes) or topic.new_log_ids:
        return None

    log_ids = list(topic.log_ids)
    partition_count = max(label.partition_count for label in labels.values())
    while len(log_ids) < partition_count:
        log_ids.append(next(free_ids))
    for log_id, label in labels.items():
        log_ids[label.index] = log_id

    return replace(
        topic,
        format=formats.pop(),
        format_is_open=False,
        log_ids=tuple(log_ids),
        first_log_id=topic.id if topic.log_ids else 0,
        has_byte_offsets=topic.has_byte_offsets or any(label.is_copy for label in labels.values()),
        is_found=True,
    )


def _format_of(log: LaneLog) -> Format:
    """Without a label, the offsets tell: those of a plain log count bytes, and those of other logs count records."""
    if log.label is not None:
        return log.label.format
    entries = log.extents or log.entries()
    counts_bytes = all(entry.size in {0, entry.next_offset - entry.first_offset} for entry in entries)
    return Format.PLAIN if counts_bytes else Format.BATCH


def _origin(log_id: int, log: LaneLog, topics: Collection[TopicMetadata], used_ids: Collection[int]) -> str:
    """What is known of the records of a log, in words."""
    if log.label is not None:
        partition = TopicPartition(log.label.topic, log.label.index)
        return f"records of {partition}, whose topic was being converted or replaced; some may be in both"

    # A conversion leaves the plain log unused, and its replacement is in the same lane.
    candidates = [
        str(partition)
        for topic in topics
        if topic.format is Format.PLAIN and not topic.internal and _format_of(log) is Format.BATCH
        for partition, plain_id in zip(topic.partitions(), topic.log_ids, strict=True)
        if lane_of(plain_id) == lane_of(log_id) and plain_id not in used_ids
    ]
    unknown = "a partition that is newer than the catalog; the release that wrote them did not record its name"
    if not candidates:
        return f"the records of {unknown}"
    return f"the records of {' or '.join(candidates[:_CANDIDATES_NAMED_MAX])}, which is empty now, or else of {unknown}"
