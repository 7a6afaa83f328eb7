"""The registry as the source of the schemas with which the broker decodes records."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from logmq.broker.registry.registry import Registry
from logmq.broker.registry.table import Schema
from logmq.errors import LogMQError, RegistryError
from logmq.payloads.budget import UndecodablePayload
from logmq.wire.http.registry import ErrorCode, Reference, SchemaAnswer


class DecodingSource:
    """Gives the broker's decoders the schemas of its built-in registry.

    It implements `BuiltInRegistry` and `SchemaSource` of `logmq.payloads`.
    """

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    @property
    def is_used(self) -> bool:
        """Whether the registry may have schemas, as far as this broker knows."""
        return self._registry.is_used

    async def source(self) -> DecodingSource | None:
        """Itself, unless the registry was never used."""
        with suppress(LogMQError):
            return self if await self._registry.exists() else None
        return None

    async def schema(self, place: str, *, serialized: bool) -> SchemaAnswer:
        """The schema at `ids/12` or `guids/...`. Raises: UndecodablePayload."""
        kind, _, key = place.partition("/")
        with _undecodable(key):
            return _answer((await self._registry.schema(int(key) if kind == "ids" else key, serialized)).schema)

    async def referenced(self, reference: Reference, *, serialized: bool) -> SchemaAnswer:
        """The schema that a reference names. Raises: UndecodablePayload."""
        with _undecodable(reference.name):
            return _answer(
                (await self._registry.version(reference.subject, reference.version, True, serialized)).schema
            )


def _answer(schema: Schema) -> SchemaAnswer:
    content = schema.content
    return SchemaAnswer(schema=content.text, schema_type=content.type, references=content.references)


@contextmanager
def _undecodable(name: str) -> Iterator[None]:
    try:
        yield
    except LogMQError as error:
        if isinstance(error, RegistryError) and error.code == ErrorCode.SCHEMA_NOT_FOUND:
            reason = f"the built-in registry has no schema {name}; if another registry has it, set schema_registry"
            raise UndecodablePayload(reason) from None
        raise UndecodablePayload(f"schema {name} cannot be read from the built-in registry: {error}") from None
