"""docs/reference/kafka-compatibility.md matches the table of APIs."""

from pathlib import Path

from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.compatibility import NOT_SPOKEN, REMARKS, page

DOCS = Path(__file__).parents[4] / "docs" / "reference" / "kafka-compatibility.md"


def test_the_page_is_the_one_made_from_the_table() -> None:
    """`python -m logmq.protocols.kafka.compatibility > docs/reference/kafka-compatibility.md` generates it."""
    assert DOCS.read_text(encoding="utf-8") == page()


def test_remarks_are_about_what_is_spoken_and_the_rest_is_not() -> None:
    """An API that is added to the table must be removed from the list of missing ones."""
    assert set(REMARKS) <= {api.name for api in APIS.values()}
    assert not {api.title for api in APIS.values()} & {title for titles in NOT_SPOKEN.values() for title in titles}
