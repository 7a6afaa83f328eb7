"""Protobuf schemas, as the text of a .proto file or as a `FileDescriptorProto` in base64.

    text ── reading.py ──> tree.py ── writing.py ──> canonical text
     ^                        │ linking.py resolves imports and type names
    writing.py                ├── normalizing.py ──> normalized text, and what compatibility.py compares
     │                        └── compiling.py ────> descriptor, which Google's library validates
    decompiling.py <── descriptor

protoc is not used because it reads imports from files, and refuses schemas that other registries have accepted, such as
those with options that they do not define.
"""

import base64
import re
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property
from typing import Any

from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.protobuf.descriptors import pool_of
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.protobuf.compatibility import problems
from logmq.schemas.protobuf.compiling import compiled
from logmq.schemas.protobuf.decompiling import decompiled
from logmq.schemas.protobuf.linking import Linker
from logmq.schemas.protobuf.normalizing import normalized, positions
from logmq.schemas.protobuf.reading import read_file
from logmq.schemas.protobuf.tree import File
from logmq.schemas.protobuf.writing import text_of
from logmq.schemas.values import Forms, Problem, Source

_OWN_PATH = "default"
"""The name that Confluent gives the file in a descriptor."""
_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class ParsedProtobuf:
    """A Protobuf schema whose names can be resolved. Only `forms` validates the rest, which an import may skip."""

    def __init__(self, source: Source) -> None:
        self._references = source.references
        self._written = _read(source.text)
        texts = dict(reversed(source.references))
        self._linker = Linker(lambda path: _read(texts[path]) if path in texts else None)
        self._file = normalized(self._linker.link(_OWN_PATH, self._written))

    @cached_property
    def _files(self) -> list[File]:
        return [self._file if path == _OWN_PATH else normalized(file) for path, file in self._linker.files.items()]

    def _descriptor(self, path: str) -> Any:
        """Missing imports are left out, since no library could load the descriptor with them."""
        file = self._linker.registered[path]
        imports = [each for each in file.imports if each.path in self._linker.files]
        return compiled(path, replace(file, imports=imports), self._linker.types)

    def forms(self) -> Forms:
        """Its canonical and normalized texts. Raises: InvalidSchema."""
        try:
            pool_of([self._descriptor(path) for path in self._linker.registered])
        except UndecodablePayload as error:
            raise InvalidSchema(str(error).replace("Couldn't build proto file into descriptor pool: ", "")) from None
        return Forms(text_of(self._written), text_of(self._file))

    def comparable_texts(self, *, loose: bool) -> list[str]:
        """The schema's text without differences in spelling, and with `loose` also the text that clients may send back.

        A client that fetches the descriptor sends it back without custom options.
        """
        if not loose:
            return [text_of(self._written)]
        fetched = ParsedProtobuf(Source("PROTOBUF", self.serialized(), self._references))
        # Records name their type by its position, so schemas with other positions cannot share an id.
        return [f"{text_of(each._file)}{positions(each._written)}" for each in (self, fetched)]

    def field_names(self) -> list[str]:
        """The names of the fields of its outermost messages."""
        return [field.name for message in self._written.messages for field in message.fields]

    def serialized(self) -> str:
        """Its `FileDescriptorProto` in base64."""
        return base64.b64encode(self._descriptor(_OWN_PATH).SerializeToString()).decode()

    def problems_reading(self, writer: ParsedProtobuf) -> Iterator[Problem]:
        """Why this schema cannot read all that was written with the other."""
        return problems(self._file, self._files, writer._file, writer._files)


def _read(text: str) -> File:
    if _BASE64.fullmatch(encoded := text.strip()):
        # The text is what will be stored, so it is the text that has to be valid.
        text = decompiled(encoded)
    return read_file(text)


parse = ParsedProtobuf
