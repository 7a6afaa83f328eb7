"""Decodes the keys and values of records for people: fetches the schemas that they need, then decodes in a thread."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from logmq.config.payload_encoding import PayloadEncoding
from logmq.diagnostics.log_relay import logger
from logmq.limits import DECODING_THREADS_MAX
from logmq.payloads.avro import AvroSchema
from logmq.payloads.budget import DecodingBudget
from logmq.payloads.fields import DecodedPayload, Fingerprint, Payload, SchemaKey, decode, key_of, shows_more, value_of
from logmq.payloads.schema_files import SchemaFiles
from logmq.payloads.schemas import UNEXPECTED, Schema, SchemaCache, SchemaFailure
from logmq.records.records import BatchRecord
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_thread

if TYPE_CHECKING:
    from logmq.payloads.registered import SchemaSource

_log = logger(__name__)

_SCHEMAS_AT_ONCE_MAX = 100
"""Schemas that the records of one answer may need: each may take requests to the registry."""
_READABLE = frozenset({"auto", "json", "text", "binary"})
_TOO_MANY = SchemaFailure(
    f"these records were written by more than {_SCHEMAS_AT_ONCE_MAX} schemas; read fewer at a time", 0
)


class BuiltInRegistry(Protocol):
    """The broker's own registry."""

    @property
    def is_used(self) -> bool:
        """Whether it may have schemas, as far as this broker knows."""
        ...

    async def source(self) -> SchemaSource | None:
        """Its schemas; None if it was never used."""
        ...


class Decoder:
    """Decodes with the schemas of one registry and one directory, if there are any."""

    def __init__(
        self,
        clock: Clock,
        registry: str | None,
        registry_ca: Path | None,
        schema_dir: Path | None,
        built_in: BuiltInRegistry | None = None,
    ) -> None:
        """`registry` is an address such as `https://user:password@registry:8081`. It takes the place of `built_in`."""
        self._built_in = built_in
        self._schemas = SchemaCache(clock)
        self._clock = clock
        self._registry_address, self._registry_ca = registry, registry_ca
        self._registry: SchemaSource | None = None
        self._threads = asyncio.Semaphore(DECODING_THREADS_MAX)
        self._files = None if schema_dir is None else SchemaFiles(schema_dir)

    async def decode(
        self, records: Sequence[BatchRecord], keys: PayloadEncoding, values: PayloadEncoding
    ) -> list[tuple[DecodedPayload, DecodedPayload]]:
        """Decode the key and value of each record. Callers take turns; if one is cancelled, its work ends at once."""
        fields = [field for each in records for field in (key_of(each, keys), value_of(each, values))]
        needed = list(dict.fromkeys(field.schema_key for field in fields if field.schema_key is not None))
        if self._registry is None and any(isinstance(key, str) for key in needed):
            await self._find_registry()
        found = await asyncio.gather(*[self._schema(key) for key in needed[:_SCHEMAS_AT_ONCE_MAX]])
        schemas = {**dict.fromkeys(needed, _TOO_MANY), **dict(zip(needed, found, strict=False))}
        decoded: list[DecodedPayload] = []
        budget = DecodingBudget()
        steps = _decode_all(fields, schemas, budget)
        try:
            while len(decoded) < len(fields):
                async with self._threads:
                    decoded += await in_thread(steps)
        finally:
            budget.close()
        return list(zip(decoded[::2], decoded[1::2], strict=True))

    def shows_what_is_stored(self, data: bytes, keys: PayloadEncoding, values: PayloadEncoding) -> bool:
        """Whether decoding this part of a log would reveal no text that its stored bytes lack.

        `data` must not be compressed.
        """
        has_schemas = self._registry_address is not None or self._files is not None
        has_schemas |= self._built_in is not None and self._built_in.is_used
        return not has_schemas and {keys.name, values.name} <= _READABLE and b"msgpack" not in data

    def hidden(
        self, records: Sequence[BatchRecord], keys: PayloadEncoding, values: PayloadEncoding
    ) -> list[BatchRecord]:
        """The records whose decoded form may have text that their stored bytes lack."""
        return [record for record in records if shows_more(record, keys, values)]

    async def _schema(self, key: SchemaKey) -> Schema | SchemaFailure | None:
        """Look up a schema. Returns None if it needs a registry and none is set."""
        if isinstance(key, str):
            registry = self._registry
            return None if registry is None else await self._schemas.get(key, lambda: _load(registry, key))
        files = self._files
        if files is None and isinstance(key, Fingerprint):
            return SchemaFailure(f"an Avro schema with the {key} wrote it; set schema_dir, and put its file there", 0)
        if files is None:
            return SchemaFailure(f"{key} names a schema file, but schema_dir is not set", 0)
        if isinstance(key, Fingerprint):
            return await self._by_fingerprint(key, files)
        return await self._schemas.get((key, await files.version(key)), lambda: files.load(key))

    async def _by_fingerprint(self, key: Fingerprint, files: SchemaFiles) -> Schema | SchemaFailure | None:
        """The schema with this fingerprint, preferring the topic's own file, which is also the fallback."""
        named = await self._schema(PayloadEncoding("avro", key.file)) if key.file else None
        if isinstance(named, AvroSchema) and await asyncio.to_thread(lambda: named.fingerprint) == key.value:
            return named
        found = await self._schemas.get(key.value, lambda: files.find(key.value))
        return named if isinstance(found, SchemaFailure) and named is not None else found

    async def _find_registry(self) -> None:
        """Choose the registry. For one outside, this imports the HTTP library on a thread."""
        if self._registry_address is not None:
            module = await asyncio.to_thread(import_module, "logmq.payloads.registry")
            self._registry = self._registry or module.Registry(self._registry_address, self._registry_ca, self._clock)
        elif self._built_in is not None:
            self._registry = await self._built_in.source() or self._registry


async def _load(registry: SchemaSource, place: str) -> Schema:
    """Load a schema from a registry. The first call imports the libraries of all formats on a thread."""
    module = await asyncio.to_thread(import_module, "logmq.payloads.registered")
    schema: Schema = await module.load_registered(registry, place)
    return schema


def _decode_all(
    fields: Sequence[Payload], schemas: Mapping[SchemaKey, Schema | SchemaFailure | None], budget: DecodingBudget
) -> Iterator[DecodedPayload]:
    for field in fields:
        key = field.schema_key
        try:
            found = decode(field, None if key is None else schemas[key], budget)
        except Exception:
            _log.exception("a key or value cannot be decoded")
            found = decode(field, SchemaFailure(UNEXPECTED, 0), budget)
        yield found
