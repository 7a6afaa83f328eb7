"""Keys and values embedded in a request: base64, any JSON, or text."""

import binascii
from typing import Literal

import msgspec
from msgspec import Raw

from logmq.protocols.http.problems import InvalidInput

type Embedding = Literal["BINARY", "JSON", "STRING"]


def embedded(given: Raw, kind: Embedding, name: str) -> bytes | None:
    """The bytes of an embedded key or value; null is null in every format. Raises: InvalidInput."""
    text = bytes(given)
    if text == b"null":
        return None
    if kind == "JSON":
        return text
    if not text.startswith(b'"'):
        raise InvalidInput(f"{name} is not {'base64' if kind == 'BINARY' else 'a string'}", name)
    string = _STRING.decode(text)
    if kind == "STRING":
        return string.encode()
    try:
        return binascii.a2b_base64(string, strict_mode=True)
    except binascii.Error, ValueError:
        raise InvalidInput(f"{name} is not base64", name) from None


_STRING = msgspec.json.Decoder(str)
