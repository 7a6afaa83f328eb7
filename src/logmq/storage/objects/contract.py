"""The contract with an object store.

It may answer late or never. Then it is unknown whether a request was carried out, and it may still be carried out
later. Callers must be correct in each of these cases.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from logmq.model import Octets

type TakeNames = Callable[[list[str]], None]

CLUSTER_MARK = "cluster"
FIRST_GENERATION = "generations/00000001"
"""A cluster and a single broker's backup begin with these objects, and never delete them. Because their names are
fixed, a read can show that a store is in use even when its listings fail."""
PROBES = "probe/"
"""The prefix of the short-lived objects with which a store is tested."""


class ServiceTimeout(Exception):
    """The service did not answer: the request was carried out, or will be later, or never."""


class ServiceRefused(ServiceTimeout):
    """A failure that retrying does not cure: somebody must change something first."""


class StoreFull(ServiceRefused):
    """The store has no space, or is at its quota. Reads and deletes may still work."""


class StoreGone(ServiceTimeout):
    """The store's directory was deleted or emptied, or its volume is not mounted."""


class ObjectMissing(Exception):
    """The store itself says that there is no object of this name. It may still be restored later."""


class Objects(Protocol):
    """Objects that are written once and read in ranges (such as S3)."""

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object of these parts. Raises: ServiceTimeout.

        Durability: once this returns, there is evidence that the store has these very bytes, and they are permanent.
        """
        ...

    async def get(self, name: str, start: int, size: int) -> bytes:
        """A range of bytes, shorter at the object's end. Raises: ObjectMissing, ServiceTimeout."""
        ...

    async def names(self, prefix: str) -> list[str]:
        """The names of all objects that begin with `prefix`, except hidden ones such as `.DS_Store`.

        Other tools may have left objects there too. An answer that only looks like an empty listing is a failure.

        Raises: ServiceTimeout.
        """
        ...

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects; missing ones are no error. Raises: ServiceTimeout."""
        ...


class ScannableObjects(Objects, Protocol):
    """Objects that can be listed even if their names do not fit in memory."""

    async def scan(self, prefix: str, take: TakeNames) -> None:
        """List the objects that begin with `prefix`, and call `take` with a page of names at a time.

        The names come in any order, and a name may be repeated.
        """
        ...
