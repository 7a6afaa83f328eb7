"""The examples of the README and of the guides to jobs and handlers work as a reader would run them."""

import re
from pathlib import Path

import pytest
from tests.integration.manual.reading import ROOT, examples, follow
from tests.integration.manual.shells import shell

from logmq.testing import Broker

GUIDES = [
    ROOT / "README.md",
    *sorted(ROOT.glob("docs/jobs/*.md")),
    *[ROOT / "docs" / page for page in ("events/handlers.md", "integrations/fastapi.md", "integrations/flask.md")],
]
STEPS = {guide: steps for guide in GUIDES if (steps := list(examples(str(guide.relative_to(ROOT)))))}
WITH_OWN_TESTS = ("testing", "production")
NAMED = [guide for guide in STEPS if guide.parent.name == "jobs" and guide.stem not in WITH_OWN_TESTS]
UNNAMED_IN_CI = ("failures", "workers")

pytestmark = pytest.mark.slow


def without_a_name(text: str) -> str:
    """What the guides tell a reader to write whose client has no application name."""
    text = text.replace('application="shop"', "").replace(" --application shop", "")
    return re.sub(r"\bshop\b", "tasks", text)


@pytest.mark.parametrize("guide", [one for one in STEPS if one.stem not in WITH_OWN_TESTS], ids=lambda path: path.stem)
def test_the_examples_of_a_guide_work(guide: Path, tmp_path: Path) -> None:
    with Broker() as broker:
        follow(STEPS[guide], tmp_path, broker.address)


@pytest.mark.parametrize(
    "guide",
    [pytest.param(one, id=one.stem, marks=[] if one.stem in UNNAMED_IN_CI else pytest.mark.release) for one in NAMED],
)
def test_they_also_work_without_an_application_name(guide: Path, tmp_path: Path) -> None:
    assert 'logmq.Client(application="shop")' in guide.read_text()
    steps = [(kind, without_a_name(code), shown and without_a_name(shown)) for kind, code, shown in STEPS[guide]]
    with Broker() as broker:
        follow(steps, tmp_path, broker.address)


def test_the_tests_of_the_guide_to_testing_pass(tmp_path: Path) -> None:
    """Its later examples add to its file of tests."""
    (module, code, _), (tests, first, _), *others = STEPS[ROOT / "docs" / "jobs" / "testing.md"]
    (tmp_path / module).write_text(code)
    (tmp_path / tests).write_text("\n".join([first, *[more for _, more, _ in others]]))
    assert "3 passed" in shell("pytest --disable-plugin-autoload -p logmq.pytest_plugin", tmp_path)


def test_each_statement_of_the_guide_to_testing_holds(tmp_path: Path) -> None:
    module, code, _ = STEPS[ROOT / "docs" / "jobs" / "testing.md"][0]
    (tmp_path / module).write_text(code)
    (tmp_path / "test_claims.py").write_text(Path(__file__).with_name("testing_guide_claims.py").read_text())
    plugins = "-p logmq.pytest_plugin -p pytest_asyncio.plugin"
    summary = shell(f"pytest --disable-plugin-autoload {plugins}", tmp_path).splitlines()[-1]
    assert " passed in " in summary and "skipped" not in summary


@pytest.mark.parametrize("framework", ["fastapi", "flask"])
def test_the_tests_of_a_frameworks_guide_pass(framework: str, tmp_path: Path) -> None:
    for kind, code, _ in STEPS[ROOT / "docs" / "integrations" / f"{framework}.md"]:
        if kind.endswith(".py"):
            (tmp_path / kind).write_text(code)
    assert " passed" in shell("pytest --disable-plugin-autoload -p logmq.pytest_plugin", tmp_path)


def test_no_guide_uses_a_broker_that_loses_its_jobs_at_exit() -> None:
    assert [guide.name for guide in GUIDES if "logmq.Broker()" in guide.read_text()] == []
