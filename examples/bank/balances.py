"""A projection: the balance of each account, in SQLite."""

import sqlite3
from contextlib import closing

import logmq
from bank.accounts import DEDUP_ID, Entry, accounts

CREATE = """
    CREATE TABLE IF NOT EXISTS counted (account TEXT, operation TEXT, PRIMARY KEY (account, operation));
    CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents INTEGER);
"""
COUNT = "INSERT OR IGNORE INTO counted VALUES (?, ?)"
ADD = "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents"


@accounts.handler(group="balances", never_skip=True)
def project(event: logmq.Record[Entry]) -> None:
    """Add an entry to its balance. The same transaction stores its id, which reveals an event that comes again."""
    entry = event.value
    with closing(sqlite3.connect("balances.db")) as database, database:
        database.executescript(CREATE)
        if database.execute(COUNT, (entry.account, event.headers[DEDUP_ID])).rowcount:
            database.execute(ADD, (entry.account, entry.cents))
