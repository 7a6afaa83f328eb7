"""Records the public names in `public_names.txt`, so that later releases can be compared with this one.

    python -m tests.compatibility.public_names

The reference is generated from the code, so a removed name would vanish from it unnoticed. Each line of the file has a
command, call, metric or the like, and after a colon its flags, parameters or labels.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from docs.generated import command_contexts
from tests.compatibility.python_names import PACKAGES, python_names
from tests.needs import ROOT

from logmq.config import SETTINGS
from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.metrics.families import ALL_FAMILIES
from logmq.protocols.http.routes import API_ROUTES

FILE = Path("tests", "compatibility", "public_names.txt")
_DOCUMENTED_NAME = re.compile(r"(?<=`)(?:--[a-z][a-z-]+|logmq_\w+|(?:GET|PUT|POST|PATCH|DELETE) /[\w/{}-]*)")


def recorded(checkout: Path) -> dict[str, list[str]]:
    """The names of a release, each with its parts. Releases before 0.7.0 have none, and list them in their pages."""
    if not (checkout / FILE).exists():
        return {}
    lines = [line.partition(":") for line in (checkout / FILE).read_text().splitlines()]
    return {name: parts.split() for name, _, parts in lines}


def removed_names(directory: Path) -> set[str]:
    """The commands, options, metrics, HTTP calls and Python names that a release has, but today's checkout lacks.

    Today's own tests make sure that its `public_names.txt` and its reference have what exists.
    """

    def names_in(root: Path) -> set[str]:
        pages = [*root.glob("docs/reference/*.md"), *root.glob("docs/integrations/*.md")]
        names = {name for page in pages for name in _DOCUMENTED_NAME.findall(page.read_text())}
        for name, parts in recorded(root).items():
            names.add(name)
            names.update(f"{name}: {part}" for part in parts)
            names.update(part for part in parts if part.startswith("--"))  # pages name flags without their commands
        return names

    return names_in(directory) - names_in(ROOT)


def python_names_in(checkout: Path) -> set[str]:
    """The Python names and their parameters in the code of a checkout, whatever its record has."""
    command = [sys.executable, "-P", Path(__file__).with_name("python_names.py")]
    names = json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout / "src")}))
    return {*names, *(f"{name}: {part}" for name, parts in names.items() for part in parts)}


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
    (ROOT / FILE).write_text("\n".join(lines) + "\n")
