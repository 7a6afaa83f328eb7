"""The directories that earlier releases have written."""

from __future__ import annotations

import tarfile
from pathlib import Path

ARCHIVES = Path(__file__).with_name("stored_directories")


def unpack(name: str, directory: Path) -> None:
    with tarfile.open(ARCHIVES / name) as archive:
        archive.extractall(directory, filter="data")
