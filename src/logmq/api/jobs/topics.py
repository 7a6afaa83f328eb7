"""Creates a worker's topics, since it may start before the first job is sent, and again if the broker has lost them.

A topic that somebody has deleted is not created again. A worker with other queues leaves it out until it is back.
"""

from collections.abc import Awaitable, Callable, Sequence

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.client.errors import TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import Unavailable, UnknownQueue, UnknownTopic

_log = logger("logmq.jobs")


class WorkerTopics:
    """The topics that one worker knows to exist. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, links: JobLinks) -> None:
        self.has_connected = False
        self.on_reconnect: Callable[[], Awaitable[None]] | None = None
        """Awaited before jobs are taken after a lost connection. The broker may have lost the group's settings."""
        self.outlives_deletion = False
        """Whether the worker goes on without a deleted topic. Otherwise asking for its jobs raises UnknownTopic."""
        self.deleted: set[str] = set()
        """The topics that the worker goes without."""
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

    def without_deleted(self, topics: Sequence[str]) -> Sequence[str]:
        """The given topics from which the worker can take jobs."""
        return [topic for topic in topics if topic not in self.deleted] if self.deleted else topics

    async def exists(self, topic: str, timeout_s: float) -> bool:
        """Ask the broker whether it has a topic, without creating the topic. Raises: LogMQError."""
        try:
            await self._cluster.layout(topic, timeout_s)
        except UnknownTopic:
            return False
        return True

    async def create_and_ask[T](
        self, topics: Sequence[str], timeout_s: float, ask: Callable[[], Awaitable[T]]
    ) -> T | None:
        """Create the missing topics, and ask for jobs. None if the caller has to try again. Raises: LogMQError."""
        for topic in self.without_deleted(topics):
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
        except UnknownQueue:  # the topic was deleted and is back, and the next request opens the new queue
            result = None
        except UnknownTopic:  # also if the topic is back by now
            if self.may_be_lost:
                self._known.clear()
            elif self.outlives_deletion:
                await self._find_deleted(topics, timeout_s)
            elif await self._missing(topics, timeout_s):
                self._known.clear()
                raise
            result = None
        self.note_found()
        return result

    async def _missing(self, topics: Sequence[str], timeout_s: float) -> list[str]:
        """Ask the broker which of the worker's topics it lacks now. Raises: LogMQError."""
        return [topic for topic in self.without_deleted(topics) if not await self.exists(topic, timeout_s)]

    async def _find_deleted(self, topics: Sequence[str], timeout_s: float) -> None:
        """Note which of these topics are gone. The broker refuses a request for jobs as a whole. Raises: LogMQError."""
        missing = await self._missing(topics, timeout_s)
        self.deleted.update(missing)
        for topic in missing:
            _log.error("topic %s was deleted; the worker goes on with its other queues until the topic is back", topic)
