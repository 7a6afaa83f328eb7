"""Reads the `Inventory` of a data directory or of its backup, and changes neither."""

import json
import sqlite3
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from logmq.storage.engine import RULE_KIND, Inventory
from logmq.storage.local.names import META

_TABLES = ("topics", "logs", "entries")


def inventory_of_directory(directory: Path) -> Inventory | None:
    """The inventory of a locked directory. None if its database is unreadable, which opening the database reports."""
    path = directory / META
    if not path.exists():
        return _inventory([])
    try:
        return _inventory(_rows_in(path))
    except sqlite3.Error:
        return None


def inventory_of_backup(rows: Iterable[str | None]) -> Inventory:
    """The inventory in the rows of a backup, as `SqliteMeta.frozen` gives them. None stands for a deleted row."""
    return _inventory([json.loads(row) for row in rows if row is not None])


def _rows_in(path: Path) -> list[Sequence[Any]]:
    """Each row begins with the name of its table. The write-ahead log counts, since a crash may have left changes."""
    # With this VFS and locking mode, SQLite keeps the index of that log in memory, so a full disk is no obstacle.
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&vfs=unix-none", uri=True)) as database:
        database.execute("PRAGMA locking_mode = EXCLUSIVE")
        tables = [name for (name,) in database.execute("SELECT name FROM sqlite_master") if name in _TABLES]
        return [(table, *row) for table in tables for row in database.execute(f"SELECT * FROM {table}")]


def _inventory(rows: Iterable[Sequence[Any]]) -> Inventory:
    """The columns are those of meta.py."""
    names = []
    log_counts = Counter[str]()
    has_rules = False
    for row in rows:
        match row:
            case "topics", name, _format, _overrides, _created_ms, is_dropping if not is_dropping:
                names.append(name)
            case "logs", _id, topic, _partition:
                log_counts[topic] += 1
            case "entries", kind, _key, _value if kind == RULE_KIND:
                has_rules = True
    return Inventory(has_rules, {name: log_counts[name] for name in names})
