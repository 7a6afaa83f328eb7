"""The dead-letter topics that the broker creates: their settings, and whose letters they have.

Topic `orders` with group `eu.billing`, and topic `orders.eu` with group `billing`, have the same usual name. The queue
that finds it taken gets a unique name instead. The headers of the first letter tell which queue a topic belongs to.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import suppress

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.reading import find_records
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_topics import STEM_SIZE_MAX, automatic_letter_topic
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.holds import age_max_ms
from logmq.broker.queues.letters.letter_lookup import HEADER_PREFIX, header
from logmq.broker.queues.messages.split import body_of
from logmq.broker.topic_logs import TopicLogs
from logmq.config.groups import DEAD_LETTER_TOPIC
from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, UnknownTopic, UnreadableBatch
from logmq.limits import DEAD_LETTER_HEADROOM_SIZE, GIB, KIB, READ_SIZE, SHOWN_BATCH_SIZE_MAX
from logmq.model import TopicMetadata
from logmq.records import batches
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord, encode_headers

_log = logger(__name__)


def settings_for(context: QueueContext, group: str, source: TopicMetadata) -> dict[str, str]:
    """The settings for a queue's automatic dead-letter topic.

    Letters are kept for ever, unless the queue may keep its messages from retention only up to some age. Then they are
    kept for that long.
    """
    age_ms = age_max_ms(context, group, source)
    return {
        "max.message.bytes": str(min(GIB, source.settings.message_size_max_bytes + DEAD_LETTER_HEADROOM_SIZE)),
        "cleanup.policy": "delete",
        "retention.ms": "none" if age_ms is None else str(age_ms),
        "retention.bytes": "none",
    }


async def is_name_taken(context: QueueContext, group: str, topic: str) -> bool:
    """Whether the usual name of a queue's dead-letter topic belongs to another queue. Raises: Unavailable.

    The topic's first letter decides. Without one, the name is taken if another queue exists that would use it.
    """
    if not (namesakes := set(_namesakes(group, topic))):
        return False
    with suppress(UnknownTopic):
        letters = await context.logs.topics.find(automatic_letter_topic(group, topic))
        if (owner := await _owner_of(context.logs, letters)) is not None:
            return owner in namesakes
    entries = [context.registry.of_group(other_group).get(other_topic) for other_group, other_topic in namesakes]
    return any(entry is not None and not entry.has_unique_name for entry in entries)


def _namesakes(group: str, topic: str) -> Iterator[tuple[str, str]]:
    """Yield the group and the topic of each other queue whose dead-letter topic would have the same usual name.

    That name joins the topic and the group with a dot, so a split at any other dot gives such a pair.
    """
    joined = f"{topic}.{group}"
    for dot in re.finditer(r"\.", joined):
        if dot.start() != len(topic):
            yield joined[dot.end() :], joined[: dot.start()]


async def _owner_of(logs: TopicLogs, letters: TopicMetadata) -> tuple[str, str] | None:
    """The group and the topic that the first message in `letters` names; None if there is no readable letter."""
    partition = letters.partitions()[0]
    await logs.refresh_bounds([partition])
    with suppress(Damaged, UnreadableBatch):
        start = logs.records.bounds(partition).log_start_offset
        page = await find_records(logs, partition, start, 1, KIB)  # only the first message
        if not page.records:
            return None

        headers = dict(page.records[0].headers)
        group = headers.get(HEADER_PREFIX + "group")
        topic = headers.get(HEADER_PREFIX + "topic")
        if group and topic:
            return group.decode(errors="replace"), topic.decode(errors="replace")
    return None


async def automatic_topics_of(context: QueueContext, topic: str) -> list[str]:
    """The names of the automatic dead-letter topics that have letters of this topic and nothing else.

    That includes those of deleted queues. A topic that a group's settings name, or that has other messages, is left out
    with a warning. Raises: Unavailable.
    """
    usual_stem = f"dlq.{topic}."[:STEM_SIZE_MAX]
    unique_stem = f"dlq.{topic.replace('.', '_')}-"[:STEM_SIZE_MAX]
    candidates = [name for name in context.logs.topics.names() if name.startswith((usual_stem, unique_stem))]

    found = []
    for name in candidates:
        with suppress(UnknownTopic):  # it was deleted meanwhile
            letters = context.logs.topics.get(name)
            if not await _is_automatic_topic_of(context, letters, topic):
                continue
            is_named = is_named_by_a_group(context.group_settings, name)
            if not is_named and await _has_only_letters_of(context.logs, letters, topic):
                found.append(name)
            else:
                _log.warning(
                    "kept the dead letters of a deleted topic, as their topic is shared", extra={"topic": name}
                )
    return found


async def _is_automatic_topic_of(context: QueueContext, letters: TopicMetadata, topic: str) -> bool:
    """Whether `letters` is the automatic dead-letter topic of some queue on `topic`, by its name and first letter."""
    if (owner := await _owner_of(context.logs, letters)) is not None:
        group, source = owner
        return source == topic and _has_automatic_name(letters, group, topic)

    # Its letters may have been erased. The topic of a task's queue names its group, even if that queue was deleted.
    task_group, _, _ = topic.partition(".queue.")
    if _has_automatic_name(letters, task_group, topic):
        return True
    entries = context.registry.of_topic(topic).items()
    erasing = [(group, entry.has_unique_name) for group, entry in entries if entry.forgot_ms]
    return letters.name in [automatic_letter_topic(group, topic, is_unique=is_unique) for group, is_unique in erasing]


def _has_automatic_name(letters: TopicMetadata, group: str, topic: str) -> bool:
    return letters.name in [automatic_letter_topic(group, topic, is_unique=is_unique) for is_unique in (False, True)]


def is_named_by_a_group(settings: GroupSettings, name: str) -> bool:
    """Whether the settings of any group name this topic as the place for dead letters."""
    return any(settings.own(group).get(DEAD_LETTER_TOPIC) == name for group in settings.names())


async def _has_only_letters_of(logs: TopicLogs, letters: TopicMetadata, topic: str) -> bool:
    """Whether all messages in `letters` can be read, and are dead letters of messages in `topic`.

    Counting a header in the bytes is enough, and much faster than decoding the letters.
    """
    mark = encode_headers([header("topic", topic)])[1:]  # without the number of headers
    await logs.refresh_bounds(letters.partitions())
    for partition in letters.partitions():
        offset = logs.records.bounds(partition).log_start_offset
        try:
            while (chunk := await read(logs, partition, offset, READ_SIZE, uncommitted=True)).data:
                for position, batch in batches.headers(chunk.data):
                    body = body_of(batch, chunk.data[position : position + batch.size], SHOWN_BATCH_SIZE_MAX)
                    if body.count(mark) < batch.record_count:  # some message lacks the header
                        return False
                    if batch.compression:  # decompressing takes long, so other clients get a turn
                        await asyncio.sleep(0)
                offset = chunk.next_offset
                await asyncio.sleep(0)
        except Damaged, CannotDecompress, MalformedRecord:
            return False
    return True
