"""`Meta` in one SQLite database in the data directory.

Every call is a transaction, durable once it returns (database.py). Transactions run one after another on a separate
thread, since a commit waits for the disk. A failed sync is final here too: SQLite would write the pages again and
retry, but the kernel may have dropped pages of earlier transactions.
"""

import asyncio
import json
import sqlite3
from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from logmq.config import Config, topic_settings
from logmq.config.topics import altered_overrides
from logmq.diagnostics.log_relay import logger
from logmq.errors import DiskFull, RetriableError, TopicExists, Unavailable, UnknownTopic, UnreadableDirectory
from logmq.limits import LOG_IDS_PER_MS
from logmq.model import INTERNAL_TOPICS, Format, SettingValue, TopicMetadata
from logmq.runtime.clock import Clock
from logmq.runtime.sources import uuid4
from logmq.runtime.threads import ThreadPool
from logmq.storage.conversion import specs_with_copies
from logmq.storage.engine import EntryCheck, ReviseLayout
from logmq.storage.key_facts import key_facts, other_overrides, with_key_facts
from logmq.storage.local.database import Database
from logmq.storage.local.files import Files, SyncFailed
from logmq.storage.local.names import META, parse_segment, stored_partition
from logmq.storage.local.refusal import NameCollides, meta_refusal_of
from logmq.wire.protocol import PROTOCOL

_log = logger(__name__)

_SCHEMA = (
    """
    CREATE TABLE topics (
        name TEXT PRIMARY KEY,
        format TEXT NOT NULL,
        overrides TEXT NOT NULL,            -- JSON, by setting name; null is without limit
        created_ms INTEGER NOT NULL,
        dropping INTEGER NOT NULL DEFAULT 0 -- gone for clients, its files may be there still
    )
    """,
    """
    CREATE TABLE logs (
        id INTEGER PRIMARY KEY AUTOINCREMENT,  -- never used again: the journal knows logs by it
        topic TEXT NOT NULL REFERENCES topics (name) ON DELETE CASCADE,
        partition INTEGER NOT NULL,
        UNIQUE (topic, partition)
    )
    """,
    "CREATE TABLE facts (name TEXT PRIMARY KEY, value TEXT NOT NULL)",
)
_ENTRIES = "CREATE TABLE entries (kind TEXT NOT NULL, key TEXT NOT NULL, value TEXT NOT NULL, PRIMARY KEY (kind, key))"
_MISSING_TABLES = {0: (*_SCHEMA, _ENTRIES), 1: (_ENTRIES,)}
"""By the version of a database, which is 0 for a new one."""
_KEY_SIZES = {"topics": 1, "logs": 1, "facts": 1, "entries": 2, "sqlite_sequence": 1}
"""All tables, each after those that it refers to, with the number of columns that identify a row."""


def _reason(error: Exception) -> str:
    """Why the database cannot be opened."""
    if 'near "STRICT"' in str(error):  # earlier versions made strict tables
        return (
            f"it needs SQLite 3.37 or newer, and this Python has {sqlite3.sqlite_version}: run LogMQ with a Python that"
            " has a newer one"
        )
    return f"{error}; restore it from a copy, or move it away: topics are then found by their logs, but users are gone"


def _ignores_case(file: Path) -> bool:
    """Whether a file is also found under its name in upper case. Some file systems give it another inode there."""
    upper = file.with_name(file.name.upper())
    return upper.exists() and (upper.samefile(file) or upper not in file.parent.iterdir())


def _facts_key(topic: TopicMetadata) -> str:
    """The name in the table `facts` under which `TopicMetadata.format_facts` are stored."""
    return f"format/{min(topic.log_ids, default=0)}"


def _key_facts_key(topic: TopicMetadata) -> str:
    """The name in the table `facts` under which a topic's `key_facts` are stored."""
    return f"keys/{topic.id if topic.log_ids else 0}"


class SqliteMeta:
    """Names and settings of topics; users, rules and the like as entries."""

    def __init__(
        self,
        directory: Path,
        config: Config,
        clock: Clock,
        on_failure: Callable[[BaseException], None] = lambda error: None,
    ) -> None:
        """Open the database, creating it if need be. The caller must have locked the directory.

        `on_failure` is called on the loop when a sync has failed: changes are refused from then on, and the process
        should stop.

        Raises:
            UnreadableDirectory: the database is damaged, or of a newer version.
        """
        self._config = config
        self._clock = clock
        self._on_failure = on_failure
        self._failure: SyncFailed | None = None
        self.refusal: str | None = None
        """While this is set, it is the reason why nothing is changed."""
        self.unfinished_drops: set[str] = set()
        """Topics that stay marked, as something of them could not be removed. The store tries it again."""
        self._freezing = asyncio.Lock()
        self._rows: tuple[int, Mapping[str, str]] = (-1, {})
        """What `frozen` has read last, after so many changes."""
        self._thread = ThreadPool(1, "logmq-meta")
        try:
            self._file = Database(directory / META, is_temporary=config.sync.is_temporary)
            self._database = self._file.connection
            try:
                self._prepare()
            except BaseException:
                self._file.close()
                raise
        except (sqlite3.Error, OSError, SyncFailed) as error:
            raise UnreadableDirectory(f"{directory / META} cannot be read: {_reason(error)}") from error
        self.ignores_case = _ignores_case(directory / META)
        """Whether file names that differ only in case are the same file, as by default on macOS."""

    def _prepare(self) -> None:
        (version,) = self._database.execute("PRAGMA user_version").fetchone()
        if version > PROTOCOL:
            raise UnreadableDirectory(
                f"{META} has version {version}, this LogMQ knows version {PROTOCOL}: use the newer LogMQ that wrote it"
            )
        try:
            self._file.change(lambda: self._create_tables(version), grows=True)
        except sqlite3.OperationalError as error:
            if not isinstance(meta_refusal_of(error), DiskFull):
                raise
            self._file.change(lambda: self._create_tables(version))  # without free pages everything else still works

    def _create_tables(self, version: int) -> None:
        """Create the tables that `version` lacks, and store the protocol number, which keeps older brokers out."""
        if version == PROTOCOL:
            return
        for statement in _MISSING_TABLES.get(version, ()):
            self._database.execute(statement)
        self._database.execute(f"PRAGMA user_version = {PROTOCOL}")
        self._read_cluster_id()

    async def _run[T](self, function: Callable[[], T], *, grows: bool = False) -> T:
        """Run `function` as a transaction. For `grows` see `Database.change`."""
        if self._freezing.locked():
            async with self._freezing:
                pass
        loop = asyncio.get_running_loop()
        if self._config.sync.is_temporary:  # it never waits for the disk
            return self._transaction(function, loop, grows)
        return await loop.run_in_executor(self._thread, self._transaction, function, loop, grows)

    def _transaction[T](self, function: Callable[[], T], loop: asyncio.AbstractEventLoop, grows: bool) -> T:
        if self._failure is not None:
            raise Unavailable(f"the broker no longer accepts changes: {self._failure}")
        if (refusal := self.refusal) is not None:
            function = partial(self._read_only, function, refusal)
        try:
            return self._file.change(function, grows=grows)
        except SyncFailed as error:
            self._failure = error
            loop.call_soon_threadsafe(self._on_failure, error)
            raise Unavailable(f"the change may or may not have been stored: {error}") from error
        except sqlite3.OperationalError as error:
            raise meta_refusal_of(error) from error
        except sqlite3.DatabaseError as error:
            raise UnreadableDirectory(f"{META} cannot be read: {error}") from error

    def _read_only[T](self, function: Callable[[], T], refusal: str) -> T:
        """Run `function`, and have its transaction rolled back if it has changed anything."""
        change_count = self._database.total_changes
        result = function()
        if self._database.total_changes != change_count:
            raise RetriableError(refusal)
        return result

    async def topics(self) -> list[TopicMetadata]:
        """Read all topics from SQLite, except those that are being dropped."""
        return await self._run(lambda: self._select(dropping=False))

    async def dropping(self) -> list[TopicMetadata]:
        """Read the topics whose drop has begun but not finished, as after a crash."""
        return await self._run(lambda: self._select(dropping=True))

    def _select(self, *, dropping: bool) -> list[TopicMetadata]:
        names = self._database.execute("SELECT name FROM topics WHERE dropping = ? ORDER BY name", (dropping,))
        return [self._topic(name) for (name,) in names.fetchall()]

    def _topic(self, name: str) -> TopicMetadata:
        row = self._database.execute(
            "SELECT format, overrides, created_ms FROM topics WHERE name = ?", (name,)
        ).fetchone()
        if row is None:
            raise UnknownTopic(name)
        format, overrides, created_ms = row
        ids = self._database.execute("SELECT id FROM logs WHERE topic = ? ORDER BY partition", (name,)).fetchall()
        values: dict[str, SettingValue] = json.loads(overrides)
        settings = topic_settings(self._config, values)
        topic = TopicMetadata(name, Format(format), tuple([log_id for (log_id,) in ids]), values, settings, created_ms)
        topic = topic.with_format_facts(self._read_facts(_facts_key(topic)))
        return with_key_facts(topic, self._read_facts(_key_facts_key(topic)), self._config)

    def _read_facts(self, key: str) -> dict[str, Any]:
        row = self._database.execute("SELECT value FROM facts WHERE name = ?", (key,)).fetchone()
        return {} if row is None else dict(json.loads(row[0]))

    def _write_facts(self, key: str, facts: Mapping[str, Any]) -> None:
        self._database.execute("DELETE FROM facts WHERE name = ?", (key,))
        if facts:
            self._database.execute("INSERT INTO facts VALUES (?, ?)", (key, json.dumps(facts)))

    def _store_facts(self, topic: TopicMetadata) -> TopicMetadata:
        self._write_facts(_facts_key(topic), topic.format_facts())
        return topic

    def _store_key_facts(self, topic: TopicMetadata) -> TopicMetadata:
        self._write_facts(_key_facts_key(topic), key_facts(topic.key_layout, topic.overrides))
        return self._topic(topic.name)

    async def create_topic(
        self,
        name: str,
        format: Format | None,
        partition_count: int,
        overrides: Mapping[str, SettingValue],
        *,
        is_found: bool = False,
    ) -> TopicMetadata:
        """Insert a topic with new log ids. Without a format it is plain, and its format stays open.

        `is_found` says that the topic was discovered from its files. Raises: TopicExists.
        """

        def create() -> TopicMetadata:
            self._check_case(name)
            try:
                self._database.execute(
                    "INSERT INTO topics (name, format, overrides, created_ms) VALUES (?, ?, ?, ?)",
                    (
                        name,
                        (format or Format.PLAIN).value,
                        json.dumps(other_overrides(overrides)),
                        self._clock.now_ms(),
                    ),
                )
            except sqlite3.IntegrityError:
                raise TopicExists(name) from None
            self._insert_logs(name, range(partition_count))
            topic = self._store_key_facts(replace(self._topic(name), overrides=overrides))
            return self._store_facts(replace(topic, format_is_open=format is None, is_found=is_found))

        return await self._run(create, grows=True)

    def _check_case(self, name: str) -> None:
        """Check that a new topic gets files of its own, also beside topics being dropped. Raises: NameCollides."""
        if not self.ignores_case:
            return
        known = self._database.execute("SELECT name FROM topics WHERE name = ? COLLATE NOCASE", (name,)).fetchall()
        for other in (*(one for (one,) in known), *INTERNAL_TOPICS):
            if other != name and other.lower() == name.lower():
                raise NameCollides(name, other)

    def _insert_logs(self, name: str, partitions: range) -> None:
        log_ids = self._take_log_ids(len(partitions))
        self._database.executemany(
            "INSERT INTO logs (id, topic, partition) VALUES (?, ?, ?)",
            [(log_id, name, index) for log_id, index in zip(log_ids, partitions, strict=True)],
        )

    def _take_log_ids(self, count: int) -> tuple[int, ...]:
        """Ids that were never used, not even by a newer copy of this database: they keep up with the clock."""
        first = self._raise_last_log_id(self._clock.now_ms() * LOG_IDS_PER_MS) + 1
        self._raise_last_log_id(first + count - 1)
        return tuple(range(first, first + count))

    def _raise_last_log_id(self, at_least: int) -> int:
        """Raise the last log id that counts as given out, and return it."""
        # The table in which SQLite keeps the last AUTOINCREMENT has no row before the first one is given out.
        (last,) = self._database.execute("SELECT max(seq) FROM sqlite_sequence WHERE name = 'logs'").fetchone()
        if last is None and at_least:
            self._database.execute("INSERT INTO sqlite_sequence (name, seq) VALUES ('logs', ?)", (at_least,))
        elif last is not None and last < at_least:
            self._database.execute("UPDATE sqlite_sequence SET seq = ? WHERE name = 'logs'", (at_least,))
        return max(last or 0, at_least)

    async def import_topic(self, topic: TopicMetadata) -> TopicMetadata:
        """Insert a topic with the log ids and the creation time that it has in another store. Raises: TopicExists."""

        def enter() -> TopicMetadata:
            self._check_case(topic.name)
            try:
                self._database.execute(
                    "INSERT INTO topics (name, format, overrides, created_ms) VALUES (?, ?, ?, ?)",
                    (topic.name, topic.format.value, json.dumps(other_overrides(topic.overrides)), topic.created_ms),
                )
            except sqlite3.IntegrityError:
                raise TopicExists(topic.name) from None
            self._set_logs(topic)
            return self._store_key_facts(topic)

        return await self._run(enter, grows=True)

    def _set_logs(self, topic: TopicMetadata) -> TopicMetadata:
        self._database.execute("DELETE FROM logs WHERE topic = ?", (topic.name,))
        self._database.executemany(
            "INSERT INTO logs (id, topic, partition) VALUES (?, ?, ?)",
            [(log_id, topic.name, index) for index, log_id in enumerate(topic.log_ids)],
        )
        self._store_facts(topic)
        return self._topic(topic.name)

    async def raise_log_ids(self, beyond: int) -> None:
        """Let all log ids given out later be larger than `beyond`.

        For a directory whose journal or checkpoint knows newer logs than this database, as after a restored backup.
        """
        await self._run(lambda: self._raise_last_log_id(beyond))

    async def add_partitions(
        self, name: str, partition_count: int, revise: ReviseLayout | None = None
    ) -> TopicMetadata:
        """Grow a topic to `partition_count` partitions, in one transaction with `revise`. Raises: UnknownTopic."""

        def add() -> TopicMetadata:
            if revise is not None:
                self._revise_layout(name, revise)
            self._insert_logs(name, range(self._topic(name).partition_count, partition_count))
            return self._topic(name)

        return await self._run(add, grows=True)

    async def revise_layout(self, name: str, revise: ReviseLayout) -> TopicMetadata:
        """Replace a topic's key layout by what `revise` makes of it, in one transaction. Raises: UnknownTopic."""
        return await self._run(lambda: self._revise_layout(name, revise))

    def _revise_layout(self, name: str, revise: ReviseLayout) -> TopicMetadata:
        topic = self._topic(name)
        return self._store_key_facts(replace(topic, key_layout=revise(topic)))

    async def alter_topic(
        self,
        name: str,
        overrides: Mapping[str, SettingValue],
        *,
        reset: Collection[str] | None = None,
        revise: ReviseLayout | None = None,
    ) -> TopicMetadata:
        """Replace a topic's own settings, or with `reset` lose only those, in one transaction with `revise`.

        Raises: UnknownTopic.
        """

        def alter() -> TopicMetadata:
            topic = self._topic(name) if revise is None else self._revise_layout(name, revise)
            altered = altered_overrides(topic.overrides, overrides, reset)
            text = json.dumps(other_overrides(altered))
            self._database.execute("UPDATE topics SET overrides = ? WHERE name = ?", (text, name))
            return self._store_key_facts(replace(topic, overrides=altered))

        return await self._run(alter)

    async def begin_conversion(self, name: str) -> TopicMetadata:
        """Give a plain topic the ids of its new logs, unless it has them. A batch topic is left as it is."""

        def begin() -> TopicMetadata:
            topic = self._topic(name)
            if topic.format is Format.BATCH or topic.new_log_ids:
                return topic
            return self._store_facts(replace(topic, new_log_ids=self._take_log_ids(topic.partition_count)))

        return await self._run(begin, grows=True)

    async def finish_conversion(
        self, topic: TopicMetadata, indexes: Sequence[int], *, has_records: bool
    ) -> TopicMetadata:
        """Make a converted topic a batch topic with its new logs. All partitions are switched together."""
        assert len(indexes) == topic.partition_count

        def finish() -> TopicMetadata:
            self._database.execute("DELETE FROM facts WHERE name = ?", (_facts_key(topic),))
            self._database.execute("UPDATE topics SET format = ? WHERE name = ?", (Format.BATCH.value, topic.name))
            return self._set_logs(replace(topic.converted(), has_byte_offsets=has_records))

        return await self._run(finish)

    async def cancel_conversion(self, name: str, drop_copies: Callable[[], Awaitable[None]]) -> TopicMetadata:
        """Call `drop_copies` if the topic is being converted, and then forget the ids of its new logs."""
        if (await self._run(lambda: self._topic(name))).new_log_ids:
            await drop_copies()
        return await self._run(lambda: self._store_facts(replace(self._topic(name), new_log_ids=())))

    async def begin_drop(self, name: str) -> TopicMetadata:
        """Mark a topic as being dropped: gone for clients, though its files may remain. Raises: UnknownTopic."""

        def begin() -> TopicMetadata:
            self._database.execute("UPDATE topics SET dropping = 1 WHERE name = ?", (name,))
            return self._topic(name)

        return await self._run(begin)

    async def finish_drop(self, name: str) -> None:
        """Remove a topic that was being dropped. It stays marked if its files are still there, or if SQLite refuses."""
        if name in self.unfinished_drops:
            return

        def finish() -> None:
            if self._database.execute("SELECT 1 FROM topics WHERE name = ? AND dropping = 1", (name,)).fetchone():
                topic = self._topic(name)
                self._write_facts(_facts_key(topic), {})
                self._write_facts(_key_facts_key(topic), {})
                self._database.execute("DELETE FROM topics WHERE name = ?", (name,))

        try:
            await self._run(finish)
        except RetriableError:
            self.unfinished_drops.add(name)

    async def take_producer_ids(self, count: int, at_least: int = 0) -> int:
        """Reserve `count` consecutive producer ids that were never given out, from `at_least` on. Returns the first."""

        def take() -> int:
            row = self._database.execute("SELECT value FROM facts WHERE name = 'next_producer_id'").fetchone()
            first = max(at_least, 0 if row is None else int(row[0]))
            self._database.execute("INSERT OR REPLACE INTO facts VALUES ('next_producer_id', ?)", (str(first + count),))
            return first

        return await self._run(take)

    async def refresh(self) -> bool:
        """Return False, since there are no other brokers that could have changed anything."""
        return False

    async def last_foreign_change(self) -> int:
        """Always 0, since only this broker changes the database."""
        return 0

    async def cluster_id(self) -> str:
        """The permanent id of this broker's data directory, from the database."""
        return await self._run(self._read_cluster_id)

    def _read_cluster_id(self) -> str:
        row = self._database.execute("SELECT value FROM facts WHERE name = 'cluster_id'").fetchone()
        if row is None:
            row = (urlsafe_b64encode(uuid4().bytes).decode().rstrip("="),)
            self._database.execute("INSERT INTO facts VALUES ('cluster_id', ?)", row)
        return str(row[0])

    async def entries(self, kind: str) -> dict[str, str]:
        """Read all entries of a kind, such as `user` or `acl`, by key."""

        def select() -> dict[str, str]:
            rows = self._database.execute("SELECT key, value FROM entries WHERE kind = ? ORDER BY key", (kind,))
            return dict(rows.fetchall())

        return await self._run(select)

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        """Set entries of a kind in one transaction, or remove those whose value is None."""
        puts = [(kind, key, value) for key, value in changes.items() if value is not None]
        gone = [(kind, key) for key, value in changes.items() if value is None]

        def change() -> None:
            self._database.executemany("INSERT OR REPLACE INTO entries VALUES (?, ?, ?)", puts)
            self._database.executemany("DELETE FROM entries WHERE kind = ? AND key = ?", gone)

        await self._run(change, grows=bool(puts))

    async def revise_entry(
        self, kind: str, key: str, revise: Callable[[str | None], str | None], check: EntryCheck | None = None
    ) -> str | None:
        """Replace an entry by what `revise` makes of its current value, and return that. None stands for no entry."""
        query = "SELECT value FROM entries WHERE kind = ? AND key = ?"
        row = await self._run(lambda: self._database.execute(query, (kind, key)).fetchone())
        value = revise(None if row is None else row[0])
        if check is not None:
            await check(value)
        await self.change_entries(kind, {key: value})
        return value

    @property
    def change_count(self) -> int:
        """Grows with every change."""
        return self._database.total_changes

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[Mapping[str, str]]:
        """Let other calls wait during this block. It gets all rows as JSON, by table and key, for a backup.

        As long as nothing changes, they are the same object.
        """
        async with self._freezing:
            if self._config.sync.is_temporary:
                yield self._read_rows()
            else:  # after the calls in progress
                yield await asyncio.get_running_loop().run_in_executor(self._thread, self._read_rows)

    def _read_rows(self) -> Mapping[str, str]:
        if self._failure is not None:
            raise Unavailable(f"the broker no longer accepts changes: {self._failure}")
        if self._rows[0] != self._database.total_changes:
            rows = {
                json.dumps([table, *row[:key_size]]): json.dumps([table, *row])
                for table, key_size in _KEY_SIZES.items()
                for row in self._database.execute(f"SELECT * FROM {table}")
            }
            self._rows = self._database.total_changes, self._rows[1] if rows == self._rows[1] else rows
        return self._rows[1]

    async def load_rows(self, rows: Iterable[str]) -> None:
        """Fill a new database with the values that `frozen` gave."""
        parsed = list(map(json.loads, rows))

        def load() -> None:
            topics = {values[0] for table, *values in parsed if table == "topics"}
            for table in _KEY_SIZES:
                self._database.execute(f"DELETE FROM {table}")
                for name, *values in parsed:
                    if name == table and (table != "logs" or values[1] in topics):  # a damaged backup may lack it
                        places = ", ".join("?" * len(values))
                        self._database.execute(f"INSERT OR REPLACE INTO {table} VALUES ({places})", values)

        await self._run(load, grows=True)

    async def has_cluster_id_of(self, rows: Mapping[str, str | None]) -> bool:
        """Whether these rows, as `frozen` gives them, are from this database or a copy of it."""
        return rows.get(json.dumps(["facts", "cluster_id"])) == json.dumps(
            ["facts", "cluster_id", await self.cluster_id()]
        )

    async def close(self) -> None:
        """Close the database."""
        await asyncio.get_running_loop().run_in_executor(self._thread, self._file.close)
        self._thread.shutdown()


async def finish_drops(meta: SqliteMeta, files: Files) -> None:
    """Finish drops that a crash interrupted, by removing the files of topics marked as being dropped.

    What cannot be removed now is left to the store (`unfinished_drops`). Raises: SyncFailed, RetriableError.
    """
    dropping = await meta.dropping()
    if not dropping:
        return
    try:
        delete_logs(files, dropping, files.unlink)
    except OSError as error:
        _log.warning("cannot delete the files of dropped topics; will retry", extra={"reason": str(error)})
        meta.unfinished_drops |= {topic.name for topic in dropping}
    for topic in dropping:
        await meta.finish_drop(topic.name)


def delete_logs(files: Files, topics: Iterable[TopicMetadata], delete: Callable[[str], None]) -> None:
    """Delete all files of these topics. Durability: they are gone for good after this. Raises: OSError, SyncFailed."""
    stored = {stored_partition(spec.partition) for topic in topics for spec in specs_with_copies(topic)}
    for name in files.sizes():
        parsed = parse_segment(name)
        if parsed is not None and parsed.stored in stored:
            delete(name)
    files.sync_names()
