"""The calls of the schema registry. They work on any broker, and run on the one that leads the table.

Get the object to call from `reading` or `writing`. All calls may raise RegistryError, RetriableError and Unavailable.
Durability of changes: as an append, when they return.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from logmq.broker.registry import deleting, lookups, settings
from logmq.broker.registry.checks import Checks, Resolved
from logmq.broker.registry.coordinator import Author, Coordinator
from logmq.broker.registry.lookups import Found, Used
from logmq.broker.registry.registering import Outcome, Registrar, Submission
from logmq.broker.registry.table import GLOBAL, WRITING, RegistryTable, Setting, SettingKind, Version
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import RegistryError, UnknownTopic
from logmq.limits import REGISTRY_CACHE_S, REGISTRY_CACHE_SIZE, REGISTRY_ROW_SIZE
from logmq.model import SCHEMAS_TOPIC, TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore, Meta
from logmq.wire.http.registry import LATEST

_PARTITION = TopicPartition(SCHEMAS_TOPIC, 0)


def _only_partition(_: object) -> int:
    return 0


class Registry:
    """The table is loaded by the first call, so that it never delays the broker's start. Not thread-safe."""

    def __init__(self, logs: TopicLogs, store: LogStore, meta: Meta, clock: Clock, place: str) -> None:
        """`store` must be this broker's own. `place` is where a cluster keeps its objects."""
        self._logs = logs
        self._store = store
        self._meta = meta
        self._clock = clock
        self._place = place
        self._checks = Checks()
        self._cache: dict[tuple[int | str, bool], Used] = {}
        self._cache_size, self._cache_end_s = 0, 0.0
        self.coordinators = Coordinators(
            store, logs.topics, SCHEMAS_TOPIC, self._load, table_of=lambda one: one.table, router=logs.cluster.router
        )

    async def _load(self, partition: TopicPartition) -> Coordinator:
        table = RegistryTable(self._store, partition)
        await table.load()
        coordinator = Coordinator(table, self._meta, self._clock, self._place)
        await coordinator.skip_lost_ids()
        return coordinator

    async def _coordinator(self) -> Coordinator:
        await self.coordinators.open()
        return await self.coordinators.wait_for(0)

    async def _table(self) -> RegistryTable:
        """The table, for a call that needs all its rows. Raises: TableIncomplete."""
        table = (await self._coordinator()).table
        table.check_complete()
        return table

    async def close(self) -> None:
        """Stop all background work."""
        await self.coordinators.close()
        await self._checks.close()

    @property
    def is_used(self) -> bool:
        """Whether there is a table, which the first change creates, as far as this broker knows."""
        return SCHEMAS_TOPIC in self._logs.topics.names()

    async def exists(self) -> bool:
        """Whether the registry's table exists, even if another broker created it a moment ago."""
        try:
            await self._logs.topics.find(SCHEMAS_TOPIC)
        except UnknownTopic:
            return False
        return True

    async def reading(self) -> Registry:
        """The registry for calls that add nothing. As long as there is no table, that is an empty one."""
        return self if await self.exists() else _Unused(self)

    async def writing(self) -> Registry:
        """The registry, with a table."""
        if not await self.exists():
            await self.coordinators.create_topic()
        return self

    def counts_here(self) -> list[tuple[int, int, int, int]]:
        """The numbers of subjects, versions, schemas and bytes, if this broker has the table loaded."""
        tables = [coordinator.table for coordinator in self.coordinators.all().values()]
        return [(len(table.subjects), table.version_count, len(table.schemas), table.size) for table in tables]

    # -- schemas -----------------------------------------------------------------------------------------------------

    @routed("registry.schema", key=_only_partition)
    async def schema(self, key: int | str, serialized: bool = False) -> Used:
        """The schema with an id or a GUID. With `serialized`, the text of a Protobuf schema is its descriptor."""
        table = (await self._coordinator()).table
        with _doubting_refusals(table):
            used = lookups.used(table, key)
        return Used(await self._checks.serialized(table, used.schema), used.versions) if serialized else used

    async def recent_schema(self, key: int | str, serialized: bool) -> Used:
        """The schema with an id or a GUID. A broker that would have to ask another may repeat an answer for seconds."""
        if self.coordinators.router is None or self.coordinators.all():
            return await self.schema(key, serialized)
        if (now_s := self._clock.monotonic()) >= self._cache_end_s or self._cache_size > REGISTRY_CACHE_SIZE:
            self._cache, self._cache_size, self._cache_end_s = {}, 0, now_s + REGISTRY_CACHE_S
        cache = self._cache
        if (used := cache.get((key, serialized))) is None:
            used = cache[key, serialized] = await self.schema(key, serialized)
            self._cache_size += used.schema.content.size + REGISTRY_ROW_SIZE * len(used.versions)
        return used

    @routed("registry.resolved", key=_only_partition)
    async def resolved(self, schema_id: int) -> Resolved:
        """The Avro schema with this id, with the types of its references written into it."""
        table = (await self._coordinator()).table
        with _doubting_refusals(table):
            return await self._checks.resolved(table, lookups.used(table, schema_id).schema.content)

    @routed("registry.max_id")
    async def max_id(self, partition: int) -> int:
        """The id before the one that the next new schema gets."""
        return (await self._coordinator()).next_id - 1

    @routed("registry.skip_ids", key=_only_partition)
    async def skip_ids(self, author: Author) -> int:
        """Continue above every id that may have been given out until now. Returns the next one."""
        coordinator = await self._coordinator()
        return await coordinator.table.in_order(WRITING, lambda: coordinator.skip_ids(author))

    # -- subjects and versions ---------------------------------------------------------------------------------------

    @routed("registry.subjects", key=_only_partition)
    async def subjects(self, prefix: str, live: bool, deleted: bool) -> list[str]:
        """The sorted subjects with a prefix: with `live` those that have a version, with `deleted` the others."""
        return await lookups.subject_names(await self._table(), prefix, live=live, deleted=deleted)

    @routed("registry.page", key=_only_partition)
    async def page(
        self, subjects: list[str], offset: int, limit: int, deleted: bool, latest_only: bool, rule_type: str = ""
    ) -> list[Found]:
        """Up to `limit` of the versions of these subjects, from the one at `offset` on. Raises: RegistryError."""
        table = await self._table()
        return await lookups.page(
            table, subjects, offset, limit, deleted=deleted, latest_only=latest_only, rule_type=rule_type
        )

    @routed("registry.versions", key=_only_partition)
    async def versions(self, subject: str, deleted: bool) -> list[Version]:
        """All versions of a subject. With `deleted`, it exists even if all of them are softly deleted."""
        table = await self._table()
        lookups.check_subject(table, subject, deleted=deleted)
        return lookups.versions_of(table, subject, deleted=True)

    @routed("registry.version", key=_only_partition)
    async def version(self, subject: str, number: int, deleted: bool, serialized: bool) -> Found:
        """One version of a subject."""
        table = (await self._coordinator()).table
        if number == LATEST:
            table.check_complete()
        with _doubting_refusals(table):
            found = lookups.with_schema(table, lookups.version_of(table, subject, number, deleted=deleted))
        return await self._formatted(table, found, serialized)

    @routed("registry.with_properties", key=_only_partition)
    async def with_properties(self, subject: str, wanted: dict[str, str], deleted: bool, serialized: bool) -> Found:
        """The newest version whose metadata has these properties."""
        table = await self._table()
        found = await lookups.with_properties(table, subject, wanted, deleted=deleted)
        return await self._formatted(table, found, serialized)

    @routed("registry.referring", key=_only_partition)
    async def referring(self, subject: str, number: int, deleted: bool) -> list[Version]:
        """The versions whose schemas refer to one."""
        table = await self._table()
        return lookups.referring(table, lookups.version_of(table, subject, number, deleted=True), deleted=deleted)

    async def _formatted(self, table: RegistryTable, found: Found, serialized: bool) -> Found:
        return Found(found.version, await self._checks.serialized(table, found.schema)) if serialized else found

    # -- submitted schemas -------------------------------------------------------------------------------------------

    @routed("registry.look_up", key=_only_partition)
    async def look_up(self, submission: Submission, deleted: bool, serialized: bool) -> Found:
        """The version of the subject that has the submitted schema.

        With `deleted`, softly deleted versions count too.
        """
        coordinator = await self._coordinator()
        with _doubting_refusals(coordinator.table):
            found = await Registrar(coordinator, self._checks, submission).look_up(deleted=deleted)
        return await self._formatted(coordinator.table, found, serialized)

    @routed("registry.problems", key=_only_partition)
    async def problems(self, submission: Submission, number: int | None) -> list[str]:
        """Why a schema is incompatible with the version `number`, or without a number why it cannot be registered."""
        coordinator = await self._coordinator()
        coordinator.table.check_complete()
        return await Registrar(coordinator, self._checks, submission).problems(number)

    @routed("registry.register", key=_only_partition)
    async def register(self, submission: Submission, author: Author, force: bool, serialized: bool) -> Outcome:
        """Add a schema as a version of its subject, unless it is one. `force` skips the check of its compatibility."""
        coordinator = await self._coordinator()
        with _doubting_refusals(coordinator.table):
            outcome = await Registrar(coordinator, self._checks, submission).register(author, force=force)
        return Outcome(await self._formatted(coordinator.table, outcome.found, serialized), outcome.is_new)

    @routed("registry.delete", once=True, key=_only_partition)
    async def delete(self, subject: str, number: int | None, permanent: bool) -> list[int]:
        """Delete one version of a subject, or without a number all of them. Returns their numbers."""
        table = await self._table()

        async def change() -> list[int]:
            if number is None:
                row = deleting.of_subject(table, subject, permanent=permanent)
            else:
                row = deleting.of_version(table, subject, number, permanent=permanent)
            await table.write(deleting.with_settings(table, row))
            return row.numbers

        return await table.in_order(WRITING, change)

    # -- configs and modes -------------------------------------------------------------------------------------------

    @routed("registry.setting", key=_only_partition)
    async def setting(self, subject: str, kind: SettingKind, inherited: bool) -> str | None:
        """A subject's own config or mode, or with `inherited` the one that applies to it."""
        return (settings.in_effect if inherited else settings.own)(await self._table(), kind, subject)

    @routed("registry.alias_target", key=_only_partition)
    async def alias_target(self, subject: str) -> str:
        """The subject for which this subject is an alias, or an empty string."""
        return settings.alias_target((await self._coordinator()).table, subject)

    @routed("registry.aliases", key=_only_partition)
    async def aliases(self, prefix: str) -> dict[str, str]:
        """The aliases with a prefix, and the subjects that they stand for."""
        table = await self._table()
        return {
            name: target
            async for _, name in in_turns(list(table.settings), 100)
            if name.startswith(prefix) and (target := settings.alias_target(table, name))
        }

    @routed("registry.subjects_with", key=_only_partition)
    async def subjects_with(self, kind: SettingKind) -> list[str]:
        """The subjects that have a config or a mode of their own."""
        keys = list((await self._table()).settings)
        return [name async for its_kind, name in in_turns(keys) if its_kind == kind and name != GLOBAL]

    @routed("registry.set", key=_only_partition)
    async def change_setting(self, subject: str, kind: SettingKind, value: str, author: Author, force: bool) -> None:
        """Set a mode, or change the fields of a config that are in a JSON object."""
        coordinator = await self._coordinator()
        table = coordinator.table

        async def change() -> None:
            if kind == "config":
                row = settings.changed_config(table, subject, value, author.principal)
            else:
                row = settings.changed_mode(table, subject, value, author.principal, force=force)
            await coordinator.store([row], author)

        await table.in_order(WRITING, change)

    @routed("registry.unset", once=True, key=_only_partition)
    async def remove_setting(self, subject: str, kind: SettingKind) -> str:
        """Remove a subject's own config or mode, or reset the registry's. Returns what it was."""
        table = await self._table()

        async def change() -> str:
            before = settings.own(table, kind, subject)
            if before is None:
                raise lookups.subject_not_found(subject)
            if kind == "config":
                settings.check_writable(table, subject)
            if table.setting(kind, subject) is not None:
                await table.write([Setting(kind, subject, None, "")])
            return before

        return await table.in_order(WRITING, change)


@contextmanager
def _doubting_refusals(table: RegistryTable) -> Iterator[None]:
    """An incomplete table serves the schemas that it has, but cannot say that one does not exist."""
    try:
        yield
    except RegistryError:
        table.check_complete()
        raise


class _Unused(Registry):
    """Answers from an empty table, so that reading does not create the topic."""

    def __init__(self, real: Registry) -> None:
        super().__init__(real._logs, real._store, real._meta, real._clock, real._place)
        self.coordinators.router = None
        self._checks = real._checks

    async def _coordinator(self) -> Coordinator:
        return Coordinator(RegistryTable(self._store, _PARTITION), self._meta, self._clock, self._place)
