"""What `logmq backup` and `logmq restore` share: their options, finding a point, and reporting damage."""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime

import click

from logmq.cli.exits import ExitCode
from logmq.config import SETTINGS, parse_duration
from logmq.model import INTERNAL_TOPICS, TopicPartition
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.backup.catalog import Found, find_point, show_time
from logmq.storage.local.backup.format import BackupError, Point, StoredLog
from logmq.storage.local.backup.restore import Outcome, size_of
from logmq.storage.local.backup.stores import giving_up
from logmq.storage.objects.connecting import connect
from logmq.storage.objects.contract import Objects

_SETTING = SETTINGS["backup"]
_AGE_UNITS = ((86400, "d"), (3600, "h"), (60, "min"))


class BackupAddress(click.ParamType):
    """The address of a backup, or a directory."""

    name = "url"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """The address. Raises: BadParameter."""
        with suppress(ValueError):
            if url := _SETTING.kind.parse(value):
                return str(url)
        raise click.BadParameter(f"{value!r}: use s3://bucket/path, gs://..., az://..., file:///path or a directory")


class Moment(click.ParamType):
    """A time, local unless it names a zone, or an age. It becomes milliseconds since 1970."""

    name = "time"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse the value. Raises: BadParameter."""
        with suppress(ValueError, OverflowError, OSError):
            return round(datetime.fromisoformat(value).timestamp() * 1000)
        with suppress(ValueError):
            if value[:1].isdigit() and value[-1:].isalpha():
                return SYSTEM_CLOCK.now_ms() - parse_duration(value)
        raise click.BadParameter(f"{value!r}: use a time such as 2026-01-31T08:00, or 15m for 15 minutes ago")


from_option = click.option(
    "url",
    "--from",
    type=BackupAddress(),
    required=True,
    envvar=_SETTING.variable,
    show_envvar=True,
    help="The backup, such as s3://bucket/path or a directory.",
)
until_option = click.option(
    "until_ms",
    "--until",
    type=Moment(),
    help="Use the last point before this time, such as 2026-01-31T08:00 (local time), or 15m for 15 minutes ago.",
)


async def open_point(url: str, until_ms: int | None = None) -> tuple[Objects, Found]:
    """A backup, for reading only, and its newest point up to a time. Raises: StartupError."""
    objects = giving_up(await connect(url, to_read=True))
    found = await find_point(objects, until_ms)
    if found is None:
        raise BackupError(
            f"there is no backup at {url}; check the address, or wait for the first upload to finish. For the backup"
            " of a cluster, use logmq cluster verify or logmq cluster recover"
        )
    return objects, found


def describe(point: Point, logs: Mapping[TopicPartition, StoredLog]) -> str:
    """A summary of a restore point: the topics and size of these logs, and its time."""
    count = len({partition.topic for partition in logs if partition.topic not in INTERNAL_TOPICS})
    return f"{count:,} topic{'s' * (count != 1)}, {size_of(logs):,} bytes, as of {time_and_age(point.time_ms)}"


def time_and_age(time_ms: int) -> str:
    """A time, and how long ago that was."""
    age_s = max(0, SYSTEM_CLOCK.now_ms() - time_ms) // 1000
    size, unit = next((one for one in _AGE_UNITS if age_s >= 2 * one[0]), (1, "s"))
    return f"{show_time(time_ms)} ({age_s // size} {unit} ago)"


def exit_if_damaged(outcome: Outcome, consequence: str) -> None:
    """Print what is wrong with a backup, if anything. Raises: SystemExit."""
    if findings := outcome.findings():
        for finding in findings:
            click.echo(finding)
        cause = "the backup is damaged"
        if outcome.has_expired and not outcome.problems:
            cause = "this point expired while it was read (choose a later time, or raise backup_retention_ms)"
        click.echo(f"{cause}: {consequence}", err=True)
        raise SystemExit(ExitCode.REFUSED)
