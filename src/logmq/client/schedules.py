"""The request that sets a schedule, which the Python API and the command line share."""

from collections.abc import Iterable

import msgspec

from logmq.wire.http.call import HttpRequest
from logmq.wire.http.producing import NO_TEXT, Header
from logmq.wire.http.records import Base64
from logmq.wire.http.schedules import SET_SCHEDULE, NewSchedule, ScheduleAnswer, check_schedule_name


def set_request(
    topic: str,
    name: str,
    *,
    cron: str | None,
    timezone: str | None,
    every_ms: int | None,
    value: bytes | None,
    key: bytes | None,
    headers: Iterable[tuple[str, bytes | None]],
    is_task: bool = False,
) -> HttpRequest[ScheduleAnswer]:
    """The request that creates or replaces a schedule. Raises: InvalidSchedule, InvalidTopicName."""
    pairs = [Header(header, None if data is None else Base64(data)) for header, data in headers]
    body = NewSchedule(_raw(value), cron, timezone, every_ms, _raw(key), pairs or None, is_task=is_task)
    return SET_SCHEDULE(body, topic=topic, schedule=check_schedule_name(name))


def _raw(data: bytes | None) -> msgspec.Raw:
    return NO_TEXT if data is None else msgspec.Raw(msgspec.json.encode(Base64(data)))
