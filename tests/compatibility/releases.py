"""The list of the releases so far, and their sources from the git history."""

import subprocess
import tarfile
from functools import cache
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.needs import ROOT


class Release(NamedTuple):
    number: str
    commit: str
    time: str


def listed_releases() -> list[Release]:
    """The rows of `releases.txt`, the newest first."""
    lines = Path(__file__).with_name("releases.txt").read_text().splitlines()
    return [Release(*line.split()) for line in lines if not line.startswith("#")]


def last_release(temporary: pytest.TempPathFactory) -> dict[str, str]:
    """The environment variables with which a process runs the last release."""
    return release(listed_releases()[0].number, temporary)


def release(number: str, temporary: pytest.TempPathFactory) -> dict[str, str]:
    """The environment variables with which a process runs the release with this number."""
    commit = next(one.commit for one in listed_releases() if one.number == number)
    return {"PYTHONPATH": str(sources_of(commit, temporary.getbasetemp()))}


@cache  # compiling them takes seconds, so all tests of a process share one copy
def sources_of(commit: str, parent: Path) -> Path:
    """Extract `src` of a commit into a directory within `parent`, which can then be the `PYTHONPATH`."""
    directory = parent / f"release-{commit}"
    archive = subprocess.check_output(["git", "archive", f"{commit}:src"], cwd=ROOT)
    with tarfile.open(fileobj=BytesIO(archive)) as sources:
        sources.extractall(directory, filter="data")
    return directory
