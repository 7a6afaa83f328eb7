"""`logmq schedule list|set|run|delete`."""

import os

import click

from logmq.cli.app import CommandGroup
from logmq.cli.jobs.prospects import JobRef, groups_working_on, prospects_of, summed_up
from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import (
    OutputFormat,
    Quantity,
    argument,
    format_option,
    headers_option,
    parse_seconds,
    priority_option,
    show_time,
)
from logmq.cli.options.typed_names import NameOf, force_option, refuse_typos
from logmq.cli.output.terminal import print_json, print_table, visible_text
from logmq.client.address import Address
from logmq.client.listings import listed_schedules
from logmq.client.schedules import set_request
from logmq.config.quantities import show_duration
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.schedules import DELETE_SCHEDULE, RUN_SCHEDULE, ScheduleAnswer, check_schedule_name
from logmq.wire.http.topics import DESCRIBE_TOPIC

_existing_name = argument("name", type=NameOf("schedule"), help="The schedule's name.")


@click.group(cls=CommandGroup)
def schedule() -> None:
    """List, set, run and delete the schedules of periodic messages."""


@schedule.command("list")
@argument("topic", type=NameOf("topic"), required=False, help="List only the schedules of this topic.")
@server_option
@format_option
def list_schedules(topic: str | None, server: Address, output: OutputFormat) -> None:
    """List schedules with their next ticks and their problems."""
    schedules = call(server, lambda link: listed_schedules(link, topic))
    if topic is not None and not schedules:
        call(server, DESCRIBE_TOPIC(topic=topic))  # fails if the topic does not exist
    if output is OutputFormat.JSON:
        print_json(schedules)
    elif schedules:
        print_table(["TOPIC", "SCHEDULE", "WHEN", "NEXT TICK", "LAST TICK"], list(map(_row, schedules)))
        for one in schedules:
            _print_problem(one)
    else:
        click.echo("there are no schedules", err=True)


@schedule.command("set")
@topic_argument
@argument("name", help="The schedule's name.")
@argument("message", help="The value of the message that each tick sends.")
@click.option("--cron", metavar="EXPRESSION", help="When to send it, as five fields such as '0 3 * * *'.")
@click.option("--timezone", metavar="NAME", help="Time zone of --cron, such as Europe/Berlin. By default UTC.")
@click.option(
    "every_ms",
    "--every",
    type=Quantity("time", parse_seconds, "30s, 10m or 7d"),
    help="Send it at this interval instead, such as 30s or 10m.",
)
@click.option("--key", "-k", metavar="KEY", help="Key of the message. The key determines the partition.")
@priority_option(help="Let queues hand out the message before those with a lower priority.")
@headers_option(help="Header of the message; can be repeated.")
@force_option
@server_option
def set_schedule(
    topic: str,
    name: str,
    message: str,
    cron: str | None,
    timezone: str | None,
    every_ms: int | None,
    key: str | None,
    priority: int | None,
    headers: tuple[tuple[str, str], ...],
    force: bool,
    server: Address,
) -> None:
    """Create a schedule, or replace the one with this name.

    The schedule of a task with `cron` or `every` cannot be replaced while a worker with that task is connected.
    """
    if (cron is None) == (every_ms is None):
        raise click.UsageError("pass either --cron or --every")
    if priority:
        from logmq.records.job_headers import PRIORITY  # noqa: PLC0415 - it loads the settings

        headers += ((PRIORITY, str(priority)),)
    if not force:
        refuse_typos(_corrections_of_topic(server, topic))
    request = set_request(
        topic,
        name,
        cron=cron,
        timezone=timezone,
        every_ms=every_ms,
        value=os.fsencode(message),
        key=None if key is None else os.fsencode(key),
        headers=[(header, os.fsencode(text)) for header, text in headers],
    )
    answer = call(server, request)
    click.echo(f"set schedule {name} of {topic}; its next tick is at {show_time(answer.next_tick_ms)}", err=True)
    _print_problem(answer)


def _corrections_of_topic(server: Address, topic: str) -> list[str]:
    from logmq.remote.known_names import corrections  # noqa: PLC0415 - the other subcommands do not need it

    group, _, queue = topic.partition(".queue.")
    if group and queue:  # their common prefix would make the topics of all queues look alike
        return corrections(server, [("group", group), ("queue", queue)])
    return corrections(server, [("topic", topic)])


@schedule.command()
@topic_argument
@_existing_name
@server_option
def run(topic: str, name: str, server: Address) -> None:
    """Send a schedule's message now. Its next tick stays as it is.

    For a task with `cron` or `every`, `logmq task run` needs only the task's name. If the job cannot start at once,
    the command says why.
    """
    placed = call(server, RUN_SCHEDULE(topic=topic, schedule=check_schedule_name(name)))
    id = f"{placed.partition}-{placed.offset}"
    click.echo(f"sent the message of schedule {name} of {topic}, as job {id}", err=True)
    for group in groups_working_on(server, topic):
        for line in summed_up(prospects_of(server, group, [JobRef(topic, id)])):
            click.echo(visible_line(f"in group {group}, {line}"), err=True)


@schedule.command()
@topic_argument
@_existing_name
@server_option
def delete(topic: str, name: str, server: Address) -> None:
    """Delete a schedule. The messages that it has sent stay.

    The schedule of a task with `cron` or `every` cannot be deleted while a worker with that task is connected.
    """
    call(server, DELETE_SCHEDULE(topic=topic, schedule=check_schedule_name(name)))
    click.echo(f"deleted schedule {name} of {topic}", err=True)


def _row(one: ScheduleAnswer) -> tuple[str, ...]:
    when = f"{one.cron} ({one.timezone})" if one.every_ms is None else f"every {show_duration(one.every_ms)}"
    last = "never" if one.last_tick_ms is None else show_time(one.last_tick_ms)
    return one.topic, one.name, when, show_time(one.next_tick_ms), last


def _print_problem(one: ScheduleAnswer) -> None:
    if one.problem is not None:
        click.echo(f"schedule {one.name} of {one.topic}: {visible_text(one.problem)}", err=True)
