"""An object store in memory, and the unreliable connections to it."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from random import Random

from logmq.model import Octets
from logmq.storage.objects.contract import ObjectMissing, ServiceTimeout


class Bucket:
    """`Objects` that always work, unless they are `away`."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.requests: Counter[str] = Counter()
        self.away = False

    def _count(self, kind: str) -> None:
        self.requests[kind] += 1
        if self.away:
            raise ServiceTimeout("the object store does not answer")

    async def put(self, name: str, *parts: Octets) -> None:
        self._count("put")
        self.objects[name] = b"".join(parts)

    async def get(self, name: str, start: int, size: int) -> bytes:
        self._count("get")
        if name not in self.objects:
            raise ObjectMissing(name)
        return self.objects[name][start : start + size]

    async def names(self, prefix: str) -> list[str]:
        self._count("list")
        return self.under(prefix)

    async def delete(self, names: Iterable[str]) -> None:
        self._count("delete")
        for name in names:
            self.objects.pop(name, None)

    def under(self, prefix: str) -> list[str]:
        return sorted(name for name in self.objects if name.startswith(prefix))

    def flip(self, name: str, position: int) -> None:
        data = bytearray(self.objects[name])
        data[position] ^= 4
        self.objects[name] = bytes(data)


class Connection:
    """`Objects` whose requests fail before or after they are carried out, or are carried out much later."""

    def __init__(
        self, bucket: Bucket, rng: Random, meanwhile: Callable[[], Awaitable[None]], late: list[Callable[[], Awaitable]]
    ) -> None:
        """`meanwhile` runs before and after each request. Requests that are delayed are added to `late`."""
        self._bucket = bucket
        self._rng = rng
        self._meanwhile = meanwhile
        self._late = late

    async def _ask(self, request: Callable[[], Awaitable], *, changes: bool):
        await self._meanwhile()
        luck = self._rng.random()
        if luck < 0.03:
            if changes and luck < 0.015:
                self._late.append(request)
            raise ServiceTimeout("no answer")
        result = await request()
        if changes:
            await self._meanwhile()
        if luck < 0.05:
            raise ServiceTimeout("the answer was lost")
        return result

    async def put(self, name: str, *parts: Octets) -> None:
        await self._ask(lambda: self._bucket.put(name, *parts), changes=True)

    async def get(self, name: str, start: int, size: int) -> bytes:
        return await self._ask(lambda: self._bucket.get(name, start, size), changes=False)

    async def names(self, prefix: str) -> list[str]:
        return await self._ask(lambda: self._bucket.names(prefix), changes=False)

    async def delete(self, names: Iterable[str]) -> None:
        names = list(names)
        for some in (names[::2], names[1::2]):  # not all at once
            await self._ask(lambda some=some: self._bucket.delete(some), changes=True)
