"""Senders whose batches the broker refuses once their fencing tokens have been revoked (decision 37)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from weakref import WeakSet

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import KafkaLink
from logmq.api.sending.sender import Sender
from logmq.client.address import Address
from logmq.client.errors import ServerError, refusal_of
from logmq.wire.fencing import GET_FENCING_TOKENS, TokensRequest, TokensResponse


class FencedSenders:
    """The fenced senders of one session. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, new_sender: Callable[[], Sender]) -> None:
        self._cluster = cluster
        self._new_sender = new_sender
        self._to_older_brokers: WeakSet[KafkaLink] = WeakSet()
        """They log each request that they do not know, so they are asked once for each connection."""
        self._senders: WeakSet[Sender] = WeakSet()

    async def open(self, request: TokensRequest) -> Sender | None:
        """A sender with the current tokens of a topic; None if one of its leaders is too old to have any.

        As with a send, the broker creates a missing topic if it may. Raises: TimedOut, ServerError.
        """
        tokens = await self._cluster.retry(f"send to {request.topic}").run(partial(self._tokens, request))
        if tokens is None:
            return None
        sender = self._new_sender()
        sender.fencing_tokens = tokens
        self._senders.add(sender)
        return sender

    async def close(self) -> None:
        """Fail what is still under way."""
        for sender in list(self._senders):
            await sender.close()

    async def _tokens(self, request: TokensRequest, timeout_s: float) -> dict[int, bytes] | None:
        layout = await self._cluster.layout(request.topic, timeout_s, create=True)
        leaders = dict.fromkeys(layout.leader(request.topic, index) for index in range(len(layout.leaders)))
        responses = [response for leader in leaders if (response := await self._ask(leader, request, timeout_s))]
        if len(responses) < len(leaders):
            return None

        tokens = {index: token for response in responses for index, token in response.tokens.items()}
        if any(response.partition_count != len(tokens) for response in responses):
            raise ServerError("NOT_LEADER", f"the leaders of topic {request.topic} are changing")
        return tokens

    async def _ask(self, leader: Address, request: TokensRequest, timeout_s: float) -> TokensResponse | None:
        link = await self._cluster.links.to(leader, timeout_s)
        if link in self._to_older_brokers:
            return None

        answer = await link.exchange(GET_FENCING_TOKENS, 0, msgspec.msgpack.encode(request), timeout_s)
        try:
            response = msgspec.msgpack.decode(answer, type=TokensResponse)
        except msgspec.DecodeError:  # it has only the error code for an unknown request
            self._to_older_brokers.add(link)
            return None
        if response.error is not None:
            raise refusal_of(response.error.kinds, response.error.sentence)
        return response
