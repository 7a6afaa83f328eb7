"""The examples of the Python guide and reference print what the pages show."""

import re
from pathlib import Path

import pytest

import logmq

DOCS = Path(__file__).parents[4] / "docs"
GUIDE = (DOCS / "events" / "sending-and-reading.md").read_text()
REFERENCE = (DOCS / "reference" / "python.md").read_text()


def test_the_examples_print_what_follows_them(broker: logmq.Broker, capsys: pytest.CaptureFixture[str]) -> None:
    """They run one after the other, as a reader would paste them."""
    examples = re.findall(r"```python\n(.*?)```(?:\n\n```text\n(.*?)```)?", GUIDE + REFERENCE, re.DOTALL)
    assert len(examples) > 10
    names = {"__name__": "__main__"}
    try:
        for code, printed in examples:
            code_here = code.replace("127.0.0.1:8080", broker.address).replace("timeout=1", "timeout=0")
            exec(compile(code_here, "python.md", "exec", dont_inherit=True), names)
            assert capsys.readouterr().out == printed, code
    finally:
        names["mq"].close()
