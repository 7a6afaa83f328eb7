"""Parses schemas and checks their compatibility: resolves their references, and calls `logmq.schemas`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import msgspec

from logmq import schemas
from logmq.broker.registry import lookups
from logmq.broker.registry.contents import Content
from logmq.broker.registry.lookups import Found
from logmq.broker.registry.settings import SubjectConfig
from logmq.broker.registry.table import RegistryTable, Schema
from logmq.errors import RegistryError, RetriableError, shown
from logmq.limits import REGISTRY_CACHE_SIZE
from logmq.schemas.limits import CALL_TIME_MAX_S, REFERENCES_MAX
from logmq.turns import in_turns
from logmq.wire.http.registry import ErrorCode, Reference


def invalid_schema(reason: str) -> RegistryError:
    """The error for a schema that cannot be accepted."""
    return RegistryError(ErrorCode.INVALID_SCHEMA, f"Invalid schema: {reason}")


def pinned(table: RegistryTable, content: Content, *, deleted: bool) -> Content:
    """The content with the ids that it refers to, and version numbers in place of `LATEST`. Raises: RegistryError."""
    references, ids = [], {}
    for one in content.references:
        version = _referenced(table, one, deleted=deleted).version
        references.append(Reference(one.name, one.subject, version.number))
        ids[one.subject, version.number] = version.schema_id
    referenced_ids = tuple(ids[place] for place in sorted(ids))
    return msgspec.structs.replace(content, references=tuple(references), referenced_ids=referenced_ids)


def _referenced(table: RegistryTable, reference: Reference, *, deleted: bool) -> Found:
    version = lookups.version_or_none(table, reference.subject, reference.version, deleted=deleted)
    if version is None:
        raise invalid_schema(
            f"it refers to version {reference.version} of subject {shown(reference.subject)}, which does not exist"
        )
    return lookups.with_schema(table, version)


def _source(table: RegistryTable, content: Content) -> schemas.Source:
    """A schema with all that it refers to. For each name, the nearest reference counts. Raises: RegistryError.

    References cannot form a cycle, as each names a version that was there before.
    """
    if content.type not in schemas.SCHEMA_TYPES:
        raise invalid_schema(f"the type {shown(content.type)} is unknown; use {', '.join(schemas.SCHEMA_TYPES)}")
    texts: dict[str, str] = {}
    contents, seen = [content], set()
    for one in contents:
        for reference in one.references:
            if reference.name not in texts:
                schema = _referenced(table, reference, deleted=True).schema
                texts[reference.name] = schema.content.text
                if len(texts) > REFERENCES_MAX:
                    raise invalid_schema(f"it refers to more than {REFERENCES_MAX} others")
                if schema.id not in seen:
                    seen.add(schema.id)
                    contents.append(schema.content)
    return schemas.Source(content.type, content.text, tuple(texts.items()))


class Checks:
    """All methods raise RegistryError for a schema that is refused, and RetriableError if it could not be examined."""

    def __init__(self) -> None:
        self._checker = schemas.SchemaChecker()
        self._descriptors: dict[int, str] = {}
        self._descriptors_size = 0

    async def close(self) -> None:
        """Stop the worker processes."""
        await self._checker.close()

    async def canonical(self, table: RegistryTable, content: Content, *, normalize: bool) -> Content:
        """The content as it is stored and compared."""
        if not normalize and content in table.ids_by_content:
            return content
        with _refusing():
            forms = await self._checker.parse(_source(table, content))
        if not normalize:
            return msgspec.structs.replace(content, text=forms.canonical)
        references = sorted(set(content.references), key=lambda one: (one.subject, one.version, one.name))
        return msgspec.structs.replace(content, text=forms.normalized, references=tuple(references))

    async def with_references(self, table: RegistryTable, content: Content, versions: Sequence[Found]) -> Content:
        """The text and references of the newest of these versions that is this Avro schema if they are written out.

        Java's serializer sends schemas in that form. Without such a version, the content stays as it is.
        """
        if content.type != "AVRO" or content.references:
            return content
        wanted = None
        with _refusing():
            async with asyncio.timeout(CALL_TIME_MAX_S):
                for one in reversed(versions):
                    if (stored := one.schema.content).type == "AVRO" and stored.references:
                        wanted = wanted or await self._checker.written_out(_source(table, content))
                        if wanted == await self._written_out(table, stored):
                            return msgspec.structs.replace(stored, metadata=content.metadata, rule_set=content.rule_set)
        return content

    async def _written_out(self, table: RegistryTable, stored: Content) -> str | None:
        """None if a reference is lost or the schema is too complex, which must not block the rest of its subject."""
        try:
            return await self._checker.written_out(_source(table, stored))
        except (RegistryError, schemas.InvalidSchema):
            return None

    async def problems(
        self, table: RegistryTable, content: Content, earlier: Sequence[Found], config: SubjectConfig
    ) -> list[str]:
        """Why a schema may not follow these versions, which are in ascending order; empty if it may."""
        level = config.compatibility_level
        if level == "NONE":
            return []
        if (group := config.compatibility_group) is not None:
            wanted = content.properties.get(group)
            earlier = [one async for one in in_turns(earlier, 10) if one.schema.content.properties.get(group) == wanted]
        new = _source(table, content)
        with _refusing():
            async with asyncio.timeout(CALL_TIME_MAX_S):
                # One at a time: the references of a long history could fill the memory if all were resolved at once.
                for one in reversed(earlier if level.endswith("_TRANSITIVE") else earlier[-1:]):
                    old = (one.version.number, _source(table, one.schema.content))
                    if problems := await self._checker.check(new, [old], level):
                        return problems
        return []

    async def serialized(self, table: RegistryTable, schema: Schema) -> Schema:
        """A Protobuf schema with a file descriptor in base64 as its text. Others stay as they are."""
        if schema.content.type != "PROTOBUF":
            return schema
        text = self._descriptors.get(schema.id)
        if text is None:
            with _refusing():
                text = await self._checker.serialized(_source(table, schema.content))
            if self._descriptors_size > REGISTRY_CACHE_SIZE:
                self._descriptors, self._descriptors_size = {}, 0
            self._descriptors[schema.id] = text
            self._descriptors_size += len(text)
        return msgspec.structs.replace(schema, content=msgspec.structs.replace(schema.content, text=text))


@contextmanager
def _refusing() -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise RetriableError(f"the schema could not be checked within {CALL_TIME_MAX_S:g} seconds") from None
    except schemas.CheckerUnavailable as error:
        raise RetriableError(str(error)) from None
    except schemas.SchemaTooLarge as error:
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, f"Schema too large: {error}") from None
    except schemas.MissingExtra as error:
        raise RegistryError(ErrorCode.INVALID_SCHEMA, str(error)) from None
    except schemas.SchemaError as error:
        raise invalid_schema(str(error)) from None
