"""Where tracing observes the client when it sends and when it receives. `jobs/hooks.py` is for running jobs.

Hooks apply to all clients of a process, and are called in the program's own thread or task. They may add headers to a
message, but cannot otherwise change its delivery. Without any, a message costs one test of `for_messages`.
"""

import weakref
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, Protocol

from logmq.api.record import Receipt, Record

type Received = Record[Any] | list[Record[Any]]
"""A message, a job or a batch."""


class SentTopic(Protocol):
    """The handle of the topic to which a call sends."""

    @property
    def name(self) -> str:
        """The topic's name."""

    @property
    def _is_internal(self) -> bool: ...


class SendCall:
    """One call that sends messages. A hook may replace its `headers`, and finds its `result` at the end."""

    __slots__ = ("headers", "is_deferred", "result", "topic", "value")

    def __init__(self, topic: SentTopic, headers: Any, value: object = None, *, is_deferred: bool = False) -> None:
        self.topic = topic
        self.headers = headers
        self.value = value
        self.is_deferred = is_deferred
        """Whether the message is only added to a buffer or a transaction."""
        self.result: Receipt | int | None = None

    def returning[R: (Receipt, int)](self, result: R) -> R:
        """Note what the call returns: a receipt, or the number of messages."""
        self.result = result
        return result


class MessageHooks(Protocol):
    """Observes what the program sends, and what it takes by itself from subscriptions and queues."""

    def sending(self, call: SendCall) -> AbstractContextManager[SendCall]:
        """A block around the call."""

    def received(self, item: Received, group: str | None) -> None:
        """The program has taken an item outside a loop, so nothing will tell when it is done with it."""

    def loop_body_begins(self, item: Received, group: str | None) -> Callable[[], None] | None:
        """A loop has taken an item. Returns what to call, on any thread, when it asks for the next or ends."""

    def block_begins(self, job: Any) -> None:
        """The program enters `with job:`."""

    def block_ending(self, job: Any, error: BaseException | None) -> AbstractContextManager[object]:
        """A block in which the end of `with job:` decides the job's outcome."""


for_messages: MessageHooks | None = None


def install(messages: MessageHooks | None) -> None:
    """Call these hooks from now on, or none. Blocks and loops that have begun still call the earlier ones."""
    global for_messages  # noqa: PLW0603 - they apply to the whole process
    for_messages = messages


def sending(call: SendCall) -> AbstractContextManager[SendCall]:
    """The block around a call that sends messages."""
    hooks = for_messages
    return nullcontext(call) if hooks is None else hooks.sending(call)


def observed_loop(hooks: MessageHooks, source: Any, group: str | None) -> Any:
    """Wrap what a loop takes its items from, which is an async iterator or a function."""
    steps = _Steps(hooks, source, group)
    wrapped = _AsyncLoop(steps) if isinstance(source, AsyncIterator) else partial(steps.next)
    weakref.finalize(wrapped, steps.end)  # only the loop refers to it, so this notices `break` and exceptions
    return wrapped


class _Steps:
    """The items of one loop. The work on each lasts until the loop asks for the next."""

    def __init__(self, hooks: MessageHooks, source: Any, group: str | None) -> None:
        self._hooks = hooks
        self._source = source
        self._group = group
        self._on_end: Callable[[], None] | None = None

    def next(self) -> Received:
        self.end()
        return self._begin(self._source())

    async def next_async(self) -> Received:
        self.end()
        return self._begin(await anext(self._source))

    def _begin(self, item: Received) -> Received:
        self._on_end = self._hooks.loop_body_begins(item, self._group)
        return item

    def end(self) -> None:
        if self._on_end is not None:
            self._on_end()
            self._on_end = None


class _AsyncLoop(AsyncIterator[Received]):
    def __init__(self, steps: _Steps) -> None:
        self._steps = steps

    async def __anext__(self) -> Received:
        return await self._steps.next_async()
