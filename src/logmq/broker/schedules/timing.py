"""When the ticks of a schedule are. All times are milliseconds since the epoch, and no clock is read here."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from functools import lru_cache

from msgspec import Struct

from logmq.errors import InvalidSchedule, shown
from logmq.limits import SCHEDULE_CRON_SIZE_MAX
from logmq.wire.http.schedules import check_interval

_EXAMPLE = "such as '0 3 * * *' (minute, hour, day of month, month, day of week)"
_SHORTHANDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELD_SIZES = {"minute": 60, "hour": 24, "day of month": 31, "month": 12, "day of week": 7}
_RANGE_TO_SUNDAY = re.compile(r"\b(MON|TUE|WED|THU|FRI|SAT|[1-6])-(?:SUN|0)\b", re.IGNORECASE)
_LOCAL_ZONES = {"localtime", "posixrules"}
"""Files in the time zone database that can differ between the brokers of a cluster."""


class Interval(Struct, frozen=True, tag="interval"):
    """Ticks at a fixed distance from the first one, however late each is sent."""

    every_ms: int

    def after(self, time_ms: int) -> int:
        """The tick that follows the one at `time_ms`, or the first tick of a schedule that is created then."""
        return time_ms + self.every_ms

    def latest(self, tick_ms: int, now_ms: int) -> int:
        """The latest tick that is due, given one that is."""
        return now_ms - (now_ms - tick_ms) % self.every_ms


class Cron(Struct, frozen=True, tag="cron"):
    """Ticks at the local times that a cron expression matches.

    A fixed time of day has one tick on the days when daylight saving time begins or ends, as with Debian's cron.
    """

    expression: str
    timezone: str

    def after(self, time_ms: int) -> int:
        """The first tick after `time_ms`. Raises: InvalidSchedule."""
        return _first_after(self, time_ms // 1000 * 1000)

    def latest(self, tick_ms: int, now_ms: int) -> int:
        """The latest tick that is due, given one that is. Raises: InvalidSchedule."""
        if self.after(tick_ms) <= now_ms:
            tick_ms = max(tick_ms, _last_before(self, now_ms // 1000 * 1000))
        while (following_ms := self.after(tick_ms)) <= now_ms:
            tick_ms = following_ms
        return tick_ms


type Timing = Interval | Cron


def timing_of(cron: str | None, timezone: str | None, every_ms: int | None) -> Timing:
    """The timing for a client's arguments. `after` finds what else is wrong with it. Raises: InvalidSchedule."""
    if cron is not None and every_ms is None:
        if len(cron) > SCHEDULE_CRON_SIZE_MAX:
            raise InvalidSchedule(f"the cron expression is longer than {SCHEDULE_CRON_SIZE_MAX} characters", "cron")
        return Cron(" ".join(cron.split()), "UTC" if timezone is None else timezone)
    if cron is not None or every_ms is None:
        raise InvalidSchedule("a schedule needs either a cron expression or an interval, and not both", "cron")
    if timezone is not None:
        raise InvalidSchedule("a time zone applies only to a cron expression, not to an interval", "timezone")
    check_interval(every_ms, f"{every_ms} ms", "every_ms")
    return Interval(every_ms)


@lru_cache(maxsize=4096)  # many schedules have the same expression
def _first_after(cron: Cron, time_ms: int) -> int:
    for match_ms in _matches(cron, time_ms, reverse=False):
        if match_ms > time_ms:  # during an hour that is repeated, the first match may be in its first pass
            return match_ms
    raise InvalidSchedule(f"the cron expression {shown(cron.expression)} never matches a date", "cron")


@lru_cache(maxsize=4096)
def _last_before(cron: Cron, time_ms: int) -> int:
    return next((match_ms for match_ms in _matches(cron, time_ms, reverse=True) if match_ms <= time_ms), 0)


def _matches(cron: Cron, start_ms: int, *, reverse: bool) -> Iterator[int]:
    from cronsim import CronSim, CronSimError  # noqa: PLC0415 - intervals do not need it

    start = datetime.fromtimestamp(start_ms / 1000, _zone(cron.timezone))
    try:
        matches = CronSim(_five_fields(cron.expression), start, reverse)
    except CronSimError as error:
        reason = f"{str(error).lower()}; expected an expression {_EXAMPLE}"
        raise InvalidSchedule(f"invalid cron expression {shown(cron.expression)}: {reason}", "cron") from None
    return (round(match.timestamp() * 1000) for match in matches)


def _five_fields(expression: str) -> str:
    """The expression in the form that `cronsim` reads. Raises: InvalidSchedule."""
    fields = _SHORTHANDS.get(expression.lower(), expression).split()
    if len(fields) != len(_FIELD_SIZES):
        forms = f"have five fields, {_EXAMPLE}, or be one of {', '.join(_SHORTHANDS)}"
        raise InvalidSchedule(f"the cron expression {shown(expression)} must {forms}", "cron")
    for field, (name, size) in zip(fields, _FIELD_SIZES.items(), strict=True):
        for step in re.findall(r"/([0-9]+)", field):
            if int(step) > size:
                reason = f"the step {step} is larger than the {size} values of the {name} field"
                advice = "for a fixed interval, use every (every_ms over HTTP) instead of cron"
                raise InvalidSchedule(f"invalid cron expression {shown(expression)}: {reason}; {advice}", "cron")
    return " ".join([*fields[:-1], _RANGE_TO_SUNDAY.sub(r"\1-7", fields[-1])])


def _zone(name: str) -> tzinfo:
    if name == "UTC":  # also on a machine without a time zone database
        return UTC
    from zoneinfo import ZoneInfo  # noqa: PLC0415

    try:
        if name not in _LOCAL_ZONES:
            return ZoneInfo(name)
    except KeyError, ValueError, OSError, ImportError, TypeError:  # the last two come from the package tzdata
        pass
    raise InvalidSchedule(f"unknown time zone {shown(name)}; expected an IANA name such as Europe/Berlin", "timezone")
