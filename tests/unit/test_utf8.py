"""Text as people save it: what its editor shows arrives as UTF-8, however the bytes are cut."""

from __future__ import annotations

import codecs

import pytest

from logmq.values.utf8 import Utf8Stream, WrongEncoding, as_utf8

TEXT = "id\tGarcía 😀\r\n"


@pytest.mark.parametrize(
    "saved",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"),
    ],
)
@pytest.mark.parametrize("size", [1, 3, 1000])
def test_every_way_to_save_a_text_gives_its_utf8(saved: bytes, size: int) -> None:
    """With and without a byte-order mark, in chunks that end within the mark and within characters."""
    stream = Utf8Stream()
    chunks = [saved[start : start + size] for start in range(0, len(saved), size)]
    assert b"".join([*map(stream.feed, chunks), stream.feed(b"", last=True)]) == TEXT.encode()


@pytest.mark.parametrize("data", [b"", b"\xef", b"\xefbb", b"M\xfcller", b"\x00\x01", b"a\x00", b"\xff", b"a\x00b\xff"])
def test_bytes_without_a_mark_stay(data: bytes) -> None:
    """Whether or not they are text."""
    assert as_utf8(data) == data


@pytest.mark.parametrize(
    ("data", "words"),
    [
        ("port = 1\n".encode("utf-16-le"), "looks like UTF-16-LE without"),
        ("port = 1\n".encode("utf-16-be"), "looks like UTF-16-BE without"),
        (codecs.BOM_UTF16_LE + b"abc", "not text in UTF-16-LE"),
        (codecs.BOM_UTF16_LE + b"\x00\xd8a\x00", "not text in UTF-16-LE"),
    ],
)
def test_what_cannot_be_told_is_refused(data: bytes, words: str) -> None:
    """The words name the encoding, so that the reader knows how to save the file."""
    with pytest.raises(WrongEncoding, match=words):
        as_utf8(data)


def test_an_encoding_can_be_named() -> None:
    """For code pages, which nothing marks."""
    assert Utf8Stream("cp1252").feed(b"M\xfcller \x80") == "Müller €".encode()
    assert Utf8Stream("utf-8").feed(b"\xef\xbb\xbfa") == b"a"
    for name in ("nonsense", "hex"):
        with pytest.raises(LookupError):
            Utf8Stream(name)
