"""Makes a task that is sent with `retry=False` fail at once if the broker is down, and one that is retried arrive once.

The transport normally waits for the broker by itself, and kombu tells it neither whether the sender wants that, nor
whether a message is a repetition, nor what its arguments were. So importing this module wraps the function with which
Celery sends tasks. Other transports are not affected.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import cached_property
from typing import Any

from celery.app.amqp import AMQP
from celery.signals import before_task_publish

from logmq.celery.descriptions import sending_task
from logmq.celery.errors import failing_at_once
from logmq.celery.publishing import sending_once

_celery_sender = vars(AMQP)["send_task_message"]
"""Celery's public, cached property, whose value is the function."""


def _create_sender(amqp: AMQP) -> Callable[..., Any]:
    send = _celery_sender.__get__(amqp, type(amqp))
    default_retry = amqp.app.conf.task_publish_retry

    def send_task_message(producer: Any, name: str, message: Any, *args: Any, **options: Any) -> Any:
        retry = default_retry if options.get("retry") is None else options["retry"]
        sending: AbstractContextManager[Any] = nullcontext(message)
        if getattr(producer.connection.transport, "driver_type", None) == "logmq":
            sending = sending_task(amqp, message, has_receivers=bool(before_task_publish.receivers))
        with sending_once(), sending as watched, nullcontext() if retry else failing_at_once():
            return send(producer, name, watched, *args, **options)

    return send_task_message


AMQP.send_task_message = cached_property(_create_sender)
AMQP.send_task_message.__set_name__(AMQP, "send_task_message")
