"""The registry's table, in memory and as rows of JSON in the only partition of `__logmq_schemas`.

Schema      gives an id to a content. The row of its first version follows in the same append
Version     makes a schema a version of a subject
Deleted     deletes versions of a subject, softly or permanently. A schema goes with its last version
Retired     keeps the id of a schema that is gone from being used again
Setting     sets or removes the config or the mode of a subject, or of the whole registry
NextId      says where the count of ids continues, if not right after the last schema that it gave an id to
"""

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import Literal

import msgspec
from msgspec import Struct

from logmq.broker.registry.contents import Content
from logmq.broker.tables.table import Table
from logmq.diagnostics.log_relay import logger
from logmq.limits import REGISTRY_ROW_SIZE
from logmq.model import TopicPartition
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore

_log = logger(__name__)


GLOBAL = ""
"""In place of a subject: the whole registry."""
WRITING = "writing"
"""The key of all rows. Subjects share ids and refer to each other, so changes are stored one at a time."""

type SettingKind = Literal["config", "mode"]


class Schema(Struct, frozen=True, gc=False, tag="schema"):
    """A content with its id. `owner` is the principal that the row is charged to, as in the other rows."""

    id: int
    guid: str
    content: Content
    owner: str


class Version(Struct, frozen=True, gc=False, tag="version", omit_defaults=True):
    """One version of a subject."""

    subject: str
    number: int
    schema_id: int
    time_ms: int
    owner: str
    is_deleted: bool = False


class Deleted(Struct, frozen=True, tag="deleted"):
    """Versions of a subject were deleted."""

    subject: str
    numbers: list[int]
    is_permanent: bool


class Retired(Struct, frozen=True, gc=False, tag="retired"):
    """The id of a schema that is gone, and the digest of its content; None if the content was lost."""

    id: int
    digest: str | None
    owner: str


class Setting(Struct, frozen=True, gc=False, tag="setting"):
    """A config as a JSON object, or a mode. None removes it."""

    kind: SettingKind
    subject: str
    value: str | None
    owner: str


class NextId(Struct, frozen=True, tag="next_id"):
    """Lower ids may have been given out. `place` is where a cluster kept its objects then; empty on a single broker."""

    id: int
    place: str


_Owned = Schema | Version | Retired | Setting
Row = _Owned | Deleted | NextId
_ROWS = msgspec.json.Decoder(Row)


def size_of(row: Row) -> int:
    """The bytes that a row is charged with while it is in the table."""
    if type(row) is Schema:
        return REGISTRY_ROW_SIZE + row.content.size
    if type(row) is Version:
        return REGISTRY_ROW_SIZE + len(row.subject)
    if type(row) is Setting and row.value is not None:
        return REGISTRY_ROW_SIZE + len(row.subject) + len(row.value)
    return REGISTRY_ROW_SIZE if type(row) is Retired else 0


class RegistryTable(Table[Row]):
    """All subjects and schemas. The rows and most indexes are of types that the garbage collector does not track."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        super().__init__(store, partition)
        self.schemas: dict[int, Schema] = {}
        self.subjects: dict[str, dict[int, Version]] = {}
        """The versions of each subject in ascending order, including the softly deleted ones."""
        self.retired: dict[int, Retired] = {}
        self.settings: dict[tuple[SettingKind, str], Setting] = {}
        self.next_id, self.place = 1, ""
        """The lowest id that was never given out, and where a cluster kept its objects then (`NextId`)."""
        self.uses: dict[int, dict[Version, None]] = {}
        """The versions that each schema is, including the softly deleted ones."""
        self.ids_by_content: dict[Content, tuple[int, ...]] = {}
        self.ids_by_guid: dict[str, tuple[int, ...]] = {}
        """Only an import gives several ids to one content."""
        self.referrers: dict[tuple[str, int], dict[int, None]] = {}
        """The ids of the schemas that refer to each version."""
        self.version_count = 0
        self.size = 0
        self.owner_sizes: defaultdict[str, int] = defaultdict(int)
        self._names: list[str] | None = None

    async def load(self) -> None:
        """Apply all rows of the log, and retire the schemas that no version uses.

        A crash may have left a schema without its version, and damage the reverse.
        """
        await super().load()
        async for schema_id in in_turns(self.schemas.keys() - self.uses.keys()):
            self._retire(schema_id)

    @property
    def names(self) -> list[str]:
        """The subjects, sorted."""
        if self._names is None:
            self._names = sorted(self.subjects)
        return self._names

    def setting(self, kind: SettingKind, subject: str) -> str | None:
        """What was set for exactly this subject."""
        found = self.settings.get((kind, subject))
        return None if found is None else found.value

    # -- rows --------------------------------------------------------------------------------------------------------

    def encode(self, row: Row) -> bytes:
        """The row as JSON."""
        return msgspec.json.encode(row)

    def decode(self, data: bytes) -> Row:
        """Parse a stored row. An invalid row is logged, and becomes one that changes nothing.

        Brokers of earlier versions let clients write anything to the table's topic.
        """
        try:
            row: Row = _ROWS.decode(data)
        except (msgspec.DecodeError, UnicodeError) as error:
            _log.error("a row of the schema registry is invalid", extra={"reason": str(error)})
            self.has_invalid_rows = True
            return Deleted(GLOBAL, [], is_permanent=False)
        return row

    def key(self, row: Row) -> str:
        """One key for all rows, so that changes are stored one at a time."""
        return WRITING

    def apply(self, row: Row) -> None:
        """Change the state. A row may repeat an earlier one that was stored although its write reported an error."""
        if isinstance(row, Schema):
            self._add_schema(row)
        elif isinstance(row, Version):
            self._add_version(row)
        elif isinstance(row, Deleted):
            self._delete(row)
        elif isinstance(row, Retired):
            self._refund(self.retired.get(row.id))
            self._charge(row)
            self.retired[row.id] = row
        elif isinstance(row, Setting):
            self._refund(self.settings.pop((row.kind, row.subject), None))
            if row.value is not None:
                self._charge(row)
                self.settings[row.kind, row.subject] = row
        else:
            self.next_id, self.place = max(row.id, self.next_id), row.place

    def _add_schema(self, schema: Schema) -> None:
        schema_id, content = schema.id, schema.content
        if schema_id in self.schemas:
            self._remove_schema(schema_id)
        elif schema_id in self.retired:
            self._refund(self.retired.pop(schema_id))
        if schema_id == self.next_id:
            self.next_id += 1
        self._charge(schema)
        self.schemas[schema_id] = schema
        own = (schema_id,)
        self.ids_by_content[content] = self.ids_by_content.get(content, ()) + own
        self.ids_by_guid[schema.guid] = self.ids_by_guid.get(schema.guid, ()) + own
        for referenced in content.referenced:
            self.referrers.setdefault(referenced, {})[schema_id] = None

    def _remove_schema(self, schema_id: int) -> Schema:
        schema = self.schemas.pop(schema_id)
        self._refund(schema)
        _unlist(self.ids_by_content, schema.content, schema_id)
        _unlist(self.ids_by_guid, schema.guid, schema_id)
        for referenced in schema.content.referenced:
            _discard(self.referrers, referenced, schema_id)
        return schema

    def _retire(self, schema_id: int) -> None:
        schema = self._remove_schema(schema_id)
        self.apply(Retired(schema_id, schema.content.digest, schema.owner))

    def _add_version(self, version: Version) -> None:
        if version.schema_id not in self.schemas:
            self.apply(Retired(version.schema_id, None, version.owner))
            return
        versions = self.subjects.get(version.subject)
        if versions is None:
            versions = self.subjects[version.subject] = {}
            if self._names is not None:
                insort(self._names, version.subject)
        before, last = versions.get(version.number), next(reversed(versions), 0)
        if before == version:
            return
        versions[version.number] = version
        self.uses.setdefault(version.schema_id, {})[version] = None
        self._charge(version)
        self.version_count += 1
        if before is not None:
            self._release(before)
        elif version.number < last:
            self.subjects[version.subject] = dict(sorted(versions.items()))

    def _delete(self, row: Deleted) -> None:
        versions = self.subjects.get(row.subject, {})
        for version in [versions[number] for number in row.numbers if number in versions]:
            if row.is_permanent:
                self._release(versions.pop(version.number))
            else:
                self._add_version(msgspec.structs.replace(version, is_deleted=True))
        if not versions and self.subjects.pop(row.subject, None) is not None and self._names is not None:
            del self._names[bisect_left(self._names, row.subject)]

    def _release(self, version: Version) -> None:
        self.version_count -= 1
        self._refund(version)
        _discard(self.uses, version.schema_id, version)
        if version.schema_id not in self.uses:
            self._retire(version.schema_id)

    def _charge(self, row: _Owned, sign: int = 1) -> None:
        size = sign * size_of(row)
        self.size += size
        self.owner_sizes[row.owner] += size

    def _refund(self, row: _Owned | None) -> None:
        if row is not None:
            self._charge(row, -1)

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def may_replace(self, row: Row) -> bool:
        """New schemas replace nothing, and so do not cause a large table to be written again."""
        return isinstance(row, Deleted | Setting)

    def snapshot(self) -> Iterator[Row]:
        """All rows that count."""
        yield NextId(self.next_id, self.place)
        yield from self.retired.values()
        yield from self.settings.values()
        yield from self.schemas.values()
        for versions in self.subjects.values():
            yield from versions.values()

    def snapshot_size(self) -> int:
        """An estimate in bytes. A log with invalid rows is never trimmed, as they may be a client's messages."""
        return self.end if self.has_invalid_rows else self.size


def _unlist[K: Hashable](index: dict[K, tuple[int, ...]], key: K, schema_id: int) -> None:
    index[key] = tuple([one for one in index[key] if one != schema_id])
    if not index[key]:
        del index[key]


def _discard[K: Hashable, V](index: dict[K, dict[V, None]], key: K, member: V) -> None:
    del index[key][member]
    if not index[key]:
        del index[key]
