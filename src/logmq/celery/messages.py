"""kombu's messages as records. The value is the body as Celery serialized it, so the console can show it.

The header `celery` has the rest as a JSON object: content type and encoding, headers, and properties.
"""

import math
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import kombu
from kombu.utils import json

from logmq.celery.descriptions import HID_ARGUMENTS
from logmq.limits import JOB_PRIORITY_MAX
from logmq.wire.celery_messages import HIDES_ARGUMENTS

_ENVELOPE = "celery"
_TRANSIENT = 1
_DELAY_MAX = timedelta(days=36_500)
_CLOCK_SKEW = timedelta(seconds=5)
"""A task that is early by less than this waits in the worker, and keeps its exact ETA."""


class Outgoing:
    """A message on its way to the broker."""

    def __init__(self, body: bytes | str, envelope: dict[str, Any]) -> None:
        encoding = envelope["content_encoding"]
        self.body = body.encode(encoding or "utf-8") if isinstance(body, str) else body
        self.envelope = envelope

    @property
    def is_task(self) -> bool:
        """Whether it is a Celery task, rather than a command, an event or a result."""
        return "task" in self.envelope["headers"]

    @property
    def is_transient(self) -> bool:
        """Whether its sender accepts that it may be lost, as with events."""
        return self.envelope["properties"].get("delivery_mode") == _TRANSIENT and not self.is_task

    def decoded(self) -> Any:
        """The body as its receiver sees it. Even a pickle is safe, since this process made it. Raises: DecodeError."""
        content_type = self.envelope["content_type"]
        message = kombu.Message(
            self.body,
            content_type=content_type,
            content_encoding=self.envelope["content_encoding"],
            headers=self.envelope["headers"],
            accept={content_type},
        )
        return message.decode()

    def record_headers(self, exchange: str, routing_key: str) -> dict[str, str]:
        """The headers of its record."""
        delivery_info = {"exchange": exchange, "routing_key": routing_key}
        return {_ENVELOPE: json.dumps({**self.envelope, "delivery_info": delivery_info})}

    @property
    def delay(self) -> timedelta | None:
        """The time until the ETA of a task. Unlike a due time, it does not depend on the broker's clock."""
        delay = _time_to_eta(self.envelope["headers"])
        return min(delay, _DELAY_MAX) if delay > timedelta(0) else None


def priority_of(properties: Mapping[str, Any]) -> int:
    """The priority of a message's job: higher comes first, as in AMQP. One that is not a number is ignored."""
    try:
        return max(-JOB_PRIORITY_MAX, min(int(properties.get("priority") or 0), JOB_PRIORITY_MAX))
    except TypeError, ValueError, OverflowError:
        return 0


def _time_to_eta(headers: Mapping[str, Any]) -> timedelta:
    """Zero without an ETA. One that is malformed, or has no time zone, is left to the worker."""
    if "task" in headers and headers.get("eta"):
        with suppress(ValueError, TypeError):
            return datetime.fromisoformat(headers["eta"]) - datetime.now(UTC)
    return timedelta(0)


def start_now(message: kombu.Message) -> None:
    """Keep a worker from holding a task that the broker handed out early, as after `move_time` in a test."""
    if _time_to_eta(message.headers) > _CLOCK_SKEW:
        message.headers["eta"] = datetime.now(UTC).isoformat()


def has_expired(message: kombu.Message, since_ms: int | None, queue_ttl_ms: float) -> bool:
    """Whether a message has waited for longer than its `expiration`, or than the `message_ttl` of its queue.

    A task with `expires` has an expiration too, but is left to the worker, which gives it the state REVOKED.
    """
    ttl_ms = queue_ttl_ms
    if "expiration" in message.properties and not message.headers.get("expires"):
        with suppress(ValueError, TypeError):
            ttl_ms = min(ttl_ms, float(message.properties["expiration"]))
    return ttl_ms < math.inf and since_ms is not None and time.time() * 1000 > since_ms + ttl_ms


def incoming(body: bytes | None, headers: Mapping[str, str | None], *, redelivered: bool) -> kombu.Message:
    """The message in a record, without a channel yet.

    A record that kombu did not write becomes a message without headers, which Celery logs and rejects.
    """
    try:
        envelope = json.loads(headers.get(_ENVELOPE) or "")
        properties = dict(envelope["properties"])
        properties.pop(HID_ARGUMENTS, None)  # a republished message has that of its original
        if HIDES_ARGUMENTS in envelope:
            properties[HID_ARGUMENTS] = envelope[HIDES_ARGUMENTS]
        delivery_info = {**envelope["delivery_info"], "redelivered": redelivered}
        return kombu.Message(
            body or b"",
            content_type=envelope["content_type"],
            content_encoding=envelope["content_encoding"],
            headers=dict(envelope["headers"]),
            properties=properties,
            delivery_info=delivery_info,
        )
    except ValueError, TypeError, KeyError:
        return kombu.Message(body or b"", content_type="application/data", content_encoding="binary")
