"""Records given field by field."""

import pytest

from logmq.broker.producing.contents import Content


@pytest.mark.parametrize(
    ("content", "size"),
    [
        (Content(None), 0),
        (Content(b"value"), 5),
        (Content(None, b"key"), 3),
        (Content(b"value", b"key", (("größe", b"42"), ("null", None))), 5 + 3 + 7 + 2 + 4),
    ],
)
def test_every_field_counts_towards_the_size(content: Content, size: int) -> None:
    """In bytes, also the names of headers; null has none."""
    assert content.size == size
