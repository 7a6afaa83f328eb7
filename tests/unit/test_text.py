"""Turning bytes into text."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.values.text import NotText, TextDecoder, decode_text

TEXT = "one\r\nGarcía 😀\rthree\n"


@pytest.mark.parametrize(
    ("saved_as", "named"),
    [("utf-8", None), ("utf-8-sig", None), ("utf-8-sig", "utf-8"), ("utf-16", "utf-16"), ("utf-16", "utf-16-le")],
)
@given(cut=st.integers(0, 50))
def test_text_is_the_same_wherever_a_chunk_ends(saved_as: str, named: str | None, cut: int) -> None:
    data = TEXT.encode(saved_as)
    assert decode_text(data, named) == TEXT

    decoder = TextDecoder(named, translates_line_ends=True)
    assert decoder.decode(data[:cut]) + decoder.decode(data[cut:], last=True) == "one\nGarcía 😀\nthree\n"


@pytest.mark.parametrize(
    ("data", "line_number"),
    [("a\n".encode("utf-16"), 1), (b"a\nM\xfc\n", 2), (b"\xc3", 1)],
)
@given(cut=st.integers(0, 6))
def test_other_bytes_are_refused_with_their_line(data: bytes, line_number: int, cut: int) -> None:
    decoder = TextDecoder()
    with pytest.raises(NotText, match=rf"line {line_number} is not UTF-8 \(Windows often saves UTF-16 or cp1252\)"):
        decoder.decode(data[:cut]) + decoder.decode(data[cut:], last=True)


@pytest.mark.parametrize(("data", "line_number"), [("a\n".encode("utf-16-le"), 1), (b"a\0b", 1), (b"a\n\n\0", 3)])
@pytest.mark.parametrize("named", [None, "cp1252"])
@given(cut=st.integers(0, 6))
def test_a_nul_is_refused_as_what_it_is(data: bytes, line_number: int, named: str | None, cut: int) -> None:
    """These bytes are valid in their encoding, so the advice to save them as UTF-8 is not enough."""
    decoder = TextDecoder(named)
    with pytest.raises(NotText, match=f"line {line_number} has a NUL character, .* UTF-16") as caught:
        decoder.decode(data[:cut]) + decoder.decode(data[cut:], last=True)
    assert caught.value.wanted == "UTF-8 without NUL characters"


def test_the_refusal_has_the_encoding_that_was_named() -> None:
    with pytest.raises(NotText, match="line 1 is not text in utf-16"):
        decode_text("a".encode("utf-16-le"), "utf-16")
