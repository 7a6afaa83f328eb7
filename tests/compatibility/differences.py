"""Reads `differences.toml`, applies it to the tests of a release, and checks it as far as a program can."""

from __future__ import annotations

import re
import tomllib
from functools import cache
from pathlib import Path

import msgspec
from tests.needs import ROOT

INVENTORIES = (
    "tests/integration/http/test_http_page.py::test_the_page_has_exactly_the_calls_that_exist",
    "tests/integration/python/test_features.py::test_the_reference_lists_the_features",
    "tests/integration/python/test_manual.py::test_the_reference_has_every",
    "tests/unit/api/test_pickled_fields.py::test_the_table_has_every_field_of_every_public_value",
    "tests/unit/cli/test_cli_docs.py::test_every_command_has_a_section",
    "tests/unit/cli/test_cli_docs.py::test_every_option_is_in_the_table",
    "tests/unit/cli/test_exits.py::test_the_page_lists_every_code",
    "tests/unit/protocols/http/test_rights.py::test_the_table_is_complete",
    "tests/unit/protocols/http/test_scrape.py::test_the_documentation_has_every_metric",
)
"""These check that a release's own pages and tables list all that exists, so any addition fails them. That nothing
was removed is checked by `removed_names`."""


class Difference(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of `differences.toml`, which explains the fields."""

    reason: str
    proof: str = ""
    internal: str = ""
    tests: list[str] = []
    files: list[str] = []
    replace: tuple[str, str] | None = None


def load() -> dict[str, list[Difference]]:
    """The differences by release."""
    text = Path(__file__).with_name("differences.toml").read_text()
    return msgspec.convert(tomllib.loads(text), dict[str, list[Difference]])


def objection_to(difference: Difference) -> str | None:
    """Why this does not show that a test pins a wrong result or an internal detail; None if it does."""
    if difference.reason.startswith("Corrected: "):
        if not has_test(ROOT, difference.proof, whole_name=True):
            return "`proof` must name the test of today, as FILE::NAME, that shows the right result"
    elif difference.reason.startswith("Private: "):
        if not difference.internal:
            return "`internal` must give the name on which the tests depend"
        if difference.internal in _documented_names():
            return f"{difference.internal} is in the documentation, so users may depend on it"
    else:
        return "the reason must begin with 'Corrected: ' or 'Private: '; any other difference is a bug"
    return None


def has_test(directory: Path, test: str, *, whole_name: bool = False) -> bool:
    """Whether a checkout has this file, or a test that begins like this FILE::NAME."""
    file, _, name = test.partition("::")
    path = directory / file
    if not path.is_file():
        return False
    definition = f"def {name.partition('[')[0]}{'(' if whole_name else ''}"
    return definition in path.read_text()


def allow(commit: str, directory: Path) -> list[str]:
    """Adapt the checked-out tests of a release, and return the tests and files to leave out."""
    excused = list(INVENTORIES)
    for difference in load().get(commit[:8], []):
        print(f"Known difference: {difference.reason}", flush=True)
        _check_fits(difference, directory)
        excused += difference.tests
        for name in difference.files:
            path = directory / name
            path.write_text(path.read_text().replace(*difference.replace))
    return excused


def _check_fits(difference: Difference, directory: Path) -> None:
    for test in difference.tests:
        assert has_test(directory, test), f"the release has no test {test}"
    for name in difference.files:
        assert difference.replace[0] in (directory / name).read_text(), f"{name} lacks {difference.replace[0]!r}"
    for name in {test.partition("::")[0] for test in difference.tests}:
        assert difference.internal in (directory / name).read_text(), f"{name} does not use {difference.internal}"


@cache
def _documented_names() -> set[str]:
    """Decision records describe internals."""
    pages = [page for page in ROOT.glob("docs/*/*.md") if page.parent.name != "adr"]
    pages += [ROOT / "README.md", Path(__file__).with_name("public_names.txt")]
    return {name for page in pages for name in re.findall(r"\w+", page.read_text())}
