"""`EventHandler`: a function that a worker calls for each message of a topic. This is `@topic.handler`.

A handler is run like a task. Its jobs are the topic's messages, in the queue of a group that has key order.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from types import MappingProxyType, NoneType
from typing import TYPE_CHECKING, Any, Protocol, TypeGuard, get_args, get_origin
from weakref import WeakValueDictionary

from msgspec.structs import replace

from logmq.api.admin.queues import QueueAdmin
from logmq.api.arguments.values import Duration, group_name
from logmq.api.codec.annotated.annotations import bare, members_in, resolved
from logmq.api.codec.json_values import UNRESOLVED
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.record import Record
from logmq.api.task_queue.applications import queue_prefix
from logmq.api.task_queue.definition import Definition
from logmq.api.task_queue.options import TaskArguments, task_options
from logmq.api.task_queue.task_client import TaskClient
from logmq.api.task_queue.tombstones import allows_none
from logmq.api.worker.options import checked_batching
from logmq.api.worker.rules import JobRules
from logmq.errors import NotAuthorized
from logmq.limits import JOB_ATTEMPTS_MAX
from logmq.model import TASK_TOPIC_PREFIX
from logmq.values.arguments import checked
from logmq.values.signatures import signature_of
from logmq.wire.http.tasks import DEFAULT_GROUP

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.session.session import ClientSession

UNWANTED = object()
"""Stands for an event whose type its handler has not chosen, and for a tombstone that it cannot take."""

_LISTS = (list, Sequence, Collection, Iterable)

_DEFINED: WeakValueDictionary[tuple[Callable[..., Any], str, str], EventHandler] = WeakValueDictionary()
"""The handlers of this process, by function, group and topic."""


class EventHandler(Definition):
    """A function with its topic, its group and its options."""

    def __init__(
        self,
        client: TaskClient,
        codec: ValueCodec,
        group: str,
        function: Callable[..., Any],
        arguments: TaskArguments,
        *,
        types: object,
        never_skip: bool | None,
        batch_size: int | None,
        batch_wait: Duration,
    ) -> None:
        """Check the function and the options of a handler. Raises: TypeError, ValueError, RequestError."""
        _check_function(function)
        if group_name(group) in {DEFAULT_GROUP, client.registry.group}:
            raise ValueError(f"the group {group!r} runs the tasks; give the handler a group of its own")
        if codec.topic.startswith((TASK_TOPIC_PREFIX, queue_prefix(client.registry.group))):
            raise ValueError(f"topic {codec.topic} has the jobs of tasks, and cannot have a handler")
        if never_skip is not None and checked(never_skip, bool, "never_skip"):
            arguments = _without_last_attempt(arguments)
        options = task_options(function, {**arguments, "keep_result": False})
        super().__init__(client, function, options._replace(rules=options.rules._replace(handler=options.name)))
        self.group = group
        self.topic = codec.topic
        self.never_skips = bool(never_skip)
        self.keeps_keyed = never_skip is None and "max_attempts" not in arguments
        """Whether an event that has a key gets any number of attempts. Unlike `never_skips`, it is not stored."""
        self.batching = checked_batching(batch_size, batch_wait)
        if self.batching is not None and options.rules.is_resumable:
            raise ValueError("a batch has no bookmark, so use either batch_size or resumable")
        self._codec = codec
        self._types = None if types is None else _chosen_types(types, codec)
        self._parameter = _event_parameter(function, self.name)
        with suppress(*UNRESOLVED):  # then the type is defined later, and a worker checks it at its start
            self._parameters_for(resolved(function, self._parameter))

    def register(self) -> None:
        """Add it to its client. A function that is defined again replaces itself. Raises: ValueError."""
        handlers = self.client.registry.handlers
        earlier = handlers.get((self.group, self.topic))
        if earlier is not None and self.identity.conflict_with(earlier.identity, has_own_name=False):
            problem = f"group {self.group!r} already handles topic {self.topic} with {earlier.name}"
            raise ValueError(f"{problem}; to give each event to both functions, use another group for this one")
        handlers[self.group, self.topic] = _DEFINED[self.function, self.group, self.topic] = self

    @cached_property
    def signature(self) -> _EventParameters:
        """The function's parameters, once its annotation is known to fit the topic's type. Raises: TypeError."""
        try:
            annotation = resolved(self.function, self._parameter)
        except UNRESOLVED as error:
            subject = f"the parameter {self._parameter} of handler {self.name}"
            raise TypeError(f"the type of {subject} must exist at run time: {error}") from None
        return self._parameters_for(annotation)

    def _parameters_for(self, annotation: Any) -> _EventParameters:
        """Check the annotation of the event, and find out what the function takes. Raises: TypeError."""
        annotation = bare(annotation)
        if self.batching is not None:
            annotation = bare(self._item_type(annotation))
        takes_record = Record in (annotation, get_origin(annotation))
        self._check_type(next(iter(get_args(annotation)), Any) if takes_record else annotation)

        if self._types is None:
            takes_tombstones = takes_record or allows_none(annotation)
        else:
            takes_tombstones = isinstance(None, self._types)
        return _EventParameters(
            self.function, self.options.provided, takes_record=takes_record, takes_tombstones=takes_tombstones
        )

    def _item_type(self, annotation: Any) -> Any:
        """The type of the events in a batch. Raises: TypeError."""
        if annotation not in (Any, object) and (get_origin(annotation) or annotation) not in _LISTS:
            problem = f"handler {self.name} has a batch_size, so it gets a list"
            raise TypeError(f"{problem}; annotate {self._parameter} as list[{self._codec.type_name}]")
        return next(iter(get_args(annotation)), Any)

    def _check_type(self, wanted: Any) -> None:
        """The topic decodes the events, so another annotation would be untrue. Only plain classes are compared."""
        wanted = bare(wanted)
        kind = bare(self._codec.kind)
        if _is_plain_class(wanted) and _is_plain_class(kind) and wanted not in kind.__mro__:
            problem = f"handler {self.name} takes {wanted.__name__}, but its topic has the type {kind.__name__}"
            raise TypeError(f"{problem}; get the topic with mq.topic({self.topic!r}, type={wanted.__name__})")
        if get_origin(wanted) is list and self.batching is None and _is_plain_class(kind) and list not in kind.__mro__:
            raise TypeError(f"handler {self.name} takes a list, but would get one event at a time; pass batch_size")

        declared = members_in(wanted)
        delivered = [one for one in members_in(kind) if _is_plain_class(one) and one is not NoneType]
        if self._types is not None:
            delivered = [one for one in delivered if issubclass(one, self._types)]
        others = [one for one in delivered if not any(base in declared for base in one.__mro__)]
        if others and all(map(_is_plain_class, declared)):
            problem = f"handler {self.name} takes {_named(declared)}, but would also get {_named(others)}"
            raise TypeError(f"{problem}; pass types={_named(declared)}, or widen its annotation")

    def never_gives_up_on(self, attempt: Attempt) -> bool:
        """Whether an event is retried for ever."""
        is_unlimited = attempt.attempts_max == JOB_ATTEMPTS_MAX and attempt.record.raw_key is not None
        return self.never_skips or (self.keeps_keyed and is_unlimited)

    def rules_for(self, attempt: Attempt) -> JobRules:
        """The handler's rules, without a limit on attempts for an event that it never gives up on."""
        return self._unlimited_rules if self.never_gives_up_on(attempt) else self.options.rules

    @cached_property
    def _unlimited_rules(self) -> JobRules:
        return self.options.rules._replace(attempts_max=JOB_ATTEMPTS_MAX)

    def argument_for(self, attempt: Attempt) -> object:
        """What the function gets for a job, or else `UNWANTED`. Raises: DecodeError."""
        if self.batching is not None:
            return [event for event in map(self._event_in, attempt.records) if event is not UNWANTED] or UNWANTED
        if attempt.others:  # a child process has imported newer code than its parent runs
            raise TypeError(f"handler {self.name} no longer takes batches; restart the worker")
        return self._event_in(attempt.record)

    def _event_in(self, message: Record[Any]) -> object:
        event = self._codec.typed(replace(message))
        value = event.value
        if value is None and not self.signature.takes_tombstones:
            return UNWANTED
        if self._types is not None and not isinstance(value, self._types):
            return UNWANTED
        return event if self.signature.takes_record else value

    async def configure_group(self, session: ClientSession) -> None:
        """Make the group hand out every message, in the order of each key. Raises: LogMQError."""
        queue = QueueAdmin(session.admin, self.group, self.topic)
        try:
            await queue.configure({"key_order": True, "dedup_window": 0})
        except NotAuthorized:
            settings = await queue.settings()
            if settings.dedup_window or not settings.key_order:
                raise
        if self.never_skips:
            await queue.forbid_skipping()

    async def prepare(self, session: ClientSession) -> None:
        """Configure the group, and create its queue. Raises: LogMQError."""
        await self.configure_group(session)
        with suppress(NotAuthorized):  # then the worker's first request creates it
            await QueueAdmin(session.admin, self.group, self.topic).create()


class _EventParameters:
    """The parameters of a handler."""

    def __init__(
        self, function: Callable[..., Any], provided: frozenset[str], *, takes_record: bool, takes_tombstones: bool
    ) -> None:
        self.provided = provided
        self.takes_record = takes_record
        self.takes_tombstones = takes_tombstones
        self._signature = signature_of(function)

    def by_name(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Mapping[str, Any]:
        """The arguments of a handler's call by name, including defaults, without those that the worker provides."""
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return MappingProxyType({name: value for name, value in bound.arguments.items() if name not in self.provided})


def _without_last_attempt(arguments: TaskArguments) -> TaskArguments:
    """The broker stops counting before the highest limit. Raises: ValueError."""
    if "max_attempts" in arguments or arguments.get("retry_on", Exception) is not Exception:
        raise ValueError("never_skip=True retries every failure for ever, so leave out max_attempts and retry_on")
    return {**arguments, "max_attempts": JOB_ATTEMPTS_MAX}


def _chosen_types(given: object, codec: ValueCodec) -> tuple[type, ...]:
    """The classes that a handler's option `types` names, which must belong to the topic's type.

    Raises: TypeError, ValueError.
    """
    listed = given if isinstance(given, list | tuple) else [given]
    chosen = tuple(member for one in listed for member in members_in(one))
    if not chosen:
        raise ValueError("types must not be empty; None stands for all")
    known = [base for member in members_in(codec.kind) if _is_plain_class(member) for base in member.__mro__]
    for one in chosen:
        if one is not NoneType and one not in known:
            raise TypeError(
                f"types takes classes of the topic's type, {codec.type_name}, other than dicts; not {one!r}"
            )
    return chosen


def _named(classes: list[type]) -> str:
    return " | ".join(["None" if one is NoneType else one.__name__ for one in classes])


def defined_handler(function: object, group: str, topic: str) -> EventHandler | None:
    """The handler that this process has defined with a function, a group and a topic, if there is one."""
    return _DEFINED.get((function, group, topic)) if inspect.isfunction(function) else None


def _is_plain_class(kind: object) -> TypeGuard[type]:
    """Whether only inheritance decides what its instances are, unlike for a protocol, a `TypedDict` or a number."""
    if not isinstance(kind, type) or kind in (Any, float, complex) or issubclass(kind, dict):
        return False
    return not (inspect.isabstract(kind) or Protocol in kind.__bases__)


def _check_function(function: Callable[..., Any]) -> None:
    if not inspect.isfunction(function):
        raise TypeError(f"a handler must be a function, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a handler must not be a generator: calling it would not run its code")


def _event_parameter(function: Callable[..., Any], name: str) -> str:
    """The name of the parameter that gets the event. Raises: TypeError."""
    try:
        return next(iter(signature_of(function).bind(None).arguments))
    except TypeError as error:
        raise TypeError(f"handler {name} must take one argument, the event: {error}") from None
