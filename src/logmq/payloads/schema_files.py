"""Schemas in the files of one directory, which the settings of topics may name."""

import asyncio
import re
from collections.abc import Hashable
from contextlib import suppress
from pathlib import Path

import msgspec

from logmq.config.payload_encoding import PayloadEncoding
from logmq.limits import SCHEMA_SIZE_MAX
from logmq.payloads.avro import AvroSchema, parse_avro
from logmq.payloads.avro.schema import UnknownType, is_json_schema
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.json_schema import CheckedJson
from logmq.payloads.protobuf import parse_descriptor
from logmq.payloads.schemas import Schema
from logmq.values.text import NotText, decode_text

_AVRO_DATA = b"Obj\x01"
_PLAIN_NAME = re.compile(r"(?!\.\.?$)[^/\\:\0]{1,250}")
"""The name of a file that leads to no other directory or drive, on any system."""


class SchemaFiles:
    """Reads schemas from a directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._fingerprints: dict[tuple[str, Hashable], bytes | None] = {}
        """Of the Avro files, by name and version; None for one that cannot be used."""
        self._searching = asyncio.Lock()

    def encoding_of(self, file: str) -> PayloadEncoding:
        """Decide whether a file has a JSON Schema or an Avro schema, by its content or else by its name."""
        is_json = file.lower().endswith(".schema.json")
        with suppress(UndecodablePayload, msgspec.DecodeError, RecursionError):
            is_json = is_json or is_json_schema(msgspec.json.decode(self._text(file)))
        return PayloadEncoding("json" if is_json else "avro", file)

    async def find(self, fingerprint: bytes) -> Schema:
        """The schema with this fingerprint, in any `.avsc` file. Raises: UndecodablePayload."""
        async with self._searching:
            return await asyncio.to_thread(self._find, fingerprint)

    def _find(self, fingerprint: bytes) -> Schema:
        files = [PayloadEncoding("avro", path.name) for path in sorted(self._directory.glob("*.avsc"))]
        keys = [(each.file, self._version(each)) for each in files]
        self._fingerprints = {key: self._fingerprints.get(key) or self._fingerprint(key[0]) for key in keys}
        for (file, _), found in self._fingerprints.items():
            if found == fingerprint:
                return self._avro(file)
        raise UndecodablePayload(
            f"an Avro schema with the fingerprint {fingerprint.hex()} wrote it, which no .avsc file has"
        )

    def _fingerprint(self, file: str) -> bytes | None:
        try:
            return self._avro(file).fingerprint
        except UndecodablePayload, RecursionError:
            return None

    async def version(self, encoding: PayloadEncoding) -> Hashable:
        """A value that changes whenever the file does; None if the file does not exist."""
        return await asyncio.to_thread(self._version, encoding)

    def _version(self, encoding: PayloadEncoding) -> Hashable:
        try:
            found = (self._directory / encoding.file).stat()
        except OSError:
            return None
        return found.st_mtime_ns, found.st_size

    async def load(self, encoding: PayloadEncoding) -> Schema:
        """The schema in the file that the encoding names. Raises: UndecodablePayload."""
        return await asyncio.to_thread(self.read, encoding)

    def read(self, encoding: PayloadEncoding) -> Schema:
        """Read and parse the schema in the file that the encoding names. This blocks. Raises: UndecodablePayload."""
        try:
            if encoding.name == "avro":
                return self._avro(encoding.file)
            if encoding.name == "json":
                return CheckedJson(self._text(encoding.file), lambda other: self._text(_beside(other)))
            return parse_descriptor(self._read(encoding.file), encoding.message)
        except UndecodablePayload as error:
            raise UndecodablePayload(f"{encoding.file}: {error}") from None

    def _avro(self, file: str) -> AvroSchema:
        """Types that the file does not define may be in files of their names, such as `shop.Customer.avsc`."""
        text = self._text(file)
        referenced: dict[str, bytes] = {}
        while True:
            try:
                return parse_avro(text, referenced.values())
            except UnknownType as error:
                other = _beside(f"{error.name}.avsc")
                if other in referenced or not (self._directory / other).is_file():
                    raise UndecodablePayload(f"{error}, and there is no file {other}") from None
                referenced = {other: self._text(other), **referenced}

    def _text(self, file: str) -> bytes:
        data = self._read(file)
        if data.startswith(_AVRO_DATA):
            raise UndecodablePayload("it has data, not a schema: write that into a file of its own, as JSON")
        try:
            return decode_text(data).encode()
        except NotText as error:
            raise UndecodablePayload(f"{error}; save it as {error.wanted}") from None

    def _read(self, file: str) -> bytes:
        try:
            with (self._directory / file).open("rb") as opened:
                data = opened.read(SCHEMA_SIZE_MAX + 1)
        except OSError as error:
            raise UndecodablePayload(f"the file cannot be read: {error.strerror}") from None
        if len(data) > SCHEMA_SIZE_MAX:
            raise UndecodablePayload(f"the file has more than {SCHEMA_SIZE_MAX} bytes, the limit for a schema")
        return data


def _beside(file: str) -> str:
    """The name of a file that a schema refers to, which must be in the same directory. Raises: UndecodablePayload."""
    if _PLAIN_NAME.fullmatch(file) is None:
        raise UndecodablePayload(f"it refers to {file[:80]!r}, which is not the name of a file in the same directory")
    return file
