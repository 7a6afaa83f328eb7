"""The outbox of `mq`, through which all its tasks are enqueued."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Unpack
from uuid import UUID

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured

from logmq.api.outbox.messages import Unrelayed
from logmq.api.outbox.relay import Relay
from logmq.api.outbox.table import outbox_name
from logmq.api.task_queue.outboxes import ClientRelay, NewRow, SendArguments, event_row, job_row, note_members
from logmq.api.task_queue.task_client import TaskClient
from logmq.django.outbox.table import OutboxRows

if TYPE_CHECKING:
    from logmq.api.log import Log
    from logmq.api.session.handles import TopicHandle
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.task_queue.messages import TaskMessage


class ClientOutbox:
    """The client's `DefaultOutbox`. Thread-safe."""

    def __init__(self, log: Log, database: str) -> None:
        self._client = TaskClient(log)
        self._database = database
        log._tasks.outbox = self
        log._tasks.outboxes.append(self._relays)
        log._tasks.outbox_lookups.append(self._find)

    @cached_property
    def _rows(self) -> OutboxRows:
        try:
            return OutboxRows(f"@{self._client.registry.group}", self._database)
        except ValueError as error:
            raise ImproperlyConfigured(f"LOGMQ: {error}") from None

    def check(self) -> None:
        """Check that the project's settings allow this outbox. Raises: ImproperlyConfigured."""
        self._rows  # noqa: B018 - this checks the option

    def add(self, messages: Sequence[TaskMessage]) -> None:
        """Insert jobs, in the current transaction if there is one. This does not contact the broker."""
        self._insert([job_row(self._client, message) for message in messages])

    async def add_async(self, messages: Sequence[TaskMessage]) -> None:
        """Insert jobs into the outbox table, on the thread that Django uses for the queries of async code."""
        await sync_to_async(self.add)(messages)

    def send(self, topic: TopicHandle[Any], value: object, **options: Unpack[SendArguments]) -> None:
        """Insert an event."""
        self._insert([event_row(self._client, topic, value, **options)])

    def _insert(self, rows: list[NewRow]) -> None:
        note_members(self._client.registry.group, partial(outbox_name, self._database), rows)
        self._rows.add([row._replace(uuid=UUID(row.uuid).hex) for row in rows])

    def _find(self, uuid: str) -> Unrelayed | None:
        return self._rows.find_from_other_thread(UUID(uuid).hex)

    def _relays(self, log: WorkerClient) -> list[Relay]:
        return [ClientRelay(log, self._client.registry, self._rows.for_relay(outbox_name(self._database)))]
