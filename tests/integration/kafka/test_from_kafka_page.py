"""The first examples of docs/events/kafka-clients.md print what the page shows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess

PAGE = (Path(__file__).parents[3] / "docs" / "events" / "kafka-clients.md").read_text()


def block(language: str, word: str) -> str:
    """The page's code block in a language that has this word in it."""
    found = re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    (one,) = [code for code in found if word in code]
    return str(one)


@pytest.mark.needs("curl", "kcat", "nc")
def test_one_topic_every_client(broker: BrokerProcess, tmp_path: Path) -> None:
    """nc, kcat, Python and curl write to one topic and read each other's messages, with the output that is shown."""
    for step in block("console", "from kcat").split("$ ")[1:]:
        command, _, shown = step.partition("\n")
        command = command.replace("8080", str(broker.port))
        done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, timeout=30, check=True)
        assert done.stdout == shown
    session = tmp_path / "session.txt"
    session.write_text(block("pycon", "Consumer").replace("8080", str(broker.port)))
    checked = subprocess.run(
        [sys.executable, "-m", "doctest", str(session)], capture_output=True, text=True, timeout=30, check=False
    )
    assert checked.returncode == 0, checked.stdout
    for step in block("console", "from curl").split("$ ")[1:]:
        command, _, shown = step.partition("\n")
        command = command.replace("8080", str(broker.port)).replace("curl", "curl -s", 1)
        done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, timeout=30, check=True)
        assert done.stdout.strip() == shown.strip()
