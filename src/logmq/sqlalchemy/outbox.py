"""`Outbox`, which adds tasks and events to the application's transactions."""

from __future__ import annotations

from collections.abc import Coroutine, Iterable
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Unpack, cast, overload
from weakref import WeakSet

import sqlalchemy as sa
from sqlalchemy import orm

from logmq.api.arguments.values import Duration
from logmq.api.outbox.messages import Unrelayed, decode_message
from logmq.api.outbox.relay import Relay, send_all
from logmq.api.outbox.table import outbox_name
from logmq.api.outbox.testing import HiddenJob, test_brokers
from logmq.api.session.handles import TopicHandle
from logmq.api.task_queue.defined_task import DefinedTask, definition_of
from logmq.api.task_queue.enqueueing import BoundTask, PendingCall, checked_calls, enqueueing, pending_call
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
from logmq.api.task_queue.outboxes import ClientRelay, NewRow, SendArguments, event_row, job_row, note_members
from logmq.api.task_queue.task import AsyncTask, Task
from logmq.api.task_queue.task_client import TaskClient
from logmq.api.worker.databases.engines import replace_pool_after_fork
from logmq.diagnostics.log_relay import logger
from logmq.errors import RequestError
from logmq.sqlalchemy.binds import route_row
from logmq.sqlalchemy.deferred import insert_before_commit
from logmq.sqlalchemy.hidden import HiddenRows
from logmq.sqlalchemy.owners import encode_owner
from logmq.sqlalchemy.table import OutboxTable, define_table, find_message
from logmq.values.arguments import check_seconds, check_several, checked

if TYPE_CHECKING:  # SQLAlchemy's asyncio needs greenlet, which is optional
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession, async_scoped_session

    from logmq.api.async_client import AsyncLog
    from logmq.api.log import Log
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.task_queue.definition import TaskRegistry

    type AnySession = orm.Session | orm.scoped_session[Any] | AsyncSession | async_scoped_session[Any]
    type _Target = AnySession | sa.Connection | AsyncConnection


_log = logger("logmq.outbox")

_outboxes: WeakSet[Outbox] = WeakSet()


class Outbox:
    """A table through which tasks are enqueued, and events are sent, if and only if a database transaction commits.

        outbox = Outbox(mq, engine, Base.metadata)

        with Session(engine) as session, session.begin():
            session.add(user)
            job = outbox.enqueue(session, send_welcome, user.email)

    - `log` is the client or broker that has the tasks. Each of its workers moves committed jobs to their queues.
    - `engine` is the `Engine` or `AsyncEngine` of the database. A worker opens one connection with its settings
      and listeners, outside its pool. In a forked process, such as a worker's child, the engine gets a new pool.
    - `metadata` gets the table, so that `create_all` or Alembic creates it together with yours.
    - `table_name` must differ between applications that have the same name and database, but different brokers.
    - `poll_interval` is how often a worker looks for new rows, in seconds or as a `timedelta`. By default that is
      every 25 ms while there are rows, slowing down to every 200 ms when there have been none for ten seconds.
    - `name` is what the tools call it. The default has the names of the database, the schema and the table, so set it
      if those are the same for two outboxes of one application, or differ between its workers.
    - `other_applications` names applications that use the same table and the same broker. The workers also send their
      rows. That is needed only for an application whose own workers have never relayed this outbox.

    Create it where the tasks are defined, so that workers know it. That does no I/O. It is thread-safe.
    An application factory may create it again, with the same `metadata`.
    """

    def __init__(
        self,
        log: Log | AsyncLog,
        engine: sa.Engine | AsyncEngine,
        metadata: sa.MetaData,
        *,
        table_name: str = "logmq_outbox",
        poll_interval: Duration | None = None,
        name: str | None = None,
        other_applications: Iterable[str] = (),
    ) -> None:
        sync_engine = getattr(engine, "sync_engine", engine)
        if not isinstance(sync_engine, sa.Engine):
            raise TypeError(f"engine must be an Engine or an AsyncEngine, not {type(engine).__name__}")
        self._poll_interval_s = None if poll_interval is None else check_seconds(poll_interval, "poll_interval")
        if self._poll_interval_s == 0:
            raise ValueError("poll_interval must be more than 0 seconds")

        check_several(other_applications, "other_applications")
        self._other_groups = frozenset(checked(one, str, "each of other_applications") for one in other_applications)

        self._client = TaskClient(log)
        self._engine = sync_engine
        self._table = define_table(checked(table_name, str, "table_name"), checked(metadata, sa.MetaData, "metadata"))
        self._name = None if name is None else outbox_name(checked(name, str, "name"))
        self._check_table_is_free()
        self._row_class = type("OutboxRow", (), {})
        orm.registry().map_imperatively(self._row_class, self._table)
        self._hidden = HiddenRows(sync_engine)
        replace_pool_after_fork(sync_engine)
        self._siblings = _Siblings.of(log._tasks, self._table)
        self._siblings.use(self)

    def _check_table_is_free(self) -> None:
        """A worker moves all rows to its own broker. In tests, each application may have a new one."""
        for other in () if test_brokers else list(_outboxes):
            is_same_table = other._table is self._table and other._engine.url == self._engine.url
            if is_same_table and _broker_of(other._client) != _broker_of(self._client):
                problem = f"the table {self._table.name} is already the outbox for another broker"
                raise ValueError(f"{problem}; give this one another table_name")
        _outboxes.add(self)

    @overload
    def enqueue[**P, R](
        self, session: _Target, task: Task[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskJob[R]: ...
    @overload
    def enqueue[**P, R](
        self, session: _Target, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskJob[R]: ...
    @overload
    def enqueue[**P, R](
        self, session: _Target, task: AsyncTask[P, Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[R]: ...
    @overload
    def enqueue[**P, R](
        self, session: _Target, task: AsyncTask[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskJob[R]: ...
    @overload
    def enqueue[**P](
        self, session: _Target, task: DefinedTask[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskJob[Any] | AsyncTaskJob[Any]: ...
    def enqueue(
        self, session: _Target, task: DefinedTask[..., Any], /, *args: Any, **kwargs: Any
    ) -> TaskJob[Any] | AsyncTaskJob[Any]:
        """Add a call of `task` to the session's transaction. A rollback, also to a savepoint, removes it.

        Like `session.add`, this does no I/O and is never awaited. `session` can also be an `AsyncConnection`, or a
        `Connection`, on which the row is inserted at once. The broker is not needed. `task.using(...)` sets a delay, a
        priority or a key.

        Returns the job, whose methods are awaited if the task belongs to an `AsyncClient`. Its `uuid` can be stored in
        the same transaction. Its methods raise `UnknownJob` before the commit, and after a rollback.

        Raises `TypeError` for arguments that do not fit the task, and `ValueError` for a task of another client or an
        `AsyncConnection` in autocommit mode.
        """
        _check_target(session)
        definition = definition_of(task)
        is_known = definition.options.is_remote or self._client.registry.by_name.get(task.name) is definition.original
        if definition.client.public is not self._client.public or not is_known:
            raise ValueError(f"task {task.name!r} belongs to another client than this outbox")
        return self._add(session, [pending_call(definition, args, kwargs)])[0]

    def enqueue_many[J](self, session: _Target, calls: Iterable[BoundTask[J]]) -> list[J]:
        """Add many calls to the session's transaction, and return their jobs in the same order.

            jobs = outbox.enqueue_many(session, (read_page.bind(document.id, page) for page in range(1000)))

        All calls are checked before the first is added. Otherwise it behaves like `enqueue`.
        """
        _check_target(session)
        return cast(list[J], self._add(session, checked_calls(self._client, calls)))

    def send[R](
        self, session: _Target, topic: TopicHandle[R], value: R | None, /, **options: Unpack[SendArguments]
    ) -> None:
        """Add a message for `topic` to the session's transaction. A worker stores it there after the commit.

            outbox.send(session, orders, OrderPaid(order.id), key=str(order.id))

        `session` is as in `enqueue`. The options are `key`, `headers`, `delay`, `due`, `dedup_id` and `priority`, as in
        `Topic.send`. Raises `TypeError` for a value of the wrong type, and `ValueError` for a topic of another client.
        """
        _check_target(session)
        self._insert(session, [event_row(self._client, topic, value, self._owner(), **options)])

    def _add(self, session: _Target, calls: list[PendingCall]) -> list[TaskJob[Any] | AsyncTaskJob[Any]]:
        with enqueueing(self._client, calls) as messages:
            if messages:
                self._insert(session, [job_row(self._client, message, self._owner()) for message in messages])

        return [
            (AsyncTaskJob if isinstance(call.task.task, AsyncTask) else TaskJob)(call.task.task, message.uuid)
            for call, message in zip(calls, messages, strict=True)
        ]

    def _insert(self, session: _Target, new_rows: list[NewRow]) -> None:
        self._siblings.use(self)
        note_members(self._client.registry.group, self._reported_name, new_rows)
        rows: list[dict[str, object]] = [{"topic": row.topic, "message": row.message} for row in new_rows]
        if isinstance(session, sa.Connection):
            session.execute(self._table.insert(), rows)
        elif hasattr(session, "add"):
            for values in rows:
                row = self._row_class(**values)
                session.add(row)
                route_row(row, self._table, self._engine)
                if test_brokers:
                    self._hidden.watch(row)
        else:
            insert_before_commit(session, self._table.insert(), rows)

    def _owner(self) -> bytes:
        return encode_owner(self._client.registry.group)

    def _reported_name(self) -> str:
        """The default has neither the host nor the directory, which often change from one deployment to the next."""
        if self._name is not None:
            return self._name
        schemas = self._engine.get_execution_options().get("schema_translate_map") or {}
        schema = schemas.get(self._table.schema, self._table.schema)
        return outbox_name(PurePath(self._engine.url.database or "").name, schema, self._table.name)

    def _find(self, uuid: str) -> Unrelayed | None:
        return self._hidden.find(uuid) or find_message(self._table, self._engine, uuid)

    def _relay(self, log: WorkerClient) -> Relay:
        name = self._reported_name()
        table = OutboxTable(self._table, self._engine, self._client.registry.group, name, self._other_groups)
        return _TaskRelay(log, self._client.registry, table, self._poll_interval_s, self._hidden)


class _Siblings:
    """The outboxes of a client that have the same table, as after several calls of an application factory."""

    def __init__(self, table: sa.Table) -> None:
        self.table = table
        self._outboxes: WeakSet[Outbox] = WeakSet()

    @classmethod
    def of(cls, tasks: TaskRegistry, table: sa.Table) -> _Siblings:
        for known in tasks.outboxes:
            if isinstance(known, cls) and known.table is table:
                return known
        siblings = cls(table)
        tasks.outboxes.append(siblings)
        tasks.outbox_lookups.append(siblings.find)
        return siblings

    def use(self, outbox: Outbox) -> None:
        self._outboxes.add(outbox)
        self._latest = outbox

    def __call__(self, log: WorkerClient) -> list[Relay]:
        return [outbox._relay(log) for outbox in self._in_use()]

    def find(self, uuid: str) -> Unrelayed | None:
        return next(filter(None, (outbox._find(uuid) for outbox in self._in_use())), None)

    def _in_use(self) -> list[Outbox]:
        """In a test, the others belong to the applications of earlier tests."""
        return [self._latest] if test_brokers else list(self._outboxes)


def _broker_of(client: TaskClient) -> object:
    connector = getattr(client.public, "_connector", None)
    return client.public if connector is None else str(connector)


def _check_target(session: _Target) -> None:
    connection = getattr(session, "sync_connection", session)
    if not isinstance(connection, sa.Connection) and not hasattr(session, "add"):
        raise TypeError(f"session must be a session or an open connection, not {type(session).__name__}")


class _TaskRelay(ClientRelay):
    def __init__(
        self,
        log: WorkerClient,
        tasks: TaskRegistry,
        table: OutboxTable,
        poll_interval_s: float | None,
        hidden: HiddenRows,
    ) -> None:
        super().__init__(log, tasks, table, poll_interval_s)
        self._hidden = hidden

    def relay_batch(self) -> bool:
        """In a test, the jobs whose rows are hidden go first: the engine may have no database there."""
        self._hidden.relay(self._send_hidden)
        return super().relay_batch()

    def _send_hidden(self, job: HiddenJob) -> None:
        try:
            self.prepare(job.topic, job.message)
            refusal = send_all(self._topic(job.topic), [decode_message(job.message)], None).get(0)
        except RequestError as error:
            refusal = error
        if refusal is not None:
            _log.error("topic %r refuses a job of the outbox: %s", job.topic, refusal)
