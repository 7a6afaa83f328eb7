"""The address of a directory needs three slashes."""

from pathlib import Path

import pytest

from logmq.errors import StartupError
from logmq.storage.objects.connecting import connect


async def test_two_slashes_are_refused_with_the_right_spelling(tmp_path: Path) -> None:
    with pytest.raises(StartupError, match=f"write file:///mnt{tmp_path}$"):
        await connect(f"file://mnt{tmp_path}")
    assert not (tmp_path / ".logmq").exists()


@pytest.mark.parametrize("left", [".logmq", "cluster"])
async def test_a_directory_that_an_earlier_release_used_keeps_working(
    tmp_path: Path, left: str, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / left).touch()
    await (await connect(f"file://mnt{tmp_path}")).put("a", b"a")
    assert (tmp_path / "a").exists()
    assert f"so write file://{tmp_path}" in caplog.text


async def test_localhost_is_this_machine(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    await (await connect(f"file://localhost{tmp_path}")).put("a", b"a")
    assert (tmp_path / "a").exists()
    assert not caplog.text
