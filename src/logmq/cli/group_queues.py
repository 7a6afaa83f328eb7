"""The parts of `logmq group` that are about queues: their counts, `jobs`, `retry`, `cancel` and `settings`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlencode

import click
import msgspec

from logmq.cli.broker_options import server_option, topic_argument
from logmq.cli.details import local_time, request
from logmq.cli.options import CountParameter, NameAndValue, OutputFormat, ask_to_delete, format_option, yes_option
from logmq.cli.terminal import Cell, print_table, text_of, visible_text
from logmq.client import records
from logmq.client.address import Address
from logmq.limits import JOBS_LISTED_MAX

STATES = ("ready", "delayed", "running", "dead")
_PREVIEW_SIZE = 40
_ERROR_SIZE = 200

group_argument = click.argument("name", metavar="GROUP", help="The group's name.")
_ids_argument = click.argument("ids", nargs=-1, metavar="[ID]...", help="The ids of jobs, such as 0-17.")


def group_path(name: str) -> str:
    """The URL path of a group."""
    return f"/groups/{quote(name, safe='')}"


def print_json(document: object) -> None:
    """Print a JSON document."""
    click.echo(json.dumps(document, indent=2))


def _ask(server: Address, path: str, method: str = "GET", body: object = None) -> Any:
    return json.loads(request(server, path, method, b"" if body is None else json.dumps(body).encode()))


# -- describing --------------------------------------------------------------------------------------------------------


def queues_of(server: Address, name: str) -> list[dict[str, Any]]:
    """The queues of a group, as the HTTP API describes them."""
    return list(_ask(server, f"{group_path(name)}/queues")["queues"])


def print_queues(queues: Sequence[Mapping[str, Any]]) -> None:
    """Print the counts of some queues, their workers and their problems."""
    print_table(
        ["TOPIC", *map(str.upper, STATES), "READY SINCE", "NEXT DUE"],
        [
            [one["topic"], *map(one.get, STATES), local_time(one["oldest_ready_ms"]), local_time(one["next_due_ms"])]
            for one in queues
        ],
    )
    workers = [
        [worker["name"], queue["topic"], worker["running"], local_time(worker["since_ms"])]
        for queue in queues
        for worker in queue["workers"]
    ]
    if workers:
        click.echo()
        print_table(["WORKER", "TOPIC", "RUNNING", "SINCE"], workers)
    notes = [f"dead letters are in {one['dead_letter_topic']}" for one in queues if _has_dead_letters(one)]
    notes += [f"problem in {one['topic']}: {problem}" for one in queues for problem in one["problems"]]
    if notes:
        click.echo(visible_text("\n".join(["", *notes])))


def _has_dead_letters(queue: Mapping[str, Any]) -> bool:
    return bool(queue["dead"] and queue["dead_letter_topic"])


# -- jobs --------------------------------------------------------------------------------------------------------------


@click.command()
@group_argument
@topic_argument
@click.option("states", "--state", type=click.Choice(STATES), multiple=True, help="Only this state; can be repeated.")
@click.option("--limit", type=CountParameter(min=1), default=20, help="Maximum number of jobs in each state.")
@server_option
@format_option
def jobs(name: str, topic: str, states: tuple[str, ...], limit: int, server: Address, output: OutputFormat) -> None:
    """List the unfinished jobs in a queue.

    TIME is when a job became ready, is due, started or died. The JSON format has the whole messages.
    """
    path = f"{group_path(name)}/queues/{topic}/jobs"
    pages = {state: _listed(server, path, state, limit) for state in dict.fromkeys(states or STATES)}
    found = [job for page, _ in pages.values() for job in page]
    if output is OutputFormat.JSON:
        print_json(found)
    elif found:
        _print_jobs(found)
    else:
        click.echo(f"there are no {' or '.join(states) or 'unfinished'} jobs", err=True)
    if cut := [state for state, (_, has_more) in pages.items() if has_more]:
        click.echo(f"... there are more {' and '.join(cut)} jobs; raise --limit to see them", err=True)


def _listed(server: Address, path: str, state: str, limit: int) -> tuple[list[dict[str, Any]], bool]:
    """The first jobs in a state, and whether there are more."""
    found: list[dict[str, Any]] = []
    after: str | None = ""
    while after is not None and len(found) < limit:
        query = {"state": state, "after": after, "limit": min(JOBS_LISTED_MAX, limit - len(found))}
        page = _ask(server, f"{path}?{urlencode(query)}")
        found, after = found + page["jobs"], page["next"]
    return found, after is not None


def _print_jobs(found: Sequence[Mapping[str, Any]]) -> None:
    columns: dict[str, list[Cell]] = {
        "ID": [job["id"] for job in found],
        "STATE": [job["state"] for job in found],
        "ATTEMPTS": [job["attempts"] for job in found],
        "TIME": [local_time(job["time_ms"]) for job in found],
        "WORKER": [job["worker"] or "-" for job in found],
        "VALUE": [_one_line(_value_of(job["record"]), _PREVIEW_SIZE) for job in found],
        "ERROR": [_one_line(job["error"] or "-", _ERROR_SIZE) for job in found],
    }
    shown = {header: cells for header, cells in columns.items() if set(cells) != {"-"}}
    print_table(list(shown), list(zip(*shown.values(), strict=True)))


def _value_of(record: object) -> str:
    if record is None:
        return "(deleted)"
    value = records.bytes_of(msgspec.convert(record, records.Record).value)
    return "(null)" if value is None else text_of(value)


def _one_line(text: str, size_max: int) -> str:
    line = visible_text(" ".join(text[: 10 * size_max].split()))
    return line if len(line) <= size_max else f"{line[: size_max - 3]}..."


@click.command()
@group_argument
@topic_argument
@_ids_argument
@click.option(
    "states", "--all", type=click.Choice(["dead", "delayed"]), multiple=True, help="Retry all jobs in this state."
)
@server_option
def retry(name: str, topic: str, ids: tuple[str, ...], states: tuple[str, ...], server: Address) -> None:
    """Make dead or delayed jobs ready now.

    A dead job starts again with its first attempt. Other groups are not affected.
    """
    count = _change_jobs(server, name, topic, "retry", _selection(ids, states))
    click.echo(f"{_jobs(count)} made ready", err=True)


@click.command()
@group_argument
@topic_argument
@_ids_argument
@click.option(
    "states",
    "--all",
    type=click.Choice(["ready", "delayed", "dead"]),
    multiple=True,
    help="Cancel all jobs in this state; can be repeated.",
)
@yes_option
@server_option
def cancel(name: str, topic: str, ids: tuple[str, ...], states: tuple[str, ...], yes: bool, server: Address) -> None:
    """Drop jobs that are not running.

    Their messages stay in the topic, and other groups are not affected.
    """
    selection = _selection(ids, states)
    if states and not yes:
        ask_to_delete(f"all {' and '.join(states)} jobs of group {name} in {topic}")
    click.echo(f"{_jobs(_change_jobs(server, name, topic, 'cancel', selection))} cancelled", err=True)


def _selection(ids: Sequence[str], states: Sequence[str]) -> dict[str, Sequence[str]]:
    if bool(ids) == bool(states):
        raise click.UsageError("name either some jobs, such as 0-17, or all in a state, such as --all dead")
    return {"ids": ids} if ids else {"states": states}


def _change_jobs(server: Address, name: str, topic: str, action: str, selection: object) -> int:
    return int(_ask(server, f"{group_path(name)}/queues/{topic}/jobs/{action}", "POST", selection)["count"])


def _jobs(count: int) -> str:
    return f"{count:,} {'job' if count == 1 else 'jobs'}"


# -- settings ----------------------------------------------------------------------------------------------------------


@click.command()
@group_argument
@click.option(
    "changes",
    "--set",
    "-s",
    type=NameAndValue("queue.backoff.ms=5s"),
    multiple=True,
    help="Change a setting; can be repeated.",
)
@click.option("resets", "--reset", "-r", metavar="NAME", multiple=True, help="Reset a setting to its default.")
@server_option
@format_option
def settings(
    name: str, changes: tuple[tuple[str, str], ...], resets: tuple[str, ...], server: Address, output: OutputFormat
) -> None:
    """Show or change a group's settings.

    Changes apply at once, and can be made before the group exists.
    """
    changed: dict[str, str | None] = dict(changes)
    if both := sorted(changed.keys() & resets):
        raise click.UsageError(f"{both[0]} cannot be both set and reset")
    changed |= dict.fromkeys(resets)
    path = f"{group_path(name)}/settings"
    found = (_ask(server, path, "PATCH", {"settings": changed}) if changed else _ask(server, path))["settings"]
    if output is OutputFormat.JSON:
        print_json(found)
    else:
        rows = [[one["name"], one["value"], one["source"]] for one in found if one["name"] in changed or not changed]
        print_table(["SETTING", "VALUE", "SOURCE"], rows)
