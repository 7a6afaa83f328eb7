"""Protobuf schemas, as the text of a .proto file or as a `FileDescriptorProto` in base64.

    text ── reading.py ──> tree.py ── writing.py ──> canonical text
     ^                        │ linking.py resolves imports and type names
    writing.py                ├── normalizing.py ──> normalized text, and what compatibility.py compares
     │                        └── compiling.py ────> descriptor, which Google's library validates
    decompiling.py <── descriptor

protoc is not used because it reads imports from files, and refuses schemas that other registries have accepted, such as
those with options that they do not define.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator

from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.protobuf.descriptors import pool_of
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.protobuf.compatibility import problems
from logmq.schemas.protobuf.compiling import compiled
from logmq.schemas.protobuf.decompiling import decompiled
from logmq.schemas.protobuf.linking import Linker
from logmq.schemas.protobuf.normalizing import normalized
from logmq.schemas.protobuf.reading import read_file
from logmq.schemas.protobuf.tree import File
from logmq.schemas.protobuf.writing import text_of
from logmq.schemas.values import Forms, Problem, Source

_OWN_PATH = "default"
"""The name that Confluent gives the file in a descriptor."""
_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class ParsedProtobuf:
    """A valid Protobuf schema."""

    def __init__(self, source: Source) -> None:
        self._written = _read(source.text)
        texts = dict(reversed(source.references))
        linker = Linker(lambda path: _read(texts[path]) if path in texts else None)
        linked = linker.link(_OWN_PATH, self._written)
        descriptors = {path: compiled(path, file, linker.types) for path, file in linker.registered.items()}
        try:
            pool_of(descriptors.values())
        except UndecodablePayload as error:
            raise InvalidSchema(str(error).replace("Couldn't build proto file into descriptor pool: ", "")) from None
        self._descriptor = descriptors[_OWN_PATH]
        self._file = normalized(linked)
        self._files = [normalized(file) for file in linker.files.values()]

    def forms(self) -> Forms:
        """Its canonical and normalized texts."""
        return Forms(text_of(self._written), text_of(self._file))

    def serialized(self) -> str:
        """Its `FileDescriptorProto` in base64."""
        return base64.b64encode(self._descriptor.SerializeToString()).decode()

    def problems_reading(self, writer: ParsedProtobuf) -> Iterator[Problem]:
        """Why this schema cannot read all that was written with the other."""
        return problems(self._file, self._files, writer._file, writer._files)


def _read(text: str) -> File:
    if _BASE64.fullmatch(encoded := text.strip()):
        # The text is what will be stored, so it is the text that has to be valid.
        text = decompiled(encoded)
    return read_file(text)


parse = ParsedProtobuf
