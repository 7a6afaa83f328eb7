"""`logmq task tree`, which shows, cancels and retries a tree of jobs."""

from functools import partial
from math import inf

import click

from logmq.cli.jobs import group_queues
from logmq.cli.jobs.group_queues import counted_jobs, state_choice
from logmq.cli.jobs.task_applications import application_option
from logmq.cli.jobs.task_failures import suggest
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, argument, format_option
from logmq.cli.output.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.remote.calls import call
from logmq.runtime.clock import monotonic
from logmq.values.escaping import visible_line
from logmq.wire.http.tasks import ApplicationQuery
from logmq.wire.http.trees import (
    CANCEL_TREE,
    DESCRIBE_TREE,
    RETRY_TREE,
    CancellableState,
    TreeAnswer,
    TreeCancelQuery,
    TreeQuery,
)

_POLL_S = 10.0
_HEADERS = ("STATE", "TOTAL", "PENDING", "RUNNING", "DONE", "FAILED", "CANCELLED", "EXPIRED")
_EXIT_CODES = {"done": 0, "failed": group_queues.FAILED_CODE, "cancelled": group_queues.CANCELLED_CODE}


@click.command()
@argument("root", metavar="UUID", help="The uuid of the tree's root.")
@click.option("--cancel", is_flag=True, help="Cancel all its members, also running and later ones.")
@click.option(
    "--if-state", type=state_choice(CancellableState), help="With --cancel, refuse a tree that has left this state."
)
@click.option("--retry", is_flag=True, help="Retry its failed members, and a last step that has failed with them.")
@click.option("--wait", is_flag=True, help="Wait until it has ended. The exit codes are those of `logmq task wait`.")
@group_queues.wait_timeout_option
@application_option
@server_option
@format_option
def tree(
    *,
    root: str,
    cancel: bool,
    if_state: CancellableState | None,
    retry: bool,
    wait: bool,
    timeout_ms: int | None,
    group: str,
    server: Address,
    output: OutputFormat,
) -> None:
    """Show, cancel or retry a tree of jobs.

    A tree is a job that was enqueued with tree=True, and all the jobs that it has started.
    `logmq task jobs --tree UUID` lists these members.
    """
    if cancel and retry:
        raise click.UsageError("pass --cancel or --retry, not both")
    if if_state is not None and not cancel:
        raise click.UsageError("--if-state needs --cancel")
    if timeout_ms is not None and not wait:
        raise click.UsageError("--timeout needs --wait")

    if cancel and call(server, CANCEL_TREE(TreeCancelQuery(if_state), group=group, root=root)).state == "done":
        click.echo("the tree is done, so nothing was cancelled", err=True)
    if retry:
        click.echo(f"retried {counted_jobs(call(server, RETRY_TREE(group=group, root=root)).count)}", err=True)

    timeout_s = inf if timeout_ms is None else timeout_ms / 1000
    found = _described(server, group, root, timeout_s if wait else 0)
    if output is OutputFormat.JSON:
        print_json(found)
    else:
        _print_tree(group, found)

    if wait and not found.has_ended:
        click.echo(visible_line(f"the tree has not ended within {timeout_s:g} s"), err=True)
    if wait:
        raise SystemExit(_EXIT_CODES.get(found.state, group_queues.UNFINISHED_CODE))


def _described(server: Address, group: str, root: str, wait_s: float) -> TreeAnswer:
    """The tree, once it has ended or the time is over."""
    deadline_s = monotonic() + wait_s
    while True:
        hold_s = max(0, min(_POLL_S, deadline_s - monotonic()))
        request = DESCRIBE_TREE(TreeQuery(round(hold_s * 1000)), group=group, root=root)
        found: TreeAnswer = call(server, partial(HttpLink.call, request=request, hold_s=hold_s))
        if found.has_ended or monotonic() >= deadline_s:
            return found


def _print_tree(group: str, found: TreeAnswer) -> None:
    counts = found.total, found.pending, found.running, found.done, found.failed, found.cancelled, found.expired
    row: list[Cell] = [found.state, *counts]
    print_table(_HEADERS, [row])
    if found.waits_for is not None:
        click.echo(visible_line(f"waits for {found.waits_for}"))
    if not found.exact and found.has_ended:
        click.echo("members may be missing, since the broker may have lost data while they left an outbox", err=True)
    elif not found.exact:
        click.echo("the counts are not exact yet, since members may be in an outbox or still unread", err=True)
    if found.failed:
        click.echo("to list the failed members:", err=True)
        suggest(ApplicationQuery(group), "jobs", "--tree", found.root, "--state", "failed")
