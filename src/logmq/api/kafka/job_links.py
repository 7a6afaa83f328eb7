"""Connections for the requests of workers, which `wire/job_messages.py` describes.

A broker answers the requests of a connection one after the other, and these wait for jobs or for the disk. So each one
has a connection to itself while it is under way, and a worker that does one thing at a time needs only one.

The broker keeps the locks that were taken or renewed on a connection for as long as it is open. So each worker has its
own connections.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import CLIENT_ID, KafkaLink, open_link
from logmq.api.kafka.retry import is_transient
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost, ProtocolViolation, ServerError, refusal_of
from logmq.errors import LogMQError
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, TAKE_JOBS, JobsRequest, JobsResponse

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(JobsResponse)
_NOTHING = _ENCODER.encode(JobsRequest("", [], None))
_UNSUPPORTED = b"\x00\x23"
"""The whole response of a broker that does not know the request."""
_IDLE_LINKS_MAX = 256


class JobLinks:
    """Belongs to the event loop's thread."""

    def __init__(self, cluster: ClusterClient) -> None:
        self.loss_count = 0
        """Grows whenever a connection fails. The broker may have been replaced by one with less data since."""
        self._cluster = cluster
        self._idle: dict[Address, list[KafkaLink]] = {}
        self._busy: set[KafkaLink] = set()
        self._coordinators: dict[str, Address] = {}

    async def ask(
        self, request: JobsRequest, timeout_s: float, stop: asyncio.Future[None] | None = None
    ) -> JobsResponse:
        """Make one attempt at a request. A wait for jobs ends early once `stop` is done. Raises: LogMQError."""
        try:
            if (address := self._coordinators.get(request.group)) is not None:
                return await self._ask(address, request, timeout_s, stop)
            with self._cluster.any_broker() as address:
                return await self._ask(address, request, timeout_s, stop)
        except LogMQError as error:
            self.loss_count += is_transient(error)
            self._coordinators.pop(request.group, None)
            raise

    def close(self) -> None:
        """Close all connections, so that the broker keeps no locks for them. The next request opens a new one."""
        while self._busy:
            self._busy.pop().close()
        while self._idle:
            for link in self._idle.popitem()[1]:
                link.close()

    async def _ask(
        self, address: Address, request: JobsRequest, timeout_s: float, stop: asyncio.Future[None] | None
    ) -> JobsResponse:
        link = self._idle_link(address) or await open_link(address, CLIENT_ID, timeout_s, self._cluster.watchdog)
        self._busy.add(link)
        try:
            response = _decoded(await _exchange(link, request, timeout_s, stop), address)
        except BaseException:
            link.close()  # which makes the broker stop waiting for jobs, and keep none that it has sent
            raise
        finally:
            self._busy.discard(link)
        if len(idle := self._idle.setdefault(address, [])) < _IDLE_LINKS_MAX:
            idle.append(link)
        else:
            link.close()
        if response.error is not None:
            raise refusal_of(response.error.kinds, response.error.sentence)
        if response.coordinator is not None:
            host, port = response.coordinator
            self._coordinators[request.group] = replace(address, host=host, port=port)
        return response

    def _idle_link(self, address: Address) -> KafkaLink | None:
        idle = self._idle.get(address)
        while idle:
            if (link := idle.pop()).is_open:
                return link
            self.loss_count += 1
        return None


async def _exchange(
    link: KafkaLink, request: JobsRequest, timeout_s: float, stop: asyncio.Future[None] | None
) -> bytes:
    def end_wait(_: object) -> None:
        with suppress(ConnectionLost):
            link.exchange(TAKE_JOBS, 0, _NOTHING, timeout_s).cancel()

    if stop is not None:
        stop.add_done_callback(end_wait)
    try:
        key = ACKNOWLEDGE_JOBS if request.acks else TAKE_JOBS
        return await link.exchange(key, 0, _ENCODER.encode(request), timeout_s)
    finally:
        if stop is not None:
            stop.remove_done_callback(end_wait)


def _decoded(data: bytes, address: Address) -> JobsResponse:
    if data == _UNSUPPORTED:
        raise ServerError("BAD_REQUEST", f"the broker at {address} has no work queues; upgrade it")
    try:
        return _DECODER.decode(data)
    except ValueError as error:
        raise ProtocolViolation(f"the server at {address} sent a malformed response: {error}") from None
