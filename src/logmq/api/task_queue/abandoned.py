"""Deletes the schedules that an application has left behind in queues that none of its tasks uses any more.

No worker starts on such a queue, so the workers of the other queues have to do it. They know a schedule as their
application's if they have stored it under the key `application` of their own queue, while it was still in the code.
A deployment can be rolled back, so a schedule stays for as long as a running worker declares it, and a worker that
turns out to be running after all sets it again.

If a schedule is new in its queue, and another queue has one with the same name, a namesake, the task may have moved
from there. But two sites may also run it in a queue each. So such deletions are counted, under the key
`deleted NAME` of the queue. If a starting worker sets it again, both are wanted, and workers only warn from then on.
They never do more than that in applications without a name, which share their group. Versions with a queue in common
can roll a move back and repeat it, so there a schedule has to be set again twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from logmq.api.task_queue.applications import group_of, queue_prefix
from logmq.api.task_queue.declared import declared_by_workers
from logmq.api.task_queue.schedules import QueueDeclarations, QueueKeys
from logmq.diagnostics.log_relay import logger
from logmq.errors import NotAuthorized, ScheduleDeclared, UnknownQueue, UnknownSchedule, UnknownTopic
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX
from logmq.wire.http.tasks import DEFAULT_GROUP

if TYPE_CHECKING:
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.task_queue.definition import TaskDefinition
    from logmq.api.task_queue.options import TaskOptions

_log = logger("logmq.jobs")

_APPLICATION = b"application"

Place = tuple[str, str]
"""The topic and the name of a schedule."""


class _Move(NamedTuple):
    """Where the task of a schedule seems to have gone."""

    topic: str
    has_common_queue: bool


class _Application(msgspec.Struct, frozen=True):
    """What the workers of a queue store about their application, as JSON. A new field needs a default."""

    tasks: list[str] = []
    """The tasks of this queue. A worker that has none of them belongs to another application."""
    schedules: list[Place] = []
    """The schedules in other queues, including the abandoned ones that still exist."""
    namesakes: list[Place] | None = None
    """Release 0.2.0 lacks this field, and has stored them among the `schedules`."""

    def own_schedules(self) -> set[Place]:
        """The `schedules` that are known to be this application's."""
        if self.namesakes is not None:
            return set(self.schedules)
        return set(self.schedules) - self.moved_schedules()

    def moved_schedules(self) -> set[Place]:
        """The `schedules` whose tasks are now in this queue."""
        names = {f"{TASK_SCHEDULE_PREFIX}{task}" for task in self.tasks}
        return {(topic, name) for topic, name in self.schedules if name in names}


class AbandonedSchedules(QueueDeclarations):
    """Declares that some schedules of a queue are gone. Unlike other declarations, it gives way to any worker."""

    def __init__(self, client: WorkerClient, topic: str, names: set[str], moves: Mapping[Place, _Move]) -> None:
        """`moves` is that of `_Findings`."""
        super().__init__(client, topic, f"the deletion of schedules of {topic}", "abandoned", has_entries=True)
        self._names = names
        self._moves = {name: move for (old, name), move in moves.items() if old == topic}

    def start(self) -> None:
        """Delete the schedules at once if the queue has no workers. Otherwise `check` waits until they have gone."""
        with suppress(NotAuthorized):
            if self._existing() and not _has_workers(self._client, self._topic.name):
                self.apply()

    def check(self) -> bool:
        """Delete the schedules if no running worker declares them. Returns whether they were gone already."""
        if not self._existing():
            return True
        super().check()
        return False

    def apply(self) -> None:
        """Delete the schedules, in such a way that a worker that still declares them notices."""
        self._disown()
        self._apply_entries()
        self._disown()  # a worker may have started in between

    def _apply_entries(self) -> None:
        existing = self._existing()
        for name in existing - declared_by_workers(self._topic, existing):
            with suppress(UnknownSchedule, ScheduleDeclared):  # another worker was faster, or has just connected
                self._topic.delete_schedule(name)
                self._logger.warning("deleted the schedule %s of %s, which no task uses", name, self._topic.name)
                if name in self._moves:
                    self._keys.add_deletions(name, 1)

    def _existing(self) -> set[str]:
        """The schedules that are still to be deleted."""
        old = self._topic.name
        names = self._names & _schedule_names(self._client, old)
        moved = names & self._moves.keys()
        return names - {name for name in moved if _are_both_wanted(self._client, (old, name), self._moves[name])}


def find_abandoned(
    client: WorkerClient, topics: Sequence[str], tasks: Collection[TaskDefinition]
) -> list[AbandonedSchedules]:
    """Call this before the schedules of `topics` are set. It stores what later versions need. Raises: LogMQError."""
    options = [task.options for task in tasks]
    used_topics = {one.topic for one in options}

    abandoned = set[Place]()
    moves: dict[Place, _Move] = {}
    suspects = set[Place]()
    for topic in used_topics.intersection(topics):
        with suppress(NotAuthorized):  # without the rights, this is up to the operator
            findings = _review(client, topic, options)
            abandoned |= findings.abandoned
            suspects |= findings.suspects
            for place, move in findings.moves.items():
                if move.has_common_queue or place not in moves:  # the new queue alone cannot know of a common one
                    moves[place] = move
    moves = {place: move for place, move in moves.items() if place not in abandoned}
    abandoned.update(moves)

    for topic, name in sorted(suspects - abandoned):
        if topic not in topics:
            _log.warning(
                "the schedule %(name)s also exists in %(topic)s, and is kept since another application or site may"
                " need it; if the task has moved from there, run: logmq schedule delete %(topic)s %(name)s",
                {"topic": topic, "name": name},
            )

    names_by_topic = defaultdict[str, set[str]](set)
    for topic, name in abandoned:
        names_by_topic[topic].add(name)
    return [
        AbandonedSchedules(client, topic, names, moves)
        for topic, names in names_by_topic.items()
        if topic not in topics
    ]


class _Findings(NamedTuple):
    """The schedules in queues that no task uses, as far as one queue knows of them."""

    abandoned: set[Place]
    moves: dict[Place, _Move]
    """The schedules to delete because their tasks seem to have moved."""
    suspects: set[Place]
    """The namesakes that have just been found, or whose queues have no workers."""


def _review(client: WorkerClient, topic: str, options: list[TaskOptions]) -> _Findings:
    """Compare the key `application` of a queue with the code, and update it."""
    keys = QueueKeys(client, topic)
    record = keys.read(_APPLICATION)
    stored = _Application() if record is None else msgspec.json.decode(record.value, type=_Application)
    own_tasks = sorted(one.name for one in options if one.topic == topic)
    used_topics = {one.topic for one in options}
    declared = {(one.topic, f"{TASK_SCHEDULE_PREFIX}{one.name}") for one in options if one.timing is not None}

    abandoned = set[Place]()
    known_namesakes = set[Place]()
    if any(one.name in stored.tasks for one in options):
        abandoned = {(other, name) for other, name in stored.own_schedules() if other not in used_topics}
        known_namesakes = _existing(client, {*stored.schedules, *(stored.namesakes or ())} - stored.own_schedules())
    new_namesakes = _new_namesakes(client, topic, {name for other, name in declared if other == topic})
    namesakes = {(other, name) for other, name in known_namesakes | new_namesakes if other not in used_topics}

    topic_of = {name: other for other, name in declared}
    candidates = {
        (other, name): _Move(topic_of[name], has_common_queue=True)
        for other, name in _existing(client, abandoned)
        if name in topic_of
    }
    if group_of(topic) != DEFAULT_GROUP:
        pending = candidates.keys() & stored.moved_schedules()
        found = pending | ((namesakes & new_namesakes) - abandoned)
        candidates |= dict.fromkeys(found, _Move(topic, has_common_queue=False))
    moves = {place: move for place, move in candidates.items() if not _are_both_wanted(client, place, move)}
    abandoned -= candidates.keys()
    namesakes = (namesakes | candidates.keys()) - abandoned - moves.keys()

    remembered = {(other, name) for other, name in declared if other != topic}
    remembered |= _existing(client, abandoned) | moves.keys()
    application = _Application()
    if remembered or namesakes:
        application = _Application(own_tasks, sorted(remembered), sorted(namesakes))
    if application != stored:
        keys.set(_APPLICATION, msgspec.json.encode(application))

    unserved = {(other, name) for other, name in namesakes if not _has_workers(client, other)}
    return _Findings(abandoned, moves, unserved | (namesakes & new_namesakes))


def _are_both_wanted(client: WorkerClient, place: Place, move: _Move) -> bool:
    """Whether an existing schedule or its successor has been set again, or a namesake is in a third queue too."""
    old, name = place
    deletion_count = max(QueueKeys(client, topic).deletion_count(name) for topic in (old, move.topic))
    if move.has_common_queue:
        return deletion_count > 1
    return deletion_count > 0 or bool(_places_of(client, group_of(old), {name}) - {place, (move.topic, name)})


def _new_namesakes(client: WorkerClient, topic: str, names: set[str]) -> set[Place]:
    """Where those of these schedules are that the topic does not have yet."""
    if not names or not (new_names := names - _schedule_names(client, topic)):
        return set()
    return _places_of(client, group_of(topic), new_names)


def _places_of(client: WorkerClient, group: str, names: set[str]) -> set[Place]:
    topics = [topic for topic in client.topics() if topic.startswith(queue_prefix(group))]
    return {(topic, name) for topic in topics for name in names & _schedule_names(client, topic)}


def _has_workers(client: WorkerClient, topic: str) -> bool:
    try:
        return bool(client.queue(group_of(topic), topic).info().workers)
    except UnknownQueue:
        return False


def _existing(client: WorkerClient, places: set[Place]) -> set[Place]:
    return {(topic, name) for topic, name in places if name in _schedule_names(client, topic)}


def _schedule_names(client: WorkerClient, topic: str) -> set[str]:
    try:
        return {schedule.name for schedule in client.topic(topic).schedules()}
    except NotAuthorized, UnknownTopic:
        return set()
