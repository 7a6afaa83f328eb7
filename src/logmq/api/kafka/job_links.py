"""Connections for the requests of workers, which `wire/job_messages.py` describes.

A broker answers the requests of a connection one after the other, and these wait for jobs or for the disk. So each one
has a connection to itself while it is under way, and a worker that does one thing at a time needs only one.

The broker keeps the locks that were taken or renewed on a connection for as long as it is open. So each worker has its
own connections. One that has been idle for long is not used again, since a proxy may have forgotten it, but it stays
open while it may keep a lock.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import groupby
from math import inf
from typing import Any

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.link import CLIENT_ID, KafkaLink, decoded, open_link
from logmq.api.kafka.retry import full_attempt_s, is_transient
from logmq.api.waiting import ignore_outcome
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost, refusal_of
from logmq.client.probe import connection_lost
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, TAKE_JOBS, JobsRequest, JobsResponse, TimeLimit
from logmq.wire.jobs import Outcome
from logmq.wire.protocol import PROTOCOL

type UseLink = Callable[[KafkaLink], Awaitable[JobsResponse]]

encoded = msgspec.msgpack.Encoder().encode
RESPONSE_DECODER = msgspec.msgpack.Decoder(JobsResponse)
_NOTHING = encoded(JobsRequest("", [], None))
_IDLE_LINKS_MAX = 256
_TOKENS_MIN = 256
"""How many locks are noted before those that have ended are forgotten."""


class JobLinks:
    """The connections of one worker. Only `direct` and `ask_directly` are thread-safe."""

    def __init__(self, cluster: ClusterClient) -> None:
        self.on_dead_link: Callable[[], None] | None = None
        """Called when a connection of the client is given up as dead."""
        self.loss_count = 0
        """Grows whenever a connection fails. The broker may have been replaced by one with less data since."""
        self._cluster = cluster
        self._idle: dict[Address, list[KafkaLink]] = {}
        self._busy: set[KafkaLink] = set()
        self._retired: set[KafkaLink] = set()
        self._hedged = Tasks()
        self._keepers: dict[int, KafkaLink] = {}
        """By token, the connection on which each recent lock was last taken or renewed."""
        self.held_tokens: Callable[[], Collection[int]] = tuple
        """Returns the tokens of the locks that the worker still needs. Each worker that gets these links sets it."""
        self._prune_at = _TOKENS_MIN
        self._coordinators: dict[str, Address] = {}
        self.reached: dict[str, KafkaLink] = {}
        """For each group, the connection on which its coordinator has answered the last request."""
        self.attempt_s = full_attempt_s(cluster.timeout_s)
        """How long the first attempt of a call may wait."""
        self.direct = DirectLinks(cluster.watchdog)
        cluster.watchdog.add_sibling(self)

    def doubt(self) -> None:
        """Tell the worker. Its idle connections become stale by themselves."""
        if self.on_dead_link is not None:
            self.on_dead_link()

    async def ask(
        self, request: JobsRequest, timeout_s: float, stop: asyncio.Future[None] | None = None
    ) -> JobsResponse:
        """Make one attempt at a request. A wait for jobs ends early once `stop` is done. Raises: LogMQError."""
        poll = request.take or request.cancellations
        hold_s = 0 if poll is None else poll.wait_ms / 1000
        return await self._use_link(request.group, timeout_s, partial(self._exchange, request, timeout_s, hold_s, stop))

    async def ask_hedged(
        self,
        request: JobsRequest,
        timeout_s: float,
        hedge_s: float,
        fallback: Callable[[], Coroutine[Any, Any, JobsResponse | None]],
    ) -> JobsResponse:
        """Send a request and return its response. After `hedge_s` without one, also send it on a new connection.

        The first outcome counts. The other attempts go on, since the broker may keep locks for their connections.
        `fallback` tries another way if an attempt fails, or the second is silent too. It returns None if it cannot.
        """
        exchange = partial(self._exchange, request, timeout_s, inf, None)  # so none is given up on a guess
        attempts = []
        while True:
            attempt = self._hedged.start(self._use_link(request.group, timeout_s, exchange))
            attempt.add_done_callback(ignore_outcome)
            attempts.append(attempt)

            ended, _ = await asyncio.wait(attempts, timeout=hedge_s, return_when=asyncio.FIRST_COMPLETED)
            first = ended.pop() if ended else None
            is_failing = len(attempts) > 1 if first is None else first.exception() is not None
            if is_failing:
                with suppress(TimeoutError):
                    async with asyncio.timeout(hedge_s):
                        if (response := await fallback()) is not None:
                            return response
            if first is not None:
                return first.result()
            self._retire_idle()
            hedge_s *= 2  # connections pile up at a broker that is suspended

    async def stream(self, group: str, timeout_s: float, run: UseLink) -> None:
        """Lend a connection to a stream of jobs. Raises: LogMQError."""
        await self._use_link(group, timeout_s, partial(self._stream, run))

    def send_time_limits(self, group: str, limits: list[TimeLimit]) -> None:
        """Send the limits of jobs that `ask` has returned, without waiting for the answer."""
        for link, own in groupby(limits, lambda limit: self._keepers.get(limit.token)):
            request = JobsRequest(group, [], None, time_limits=list(own))
            if link is not None:
                with suppress(ConnectionLost):  # then the broker does not keep their locks
                    link.exchange(TAKE_JOBS, PROTOCOL, encoded(request), self.attempt_s).cancel()

    async def _use_link(self, group: str, timeout_s: float, use: UseLink) -> JobsResponse:
        """Run `use` on a connection to the group's coordinator, or to any broker if that is not known."""
        self._retire_stale()
        try:
            if (address := self._coordinators.get(group)) is not None:
                return await self._use_link_to(address, group, timeout_s, use)
            with self._cluster.any_broker() as address:
                return await self._use_link_to(address, group, timeout_s, use)
        except LogMQError as error:
            self.loss_count += is_transient(error)
            self._forget_coordinator(group)
            raise

    def ask_directly(self, link: DirectLink, request: JobsRequest) -> JobsResponse:
        """Make one attempt on the caller's thread, and block. Raises: LogMQError."""
        try:
            data = link.exchange(_key_of(request), PROTOCOL, encoded(request), self.attempt_s)
            return self._checked(decoded(RESPONSE_DECODER, data, link.address), request.group, link.address)
        except BaseException:
            if link.is_usable():  # after a refusal, the broker goes on keeping the locks of the worker's other jobs
                self.direct.pause()
            else:
                self.direct.rest()
            self._forget_coordinator(request.group)
            raise

    def _forget_coordinator(self, group: str) -> None:
        """After a failure, the next attempt goes to any broker, which names the coordinator."""
        self._coordinators.pop(group, None)
        self.reached.pop(group, None)

    def close(self) -> None:
        """Close all connections, so that the broker keeps no locks for them. The next request opens a new one."""
        self._hedged.cancel_nowait()
        self.direct.close()
        while self._retired:
            self._retired.pop().close()
        while self._busy:
            self._busy.pop().close()
        while self._idle:
            for link in self._idle.popitem()[1]:
                link.close()

    def _retire_stale(self) -> None:
        """Stop using the connections that have been idle for too long, and close those that keep no locks."""
        retired_count = len(self._retired)
        for idle in self._idle.values():
            while idle and idle[0].is_stale:  # the least recently used come first
                link = idle.pop(0)
                self.loss_count += not link.is_open
                self._retired.add(link)
        if len(self._retired) > retired_count or len(self._keepers) >= self._prune_at:
            self._close_retired()  # going through all held jobs would cost too much for each request

    def _retire_idle(self) -> None:
        """Stop using all idle connections. Whatever has dropped one connection has probably dropped these too."""
        while self._idle:
            self._retired.update(self._idle.popitem()[1])
        self._close_retired()

    def _close_retired(self) -> None:
        held = self.held_tokens()
        self._keepers = {token: link for token, link in self._keepers.items() if token in held}
        self._prune_at = _TOKENS_MIN + 2 * len(self._keepers)
        for link in self._retired.difference(self._keepers.values()):
            self._retired.remove(link)
            link.close()

    async def _use_link_to(self, address: Address, group: str, timeout_s: float, use: UseLink) -> JobsResponse:
        """Run `use` on an idle or a new connection to this broker, and keep the connection if all goes well."""
        link = self._idle_link(address) or await open_link(address, CLIENT_ID, timeout_s, self._cluster.watchdog)
        self._busy.add(link)
        try:
            response = await use(link)
        except BaseException:
            link.close()  # which makes the broker stop waiting for jobs, and keep none that it has sent
            raise
        finally:
            self._busy.discard(link)
        if len(idle := self._idle.setdefault(address, [])) < _IDLE_LINKS_MAX:
            idle.append(link)
        else:
            link.close()
        self._coordinators[group] = address
        self.reached[group] = link
        return self._checked(response, group, address)

    async def _exchange(
        self, request: JobsRequest, timeout_s: float, hold_s: float, stop: asyncio.Future[None] | None, link: KafkaLink
    ) -> JobsResponse:
        answer = link.exchange(_key_of(request), PROTOCOL, encoded(request), timeout_s, hold_s)
        if stop is None:
            data = await answer
        else:
            data = await _ended_by(stop, link, answer, timeout_s)
        response = decoded(RESPONSE_DECODER, data, link.address)

        for taken in response.taken:
            self._keepers[taken.token] = link
        for ack in request.acks:
            if ack.outcome is Outcome.EXTEND:
                self._keepers[ack.token] = link
        return response

    async def _stream(self, run: UseLink, link: KafkaLink) -> JobsResponse:
        """Run a stream of jobs under the watchdog, which ends it if the cluster no longer lists its broker."""
        lost = partial(connection_lost, link.address)
        async with self._cluster.watchdog.watching(link.address, inf, lost, hold_s=inf):
            response = await run(link)
        for token in self.held_tokens():
            self._keepers.setdefault(token, link)
        return response

    def _checked(self, response: JobsResponse, group: str, address: Address) -> JobsResponse:
        """Follow the coordinator that a response names. Raises: its error."""
        if response.error is not None:
            raise refusal_of(response.error.kinds, response.error.sentence)
        if response.coordinator is not None:
            host, port = response.coordinator
            self._coordinators[group] = replace(address, host=host, port=port)
            self.reached.pop(group, None)
        return response

    def _idle_link(self, address: Address) -> KafkaLink | None:
        idle = self._idle.get(address)
        while idle:
            if (link := idle.pop()).is_open:
                return link
            self.loss_count += 1
        return None


async def _ended_by(
    stop: asyncio.Future[None], link: KafkaLink, answer: asyncio.Future[bytes], timeout_s: float
) -> bytes:
    def end_wait(_: object) -> None:
        with suppress(ConnectionLost):
            link.exchange(TAKE_JOBS, PROTOCOL, _NOTHING, timeout_s).cancel()

    stop.add_done_callback(end_wait)
    try:
        return await answer
    finally:
        stop.remove_done_callback(end_wait)


def _key_of(request: JobsRequest) -> int:
    return ACKNOWLEDGE_JOBS if request.acks else TAKE_JOBS
