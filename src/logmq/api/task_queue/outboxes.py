"""What the outboxes of SQLAlchemy and Django share: the rows for jobs and events, and their relay."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict, Unpack

from logmq.api.arguments.values import Duration, bytes_of, with_job_headers
from logmq.api.outbox.messages import Event, decode_message, encode_message, member_of_row
from logmq.api.outbox.relay import Relay
from logmq.api.outbox.table import Table
from logmq.api.session.handles import Headers, Key, TopicHandle
from logmq.api.task_queue.membership import note_outbox
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.job_records import as_uuid, new_uuid

if TYPE_CHECKING:
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.task_queue.definition import TaskRegistry
    from logmq.api.task_queue.messages import TaskMessage
    from logmq.api.task_queue.task_client import TaskClient


class SendArguments(TypedDict, total=False):
    """The keyword arguments of an outbox's `send`."""

    key: Key | None
    headers: Headers | None
    delay: Duration | None
    due: datetime | None
    dedup_id: Key | None
    priority: int | None


class NewRow(NamedTuple):
    """A row that has yet to be inserted."""

    uuid: str
    topic: str
    message: bytes


def job_row(client: TaskClient, job: TaskMessage, owner: bytes | None = None) -> NewRow:
    """The row for a job."""
    topic = client.topic(job.topic)
    message = encode_message(job.uuid, topic, job.value, job.key, job.headers, owner=owner)
    return NewRow(job.uuid, job.topic, message)


def event_row(
    client: TaskClient,
    topic: TopicHandle[Any],
    value: object,
    owner: bytes | None = None,
    /,
    **options: Unpack[SendArguments],
) -> NewRow:
    """Check and encode the arguments of `send`. Raises: TypeError, ValueError."""
    if not isinstance(topic, TopicHandle):
        raise TypeError(f"topic must be what mq.topic(name, type) returns, not {type(topic).__name__}")
    if topic._client is not client.public:
        raise ValueError(f"topic {topic.name} belongs to another client than this outbox")
    known = SendArguments.__annotations__
    for option in options.keys() - known:
        raise TypeError(f"an outbox cannot send with {option!r}; its options are {', '.join(known)}")

    get = options.get
    headers = with_job_headers(get("headers"), get("delay"), get("due"), get("dedup_id"), get("priority"))
    key = None if get("key") is None else bytes_of(get("key"), "key")
    encoded = None if value is None else topic._codec.encode(value)
    uuid = new_uuid(SYSTEM_CLOCK.now_ms())
    return NewRow(uuid, topic.name, encode_message(uuid, topic, encoded, key, headers, Event, owner=owner))


def note_members(group: str, outbox_name: Callable[[], str], rows: Sequence[NewRow]) -> None:
    """Call this before rows are inserted, so that the trees of the members among them wait for the outbox."""
    members = [(member_of_row(row.message), row.uuid) for row in rows]
    if roots := {member.root for member, uuid in members if member is not None and member.root != as_uuid(uuid)}:
        note_outbox(group, outbox_name(), roots)


class ClientRelay(Relay):
    """Relays the jobs and events of a client."""

    def __init__(
        self, client: WorkerClient, tasks: TaskRegistry, table: Table, poll_interval_s: float | None = None
    ) -> None:
        super().__init__(client, tasks.group, table, poll_interval_s)
        self._worker_client = client
        self._tasks = tasks

    def prepare(self, topic: str, message: bytes) -> None:
        """The topic of an event needs no set-up."""
        if not isinstance(decode_message(message), Event):
            self._tasks.prepare(self._worker_client, topic)
