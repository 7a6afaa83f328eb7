"""Parses schemas and checks their compatibility: resolves their references, and calls `logmq.schemas`."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import msgspec

from logmq import schemas
from logmq.broker.registry import lookups
from logmq.broker.registry.contents import Content
from logmq.broker.registry.lookups import Found
from logmq.broker.registry.settings import SubjectConfig
from logmq.broker.registry.table import RegistryTable, Schema
from logmq.errors import RegistryError, RetriableError, shown
from logmq.limits import REGISTRY_CACHE_SIZE
from logmq.runtime.turns import in_turns
from logmq.schemas.limits import CALL_TIME_MAX_S, REFERENCES_MAX, SCHEMA_SIZE_MAX
from logmq.wire.http.registry import ErrorCode, Reference

_TYPE_SIZE_MAX = 100
"""Characters in the name of an imported schema's type. Plug-ins add their own types to Confluent's registry."""


class Resolved(msgspec.Struct, frozen=True):
    """The text of a schema with its references written out, and the subjects that those come from."""

    text: str
    subjects: set[str]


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


def _all_referenced(table: RegistryTable, content: Content) -> dict[str, Found]:
    """All that a schema refers to, by name. For each name, the nearest reference counts. Raises: RegistryError."""
    found: dict[str, Found] = {}
    contents = [content]
    seen = set()
    for one in contents:
        for reference in one.references:
            if reference.name not in found:
                found[reference.name] = _referenced(table, reference, deleted=True)
                if len(found) > REFERENCES_MAX:
                    raise invalid_schema(f"it refers to more than {REFERENCES_MAX} others")
                schema = found[reference.name].schema
                if schema.id not in seen:
                    seen.add(schema.id)
                    contents.append(schema.content)
    return found


def _source(table: RegistryTable, content: Content) -> schemas.Source:
    """A schema with the texts of all that it refers to. Raises: RegistryError."""
    if content.type not in schemas.SCHEMA_TYPES:
        raise invalid_schema(f"the type {shown(content.type)} is unknown; use {', '.join(schemas.SCHEMA_TYPES)}")
    texts = [(name, found.schema.content.text) for name, found in _all_referenced(table, content).items()]
    return schemas.Source(content.type, content.text, tuple(texts))


def _without_layout(content: Content) -> Content:
    """The content without white space, if its text is JSON."""
    if len(content.text) <= SCHEMA_SIZE_MAX:
        with suppress(ValueError, RecursionError):
            return msgspec.structs.replace(content, text=msgspec.json.format(content.text, indent=-1))
    return content


class Checks:
    """All methods raise RegistryError for a schema that is refused, and RetriableError if it could not be examined."""

    def __init__(self) -> None:
        self._checker = schemas.SchemaChecker()
        self._descriptors: dict[int, str] = {}
        self._descriptors_size = 0
        self._fingerprints: dict[tuple[int, bool], tuple[str, ...]] = {}
        """By id and looseness. The registry's size limits it, since even deleted ids count towards that."""

    async def close(self) -> None:
        """Stop the worker processes."""
        await self._checker.close()

    async def canonical(self, table: RegistryTable, content: Content, *, normalize: bool) -> Content:
        """The content as it is stored and compared."""
        if not normalize and content in table.ids_by_content:
            return content
        try:
            with _refusing():
                forms = await self._checker.parse(_source(table, content))
        except RegistryError:
            # Clients must be able to go on using a schema that was imported unchecked.
            for known in (content, _without_layout(content)):
                if known in table.ids_by_content:
                    return known
            raise
        if not normalize:
            return msgspec.structs.replace(content, text=forms.canonical)
        references = sorted(set(content.references), key=lambda one: (one.subject, one.version, one.name))
        return msgspec.structs.replace(content, text=forms.normalized, references=tuple(references))

    async def imported(self, table: RegistryTable, content: Content) -> Content:
        """The content of an imported schema as it is stored and compared.

        What cannot be parsed is kept as it is, since records may have been written with it.
        """
        try:
            content = pinned(table, content, deleted=True)
            return await self.canonical(table, content, normalize=False)
        except RegistryError:
            is_too_large = len(content.text.encode()) > SCHEMA_SIZE_MAX or len(content.type) > _TYPE_SIZE_MAX
            if is_too_large or any(one.version < 1 for one in content.references):
                raise
            return content

    async def equivalents(
        self, table: RegistryTable, content: Content, versions: Sequence[Found], *, loose: bool
    ) -> list[Found]:
        """The versions that have this schema in any spelling, whatever their metadata and rules are.

        With `loose`, the differences that normalizing removes do not count either.
        """
        references = set(content.references)
        alike = []
        written_out = []  # Java's Avro serializer sends a schema with the types of its references in it
        async for one in in_turns(versions, 100):
            stored = one.schema.content
            if stored.type == content.type and set(stored.references) == references:
                alike.append(one)
            elif stored.type == content.type == "AVRO" and not references:
                written_out.append(one)

        if content.type == "PROTOBUF" and not loose:  # nothing but the text counts, and parsing is slow
            return [one for one in alike if one.schema.content.text == content.text]
        with _refusing():
            async with asyncio.timeout(CALL_TIME_MAX_S):
                found = await self._with_fingerprint(table, content, written_out, loose=True)
                return found + await self._with_fingerprint(table, content, alike, loose=loose)

    async def _with_fingerprint(
        self, table: RegistryTable, content: Content, versions: list[Found], *, loose: bool
    ) -> list[Found]:
        if not versions:
            return []
        wanted = set((await self._fingerprints_of(table, content, loose=loose))[:1])
        found = []
        async for one in in_turns(versions):
            key = (one.schema.id, loose)
            with suppress(RegistryError):  # a lost reference must not block the rest of the subject
                if key not in self._fingerprints:
                    self._fingerprints[key] = await self._fingerprints_of(table, one.schema.content, loose=loose)
                if one.schema.content.text == content.text or wanted.intersection(self._fingerprints[key]):
                    found.append(one)
        return found

    async def _fingerprints_of(self, table: RegistryTable, content: Content, *, loose: bool) -> tuple[str, ...]:
        """Empty for a schema that cannot be parsed."""
        with suppress(schemas.InvalidSchema):
            return tuple(await self._checker.fingerprints(_source(table, content), loose=loose))
        return ()

    async def _field_problems(self, table: RegistryTable, content: Content, earlier: Sequence[Found]) -> list[str]:
        """What the config's `validateFields` refuses."""
        with _refusing():
            names = set(await self._checker.field_names(_source(table, content)))
        if content.type == "JSON" and any(name.startswith("$$") for name in names):
            raise invalid_schema("with validateFields, the name of a property may not begin with $$")

        reserved = content.reserved_fields
        problems = []
        if used := reserved & names:
            problems.append(f"RESERVED_FIELD_USED: confluent:reserved forbids {shown(', '.join(sorted(used)))}")
        if earlier and (lost := earlier[-1].schema.content.reserved_fields - reserved):
            problems.append(f"RESERVED_FIELD_REMOVED: confluent:reserved must keep {shown(', '.join(sorted(lost)))}")
        return problems

    async def problems(
        self, table: RegistryTable, content: Content, earlier: Sequence[Found], config: SubjectConfig
    ) -> list[str]:
        """Why a schema may not follow these versions, which are in ascending order; empty if it may."""
        if config.validate_fields is True and (problems := await self._field_problems(table, content, earlier)):
            return problems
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

    async def resolved(self, table: RegistryTable, content: Content) -> Resolved:
        """An Avro schema with the types of its references in it."""
        subjects = {found.version.subject for found in _all_referenced(table, content).values()}
        with _refusing():
            return Resolved(await self._checker.written_out(_source(table, content)), subjects)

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
