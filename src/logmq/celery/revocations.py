"""Remembers revoked tasks until they are due.

Celery's workers keep revoked ids in memory, and for three hours. That is not enough for a task that waits in the broker
for a week, so the ids are also stored in a compacted topic, and a worker looks up each task that had an ETA.
"""

from __future__ import annotations

from typing import Any

import kombu
from kombu.utils import json

import logmq
from logmq.celery.celery_state import worker_state
from logmq.celery.messages import Outgoing
from logmq.celery.namespace import Namespace

_SETTINGS = {"cleanup.policy": "compact,delete", "retention.ms": "400d"}


def store_revocation(namespace: Namespace, command: Outgoing) -> None:
    """Store the task ids in a control command, if it revokes them on all workers."""
    if command.envelope["content_type"] != "application/json":
        return
    body: Any = json.loads(command.body)
    if not isinstance(body, dict) or body.get("method") != "revoke" or body.get("destination") or body.get("pattern"):
        return
    ids = body["arguments"].get("task_id") or []
    topic = namespace.topic("revoked")
    namespace.ensure_topic(topic, _SETTINGS)
    topic.send_many([str(id).encode() for id in (ids if isinstance(ids, list) else [ids])], key=lambda id: id)


def was_revoked(namespace: Namespace, message: kombu.Message) -> bool:
    """Whether a message is a task that had an ETA, and was revoked."""
    if not (message.headers.get("eta") and message.headers.get("id")):
        return False
    try:
        return namespace.topic("revoked").get(str(message.headers["id"])) is not None
    except logmq.UnknownTopic:
        return False


def tell_worker(message: kombu.Message) -> None:
    """Make the worker of this process discard a task, with the usual result, event and signal."""
    if (state := worker_state()) is not None:
        state.revoked.add(message.headers["id"])
