"""`logmq task list|workers|jobs|job|wait|retry|cancel`: an application's jobs, by the names in its code."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any, TypeVar

import click
import msgspec

from logmq.api.admin.tasks import found_jobs
from logmq.api.task_queue.merging import Original, merged_into
from logmq.cli import group_queues
from logmq.cli.app import CommandGroup
from logmq.cli.broker_options import server_option
from logmq.cli.details import local_time
from logmq.cli.group_queues import StateChoice, counted_jobs, first_line, one_line
from logmq.cli.http_calls import call, over_http
from logmq.cli.options import (
    CountParameter,
    OutputFormat,
    Position,
    argument,
    ask_to_delete,
    format_option,
    yes_option,
)
from logmq.cli.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.client.listings import needing_http
from logmq.client.older_brokers import needing_records
from logmq.clock import monotonic
from logmq.errors import InvalidJobId
from logmq.escaping import visible_line
from logmq.records.job_headers import AFTER, UNIQUE
from logmq.wire.http import tasks as calls
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import (
    CANCEL_JOBS,
    DESCRIBE_JOB,
    FIND_JOB,
    LIST_PARENTS,
    LIST_QUEUES,
    LIST_QUEUES_OF_GROUP,
    RETRY_JOBS,
    JobAnswer,
    JobQuery,
    JobsToCancel,
    JobsToRetry,
    ParentAnswer,
    ParentsQuery,
    QueuesQuery,
)
from logmq.wire.job_records import as_uuid
from logmq.wire.job_state import as_task_word
from logmq.wire.jobs import JobId

A = TypeVar("A")
F = TypeVar("F", bound=Callable[..., None])

_ARGUMENTS_SIZE = 60
_PARENTS_SHOWN = 10

_group_option = click.option(
    "group",
    "--group",
    "--application",
    default=calls.DEFAULT_GROUP,
    metavar="NAME",
    help="The application's name, or a group such as django or celery.",
)
_queue_option = click.option("--queue", metavar="NAME", help="Only this queue, such as default.")
_uuid_argument = argument("uuid", metavar="UUID", help="The job's uuid, or its id together with --queue.")
_target_argument = argument("target", metavar="TASK|UUID", help="The name of a task, or the uuid or id of one job.")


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
    """List tasks and workers, and search, retry and cancel their jobs."""


@task.command("list")
@_group_option
@_queue_option
@server_option
@format_option
def list_tasks(group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """List the tasks with their outcomes, rates and times.

    The counts begin when the broker starts.
    """
    tasks = _call(server, calls.LIST_TASKS(calls.ApplicationQuery(group, queue))).tasks
    headers = ["TASK", "QUEUES", "DONE", "RETRIED", "FAILED", "CANCELLED", "EXPIRED", "PER MINUTE", "DURATION", "WAIT"]
    _print(output, tasks, headers, list(map(_task_row, tasks)), "no job of a task has ended since the broker started")
    if not tasks and output is not OutputFormat.JSON:
        _name_other_applications(server, group)


def _name_other_applications(server: Address, group: str) -> None:
    queues = call(server, LIST_QUEUES(QueuesQuery())).queues
    others = {one.group for one in queues if calls.queue_name(one.group, one.topic) != one.topic} - {group}
    if others:
        names = visible_line(", ".join(sorted(others)))
        click.echo(f"for another application, pass --application with its name: {names}", err=True)


def _task_row(one: calls.TaskLine) -> list[Cell]:
    times = ["-" if times is None else _duration(times.mean_ms) for times in (one.running, one.waiting)]
    done = f"{one.done} (+{one.acknowledged} acknowledged)" if one.acknowledged else one.done
    counts: list[Cell] = [done, one.retried, one.failed, one.cancelled, one.expired, round(one.per_minute)]
    return [one_line(one.task, 250), ",".join(one.queues), *counts, *times]


def _duration(duration_ms: float) -> str:
    return f"{duration_ms:.0f}ms" if duration_ms < 1000 else f"{duration_ms / 1000:.1f}s"


@task.command()
@_group_option
@_queue_option
@server_option
@format_option
def workers(group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """List the workers that hold jobs or wait for one."""
    found = _call(server, calls.LIST_WORKERS(calls.ApplicationQuery(group, queue))).workers
    rows: list[list[Cell]] = [[one.name, ",".join(one.queues), one.running, local_time(one.since_ms)] for one in found]
    _print(output, found, ["WORKER", "QUEUES", "RUNNING", "SINCE"], rows, "there are no workers")


@task.command()
@argument("words", nargs=-1, metavar="[WORD]...", help="Words that must all occur in the arguments or the task's name.")
@click.option("name", "--task", metavar="NAME", help="Only the jobs of the task with this full name.")
@click.option("--state", type=_state_choice(calls.SearchedState), help="Only the jobs in this state.")
@click.option("--since", type=Position(), metavar="TIME", help="Only from this time on, such as 15m or 'today 8:00'.")
@click.option("--until", type=Position(), metavar="TIME", help="Only before this time.")
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of jobs.")
@_group_option
@_queue_option
@server_option
@format_option
def jobs(
    words: tuple[str, ...],
    name: str | None,
    state: Any,
    since: str | None,
    until: str | None,
    limit: int,
    group: str,
    queue: str | None,
    server: Address,
    output: OutputFormat,
) -> None:
    """Search jobs in all states, the newest first.

    \b
        logmq task jobs ada@example.com --task shop.send_welcome --since 1d
    """
    query = calls.JobSearchQuery(group, queue, name, state, " ".join(words), _time_ms(since), _time_ms(until))
    with needing_records(), needing_http():
        found = over_http(server, lambda link: found_jobs(link.call, query, limit))
    headers = ["JOB", "TASK", "QUEUE", "STATE", "TIME", "ARGUMENTS", "ERROR"]
    rows = list(map(_job_row, found))
    if any(job.waits_for for job in found):
        headers.append("WAITS FOR")
        rows = [[*row, job.waits_for or "-"] for row, job in zip(rows, found, strict=True)]
    _print(output, found, headers, rows, "no job matches")


def _time_ms(position: str | None) -> int | None:
    if position is not None and not position.startswith("@"):
        raise click.UsageError(
            f"{position!r} is not a time; use an age such as 15m, or a time such as 2026-01-31T08:00"
        )
    return None if position is None else int(position[1:])


def _job_row(job: calls.FoundJob) -> list[Cell]:
    arguments = one_line(job.arguments or "-", _ARGUMENTS_SIZE)
    task_name = one_line(job.task or "-", 250)
    time = local_time(job.time_ms)
    return [job.uuid or job.id, task_name, job.queue, job.state, time, arguments, first_line(job.error)]


@task.command()
@_uuid_argument
@_group_option
@_queue_option
@server_option
@format_option
def job(uuid: str, group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """Show a job's state, result and error, and its attempts.

    If it has parents, it lists the first of those that have not succeeded.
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
@_group_option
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
@_group_option
@_queue_option
@server_option
def retry(target: str, states: tuple[Any, ...], group: str, queue: str | None, server: Address) -> None:
    """Run the failed jobs of a task again, or one given job."""
    if not _names_a_job(target):
        request = calls.RETRY_TASK(calls.TaskToRetry(target, group, queue, list(states) or None))
    else:
        _refuse_states(states)
        topic, id = _located(server, group, queue, target)
        request = RETRY_JOBS(JobsToRetry([id]), group=group, topic=topic)
    click.echo(f"{counted_jobs(_call(server, request).count)} made ready", err=True)


@task.command()
@_target_argument
@_states_option(calls.CancelledState, calls.CANCELLED_BY_DEFAULT)
@_group_option
@_queue_option
@yes_option
@server_option
def cancel(target: str, states: tuple[Any, ...], group: str, queue: str | None, yes: bool, server: Address) -> None:
    """Drop the jobs of a task that have yet to run, or one given job."""
    if not _names_a_job(target):
        if not yes:
            ask_to_delete(f"all {_listed(states or calls.CANCELLED_BY_DEFAULT)} jobs of task {target}")
        request = calls.CANCEL_TASK(calls.TaskToCancel(target, group, queue, list(states) or None))
    else:
        _refuse_states(states)
        topic, id = _located(server, group, queue, target)
        request = CANCEL_JOBS(JobsToCancel([id], running=True), group=group, topic=topic)
    click.echo(f"{counted_jobs(_call(server, request).count)} cancelled", err=True)


def _refuse_states(states: tuple[str, ...]) -> None:
    if states:
        raise click.UsageError("--state selects among the jobs of a task; leave it out for a single job")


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

    found = _call(server, FIND_JOB(group=group, job=job))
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
