"""The requests for schedules that the Python API and the command line share."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from logmq.client.http_link import Caller
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.producing import NO_TEXT, Header
from logmq.wire.http.records import Base64
from logmq.wire.http.schedules import (
    LIST_SCHEDULES,
    SET_SCHEDULE,
    NewSchedule,
    ScheduleAnswer,
    SchedulesQuery,
    check_schedule_name,
)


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
) -> HttpRequest[ScheduleAnswer]:
    """The request that creates or replaces a schedule. Raises: InvalidSchedule, InvalidTopicName."""
    pairs = [Header(header, None if data is None else Base64(data)) for header, data in headers]
    body = NewSchedule(_raw(value), cron, timezone, every_ms, _raw(key), pairs or None)
    return SET_SCHEDULE(body, topic=topic, schedule=check_schedule_name(name))


def _raw(data: bytes | None) -> msgspec.Raw:
    return NO_TEXT if data is None else msgspec.Raw(msgspec.json.encode(Base64(data)))


async def listed_schedules(caller: Caller, topic: str | None) -> list[ScheduleAnswer]:
    """The schedules of one topic or of all, sorted by topic and name. Raises: the errors of `caller`."""
    found: list[ScheduleAnswer] = []
    after: str | None = ""
    while after is not None:
        page = await caller.call(LIST_SCHEDULES(SchedulesQuery(topic, after)))
        found += page.schedules
        after = page.next
    return found
