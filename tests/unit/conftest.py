"""Stores that open and passwords that hash quickly: unit tests have hundreds of both, and none cuts the power."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from logmq.limits import GIB, INLINE_SIZE_MAX, KIB, PASSWORD_ITERATIONS_MIN
from logmq.security import credentials
from logmq.storage.local.recovery import recovery

MEMORY = Path("/dev/shm")
"""A file system in memory, where a sync takes no time. In a container it may be tiny."""


@pytest.fixture
def tmp_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """In memory where there is room, else on the disk."""
    if not MEMORY.is_dir() or shutil.disk_usage(MEMORY).free < GIB:
        yield tmp_path_factory.mktemp("unit")
        return
    with TemporaryDirectory(prefix="logmq-", dir=MEMORY) as directory:
        yield Path(directory)


@pytest.fixture(scope="session", autouse=True)
def small_journal() -> Iterator[None]:
    """The smallest first journal file into which every commit fits."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(recovery, "JOURNAL_FIRST_FILE_SIZE", INLINE_SIZE_MAX + 64 * KIB)
        yield


@pytest.fixture(scope="session", autouse=True)
def quick_hashes() -> Iterator[None]:
    """As many iterations as Kafka clients accept."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(credentials, "PASSWORD_ITERATIONS", PASSWORD_ITERATIONS_MIN)
        yield
