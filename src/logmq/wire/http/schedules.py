"""The calls that set, list, run and delete schedules."""

import re
from collections.abc import Iterable
from typing import Annotated

from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from logmq.errors import InvalidSchedule, shown
from logmq.limits import SCHEDULE_INTERVAL_MAX_MS, SCHEDULE_INTERVAL_MIN_MS, SCHEDULES_LISTED_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.http.producing import NO_TEXT, Header, Placed, Priority
from logmq.wire.http.records import Base64, HeaderAnswer

NAME_HEADER = "logmq-schedule"
"""The header in which the message of a tick names its schedule."""
TASK_SCHEDULE_PREFIX = "task:"
"""The schedule in the decorator of a task has the name of the task after this prefix. Workers delete no others."""
PERIODIC_SCHEDULE_PREFIX = "PERIODIC:"
"""Marks the schedules that come from the option `PERIODIC` in Django's settings. Its workers delete no others."""
_NAME = re.compile(r"[A-Za-z0-9._:-]{1,249}")


class NewSchedule(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """When a schedule ticks, by either `cron` or `every_ms`, and the record that each tick appends."""

    value: Annotated[Raw, Meta(description='a string, null, {"base64": ...} or any other JSON, kept as its text')]
    cron: Annotated[str, Meta(description="five fields, such as `0 3 * * *`")] | None = None
    timezone: Annotated[str, Meta(description="an IANA name, for `cron`; UTC by default")] | None = None
    every_ms: Annotated[int, Meta(description="the time between two ticks, at least 1000")] | None = None
    key: Annotated[Raw, Meta(description="same form as the value; determines the partition")] = NO_TEXT
    headers: dict[str, str | Base64 | None] | list[Header] | None = None
    priority: Priority | None = None
    is_task: Annotated[bool, Meta(description="the value calls a task; each tick gets a uuid as its `id`")] = False


class ScheduleMessage(Struct, frozen=True):
    """What each tick of a schedule appends. Its priority is the header `logmq-job-priority`."""

    key: str | Base64 | None
    value: str | Base64 | None
    headers: list[HeaderAnswer]


class ScheduleAnswer(Struct, frozen=True):
    """A schedule. Its ticks are written with the rights of `owner`, and `problem` says why they are held up."""

    topic: str
    name: str
    cron: str | None
    timezone: str | None
    every_ms: int | None
    next_tick_ms: int
    last_tick_ms: int | None
    owner: str
    problem: str | None
    message: ScheduleMessage | UnsetType = UNSET


class SchedulesQuery(Query, frozen=True):
    """Which schedules to list."""

    topic: Annotated[str | None, Meta(description="only the schedules of this topic")] = None
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=SCHEDULES_LISTED_MAX, description="schedules in one page")] = (
        SCHEDULES_LISTED_MAX
    )
    messages: Annotated[bool, Meta(description="add the `message` of those whose topic you may read")] = False


class SchedulePage(Struct, frozen=True):
    """Schedules by topic and name; `next` is the next page's `after`."""

    schedules: list[ScheduleAnswer]
    next: str | None


def check_schedule_name(name: str) -> str:
    """Return `name` if a schedule can have it. Raises: InvalidSchedule."""
    if not _NAME.fullmatch(name) or name in {".", ".."}:
        allowed = "use 1 to 249 letters, digits, dots, colons, underscores and hyphens"
        raise InvalidSchedule(f"{shown(name)} is not a schedule name: {allowed}", "name")
    return name


def check_interval(every_ms: float, as_given: str, field: str) -> None:
    """Check the time between two ticks, which the caller wrote as `as_given`. Raises: InvalidSchedule."""
    if every_ms > SCHEDULE_INTERVAL_MAX_MS:
        raise InvalidSchedule("the interval must be at most 366 days", field)
    if not every_ms >= SCHEDULE_INTERVAL_MIN_MS:  # also refuses NaN
        raise InvalidSchedule(f"the interval must be at least 1 second, not {as_given}", field)


_SCHEDULE_PATH = "/topics/{topic}/schedules/{schedule}"

LIST_SCHEDULES = Call("GET", "/schedules", query=SchedulesQuery, answer=SchedulePage)
SET_SCHEDULE = Call("PUT", _SCHEDULE_PATH, body=NewSchedule, answer=ScheduleAnswer)
RUN_SCHEDULE = Call("POST", f"{_SCHEDULE_PATH}/run", answer=Placed)
DELETE_SCHEDULE: Call[None] = Call("DELETE", _SCHEDULE_PATH)


def is_tick(headers: Iterable[tuple[str, bytes | None]]) -> bool:
    """Whether the message with these headers was sent by a schedule."""
    return NAME_HEADER in dict(headers)
