"""The tutorial and the concepts: a reader who follows them sees what they describe."""

import re
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.manual.shells import shell

DOCS = Path(__file__).parents[3] / "docs" / "start"
TUTORIAL = (DOCS / "tutorial.md").read_text()


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A directory with the files that the tutorial says to save."""
    files = re.findall(r"\bas\s`(\w+\.py)`:\n\n```python\n(.*?)```", TUTORIAL, re.DOTALL)
    assert len(files) == 6
    for name, code in files:
        (tmp_path / name).write_text(code)
    return tmp_path


def test_the_tutorial_happens_as_it_is_told(shop: Path) -> None:
    """Every command prints what the page shows, before and after the restart."""
    before, after = TUTORIAL.split("## 5. Restart the broker")
    for part in (before, after):
        with BrokerProcess(shop / "data") as broker:
            for command, shown in re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", part, re.MULTILINE):
                assert shell(f"{command} 2>&1", shop, {"LOGMQ_SERVER": str(broker.port)}) == shown, command


@pytest.mark.slow
def test_the_tutorials_tests_pass(shop: Path) -> None:
    """With the fixtures that installing LogMQ brings, and no broker running."""
    assert "2 passed" in shell("pytest --disable-plugin-autoload -p logmq.pytest_plugin", shop)


@pytest.mark.slow
def test_the_commands_of_the_concepts_work(tmp_path: Path) -> None:
    """They run one after the other, and the lookup finds the newest price."""
    blocks = re.findall(r"```sh\n(.*?)```", (DOCS / "concepts.md").read_text(), re.DOTALL)
    with BrokerProcess(tmp_path / "data") as broker:
        server = {"LOGMQ_SERVER": str(broker.port)}
        printed = [shell(command, tmp_path, server) for block in blocks for command in block.splitlines()]
    assert printed.count("first order\n") == 2
    assert "3.50\n" in printed
