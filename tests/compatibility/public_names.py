"""Writes a snapshot of today's public names into `public_names.txt`, so that a review shows each change.

    python -m tests.compatibility.public_names

The reference is generated from the code, so a removed name would vanish from it unnoticed. Each line of the file has a
command, call, metric or the like, and after a colon its flags, parameters or labels.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

from docs.generated import command_contexts
from tests.compatibility.python_names import PACKAGES, python_names

from logmq.config import SETTINGS
from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.metrics.families import ALL_FAMILIES
from logmq.protocols.http.routes import API_ROUTES

FILE = Path(__file__).with_name("public_names.txt")


def recorded() -> dict[str, list[str]]:
    """The names in the snapshot, each with its parts."""
    lines = [line.partition(":") for line in FILE.read_text().splitlines()]
    return {name: parts.split() for name, _, parts in lines}


def in_the_code() -> dict[str, list[str]]:
    return {name: list(parts) for name, parts in _names()}


def _names() -> Iterator[tuple[str, Iterable[str]]]:
    for context in command_contexts():
        spellings = [one for option in context.command.params for one in (*option.opts, *option.secondary_opts)]
        yield context.command_path, [one for one in spellings if one.startswith("-")]

    for path, calls in openapi_of(API_ROUTES)["paths"].items():
        for method, call in calls.items():
            yield f"{method.upper()} {path}", [one["name"] for one in call["parameters"] if one["in"] != "path"]

    for name, family in ALL_FAMILIES.items():
        yield name, family.labels
    yield "settings", SETTINGS

    yield from python_names(PACKAGES)


if __name__ == "__main__":
    lines = [" ".join([f"{name}:", *parts]) for name, parts in sorted(in_the_code().items())]
    FILE.write_text("\n".join(lines) + "\n")
