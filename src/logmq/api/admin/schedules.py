"""The schedules of a topic, through the broker's HTTP API."""

from datetime import UTC, timedelta
from typing import Any

from logmq.api.admin.topics import Admin
from logmq.api.arguments.values import bytes_of, header_bytes
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.job_reports import ScheduleInfo
from logmq.api.record import Receipt, time_of
from logmq.client.listings import listed_schedules
from logmq.client.schedules import set_request
from logmq.errors import UnknownSchedule
from logmq.values.arguments import checked, seconds_of
from logmq.wire.http.schedules import DELETE_SCHEDULE, RUN_SCHEDULE, ScheduleAnswer, check_interval, check_schedule_name


class ScheduleAdmin:
    """The calls of `Topic` for schedules. All of them retry until the client's deadline."""

    def __init__(self, admin: Admin, codec: ValueCodec, timezone: str | None) -> None:
        """`timezone` is for cron expressions that name none."""
        self._timezone = timezone
        self._admin = admin
        self._codec = codec
        self._topic = codec.topic

    async def set(
        self,
        name: str,
        value: Any,
        cron: Any,
        every: Any,
        timezone: Any,
        key: Any,
        headers: Any,
        *,
        is_task: bool = False,
    ) -> ScheduleInfo:
        """Create or replace a schedule."""
        if cron is not None and timezone is None:
            timezone = self._timezone
        request = set_request(
            self._topic,
            checked(name, str, "a schedule name"),
            cron=None if cron is None else checked(cron, str, "cron"),
            timezone=None if timezone is None else _zone_name(timezone),
            every_ms=None if every is None else _interval_ms(every),
            value=None if value is None else self._codec.encode(value),
            key=None if key is None else bytes_of(key, "key"),
            headers=() if headers is None else header_bytes(headers),
            is_task=is_task,
        )
        answer = await self._admin.call(f"set schedule {name} of {self._topic}", request)
        await self._admin.restorer.note_schedule(request, answer)
        return _info(answer)

    async def all(self) -> list[ScheduleInfo]:
        """The topic's schedules."""
        caller = self._admin.caller(f"list the schedules of {self._topic}")
        return list(map(_info, await listed_schedules(caller, self._topic)))

    async def run(self, name: str) -> Receipt:
        """Send a schedule's message."""
        request = RUN_SCHEDULE(topic=self._topic, schedule=check_schedule_name(checked(name, str, "a schedule name")))
        placed = await self._admin.caller(f"run schedule {name} of {self._topic}").call_at_most_once(request)
        return Receipt(placed.partition, placed.offset)

    async def delete(self, name: str) -> None:
        """Delete a schedule."""
        request = DELETE_SCHEDULE(
            topic=self._topic, schedule=check_schedule_name(checked(name, str, "a schedule name"))
        )
        self._admin.restorer.forget_schedule(self._topic, name)
        caller = self._admin.caller(f"delete schedule {name} of {self._topic}")
        try:
            await caller.call(request)
        except UnknownSchedule:
            if not caller.is_in_doubt:  # otherwise an attempt whose response was lost has deleted it
                raise


def _interval_ms(every: object) -> int:
    seconds = seconds_of(every, "every")
    check_interval(seconds * 1000, f"{seconds} seconds", "every")
    return round(seconds * 1000)


def _zone_name(zone: object) -> str:
    if isinstance(zone, str):
        return zone
    if zone == UTC:
        return "UTC"
    from zoneinfo import ZoneInfo  # noqa: PLC0415 - a name does not need it

    if isinstance(zone, ZoneInfo) and zone.key is not None:
        return zone.key
    raise TypeError(f"timezone must be an IANA name, a ZoneInfo that has one, or datetime.UTC, not {zone!r}")


def _info(schedule: ScheduleAnswer) -> ScheduleInfo:
    return ScheduleInfo(
        name=schedule.name,
        cron=schedule.cron,
        timezone=schedule.timezone,
        every=None if schedule.every_ms is None else timedelta(milliseconds=schedule.every_ms),
        next_tick=time_of(schedule.next_tick_ms),
        last_tick=None if schedule.last_tick_ms is None else time_of(schedule.last_tick_ms),
        owner=schedule.owner,
        problem=schedule.problem,
    )
