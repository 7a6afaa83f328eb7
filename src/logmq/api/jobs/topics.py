"""Creates a worker's topics, since it may start before the first job is sent, and again if the broker has lost them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.client.errors import TimedOut
from logmq.errors import Unavailable, UnknownTopic

T = TypeVar("T")


class WorkerTopics:
    """The topics that one worker knows to exist. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, links: JobLinks) -> None:
        self.has_connected = False
        self.on_reconnect: Callable[[], Awaitable[None]] | None = None
        """Awaited before jobs are taken after a lost connection. The broker may have lost the group's settings."""
        self._cluster = cluster
        self._links = links
        self._known: set[str] = set()
        self._loss_count = links.loss_count

    @property
    def may_be_lost(self) -> bool:
        """Whether a connection has failed since the broker last had them."""
        return self._loss_count != self._links.loss_count

    def note_found(self) -> None:
        """Note that the broker has answered a request for jobs."""
        self._loss_count = self._links.loss_count

    async def create_and_ask(
        self, topics: Iterable[str], timeout_s: float, ask: Callable[[], Awaitable[T]]
    ) -> T | None:
        """Create the missing topics, and ask for jobs. None if the caller has to try again. Raises: LogMQError."""
        for topic in topics:
            if topic not in self._known:
                await self._cluster.layout(topic, timeout_s, create=True)
                self._known.add(topic)
        self.has_connected = True

        if self.on_reconnect is not None and self.may_be_lost:
            try:
                await self.on_reconnect()
            except TimedOut as error:  # whether that ends the worker is up to the caller's own retries
                raise Unavailable(str(error)) from error

        try:
            result = await ask()
        except UnknownTopic:
            self._known.clear()
            if not self.may_be_lost:
                raise  # it was deleted
            result = None
        self.note_found()
        return result
