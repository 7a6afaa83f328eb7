"""`TaskClient`: all that tasks need of the client with which they were defined."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from logmq.api.async_topic import AsyncTopic
from logmq.api.task_queue.clients import SessionClient
from logmq.api.topic import Topic

if TYPE_CHECKING:
    from logmq.api.task_queue.registry import Registry


class PublicClient(SessionClient, Protocol):
    """A `Log` or an `AsyncLog`, with which tasks are defined and enqueued."""

    @property
    def _tasks(self) -> Registry[Any]:
        """The tasks, middleware and outboxes that were defined with this client."""

    async def _catch_up_outboxes(self) -> None:
        """Wait until the jobs that are committed to its outboxes by now are in their queues. Raises: TimedOut."""


class TaskClient:
    """The internal parts of a blocking or asynchronous client. Thread-safe.

    The public clients hide these parts from users. Code that enqueues or follows jobs gets them only from here.
    """

    def __init__(self, public: PublicClient) -> None:
        self.public = public
        """The client that the user knows. Each of its tasks has another `TaskClient`, so compare this."""
        self.registry = public._tasks
        self.runner = public._runner
        """Returns the runner of the current process, for blocking calls. Raises: ClientClosed."""
        self.session = public._session
        """Returns the session of the running event loop. Raises: ClientClosed."""
        self._time_source = public._time_source
        self._topics: dict[str, Topic[bytes]] = {}
        self._async_topics: dict[str, AsyncTopic[bytes]] = {}

    def now_ms(self) -> int:
        """The time for new messages. An embedded broker may have another clock after each start."""
        return self._time_source()()

    def topic(self, name: str) -> Topic[bytes]:
        """The blocking handle for the topic of a queue, which is created only once."""
        if name not in self._topics:
            self._topics[name] = Topic(name, bytes, self.now_ms, self.runner)
        return self._topics[name]

    def async_topic(self, name: str) -> AsyncTopic[bytes]:
        """The asynchronous handle for the topic of a queue, which is created only once."""
        if name not in self._async_topics:
            self._async_topics[name] = AsyncTopic(name, bytes, self.now_ms, self.session)
        return self._async_topics[name]
