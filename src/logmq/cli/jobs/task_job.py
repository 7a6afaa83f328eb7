"""`logmq task job` and `wait`, which are about a single job."""

from functools import partial
from math import inf

import click

from logmq.cli.jobs import group_queues
from logmq.cli.jobs.group_queues import one_line
from logmq.cli.jobs.merged_jobs import has_header, last_original, next_original
from logmq.cli.jobs.task_selection import locate_job, report_options
from logmq.cli.options.parameters import OutputFormat, argument
from logmq.cli.output.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.errors import LogMQError
from logmq.records.job_headers import AFTER
from logmq.remote.calls import call
from logmq.runtime.clock import monotonic
from logmq.wire.http import tasks as calls
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import DESCRIBE_JOB, LIST_PARENTS, JobAnswer, JobQuery, ParentAnswer, ParentsQuery
from logmq.wire.http.trees import DESCRIBE_TREE

_PARENTS_SHOWN = 10
_SUCCESSES = {"done", "acknowledged", "tree done"}
uuid_argument = argument("uuid", metavar="UUID", help="The job's uuid, or its id together with --queue.")


@click.command()
@uuid_argument
@report_options
def job(uuid: str, group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """Show a job's state, result and error, and its attempts.

    If it has parents, it lists the first of those that have not succeeded. A unique job that was merged is followed by
    the job that does the work.
    """
    topic, id = locate_job(server, group, queue, uuid)
    request = DESCRIBE_JOB(JobQuery(history=True), group=group, topic=topic, job=id)
    if output is OutputFormat.JSON:
        print_json(call(server, request.with_answer(dict)))
        return

    found = call(server, request)
    group_queues.print_job(found)
    if has_header(found, AFTER):
        parents = _parents_of(server, group, topic, id)
        _print_parents(group, [(parent, _state_of(server, group, parent, found)) for parent in parents])

    original = call(server, lambda link: last_original(link, group, topic, found))
    if original.job is not found:
        click.echo("\nmerged into this job:")
        group_queues.print_job(original.job)


def _parents_of(server: Address, group: str, topic: str, id: str) -> list[ParentAnswer]:
    parents: list[ParentAnswer] = []
    after: int | None = 0
    while after is not None:
        page = call(server, LIST_PARENTS(ParentsQuery(after), group=group, topic=topic, job=id))
        parents += page.parents
        after = page.next
    return parents


def _state_of(server: Address, group: str, parent: ParentAnswer, child: JobAnswer) -> str:
    """The state of a parent, or of its tree if the child runs after that tree."""
    if parent.job is None:
        return "unknown"
    if parent.job.tree != parent.uuid or child.tree == parent.uuid:
        return parent.job.state
    try:
        return f"tree {call(server, DESCRIBE_TREE(group=group, root=parent.uuid)).state}"
    except LogMQError:  # the tree has expired, or the user may not see all its queues
        return "tree unknown"


def _print_parents(group: str, parents: list[tuple[ParentAnswer, str]]) -> None:
    """Print how many parents have not succeeded, and the first few of those. Each parent comes with its state."""
    lacking = [(parent, state) for parent, state in parents if state not in _SUCCESSES]
    click.echo(f"\nparents: {len(parents) - len(lacking):,} of {len(parents):,} succeeded")
    if lacking:
        rows = [_parent_row(group, parent, state) for parent, state in lacking[:_PARENTS_SHOWN]]
        print_table(["PARENT", "TASK", "QUEUE", "STATE"], rows)
    if len(lacking) > _PARENTS_SHOWN:
        click.echo(f"... and {len(lacking) - _PARENTS_SHOWN:,} more")


def _parent_row(group: str, parent: ParentAnswer, state: str) -> list[Cell]:
    job = parent.job
    if job is None or job.topic is None:
        return [parent.uuid, "-", "-", "unknown"]
    return [parent.uuid, one_line(job.task or "-", 250), calls.queue_name(group, job.topic), state]


@click.command()
@uuid_argument
@group_queues.wait_timeout_option
@report_options
def wait(
    uuid: str, timeout_ms: int | None, group: str, queue: str | None, server: Address, output: OutputFormat
) -> None:
    """Wait until a job has ended, and print its result.

    For a unique job that was merged, it waits for the job that does the work. For a task of Celery, it waits until
    the worker has reported the last run.

    The exit code is 0 only if the job is done. It is 4 if the job has failed or its result has a problem, 5 if the job
    was cancelled or has expired, 6 if it was a duplicate or no record says how it has ended, and 124 if the time is
    over.
    """
    topic, id = locate_job(server, group, queue, uuid)
    wait_and_print(server, group, topic, id, timeout_ms, output)


def wait_and_print(
    server: Address, group: str, topic: str, id: str, timeout_ms: int | None, output: OutputFormat
) -> None:
    """Wait for a job, or for the job that it was merged into, and print the result. Raises: SystemExit without one."""
    timeout_s = inf if timeout_ms is None else timeout_ms / 1000
    deadline_s = monotonic() + timeout_s
    while True:
        answer = group_queues.wait_for_end(server, group, topic, id, max(0, deadline_s - monotonic()))
        if answer is None:
            break
        original = call(server, partial(next_original, group=group, topic=topic, job=decode_answer(answer, JobAnswer)))
        if original is None:
            break
        topic, id = original.topic, original.job.id
    if answer is not None and output is OutputFormat.JSON:
        print_json(decode_answer(answer, dict))
    group_queues.print_end(id, answer, timeout_s, output, needs_done=True)
