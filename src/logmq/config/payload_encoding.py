"""How the bytes of keys or values are encoded, so that they can be shown: `avro:order.avsc`.

auto                             what a schema registry knows, JSON, text, else binary
json, text, msgpack, binary      without a schema
integer, float                   as Kafka's serializers of numbers write them
avro:order.avsc                  by a schema file
json:order.schema.json           JSON, checked by a JSON Schema
protobuf:shop.desc:shop.Order    by a message type in a file that protoc made
"""

import re

from msgspec import Struct

_WORDS = frozenset({"auto", "json", "text", "msgpack", "binary", "integer", "float"})
_FORM = r"(?P<name>avro|json):(?P<schema>[\w.-]+)|protobuf:(?P<descriptor>[\w.-]+):(?P<message>[\w.]+)"


class PayloadEncoding(Struct, frozen=True):
    """One encoding; with a schema, the name of its file, and for Protobuf the full name of the message type."""

    name: str
    file: str = ""
    message: str = ""

    @classmethod
    def parse(cls, text: str) -> PayloadEncoding:
        """Parse an encoding such as `json` or `avro:order.avsc`. Raises: ValueError."""
        if text.lower() in _WORDS:
            return cls(text.lower())
        match = re.fullmatch(_FORM, text, re.ASCII | re.IGNORECASE)
        file = match and (match["schema"] or match["descriptor"])
        if match is None or not file or file in {".", ".."}:
            raise ValueError(text)
        return cls(match["name"].lower(), file) if match["name"] else cls("protobuf", file, match["message"])

    def __str__(self) -> str:
        return ":".join(filter(None, (self.name, self.file, self.message)))
