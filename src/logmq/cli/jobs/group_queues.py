"""The parts of `logmq group` that are about queues: their counts, their jobs and their controls."""

import json
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any, get_args

import click
from msgspec import Raw
from msgspec.structs import asdict, replace

from logmq.cli.exits import ExitCode
from logmq.cli.jobs.prospects import SAMPLE_SIZE, JobRef, prospects_of, sample_of_queue, summed_up
from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import (
    CountParameter,
    OutputFormat,
    Quantity,
    argument,
    ask_to_delete,
    format_option,
    parse_seconds,
    yes_option,
)
from logmq.cli.options.typed_names import NameOf, suggest_before_creating
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, print_json, print_table, text_of, visible_text
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.client.listings import listed_jobs
from logmq.errors import NotAuthorized, UnknownGroup
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.celery_messages import arguments_in
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import (
    CANCEL_JOBS,
    DESCRIBE_JOB,
    LIST_QUEUES_OF_GROUP,
    PAUSE_QUEUE,
    RESUME_QUEUE,
    RETRY_JOBS,
    JobAnswer,
    JobQuery,
    JobsQuery,
    JobsToCancel,
    JobsToRetry,
    QueueAnswer,
    skipped_warning,
)
from logmq.wire.http.records import RecordAnswer, bytes_of
from logmq.wire.job_records import JobRecord
from logmq.wire.job_state import COUNTED_STATES, CountedState, DroppedState, RetriedState, StalledTask, run_count
from logmq.wire.unset_marks import hide_marks

STATE_HEADERS = [state.upper() for state in COUNTED_STATES]
_PREVIEW_SIZE = 40
_TASK_SIZE = 80
_ERROR_SIZE = 200
_TRACEBACK = "\nTraceback (most recent call last):"

# The exit codes with which `wait` tells what became of a job. They differ from those for the command's own failures.
FAILED_CODE = 4
CANCELLED_CODE = 5
NOT_DONE_CODE = 6
UNFINISHED_CODE = 124  # as for timeout(1)

group_argument = argument("name", type=NameOf("group"), metavar="GROUP", help="The group's name.")
_IF_STATE_HELP = "Change nothing unless all these jobs are still in this state."
fresh_option = click.option(
    "--fresh", is_flag=True, help="Drop their bookmarks, so that they start from the beginning."
)
out_of_order_option = click.option(
    "--out-of-order", is_flag=True, help="Also retry events that later events of their keys have overtaken."
)
_ids_argument = argument("ids", nargs=-1, metavar="[ID]...", help="The ids of jobs, such as 0-17, or their uuids.")
_id_argument = argument("id", metavar="ID", help="The job's id, such as 0-17, its uuid, or a receipt.")


def state_choice(accepted: object) -> click.Choice:
    """The type of an option for the states in the Literal `accepted`."""
    return click.Choice(get_args(accepted))


def topic_of(server: Address, group: str, name: str) -> str:
    """The topic that a command means. A queue of tasks can also be given by its own name, such as `default`."""
    try:
        topics = {queue.topic for queue in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues}
    except UnknownGroup, NotAuthorized:
        return name
    task_topic = f"{group}.queue.{name}"
    return task_topic if name not in topics and task_topic in topics else name


# -- describing --------------------------------------------------------------------------------------------------------


def print_queues(queues: Sequence[QueueAnswer]) -> None:
    """Print the counts of some queues, their workers and their problems."""
    print_table(["TOPIC", *STATE_HEADERS, "READY SINCE", "NEXT DUE"], list(map(_queue_row, queues)))
    workers = [
        (worker.name, queue.topic, worker.running, local_time(worker.since_ms))
        for queue in queues
        for worker in queue.workers
    ]
    if workers:
        click.echo()
        print_table(["WORKER", "TOPIC", "RUNNING", "SINCE"], workers)
    letter_topics = [one.dead_letter_topic for one in queues if one.failed and one.dead_letter_topic]
    notes = [f"copies of the failed jobs are in {topic}" for topic in letter_topics]
    notes += [f"{one.topic} is paused" for one in queues if one.paused]
    notes += [f"{one.topic} starts at most {one.rate_limit:g} jobs per second" for one in queues if one.rate_limit]
    notes += [_key_wait_note(one) for one in queues if one.oldest_key_wait_ms is not None]
    notes += [f"problem in {one.topic}: {problem}" for one in queues for problem in one.problems]
    if notes:
        click.echo(visible_text("\n".join(["", *notes])))
    for queue in queues:
        for stalled in queue.stalled_tasks:
            click.echo(visible_text(stall_warning(stalled, queue.topic)), err=True)


def _key_wait_note(queue: QueueAnswer) -> str:
    command = shlex.join(["logmq", "group", "keys", queue.group, queue.topic])
    return f"a job of {queue.topic} has waited for its key since {local_time(queue.oldest_key_wait_ms)}; see: {command}"


def stall_warning(stalled: StalledTask, queue: str) -> str:
    """The warning for a task whose jobs make no progress."""
    example = f"job {stalled.example} of {queue} has come back {stalled.returns:,} times without a new bookmark"
    return f"{stalled.task} has {counted_jobs(stalled.jobs)} without progress: {example}"


def state_cells(counts: Mapping[str, Any]) -> list[Cell]:
    """The cells under `STATE_HEADERS`."""
    return [counts[state] for state in COUNTED_STATES]


def _queue_row(queue: QueueAnswer) -> Sequence[Cell]:
    since, due = local_time(queue.oldest_ready_ms), local_time(queue.next_due_ms)
    return queue.topic, *state_cells(asdict(queue)), since, due


# -- jobs --------------------------------------------------------------------------------------------------------------


@click.command()
@group_argument
@topic_argument
@click.option(
    "states", "--state", type=state_choice(CountedState), multiple=True, help="Only this state; can be repeated."
)
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of jobs in each state.")
@click.option("--search", metavar="TEXT", default="", help="Only jobs with this text in their message or error.")
@click.option("--tasks", is_flag=True, help="Add the column TASK also if the output is not a terminal.")
@server_option
@format_option
def jobs(
    name: str,
    topic: str,
    states: tuple[CountedState, ...],
    limit: int,
    search: str,
    tasks: bool,
    server: Address,
    output: OutputFormat,
) -> None:
    """List the unfinished and the failed jobs in a queue.

    TIME is when a job became ready, is due, started or failed. The JSON format has the whole messages.

    A waiting job waits for its key or a parent.
    """
    topic = topic_of(server, name, topic)
    kind: type[list[Any]] = list[dict[str, Any]] if output is OutputFormat.JSON else list[JobAnswer]

    async def listed(link: HttpLink) -> dict[str, tuple[list[Any], bool]]:
        queries = [JobsQuery(state, search=search) for state in states or COUNTED_STATES]
        return {query.state: await listed_jobs(link, name, topic, query, limit, kind) for query in queries}

    pages = call(server, listed)
    found = [job for page, _ in pages.values() for job in page]
    if output is OutputFormat.JSON:
        print_json(found)
    elif found:
        _print_jobs(found, with_tasks=tasks or sys.stdout.isatty())
    else:
        matching = " with this text" if search else ""
        click.echo(f"there are no {' or '.join(states) or 'unfinished'} jobs{matching}", err=True)
    if cut := [state for state, (_, has_more) in pages.items() if has_more]:
        click.echo(f"... there are more {' and '.join(cut)} jobs; raise --limit to see them", err=True)


@click.command()
@group_argument
@topic_argument
@_id_argument
@click.option("--history", is_flag=True, help="Also list its attempts, if the queue keeps records.")
@server_option
@format_option
def job(name: str, topic: str, id: str, history: bool, server: Address, output: OutputFormat) -> None:
    """Show a job's state, progress, result and error.

    A job is finished if it has ended, and no record says how. For a task, GROUP is the name of its
    application, tasks by default, and TOPIC can be the name of its queue:

    \b
        logmq group job tasks default 0-17
    """
    request = DESCRIBE_JOB(JobQuery(history=history), group=name, topic=topic_of(server, name, topic), job=id)
    if output is OutputFormat.JSON:
        print_json(call(server, request.with_answer(dict)))
        return
    print_job(call(server, request), is_for_a_person=history or sys.stdout.isatty())


def print_job(found: JobAnswer, *, is_for_a_person: bool = True) -> None:
    """Print all that is known about a job. A script gets fewer columns and lines."""
    row = replace(found, error=None)
    if is_for_a_person and not found.in_queue and found.ended is not None:
        row = replace(row, attempts=found.ended.attempts)
    _print_jobs([row], with_tasks=is_for_a_person)
    last_attempt = found.history[-1] if found.history else found.ended
    if is_for_a_person and last_attempt is not None and last_attempt.release:
        click.echo(f"\nrelease: {one_line(last_attempt.release, 250)}")
    if is_for_a_person and found.tree is not None:
        enqueuer = "" if found.enqueued_by is None else f"\nenqueued by: {found.enqueued_by}"
        click.echo(visible_text(f"\ntree: {found.tree}{enqueuer}"))
    _print_progress(found, with_runs=is_for_a_person)
    if found.outcome == "done":
        click.echo(visible_text(f"\nresult: {_json_text(found.result)}"))
    if found.result_problem is not None:
        click.echo(visible_text(f"\nproblem: {found.result_problem}"))
    for line in _why_it_waits(found, is_for_a_person=is_for_a_person):
        click.echo(visible_text(f"\n{line}"))
    if found.error:
        click.echo(visible_text(f"\n{found.error}"))
    elif is_for_a_person and (ended := found.ended) and ended.error and ended.outcome in {"failed", "retried"}:
        click.echo(visible_text(f"\n{ended.error}"))  # the job has left its queue, without a dead letter
    if found.history:
        click.echo()
        print_table(
            ["ATTEMPT", "OUTCOME", "STARTED", "ENDED", "WORKER", "ERROR"], list(map(_attempt_row, found.history))
        )
    if found.ended is not None and found.ended.duplicate_of is not None:
        click.echo(f"job {found.id} was a duplicate of job {found.ended.duplicate_of}", err=True)
    if found.outcome == "cancelled":
        rest = ", and its worker has yet to stop it" if found.in_queue else ""
        click.echo(f"job {found.id} was cancelled{rest}", err=True)


def _print_progress(job: JobAnswer, *, with_runs: bool) -> None:
    counts = job.ended or job
    if with_runs and (counts.snoozes or counts.interruptions):
        click.echo(f"\nruns: {run_count(counts):,} ({counts.snoozes:,} snoozed, {counts.interruptions:,} interrupted)")
    if job.bookmark is not None:
        click.echo(visible_text(f"\nbookmark: {_json_text(job.bookmark)}"))
    if job.progress is not None:
        click.echo(visible_text(f"\nprogress: {_json_text(job.progress)}"))


def _why_it_waits(job: JobAnswer, *, is_for_a_person: bool) -> list[str]:
    """Scripts may rely on the lines for `waits_for` and `snooze_reason`."""
    lines = [f"waits for {job.waits_for}"] if job.waits_for else []
    if is_for_a_person and job.wait_reason and not job.waits_for:
        return [job.wait_reason]
    if job.snooze_reason:
        lines.append(f"snoozed: {job.snooze_reason}")
    return lines


def _attempt_row(record: JobRecord) -> list[Cell]:
    times = map(local_time, (record.started_ms, record.finished_ms))
    error = None if record.outcome == "done" else record.error  # it is that of an earlier attempt
    return [record.attempts, record.outcome, *times, record.worker or "-", first_line(error)]


def first_line(error: str | None) -> str:
    """An error without its traceback, for a table."""
    return one_line((error or "-").partition(_TRACEBACK)[0], _ERROR_SIZE)


wait_timeout_option = click.option(
    "timeout_ms",
    "--timeout",
    type=Quantity("time", parse_seconds, "0 or 30s"),
    help="Give up after this long; by default it waits without a limit.",
)


@click.command()
@group_argument
@topic_argument
@_id_argument
@wait_timeout_option
@server_option
@format_option
def wait(name: str, topic: str, id: str, timeout_ms: int | None, server: Address, output: OutputFormat) -> None:
    """Wait until a job has ended, and print its result.

    The exit code is 4 if the job has failed its last attempt or its result has a problem, 5 if it was cancelled or has
    expired, and 124 if the time is over. The code is 0 if the job is done, was a duplicate, or has ended without a
    record. The JSON format has the whole job.

    \b
        logmq group wait tasks default 0-17 --timeout 1m
    """
    suggest_before_creating()  # it waits for a queue that does not exist yet
    topic = topic_of(server, name, topic)
    timeout_s = inf if timeout_ms is None else timeout_ms / 1000
    answer = wait_for_end(server, name, topic, id, timeout_s)
    if answer is not None and output is OutputFormat.JSON:
        print_json(decode_answer(answer, dict))
    print_end(id, answer, timeout_s, output, needs_done=False)


def wait_for_end(server: Address, group: str, topic: str, id: str, timeout_s: float) -> Raw | None:
    """The job as JSON, once it has ended or the time is over; None if its queue still does not exist then."""
    from logmq.remote.job_waiting import wait_for_job  # noqa: PLC0415 - it loads the Python API

    return call(server, lambda link: wait_for_job(link, group, topic, id, timeout_s))


def print_end(id: str, answer: Raw | None, timeout_s: float, output: OutputFormat, *, needs_done: bool) -> None:
    """Print what `wait_for_end` has returned, except as JSON. Raises: SystemExit if the job has no result.

    With `needs_done`, the exit code is 0 only for a job that is known to be done.
    """
    if answer is None:
        click.echo(f"job {id} has not ended within {timeout_s:g} s: no worker has asked for it", err=True)
        raise SystemExit(UNFINISHED_CODE)

    found = decode_answer(answer, JobAnswer)
    if found.result_problem is not None:
        click.echo(visible_text(f"job {found.id} is done, but {found.result_problem}"), err=True)
        raise SystemExit(FAILED_CODE)
    if found.outcome == "done" and output is not OutputFormat.JSON:
        _print_result(found.result)
    if found.outcome != "done":
        code, news = _ending_of(found, timeout_s)
        if code == ExitCode.OK and needs_done and found.state != "done":
            code = NOT_DONE_CODE
        click.echo(visible_text(f"job {found.id} {news}"), err=True)
        raise SystemExit(code)


def _ending_of(job: JobAnswer, timeout_s: float) -> tuple[int, str]:
    """The exit code for a job without a result, and what to say about it."""
    if job.state == "failed" and job.in_queue:
        return FAILED_CODE, f"has failed: {job.error or 'its error is not known'}"
    if job.ended is not None and job.ended.outcome == "failed":  # in a group without dead letters, or of Celery
        return FAILED_CODE, f"has failed: {job.ended.error}"
    if job.state == "cancelled" and job.in_queue:
        return UNFINISHED_CODE, f"has not ended within {timeout_s:g} s: it was cancelled, but is still running"
    if job.in_queue:
        news = f"it is {job.state}" if job.waits_for is None else f"it waits for {job.waits_for}"
        return UNFINISHED_CODE, f"has not ended within {timeout_s:g} s: {job.wait_reason or news}"
    if job.ended is not None and job.ended.outcome == "expired":
        return CANCELLED_CODE, f"has expired: {job.ended.error}"
    if job.outcome == "cancelled":
        return CANCELLED_CODE, "was cancelled"
    if job.ended is not None and job.ended.duplicate_of is not None:
        return ExitCode.OK, f"has no result: it was a duplicate of job {job.ended.duplicate_of}"
    if job.ended is not None and job.ended.outcome == "acknowledged":
        return UNFINISHED_CODE, "was acknowledged, and may still run or have failed; ask Celery's result backend"
    if job.ended is not None and job.ended.outcome == "retried":
        reason = job.ended.error or "its task has asked for that"
        code = NOT_DONE_CODE if job.uuid is None else UNFINISHED_CODE  # without a uuid, the new job cannot be found
        return code, f"was acknowledged, and is retried by Celery in a new job: {reason}"
    return ExitCode.OK, f"is {job.state}, and has no result"


def _print_result(result: object) -> None:
    """Print a string as it is, and any other value as JSON."""
    text = result if isinstance(result, str) else _json_text(result)
    click.echo(visible_text(text) if sys.stdout.isatty() else text.encode(), nl=not text.endswith("\n"))


def _json_text(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def _print_jobs(found: Sequence[JobAnswer], *, with_tasks: bool) -> None:
    show_value = _arguments_or_value_of if with_tasks else _value_of
    columns: dict[str, list[Cell]] = {
        "ID": [job.id for job in found],
        "STATE": [job.state for job in found],
        "ATTEMPTS": [job.attempts for job in found],
        "PRIORITY": [_priority_of(job.record) for job in found],
        "TIME": [local_time(job.time_ms) for job in found],
        "WORKER": [job.worker or "-" for job in found],
        "TASK": [one_line(_task_of(job.record), _TASK_SIZE) for job in found],
        "VALUE": [one_line(show_value(job.record), _PREVIEW_SIZE) for job in found],
        "ERROR": [first_line(job.error) for job in found],
    }
    if not with_tasks:  # scripts rely on the position of VALUE
        del columns["TASK"]
    shown = {header: cells for header, cells in columns.items() if set(cells) != {"-"}}
    print_table(list(shown), list(zip(*shown.values(), strict=True)))


def _priority_of(record: RecordAnswer | None) -> str:
    from logmq.records.job_headers import PRIORITY  # noqa: PLC0415 - it loads the settings

    values = [] if record is None else [bytes_of(one.value) for one in record.headers if one.name == PRIORITY]
    return one_line(text_of(values[0]), _PREVIEW_SIZE) if values and values[0] else "-"


def _task_of(record: RecordAnswer | None) -> str:
    """The name of a task, which Celery has in a header and Django in the value."""
    if record is None:
        return "-"
    envelope = next((one.value for one in record.headers if one.name == "celery"), None)
    with suppress(ValueError, TypeError, KeyError, RecursionError):
        fields = json.loads(envelope)["headers"] if isinstance(envelope, str) else json.loads(record.value)
        if isinstance(fields["task"], str) and fields["task"].isprintable():
            return fields["task"]
    return "-"


def _arguments_or_value_of(record: RecordAnswer | None) -> str:
    """A body of Celery may be pickled, and may have what the description of its arguments hides."""
    headers = [] if record is None else [(one.name, bytes_of(one.value)) for one in record.headers]
    arguments = arguments_in(headers)
    return _value_of(record) if arguments is None else ", ".join(arguments)


def _value_of(record: RecordAnswer | None) -> str:
    """Return the value of a job's message as text for a table."""
    if record is None:
        return "(deleted)"
    value = bytes_of(record.value)
    return "(null)" if value is None else hide_marks(text_of(value))


def one_line(text: str, size_max: int) -> str:
    """A user's text for a table."""
    line = visible_text(" ".join(text[: 10 * size_max].split()))
    return line if len(line) <= size_max else f"{line[: size_max - 3]}..."


@click.command()
@group_argument
@topic_argument
@_ids_argument
@click.option("states", "--all", type=state_choice(RetriedState), multiple=True, help="Retry all jobs in this state.")
@click.option("--if-state", type=state_choice(RetriedState), help=_IF_STATE_HELP)
@fresh_option
@out_of_order_option
@server_option
def retry(
    name: str,
    topic: str,
    ids: tuple[str, ...],
    states: tuple[RetriedState, ...],
    if_state: RetriedState | None,
    fresh: bool,
    out_of_order: bool,
    server: Address,
) -> None:
    """Make failed or delayed jobs ready now.

    A failed job starts again with its first attempt. Other groups are not affected. If the jobs cannot start at once,
    the command says why.
    """
    chosen = JobsToRetry(*_selection(ids, states, if_state), fresh=fresh, out_of_order=out_of_order, if_state=if_state)
    topic = topic_of(server, name, topic)
    sample = [JobRef(topic, id) for id in ids[:SAMPLE_SIZE]] or sample_of_queue(server, name, topic, states)
    retried = call(server, RETRY_JOBS(chosen, group=name, topic=topic))
    report_retry(server, name, retried.count, sample, skipped_count=retried.skipped)


def report_retry(server: Address, group: str, count: int, sample: Sequence[JobRef], *, skipped_count: int) -> None:
    """Say how many jobs were retried, and what happens to them next, judging by the jobs of `sample`."""
    if skipped_count:  # the sample may have the skipped jobs
        click.echo(f"{counted_jobs(count)} retried; {skipped_warning(skipped_count)}", err=True)
        return

    prospects = prospects_of(server, group, sample) if count else []
    are_ready = all(one.is_ready for one in prospects)
    click.echo(f"{counted_jobs(count)} {'made ready' if are_ready else 'retried'}", err=True)

    lines = summed_up(prospects)
    for line in lines:
        click.echo(visible_line(line), err=True)
    if lines and count > len(prospects):
        click.echo(f"{len(prospects)} of the {counted_jobs(count)} were looked at", err=True)


@click.command()
@group_argument
@topic_argument
@_ids_argument
@click.option(
    "states",
    "--all",
    type=state_choice(DroppedState),
    multiple=True,
    help="Cancel all jobs in this state; can be repeated.",
)
@click.option("--running", is_flag=True, help="Cancel these jobs even if they are running.")
@click.option("--if-state", type=state_choice(CountedState), help=_IF_STATE_HELP)
@yes_option
@server_option
def cancel(
    name: str,
    topic: str,
    ids: tuple[str, ...],
    states: tuple[str, ...],
    running: bool,
    if_state: CountedState | None,
    yes: bool,
    server: Address,
) -> None:
    """Drop jobs, or stop running ones.

    Their messages stay in the topic, and other groups are not affected.
    """
    chosen = JobsToCancel(*_selection(ids, states, if_state), running=running, if_state=if_state)
    if running and states:
        raise click.UsageError("--running needs the ids of jobs, and cannot be used with --all")
    suggest_before_creating()
    topic = topic_of(server, name, topic)
    if states and not yes:
        ask_to_delete(f"all {' and '.join(states)} jobs of group {name} in {topic}")

    count = call(server, CANCEL_JOBS(chosen, group=name, topic=topic)).count
    click.echo(f"{counted_jobs(count)} cancelled", err=True)


def _selection(
    ids: Sequence[str], states: Sequence[str], if_state: str | None
) -> tuple[list[str] | None, list[Any] | None]:
    """The `ids` and `states` of a request, of which exactly one is given. Raises: UsageError."""
    if bool(ids) == bool(states):
        raise click.UsageError("name either some jobs, such as 0-17, or all in a state, such as --all failed")
    if states and if_state is not None:
        raise click.UsageError("--if-state needs the ids of jobs, and cannot be used with --all")
    return list(ids) or None, list(states) or None


def counted_jobs(count: int) -> str:
    """A number of jobs, as in a sentence."""
    return f"{count:,} {'job' if count == 1 else 'jobs'}"


# -- pausing -----------------------------------------------------------------------------------------------------------


@click.command()
@group_argument
@topic_argument
@server_option
def pause(name: str, topic: str, server: Address) -> None:
    """Stop handing out the jobs of a queue.

    Running jobs go on, workers keep waiting, and new jobs are still accepted. The pause survives restarts.
    """
    topic = topic_of(server, name, topic)
    call(server, PAUSE_QUEUE(group=name, topic=topic))
    click.echo(f"paused the queue of group {name} for {topic}", err=True)


@click.command()
@group_argument
@topic_argument
@server_option
def resume(name: str, topic: str, server: Address) -> None:
    """Hand out the jobs of a paused queue again."""
    topic = topic_of(server, name, topic)
    call(server, RESUME_QUEUE(group=name, topic=topic))
    click.echo(f"resumed the queue of group {name} for {topic}", err=True)


COMMANDS = (jobs, job, wait, retry, cancel, pause, resume)
