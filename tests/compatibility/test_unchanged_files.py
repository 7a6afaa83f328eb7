"""A test file of the newest release is left out only if today's checkout runs the very same."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from tests.compatibility.unchanged_files import Comparison

TEST_FILE = "tests/api/test_it.py"
FILES = {
    "pyproject.toml": "[tool.pytest]\ntimeout = 1\n",
    "docs/page.md": "",
    "docs/other.md": "",
    "tests/conftest.py": "pytest_plugins = ['tests.plugin']",
    "tests/plugin.py": "",
    "tests/support/first.py": "from tests.support.second import name",
    "tests/support/second.py": "import tests.support.first",
    "tests/api/project/settings.py": "import tests.support.second",
    "tests/api/test_other.py": "",
}


@pytest.fixture
def is_noticed(tmp_path: Path):
    """A function that says whether a test file with the given source counts as changed once another file is."""

    def write(path: Path, text: str) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.write(text)

    def check(source: str, changed: str, addition: str = "\n") -> bool:
        release, today = tmp_path / "release", tmp_path / "today"
        for name, text in (FILES | {TEST_FILE: source}).items():
            write(release / name, text)
        shutil.copytree(release, today)
        assert Comparison(release, today).is_unchanged(Path(TEST_FILE))

        write(today / changed, addition)
        return not Comparison(release, today).is_unchanged(Path(TEST_FILE))

    return check


@pytest.mark.parametrize(
    ("source", "changed"),
    [
        ("", TEST_FILE),
        ("", "tests/conftest.py"),
        ("", "tests/api/conftest.py"),
        ("", "tests/plugin.py"),
        ("from tests.support.first import name", "tests/support/second.py"),
        ("from tests.support import (\n    other,\n    first as renamed,\n)", "tests/support/first.py"),
        ("run('python -m tests.support.first')", "tests/support/first.py"),
        ("patch('tests.support.first.LIMIT')", "tests/support/first.py"),
        ("open('docs/page.md')", "docs/page.md"),
        ("ROOT / 'docs' / 'page.md'", "docs/page.md"),
        ("ROOT / 'docs' / name", "docs/other.md"),
        ("ROOT.rglob('*.md')", "docs/other.md"),
        ("Path(__file__).with_name('project')", "tests/api/project/new.py"),
        ("Path(__file__).with_name('project')", "tests/support/first.py"),
    ],
)
def test_a_change_to_anything_that_a_file_uses_is_noticed(is_noticed, source: str, changed: str) -> None:
    assert is_noticed(source, changed)


@pytest.mark.parametrize(
    ("source", "changed"),
    [
        ("", "tests/api/test_other.py"),
        ("", "tests/support/first.py"),
        ("Celery('tests')", "tests/support/first.py"),
        ("import tests.support.first", "tests/support/conftest.py"),
        ("ROOT / 'docs' / 'page.md'", "docs/other.md"),
        ("Path(__file__).with_name('project')", "tests/api/project/__pycache__/settings.pyc"),
    ],
)
def test_other_changes_are_ignored(is_noticed, source: str, changed: str) -> None:
    assert not is_noticed(source, changed)


@pytest.mark.parametrize(("addition", "expected"), [("strict = true", True), ("[tool.mypy]", False)])
def test_of_all_settings_only_those_of_pytest_count(is_noticed, addition: str, expected: bool) -> None:
    assert is_noticed("", "pyproject.toml", addition) == expected


def test_a_deleted_file_counts_as_changed(tmp_path: Path) -> None:
    for checkout in ("release", "today"):
        (tmp_path / checkout).mkdir()
        (tmp_path / checkout / "pyproject.toml").write_text(FILES["pyproject.toml"])
    (tmp_path / "release" / "test_it.py").touch()
    assert not Comparison(tmp_path / "release", tmp_path / "today").is_unchanged(Path("test_it.py"))
