"""`logmq group keys`, which lists the keys for which the most jobs wait."""

import shutil
from collections.abc import Sequence
from typing import NamedTuple

import click
from msgspec.structs import asdict

from logmq.cli.jobs.group_queues import group_argument, one_line, topic_of
from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import CountParameter, OutputFormat, format_option
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, is_too_wide, print_list
from logmq.client.address import Address
from logmq.limits import JOB_SEARCH_PAGE_MAX
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.queues import DESCRIBE_QUEUE, LIST_KEYS, KeyLine, KeysQuery
from logmq.wire.http.tasks import queue_name

_ARGUMENTS_SIZE = 60
_HEADERS = (
    "KEY", "QUEUE", "BACKLOG", "HOLDERS", "WAITING SINCE", "FIRST JOB", "TASK", "ARGUMENTS", "LIMIT", "WAITS FOR",
)  # fmt: skip

limit_option = click.option(
    "--limit", type=CountParameter(min=1, max=JOB_SEARCH_PAGE_MAX), default=10, help="Maximum number of keys."
)


class KeyOfQueue(NamedTuple):
    """A key, and the name of the queue whose jobs wait for it."""

    queue: str
    key: KeyLine
    is_paused: bool


@click.command()
@group_argument
@topic_argument
@limit_option
@server_option
@format_option
def keys(name: str, topic: str, limit: int, server: Address, output: OutputFormat) -> None:
    """List the keys for which the most jobs of a queue wait.

    The broker keeps only a hash of each key, so recognize a key by the task and the arguments of its first job. BACKLOG
    counts the jobs that are due and wait, and HOLDERS the other jobs that have the key or its places now.
    """
    print_keys(keys_of(server, name, topic_of(server, name, topic), limit), output)


def keys_of(server: Address, group: str, topic: str, limit: int) -> list[KeyOfQueue]:
    """The busiest keys of one queue. Raises: as `call`."""
    found = call(server, LIST_KEYS(KeysQuery(limit), group=group, topic=topic))
    is_paused = bool(found.keys) and call(server, DESCRIBE_QUEUE(group=group, topic=topic)).paused
    return [KeyOfQueue(queue_name(group, topic), key, is_paused) for key in found.keys]


def print_keys(found: Sequence[KeyOfQueue], output: OutputFormat) -> None:
    """Print keys as a table or as JSON."""
    rows = list(map(_row, found))
    if output is not OutputFormat.JSON and found and is_too_wide(_HEADERS, rows):
        for one in found:
            _print_narrow(one)
    else:
        documents = [{"queue": queue, **asdict(key)} for queue, key, _ in found]
        print_list(output, documents, _HEADERS, rows, "no job waits for a key")


def _row(found: KeyOfQueue) -> list[Cell]:
    queue, key, _ = found
    first_job = [key.first_job, one_line(key.task or "-", 250), one_line(key.arguments or "-", _ARGUMENTS_SIZE)]
    limit = [one_line(key.limit or "-", 250), _cause(found)]
    return [key.hash, queue, key.backlog, key.holder_count, local_time(key.oldest_due_ms), *first_job, *limit]


def _cause(found: KeyOfQueue) -> str:
    """What the jobs of a key wait for, with the number that applies."""
    key = found.key
    cause = "the exclusive key"
    if found.is_paused:
        cause = "the paused queue"
    elif key.paused_until_ms is not None:
        cause = f"a pause until {local_time(key.paused_until_ms)}"
    elif key.waits_for == "place":
        cause = f"a place (of {key.max_in_progress})" if key.max_in_progress else "a place"
    elif key.waits_for == "rate":
        cause = f"the rate ({key.rate:.3g}/s)" if key.rate else "the rate"
    return f"{cause}, overridden" if key.overridden else cause


def _print_narrow(found: KeyOfQueue) -> None:
    """Print a key for a narrow terminal, where a table would fold the arguments by which the key is recognized."""
    queue, key, _ = found
    width = shutil.get_terminal_size().columns
    click.secho(one_line(f"{key.task or ''}({key.arguments or ''})", width), bold=True)
    click.echo(f"  {key.backlog:,} waiting since {local_time(key.oldest_due_ms)}, {key.holder_count:,} holding the key")
    click.echo(visible_line(f"  waits for {_cause(found)}" + (f", in the limit {key.limit}" if key.limit else "")))
    click.echo(visible_line(f"  key {key.hash}, first job {key.first_job} of queue {queue}"))
