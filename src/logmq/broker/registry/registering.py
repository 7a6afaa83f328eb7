"""Looks schemas up under a subject, checks them against it, and registers them.

Parsing and checking may take seconds, so they hold only the subject's lock. The write then makes sure that what was
checked is still true, and starts over if it is not.
"""

from functools import partial
from uuid import UUID

import msgspec
from msgspec import Struct

from logmq.broker.registry import attachments, lookups, settings
from logmq.broker.registry.checks import Checks, invalid_schema, pinned
from logmq.broker.registry.contents import Content, json_text, merged
from logmq.broker.registry.coordinator import Author, Coordinator
from logmq.broker.registry.lookups import Found
from logmq.broker.registry.settings import IMPORT, SubjectConfig
from logmq.broker.registry.table import WRITING, Deleted, RegistryTable, Row, Schema, Version
from logmq.errors import RegistryError, RetriableError
from logmq.runtime.turns import in_turns
from logmq.wire.http.registry import LATEST, NUMBER_MAX, ErrorCode


class Submission(Struct, frozen=True):
    """A schema as a client has sent it for a subject."""

    subject: str
    content: Content
    normalize: bool = False
    version: int = 0
    """The number that it must get; 0 for any; `LATEST` for a new version unless it is the newest one."""
    id: int | None = None
    guid: str | None = None
    """The schema's GUID. Like `id`, it is given only by an import."""


class Outcome(Struct, frozen=True):
    """The version that a registered schema is, and whether the registration has added it."""

    found: Found
    is_new: bool


class _Basis(Struct, frozen=True):
    """What a registration depends on."""

    versions: list[Version]
    config: SubjectConfig
    mode: str
    next_number: int

    @classmethod
    def of(cls, table: RegistryTable, subject: str) -> _Basis:
        versions = lookups.versions_of(table, subject, deleted=True)
        number = versions[-1].number + 1 if versions else 1
        while (subject, number) in table.referrers:  # this version was lost, and other schemas still mean it
            number += 1
        return cls(versions, settings.config_of(table, subject), settings.in_effect(table, "mode", subject), number)


class Registrar:
    """Handles one submission. All methods raise RegistryError and RetriableError."""

    def __init__(self, coordinator: Coordinator, checks: Checks, submission: Submission) -> None:
        self._coordinator = coordinator
        self._table = coordinator.table
        self._checks = checks
        self._given = submission
        self._subject = submission.subject

    async def look_up(self, *, deleted: bool) -> Found:
        """The version of the subject that has this schema."""
        lookups.check_subject(self._table, self._subject, deleted=deleted)
        content = self._given.content
        try:
            content = await self._canonical(content)
        except RegistryError:
            if content not in self._table.ids_by_content:  # an import may have stored it without its references
                raise
        found = self._existing(content, lookups.versions_of(self._table, self._subject, deleted=deleted))
        found = found or await self._equivalent(content, deleted=deleted, loose=True)
        if found is None:
            raise lookups.schema_not_found()
        return found

    async def problems(self, number: int | None) -> list[str]:
        """Why the schema is incompatible with one version, or without a number why it cannot be registered."""
        table, subject = self._table, self._subject
        content = await self._canonical(self._given.content)
        versions = lookups.versions_of(table, subject)
        if number == LATEST:
            versions = versions[-1:]
        elif number is not None:
            versions = [one for one in versions if one.number == number]
            if not versions:
                raise lookups.version_not_found(number)
        return await self._problems(self._completed(content), versions)

    async def register(self, author: Author, *, force: bool) -> Outcome:
        """Add the schema as a version, unless it is one. `force` skips the check of its compatibility."""
        content = await self._canonical(self._text_or_latest())
        found = self._registered(content)
        if found is None and self._given.id is None and not self._given.version:
            found = await self._equivalent(content, deleted=False, loose=False)
        if found is not None:
            return Outcome(found, is_new=False)
        async with self._table.lock(("subject", self._subject)):
            while (found := self._registered(content)) is None:
                basis = _Basis.of(self._table, self._subject)
                number, complete = self._planned(content, basis)
                if not force and basis.mode != IMPORT:
                    await self._check_compatible(complete, basis)
                found = await self._table.in_order(WRITING, partial(self._add, complete, number, basis, author))
                if found is not None:
                    return Outcome(found, is_new=True)
        return Outcome(found, is_new=False)

    # -- the content -------------------------------------------------------------------------------------------------

    def _text_or_latest(self) -> Content:
        """Without a text, a client changes only the metadata or the rules of the newest version."""
        given, latest = self._given.content, lookups.latest(self._table, self._subject)
        if given.text.strip() or latest is None or self._given.id is not None:
            return given
        before = self._table.schemas[latest.schema_id].content
        return Content(before.type, before.text, before.references, given.metadata, given.rule_set)

    async def _canonical(self, content: Content) -> Content:
        if not content.text.strip():
            raise RegistryError(ErrorCode.INVALID_SCHEMA, "Empty schema")
        if self._given.id is not None and settings.in_effect(self._table, "mode", self._subject) == IMPORT:
            stored = self._table.schemas.get(self._given.id)
            if stored is not None and stored.content == content:  # even if a missing reference has arrived since
                return content
            return await self._checks.imported(self._table, content)

        normalize = self._given.normalize or settings.config_of(self._table, self._subject).normalize
        content = pinned(self._table, content, deleted=True)
        return await self._checks.canonical(self._table, content, normalize=normalize and self._given.id is None)

    def _completed(self, content: Content) -> Content:
        """The content with the metadata and rules that it inherits from the newest version and from the config."""
        config, latest = settings.config_of(self._table, self._subject), lookups.latest(self._table, self._subject)
        before = content if latest is None else self._table.schemas[latest.schema_id].content
        default, override, default_rules, override_rules = (
            None if fields is None else json_text(fields)
            for fields in (
                config.default_metadata, config.override_metadata, config.default_rule_set, config.override_rule_set
            )
        )  # fmt: skip
        return msgspec.structs.replace(
            content,
            metadata=merged(default, content.metadata or before.metadata, override),
            rule_set=merged(default_rules, content.rule_set or before.rule_set, override_rules),
        )

    def _existing(self, content: Content, versions: list[Version]) -> Found | None:
        table = self._table
        found = lookups.matching(table, versions, content) or lookups.matching(
            table, versions, self._completed(content)
        )
        return None if found is None else lookups.with_schema(table, found)

    async def _equivalent(self, content: Content, *, deleted: bool, loose: bool) -> Found | None:
        """The newest version that is this schema in another spelling. See `Checks.equivalents`."""
        table = self._table
        versions = lookups.versions_of(table, self._subject, deleted=deleted)
        candidates = [lookups.with_schema(table, one) for one in versions]
        candidates = await self._checks.equivalents(table, content, candidates, loose=loose)

        for wanted in (content, self._completed(content)):
            async for one in in_turns(reversed(candidates), 10):
                number = one.version.number
                still_exists = lookups.version_or_none(table, self._subject, number, deleted=deleted) == one.version
                if still_exists and attachments.are_same(wanted, one.schema.content, number):
                    return one
        return None

    def _registered(self, content: Content) -> Found | None:
        """The version that makes this registration a repetition."""
        given, versions = self._given, lookups.versions_of(self._table, self._subject)
        if given.version == LATEST:
            versions = versions[-1:]
        elif given.version:
            versions = [one for one in versions if one.number == given.version]
        return self._existing(content, [one for one in versions if given.id in {None, one.schema_id}])

    # -- a new version -----------------------------------------------------------------------------------------------

    def _planned(self, content: Content, basis: _Basis) -> tuple[int, Content]:
        """The number and the content of the new version."""
        given, name = self._given, settings.named(self._subject)
        settings.check_writable(self._table, self._subject)
        if given.id is not None and basis.mode != IMPORT:
            raise _not_permitted(f"{name} is not in import mode, so an id cannot be chosen")
        if given.id is None and basis.mode == IMPORT:
            raise _not_permitted(f"{name} is not in read-write mode: in import mode each schema needs an id")
        number = given.version if given.version > 0 else basis.next_number
        if number > NUMBER_MAX:
            raise _not_permitted(f"{name} has used up all version numbers")
        if basis.mode == IMPORT:
            return number, content
        if number != basis.next_number:
            raise invalid_schema(f"the next version of the subject is {basis.next_number}, not {number}")
        content = self._completed(content)
        return number, content.naming_version(number) if given.version or content.names_version else content

    async def _problems(self, content: Content, versions: list[Version]) -> list[str]:
        earlier = [lookups.with_schema(self._table, one) for one in versions if not one.is_deleted]
        return await self._checks.problems(
            self._table, content, earlier, settings.config_of(self._table, self._subject)
        )

    async def _check_compatible(self, content: Content, basis: _Basis) -> None:
        if problems := await self._problems(content, basis.versions):
            raise RegistryError(
                ErrorCode.INCOMPATIBLE_SCHEMA,
                f'Schema being registered is incompatible with an earlier schema for subject "{self._subject}"'
                f" at level {basis.config.compatibility_level}: {'; '.join(problems)}",
            )

    async def _add(self, content: Content, number: int, basis: _Basis, author: Author) -> Found | None:
        """Store the version. Returns None if the subject has changed since it was checked."""
        table, owner = self._table, author.principal
        if _Basis.of(table, self._subject) != basis:
            return None
        if content.referenced_ids and pinned(table, content, deleted=basis.mode == IMPORT) != content:
            raise RetriableError("a version that the schema refers to was replaced while it was checked")
        if self._given.id is not None:
            schema = self._imported(self._given.id, content, number, owner)
        elif ids := table.ids_by_content.get(content):
            schema = table.schemas[ids[0]]
        else:
            schema = Schema(await self._coordinator.take_id(), self._guid(content, content.guid), content, owner)
        version = Version(self._subject, number, schema.id, self._coordinator.clock.now_ms(), owner)
        rows: list[Row] = [version] if schema.id in table.schemas else [schema, version]
        if basis.mode != IMPORT and (replaced := self._replaced(version, basis)):
            rows.append(Deleted(self._subject, replaced, is_permanent=True))
        await self._coordinator.store(rows, author)
        return Found(version, schema)

    def _replaced(self, version: Version, basis: _Basis) -> list[int]:
        """The softly deleted versions with the same schema. As at Confluent, the new one takes their place."""
        return [
            one.number
            for one in basis.versions
            if one.is_deleted
            and one.schema_id == version.schema_id
            and (one.subject, one.number) not in self._table.referrers
        ]

    def _imported(self, schema_id: int, content: Content, number: int, owner: str) -> Schema:
        table = self._table
        if (there := lookups.id_of(table, self._subject, number)) not in {None, schema_id}:
            raise _not_permitted(f"Version {number} of subject '{self._subject}' already has id {there}")
        schema, retired = table.schemas.get(schema_id), table.retired.get(schema_id)
        if (schema and schema.content != content) or (retired and retired.digest not in {None, content.digest}):
            raise _not_permitted(f"Id {schema_id} was already given to another schema, and cannot be overwritten")
        self._coordinator.note_imported(schema_id)
        # The GUID in records that were written elsewhere follows from the text as it was there.
        guid = self._given.guid or self._given.content.guid
        return schema or Schema(schema_id, self._guid(content, guid), content, owner)

    def _guid(self, content: Content, wanted: str) -> str:
        """The wanted GUID, or one that nothing else can have if another schema has that."""
        ids = self._table.ids_by_guid.get(wanted)
        if not ids or self._table.schemas[ids[0]].content == content:
            return wanted
        if self._given.guid is not None:
            raise _not_permitted(f"GUID {wanted} was already given to another schema")
        return str(UUID(content.digest))


def _not_permitted(message: str) -> RegistryError:
    return RegistryError(ErrorCode.OPERATION_NOT_PERMITTED, message)
