"""`logmq task trees`, which lists trees of jobs, and `logmq task tree`, which shows, cancels and retries one."""

from functools import partial
from math import inf

import click

from logmq.api.admin.tasks import listed_trees
from logmq.cli.jobs import group_queues
from logmq.cli.jobs.group_queues import counted_jobs, one_line, state_choice
from logmq.cli.jobs.task_applications import application_option, name_others
from logmq.cli.jobs.task_failures import suggest
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import CountParameter, OutputFormat, argument, format_option
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, print_json, print_table
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.remote.calls import call
from logmq.runtime.clock import SYSTEM_CLOCK, monotonic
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
from logmq.wire.trees import ListedTreeState

_POLL_S = 10.0
_ARGUMENTS_LENGTH = 200
_UNITS_S = {"d": 86_400, "h": 3_600, "m": 60}
_MEMBER_STATES = ("pending", "running", "done", "failed", "cancelled", "expired")
_HEADERS = ("STATE", "TOTAL", *map(str.upper, _MEMBER_STATES))
_EXIT_CODES = {"done": 0, "failed": group_queues.FAILED_CODE, "cancelled": group_queues.CANCELLED_CODE}


@click.command()
@click.option("--state", type=state_choice(ListedTreeState), help="Only the trees in this state.")
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of trees.")
@application_option
@server_option
@format_option
def trees(state: ListedTreeState | None, limit: int, group: str, server: Address, output: OutputFormat) -> None:
    """List the trees of jobs, the open and the failed ones first.

    Each tree has its root's uuid, task and arguments, its age and its counts, and says what it waits for. Among the
    trees in one state, the newest come first.
    """
    found = call(server, lambda link: listed_trees(link.call, group, state, limit))
    if output is OutputFormat.JSON:
        print_json(found.trees)
    elif found.trees:
        for one in found.trees:
            _print_listed(one)
    elif state is not None:
        click.echo(f"there are no {state} trees", err=True)
    else:
        click.echo("there are no trees; a job that is enqueued with tree=True starts one", err=True)
        name_others(server, group)
    if found.next is not None:
        click.echo("there are more trees; raise --limit, or add --state", err=True)


def _print_listed(found: TreeAnswer) -> None:
    """Print a tree in a few lines. A table would be too wide, and fold the uuid so that it could not be copied."""
    age = "" if found.enqueued_ms is None else f"  {_age(found.enqueued_ms)} old"
    click.secho(f"{found.root}  {found.state}{age}", bold=True)
    if found.task is not None:
        click.echo(f"  {_call_of(found)}")
    counts = [f"{count:,} {state}" for state in _MEMBER_STATES if (count := getattr(found, state))]
    click.echo(f"  members: {', '.join(counts) or 'none'}")
    if found.waits_for is not None:
        click.echo(visible_line(f"  waits for {found.waits_for}"))


def _age(since_ms: int) -> str:
    """The time since then in its largest unit, such as `3h`."""
    age_s = max(0, SYSTEM_CLOCK.now_ms() - since_ms) // 1000
    for unit, unit_s in _UNITS_S.items():
        if age_s >= unit_s:
            return f"{age_s // unit_s}{unit}"
    return f"{age_s}s"


def _call_of(found: TreeAnswer) -> str:
    """The task of a tree's root, and its arguments if the broker still has them."""
    task = one_line(found.task or "", 250)
    return task if found.arguments is None else f"{task}({one_line(found.arguments, _ARGUMENTS_LENGTH)})"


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
    `logmq task jobs --tree UUID` lists these members, and `logmq task trees` all trees.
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
    if found.task is not None:
        click.echo(f"root: {_call_of(found)}")
    if found.enqueued_ms is not None:
        click.echo(f"enqueued: {local_time(found.enqueued_ms)}")
    if found.waits_for is not None:
        click.echo(visible_line(f"waits for {found.waits_for}"))
    if not found.exact and found.has_ended:
        click.echo("members may be missing, since the broker may have lost data while they left an outbox", err=True)
    elif not found.exact:
        click.echo("the counts are not exact yet, since members may be in an outbox or still unread", err=True)
    for state, count in (("pending", found.pending), ("failed", found.failed)):
        if count:
            click.echo(f"to list the {state} members:", err=True)
            suggest(ApplicationQuery(group), "jobs", "--tree", found.root, "--state", state)
