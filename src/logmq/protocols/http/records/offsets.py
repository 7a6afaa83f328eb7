"""What offsets count, and the ways in which a request can name an offset."""

import re
from datetime import UTC, datetime

from logmq.broker.consuming.reading import offset_of_last
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import InvalidInput
from logmq.wire.http.topics import OffsetUnit

EARLIEST = "earliest"
LATEST = "latest"
_OFFSET_MAX = 2**63 - 1


def offset_unit(topic: TopicMetadata) -> OffsetUnit:
    """What the topic's offsets count."""
    return "bytes" if topic.format is Format.PLAIN else "records"


async def resolve_offset(context: HttpContext, partition: TopicPartition, text: str, field: str = "offset") -> int:
    """Parse an offset: a number, `earliest`, `latest`, `-10` (the last ten), `@<ms>` or an ISO 8601 time.

    A number is not checked against the log's bounds. Raises: InvalidInput for `field`, UnknownTopic, UnknownPartition.
    """
    await context.broker.refresh_bounds([partition])
    bounds = context.broker.records.bounds(partition)
    if text == EARLIEST:
        return bounds.log_start_offset
    if text == LATEST:
        return bounds.last_stable_offset
    if re.fullmatch(r"-[0-9]{1,19}", text):
        await context.broker.sync_acknowledged([partition])
        return await offset_of_last(context.broker, partition, int(text[1:]))
    if re.fullmatch(r"[0-9]{1,19}", text):
        if int(text) > bounds.high_watermark:  # a reader that merely follows the end causes no sync
            await context.broker.sync_acknowledged([partition])
        return min(int(text), _OFFSET_MAX)

    time_ms = _time_of(text, field)
    offset, _ = await context.broker.find_timestamp(partition, time_ms)
    if offset < 0 and context.broker.has_sync_interval:
        await context.broker.sync_acknowledged([partition])
        offset, _ = await context.broker.find_timestamp(partition, time_ms)
    return context.broker.records.bounds(partition).high_watermark if offset < 0 else offset


def _time_of(text: str, field: str) -> int:
    if re.fullmatch(r"@[0-9]{1,19}", text):
        return min(int(text[1:]), _OFFSET_MAX)
    try:
        # The plus sign of a time zone arrives as a space, unless it was sent as %2B.
        time = datetime.fromisoformat(text.replace(" ", "+") if "T" in text else text)
        return int((time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp() * 1000)
    except ValueError, OverflowError:
        raise InvalidInput(
            f"{text[:40]!r} is not an offset: use a number, earliest, latest, -10 for the last ten, @ and milliseconds"
            " since 1970, or a time such as 2026-01-31T12:00:00Z",
            field,
        ) from None
