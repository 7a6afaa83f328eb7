"""The examples of the README and of the guides to jobs and handlers work as a reader would run them."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.integration.manual.shells import shell
from tests.integration.manual.test_examples_together import ROOT, examples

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
END_OF_STEP = "-- end of step --"

pytestmark = pytest.mark.slow


@contextmanager
def running(command: list[str], cwd: Path, server: str) -> Iterator[subprocess.Popen[str]]:
    """A program in another of the reader's terminals."""
    variables = environment({"LOGMQ_SERVER": server})
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=cwd, env=variables, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def output_of(interpreter: subprocess.Popen[str], code: str) -> str:
    print(repr(code), file=interpreter.stdin, flush=True)
    lines = []
    while (line := interpreter.stdout.readline()) != f"{END_OF_STEP}\n":
        assert line, code
        lines.append(line)
    return "".join(lines)


def without_a_name(text: str) -> str:
    """What the guides tell a reader to write whose client has no application name."""
    text = text.replace('application="shop"', "").replace(" --application shop", "")
    return re.sub(r"\bshop\b", "tasks", text)


@pytest.mark.parametrize("guide", [one for one in STEPS if one.stem not in WITH_OWN_TESTS], ids=lambda path: path.stem)
def test_the_examples_of_a_guide_work(guide: Path, tmp_path: Path) -> None:
    follow(STEPS[guide], tmp_path)


@pytest.mark.parametrize(
    "guide",
    [pytest.param(one, id=one.stem, marks=[] if one.stem in UNNAMED_IN_CI else pytest.mark.release) for one in NAMED],
)
def test_they_also_work_without_an_application_name(guide: Path, tmp_path: Path) -> None:
    assert 'logmq.Client(application="shop")' in guide.read_text()
    steps = [(kind, without_a_name(code), shown and without_a_name(shown)) for kind, code, shown in STEPS[guide]]
    follow(steps, tmp_path)


def follow(steps: list[tuple[str, str, str | None]], tmp_path: Path) -> None:
    """One interpreter runs the Python examples. A worker without a timeout keeps running beside the later steps."""
    program = f"import sys\nfor step in sys.stdin: exec(eval(step)); print({END_OF_STEP!r}, flush=True)"
    with Broker() as server, ExitStack() as terminals:
        interpreter = terminals.enter_context(running([sys.executable, "-c", program], tmp_path, server.address))
        for kind, code, shown in steps:
            if kind == "python":
                assert output_of(interpreter, code) == (shown or ""), code
            elif kind != "sh":
                (tmp_path / kind).parent.mkdir(exist_ok=True)
                (tmp_path / kind).write_text(code)
            elif code.startswith("logmq worker") and "--timeout" not in code:
                command = [sys.executable, "-m", *code.removesuffix("&").split()]
                terminals.enter_context(running(command, tmp_path, server.address))
            else:
                line = code.replace("localhost:8080", server.address)
                printed = shell(f"exec 2>&1; {line}", tmp_path, {"LOGMQ_SERVER": server.address})
                assert shown is None or printed == shown, code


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
