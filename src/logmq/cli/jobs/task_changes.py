"""`logmq task retry` and `cancel`."""

import sys
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from typing import Any, NamedTuple

import click
from msgspec.structs import replace

from logmq.cli.exits import ExitCode
from logmq.cli.jobs import group_queues, task_failures, task_outboxes
from logmq.cli.jobs.group_queues import counted_jobs, state_choice
from logmq.cli.jobs.prospects import JobRef, sample_of_search
from logmq.cli.jobs.task_applications import application_option, meant_applications, name_others, suggest_or_name_others
from logmq.cli.jobs.task_selection import (
    UNTIL_HELP,
    filter_fields,
    filter_options,
    is_job_id,
    locate_job,
    queue_option,
    since_option,
    single_option,
)
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import Position, argument, ask_to_delete, confirm_or_exit, stacked, yes_option
from logmq.cli.options.typed_names import NameOf, suggest_names
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import ProgressLine
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.client.progress import progress_reports
from logmq.errors import NotAuthorized
from logmq.remote.calls import call
from logmq.remote.known_names import corrections
from logmq.values.escaping import visible_line
from logmq.wire.http import tasks as calls
from logmq.wire.http.queues import CANCEL_JOBS, RETRY_JOBS, JobsToCancel, JobsToRetry
from logmq.wire.http.trees import DESCRIBE_TREE
from logmq.wire.job_records import as_uuid
from logmq.wire.job_state import CANCELLED_BY_DEFAULT, RETRIED_BY_DEFAULT, CountedState, RetriedState

type _Change = calls.TaskToRetry | calls.TaskToCancel


class _Changed(NamedTuple):
    """How many jobs a command has changed, and some of them."""

    job_count: int
    sample: Sequence[JobRef] = ()
    skipped_count: int = 0


_target_argument = argument(
    "target",
    type=NameOf("task"),
    required=False,
    metavar="[TASK|UUID]",
    help="The name of a task, or the uuid or id of one job.",
)
_dry_run_option = click.option("--dry-run", is_flag=True, help="Only print how many jobs match.")
_words_option = single_option("words", "--search", metavar="WORDS", help="As the words of `logmq task jobs`.")
_until_option = single_option("--until", type=Position(), metavar="TIME", help=UNTIL_HELP)
_selection_options = stacked(_words_option, filter_options, since_option, _until_option)
_change_options = stacked(_dry_run_option, application_option, queue_option, yes_option, server_option)


def _listed(states: Sequence[str]) -> str:
    *others, last = states
    return f"{', '.join(others)} and {last}" if others else last


def _states_option[F: Callable[..., Any]](accepted: object, default: Sequence[str]) -> Callable[[F], F]:
    help = f"The state of the task's jobs; {_listed(default)} by default. Repeatable."
    help += " A single job is changed only if it is still in this state."
    return click.option("states", "--state", type=state_choice(accepted), multiple=True, help=help)


@click.command()
@_target_argument
@_states_option(RetriedState, RETRIED_BY_DEFAULT)
@group_queues.fresh_option
@group_queues.out_of_order_option
@_selection_options
@_change_options
def retry(server: Address, yes: bool, fresh: bool, out_of_order: bool, **options: Any) -> None:
    """Retry failed jobs, by task, filter or uuid.

    With a filter, it says how many jobs match and asks first. Jobs that fail after that are left alone. If the
    retried jobs cannot start at once, it says why.

    \b
        logmq task retry --release v42
        logmq task retry --retrying --failure 5d1c07e2
    """
    change = calls.TaskToRetry(**_change_fields(**options), fresh=fresh, out_of_order=out_of_order)
    changed = _change(server, change, yes)
    if changed is None:
        return

    count = changed.job_count
    group_queues.report_retry(server, change.group, count, changed.sample, skipped_count=changed.skipped_count)
    if not count and not changed.skipped_count:
        _explain_no_match(server, change)
    if count and (change.release or change.failure):
        query = calls.FailuresQuery(change.group)  # a child can be in another queue than its parent
        task_failures.advise_on_unstarted(query, call(server, calls.LIST_FAILURES(query)))
    if count and change.tree:
        click.echo("to also retry the jobs that were to run after the tree, and have failed with it:", err=True)
        task_failures.suggest(calls.ApplicationQuery(change.group), "tree", change.tree, "--retry")


@click.command()
@_target_argument
@_states_option(CountedState, CANCELLED_BY_DEFAULT)
@_selection_options
@click.option("--refused", is_flag=True, help="Drop the rows of the outbox that the broker refuses, 100 at a time.")
@_change_options
def cancel(server: Address, yes: bool, refused: bool, **options: Any) -> None:
    """Drop jobs that have yet to run, by task, filter or uuid.

    It says how many jobs match and asks first. With --release or --failure, it drops failed jobs, unless you add
    --retrying.
    """
    change = calls.TaskToCancel(**_change_fields(**options))
    changed = _cancel_refused(server, change, yes) if refused else _change(server, change, yes)
    if changed is None:
        return

    click.echo(f"{counted_jobs(changed.job_count)} cancelled", err=True)
    if not changed.job_count:
        _explain_no_match(server, change)


def _explain_no_match(server: Address, change: _Change) -> None:
    """Say where the jobs may be that a change has not found. Raises: SystemExit or UnknownJob, for a wrong name."""
    if suggest_names():
        raise SystemExit(ExitCode.REFUSED)
    if meant := meant_applications(server, change.group, change.task):
        advice = " or ".join(f"--application {name}" for name in meant)
        click.echo(
            visible_line(f"logmq: no application was named, so {change.group} was used; pass {advice}"), err=True
        )
        raise SystemExit(ExitCode.REFUSED)

    if change.tree is not None:
        with suppress(NotAuthorized):
            call(server, DESCRIBE_TREE(group=change.group, root=change.tree))  # fails for an unknown tree
    if change.schedule is not None:
        # This is no error: a script may delete one of many similar schedules, and then cancel its jobs.
        for line in corrections(server, [("schedule", change.schedule)]):
            click.echo(line, err=True)
    name_others(server, change.group)


def _cancel_refused(server: Address, change: calls.TaskToCancel, yes: bool) -> _Changed | None:
    if change.states or change.filters().keys() - {"task"}:
        raise click.UsageError("--refused can be narrowed only by a task, the id of a row, or --queue")
    rows = task_outboxes.refused_rows(server, change.group, change.task, change.queue)
    if change.dry_run:
        _print_count(server, change, len(rows))
        return None
    if rows and not yes:
        ask_to_delete(f"{len(rows)} of the refused rows of the outbox")
    return _Changed(task_outboxes.cancel(server, change.group, rows))


def _print_count(server: Address, change: _Change, count: int) -> None:
    click.echo(count)
    if not count:
        suggest_or_name_others(server, change.group)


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
    """Turn options into the fields of a request, whose `task` may also name a single job."""
    fields = {"task": target, "group": group, "queue": queue, "states": list(states) or None}
    return fields | {"search": words or "", "dry_run": dry_run} | filter_fields(**others)


def _change(server: Address, change: _Change, yes: bool) -> _Changed | None:
    """Retry or cancel jobs. Returns None after a dry run."""
    filters = change.filters()
    if not filters:
        raise click.UsageError("name a task or a job, or pass a filter such as --release or --failure")
    if change.task is not None and (as_uuid(change.task) or is_job_id(change.task)):
        return _change_one(server, change, change.task)

    if change.dry_run:
        _print_count(server, change, _send(server, change).count)
        return None
    is_whole_task = filters.keys() == {"task"}
    if yes or (is_whole_task and isinstance(change, calls.TaskToRetry)):
        return _change_many(server, change)

    seen = _send(server, replace(change, dry_run=True))
    _confirm(change, seen.count)
    return _change_many(server, replace(change, preview=seen.preview)) if seen.count else _Changed(0)


def _change_many(server: Address, change: _Change) -> _Changed:
    sample = sample_of_search(server, change) if isinstance(change, calls.TaskToRetry) else []
    try:
        changed = _send(server, change)
    except KeyboardInterrupt:
        verb = "retries" if isinstance(change, calls.TaskToRetry) else "cancels"
        outcomes = f"if the broker was still finding the jobs, it {verb} none; otherwise it still {verb} all of them"
        click.echo(f"interrupted: {outcomes}", err=True)
        raise
    return _Changed(changed.count, sample, changed.skipped)


def _confirm(change: _Change, count: int) -> None:
    """Ask before changing jobs. Raises: click.UsageError: there is no terminal. SystemExit: the answer is no."""
    if not sys.stdin.isatty():
        raise click.UsageError(f"cannot ask about {counted_jobs(count)} without a terminal; pass --yes to go ahead")
    verb = "Retry" if isinstance(change, calls.TaskToRetry) else "Permanently delete"
    if count:
        confirm_or_exit(f"{verb} {counted_jobs(count)} ({_described(change)})?", "nothing was changed")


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
    return call(server, lambda link: _follow(link, change))


async def _follow(link: HttpLink, change: _Change) -> calls.ChangedJobs:
    """Send a change, and show on a terminal how many jobs have been found, and then how many have been changed."""
    is_retry = isinstance(change, calls.TaskToRetry)
    request = calls.RETRY_TASK(change) if is_retry else calls.CANCEL_TASK(change)
    async with aclosing(progress_reports(link, request)) as reports:
        report = await anext(reports)
        with ProgressLine("finding", None, unit="jobs") as line:
            shown_count = 0
            while report.is_finding:
                line.advance((report.found or 0) - shown_count)
                shown_count = report.found or 0
                report = await anext(reports)

        with ProgressLine("retrying" if is_retry else "cancelling", report.found, unit="jobs") as line:
            line.advance(report.count)
            async for following in reports:
                line.advance(following.count - report.count)
                report = following
    return report


def _change_one(server: Address, change: _Change, job: str) -> _Changed:
    if len(change.states or ()) > 1:
        raise click.UsageError("--state can be given only once for a single job")
    if change.dry_run or change.filters().keys() != {"task"}:
        raise click.UsageError("filters and --dry-run select among many jobs; leave them out for a single job")
    may_be_in_outbox = isinstance(change, calls.TaskToCancel) and not change.states
    if may_be_in_outbox and (row := task_outboxes.refused_job(server, change.group, job)):
        return _Changed(task_outboxes.cancel(server, change.group, [row]))

    topic, id = locate_job(server, change.group, change.queue, job)
    if_state: Any = change.states[0] if change.states else None
    if isinstance(change, calls.TaskToRetry):
        chosen = JobsToRetry([id], fresh=change.fresh, out_of_order=change.out_of_order, if_state=if_state)
        request = RETRY_JOBS(chosen, group=change.group, topic=topic)
    else:
        request = CANCEL_JOBS(JobsToCancel([id], running=True, if_state=if_state), group=change.group, topic=topic)
    return _Changed(call(server, request).count, [JobRef(topic, id)])
