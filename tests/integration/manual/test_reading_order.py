"""A newcomer reads the manual from its start, and runs every example in one folder and against one broker."""

import re
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.manual.reading import ROOT, examples, follow, type_the_readmes_lines_into_nc

_NAVIGATION = (ROOT / "mkdocs.yml").read_text()
_LEFT_OUT = ("testing.md", "production.md", "kafka-clients.md", "streams.md", "schemas.md")
"""The examples of these pages start brokers of their own, or need other programs. Other tests run them."""
GUIDES = [
    page for page in re.findall(r"docs/(?:start|jobs|events)/\S+", _NAVIGATION) if Path(page).name not in _LEFT_OUT
]


@pytest.mark.slow
def test_each_page_prints_what_it_shows_after_the_pages_before_it(tmp_path: Path) -> None:
    assert "docs/events/handlers.md" in GUIDES
    with BrokerProcess(tmp_path / "data") as broker:
        address = f"127.0.0.1:{broker.port}"
        follow(examples("README.md"), tmp_path, address)
        type_the_readmes_lines_into_nc(broker)
        for page in GUIDES:
            follow(examples(page), tmp_path, address)
