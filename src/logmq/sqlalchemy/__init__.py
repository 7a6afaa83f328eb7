"""Enqueueing tasks in a transaction of SQLAlchemy 2. docs/jobs/outbox.md is the manual.

outbox.py        `Outbox`, and its relay
binds.py         the database for a row, in a session that has several
deferred.py      inserts on an `AsyncConnection` without being awaited
table.py         the table, and the relay's statements
owners.py        tells the rows of applications that share a table apart
connection.py    the connection of a relay
hidden.py        in tests, the rows that the relay's connection cannot see
"""

from logmq.sqlalchemy.outbox import Outbox

__all__ = ["Outbox"]
