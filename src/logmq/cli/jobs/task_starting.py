"""`logmq task enqueue`, `run` and `rerun`, which each start a new job by hand."""

import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

import click
import msgspec

from logmq.api.task_queue.applications import queue_topic
from logmq.cli.exits import ExitCode
from logmq.cli.jobs import task_job
from logmq.cli.jobs.group_queues import wait_timeout_option
from logmq.cli.jobs.merged_jobs import has_header
from logmq.cli.jobs.prospects import prospect_after
from logmq.cli.jobs.task_applications import (
    application_option,
    queues_of_task,
    require_intended_application,
    suggest_or_name_others,
    workers_of,
)
from logmq.cli.jobs.task_selection import is_job_id, locate_job, queue_option
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, argument, confirm_or_exit, format_option, stacked, yes_option
from logmq.cli.options.typed_names import NameOf, suggest_names
from logmq.cli.output.terminal import print_json
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost, ProtocolViolation
from logmq.client.listings import NoListing, listed_schedules
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError, Unavailable
from logmq.records.job_headers import AFTER
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.queues import DESCRIBE_JOB, RERUN_JOB, JobAnswer
from logmq.wire.http.schedules import RUN_SCHEDULE, TASK_SCHEDULE_PREFIX, ScheduleAnswer
from logmq.wire.http.tasks import queue_name
from logmq.wire.job_records import as_uuid, task_in
from logmq.wire.jobs import JobId

_SCHEDULES_SHOWN_MAX = 10


class Json(click.ParamType):
    """A JSON array or object. Its items keep their exact text, so that no number is rounded."""

    name = "json"

    def __init__(self, kind: Any, example: str) -> None:
        self._kind = kind
        self._example = example

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse the text. Raises: BadParameter."""
        try:
            return msgspec.json.decode(value, type=self._kind)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise click.BadParameter(f"{error}; write JSON such as '{self._example}'") from None


class _Started(NamedTuple):
    """A job that a command has enqueued. The broker does not return the uuid of a schedule's job."""

    task: str
    topic: str
    id: str
    uuid: str | None


def _only_value(_context: click.Context, _option: click.Parameter, values: Sequence[Any]) -> Any:
    """The value of an option, if it is given. Raises: BadParameter: it is repeated."""
    if len(values) > 1:
        raise click.BadParameter("it is repeated; put all arguments into one")
    return values[0] if values else None


_arguments_option = partial(click.option, multiple=True, callback=_only_value)
_name_argument = argument("name", type=NameOf("task"), help="The task's full name.")
_start_options = stacked(
    click.option("--wait", is_flag=True, help="Wait for the job, and print its result as `logmq task wait` does."),
    wait_timeout_option,
    application_option,
    server_option,
    format_option,
)


@click.command()
@_name_argument
@_arguments_option("--args", type=Json(list[msgspec.Raw], '[7, "text"]'), help="Positional arguments, as a JSON array.")
@_arguments_option(
    "--kwargs", type=Json(dict[str, msgspec.Raw], '{"order_id": 7}'), help="Keyword arguments, as a JSON object."
)
@click.option(
    "--queue",
    type=NameOf("queue"),
    metavar="NAME",
    help="The queue for the job. By default the one that the task declares, or else that of its earlier jobs.",
)
@yes_option
@_start_options
def enqueue(
    name: str,
    args: list[msgspec.Raw] | None,
    kwargs: dict[str, msgspec.Raw] | None,
    queue: str | None,
    yes: bool,
    group: str,
    server: Address,
    **reporting: Any,
) -> None:
    """Enqueue a job of a task, and print its uuid.

    \b
        logmq task enqueue shop.send_receipt --args '[7]' --kwargs '{"copy": true}' --wait

    Like `remote_task`, this does not import the task. So only the worker checks the name and the arguments, no
    middleware runs here, and the job lacks the priority and expires of the task's decorator.

    If a name looks like a typo, the command asks for confirmation. Without a terminal, it then needs --yes.
    """
    from logmq.api.client import Client  # noqa: PLC0415 - the other subcommands do not need the Python API

    _check_waiting(**reporting)
    queue = _choose_queue(server, group, name) if queue is None else queue_name(group, queue)
    try:
        client = Client(server, application=group)
        task = client.remote_task(name).using(queue=queue)
        task.bind(*args or [], **kwargs or {})  # valid JSON may have values that no job can store, such as 1e999
    except (TypeError, ValueError) as error:
        raise click.UsageError(str(error)) from None

    require_intended_application(server, group, name)
    has_typo = suggest_names()  # first, since the job makes its task and its queue exist
    if has_typo and not yes:
        if not (sys.stdin.isatty() and sys.stderr.isatty()):
            raise click.UsageError("nothing was enqueued; if the name is right, pass --yes")
        confirm_or_exit("Enqueue the job anyway?", "nothing was enqueued")
    with client, _noting_lost_answer(group, name):
        job = task.enqueue(*args or [], **kwargs or {})
    _report(server, group, _Started(name, queue_topic(queue, group), job.id, job.uuid), **reporting)


def _choose_queue(server: Address, group: str, task: str) -> str:
    """The queue for a job if the user has named none. Raises: UsageError: the task has several."""
    declared = {worker.task_queues[task] for worker in workers_of(server, group) if task in worker.task_queues}
    queues = sorted(declared) or queues_of_task(server, group, task)
    if len(queues) > 1:
        known = f"the broker knows {task} in the queues {', '.join(queues)}"
        raise click.UsageError(visible_line(f"{known}; choose one with --queue"))
    return queues[0] if queues else "default"


@click.command()
@argument("name", type=NameOf("task"), help="The full name of a task, or the name of a schedule.")
@queue_option
@_start_options
def run(name: str, queue: str | None, group: str, server: Address, **reporting: Any) -> None:
    """Run a scheduled task now, and print the job's uuid.

    This is for a task with `cron` or `every`, and for a schedule from `mq.schedule`. Give the name of that schedule, or
    that of its task if the task has no other. The job is the same as that of a tick, and the next tick stays as it is.
    """
    _check_waiting(**reporting)
    schedule = _find_schedule(server, group, queue, name)
    task = _task_of(schedule)
    with _noting_lost_answer(group, task):
        placed = call(server, RUN_SCHEDULE(topic=schedule.topic, schedule=schedule.name))

    id = str(JobId(placed.partition, placed.offset))
    _report(server, group, _Started(task or name, schedule.topic, id, uuid=None), **reporting)


def _find_schedule(server: Address, group: str, queue: str | None, name: str) -> ScheduleAnswer:
    """The schedule in the decorator of this task, or else the one with this name, or else the one that calls this task.

    Raises: SystemExit: there is none. UsageError: there are several.
    """
    schedules = [
        one
        for one in call(server, lambda link: listed_schedules(link, None, messages=True))
        if is_task_queue(group, one.topic) and queue in {None, one.topic, queue_name(group, one.topic)}
    ]
    declared = [one for one in schedules if one.name == TASK_SCHEDULE_PREFIX + name]
    named = [one for one in schedules if one.name == name]
    found = declared or named or [one for one in schedules if _task_of(one) == name]
    if len(found) == 1:
        return found[0]

    names = sorted({one.name for one in found})
    if len(names) > 1:
        shown = ", ".join(names[:_SCHEDULES_SHOWN_MAX])
        rest = " (`logmq schedule list` has the others)" if len(names) > _SCHEDULES_SHOWN_MAX else ""
        raise click.UsageError(f"task {name} has {len(names)} schedules; name the one to run: {shown}{rest}")
    if found:
        queues = " and ".join(queue_name(group, one.topic) for one in found)
        raise click.UsageError(f"task {name} has a schedule in the queues {queues}; choose one with --queue")

    advice = "a worker sets the schedule when it starts, and `logmq task enqueue` starts any other task"
    where = "" if queue is None else f" in the queue {queue}"
    click.echo(visible_line(f"logmq: {group} has no schedule for the task {name}{where}; {advice}"), err=True)
    suggest_or_name_others(server, group)
    raise SystemExit(ExitCode.REFUSED)


def _task_of(schedule: ScheduleAnswer) -> str | None:
    """The task that a schedule calls. None if only its message would tell, and this user may not read that."""
    if schedule.name.startswith(TASK_SCHEDULE_PREFIX):
        return schedule.name.removeprefix(TASK_SCHEDULE_PREFIX)
    if schedule.message is msgspec.UNSET or not isinstance(schedule.message.value, str):
        return None
    return task_in(schedule.message.value.encode())


@click.command()
@task_job.uuid_argument
@queue_option
@yes_option
@_start_options
def rerun(uuid: str, queue: str | None, yes: bool, group: str, server: Address, **reporting: Any) -> None:
    """Run an ended job again, and print the new job's uuid.

    The broker copies the job with its arguments, and its secrets stay masked. The copy has no due time, expiry, parents
    or deduplication id. The original stays as it is; to give a failed job new attempts instead, use `logmq task retry`.

    If the job had parents, the command asks for confirmation, since the copy cannot read their results.
    """
    _check_waiting(**reporting)
    if as_uuid(uuid) is None and not is_job_id(uuid):
        advice = "to start a task by its name, use `logmq task run` or `logmq task enqueue`"
        raise click.UsageError(visible_line(f"{uuid} is neither the uuid nor the id of a job; {advice}"))
    topic, id = locate_job(server, group, queue, uuid)
    original = call(server, DESCRIBE_JOB(group=group, topic=topic, job=id))
    if has_header(original, AFTER) and original.has_ended:  # the broker refuses any other state
        _confirm_without_parents(uuid, is_confirmed=yes)

    with _noting_lost_answer(group, original.task):
        copy = call(server, RERUN_JOB(group=group, topic=topic, job=id))
    _report(server, group, _Started(copy.task, topic, copy.id, copy.uuid), **reporting)


def _confirm_without_parents(job: str, *, is_confirmed: bool) -> None:
    """Warn that the copy of a job lacks the job's parents, and ask whether to go on.

    Raises: UsageError: there is no terminal to ask on. SystemExit: the answer is no.
    """
    click.echo(f"job {job} had parents; a copy has none, so `parents()` gives it no results", err=True)
    if is_confirmed:
        return
    if not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal; pass --yes to go ahead")
    confirm_or_exit("Run it again without its parents?", "nothing was enqueued")


@contextmanager
def _noting_lost_answer(group: str, task: str | None) -> Iterator[None]:
    """Add advice to an error of this block that leaves open whether the broker has stored the new job."""
    try:
        yield
    except (ConnectionLost, ProtocolViolation, NoListing, Unavailable) as error:
        search = ["logmq", "task", "jobs", "--application", group, *(["--task", task] if task else [])]
        error.add_note(
            f"the job may already have been created; before you try again, look for it with: {shlex.join(search)}"
        )
        raise


def _check_waiting(*, wait: bool, timeout_ms: int | None, output: OutputFormat) -> None:
    """Check the options for waiting, before a job is enqueued. Raises: UsageError."""
    if timeout_ms is not None and not wait:
        raise click.UsageError("--timeout needs --wait")


def _report(
    server: Address, group: str, job: _Started, *, wait: bool, timeout_ms: int | None, output: OutputFormat
) -> None:
    """Print the new job, or wait for it and print its result. Raises: SystemExit if it ends without a result."""
    queue = queue_name(group, job.topic)
    found = _look_up(server, group, job)
    uuid = job.uuid or (None if found is None else found.uuid)
    reference = uuid or job.id
    prospect = None if found is None else call(server, lambda link: prospect_after(link, group, job.topic, found))
    if prospect is not None and prospect.merged_into is not None:
        lines = [f"merged the call of {job.task} into job {prospect.merged_into}, so it does not run separately"]
        subject = "that job"
    else:
        lines = [f"enqueued {job.task} in queue {queue}, as job {reference if wait else job.id}"]
        subject = "the job"
    if prospect is not None and prospect.news:
        lines.append(f"{subject} {prospect.news}")
    for line in lines:
        click.echo(visible_line(line), err=True)

    if wait:
        task_job.wait_and_print(server, group, job.topic, job.id, timeout_ms, output)
    elif output is OutputFormat.JSON:
        print_json({"id": job.id, "uuid": uuid, "task": job.task, "queue": queue, "topic": job.topic})
    else:
        click.echo(reference)


def _look_up(server: Address, group: str, job: _Started) -> JobAnswer | None:
    """The state of a new job, or None if this user cannot get it. The job is enqueued in either case."""
    try:
        return call(server, DESCRIBE_JOB(group=group, topic=job.topic, job=job.id))
    except LogMQError as error:
        if job.uuid is None:
            click.echo(visible_line(f"cannot read the job's uuid, so only its id is shown: {error}"), err=True)
        return None
