"""Keeps in force what an application declares in its code, such as schedules. Each worker applies it when it starts.

In a deployment, the last worker to start may be an old one that is about to go away. So a worker that finds other
declarations in force asks whether anybody still has them, and applies its own if there is no answer. That needs no
clocks, and no writes while all workers agree. A compacted topic has these keys:

    in force            the hash of the declarations that were applied last
    anybody with HASH   the question, which a worker with these declarations answers by deleting it

A worker reads the keys again only if that topic has changed, which takes one request for all its queues.

The broker deletes schedules and limits with their topic, and the next job may create that topic again before any worker
has missed it. So a worker also compares the ids of its topics, whenever the broker says that its set-up has changed.
It then also sets its schedules again if one is missing.

Workers tell the broker which schedules they declare, and none deletes a schedule that a connected worker declares.
The worker whose declarations are in force keeps asking about such a schedule, and deletes it once nobody has it.
"""

from __future__ import annotations

import hashlib
import threading
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from logmq.api.task_queue.applications import group_of, queue_of
from logmq.api.task_queue.options import DEFAULT_ATTEMPTS
from logmq.client.errors import ClientClosed, TimedOut
from logmq.diagnostics.log_relay import Logger, logger
from logmq.errors import LogMQError, NotAuthorized, ScheduleDeclared, UnknownGroup, UnknownSchedule
from logmq.wire.http.tasks import LIST_WORKERS, ApplicationQuery

if TYPE_CHECKING:
    from logmq.api.jobs.blocking import Queue
    from logmq.api.kafka.cluster import TopicVersion
    from logmq.api.record import Record
    from logmq.api.topic import Topic

_log = logger("logmq.jobs")

_IN_FORCE = b"in force"
_QUESTION = b"anybody with %s"
_UNKNOWN = b"unknown"
"""Stands for a hash that no worker has."""
CHECK_S = 10.0
_UNANSWERED_MAX = 3
"""After so many checks without an answer, a worker applies its own declarations."""


class SetSchedules(NamedTuple):
    """What a worker has done about the schedules of one topic."""

    topic: Topic[bytes]
    own: set[str]
    """The names of those that it has set."""
    kept: set[str]
    """The names of those that only other workers declare."""
    refusals: list[str]
    """Describes those beyond the broker's limit."""


class Declarations(ABC):
    """What one worker declares. A subclass says how to apply it, and where the keys are stored. Not thread-safe."""

    _logger = _log

    def __init__(self, name: str, entries: object, *, has_entries: bool) -> None:
        """`name` is for the log. Two workers agree if their `entries` have the same `repr`."""
        self._name = name
        self._hash = hashlib.sha256(repr(entries).encode()).hexdigest()[:32].encode()
        self._has_entries = has_entries
        self._refusals: list[str] = []
        """What `_apply_entries` has had to leave out. The worker runs its other jobs, and tries again."""
        self._set_schedules: list[SetSchedules] = []
        self._undeclared_count = 0
        """How many checks in a row have found a kept schedule that no connected worker declares."""
        self._question_offset: int | None = None
        self._unanswered_count = 0
        self._settled_at: TopicVersion | None = None
        """The version of `table` at which the last check has found nothing to do."""
        self._topic_ids: dict[str, int | None] = {}
        """By name, the ids that the `topics` had when the declarations were applied last."""
        self._compared_at: TopicVersion | None = None
        """The version of the broker's set-up at which the `topics` still had those ids."""

    @property
    @abstractmethod
    def table(self) -> Topic[bytes]:
        """The topic with the keys, which may not exist."""

    @property
    def topics(self) -> Collection[str]:
        """The topics for which something is declared that the broker would delete with the topic."""
        return ()

    @abstractmethod
    def _apply_entries(self) -> None:
        """Set what is declared, and remove what no longer is."""

    @abstractmethod
    def _read(self, key: bytes) -> Record[bytes] | None:
        """The newest record of a key."""

    @abstractmethod
    def _set(self, key: bytes, value: bytes | None) -> None:
        """Store a value durably, or remove the key."""

    def _note(self, done: SetSchedules) -> None:
        """Note schedules that `_apply_entries` has set or kept, so that the checks cover them."""
        self._refusals += done.refusals
        self._set_schedules.append(done)

    def start(self) -> None:
        """Do what is due when the worker starts. Raises: LogMQError."""
        self.apply()

    def were_applied(self) -> bool:
        """Whether any worker has applied its declarations. Raises: LogMQError."""
        return self._in_force() is not None

    def apply(self) -> None:
        """Make the broker match the declarations. Raises: LogMQError."""
        begun = b"part of " + self._hash
        if self._has_entries or self._in_force() is not None:
            self._set(_IN_FORCE, begun)
        known, self._refusals = self._refusals, []
        topic_ids = {topic: self._id_of(topic) for topic in self.topics}  # first, in case a topic is replaced meanwhile
        earlier, self._set_schedules = self._set_schedules, []
        try:
            self._apply_entries()
        except BaseException:
            self._set_schedules = earlier  # so that the next check still finds what is left to do
            raise
        self._undeclared_count = 0
        self._topic_ids = {topic: self._id_of(topic) if id is None else id for topic, id in topic_ids.items()}
        for refusal in self._refusals:
            if refusal not in known:
                self._logger.error("%s; the worker goes on, and tries again every %g s", refusal, CHECK_S)

        in_force = self._in_force()
        if in_force == begun:
            self._set(_IN_FORCE, self._hash)
        elif in_force not in (None, self._hash):  # a worker with other declarations has started at the same time
            self._disown()

    def _disown(self) -> None:
        """Note that no worker's declarations are in force, so that any running one applies its own again."""
        self._set(_IN_FORCE, _UNKNOWN)

    def _id_of(self, topic: str) -> int | None:
        """The id of a topic; None if the topic is missing, or the broker cannot tell. Raises: as `check_all`."""
        version = _version_of(self.table, topic)
        return None if version is None or version.is_missing else version.numbers[0]

    def check_topics(self, set_up: TopicVersion | None) -> None:
        """Apply the declarations again if one of the `topics` was replaced, or has lost a schedule. It logs errors.

        `set_up` is the current version of all that clients set up in the broker.
        """
        if set_up is not None and set_up == self._compared_at:
            return

        with self._logging_errors():
            ids = {topic: self._id_of(topic) for topic in self._topic_ids}
            replaced = [topic for topic, id in ids.items() if id not in {None, self._topic_ids[topic]}]
            if replaced:
                self._logger.warning(
                    "topic %s has been replaced, so the worker applies %s again", replaced[0], self._name
                )
                self.apply()
            elif (missing := self._missing_schedule(ids)) is not None:
                self._logger.warning("the schedule %s is missing, so the worker applies %s again", missing, self._name)
                self.apply()
            elif None not in ids.values():
                self._compared_at = set_up

    def _missing_schedule(self, topic_ids: Mapping[str, int | None]) -> str | None:
        """The name of a schedule that this worker has set, and that its topic has lost. Raises: LogMQError."""
        for topic, own, _, _ in self._set_schedules:
            if own and topic_ids.get(topic.name) is not None:
                with suppress(NotAuthorized):
                    if missing := own - {schedule.name for schedule in topic.schedules()}:
                        return min(missing)
        return None

    def check_if_changed(self, version: TopicVersion | None) -> None:
        """Call `check`, unless this current version of `table` shows that it would do nothing. It logs errors."""
        is_settled = version is not None and version == self._settled_at
        if is_settled or (version is not None and version.is_missing and not self._has_entries):
            return
        self._settled_at = None
        with self._logging_errors():
            if self.check():
                self._settled_at = version

    @contextmanager
    def _logging_errors(self) -> Iterator[None]:
        """A block whose failure does not end the worker, since the next check tries again."""
        try:
            yield
        except TimedOut, ClientClosed:  # the client has logged the outage
            pass
        except LogMQError as error:
            self._logger.warning("cannot keep %s in force: %s", self._name, error)

    def check(self) -> bool:
        """Apply the declarations again if those in force are of workers that have all gone.

        Returns whether there is nothing more to do until a key changes. Raises: LogMQError.
        """
        in_force = self._in_force()
        if in_force is None:
            if not self._has_entries:
                return True
            in_force = _UNKNOWN  # the broker has lost data, and each worker's client puts back what it has set
        key = _QUESTION % in_force
        question = self._get(key)
        if in_force == self._hash:
            if question is not None:
                self._set(key, None)
            if self._refusals or self._count_undeclared() >= _UNANSWERED_MAX:
                self.apply()
            return not (self._refusals or self._keeps_schedules)

        if question is None:
            self._set(key, b"?")
        elif self._count_unanswered(question) >= _UNANSWERED_MAX:
            self._logger.warning("applying %s again, since no running worker has those that are in force", self._name)
            self._set(key, None)
            self.apply()
        return False

    @property
    def _keeps_schedules(self) -> bool:
        return any(one.kept for one in self._set_schedules)

    def _count_undeclared(self) -> int:
        """Count the checks since a kept schedule has lost its last worker, which may only be reconnecting."""
        is_undeclared = any(one.kept - declared_by_workers(one.topic, one.kept) for one in self._set_schedules)
        self._undeclared_count = self._undeclared_count + 1 if is_undeclared else 0
        return self._undeclared_count

    def _count_unanswered(self, question: Record[bytes]) -> int:
        if question.offset != self._question_offset:
            self._question_offset = question.offset
            self._unanswered_count = 0
        self._unanswered_count += 1
        return self._unanswered_count

    def _in_force(self) -> bytes | None:
        record = self._get(_IN_FORCE)
        return None if record is None else record.value

    def _get(self, key: bytes) -> Record[bytes] | None:
        try:
            return self._read(key)
        except NotAuthorized:
            if self._has_entries:
                raise
            return None  # an application that declares nothing needs no access to the topic


@contextmanager
def watching(declarations: Sequence[Declarations]) -> Iterator[None]:
    """Within this block, a thread calls `check_all` regularly."""

    def watch() -> None:
        while not ended.wait(CHECK_S):
            with suppress(TimedOut, ClientClosed):  # the client has logged the outage
                check_all(declarations, ended)

    ended = threading.Event()
    if declarations:
        threading.Thread(target=watch, name="declarations", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def check_all(declarations: Sequence[Declarations], ended: threading.Event) -> None:
    """Check one worker's declarations, which share their `table`, unless it ends. Raises: TimedOut, ClientClosed."""
    table = declarations[0].table
    set_up = _version_of(table, None) if any(one.topics for one in declarations) else None
    version = _version_of(table, table.name, covers_messages=True)
    for one in declarations:
        if not ended.is_set():
            one.check_topics(set_up)
            one.check_if_changed(version)


def _version_of(table: Topic[bytes], topic: str | None, *, covers_messages: bool = False) -> TopicVersion | None:
    """Ask the broker of `table` for the version of a topic, or with None for the version of its set-up."""
    runner = table._runner()
    cluster = runner.session.cluster

    async def ask() -> TopicVersion | None:
        retry = cluster.retry("look for changed topics" if topic is None else f"look up topic {topic}")
        return await retry.run(partial(cluster.version, topic, covers_messages=covers_messages))

    try:
        return runner.call(ask())
    except TimedOut, ClientClosed:
        raise
    except LogMQError:  # the checks report it
        return None


def delete_other_schedules(topic: Topic[Any], prefix: str, wanted: Collection[str], log: Logger = _log) -> set[str]:
    """Delete a topic's unwanted schedules with this prefix. Returns those that stay, since a worker declares them."""
    others = {one.name for one in topic.schedules() if one.name.startswith(prefix) and one.name not in wanted}
    kept = declared_by_workers(topic, others)
    for name in sorted(others - kept):
        try:
            topic.delete_schedule(name)
        except UnknownSchedule:  # another worker was faster
            continue
        except ScheduleDeclared:  # a worker that declares it has just connected
            kept.add(name)
        else:
            log.warning("deleted the schedule %s, which is not in this worker's settings", name)
    return kept


def declared_by_workers(topic: Topic[Any], names: set[str]) -> set[str]:
    """Select the schedules of a queue's topic that a connected worker declares, or may. Raises: LogMQError."""
    if not names:
        return set()
    runner = topic._runner()
    request = LIST_WORKERS(ApplicationQuery(group_of(topic.name), None))
    try:
        workers = runner.call(runner.session.admin.call("list workers", request)).workers
    except UnknownGroup:
        return set()

    if any(worker.schedules is None and queue_of(topic.name) in worker.queues for worker in workers):
        return set(names)
    return {name for worker in workers for name in (worker.schedules or {}).get(topic.name, ()) if name in names}


def allow_attempts(queue: Queue[Any], wanted: int) -> None:
    """Raise the group's limit if a task needs more than the default, unless an operator has lowered it."""
    with suppress(NotAuthorized):  # then the limit is up to the operator
        if wanted > DEFAULT_ATTEMPTS and DEFAULT_ATTEMPTS <= queue.settings().max_attempts <= wanted:
            queue.configure(max_attempts=wanted)
