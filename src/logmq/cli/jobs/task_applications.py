"""Points `logmq task` to the right application, when the one that it has asked about lacks what was wanted."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import wraps
from typing import Any, cast

import click
from click.core import ParameterSource

from logmq.cli.options.typed_names import NameOf, suggest_names
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.listings import listed_queues
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError, UnknownGroup, UnknownJob, UnknownQueue
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.outboxes import LIST_OUTBOXES, OutboxLine
from logmq.wire.http.queues import FIND_JOB, QueueLine
from logmq.wire.http.tasks import DEFAULT_GROUP, LIST_TASKS, LIST_WORKERS, ApplicationQuery, WorkerLine, queue_name
from logmq.wire.job_records import as_uuid

_NAMED_MAX = 20
_ADVICE = "pass --application with its name"


def application_option[F: Callable[..., Any]](command: F) -> F:
    """Adds `--application`, and names the others in an error about an unknown job, queue or application."""

    @wraps(command)
    def run(**options: Any) -> None:
        try:
            command(**options)
        except ServerError as error:
            is_unknown = isinstance(error, UnknownGroup | UnknownJob | UnknownQueue)
            uuid = as_uuid(options.get("uuid") or options.get("target"))
            if is_unknown and (hint := _hint(options["server"], options["group"], uuid)):
                reason = error.reason
                if uuid is not None and isinstance(error, UnknownGroup):  # creating that group would not help
                    reason = f"application {options['group']} has no job {uuid}"
                raise ServerError(error.code, f"{reason}; {hint}") from error
            raise

    help = "The application's name, or a group such as django or celery."
    option = click.option(
        "group",
        "--group",
        "--application",
        type=NameOf("group"),
        default=DEFAULT_GROUP,
        metavar="NAME",
        envvar="LOGMQ_APPLICATION",
        show_envvar=True,
        help=help,
    )
    return cast(F, option(run))


def require_intended_application(server: Address, group: str, task: str) -> None:
    """Keep a command from creating the default application only because the user has not named another.

    Raises: UsageError: the default application has no queue, and another has the task or is the only one.
    """
    if _is_application_named():
        return
    existing = {one.group for one in _task_queues(server)}
    if group in existing:
        return

    others = _others(group, existing)
    likely = others if len(others) == 1 else [name for name in others if queues_of_task(server, name, task)]
    if likely:
        problem = f"no application was named, and the default application {group} does not exist"
        advice = " or ".join(f"--application {name}" for name in likely)
        raise click.UsageError(visible_line(f"{problem}; pass {advice}, or create it with --application {group}"))


def meant_applications(server: Address, group: str, task: str | None) -> list[str]:
    """The applications that a user who has named none has probably meant, since the default lacks what was asked."""
    if _is_application_named():
        return []
    existing = {one.group for one in _task_queues(server)}
    if task is None:
        return [] if group in existing else _others(group, existing)
    if queues_of_task(server, group, task):
        return []
    return [name for name in _others(group, existing) if queues_of_task(server, name, task)]


def may_mean_another_application(server: Address, group: str) -> bool:
    """Whether the user has named no application, although the broker has one other than the default."""
    return not _is_application_named() and any(one.group != group for one in _task_queues(server))


def _is_application_named() -> bool:
    return click.get_current_context().get_parameter_source("group") is not ParameterSource.DEFAULT


def queues_of_task(server: Address, group: str, task: str) -> list[str]:
    """The names of the queues in which an application lists a task; none if its tasks cannot be listed."""
    with suppress(LogMQError):
        tasks = call(server, LIST_TASKS(ApplicationQuery(group))).tasks
        queues = {queue for one in tasks if one.task == task for queue in one.queues}
        if queues:  # the group may also work on other topics, to which no task can be sent
            own = {queue_name(group, one.topic) for one in _task_queues(server) if one.group == group}
            return sorted(queues & own)
    return []


def workers_of(server: Address, group: str) -> list[WorkerLine]:
    """The connected workers of an application; none if they cannot be listed."""
    with suppress(LogMQError):
        return call(server, LIST_WORKERS(ApplicationQuery(group))).workers
    return []


def name_others(server: Address, group: str) -> None:
    """After an empty answer, say which other applications there are."""
    if hint := _hint(server, group, None):
        click.echo(hint, err=True)


def suggest_or_name_others(server: Address, group: str) -> None:
    """After an empty answer, say which name was probably meant, or else which other applications there are."""
    if not suggest_names():
        name_others(server, group)


def name_others_with_workers(server: Address, group: str) -> None:
    """Name the other applications that have workers, or all others if none has."""
    if names := _others(group, [one.group for one in _task_queues(server) if one.worker_count]):
        click.echo(f"another application has workers; {_ADVICE}: {visible_line(', '.join(names))}", err=True)
    else:
        suggest_or_name_others(server, group)


def _hint(server: Address, group: str, uuid: str | None) -> str | None:
    outboxes: list[OutboxLine] = []
    with suppress(LogMQError):
        outboxes = call(server, LIST_OUTBOXES()).outboxes
    names = _others(group, [one.group for one in _task_queues(server)] + [one.group for one in outboxes])
    if uuid is None:
        return f"for another application, {_ADVICE}: {visible_line(', '.join(names))}" if names else None

    refusing = {one.group for one in outboxes if any(row.id == uuid for row in one.refused_rows)}
    owner = next((name for name in names if name in refusing or _has_job(server, name, uuid)), None)
    return None if owner is None else f"another application has this job; {_ADVICE}: {visible_line(owner)}"


def _others(group: str, names: Iterable[str]) -> list[str]:
    return sorted({*names} - {group})[:_NAMED_MAX]


def _task_queues(server: Address) -> list[QueueLine]:
    """The queues of all applications; none if they cannot be listed, since a hint must not make its command fail."""
    with suppress(LogMQError):
        return [one for one in call(server, listed_queues) if is_task_queue(one.group, one.topic)]
    return []


def _has_job(server: Address, group: str, uuid: str) -> bool:
    try:
        call(server, FIND_JOB(group=group, job=uuid))
    except LogMQError:
        return False
    return True
