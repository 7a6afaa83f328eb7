"""The sources of earlier releases."""

from __future__ import annotations

import subprocess
import tarfile
from functools import cache
from io import BytesIO
from pathlib import Path

import pytest

EARLIER = [
    "15bfd6aaf2b302c924f141a42bec4e6d3a1dc328",
    "8f6648a5aecf17324167840b1e656aca7d52fb0b",
    "7669927c796e9ce49b38ba9f61548d77d840b2ba",
    "a832b4db0fe40facae1d6c73dd3f9417c937cef1",
]
"""The commits whose brokers are replaced: one for each earlier version of the stored formats."""
WITHOUT_RESULTS = "38c224971578f581ace5599fb0bfcc48b2fd9f6d"
WITHOUT_RECORDS = "23754b51d334c77c1c1f3a73ad4d963da2c5c0bf"
WITHOUT_FEATURES = "b8659af1bf33a02c9b577d5f598fee64d742bbaf"
"""These three have today's format of a cluster."""


@pytest.fixture(params=EARLIER, ids=lambda commit: commit[:8])
def earlier(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The variables that make a broker one of the earlier version."""
    return {"PYTHONPATH": str(sources_of(request.param, tmp_path_factory.getbasetemp()))}


@cache  # compiling them takes seconds, so all tests of a process share one copy
def sources_of(commit: str, parent: Path) -> Path:
    directory = parent / f"release-{commit}"
    command = ["git", "-C", str(Path(__file__).parents[3]), "archive", f"{commit}:src"]
    archive = subprocess.run(command, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=BytesIO(archive)) as sources:
        sources.extractall(directory, filter="data")
    return directory
