"""How `logmq task failures` prints groups of failed jobs and their releases, in 80 columns."""

from __future__ import annotations

import textwrap

import click

from logmq.cli.details import local_time
from logmq.cli.group_queues import counted_jobs, one_line
from logmq.cli.terminal import Cell, print_table
from logmq.wire.failure_causes import summary_of
from logmq.wire.http.tasks import FailureGroup, FailureList, ReleaseCount, ReleaseLine, TaskHistory

_WIDTH = 80
_LABEL_WIDTH = 11
_RELEASES_NAMED = 5
_RELEASES_LISTED = 8


def print_group(group: FailureGroup) -> None:
    """Print one group, and an empty line."""
    jobs = f"{counted_jobs(group.count)} of {group.task or 'no task'}"
    click.secho(f"{group.id}  {one_line(jobs, _WIDTH - _LABEL_WIDTH)}", bold=True)

    example = group.example
    error = summary_of(example.error) if example is not None and example.error else group.exception
    _print_fact("error", error)
    if group.place is not None:
        _print_fact("at", group.place)
    _print_fact("failed", f"{local_time(group.first_ms)} to {local_time(group.last_ms)}")
    if any(one.release is not None for one in group.releases):
        _print_fact("release", _named(group.releases))
    if example is not None:
        _print_fact("example", example.uuid or f"{example.id} --queue {example.queue}")
    if group.retryable < group.count:
        _print_fact("note", f"{counted_jobs(group.count - group.retryable)} have left the queue and cannot be retried")
    click.echo()


def _print_fact(label: str, text: str) -> None:
    """It takes at most two lines."""
    lines = textwrap.wrap(one_line(text, 2 * _WIDTH), _WIDTH - _LABEL_WIDTH, max_lines=2, placeholder="...")
    click.echo(f"  {label}".ljust(_LABEL_WIDTH) + ("\n" + " " * _LABEL_WIDTH).join(lines))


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
        print_table(["RELEASE", "FIRST SEEN", "ATTEMPTS", "ERROR RATE", "FAILED NOW"], rows)
        if history.is_counting:
            click.echo("the broker is still counting the attempts from before its restart")
        click.echo()


def _release_row(release: ReleaseLine, failed_count: int) -> list[Cell]:
    error_count = release.retried + release.failed
    attempts = release.done + error_count
    rate = f"{error_count / attempts:.1%}" if attempts else "-"
    return [one_line(release.release, 250), local_time(release.first_ms)[5:], attempts, rate.rjust(10), failed_count]


def print_total(failures: FailureList) -> None:
    """Print the number of all failed jobs, and what to do next."""
    click.echo(f"{counted_jobs(failures.job_count)} failed in all")
    if any(group.retryable for group in failures.groups):
        click.echo("to run some again: logmq task retry [--release NAME] [--failure ID]", err=True)
