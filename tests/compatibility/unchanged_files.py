"""Finds the test files of a release that today's checkout has too, with all that they use.

`make test` and `make test-slow` run these against today's code, so `previous_release.py` need not run them again.
A test file uses pytest's settings, and the `conftest.py` of its directory and of those above. Any Python file uses:

    each module of the tests whose dotted name it contains      import tests.a, "-m tests.b"
    each file or whole directory that it names in a string      ROOT / "docs" / "celery.md", with_name("project")
    everything, if it searches the checkout                     ROOT.glob("*.md")

This errs on the side of too much: an unrelated string may happen to be the name of a file.
"""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

_DOTTED_NAME = re.compile(r"\btests(?:\.\w+)+")
_FROM_IMPORT = re.compile(r"\bfrom (tests[\w.]*) import (\([^)]*\)|.*)")
_RELATIVE_PATH = re.compile(r"\.?\w[\w./-]{0,200}")
_PLACE_IN_CHECKOUT = re.compile(r"\b(?:ROOT|rootpath|__file__)\b")
_SEARCH_OF_CHECKOUT = re.compile(rf"{_PLACE_IN_CHECKOUT.pattern}\S*\.(?:r?glob|iterdir|walk)\(")


class Comparison:
    """Compares two checkouts, which must not change meanwhile. All paths are relative to their roots."""

    def __init__(self, release: Path, today: Path) -> None:
        self._release = release
        self._today = today
        self._has_same_settings = _pytest_settings(release) == _pytest_settings(today)
        self._content = cache(_content)
        self._used_by = cache(lambda path: set(self._find_used(path)))

    def is_unchanged(self, test_file: Path) -> bool:
        """Whether the file, and all that it uses directly or indirectly, has the same bytes in both checkouts."""
        if not self._has_same_settings:
            return False

        seen = {test_file, *(directory / "conftest.py" for directory in test_file.parents)}
        pending = list(seen)
        while pending:
            path = pending.pop()
            if self._content(self._release / path) != self._content(self._today / path):
                return False
            new = self._used_by(path) - seen
            pending += new
            seen |= new
        return True

    def _find_used(self, path: Path) -> Iterator[Path]:
        released = self._release / path
        if released.is_dir():
            yield from (path / name for name in _content(released))
        if path.suffix != ".py" or not released.is_file():
            return

        source = released.read_text()
        yield from _modules_in(source)
        if _SEARCH_OF_CHECKOUT.search(source):
            yield Path()

        names = set(_paths_in(ast.parse(source)))
        if _PLACE_IN_CHECKOUT.search(source):
            candidates = [directory / name for directory in path.parents for name in names]
        else:  # tests run in the root, but a single word such as "tests" is hardly meant as a path
            candidates = [Path(name) for name in names if not name.isalnum()]
        yield from (candidate for candidate in candidates if (self._release / candidate).exists())


def _pytest_settings(root: Path) -> dict:
    return tomllib.loads((root / "pyproject.toml").read_text())["tool"]["pytest"]


def _content(path: Path) -> bytes | list[str] | None:
    """The bytes of a file, the names in a directory, or None."""
    if path.name == "src":
        return []  # the release is tested with today's
    if path.is_dir():
        return sorted(entry.name for entry in path.iterdir() if entry.name != "__pycache__")
    return path.read_bytes() if path.exists() else None


def _modules_in(source: str) -> Iterator[Path]:
    """The files that the dotted names in a program may stand for. Most do not exist, as in `tests.module.function`."""
    names = _DOTTED_NAME.findall(source)
    for package, imported in _FROM_IMPORT.findall(source):
        names += [f"{package}.{name}" for name in re.findall(r"\w+", imported)]

    for name in names:
        module = Path(*name.split("."))
        for prefix in [module, *module.parents[:-1]]:
            yield from (prefix.with_suffix(".py"), prefix / "__init__.py", prefix / "__main__.py")


def _paths_in(node: ast.AST) -> Iterator[str]:
    """The strings that may be relative paths. Those that `/` joins are one path."""
    parts = []
    while isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div) and _is_string(node.right):
        parts.insert(0, node.right.value)
        node = node.left
    if _is_string(node):
        parts.insert(0, node.value)

    if _RELATIVE_PATH.fullmatch(path := "/".join(parts)):
        yield path
    for child in ast.iter_child_nodes(node):
        yield from _paths_in(child)


def _is_string(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, str)
