"""A one-off backup. The broker makes its objects, and whoever asks for them writes them to a store."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from secrets import token_hex

from logmq.model import Octets
from logmq.storage.local.backup.packing import Uploads
from logmq.storage.local.backup.shipping import Shipper
from logmq.storage.local.backup.source import Source


class _Outbox:
    """A `Destination` in which an object waits until it is taken."""

    def __init__(self) -> None:
        self.queue: asyncio.Queue[tuple[str, tuple[Octets, ...]] | None] = asyncio.Queue(1)

    async def put(self, name: str, *parts: Octets) -> None:
        await self.queue.put((name, parts))


async def copy_objects(source: Source, generation: int) -> AsyncGenerator[tuple[str, Sequence[Octets]]]:
    """The names and contents of the objects of a backup with one point, in the order in which to write them.

    Raises: Unavailable, OSError.
    """
    outbox = _Outbox()

    async def make() -> None:
        uploads = Uploads(outbox, generation)
        shipped = await Shipper(source, uploads, token_hex(8), None).ship()
        assert shipped is not None, "the first point has everything"
        point, rest = shipped
        await uploads.put_pack(rest)
        await uploads.put_state(point)
        await outbox.queue.put(None)

    making = asyncio.create_task(make())
    try:
        while True:
            taking = asyncio.ensure_future(outbox.queue.get())
            try:
                await asyncio.wait([making, taking], return_when=asyncio.FIRST_COMPLETED)
                if making.done():
                    making.result()
                item = await taking
            finally:
                taking.cancel()
            if item is None:
                return
            yield item
    finally:
        making.cancel()
