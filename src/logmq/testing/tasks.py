"""Lists the calls of a task that are waiting in a test's broker, or in an outbox."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

from logmq.api.task_queue.applications import group_of, queue_prefix
from logmq.api.task_queue.defined_task import definition_of
from logmq.api.task_queue.definition import TaskDefinition
from logmq.api.task_queue.messages import decode, task_name_in
from logmq.api.task_queue.task_client import PublicClient
from logmq.errors import UnknownQueue, UnknownTopic
from logmq.values.signatures import signature_of
from logmq.wire.job_state import CountedState

if TYPE_CHECKING:
    from logmq.api.log import Log
    from logmq.api.record import Record


def waiting_calls(broker: Log, public_task: object) -> list[dict[str, Any]]:
    """The arguments of each ready or delayed job of a task, by parameter, the oldest first. Raises: TypeError."""
    task = definition_of(public_task)
    relay_outboxes(broker, task.client.public)
    messages = _waiting_messages(broker, task)

    calls = []
    for message in messages:
        if task_name_in(message.value) == task.name:
            args, kwargs = task.signature.arguments_of(decode(message.value))
            calls.append(dict(signature_of(task.function).bind(*args, **kwargs).arguments))
    return calls


def relay_outboxes(broker: Log, client: PublicClient) -> None:
    """Move what has been committed to the outboxes of a client to the broker."""
    with ThreadPoolExecutor(1) as thread:  # an async test has an event loop on this one
        thread.submit(client._tasks.relay_for_test, broker).result()


def set_schedules(broker: Log, client: PublicClient) -> None:
    """Set the schedules of a client's periodic tasks, unless a worker has done so."""
    with ThreadPoolExecutor(1) as thread:  # an async test has an event loop on this one
        thread.submit(client._tasks.set_schedules_for_test, broker).result()


def _waiting_messages(broker: Log, task: TaskDefinition) -> list[Record[bytes]]:
    if (chosen := task.sending.topic) is not None:
        topics = [chosen]
    else:
        topics = [topic for topic in broker.topics() if topic.startswith(queue_prefix(task.client.registry.group))]
    messages = [message for topic in topics for message in _waiting_in(broker, topic)]
    return sorted(messages, key=lambda message: (message.timestamp, message.partition, message.offset))


def _waiting_in(broker: Log, topic: str) -> list[Record[bytes]]:
    queue = broker.queue(group_of(topic), topic)
    try:
        # In this order, a job that moves on meanwhile is not missed. A job can be waiting before and after its delay.
        states: list[CountedState] = ["waiting", "delayed", "waiting", "ready"]
        jobs = {job.id: job.message for state in states for job in queue.list_jobs(state)}
    except UnknownQueue, UnknownTopic:
        return []
    return [message for message in jobs.values() if message is not None]
