"""Enqueueing tasks in a transaction of SQLAlchemy 2. docs/jobs/outbox.md is the manual.

outbox.py        `Outbox`, and its relay
deferred.py      inserts on an `AsyncConnection` without being awaited
table.py         the table, and the relay's statements
connection.py    the connection on which they run
hidden.py        in tests, the rows that the relay's connection cannot see
"""

from logmq.sqlalchemy.outbox import Outbox

__all__ = ["Outbox"]
