"""`logmq task limit`, which overrides the numbers of a limit, and lists the overrides."""

import click
from msgspec.structs import asdict

from logmq.api.arguments.limits import checked_rate
from logmq.cli.jobs.limit_names import known_limits
from logmq.cli.jobs.task_applications import application_option, may_mean_another_application, queues_of_task
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import CountParameter, OutputFormat, argument, format_option
from logmq.cli.options.typed_names import force_option, refuse_typos
from logmq.cli.output.terminal import Cell, print_list
from logmq.client.address import Address
from logmq.limits import JOBS_PER_KEY_MAX
from logmq.records.job_headers import LIMIT_NAME_RULE, is_limit_name
from logmq.remote.calls import call
from logmq.remote.known_names import corrections
from logmq.values.escaping import visible_line
from logmq.wire.http.queues import (
    CLEAR_OVERRIDE,
    LIST_OVERRIDES,
    LIST_QUEUES_OF_GROUP,
    OVERRIDE_LIMIT,
    LimitNumbersBody,
    OverrideLine,
)

_HEADERS = ("LIMIT", "MAX IN PROGRESS", "RATE")
_PLACES = CountParameter(min=1, max=JOBS_PER_KEY_MAX)


@click.command()
@argument("name", required=False, help="The name of a limit, or of a task with max_per_key or rate_per_key.")
@click.option("--max-in-progress", type=_PLACES, help="How many jobs of each key may run at once.")
@click.option("--rate", type=float, metavar="NUMBER", help="How many jobs of each key may start per second.")
@click.option("--clear", is_flag=True, help="Let the jobs use their own numbers again.")
@force_option
@application_option
@server_option
@format_option
def limit(
    *,
    name: str | None,
    max_in_progress: int | None,
    rate: float | None,
    clear: bool,
    force: bool,
    group: str,
    server: Address,
    output: OutputFormat,
) -> None:
    """Override the numbers of a limit, or list the overrides.

    An override applies at once to each key of the limit, also to the jobs that are already waiting, and lasts until you
    clear it. A number that you leave out stays as it is. `logmq task keys` shows the names of the busy limits.
    """
    has_numbers = max_in_progress is not None or rate is not None
    if (has_numbers or clear) and not name:
        raise click.UsageError("name the limit, as in: logmq task limit crm --rate 2")
    if has_numbers and clear:
        raise click.UsageError("pass numbers or --clear, not both")
    try:
        rate = None if rate is None else checked_rate(rate, "--rate")
    except ValueError as error:
        raise click.UsageError(str(error)) from None

    found = [one for one in call(server, LIST_OVERRIDES(group=group)).overrides if name in {None, one.limit}]
    if_empty = f"the limit {name!r} has no override" if name else "no limit has an override"
    if name and clear:
        if not found:
            raise click.ClickException(f"the limit {name!r} of {group} has no override")
        call(server, CLEAR_OVERRIDE(group=group, limit=name))
        found = []
        if_empty = f"cleared the override of the limit {name!r}"
    elif name and has_numbers:
        if not force:
            _check_application(server, group)
        _check_limit(server, group, name, is_overridden=bool(found), is_forced=force)
        earlier = found[0] if found else OverrideLine(name, None, None)
        numbers = LimitNumbersBody(max_in_progress or earlier.max_in_progress, rate or earlier.rate)
        found = [call(server, OVERRIDE_LIMIT(numbers, group=group, limit=name))]

    print_list(output, list(map(asdict, found)), _HEADERS, list(map(_row, found)), if_empty)


def _check_application(server: Address, group: str) -> None:
    """Refuse an unknown application, if another was probably meant. Raises: UsageError, UnknownGroup."""
    refuse_typos(corrections(server, [("group", group)]))
    if may_mean_another_application(server, group):
        call(server, LIST_QUEUES_OF_GROUP(group=group))  # fails unless the default application exists


def _check_limit(server: Address, group: str, name: str, *, is_overridden: bool, is_forced: bool) -> None:
    """Refuse a name that seems to be a mistake, and warn of any other that is not in use. Raises: UsageError."""
    known = known_limits(server, group)
    if name in known.names:
        return
    if not is_forced:
        refuse_typos(known.corrections(name))
        if not (is_overridden or is_limit_name(name) or queues_of_task(server, group, name)):
            refuse_typos([f"{group} has no task {name!r}, and the name of a limit must be {LIMIT_NAME_RULE}"])

    others = f" (limits in use: {', '.join(sorted(known.names))})" if known.names else ""
    click.echo(visible_line(f"no worker or waiting job has the limit {name!r}, so check the name{others}"), err=True)


def _row(override: OverrideLine) -> list[Cell]:
    return [override.limit, override.max_in_progress or "-", f"{override.rate:g}" if override.rate else "-"]
