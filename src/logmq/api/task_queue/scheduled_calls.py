"""The schedules that a program makes at run time: `mq.schedule`, `mq.schedules` and `mq.delete_schedule`.

A schedule is stored with the topic of its queue, but its name counts for the whole application. So a task can move to
another queue without leaving a second schedule behind.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from logmq.api.admin.schedules import ScheduleAdmin
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.task_queue.applications import queue_prefix
from logmq.api.task_queue.enqueueing import BoundTask, PendingCall, checked_calls, enqueueing
from logmq.api.task_queue.options import Timing
from logmq.errors import NotAuthorized, UnknownSchedule, UnknownTopic
from logmq.values.arguments import checked
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX, check_schedule_name

if TYPE_CHECKING:
    from logmq.api.job_reports import ScheduleInfo
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.messages import TaskMessage
    from logmq.api.task_queue.task_client import TaskClient


class ScheduledCalls:
    """The scheduled calls of one application. The coroutines run on the loop of `session`."""

    def __init__(self, client: TaskClient, session: ClientSession) -> None:
        self._client = client
        self._session = session
        self._topic_prefix = queue_prefix(client.registry.group)

    @contextmanager
    def message_of(self, bound: BoundTask[Any]) -> Iterator[TaskMessage]:
        """The block in which a schedule is set, within the middleware. Raises: TypeError, ValueError."""
        (call,) = checked_calls(self._client, [bound], "schedule")
        _check_repeatable(call)
        with enqueueing(self._client, [call], for_schedule=True) as (message,):
            yield message

    async def set(self, name: str, message: TaskMessage, *timing: Any) -> ScheduleInfo:
        """Create or replace a schedule. `timing` has the arguments of `Timing.parse`."""
        _check_name(name)
        parsed = Timing.parse(*timing)
        await self._client.registry.prepare_async(self._session, message.topic)
        admin = self._admin(message.topic)
        info = await admin.set(name, message.value, *parsed, message.key, message.headers, is_task=True)
        # Another process may change or delete it, so this one must not put it back after a restore.
        self._session.admin.restorer.forget_schedule(message.topic, name)

        for topic in await self._topics():
            if topic != message.topic:
                with suppress(UnknownSchedule, UnknownTopic, NotAuthorized):
                    await self._admin(topic).delete(name)
        return info

    async def all(self, prefix: str) -> list[ScheduleInfo]:
        """The schedules whose names have this prefix."""
        checked(prefix, str, "prefix")
        found = [one for topic in await self._topics() for one in await self._admin(topic).all()]
        wanted = [one for one in found if one.name.startswith(prefix) and not one.name.startswith(TASK_SCHEDULE_PREFIX)]
        return sorted(wanted, key=attrgetter("name"))

    async def delete(self, name: str) -> None:
        """Delete the schedule with this name from all queues of the application.

        Raises: UnknownSchedule, or NotAuthorized if it may be in a queue that the user cannot change.
        """
        _check_name(name)
        error: Exception = UnknownSchedule(f"{self._topic_prefix}*", name)
        is_deleted = False
        for topic in await self._topics():
            try:
                await self._admin(topic).delete(name)
                is_deleted = True
            except UnknownSchedule, UnknownTopic:
                pass
            except NotAuthorized as refusal:
                error = refusal
        if not is_deleted:
            raise error

    async def _topics(self) -> list[str]:
        return [topic for topic in await self._session.admin.topics() if topic.startswith(self._topic_prefix)]

    def _admin(self, topic: str) -> ScheduleAdmin:
        codec = ValueCodec(topic, bytes, self._client.now_ms)
        return ScheduleAdmin(self._session.admin, codec, self._client.registry.timezone)


def _check_name(name: str) -> None:
    if check_schedule_name(checked(name, str, "a schedule name")).startswith(TASK_SCHEDULE_PREFIX):
        reserved = f"names that begin with {TASK_SCHEDULE_PREFIX!r}"
        raise ValueError(f"{reserved} are for the schedules of @mq.task; use another")


def _check_repeatable(call: PendingCall) -> None:
    sending, conditions = call.task.sending, call.task.conditions
    for_one_job = {
        "due": sending.due,
        "dedup_id": sending.dedup_id,
        "after": conditions.after,
        "tree": sending.tree,
        "debounce": conditions.debounce_ms,
        "a time as expires": conditions.expires is not None and conditions.expires.isdigit(),
    }
    for option, is_given in for_one_job.items():
        if is_given:
            raise ValueError(f"a schedule makes many jobs, so its call cannot have {option}")
