"""`logmq task keys`, which lists the busiest keys of all queues of an application."""

import click

from logmq.cli.exits import ExitCode
from logmq.cli.jobs.busy_keys import KeyOfQueue, keys_of, limit_option, print_keys
from logmq.cli.jobs.group_queues import topic_of
from logmq.cli.jobs.task_applications import suggest_or_name_others
from logmq.cli.jobs.task_selection import report_options
from logmq.cli.options.parameters import OutputFormat
from logmq.client.address import Address
from logmq.errors import NotAuthorized
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP
from logmq.wire.http.tasks import queue_name


@click.command()
@limit_option
@report_options
def keys(limit: int, group: str, queue: str | None, server: Address, output: OutputFormat) -> None:
    """List the keys for which the most jobs wait.

    The broker keeps only a hash of each key, so recognize a key by the task and the arguments of its first job. BACKLOG
    counts the jobs of a queue that are due and wait, and HOLDERS the other jobs that have the key or its places now.
    `logmq task jobs --key KEY` lists the jobs of a key.
    """
    if queue is not None:
        found, unreadable = keys_of(server, group, topic_of(server, group, queue), limit), ""
    else:
        found, unreadable = _keys_of_all_queues(server, group, limit)
    print_keys(found, output)
    if unreadable:
        click.echo(visible_line(f"you may not read these queues, so their keys are missing: {unreadable}"), err=True)
        raise SystemExit(ExitCode.REFUSED)
    if not found and output is not OutputFormat.JSON:
        suggest_or_name_others(server, group)


def _keys_of_all_queues(server: Address, group: str, limit: int) -> tuple[list[KeyOfQueue], str]:
    """The busiest keys, and the names of the queues that the user may not read."""
    found, unreadable = [], []
    for queue in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues:
        try:
            found += keys_of(server, group, queue.topic, limit) if queue.waiting or queue.oldest_key_wait_ms else []
        except NotAuthorized:
            unreadable.append(queue_name(group, queue.topic))
    return sorted(found, key=lambda one: -one.key.backlog)[:limit], ", ".join(unreadable)
