"""docs/reference/http.md against a real broker: the lines answer what the page says.

`"..."` in an answer stands for any value, for the rest of a list, and as a name for all other fields; `...` in text for
any text.
"""

import json
import re
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import BrokerProcess

from logmq.protocols.http import problems

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "reference" / "http.md").read_text()
PAYLOADS = (DOCS / "events" / "schemas.md").read_text().split("## Readable payloads")[1]
ANY = "..."


def blocks(language: str) -> list[str]:
    """The page's blocks in a language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)


def examples(page: str) -> list[tuple[str, str, str]]:
    """Lines for the shell, with the kind and the text of the answer behind them."""
    return re.findall(r"^```sh\n(.*?)^```\n\n```(json|text)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)


def differences(shown: Any, found: Any, at: str = "") -> list[str]:
    """Where an answer is not what the page shows."""
    if shown == ANY:
        return []
    if isinstance(shown, dict) and isinstance(found, dict):
        names = set(shown) - {ANY} if ANY in shown else set(shown) | set(found)
        return [
            line
            for name in sorted(names)
            for line in (
                differences(shown[name], found[name], f"{at}.{name}")
                if name in shown and name in found
                else [f"{at}.{name} is only in one of the two"]
            )
        ]
    if isinstance(shown, list) and isinstance(found, list):
        open_ended = bool(shown) and shown[-1] == ANY
        shown = shown[:-1] if open_ended else shown
        if len(found) < len(shown) or (len(found) > len(shown) and not open_ended):
            return [f"{at} has {len(found)} items"]
        return [line for index, each in enumerate(shown) for line in differences(each, found[index], f"{at}[{index}]")]
    return [] if shown == found and type(shown) is type(found) else [f"{at}: {shown!r} is {found!r}"]


def subclasses(kind: type[problems.RequestProblem]) -> set[type[problems.RequestProblem]]:
    """All below a class."""
    return {each for below in kind.__subclasses__() for each in {below, *subclasses(below)}}


def test_error_codes_on_the_page_exist() -> None:
    """This checks every word that looks like an error code."""
    named = set(re.findall(r"`([A-Z]+(?:_[A-Z]+)+)`", PAGE))
    assert named
    known = {code for _, code in problems._TABLE.values()} | {each.code for each in subclasses(problems.RequestProblem)}
    assert named <= known


@pytest.mark.needs("curl")
@pytest.mark.parametrize("page", [PAGE, PAYLOADS], ids=["http", "payloads"])
def test_examples_return_what_the_page_shows(tmp_path: Path, page: str) -> None:
    """They run in order, on a new broker."""
    wrong = []
    with BrokerProcess(tmp_path / "data", "--sync=never") as broker:
        for line, kind, shown in examples(page):
            found = run(line, broker.port)
            if kind == "json":
                wrong += [f"{line}{each}" for each in differences(json.loads(shown), json.loads(found or "null"))]
            elif not re.fullmatch(re.escape(shown.strip()).replace(r"\.\.\.", ".*"), found.strip()):
                wrong.append(f"{line}answers {found!r}")
    assert not wrong, "\n".join(wrong)


def run(line: str, port: int) -> str:
    """What a line for the shell prints."""
    done = subprocess.run(
        ["bash", "-c", line.replace("localhost:8080", f"localhost:{port}")],
        capture_output=True, text=True, timeout=20, check=False,
    )  # fmt: skip
    return done.stdout


def test_python_example_runs(broker: BrokerProcess) -> None:
    """It runs unchanged, with an existing topic."""
    (program,) = blocks("python")
    topics = f"http://localhost:{broker.port}/topics"
    urllib.request.urlopen(f"{topics}/orders/records", b"first").close()
    done = subprocess.run(
        [sys.executable, "-c", program.replace("localhost:8080", f"localhost:{broker.port}")],
        capture_output=True, text=True, timeout=30, check=False,
    )  # fmt: skip
    assert done.stderr == ""
    with urllib.request.urlopen(f"{topics}/invoices/records/0") as stored:
        assert stored.read() == b"12.5"
