"""How `logmq task failures` prints groups of failures, their releases and the next steps, in 80 columns."""

import shlex
import sys
import textwrap
from collections.abc import Sequence

import click

from logmq.cli.jobs.group_queues import counted_jobs, one_line
from logmq.cli.output.details import local_time
from logmq.cli.output.terminal import Cell, print_table
from logmq.values.escaping import visible_line
from logmq.wire.failure_causes import summary_of
from logmq.wire.http.queues import QueueLine
from logmq.wire.http.tasks import (
    DEFAULT_GROUP,
    ApplicationQuery,
    FailureGroup,
    FailureList,
    FailuresQuery,
    ReleaseCount,
    ReleaseLine,
    TaskHistory,
)

_WIDTH = 80
_LABEL_WIDTH = 11
_RELEASES_NAMED = 5
_RELEASES_LISTED = 8
_RELEASES_ADVISED = 2


def print_groups(groups: list[FailureGroup]) -> None:
    """Print groups, of which the first is the largest. A terminal gets it last, so that it does not scroll away."""
    for group in reversed(groups) if sys.stdout.isatty() else groups:
        _print_group(group)
    if groups:
        click.echo()


def _print_group(group: FailureGroup) -> None:
    job_count = group.count + group.retrying + group.prefetched
    batches = "1 batch" if group.batches == 1 else f"{group.batches:,} batches"
    jobs = f"{batches if group.batches and not job_count else counted_jobs(job_count)} of {group.task or 'no task'}"
    novelty = "" if group.new_in is None else f", new in {one_line(group.new_in, _WIDTH // 2)}"
    click.secho(f"{group.id}  {one_line(jobs, _WIDTH - _LABEL_WIDTH - len(novelty))}{novelty}", bold=True)

    _print_fact("error", group.exception if group.place is None else f"{group.exception} at {group.place}")
    for cause in group.causes:
        _print_fact("cause", cause)
    if group.attempts or group.retrying:
        attempts = f"failed attempts: {group.attempts:,}"
        _print_fact("jobs", f"{group.retrying:,} retrying, {group.count:,} failed; {attempts}")
    times = f"{_short_time(group.first_ms)} to {_short_time(group.last_ms)}"
    has_releases = any(one.release is not None for one in group.releases)
    _print_fact("failed", f"{times} in {_named(group.releases)}" if has_releases else times)
    if (example := group.example) is not None:
        job = example.uuid or f"{example.id} --queue {example.queue}"
        _print_fact("example", f"{job} {summary_of(example.error or '')}")
    if group.prefetched:
        _print_fact("note", "their worker was lost, perhaps in one of them; they have used no attempt")
    if group.batches:
        _print_fact("note", f"{batches} failed and had to be split, which uses no attempt")
    if group.retryable < group.count:
        _print_fact("note", f"{counted_jobs(group.count - group.retryable)} left the queue and cannot be retried")


def _print_fact(label: str, text: str) -> None:
    """Print a text with its label, on at most two lines."""
    text = one_line(text, 2 * _WIDTH)
    lines = textwrap.wrap(text, _WIDTH - _LABEL_WIDTH, max_lines=2, placeholder="...", break_on_hyphens=False)
    click.echo(f"  {label}".ljust(_LABEL_WIDTH) + ("\n" + " " * _LABEL_WIDTH).join(lines))


def _short_time(time_ms: int) -> str:
    return local_time(time_ms)[5:]


def _named(releases: list[ReleaseCount]) -> str:
    named = [f"{one.release or 'unknown'} ({one.count:,})" for one in releases[:_RELEASES_NAMED]]
    return ", ".join([*named, "..."] if len(releases) > _RELEASES_NAMED else named)


def print_releases(failures: FailureList, history: TaskHistory) -> None:
    """Compare the newest releases, and those with the most failed jobs."""
    failed = {one.release: one.count for one in failures.releases}
    releases = history.releases
    newest = releases[:_RELEASES_LISTED]
    worst = [one.release for one in failures.releases[:_RELEASES_NAMED]]
    shown = [one for one in releases if one in newest or one.release in worst]
    if shown:
        rows = [_release_row(one, failed.get(one.release, 0)) for one in shown]
        print_table(["RELEASE", "FIRST SEEN", "ATTEMPTS", "RETRIED", "ERROR RATE", "FAILED NOW"], rows)
        click.echo()


def _release_row(release: ReleaseLine, failed_count: int) -> list[Cell]:
    error_count = release.retried + release.failed
    attempts = release.done + error_count
    rate = f"{error_count / attempts:.1%}" if attempts else "-"
    name = one_line(release.release, 250)
    return [name, _short_time(release.first_ms), attempts, release.retried, rate.rjust(10), failed_count]


def print_total(query: FailuresQuery, failures: FailureList) -> None:
    """Print the number of the failed jobs that match, and where they were looked for."""
    application = f"application {visible_line(query.group)}"
    if failures.job_count or failures.retrying_count:
        retrying = f", and {failures.retrying_count:,} retrying" if failures.retrying_count else ""
        click.echo(f"{counted_jobs(failures.job_count)} failed in {application}{retrying}")
    elif query.task or query.release or query.since_ms or query.queue or failures.unreadable_queues:
        click.echo(f"no failed job of {application} matches", err=True)
    else:
        click.echo(f"{application} has no failed jobs", err=True)


# -- what to do next ---------------------------------------------------------------------------------------------------


def advise_on_failed(query: FailuresQuery, failures: FailureList) -> None:
    """Say how to retry the groups that are new in a release, or else any groups."""
    retryable = [group for group in failures.groups if group.retryable]
    new: dict[str, list[FailureGroup]] = {}
    for group in retryable:
        if group.new_in is not None and query.release in {None, group.new_in}:
            new.setdefault(group.new_in, []).append(group)

    narrowed = [] if query.release is None else ["--release", query.release]
    for release, groups in list(new.items())[:_RELEASES_ADVISED]:
        click.echo(f"to retry only the failures that are new in {visible_line(release)}:", err=True)
        suggest(query, "retry", *narrowed, "--failure", _ids(groups))
    if retryable and not new:
        click.echo("to retry some groups:", err=True)
        suggest(query, "retry", *narrowed, "--failure", "ID,ID")


def advise_on_unfinished(
    query: ApplicationQuery, failures: FailureList, history: TaskHistory, queues: Sequence[QueueLine]
) -> None:
    """Report the trouble that has not made jobs fail yet."""
    day = history.day
    if retried_count := sum(day.retried):
        attempt_count = sum(day.done) + retried_count + sum(day.failed)
        click.echo(f"attempts that were retried in the last 24 hours: {retried_count:,} of {attempt_count:,}")
    if retrying := [group for group in failures.groups if group.retrying]:
        click.echo("to see the jobs that are retrying, and to run the largest group of them now:", err=True)
        suggest(query, "jobs", "--retrying")
        suggest(query, "retry", "--retrying", "--failure", max(retrying, key=lambda group: group.retrying).id)
    if put_off_count := sum([queue.put_off for queue in queues]):
        click.echo(f"waiting for a worker that has their task, or other code: {counted_jobs(put_off_count)}")


def advise_on_unstarted(query: ApplicationQuery, failures: FailureList) -> None:
    """Say how to retry the jobs that have failed without an attempt, which a retry of their parents leaves failed."""
    groups = [one for one in failures.groups if one.retryable and one.example and not one.example.attempts]
    if groups:
        jobs = counted_jobs(sum([group.retryable for group in groups]))
        click.echo(f"still failed: {jobs} that never ran, as when a parent has failed; to retry:", err=True)
        suggest(query, "retry", "--failure", _ids(groups))


def suggest(query: ApplicationQuery, *words: str) -> None:
    """Print a command of `logmq task` for the same application and queue."""
    command = ["logmq", "task", *words]
    if query.group != DEFAULT_GROUP:
        command += ["--application", query.group]
    if query.queue is not None:
        command += ["--queue", query.queue]
    click.echo(f"  {visible_line(shlex.join(command))}", err=True)


def _ids(groups: list[FailureGroup]) -> str:
    return ",".join([group.id for group in groups])
