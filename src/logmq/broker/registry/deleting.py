"""Deletion has two steps. A soft one hides versions but keeps their ids readable; a permanent one removes them."""

from logmq.broker.registry import lookups
from logmq.broker.registry.settings import check_writable
from logmq.broker.registry.table import Deleted, RegistryTable, Row, Setting, Version
from logmq.errors import RegistryError
from logmq.wire.http.registry import ErrorCode

_HOW_TO_FINISH = "was already soft deleted; add permanent=true to delete it permanently"
_HOW_TO_BEGIN = "must be soft deleted before it is deleted permanently"


def of_version(table: RegistryTable, subject: str, number: int, *, permanent: bool) -> Deleted:
    """The row that deletes one version. Raises: RegistryError."""
    version = lookups.version_of(table, subject, number, deleted=True)
    what = f"Subject '{subject}' Version {version.number}"
    if version.is_deleted and not permanent:
        raise RegistryError(ErrorCode.VERSION_SOFT_DELETED, f"{what} {_HOW_TO_FINISH}")
    check_writable(table, subject)
    if lookups.referring(table, version, deleted=permanent):
        raise _referenced(version)
    if permanent and not version.is_deleted:
        raise RegistryError(ErrorCode.VERSION_NOT_SOFT_DELETED, f"{what} {_HOW_TO_BEGIN}")
    return Deleted(subject, [version.number], permanent)


def of_subject(table: RegistryTable, subject: str, *, permanent: bool) -> Deleted:
    """The row that deletes all versions of a subject, which may refer to each other. Raises: RegistryError."""
    lookups.check_subject(table, subject, deleted=True)
    versions = lookups.versions_of(table, subject, deleted=permanent)
    if not versions:
        raise RegistryError(ErrorCode.SUBJECT_SOFT_DELETED, f"Subject '{subject}' {_HOW_TO_FINISH}")
    check_writable(table, subject)
    for version in versions:
        if any(one.subject != subject for one in lookups.referring(table, version, deleted=permanent)):
            raise _referenced(version)
        if permanent and not version.is_deleted:
            raise RegistryError(ErrorCode.SUBJECT_NOT_SOFT_DELETED, f"Subject '{subject}' {_HOW_TO_BEGIN}")
    return Deleted(subject, [version.number for version in versions], permanent)


def with_settings(table: RegistryTable, row: Deleted) -> list[Row]:
    """A deletion, and that of the subject's config and mode if nothing else is left of it."""
    if not row.is_permanent or len(row.numbers) < len(table.subjects[row.subject]):
        return [row]
    return [row, Setting("config", row.subject, None, ""), Setting("mode", row.subject, None, "")]


def _referenced(version: Version) -> RegistryError:
    return RegistryError(
        ErrorCode.REFERENCE_EXISTS,
        f"Other schemas refer to version {version.number} of subject '{version.subject}'; delete them first",
    )
