"""Senders whose batches the broker refuses once their fencing tokens have been revoked (decision 37)."""

from collections.abc import Callable
from functools import partial
from weakref import WeakSet

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import decoded
from logmq.api.sending.sender import Sender
from logmq.client.address import Address
from logmq.client.errors import ServerError, refusal_of
from logmq.wire.fencing import GET_FENCING_TOKENS, TokensRequest, TokensResponse
from logmq.wire.protocol import PROTOCOL

_DECODER = msgspec.msgpack.Decoder(TokensResponse)


class FencedSenders:
    """The fenced senders of one session. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, new_sender: Callable[[], Sender]) -> None:
        self._cluster = cluster
        self._new_sender = new_sender
        self._senders: WeakSet[Sender] = WeakSet()

    async def open(self, request: TokensRequest) -> Sender:
        """A sender with the current tokens of a topic.

        As with a send, the broker creates a missing topic if it may. Raises: TimedOut, ServerError.
        """
        tokens = await self._cluster.retry(f"send to {request.topic}").run(partial(self._tokens, request))
        sender = self._new_sender()
        sender.fencing_tokens = tokens
        self._senders.add(sender)
        return sender

    async def close(self) -> None:
        """Fail what is still under way."""
        for sender in list(self._senders):
            await sender.close()

    async def _tokens(self, request: TokensRequest, timeout_s: float) -> dict[int, bytes]:
        layout = await self._cluster.layout(request.topic, timeout_s, create=True)
        leaders = dict.fromkeys(layout.leader(request.topic, index) for index in range(len(layout.leaders)))
        responses = [await self._ask(leader, request, timeout_s) for leader in leaders]

        tokens = {index: token for response in responses for index, token in response.tokens.items()}
        if any(response.partition_count != len(tokens) for response in responses):
            raise ServerError("NOT_LEADER", f"the leaders of topic {request.topic} are changing")
        return tokens

    async def _ask(self, leader: Address, request: TokensRequest, timeout_s: float) -> TokensResponse:
        link = await self._cluster.links.to(leader, timeout_s)
        answer = await link.exchange(GET_FENCING_TOKENS, PROTOCOL, msgspec.msgpack.encode(request), timeout_s)
        response = decoded(_DECODER, answer, leader)
        if response.error is not None:
            raise refusal_of(response.error.kinds, response.error.sentence)
        return response
