"""Sends HTTP requests to any broker, and retries them until the client's deadline without making a change twice."""

from collections.abc import Callable
from math import inf
from secrets import token_hex
from typing import Any

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.retry import ATTEMPT_MIN_S, Retry, is_in_doubt
from logmq.client.errors import OutcomeUnknown, ServerError
from logmq.client.progress import last_report
from logmq.errors import LogMQError, UnknownGroup, UnknownQueue, UnknownTopic
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.queues import QueueAnswer
from logmq.wire.http.topics import TopicAnswer

_MISSING = -1
_HIDDEN = -2


class RetryingCaller:
    """Sends the requests of one operation, one at a time. `action` completes the sentence "cannot ..."."""

    def __init__(self, cluster: ClusterClient, action: str, spent_s: float = 0.0) -> None:
        """`spent_s` is how much of the timeout an attempt over another protocol has used up."""
        self._cluster = cluster
        self._action = action
        self._spent_s = spent_s
        self._retry = cluster.retry(action)

    @property
    def is_in_doubt(self) -> bool:
        """Whether an attempt without a response may have made a change."""
        return self._retry.in_doubt

    async def call[A](self, request: HttpRequest[A], hold_s: float = 0.0) -> A:
        """Send a request that is safe to repeat, and return its response.

        All attempts have the same `Idempotency-Key`, by which a queue recognizes a repeated request.
        `hold_s` is how long the broker may need for it.
        """
        key = "" if request.method == "GET" else token_hex(16)
        self._retry.restart()
        self._retry.began_s -= self._spent_s
        return await self._retry.run(lambda timeout_s: self._attempt(request, timeout_s, key, hold_s))

    async def poll[A](self, request_for: Callable[[float], HttpRequest[A]], hold_s: float) -> A:
        """Send a long poll, which `request_for` makes for a time to wait.

        After a failure, the request is repeated without a wait. The waits would otherwise use up the timeout.
        """

        async def attempt(timeout_s: float) -> A:
            wait_s = hold_s if self._retry.error is None else 0
            return await self._attempt(request_for(wait_s), timeout_s, hold_s=wait_s)

        self._retry.restart()
        return await self._retry.run(attempt)

    async def try_once[A](self, request: HttpRequest[A]) -> A:
        """Make one attempt at a request that changes nothing. Raises: TimedOut for a transient failure."""
        retry = Retry(self._action, self._cluster.timeout_s, lambda _: 0)
        return await retry.run(lambda timeout_s: self._attempt(request, timeout_s))

    async def call_at_most_once[A](self, request: HttpRequest[A], *, has_progress: bool = False) -> A:
        """Send a request that a broker would carry out twice. Raises: OutcomeUnknown if the response is lost.

        If the call `has_progress`, the timeout applies to each of its reports instead of the whole call.
        """

        async def attempt(_: float) -> A:
            timeout_s = max(ATTEMPT_MIN_S, self._retry.left_s)
            try:
                return await self._attempt(request, timeout_s, hold_s=inf, has_progress=has_progress)
            except LogMQError as error:
                if self.is_in_doubt:
                    raise OutcomeUnknown(f"the broker did not say if it could {self._action}: {error}") from error
                raise

        return await self._retry.run(attempt)

    async def call_once(
        self, request: HttpRequest[Any], describe: HttpRequest[Any], *repeated: type[LogMQError]
    ) -> None:
        """Create or delete something, and recognize it if an attempt whose response was lost has already done so.

        `repeated` are the errors with which the broker refuses to do it twice. It also raises them if there was nothing
        to do in the first place, so the thing is looked up with `describe` before the first attempt.
        """
        retry = self._retry
        deletes = request.method == "DELETE"
        before = None

        async def attempt(timeout_s: float) -> None:
            nonlocal before
            if before is None or retry.in_doubt:
                now = await self._identity(describe, timeout_s)
                before = now if before is None else before
                if deletes and before >= 0 and now not in {before, _HIDDEN}:
                    return  # it is gone, and a successor must not be deleted
            was_in_doubt = retry.in_doubt
            try:
                await self._attempt(request, timeout_s)
            except repeated:
                had_work = before == _HIDDEN or (before != _MISSING) == deletes
                if not (was_in_doubt and had_work):
                    raise

        await retry.run(attempt)

    async def _attempt[A](
        self,
        request: HttpRequest[A],
        timeout_s: float,
        key: str = "",
        hold_s: float = 0.0,
        *,
        has_progress: bool = False,
    ) -> A:
        try:
            async with self._cluster.http(timeout_s) as link:
                if has_progress:
                    return await last_report(link, request)
                return await link.call(request, idempotency_key=key, hold_s=hold_s)
        except LogMQError as error:
            self._retry.in_doubt |= request.method != "GET" and is_in_doubt(error)
            raise

    async def _identity(self, describe: HttpRequest[Any], timeout_s: float) -> int:
        """A number that tells a topic or a queue from its successor; 0 for a group; or `_MISSING` or `_HIDDEN`."""
        async with self._cluster.http(timeout_s) as link:
            try:
                found = await link.call(describe)
            except UnknownTopic, UnknownGroup, UnknownQueue:
                return _MISSING
            except ServerError:
                return _HIDDEN
        if isinstance(found, TopicAnswer):
            return found.created_ms
        return found.version if isinstance(found, QueueAnswer) else 0
