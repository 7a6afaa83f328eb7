"""How the subcommands of `logmq task` select jobs: by filters, or one by its uuid or id."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from logmq.cli.jobs import task_outboxes
from logmq.cli.jobs.task_applications import application_option
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import Position, format_option, stacked
from logmq.cli.options.typed_names import NameOf
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.errors import InvalidJobId, UnknownGroup, UnknownJob
from logmq.remote.calls import call
from logmq.wire.http import tasks as calls
from logmq.wire.http.queues import FIND_JOB, LIST_QUEUES_OF_GROUP
from logmq.wire.jobs import JobId

TASK_HELP = "Only the jobs of the task with this full name."
SINCE_HELP = "Only from this time on, such as 15m or 'today 8:00'."
UNTIL_HELP = "Only before this time."
_RETRYING_HELP = "Only the unfinished jobs whose last attempt has failed, or only the others."
_FAILURE_HELP = "Only the jobs in this group of `logmq task failures`. Repeatable."
_ARGUMENT_HELP = "Only the jobs with exactly this argument, such as user_id=37. The value is JSON, or else a string."


def _only_value(context: click.Context, option: click.Parameter, values: Sequence[str]) -> str | None:
    if len(values) > 1:
        raise click.UsageError(f"{option.opts[0]} can be given only once", context)
    return values[0] if values else None


single_option = partial(click.option, multiple=True, callback=_only_value)
"""A filter that refuses to be repeated. A plain option would keep its last value, and drop the others unnoticed."""

queue_option = click.option("--queue", type=NameOf("queue"), metavar="NAME", help="Only this queue, such as default.")
release_option = single_option("--release", metavar="NAME", help="Only the jobs that have ended in this release.")
since_option = single_option("--since", type=Position(), metavar="TIME", help=SINCE_HELP)
filter_options = stacked(
    release_option,
    click.option("--retrying/--not-retrying", default=None, help=_RETRYING_HELP),
    click.option("failures", "--failure", metavar="ID", multiple=True, help=_FAILURE_HELP),
    single_option("--schedule", metavar="NAME", help="Only the jobs that this schedule has sent."),
    single_option("--argument", metavar="NAME=VALUE", help=_ARGUMENT_HELP),
    single_option("--key", metavar="HASH", help="Only the jobs with this key of `logmq task keys`."),
    single_option("--tree", metavar="UUID", help="Only the members of the tree with this root."),
)
"""The filters that searches and changes share, apart from the times."""
report_options = stacked(application_option, queue_option, server_option, format_option)
"""The options of every subcommand that only reports."""


def filter_fields(
    *, since: str | None, until: str | None, failures: Sequence[str], **names: str | None
) -> dict[str, Any]:
    """Turn the values of the filter options into the fields of a request."""
    failure = ",".join(failures) if failures else None
    return {"since_ms": time_ms(since), "until_ms": time_ms(until), "failure": failure, **names}


def time_ms(position: str | None) -> int | None:
    """The time of --since or --until. Raises: click.UsageError: it is an offset."""
    if position is not None and not position.startswith("@"):
        raise click.UsageError(
            f"{position!r} is not a time; use an age such as 15m, or a time such as 2026-01-31T08:00"
        )
    return None if position is None else int(position[1:])


def is_job_id(text: str) -> bool:
    """Whether the text is a job's id within its queue, as opposed to a uuid or a name."""
    try:
        JobId.parse(text)
    except InvalidJobId:
        return False
    return True


def locate_job(server: Address, group: str, queue: str | None, job: str) -> tuple[str, str]:
    """The topic and the id of a job that is given by its uuid, or by its id and its queue."""
    if is_job_id(job):
        if queue is None:
            raise click.UsageError(f"each queue can have a job {job}; add --queue, or give the job's uuid")
        topics = [one.topic for one in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues]
        return next((topic for topic in topics if calls.queue_name(group, topic) == queue), queue), job

    try:
        found = call(server, FIND_JOB(group=group, job=job))
    except (UnknownGroup, UnknownJob) as error:
        if (row := task_outboxes.refused_job(server, group, job)) is None:
            task_outboxes.warn_of_stalls(server, group)
            raise
        problem = f"job {job} is still in the outbox, since the broker refuses it"
        raise ServerError("UNKNOWN_JOB", f"{problem}: {task_outboxes.reason_of(row)}") from error
    assert found.topic is not None
    return found.topic, found.id
