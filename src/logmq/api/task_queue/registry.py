"""The tasks, the handlers and the outboxes that were defined with one client, and the set-up of their topics."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakKeyDictionary

from logmq.api.admin.queues import QueueAdmin
from logmq.api.admin.restoring import KeptTopic
from logmq.api.admin.set_up import QUEUE_TOPIC_SETTINGS, MissingSettings, as_it_is, describe_or_create
from logmq.api.outbox.testing import test_brokers
from logmq.api.task_queue.applications import group_of, group_of_application, needs_naming, queue_of
from logmq.api.task_queue.identity import Identity, have_other_variables, is_made_for_other_value
from logmq.api.task_queue.options import checked_defaults
from logmq.api.task_queue.schedules import DeclaredTask, QueueSchedules
from logmq.api.worker.databases import django
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, NotAuthorized
from logmq.runtime.background import Tasks, shielded

if TYPE_CHECKING:
    from logmq.api.outbox.messages import Unrelayed
    from logmq.api.outbox.relay import Relay
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.clients import SessionClient, WorkerClient
    from logmq.api.task_queue.messages import TaskMessage
    from logmq.api.task_queue.middleware import Middleware

_log = logger("logmq.jobs")

_NAME_REMEDY = "if they are different tasks, give each a name= of its own"


class RegisteredTask(DeclaredTask, Protocol):
    """What a registry needs of a task."""

    function: Callable[..., Any]
    identity: Identity
    is_replaced: bool


class DefaultOutbox(Protocol):
    """An outbox that knows the caller's transaction without being told, as in Django."""

    def add(self, messages: Sequence[TaskMessage]) -> None:
        """Store jobs in that transaction."""

    async def add_async(self, messages: Sequence[TaskMessage]) -> None:
        """Store jobs in the application's current transaction, from async code."""


class Registry[T: RegisteredTask]:
    """Belongs to a `Log` or an `AsyncLog`, and is the `Application` of its workers. Thread-safe."""

    middleware: tuple[Middleware, ...] = ()
    timezone: str | None = None
    """For the client's cron expressions that name no time zone. None stands for UTC."""

    def __init__(self, application: str | None = None, defaults: Mapping[str, Any] | None = None) -> None:
        """Check the application's name and the defaults of its tasks. Raises: TypeError, ValueError, RequestError."""
        self.group = group_of_application(application)
        self._is_named = application is not None
        """Whether the program has named its application, even if that name is the default one."""
        self.defaults = checked_defaults(defaults)
        self.by_name: dict[str, T] = {}
        self.handlers: dict[tuple[str, str], Any] = {}
        """Each `EventHandler`, by its group and its topic."""
        self.is_configured = False
        """Whether the client's `configure` has been called."""
        self.served_topics: set[str] = set()
        """The topics that a worker in this process was told to serve."""
        self.outboxes: list[Callable[[WorkerClient], Sequence[Relay]]] = []
        """For each, the function that makes a relay for each of its databases."""
        self.outbox_lookups: list[Callable[[str], Unrelayed | None]] = []
        """For each, a blocking function that finds a committed job that has not been relayed, by its uuid."""
        self.outbox: DefaultOutbox | None = None
        """The one of them that `enqueue` itself uses, if there is one."""
        self._prepared: WeakKeyDictionary[ClientSession, set[str]] = WeakKeyDictionary()
        self._preparing: dict[tuple[ClientSession, str], asyncio.Future[LogMQError | None]] = {}
        """The set-ups in progress. Other calls wait for them, since each would need a connection of its own."""

    def ignored_application(self) -> str | None:
        """The name in `LOGMQ_APPLICATION`, if that variable seems to be meant for this client, which has no name.

        Clients cannot follow the variable, since a program that has it set would leave its waiting jobs behind.
        """
        intended = os.environ.get("LOGMQ_APPLICATION")
        return intended if intended and needs_naming(intended) and not self._is_named else None

    def add(self, task: T) -> None:
        """Register a task. A function that is defined again, as in a notebook, replaces itself. Raises: ValueError."""
        self._check_limit(task)
        earlier = self.by_name.get(task.name)
        if earlier is not None:
            other = task.identity.conflict_with(earlier.identity, has_own_name=task.options.has_own_name)
            if other is not None:
                raise ValueError(f"the name {task.name!r} already belongs to {other}")
            if earlier.options.timing is not None and is_made_for_other_value(task.function, earlier.function):
                raise ValueError(f"the periodic task {task.name} is defined again with other values; {_NAME_REMEDY}")
            earlier.is_replaced = True
        self.by_name[task.name] = task

    def _check_limit(self, task: T) -> None:
        """Refuse a limit that another task defines differently under the same name. Raises: ValueError."""
        if not (limit := task.options.conditions.limit):
            return
        for other in self.tasks():
            known = other.options.conditions.limit
            if known and known.name == limit.name and known != limit and other.name != task.name:
                raise ValueError(
                    f"the tasks {other.name} and {task.name} define the limit {limit.name!r} differently; give both the"
                    " same logmq.Limit, and single jobs other numbers with using(limit=...)"
                )

    def check_replaced(self, task: T) -> None:
        """Refuse to enqueue a task whose jobs would run a different one. Raises: ValueError."""
        if have_other_variables(task.function, self.by_name[task.name].function):
            problem = f"task {task.name} was defined again with other variables, and its job would run with those"
            raise ValueError(f"{problem}; {_NAME_REMEDY}, and otherwise enqueue the newest definition")

    def tasks(self) -> list[T]:
        """The tasks so far, in a new list, since another thread may define more."""
        return list(self.by_name.values())

    def declared_topics(self) -> set[str]:
        """The topics that the decorators name, which a worker serves by default."""
        return {topic for task in self.tasks() for topic in task.options.topics}

    def declarations(self, client: WorkerClient, topics: Sequence[str]) -> list[QueueSchedules]:
        """What the tasks in these topics declare."""
        return [QueueSchedules(client, topic, self.tasks()) for topic in topics]

    def relays(self, client: WorkerClient) -> list[Relay]:
        """New relays for all outboxes."""
        return [relay for new_relays in self.outboxes for relay in new_relays(client)]

    def relay_for_test(self, client: WorkerClient) -> None:
        """Relay what the outboxes have now, since a test has no worker running. Call this outside an event loop."""
        with django.lent_by_writers():
            for relay in self.relays(client):
                with relay.running(is_brief=True):
                    asyncio.run(relay.flush())

    def catch_up_outboxes(self, client: WorkerClient) -> None:
        """Block until the jobs that are committed to the outboxes by now are in their queues. Raises: TimedOut."""
        if test_brokers or django.is_testing():  # the rows may be in the test's own transaction
            self.relay_for_test(client)
            return
        for relay in self.relays(client):
            relay.catch_up()

    def prepare(self, client: SessionClient, topic: str, *, to_send: bool = False) -> None:
        """Create a topic and its queue once, so that retention keeps the jobs until a worker has started.

        This blocks.
        """
        runner = client._runner()
        if topic not in self._prepared.get(runner.session, ()):
            runner.call(self.prepare_async(runner.session, topic, to_send=to_send))

    def forget_prepared(self, topic: str) -> None:
        """Let the next `prepare` set a topic up again, because the topic was deleted."""
        for prepared in list(self._prepared.values()):
            prepared.discard(topic)

    def set_schedules_for_test(self, client: WorkerClient) -> None:
        """Set the schedules that no worker has set yet, since a test has no worker running. This blocks."""
        topics = sorted({task.options.topic for task in self.tasks() if task.options.timing})
        for topic, schedules in zip(topics, self.declarations(client, topics), strict=True):
            if not schedules.were_applied():
                self.prepare(client, topic)
                schedules.apply()

    async def prepare_async(self, session: ClientSession, topic: str, *, to_send: bool = False) -> None:
        """Create a topic and its queue once, so that retention keeps the jobs until a worker has started."""
        prepared = self._prepared.setdefault(session, set())
        while (other := self._preparing.get((session, topic))) is not None:
            if (failure := await shielded(other)) is not None:
                raise failure.with_traceback(None)
        if topic in prepared:
            return

        ended = self._preparing[session, topic] = asyncio.get_running_loop().create_future()
        failure = None
        try:
            await _set_up(session, topic, to_send)
            if topic not in self.served_topics and topic not in self.declared_topics():
                await _warn_if_unserved(session, topic)
            prepared.add(topic)
        except LogMQError as error:
            failure = error
            raise
        finally:
            del self._preparing[session, topic]
            ended.set_result(failure)


async def _warn_if_unserved(session: ClientSession, topic: str) -> None:
    """Log a warning if the queue on this topic has no worker."""
    with suppress(LogMQError):  # as without the right to look at the queue
        if not (await QueueAdmin(session.admin, group_of(topic), topic).info()).workers:
            queue = queue_of(topic)
            remedy = f"start one with --queue {queue}, or name it in the other_queues of a task"
            _log.warning("jobs are enqueued in the queue %r, which no worker serves; %s", queue, remedy)


async def _set_up(session: ClientSession, topic: str, to_send: bool) -> None:
    """Create a queue's topic and the queue itself, as far as they are missing and the user has the rights.

    With `to_send`, the sender is also prepared for the first message. The requests are made one after another, since
    each overlapping request would take a connection of its own.
    """
    admin = session.admin
    wanted = KeptTopic(None, QUEUE_TOPIC_SETTINGS, group_of(topic))
    found = None
    warming_up = Tasks()
    try:
        with suppress(NotAuthorized):  # without the rights, the set-up is up to the operator
            found = await describe_or_create(admin, topic, wanted)
            if to_send:  # only now, so that a wrong password fails once
                warming_up.start(session._sender.warm_up(topic))
            if admin.restorer.is_behind(found.loss_epoch):
                await admin.restorer.catch_up(found.loss_epoch)
            found = await MissingSettings().add(admin, found, wanted)
            admin.restorer.note_topic(topic, as_it_is(found, wanted))
        with suppress(NotAuthorized):
            await QueueAdmin(admin, group_of(topic), topic).create(has_topic=found is not None)
        await warming_up.wait()
    finally:
        warming_up.cancel_nowait()
