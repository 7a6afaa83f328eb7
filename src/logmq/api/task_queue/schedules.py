"""The schedules that call tasks."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Protocol

from logmq.api.arguments.values import with_job_headers
from logmq.api.task_queue.applications import group_of
from logmq.api.task_queue.declared import Declarations, SetSchedules, allow_attempts, delete_other_schedules
from logmq.api.task_queue.messages import Call, encode
from logmq.api.task_queue.middleware import CalledTask, TaskCall
from logmq.api.task_queue.options import TaskOptions, Timing
from logmq.errors import NotAuthorized, TooManySchedules, UnknownTopic
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX

if TYPE_CHECKING:
    from logmq.api.record import Record
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.topic import Topic
    from logmq.diagnostics.log_relay import Logger

_DELETED = b"deleted %s"


class DeclaredTask(CalledTask, Protocol):
    """What a schedule needs of its task."""

    options: TaskOptions


class Schedule(NamedTuple):
    """A schedule that the application declares."""

    name: str
    value: bytes
    timing: Timing
    priority: int
    headers: Sequence[tuple[str, bytes | None]] = ()

    def __repr__(self) -> str:
        """Stored declarations are compared by this text, so it must not change."""
        text = f"name={self.name!r}, value={self.value!r}, timing={self.timing!r}, priority={self.priority!r}"
        return f"Schedule({text}, headers={self.headers!r})" if self.headers else f"Schedule({text})"


def set_schedules(topic: Topic[bytes], prefix: str, schedules: Sequence[Schedule], log: Logger) -> SetSchedules:
    """Set schedules, and delete the topic's others with this prefix, unless a connected worker declares them."""
    runner = topic._runner()
    admin = topic._schedule_admin(runner.session)
    done = SetSchedules(topic, own=set(), kept=set(), refusals=[])
    for name, value, timing, priority, own_headers in schedules:
        headers = with_job_headers(own_headers or None, None, None, None, priority)
        try:
            runner.call(admin.set(name, value, *timing, None, headers, is_task=True))
            done.own.add(name)
        except TooManySchedules as error:
            done.refusals.append(f"cannot set the schedule {name} of {topic.name}: {error}")

    with suppress(NotAuthorized):  # then this worker cannot have set any
        done.kept.update(delete_other_schedules(topic, prefix, {one.name for one in schedules}, log))
    return done


class QueueKeys:
    """The keys of one queue in the topic `<group>.declared`. Each has its own: its workers need not know others."""

    def __init__(self, client: WorkerClient, topic: str) -> None:
        self._client = client
        self.table = client.topic(f"{group_of(topic)}.declared")
        self.table._is_internal = True
        self._prefix = f"{topic} ".encode()

    def read(self, key: bytes) -> Record[bytes] | None:
        """The newest record of a key."""
        try:
            return self.table.get(self._prefix + key)
        except UnknownTopic:
            return None

    def set(self, key: bytes, value: bytes | None) -> None:
        """Store a value durably, or remove the key."""
        if self.table.name not in self._client.topics():
            self._client.create_topic(self.table.name, 1, {"cleanup.policy": "compact"}, exist_ok=True)
        self.table.send(value, key=self._prefix + key)

    def deletion_count(self, schedule: str) -> int:
        """How often a schedule was deleted because its task seemed to have moved (abandoned.py)."""
        record = self.read(_DELETED % schedule.encode())
        return 0 if record is None else int(record.value)

    def add_deletions(self, schedule: str, count: int) -> None:
        """Change the `deletion_count`."""
        self.set(_DELETED % schedule.encode(), b"%d" % max(0, self.deletion_count(schedule) + count))


class QueueDeclarations(Declarations):
    """Declarations about one queue."""

    def __init__(self, client: WorkerClient, topic: str, name: str, entries: object, *, has_entries: bool) -> None:
        super().__init__(name, entries, has_entries=has_entries)
        self._client = client
        self._topic = client.topic(topic)
        self._keys = QueueKeys(client, topic)

    @property
    def table(self) -> Topic[bytes]:
        """The topic with the keys that record the declared schedules. It may not exist yet."""
        return self._keys.table

    def _read(self, key: bytes) -> Record[bytes] | None:
        return self._keys.read(key)

    def _set(self, key: bytes, value: bytes | None) -> None:
        self._keys.set(key, value)


class QueueSchedules(QueueDeclarations):
    """What the tasks of one queue declare. A queue that is only being drained has none, and so loses its schedules."""

    def __init__(self, client: WorkerClient, topic: str, tasks: Collection[DeclaredTask]) -> None:
        own = [task for task in tasks if task.options.topic == topic]
        # With `using(queue=...)`, the jobs of any task can be in this queue.
        self._attempts_max = max((task.options.rules.attempts_max for task in tasks), default=0)
        self._schedules = sorted(_schedule_of(task, timing) for task in own if (timing := task.options.timing))
        super().__init__(client, topic, f"the schedules of {topic}", self._schedules, has_entries=bool(self._schedules))
        self._has_started = False

    @property
    def topics(self) -> Collection[str]:
        """The topic of the queue, if its tasks have schedules."""
        return [self._topic.name] if self._schedules else []

    def _apply_entries(self) -> None:
        topic = self._topic.name
        allow_attempts(self._client.queue(group_of(topic), topic), self._attempts_max)
        if self._has_started:
            self._forget_deletions()
        self._note(set_schedules(self._topic, TASK_SCHEDULE_PREFIX, self._schedules, self._logger))
        self._has_started = True

    def _forget_deletions(self) -> None:
        """A worker that was only cut off may be an old one in a deployment, so it is no sign of a second site."""
        for name in (one.name for one in self._schedules):
            if self._keys.deletion_count(name) and all(one.name != name for one in self._topic.schedules()):
                self._keys.add_deletions(name, -1)


def _schedule_of(task: DeclaredTask, timing: Timing) -> Schedule:
    options = task.options
    call = TaskCall(task, (), {}, topic=options.topic, uuid=None, headers={})
    try:
        headers = options.conditions.headers(call)
    except Exception as error:  # the user's function for a key may raise anything
        problem = f"cannot make the key for the schedule of task {task.name}, whose calls have no headers"
        raise ValueError(f"{problem}: {error!r}") from error
    return Schedule(TASK_SCHEDULE_PREFIX + options.name, encode(Call(options.name)), timing, options.priority, headers)
