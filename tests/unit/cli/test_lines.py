"""Cutting standard input into lines."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.cli.producing.input_file import LineCutter


@pytest.mark.parametrize(
    ("data", "lines"),
    [
        (b"", []),
        (b"a", [b"a"]),
        (b"a\n", [b"a"]),
        (b"a\nb", [b"a", b"b"]),
        (b"\n\n", [b"", b""]),
        (b"a\r\nb\r", [b"a\r", b"b\r"]),
        (b"a\x0bb\x0cc\n", [b"a\x0bb\x0cc"]),
    ],
)
def test_a_line_ends_at_a_newline_and_nowhere_else(data: bytes, lines: list[bytes]) -> None:
    """A line keeps every byte except the newline. A last line without a newline counts, unless it is empty."""
    cutter = LineCutter()
    assert cutter.feed(data) + cutter.finish() == lines


@given(st.binary(max_size=100), st.lists(st.integers(0, 100), max_size=8))
def test_where_chunks_end_does_not_matter(data: bytes, cuts: list[int]) -> None:
    """Any cut into chunks gives the same lines."""
    data = data.replace(b"a", b"\n")
    whole = LineCutter()
    expected = whole.feed(data) + whole.finish()
    cutter = LineCutter()
    ends = sorted({*(min(cut, len(data)) for cut in cuts), len(data)})
    lines = [line for start, stop in zip([0, *ends], ends, strict=False) for line in cutter.feed(data[start:stop])]
    assert lines + cutter.finish() == expected


def test_complete_lines_are_yielded_at_once() -> None:
    """They do not wait for the next line, which may still be incomplete."""
    cutter = LineCutter()
    assert cutter.feed(b"one\ntw") == [b"one"]
    assert cutter.feed(b"o\n") == [b"two"]
    assert cutter.finish() == []
