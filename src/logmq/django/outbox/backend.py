"""The outbox of a `TaskBackend`."""

from collections.abc import Sequence

from logmq.api.arguments.values import with_job_headers
from logmq.api.outbox.messages import decode_message, encode_message
from logmq.api.outbox.relay import Relay
from logmq.api.outbox.table import Row, Table, outbox_name
from logmq.api.task_queue.applications import group_of
from logmq.api.task_queue.outboxes import NewRow, note_members
from logmq.django.messages import Call, decode, encode
from logmq.django.outbox.table import OutboxRows
from logmq.django.store import TaskStore


class BackendOutbox:
    """Adds and finds calls, on any thread."""

    def __init__(self, backend_alias: str, database: str, store: TaskStore) -> None:
        """Use the outbox table in `database`. Raises: ValueError: the project's settings do not allow this outbox."""
        self._rows = OutboxRows(backend_alias, database)
        self._name = outbox_name(database, backend_alias)
        self._store = store

    def add(self, call: Call, job_headers: Sequence[tuple[str, bytes | None]] = ()) -> None:
        """Insert a call, in the current transaction if there is one. This does not contact the broker."""
        assert call.queue_name is not None
        topic = self._store.namespace.topic("queue", call.queue_name)
        headers = with_job_headers(job_headers or None, None, call.run_after, None, call.priority)
        rows = [NewRow(call.id, topic.name, encode_message(call.id, topic, encode(call), None, headers))]
        note_members(self._store.group, lambda: self._name, rows)
        self._rows.add(rows)

    def find(self, id: str) -> Call | None:
        """The call with this id, if it is still in the table."""
        if not id.isalnum():  # none of ours, and PostgreSQL would raise an error for some characters
            return None
        job = self._rows.find(id)
        return None if job is None else decode(job.message.value, Call)

    def relay(self) -> Relay:
        """A new relay for these rows. Another project may have a backend with the same alias, but other topics."""
        return _CallRelay(self._rows.for_relay(self._name, self._store.namespace.name), self._store)


class _CallRelay(Relay):
    """For another project it only sends the jobs, since it does not know the settings of its queues and results."""

    def __init__(self, table: Table, store: TaskStore) -> None:
        super().__init__(store.namespace.log, store.namespace.name, table)
        self._store = store

    def prepare(self, topic: str, message: bytes) -> None:
        if not self._is_own(topic):
            return
        queue_name = _call_in(message).queue_name
        assert queue_name is not None
        self._store.queue_topic(queue_name)

    def on_sent(self, topic: str, rows: Sequence[Row]) -> None:
        """The jobs are looked up, because ours may be the duplicates that the queue skips."""
        if self._is_own(topic):
            self._store.job_keys.save_relayed(self.stored_jobs(topic, rows).values())

    def _is_own(self, topic: str) -> bool:
        return group_of(topic) == self._store.namespace.name


def _call_in(message: bytes) -> Call:
    return decode(decode_message(message).value, Call)
