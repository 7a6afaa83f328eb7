"""The advice for installing an extra fits the environment."""

import shlex
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from logmq.version import install_advice

ROOT = Path(__file__).parents[2]
EXTRAS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]


@pytest.fixture(autouse=True)
def uncached() -> Iterator[None]:
    install_advice.cache_clear()
    yield
    install_advice.cache_clear()


def command(extra: str) -> list[str]:
    return shlex.split(install_advice(extra).partition("with: ")[2])


@pytest.mark.parametrize("extra", ["backup", "cluster", "payloads", "registry"])
def test_the_packages_are_installed_with_the_pip_of_this_interpreter(extra: str) -> None:
    """The command names neither a checkout nor a URL."""
    assert command(extra)[:4] == [sys.executable, "-m", "pip", "install"]
    assert set(map(Requirement, command(extra)[4:])) == set(map(Requirement, EXTRAS[extra]))


@pytest.mark.parametrize(
    ("file", "start"),
    [
        ("pipx_metadata.json", ["pipx", "inject", "--force", "logmq"]),
        ("pyvenv.cfg", ["uv", "pip", "install", "--python", sys.executable]),
    ],
)
def test_environments_without_pip_use_their_own_tool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, start: list[str]
) -> None:
    (tmp_path / "logmq").mkdir()
    (tmp_path / "logmq" / file).write_text("home = /usr/bin\nuv = 0.9.0\n")
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "logmq"))
    monkeypatch.setitem(sys.modules, "pip", None)
    assert command("backup") == [*start, *EXTRAS["backup"]]


def test_the_page_lists_the_extras_for_users() -> None:
    page = (ROOT / "docs" / "start" / "installation.md").read_text()
    assert {extra for extra in EXTRAS if f"\n| `{extra}` |" not in page} <= {"bench", "dev", "dev-extra", "docs"}
