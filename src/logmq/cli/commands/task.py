"""`logmq task`: lists an application's tasks, failures, workers and jobs. cli/jobs has the other subcommands."""

import shutil
from typing import Any

import click
from msgspec.structs import replace

from logmq.api.admin.tasks import found_jobs, fully_counted
from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.jobs import (
    task_changes,
    task_failures,
    task_job,
    task_keys,
    task_limit,
    task_outboxes,
    task_resume,
    task_starting,
    task_tree,
)
from logmq.cli.jobs.group_queues import counted_jobs, first_line, one_line, state_choice
from logmq.cli.jobs.task_applications import name_others, name_others_with_workers, suggest_or_name_others
from logmq.cli.jobs.task_selection import (
    SINCE_HELP,
    TASK_HELP,
    UNTIL_HELP,
    filter_fields,
    filter_options,
    release_option,
    report_options,
    since_option,
    single_option,
    time_ms,
)
from logmq.cli.options.parameters import CountParameter, OutputFormat, Position, argument
from logmq.cli.options.typed_names import NameOf
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, is_too_wide, print_json, print_list
from logmq.client.address import Address
from logmq.errors import UnknownGroup
from logmq.remote.calls import call
from logmq.runtime.clock import monotonic
from logmq.values.escaping import visible_line
from logmq.wire.http import tasks as calls
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP, QueueAnswer

_ARGUMENTS_SIZE = 60
_MAIN_COLUMNS = {"TASK", "DONE", "RETRIED", "FAILED", "PER MINUTE", "DURATION", "QUEUED"}
"""The columns of `task list` that a narrow terminal shows."""
_STATE_HELP = "Only the jobs in this state. Pending jobs are ready, delayed or waiting."
_LISTING_TIME_S = 10.0
"""For how long `task list` lets the broker search a backlog for further tasks."""


@click.group(cls=CommandGroup)
def task() -> None:
    """List tasks, failures and workers, and search, retry, cancel and start jobs."""


@task.command("list")
@report_options
def list_tasks(group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """List the tasks with their outcomes, rates and times.

    It has every task that a running worker knows, or that has jobs or a schedule. RETRIED counts the failed attempts
    that were followed by another, and FAILED the failed jobs. The counts begin up to a day before the broker started.
    If any jobs are ready, delayed or waiting, the column QUEUED counts them.
    """
    found = _listed_tasks(server, calls.ApplicationQuery(group, queue))
    tasks = found.tasks
    headers = ["TASK", "QUEUES", "DONE", "RETRIED", "FAILED", "CANCELLED", "EXPIRED", "PER MINUTE", "DURATION", "WAIT"]
    rows = list(map(_task_row, tasks))
    if any(one.queued for one in tasks):
        headers.append("QUEUED")
        rows = [[*row, _queued_cell(one)] for row, one in zip(rows, tasks, strict=True)]
    if is_too_wide(headers, rows):
        rows = [[cell for header, cell in zip(headers, row, strict=True) if header in _MAIN_COLUMNS] for row in rows]
        headers = [header for header in headers if header in _MAIN_COLUMNS]
    print_list(
        output, tasks, headers, rows, "there are no tasks; a task is listed once it has a worker, a job or a schedule"
    )

    if found.has_unread_jobs:
        click.echo(
            "the list may be incomplete, since a backlog is very long; run the command again to read on", err=True
        )
    if output is not OutputFormat.JSON and (names := [one.task for one in tasks if one.lacks_worker]):
        advice = "start a worker that has the task and serves its queue"
        click.echo(visible_line(f"no running worker can take the jobs of {', '.join(names)}; {advice}"), err=True)
    _advise(server, group, output, is_empty=not tasks)


def _listed_tasks(server: Address, query: calls.ApplicationQuery) -> calls.TaskList:
    """Ask for the tasks until the broker has read all backlogs, or `_LISTING_TIME_S` have passed."""
    deadline_s = monotonic() + _LISTING_TIME_S
    while True:
        found = call(server, lambda link: fully_counted(link.call, calls.LIST_TASKS(query)))
        if not found.has_unread_jobs or monotonic() >= deadline_s:
            return found


def _queued_cell(one: calls.TaskLine) -> Cell:
    """The number of a task's queued jobs, with a plus sign if there may be more."""
    return one.queued if one.queued_exact else f"{one.queued}+"


def _advise(server: Address, group: str, output: OutputFormat, *, is_empty: bool) -> None:
    """Tell a person where the jobs may be that a list lacks."""
    if output is not OutputFormat.JSON:
        task_outboxes.warn_of_stalls(server, group)
        if is_empty:
            suggest_or_name_others(server, group)


def _task_row(one: calls.TaskLine) -> list[Cell]:
    times = ["-" if times is None else _duration(times.mean_ms) for times in (one.running, one.waiting)]
    done = f"{one.done} (+{one.acknowledged} acknowledged)" if one.acknowledged else one.done
    counts: list[Cell] = [done, one.retried, one.failed, one.cancelled, one.expired, round(one.per_minute)]
    return [one_line(one.task, 250), ",".join(one.queues), *counts, *times]


def _duration(duration_ms: float) -> str:
    return f"{duration_ms:.0f}ms" if duration_ms < 1000 else f"{duration_ms / 1000:.1f}s"


@task.command()
@single_option("name", "--task", type=NameOf("task"), metavar="NAME", help=TASK_HELP)
@release_option
@since_option
@click.option("--limit", type=CountParameter(min=1), default=10, help="Maximum number of groups.")
@click.option(
    "--attempts/--no-attempts",
    default=None,
    help="Group all failed attempts, or only the failed jobs. The default is attempts, except in the JSON format.",
)
@report_options
def failures(
    name: str | None,
    release: str | None,
    since: str | None,
    limit: int,
    attempts: bool | None,
    group: str,
    queue: str | None,
    server: Address,
    output: OutputFormat,
) -> None:
    """List failures by their causes, and compare releases.

    A group has the attempts of one task that raised the same chain of exceptions at the same places, and counts the
    jobs that are retrying or have failed. The largest comes first, or on a terminal last, where it stays in view.
    """
    if attempts is None:
        attempts = output is not OutputFormat.JSON
    query = calls.FailuresQuery(group, queue, name, release, time_ms(since) or 0, attempts)
    if output is OutputFormat.JSON:
        found = call(server, lambda link: fully_counted(link.call, calls.LIST_FAILURES(query)))
        print_json(found.groups[:limit])
    else:
        found = _print_failures(server, query, limit)

    if (listed_count := min(limit, len(found.groups))) < found.total:
        listed = f"listed {listed_count} of {found.total:,} groups"
        click.echo(f"{listed}; raise --limit, or add --task or --release", err=True)
    if found.unreadable_queues:
        names = visible_line(", ".join(found.unreadable_queues))
        click.echo(f"you may not read these queues, so their failed jobs are missing: {names}", err=True)
        raise SystemExit(ExitCode.REFUSED)


def _print_failures(server: Address, query: calls.FailuresQuery, limit: int) -> calls.FailureList:
    """Print the groups that match, all releases, and what to do next. Returns the former."""
    request = calls.TASK_HISTORY(calls.TaskQuery(query.group, query.queue, query.task))
    history = call(server, lambda link: fully_counted(link.call, request))
    found = call(server, calls.LIST_FAILURES(query))
    whole = replace(query, release=None, since_ms=0)
    everything = found if query == whole else call(server, calls.LIST_FAILURES(whole))
    queues = _queues_of(server, query)

    task_failures.print_groups(found.groups[:limit])
    task_failures.print_releases(everything, history)
    task_failures.print_total(query, found)
    task_failures.advise_on_failed(query, found)
    task_failures.advise_on_unfinished(query, found, history, queues)
    if not everything.job_count and not any(history.day.retried):
        suggest_or_name_others(server, query.group)
    task_outboxes.warn_of_stalls(server, query.group)
    return found


def _queues_of(server: Address, query: calls.ApplicationQuery) -> list[QueueAnswer]:
    try:
        queues = call(server, LIST_QUEUES_OF_GROUP(group=query.group)).queues
    except UnknownGroup:
        return []
    return [one for one in queues if query.queue in {None, calls.queue_name(one.group, one.topic)}]


@task.command()
@click.option("--outboxes", is_flag=True, help="List the outboxes that they relay, with backlogs and refused rows.")
@click.option("--forget-outbox", metavar="NAME", help="Stop expecting a worker for an outbox that is no longer used.")
@report_options
def workers(
    outboxes: bool, forget_outbox: str | None, group: str, queue: str | None, server: Address, output: OutputFormat
) -> None:
    """List the workers with their queues, slots, tasks and releases.

    The table counts the tasks of each worker, and the JSON format has their names. It also warns of an outbox or a
    queue that has had no worker for 30 seconds.
    """
    if forget_outbox is not None:
        _forget_outbox(server, group, forget_outbox)
    elif outboxes:
        _list_outboxes(server, group, output)
    else:
        _list_workers(server, group, queue, output)


def _forget_outbox(server: Address, group: str, name: str) -> None:
    if not task_outboxes.forget(server, group, name):
        click.echo(visible_line(f"logmq: {group} has no outbox {name!r}"), err=True)
        name_others(server, group)
        raise SystemExit(ExitCode.REFUSED)
    click.echo(f"forgot the outbox {name}", err=True)


def _list_outboxes(server: Address, group: str, output: OutputFormat) -> None:
    found = task_outboxes.outboxes_of(server, group)
    if output is OutputFormat.JSON:
        print_json(found)
    elif found:
        task_outboxes.print_outboxes(found)
    else:
        click.echo("no worker has reported an outbox", err=True)
    _advise(server, group, output, is_empty=not found)


def _list_workers(server: Address, group: str, queue: str | None, output: OutputFormat) -> None:
    found = call(server, calls.LIST_WORKERS(calls.ApplicationQuery(group, queue))).workers
    titles = ["WORKER", "QUEUES", "RUNNING", "SINCE", "SLOTS", "TASKS", "RELEASE"]
    print_list(output, found, titles, list(map(_worker_row, found)), "there are no workers")
    if output is not OutputFormat.JSON:
        for worker in found:
            if worker.problem:
                click.echo(visible_line(f"worker {worker.name} takes no jobs, since {worker.problem}"), err=True)
        task_outboxes.warn_of_stalls(server, group)
        if not found:
            name_others_with_workers(server, group)


def _worker_row(worker: calls.WorkerLine) -> list[Cell]:
    task_count = "-" if worker.tasks is None else len(worker.tasks)
    profile: list[Cell] = [worker.slots or "-", task_count, worker.release or "-"]
    return [worker.name, ",".join(worker.queues), worker.running, local_time(worker.since_ms), *profile]


@task.command()
@argument("words", nargs=-1, metavar="[WORD]...", help="Words that must all occur in the arguments, task or error.")
@click.option("name", "--task", type=NameOf("task"), metavar="NAME", help=TASK_HELP)
@click.option("--state", type=state_choice(calls.SearchedState), help=_STATE_HELP)
@filter_options
@click.option("--since", type=Position(), metavar="TIME", help=SINCE_HELP)
@click.option("--until", type=Position(), metavar="TIME", help=UNTIL_HELP)
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of jobs.")
@report_options
def jobs(
    words: tuple[str, ...],
    name: str | None,
    state: Any,
    limit: int,
    group: str,
    queue: str | None,
    server: Address,
    output: OutputFormat,
    **filters: Any,
) -> None:
    """Search jobs in all states, the newest first.

    \b
        logmq task jobs ada@example.com --task shop.send_welcome --since 1d
    """
    query = calls.JobSearchQuery(group, queue, name, state, " ".join(words), **filter_fields(**filters))
    page = call(server, lambda link: found_jobs(link.call, query, limit))
    found = page.jobs
    headers = ["JOB", "TASK", "QUEUE", "STATE", "TIME", "ARGUMENTS", "ERROR"]
    rows = list(map(_job_row, found))
    if any(job.waits_for for job in found):
        headers.append("WAITS FOR")
        rows = [[*row, job.waits_for or "-"] for row, job in zip(rows, found, strict=True)]
    if output is not OutputFormat.JSON and found and is_too_wide(headers, rows):
        for one in found:
            _print_found(one)
    else:
        print_list(output, found, headers, rows, "no job matches")
    _advise(server, group, output, is_empty=not found)
    if page.next is not None:
        click.echo(f"stopped after {counted_jobs(limit)}; there may be more, so raise --limit to see them", err=True)
    if query.release is not None and state is None and query.retrying is None:
        click.echo("--release finds only the jobs that have ended; for those with attempts left:", err=True)
        task_failures.suggest(query, "jobs", "--retrying", "--release", query.release)


def _print_found(job: calls.FoundJob) -> None:
    """Print a job for a narrow terminal, where a table would fold the uuid so that it could not be copied."""
    click.secho(f"{job.uuid or job.id}  {job.state}  {local_time(job.time_ms)}  {job.queue}", bold=True)
    details = [f"{job.task or ''}({job.arguments or ''})", job.error and first_line(job.error)]
    for line in filter(None, [*details, job.waits_for and f"waits for {job.waits_for}"]):
        click.echo(f"  {one_line(line, shutil.get_terminal_size().columns - 2)}")


def _job_row(job: calls.FoundJob) -> list[Cell]:
    arguments = one_line(job.arguments or "-", _ARGUMENTS_SIZE)
    task_name = one_line(job.task or "-", 250)
    time = local_time(job.time_ms)
    return [job.uuid or job.id, task_name, job.queue, job.state, time, arguments, first_line(job.error)]


for command in (task_job.job, task_job.wait, task_changes.retry, task_changes.cancel, task_keys.keys, task_limit.limit):
    task.add_command(command)
for command in (task_starting.enqueue, task_starting.run, task_starting.rerun, task_resume.resume_key):
    task.add_command(command)
for command in (task_tree.trees, task_tree.tree):
    task.add_command(command)
