"""Queues with jobs in them."""

from dataclasses import dataclass
from typing import Any


@dataclass
class Email:
    to: str


def counts(queue: Any) -> tuple[int, int, int, int]:
    """Ready, delayed, running and failed jobs."""
    info = queue.info()
    return info.ready, info.delayed, info.running, info.failed


def filled(log: Any, name: str, *values: bytes, **settings: Any) -> tuple[Any, Any]:
    """A topic with these jobs, and the queue of the group with the same name."""
    topic, queue = log.topic(name), log.queue(name, name)
    if settings:
        queue.configure(**settings)
    topic.send_many(values)
    queue.create()
    return topic, queue
