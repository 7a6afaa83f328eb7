"""Reads many messages in order, on a separate connection, so that the original one stays free."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, field

from logmq.client import requests
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost
from logmq.client.exchanges import MessageReplies
from logmq.client.link import TextLink, open_link
from logmq.client.replies import Message
from logmq.limits import CONSUME_COUNT_MAX


@dataclass(frozen=True, slots=True)
class MessageStream:
    """The messages of one partition. Iterate with `async for message in stream`, or use `batches`.

    Each iteration opens its own connection and starts again at `offset`. A slow reader applies backpressure, so at most
    a few hundred kilobytes are buffered. If you leave the loop early, use `contextlib.aclosing` to close the connection
    at once.

    The iteration raises `ServerError` if the broker rejects the request, for example because the offset was deleted.
    After `CannotConnect` or `ConnectionLost`, resume from the last message's `next_offset`.
    """

    address: Address
    topic: str
    partition: int
    offset: requests.Offset
    count: int | None
    follows: bool
    timeout_s: float
    _find_start: Callable[[], Awaitable[requests.Offset]] | None = field(default=None, repr=False, compare=False)
    """Returns the offset that "latest" stood for when the stream was created."""

    async def __aiter__(self) -> AsyncGenerator[Message]:
        """The messages one by one."""
        async with aclosing(self.batches()) as batches:
            async for batch in batches:
                for message in batch:
                    yield message

    async def batches(self) -> AsyncGenerator[list[Message]]:
        """Iterate over lists of the messages that arrived together. A list is never empty."""
        request = requests.follow if self.follows else requests.consume
        request(self.topic, self.partition, self.offset)  # an impossible request fails before connecting
        link = await open_link(self.address, self.timeout_s)
        try:
            pages = self._followed(link) if self.follows else self._counted(link)
            async for batch in pages:
                yield batch
        finally:
            await link.close()

    async def _followed(self, link: TextLink) -> AsyncGenerator[list[Message]]:
        offset = self.offset if self._find_start is None else await self._find_start()
        exchange = link.send(requests.follow(self.topic, self.partition, offset), MessageReplies())
        async for batch in exchange.batches():
            link.resume()
            yield batch
        # An end that was not requested: a stopping broker tells its followers their position.
        raise ConnectionLost(f"the broker at {self.address} ended the stream at offset {exchange.next_offset}")

    async def _counted(self, link: TextLink) -> AsyncGenerator[list[Message]]:
        """Page through the log until the end or until `count` messages were read."""
        offset, left = self.offset, self.count
        while left is None or left > 0:
            asked = min(left or CONSUME_COUNT_MAX, CONSUME_COUNT_MAX)
            exchange = link.send(requests.consume(self.topic, self.partition, offset, asked), MessageReplies())
            got = 0
            async for batch in exchange.batches():
                link.resume()
                got += len(batch)
                yield batch
            if got < asked or exchange.next_offset is None:
                return
            offset = exchange.next_offset
            left = None if left is None else left - got
