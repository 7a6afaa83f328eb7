"""The application with the table for the option `OUTBOX`. It is separate, so that other projects need no migration.

table.py         its rows
client.py        the outbox of `mq`
backend.py       the outbox of a `TaskBackend`
connection.py    the connection of a relay
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Unpack

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured

if TYPE_CHECKING:
    from logmq.api.session.handles import TopicHandle
    from logmq.api.task_queue.outboxes import SendArguments

__all__ = ["asend", "send"]


def send[T](topic: TopicHandle[T], value: T | None, /, **options: Unpack[SendArguments]) -> None:
    """Add a message for a topic of `mq` to the current transaction. A worker stores it there after the commit.

        outbox.send(orders, OrderPaid(order.id), key=str(order.id))

    The options are `key`, `headers`, `delay`, `due`, `dedup_id` and `priority`, as in `Topic.send`. Raises `TypeError`
    for a value of the wrong type, and `ImproperlyConfigured` if the setting `LOGMQ` has no `OUTBOX`.
    """
    from logmq.django.client import mq  # noqa: PLC0415 - a project that uses only the backend has no such setting

    if mq._outbox is None:
        raise ImproperlyConfigured('outbox.send needs a database; add "OUTBOX": "default" to the setting LOGMQ')
    mq._outbox.send(topic, value, **options)


async def asend[T](topic: TopicHandle[T], value: T | None, /, **options: Unpack[SendArguments]) -> None:
    """Add a message for a topic of `mq` to the outbox, from async code. A worker stores it there after the commit.

    The options are `key`, `headers`, `delay`, `due`, `dedup_id` and `priority`, as in `Topic.send`. Raises `TypeError`
    for a value of the wrong type, and `ImproperlyConfigured` if the setting `LOGMQ` has no `OUTBOX`.
    """
    await sync_to_async(send)(topic, value, **options)
