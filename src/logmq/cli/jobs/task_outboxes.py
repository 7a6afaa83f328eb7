"""What `logmq task` says about jobs that reach no worker: those in outboxes, and those in unattended queues."""

from contextlib import suppress
from datetime import timedelta

import click

from logmq.api.admin.outboxes import cancel_rows
from logmq.cli.jobs.group_queues import counted_jobs, stall_warning
from logmq.cli.jobs.task_failures import suggest
from logmq.cli.output.terminal import Cell, print_table
from logmq.client.address import Address
from logmq.errors import LogMQError
from logmq.limits import UNATTENDED_TIME_MAX_MS
from logmq.remote.calls import call, over_http
from logmq.values.escaping import visible_line
from logmq.wire.http.outboxes import FORGET_OUTBOX, LIST_OUTBOXES, OutboxesQuery, OutboxLine, RefusedRow
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP
from logmq.wire.http.tasks import ApplicationQuery, queue_name
from logmq.wire.job_records import as_uuid

_LONG_WAIT_MS = 60_000


def outboxes_of(server: Address, group: str) -> list[OutboxLine]:
    """The outboxes of an application, by name."""
    return call(server, LIST_OUTBOXES(OutboxesQuery(group))).outboxes


def print_outboxes(outboxes: list[OutboxLine]) -> None:
    """Print a table of them, and their refused rows."""
    print_table(["OUTBOX", "BACKLOG", "OLDEST", "REFUSED", "RELAY"], list(map(_outbox_row, outboxes)))
    for outbox in outboxes:
        for row in outbox.refused_rows:
            click.secho(visible_line(f"{row.id}  {row.task or 'event'}  {row.topic}"), bold=True)
            click.echo(f"  {reason_of(row)}")


def _outbox_row(outbox: OutboxLine) -> list[Cell]:
    if outbox.backlog is None:
        return [outbox.name, "unknown", "-", outbox.refused, f"none for {_duration(outbox.unattended_ms)}"]
    age = _duration(outbox.oldest_age_ms or 0) if outbox.backlog else "-"
    return [outbox.name, outbox.backlog, age, outbox.refused, f"seen {_duration(outbox.unattended_ms)} ago"]


def warn_of_stalls(server: Address, group: str) -> None:
    """Say on standard error what keeps jobs from the workers, as far as this broker tells this user."""
    with suppress(LogMQError):
        for outbox in outboxes_of(server, group):
            _warn_of_outbox(outbox)
        for queue in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues:
            if queue.unattended_ms > UNATTENDED_TIME_MAX_MS:
                problem = f"has had no worker for {_duration(queue.unattended_ms)}"
                _warn(f"the queue {queue_name(group, queue.topic)} {problem}, with {counted_jobs(queue.ready)} ready")
            for stalled in queue.stalled_tasks:
                _warn(stall_warning(stalled, queue_name(group, queue.topic)))


def _warn_of_outbox(outbox: OutboxLine) -> None:
    application = ApplicationQuery(outbox.group)
    subject = f"the outbox {outbox.name}"
    if outbox.error is not None:
        _warn(f"{subject} has not been relayed for {_duration(outbox.unattended_ms)}: {outbox.error}")
    elif outbox.lacks_relay:
        _warn(f"{subject} has had no relay for {_duration(outbox.unattended_ms)}, so new jobs stay in the database")
        _warn("start a worker, or if the outbox is no longer used:")
        suggest(application, "workers", "--forget-outbox", outbox.name)
    elif (age_ms := outbox.oldest_age_ms or 0) > _LONG_WAIT_MS:
        _warn(f"{subject} has a backlog of {outbox.backlog:,}, which has waited for up to {_duration(age_ms)}")

    if outbox.unrelayed_topic is not None:
        remedy = "start a worker of their application"
        _warn(f"{subject} has old rows for {outbox.unrelayed_topic} that no relay moves; {remedy}")
    if outbox.refused:
        example = f", for example: {reason_of(outbox.refused_rows[0])}" if outbox.refused_rows else ""
        _warn(f"the broker refuses {outbox.refused:,} of the rows in {subject}{example}")
        _warn("they are tried again every 30 seconds; to list or cancel them:")
        suggest(application, "workers", "--outboxes")
        suggest(application, "cancel", "--refused")


def refused_rows(server: Address, group: str, target: str | None, queue: str | None) -> list[RefusedRow]:
    """The refused rows of an application. `target` is the name of a task, or the id of a row."""
    rows = [row for outbox in outboxes_of(server, group) for row in outbox.refused_rows]
    rows = [row for row in rows if queue in {None, queue_name(group, row.topic)}]
    return [row for row in rows if target is None or (as_uuid(target) or target) in {row.id, row.task}]


def refused_job(server: Address, group: str, job: str) -> RefusedRow | None:
    """The row of the job with this uuid, if the broker says that it is refused."""
    with suppress(LogMQError):
        return next(iter(refused_rows(server, group, job, None)), None) if as_uuid(job) else None
    return None


def cancel(server: Address, group: str, rows: list[RefusedRow]) -> int:
    """Have a relay delete refused rows, and return their number."""
    outboxes = outboxes_of(server, group)
    return over_http(server, lambda link: cancel_rows(link.call, outboxes, {row.id for row in rows}))


def forget(server: Address, group: str, name: str) -> bool:
    """Stop expecting a relay for an outbox. Returns whether the application has one with this name."""
    if all(outbox.name != name for outbox in outboxes_of(server, group)):
        return False
    call(server, FORGET_OUTBOX(group=group, outbox=name))
    return True


def reason_of(row: RefusedRow) -> str:
    """Why the broker refuses a row, on one line."""
    return visible_line(row.reason or "its next try will tell the reason")


def _warn(text: str) -> None:
    click.echo(visible_line(text), err=True)


def _duration(duration_ms: int) -> str:
    seconds = duration_ms // 1000
    return f"{seconds}s" if seconds < 120 else str(timedelta(seconds=seconds))
