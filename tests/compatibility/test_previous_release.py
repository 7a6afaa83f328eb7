"""Which tests of the last release are replayed, and which may be excused."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from tests.compatibility.previous_release import DIFFERENCES, changed_tests, releases, run_pytest
from tests.needs import ROOT

HERE = "tests/compatibility/test_previous_release.py"
RELEASE = {
    "tests/unit/api/test_it.py": "CASES = [1]\nUNUSED = 2\n@each(CASES)\ndef test_it(): run('guide.md', 'cases', 3)",
    "tests/integration/django/project/cases.py": "assert 4",
    "docs/guide.md": "Prose.\n```python\nprint(5)\n```",
}


def has_evidence(difference: dict) -> bool:
    """Whether an entry meets the rule at the top of `differences.toml`."""
    if difference["reason"].startswith(("Corrected: ", "Restored: ")):
        file, _, name = difference.get("proof", "").partition("::")
        return (ROOT / file).is_file() and f"def {name}(" in (ROOT / file).read_text()

    if difference["reason"].startswith("Added: "):
        return "tests" not in difference and all(kind.endswith(" added") for kind in difference["kinds"])

    pages = [page for page in ROOT.glob("docs/*/*.md") if page.parent.name != "adr"]  # those describe internals
    pages += [ROOT / "README.md", Path(__file__).with_name("public_names.txt")]
    name = re.compile(rf"\b{re.escape(difference.get('internal', ''))}\b")
    return difference["reason"].startswith("Private: ") and not any(name.search(page.read_text()) for page in pages)


def test_every_difference_is_of_the_last_release_and_has_evidence():
    last = releases()[0]
    assert DIFFERENCES.keys() <= {last}
    assert [one["reason"] for one in DIFFERENCES.get(last, []) if not has_evidence(one)] == []


@pytest.mark.parametrize(
    "difference",
    [
        {"reason": "Changed: the changelog announces it.", "internal": "_hidden"},
        {"reason": "Corrected: it was wrong."},
        {"reason": "Corrected: it was wrong.", "proof": HERE},
        {"reason": "Corrected: it was wrong.", "proof": f"{HERE}::test_unknown"},
        {"reason": "Added: ticks have uuids.", "kinds": ["work.returned.uuid changed"]},
        {"reason": "Private: nobody uses it."},
        {"reason": "Private: nobody uses it.", "internal": "send_many"},
    ],
)
def test_an_excuse_without_evidence_is_refused(difference):
    assert not has_evidence(difference)


@pytest.mark.parametrize(
    ("old", "new", "is_replayed"),
    [
        ("[1]", "[]", True),
        ("3", "0", True),
        ("assert 4", "assert 0", True),
        ("print(5)", "print(0)", True),
        ("def test_it", "def unused", True),
        ("test_it():", "test_renamed(): 'A claim.';", False),
        ("UNUSED = 2", "", False),
        ("Prose", "Other words", False),
    ],
)
def test_a_test_is_replayed_if_its_code_cases_or_examples_differ(old, new, is_replayed, tmp_path):
    for name, text in RELEASE.items():
        for checkout, content in (("release", text), ("today", text.replace(old, new))):
            path = tmp_path / checkout / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)

    replayed = list(changed_tests(tmp_path / "release", tmp_path / "today"))
    assert replayed == (["tests/unit/api/test_it.py::test_it"] if is_replayed else [])


@pytest.mark.parametrize(
    ("place", "value", "is_replayed"),
    [
        ("tests/unit/api/jobs/test_it.py", 1, False),
        ("tests/unit/api/jobs/test_it.py", 2, True),
        ("tests/unit/broker/test_it.py", 1, True),
    ],
)
def test_a_file_may_move_within_its_folder(place, value, is_replayed, tmp_path):
    for name, number in (("release/tests/unit/api/test_it.py", 1), (f"today/{place}", value)):
        path = tmp_path / name
        path.parent.mkdir(parents=True)
        path.write_text(f"def test_it(): run(Path(__file__).parents[{name.count('/') - 1}], {number})")

    assert bool(list(changed_tests(tmp_path / "release", tmp_path / "today"))) == is_replayed


@pytest.mark.slow
def test_a_crash_while_collecting_is_a_failure(tmp_path):
    (tmp_path / "test_crash.py").write_text("import os; os._exit(9)")
    assert run_pytest(["--disable-plugin-autoload", "-p", "xdist", "-n", "1", "--max-worker-restart=0"], tmp_path) == 9
