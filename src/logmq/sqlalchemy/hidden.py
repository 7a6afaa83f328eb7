"""In a test, passes on the jobs that a session has committed where the relay does not look.

That is inside a transaction that the test will roll back, or in a test database that replaces the application's.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from sqlalchemy import orm

from logmq.api.outbox.messages import Unrelayed, unrelayed_job
from logmq.api.outbox.testing import HiddenJob, hidden_jobs
from logmq.sqlalchemy.binds import address_of
from logmq.sqlalchemy.connection import is_in_memory, is_shared

_CONNECTION = "logmq connection"


def _note_connection(_: object, connection: sa.Connection, row: Any) -> None:
    """A session with several databases cannot tell later which one it has chosen for a row."""
    sa.inspect(row).info[_CONNECTION] = connection


class HiddenRows:
    """The hidden rows of one outbox. Thread-safe."""

    def __init__(self, engine: sa.Engine) -> None:
        self._engine = engine
        self._relaying = threading.Lock()
        self._added: WeakKeyDictionary[orm.Session, list[tuple[Any, str, bytes]]] = WeakKeyDictionary()
        """For each session, the rows since its last commit, with their topics and messages."""

    def watch(self, row: Any) -> None:
        """Follow a row that has just been added to a session."""
        session = orm.object_session(row)
        if session is None:  # the test has a mock
            return
        if not sa.event.contains(type(row), "after_insert", _note_connection):
            sa.event.listen(type(row), "after_insert", _note_connection)
        if session not in self._added:
            self._added[session] = []
            sa.event.listen(session, "after_commit", self._on_commit)
        self._added[session].append((row, row.topic, row.message))

    def relay(self, send: Callable[[HiddenJob], None]) -> None:
        """Send each waiting job once. Like a row, it is removed only afterwards, so that a lookup always finds it."""
        if not hidden_jobs:
            return
        with self._relaying:
            for job in self._own_jobs():
                if job.is_current():
                    send(job)
                with suppress(ValueError):  # the test has ended meanwhile
                    hidden_jobs.remove(job)

    def find(self, id: str) -> Unrelayed | None:
        """The waiting job with this id, if there is one."""
        jobs = [unrelayed_job(job.message) for job in self._own_jobs() if job.is_current()]
        return next((job for job in jobs if job is not None and job.message.id == id), None)

    def _own_jobs(self) -> list[HiddenJob]:
        return [job for job in hidden_jobs.copy() if job.outbox is self]

    def _on_commit(self, session: orm.Session) -> None:
        if session.in_nested_transaction():  # it has only released a savepoint
            return
        added, self._added[session] = self._added[session], []
        for row, topic, message in added:
            state = sa.inspect(row)
            if state.has_identity:  # which a rollback takes away
                self._note(state.info[_CONNECTION], topic, message)

    def _note(self, connection: sa.Connection, topic: str, message: bytes) -> None:
        if outer := connection.get_nested_transaction() or connection.get_transaction():
            hidden_jobs.append(HiddenJob(self, topic, message, lambda: outer.is_active))
        elif not self._is_seen_by_relay(connection.engine):
            hidden_jobs.append(HiddenJob(self, topic, message, lambda: True))

    def _is_seen_by_relay(self, engine: sa.Engine) -> bool:
        if is_in_memory(engine):
            return engine.pool is self._engine.pool and is_shared(engine)
        return address_of(engine.url) == address_of(self._engine.url)
