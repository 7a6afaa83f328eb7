"""A data directory that other machines can use, too."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from logmq.config import Config
from logmq.server.engines import lock_directory
from logmq.storage.local import file_systems


@pytest.mark.parametrize(
    ("type", "warned"), [("nfs4", True), ("cifs", True), ("ext4", False), ("tmpfs", False), ("", False)]
)
async def test_a_lock_that_other_machines_do_not_see(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, type: str, warned: bool
) -> None:
    """On a network file system the broker says that it cannot keep out a second one elsewhere."""
    monkeypatch.setattr(file_systems, "_type_of", lambda _: type)
    async with AsyncExitStack() as stack:
        assert lock_directory(Config(data_dir=tmp_path / "data"), stack) is not None
    assert [vars(record)["file_system"] for record in caplog.records] == ([type] if warned else [])
