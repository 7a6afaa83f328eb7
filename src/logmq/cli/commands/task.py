"""`logmq task list|failures|workers|jobs|job|wait|retry|cancel`: an application's jobs, by the names in its code."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, TypeAlias, TypeVar

import click
import msgspec
from msgspec.structs import replace

from logmq.api.admin.tasks import found_jobs, fully_counted
from logmq.api.task_queue.merging import Original, merged_into
from logmq.cli.app import CommandGroup
from logmq.cli.exits import ExitCode
from logmq.cli.jobs import group_queues, task_failures, task_outboxes
from logmq.cli.jobs.group_queues import StateChoice, counted_jobs, first_line, one_line
from logmq.cli.jobs.task_applications import application_option, name_others, name_others_with_workers
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import (
    CountParameter,
    OutputFormat,
    Position,
    argument,
    ask_to_delete,
    format_option,
    yes_option,
)
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, is_too_wide, print_json, print_table
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.listings import needing_http
from logmq.client.older_brokers import needing_bookmarks, needing_records
from logmq.errors import InvalidJobId, UnknownGroup, UnknownJob
from logmq.records.job_headers import AFTER, UNIQUE
from logmq.remote.calls import call, over_http
from logmq.runtime.clock import monotonic
from logmq.values.escaping import visible_line
from logmq.wire.http import tasks as calls
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import (
    CANCEL_JOBS,
    DESCRIBE_JOB,
    FIND_JOB,
    LIST_PARENTS,
    LIST_QUEUES_OF_GROUP,
    RETRY_JOBS,
    JobAnswer,
    JobQuery,
    JobsToCancel,
    JobsToRetry,
    ParentAnswer,
    ParentsQuery,
    QueueAnswer,
)
from logmq.wire.job_records import as_uuid
from logmq.wire.job_state import as_task_word
from logmq.wire.jobs import JobId

A = TypeVar("A")
F = TypeVar("F", bound=Callable[..., None])
_Change: TypeAlias = calls.TaskToRetry | calls.TaskToCancel

_ARGUMENTS_SIZE = 60
_PARENTS_SHOWN = 10
_MAIN_COLUMNS = {"TASK", "DONE", "RETRIED", "FAILED", "PER MINUTE", "DURATION"}
"""Those of `task list` that a narrow terminal shows."""

_queue_option = click.option("--queue", metavar="NAME", help="Only this queue, such as default.")
_uuid_argument = argument("uuid", metavar="UUID", help="The job's uuid, or its id together with --queue.")
_target_argument = argument(
    "target", required=False, metavar="[TASK|UUID]", help="The name of a task, or the uuid or id of one job."
)
_dry_run_option = click.option("--dry-run", is_flag=True, help="Only print how many jobs match.")


def _only_value(context: click.Context, option: click.Parameter, values: Sequence[str]) -> str | None:
    if len(values) > 1:
        raise click.UsageError(f"{option.opts[0]} can be given only once", context)
    return values[0] if values else None


_single_option = partial(click.option, multiple=True, callback=_only_value)
"""A filter that refuses to be repeated. A plain option would keep its last value, and drop the others unnoticed."""

_TASK_HELP = "Only the jobs of the task with this full name."
_SINCE_HELP = "Only from this time on, such as 15m or 'today 8:00'."
_UNTIL_HELP = "Only before this time."

_words_option = _single_option("words", "--search", metavar="WORDS", help="As the words of `logmq task jobs`.")
_release_option = _single_option("--release", metavar="NAME", help="Only the jobs that have ended in this release.")
_since_option = _single_option("--since", type=Position(), metavar="TIME", help=_SINCE_HELP)
_until_option = _single_option("--until", type=Position(), metavar="TIME", help=_UNTIL_HELP)


def _filter_options(command: F) -> F:
    """What searches and changes have in common, apart from the times. `_filters` takes these arguments."""
    failure_help = "Only the jobs in this group of `logmq task failures`. Repeatable."
    argument_help = "Only the jobs with exactly this argument, such as user_id=37. The value is JSON, or else a string."
    retrying_help = "Only the unfinished jobs whose last attempt has failed, or only the others."
    options = [
        _release_option,
        click.option("--retrying/--not-retrying", default=None, help=retrying_help),
        click.option("failures", "--failure", metavar="ID", multiple=True, help=failure_help),
        _single_option("--schedule", metavar="NAME", help="Only the jobs that this schedule has sent."),
        _single_option("--argument", metavar="NAME=VALUE", help=argument_help),
    ]
    for option in reversed(options):
        command = option(command)
    return command


def _filters(*, since: str | None, until: str | None, failures: Sequence[str], **names: str | None) -> dict[str, Any]:
    """As the fields of a request."""
    failure = ",".join(failures) if failures else None
    return {"since_ms": _time_ms(since), "until_ms": _time_ms(until), "failure": failure, **names}


def _listed(states: Sequence[str]) -> str:
    *others, last = states
    return f"{', '.join(others)} and {last}" if others else last


def _state_choice(accepted: object) -> StateChoice:
    return StateChoice(calls.offered_states(accepted), as_task_word)


def _states_option(accepted: object, default: Sequence[str]) -> Callable[[F], F]:
    help = f"The state of the task's jobs; {_listed(default)} by default."
    return click.option("states", "--state", type=_state_choice(accepted), multiple=True, help=f"{help} Repeatable.")


@click.group(cls=CommandGroup)
def task() -> None:
    """List tasks, failures and workers, and search, retry and cancel their jobs."""


@task.command("list")
@application_option
@_queue_option
@server_option
@format_option
def list_tasks(group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """List the tasks with their outcomes, rates and times.

    The counts begin up to a day before the broker started.
    """
    with needing_records(), needing_http():
        request = calls.LIST_TASKS(calls.ApplicationQuery(group, queue))
        tasks = over_http(server, lambda link: fully_counted(link.call, request)).tasks
    headers = ["TASK", "QUEUES", "DONE", "RETRIED", "FAILED", "CANCELLED", "EXPIRED", "PER MINUTE", "DURATION", "WAIT"]
    rows = list(map(_task_row, tasks))
    if is_too_wide(headers, rows):
        rows = [[cell for header, cell in zip(headers, row, strict=True) if header in _MAIN_COLUMNS] for row in rows]
        headers = [header for header in headers if header in _MAIN_COLUMNS]
    _print(output, tasks, headers, rows, "no job of a task has ended yet")
    _advise(server, group, output, is_empty=not tasks)


def _advise(server: Address, group: str, output: OutputFormat, *, is_empty: bool) -> None:
    """Tell a person where the jobs may be that a list lacks."""
    if output is not OutputFormat.JSON:
        task_outboxes.warn_of_stalls(server, group)
        if is_empty:
            name_others(server, group)


def _task_row(one: calls.TaskLine) -> list[Cell]:
    times = ["-" if times is None else _duration(times.mean_ms) for times in (one.running, one.waiting)]
    done = f"{one.done} (+{one.acknowledged} acknowledged)" if one.acknowledged else one.done
    counts: list[Cell] = [done, one.retried, one.failed, one.cancelled, one.expired, round(one.per_minute)]
    return [one_line(one.task, 250), ",".join(one.queues), *counts, *times]


def _duration(duration_ms: float) -> str:
    return f"{duration_ms:.0f}ms" if duration_ms < 1000 else f"{duration_ms / 1000:.1f}s"


@task.command()
@_single_option("name", "--task", metavar="NAME", help=_TASK_HELP)
@_release_option
@_since_option
@click.option("--limit", type=CountParameter(min=1), default=10, help="Maximum number of groups.")
@click.option(
    "--attempts/--no-attempts",
    default=None,
    help="Group all failed attempts, or only the failed jobs. The default is attempts, except in the JSON format.",
)
@application_option
@_queue_option
@server_option
@format_option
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
    query = calls.FailuresQuery(group, queue, name, release, _time_ms(since) or 0, attempts)
    if output is OutputFormat.JSON:
        with needing_records(), needing_http():
            found = over_http(server, lambda link: fully_counted(link.call, calls.LIST_FAILURES(query)))
        print_json(msgspec.to_builtins(found.groups[:limit]))
    else:
        found = _print_failures(server, query, limit)

    if (listed_count := min(limit, len(found.groups))) < found.total:
        listed = f"listed {listed_count} of {found.total:,} groups"
        click.echo(f"{listed}; raise --limit, or add --task or --release", err=True)
    if found.unreadable_queues:
        names = visible_line(", ".join(found.unreadable_queues))
        click.echo(f"you may not read these queues, so their failed jobs are missing: {names}", err=True)


def _print_failures(server: Address, query: calls.FailuresQuery, limit: int) -> calls.FailureList:
    """Print the groups that match, all releases, and what to do next. Returns the former."""
    with needing_records(), needing_http():
        request = calls.TASK_HISTORY(calls.TaskQuery(query.group, query.queue, query.task))
        history = over_http(server, lambda link: fully_counted(link.call, request))
    try:
        found = _call(server, calls.LIST_FAILURES(query))
    except RequestRefused as error:
        if error.field != "attempts":
            raise
        return _print_failures(server, replace(query, attempts=False), limit)  # an older broker
    whole = replace(query, release=None, since_ms=0)
    everything = found if query == whole else _call(server, calls.LIST_FAILURES(whole))
    queues = _queues_of(server, query)

    task_failures.print_groups(found.groups[:limit])
    task_failures.print_releases(everything, history)
    task_failures.print_total(query, found)
    task_failures.advise_on_failed(query, found)
    task_failures.advise_on_unfinished(query, found, history, queues)
    if not everything.job_count and not any(history.day.retried):
        name_others(server, query.group)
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
@application_option
@_queue_option
@server_option
@format_option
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
        print_json(msgspec.to_builtins(found))
    elif found:
        task_outboxes.print_outboxes(found)
    else:
        click.echo("no worker has reported an outbox", err=True)
    _advise(server, group, output, is_empty=not found)


def _list_workers(server: Address, group: str, queue: str | None, output: OutputFormat) -> None:
    found = _call(server, calls.LIST_WORKERS(calls.ApplicationQuery(group, queue))).workers
    titles = ["WORKER", "QUEUES", "RUNNING", "SINCE", "SLOTS", "TASKS", "RELEASE"]
    _print(output, found, titles, list(map(_worker_row, found)), "there are no workers")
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
@click.option("name", "--task", metavar="NAME", help=_TASK_HELP)
@click.option("--state", type=_state_choice(calls.SearchedState), help="Only the jobs in this state.")
@_filter_options
@click.option("--since", type=Position(), metavar="TIME", help=_SINCE_HELP)
@click.option("--until", type=Position(), metavar="TIME", help=_UNTIL_HELP)
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of jobs.")
@application_option
@_queue_option
@server_option
@format_option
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
    query = calls.JobSearchQuery(group, queue, name, state, " ".join(words), **_filters(**filters))
    with needing_records(), needing_http():
        page = over_http(server, lambda link: found_jobs(link.call, query, limit))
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
        _print(output, found, headers, rows, "no job matches")
    _advise(server, group, output, is_empty=not found)
    if page.next is not None:
        click.echo(f"stopped after {counted_jobs(limit)}; there may be more, so raise --limit to see them", err=True)
    if query.release is not None and state is None and query.retrying is None:
        click.echo("--release finds only the jobs that have ended; for those with attempts left:", err=True)
        task_failures.suggest(query, "jobs", "--retrying", "--release", query.release)


def _time_ms(position: str | None) -> int | None:
    if position is not None and not position.startswith("@"):
        raise click.UsageError(
            f"{position!r} is not a time; use an age such as 15m, or a time such as 2026-01-31T08:00"
        )
    return None if position is None else int(position[1:])


def _print_found(job: calls.FoundJob) -> None:
    """For a narrow terminal, where a table would fold the uuid so that it could not be copied."""
    click.secho(f"{job.uuid or job.id}  {job.state}  {local_time(job.time_ms)}  {job.queue}", bold=True)
    details = [f"{job.task or ''}({job.arguments or ''})", job.error and first_line(job.error)]
    for line in filter(None, [*details, job.waits_for and f"waits for {job.waits_for}"]):
        click.echo(f"  {one_line(line, shutil.get_terminal_size().columns - 2)}")


def _job_row(job: calls.FoundJob) -> list[Cell]:
    arguments = one_line(job.arguments or "-", _ARGUMENTS_SIZE)
    task_name = one_line(job.task or "-", 250)
    time = local_time(job.time_ms)
    return [job.uuid or job.id, task_name, job.queue, job.state, time, arguments, first_line(job.error)]


@task.command()
@_uuid_argument
@application_option
@_queue_option
@server_option
@format_option
def job(uuid: str, group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """Show a job's state, result and error, and its attempts.

    If it has parents, it lists the first of those that have not succeeded. A unique job that was merged is followed by
    the job that does the work.
    """
    topic, id = _located(server, group, queue, uuid)
    request = DESCRIBE_JOB(JobQuery(history=True), group=group, topic=topic, job=id)
    if output is OutputFormat.JSON:
        _print_as_json(group, call(server, request.with_answer(msgspec.Raw)))
        return

    found = call(server, request)
    group_queues.print_job(found, calls.found_state(group, found))
    if group_queues.has_header(found, AFTER):
        _print_parents(group, _parents_of(server, group, topic, id))

    original = Original(topic, found)
    with suppress(UnknownJob):  # it has expired, or this user may not read its queue
        while (following := _merged_into(server, group, *original)) is not None:
            original = following
    if original.job is not found:
        click.echo("\nmerged into this job:")
        group_queues.print_job(original.job, calls.found_state(group, original.job))


def _print_as_json(group: str, answer: msgspec.Raw) -> None:
    state = calls.found_state(group, decode_answer(answer, JobAnswer))
    print_json(decode_answer(answer, dict) | {"state": state})


def _parents_of(server: Address, group: str, topic: str, id: str) -> list[ParentAnswer]:
    parents: list[ParentAnswer] = []
    after: int | None = 0
    while after is not None:
        page = call(server, LIST_PARENTS(ParentsQuery(after), group=group, topic=topic, job=id))
        parents += page.parents
        after = page.next
    return parents


def _print_parents(group: str, parents: list[ParentAnswer]) -> None:
    """Print how many parents have not succeeded, and the first few of those."""
    lacking = [one for one in parents if not _has_succeeded(one.job)]
    click.echo(f"\nparents: {len(parents) - len(lacking):,} of {len(parents):,} succeeded")
    if lacking:
        print_table(["PARENT", "TASK", "QUEUE", "STATE"], [_parent_row(group, one) for one in lacking[:_PARENTS_SHOWN]])
    if len(lacking) > _PARENTS_SHOWN:
        click.echo(f"... and {len(lacking) - _PARENTS_SHOWN:,} more")


def _has_succeeded(job: JobAnswer | None) -> bool:
    if job is None or job.state != "finished":
        return False
    return group_queues.outcome_of(job) in {"done", "acknowledged"}


def _parent_row(group: str, parent: ParentAnswer) -> list[Cell]:
    job = parent.job
    if job is None or job.topic is None:
        return [parent.uuid, "-", "-", "unknown"]
    return [
        parent.uuid,
        one_line(job.task or "-", 250),
        calls.queue_name(group, job.topic),
        calls.found_state(group, job),
    ]


@task.command()
@_uuid_argument
@group_queues.wait_timeout_option
@application_option
@_queue_option
@server_option
@format_option
def wait(
    uuid: str, timeout_ms: int | None, group: str, queue: str | None, server: Address, output: OutputFormat
) -> None:
    """Wait until a job has ended, and print its result.

    For a unique job that was merged, it waits for the job that does the work. The exit codes are those of
    `logmq group wait`.
    """
    timeout_s = inf if timeout_ms is None else timeout_ms / 1000
    deadline_s = monotonic() + timeout_s
    topic, id = _located(server, group, queue, uuid)
    while True:
        answer = group_queues.wait_for_end(server, group, topic, id, max(0, deadline_s - monotonic()))
        original = None if answer is None else _merged_into(server, group, topic, decode_answer(answer, JobAnswer))
        if original is None:
            break
        topic, id = original.topic, original.job.id
    if answer is not None and output is OutputFormat.JSON:
        _print_as_json(group, answer)
    group_queues.print_end(server, group, topic, id, answer, timeout_s, output)


def _merged_into(server: Address, group: str, topic: str, job: JobAnswer) -> Original[JobAnswer] | None:
    """The job that does the work of a unique job in the queue for `topic`, if that is another one."""

    async def find(link: HttpLink, reference: str) -> Original[JobAnswer]:
        if _is_id(reference):
            return Original(topic, await link.call(DESCRIBE_JOB(group=group, topic=topic, job=reference)))
        found = await link.call(FIND_JOB(group=group, job=reference))
        return Original(found.topic or topic, found)

    is_unique = group_queues.has_header(job, UNIQUE)
    return over_http(server, lambda link: merged_into(job, job.uuid, partial(find, link), is_unique=is_unique))


@task.command()
@_target_argument
@_states_option(calls.RetriedState, calls.RETRIED_BY_DEFAULT)
@group_queues.fresh_option
@_words_option
@_filter_options
@_since_option
@_until_option
@_dry_run_option
@application_option
@_queue_option
@yes_option
@server_option
def retry(server: Address, yes: bool, fresh: bool, **options: Any) -> None:
    """Run failed jobs again, by task, filter or uuid.

    With a filter, it says how many jobs match and asks first. Jobs that fail after that are left alone.

    \b
        logmq task retry --release v42
        logmq task retry --retrying --failure 5d1c07e2
    """
    change = calls.TaskToRetry(**_change_fields(**options), fresh=fresh)
    with needing_bookmarks():
        count = _change(server, change, yes)
    if count is None:
        return

    click.echo(f"{counted_jobs(count)} made ready", err=True)
    if not count:
        name_others(server, change.group)
    if count and (change.release or change.failure):
        query = calls.FailuresQuery(change.group)  # a child can be in another queue than its parent
        task_failures.advise_on_unstarted(query, _call(server, calls.LIST_FAILURES(query)))


@task.command()
@_target_argument
@_states_option(calls.CancelledState, calls.CANCELLED_BY_DEFAULT)
@_words_option
@_filter_options
@_since_option
@_until_option
@click.option("--refused", is_flag=True, help="Drop the rows of the outbox that the broker refuses, 100 at a time.")
@_dry_run_option
@application_option
@_queue_option
@yes_option
@server_option
def cancel(server: Address, yes: bool, refused: bool, **options: Any) -> None:
    """Drop jobs that have yet to run, by task, filter or uuid.

    It says how many jobs match and asks first. With --release or --failure, it drops failed jobs, unless you add
    --retrying.
    """
    change = calls.TaskToCancel(**_change_fields(**options))
    count = _cancel_refused(server, change, yes) if refused else _change(server, change, yes)
    if count is not None:
        click.echo(f"{counted_jobs(count)} cancelled", err=True)
    if count == 0:
        name_others(server, change.group)


def _cancel_refused(server: Address, change: calls.TaskToCancel, yes: bool) -> int | None:
    if change.states or change.filters().keys() - {"task"}:
        raise click.UsageError("--refused can be narrowed only by a task, the id of a row, or --queue")
    rows = task_outboxes.refused_rows(server, change.group, change.task, change.queue)
    if change.dry_run:
        _print_count(server, change.group, len(rows))
        return None
    if rows and not yes:
        ask_to_delete(f"{len(rows)} of the refused rows of the outbox")
    return task_outboxes.cancel(server, change.group, rows)


def _print_count(server: Address, group: str, count: int) -> None:
    click.echo(count)
    if not count:
        name_others(server, group)


def _change_fields(
    *,
    target: str | None,
    states: Sequence[str],
    words: str | None,
    dry_run: bool,
    group: str,
    queue: str | None,
    **others: Any,
) -> dict[str, Any]:
    """Those of a request, whose `task` may also name a single job."""
    fields = {"task": target, "group": group, "queue": queue, "states": list(states) or None}
    return fields | {"search": words or "", "dry_run": dry_run} | _filters(**others)


def _change(server: Address, change: _Change, yes: bool) -> int | None:
    """Retry or cancel jobs, and return their number; None after a dry run."""
    filters = change.filters()
    if not filters:
        raise click.UsageError("name a task or a job, or pass a filter such as --release or --failure")
    if change.task is not None and _names_a_job(change.task):
        return _change_one(server, change, change.task)

    if change.dry_run:
        _print_count(server, change.group, _send(server, change).count)
        return None
    is_whole_task = filters.keys() == {"task"}
    if yes or (is_whole_task and isinstance(change, calls.TaskToRetry)):
        return _send(server, change).count

    try:
        seen = _send(server, replace(change, dry_run=True))
    except RequestRefused as error:
        if error.field != "dry_run" or not is_whole_task:
            raise
        ask_to_delete(f"all {_listed(change.chosen_states())} jobs of task {change.task}")  # an older broker
        return _send(server, change).count
    _confirm(change, seen.count)
    return _send(server, replace(change, preview=seen.preview)).count if seen.count else 0


def _confirm(change: _Change, count: int) -> None:
    """Raises: click.UsageError: there is no terminal. SystemExit: the answer is no."""
    if not sys.stdin.isatty():
        raise click.UsageError(f"cannot ask about {counted_jobs(count)} without a terminal; pass --yes to go ahead")
    verb = "Retry" if isinstance(change, calls.TaskToRetry) else "Permanently delete"
    if count and not click.confirm(f"{verb} {counted_jobs(count)} ({_described(change)})?", err=True):
        click.echo("nothing was changed", err=True)
        raise SystemExit(ExitCode.REFUSED)


def _described(change: _Change) -> str:
    """The states and the filters of a change."""
    parts = [", ".join(change.chosen_states())]
    if change.queue is not None:
        parts.append(f"queue {change.queue}")
    for name, value in change.filters().items():
        if name == "retrying":
            parts.append("retrying" if value else "not retrying")
        else:
            parts.append(f"{name.removesuffix('_ms')} {local_time(value) if isinstance(value, int) else value}")
    return visible_line("; ".join(parts))


def _send(server: Address, change: _Change) -> calls.ChangedJobs:
    return _call(
        server, calls.RETRY_TASK(change) if isinstance(change, calls.TaskToRetry) else calls.CANCEL_TASK(change)
    )


def _change_one(server: Address, change: _Change, job: str) -> int:
    if change.states:
        raise click.UsageError("--state selects among the jobs of a task; leave it out for a single job")
    if change.dry_run or change.filters().keys() != {"task"}:
        raise click.UsageError("filters and --dry-run select among many jobs; leave them out for a single job")
    if isinstance(change, calls.TaskToCancel) and (row := task_outboxes.refused_job(server, change.group, job)):
        return task_outboxes.cancel(server, change.group, [row])

    topic, id = _located(server, change.group, change.queue, job)
    if isinstance(change, calls.TaskToRetry):
        return _call(server, RETRY_JOBS(JobsToRetry([id], fresh=change.fresh), group=change.group, topic=topic)).count
    return _call(server, CANCEL_JOBS(JobsToCancel([id], running=True), group=change.group, topic=topic)).count


def _names_a_job(text: str) -> bool:
    return as_uuid(text) is not None or _is_id(text)


def _is_id(text: str) -> bool:
    try:
        JobId.parse(text)
    except InvalidJobId:
        return False
    return True


def _located(server: Address, group: str, queue: str | None, job: str) -> tuple[str, str]:
    """The topic and the id of a job that is given by its uuid, or by its id and its queue."""
    if _is_id(job):
        if queue is None:
            raise click.UsageError(f"each queue can have a job {job}; add --queue, or give the job's uuid")
        topics = [one.topic for one in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues]
        return next((topic for topic in topics if calls.queue_name(group, topic) == queue), queue), job

    try:
        found = _call(server, FIND_JOB(group=group, job=job))
    except (UnknownGroup, UnknownJob) as error:
        if (row := task_outboxes.refused_job(server, group, job)) is None:
            task_outboxes.warn_of_stalls(server, group)
            raise
        problem = f"job {job} is still in the outbox, since the broker refuses it"
        raise ServerError("UNKNOWN_JOB", f"{problem}: {task_outboxes.reason_of(row)}") from error
    assert found.topic is not None
    return found.topic, found.id


def _call(server: Address, request: HttpRequest[A]) -> A:
    with needing_records():
        return call(server, request)


def _print(output: OutputFormat, items: object, headers: list[str], rows: list[list[Cell]], if_empty: str) -> None:
    if output is OutputFormat.JSON:
        print_json(msgspec.to_builtins(items))
    elif rows:
        print_table(headers, rows)
    else:
        click.echo(if_empty, err=True)
