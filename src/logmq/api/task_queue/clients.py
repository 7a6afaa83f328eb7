"""What workers need of a client. `Log` and `AsyncLog` fit these protocols, so this package need not import them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from logmq.api.jobs.blocking import Queue
    from logmq.api.session.runner import SessionThread
    from logmq.api.session.session import ClientSession
    from logmq.api.topic import Topic


class SessionClient(Protocol):
    """A blocking or asynchronous client, which can reach its brokers."""

    def _runner(self) -> SessionThread:
        """The runner of the current process, for blocking calls. Raises: ClientClosed."""

    def _session(self) -> ClientSession:
        """The session of the running event loop. Raises: ClientClosed."""

    def _time_source(self) -> Callable[[], int]:
        """A function that returns the time for new messages, in milliseconds since 1970."""


class WorkerClient(SessionClient, Protocol):
    """A blocking client, with which a worker sets up its queues and schedules, and relays its outboxes."""

    def topic(self, name: str) -> Topic[bytes]:
        """A handle for a topic of bytes. This makes no request."""

    def topics(self) -> list[str]:
        """The names of the topics that the user may see."""

    def create_topic(self, name: str, partitions: int, settings: Mapping[str, str], *, exist_ok: bool) -> None:
        """Create a topic. Raises: TopicExists, unless `exist_ok`."""

    def queue(self, group: str, topic: str) -> Queue[bytes]:
        """A handle for the queue of a group on a topic. This makes no request."""
