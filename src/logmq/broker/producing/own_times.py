"""Tells whether the timestamps in Kafka's batches are the times of events, which a plain topic would lose.

Kafka's clients send a timestamp with every record: the one that the program has chosen, or else the time of sending.
LogMQ's client says which it is. For other clients, only the distance from the broker's clock tells.
"""

from logmq.broker.producing.rules import check_times
from logmq.errors import InvalidTimestamp, ValuesOnly
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import Format, Octets, TopicMetadata
from logmq.records import batches
from logmq.records.records import decode

_SENDING_TIME_ERROR_MAX_MS = 3_600_000
"""How far the time of sending can be from the broker's clock, after retries or with a clock that is a little wrong."""


def check_keeps_times(topic: TopicMetadata) -> None:
    """Check that a topic stores the timestamps that a sender has chosen, or is set not to. Raises: ValuesOnly."""
    if topic.format is Format.PLAIN and not topic.settings.stamps_records:
        raise ValuesOnly(topic.name, "times", "timestamp")


def has_own_times(topic: TopicMetadata, data: Octets, now_ms: int, *, are_chosen: bool) -> bool:
    """Whether valid batches have times of their own, which the topic would keep if it had the batch format."""
    if topic.settings.stamps_records:
        return False
    if are_chosen:
        return True
    times = [
        record.timestamp_ms
        for position, header in batches.headers(data)
        for record in decode(bytes(data[position : position + header.size]), DECOMPRESSED_SIZE_MAX)
        if record.timestamp_ms >= 0
    ]
    if not times:
        return False

    earliest_ms = min(times)
    latest_ms = max(times)
    distance_ms = max(now_ms - earliest_ms, latest_ms - now_ms)
    if distance_ms <= _SENDING_TIME_ERROR_MAX_MS:
        return False

    try:
        check_times(topic, earliest_ms, latest_ms, now_ms)
    except InvalidTimestamp:
        return False  # only a plain topic accepts these records
    return True
