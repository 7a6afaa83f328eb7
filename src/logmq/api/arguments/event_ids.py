"""The ids with which a reader resumes the output of a job, as PARTITION-OFFSET-TIMESTAMP.

The timestamp tells a message from another one that has got its offset after a restore.
"""

import re
from typing import Any

from logmq.api.record import Record
from logmq.wire.conditions import LastIs

_EVENT_ID = re.compile(r"([0-9]{1,9})-([0-9]{1,18})-([0-9]{1,18})")


def event_id_of(message: Record[Any]) -> str:
    """The id of a message."""
    return f"{message.partition}-{message.offset}-{message.timestamp_ms}"


def parse_event_id(text: str) -> LastIs | None:
    """The message with this id, without its key. None for other text, which a browser may have from an older route."""
    if (match := _EVENT_ID.fullmatch(text)) is None:
        return None
    partition, offset, timestamp_ms = map(int, match.groups())
    return LastIs(b"", partition, offset, timestamp_ms, seen=())
