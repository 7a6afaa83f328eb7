"""Finds subjects, versions and schemas in the table. With `deleted`, softly deleted versions count too."""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from itertools import takewhile

from msgspec import Struct

from logmq.broker.registry.attachments import has_rule
from logmq.broker.registry.contents import Content
from logmq.broker.registry.table import RegistryTable, Schema, Version
from logmq.errors import RegistryError
from logmq.limits import MIB, REGISTRY_PAGE_SIZE_MAX
from logmq.runtime.turns import Turns, in_turns
from logmq.wire.http.registry import LATEST, ErrorCode


class Found(Struct, frozen=True):
    """A version with its schema."""

    version: Version
    schema: Schema


class Used(Struct, frozen=True):
    """A schema with all versions that it is."""

    schema: Schema
    versions: list[Version]


def versions_of(table: RegistryTable, subject: str, *, deleted: bool = False) -> list[Version]:
    """The versions of a subject in ascending order; empty if there is no such subject."""
    return [one for one in table.subjects.get(subject, {}).values() if deleted or not one.is_deleted]


def latest(table: RegistryTable, subject: str) -> Version | None:
    """The newest version that is not deleted."""
    return next((one for one in reversed(table.subjects.get(subject, {}).values()) if not one.is_deleted), None)


def version_or_none(table: RegistryTable, subject: str, number: int, *, deleted: bool = False) -> Version | None:
    """The version with a number, or `LATEST`."""
    version = latest(table, subject) if number == LATEST else table.subjects.get(subject, {}).get(number)
    return version if version is not None and (deleted or not version.is_deleted) else None


def version_of(table: RegistryTable, subject: str, number: int, *, deleted: bool = False) -> Version:
    """The version of a subject with this number, or its newest for `LATEST`. Raises: RegistryError, without one."""
    version = version_or_none(table, subject, number, deleted=deleted)
    if version is None:
        check_subject(table, subject, deleted=deleted)
        raise version_not_found(number)
    return version


def id_of(table: RegistryTable, subject: str, number: int) -> int | None:
    """The id of a version's schema. If the version was lost, the schemas that refer to it still know that."""
    if (version := version_or_none(table, subject, number, deleted=True)) is not None:
        return version.schema_id
    for referrer in table.referrers.get((subject, number), ()):
        content = table.schemas[referrer].content
        if content.referenced_ids:
            return dict(zip(content.referenced, content.referenced_ids, strict=True))[subject, number]
    return None


def with_schema(table: RegistryTable, version: Version) -> Found:
    """A version of the table with its schema."""
    return Found(version, table.schemas[version.schema_id])


def check_subject(table: RegistryTable, subject: str, *, deleted: bool = False) -> None:
    """Check that a subject exists. Raises: RegistryError."""
    if not (subject in table.subjects if deleted else latest(table, subject)):
        raise subject_not_found(subject)


def used(table: RegistryTable, key: int | str) -> Used:
    """The schema with an id or a GUID. Raises: RegistryError."""
    ids = table.ids_by_guid.get(key, ()) if isinstance(key, str) else (key,)
    if not ids or ids[0] not in table.schemas:
        raise schema_not_found(key)
    return Used(table.schemas[ids[0]], [version for one in ids for version in table.uses[one]])


def matching(table: RegistryTable, versions: list[Version], content: Content) -> Version | None:
    """The newest of these versions that has this content, or else the newest that only adds its number to it."""
    matches = content.matcher()
    found = [one for one in reversed(versions) if matches(table.schemas[one.schema_id].content, one.number)]
    exact = [one for one in found if table.schemas[one.schema_id].content == content]
    return next(iter(exact or found), None)


async def with_properties(table: RegistryTable, subject: str, wanted: Mapping[str, str], *, deleted: bool) -> Found:
    """The newest version whose metadata has these properties. Raises: RegistryError."""
    check_subject(table, subject, deleted=deleted)
    candidates = [with_schema(table, one) for one in versions_of(table, subject, deleted=deleted)]
    async for found in in_turns(reversed(candidates), 10):
        content = found.schema.content
        if content.metadata is not None and wanted.items() <= content.properties.items():
            return found
    raise schema_not_found()


def referring(table: RegistryTable, version: Version, *, deleted: bool) -> list[Version]:
    """The versions whose schemas refer to this one."""
    ids = table.referrers.get((version.subject, version.number), ())
    return [one for schema_id in ids for one in table.uses[schema_id] if deleted or not one.is_deleted]


async def subject_names(table: RegistryTable, prefix: str, *, live: bool, deleted: bool) -> list[str]:
    """The sorted subjects with a prefix: with `live` those that have a version, with `deleted` the others."""
    candidates = table.names[bisect_left(table.names, prefix) :]
    return [
        name
        async for name in in_turns(takewhile(lambda name: name.startswith(prefix), candidates))
        if (live if latest(table, name) else deleted)
    ]


async def page(
    table: RegistryTable,
    subjects: Iterable[str],
    offset: int,
    limit: int,
    *,
    deleted: bool,
    latest_only: bool,
    rule_type: str,
) -> list[Found]:
    """Up to `limit` of the versions of these subjects, from the one at `offset` on. Raises: RegistryError."""
    found: list[Found] = []
    async for subject in Turns().over(subjects):
        versions = versions_of(table, subject, deleted=deleted)[-1 if latest_only else 0 :]
        candidates = [with_schema(table, one) for one in versions]
        if rule_type:
            candidates = [one async for one in in_turns(candidates, 10) if has_rule(one.schema.content, rule_type)]
        found += candidates[offset : offset + limit - len(found)]
        offset = max(0, offset - len(candidates))
        if len(found) == limit:
            break
    if sum([one.schema.content.size for one in found]) > REGISTRY_PAGE_SIZE_MAX:
        message = f"These schemas have more than {REGISTRY_PAGE_SIZE_MAX // MIB} MiB together; use a smaller limit"
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, message)
    return found


# Some clients recognise these three errors by their messages.


def subject_not_found(subject: str) -> RegistryError:
    """The error for an unknown subject."""
    return RegistryError(ErrorCode.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")


def version_not_found(number: int) -> RegistryError:
    """The error for an unknown version."""
    return RegistryError(ErrorCode.VERSION_NOT_FOUND, f"Version {number} not found.")


def schema_not_found(key: int | str | None = None) -> RegistryError:
    """The error for an unknown id or GUID, or for a schema that a subject does not have."""
    return RegistryError(ErrorCode.SCHEMA_NOT_FOUND, "Schema not found" if key is None else f"Schema {key} not found")
