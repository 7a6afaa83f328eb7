"""Gets schemas from a registry outside the broker.

    GET /schemas/ids/12                                   {"schema": "...", "schemaType": "AVRO", "references": [...]}
    GET /schemas/guids/0f8fad5b-...                       the same
    GET /subjects/customer-value/versions/3?deleted=true  the same, for a reference, which may have been soft-deleted

An Avro schema has no `schemaType`. Those of Protobuf are asked for once more with `?format=serialized`, which returns a
file descriptor in base64 and so needs no compiler.
"""

import asyncio
from pathlib import Path
from urllib.parse import quote

import msgspec

from logmq.limits import REGISTRY_FAILURE_KEPT_S
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.registry.site import NotThere, RegistryUnreachable, Site
from logmq.runtime.clock import Clock
from logmq.wire.http.registry import Reference, SchemaAnswer

_SERIALIZED = "format=serialized"
_REQUESTS_MAX = 4
"""Requests at a time."""


class Registry:
    """A schema registry. After a failure, it is not asked again for some seconds."""

    def __init__(self, address: str, ca: Path | None, clock: Clock) -> None:
        self._site = Site(address, ca)
        self._clock = clock
        self._requests = asyncio.Semaphore(_REQUESTS_MAX)
        self._failure: tuple[str, float] | None = None

    async def schema(self, place: str, *, serialized: bool) -> SchemaAnswer:
        """Ask the registry for the schema at `ids/12` or `guids/...`. Raises: UndecodablePayload."""
        try:
            return await self._ask(f"/schemas/{place}" + f"?{_SERIALIZED}" * serialized)
        except NotThere:
            raise UndecodablePayload(f"{self._site.name} has no schema {place.partition('/')[2]}") from None

    async def referenced(self, reference: Reference, *, serialized: bool) -> SchemaAnswer:
        """Ask the registry for the schema that a reference names, even if it was softly deleted."""
        path = f"/subjects/{quote(reference.subject, safe='')}/versions/{reference.version}"
        return await self._ask(f"{path}?deleted=true" + f"&{_SERIALIZED}" * serialized)

    async def _ask(self, path: str) -> SchemaAnswer:
        async with self._requests:
            if self._failure is not None and self._clock.monotonic() - self._failure[1] < REGISTRY_FAILURE_KEPT_S:
                raise RegistryUnreachable(self._failure[0])
            try:
                answer = await self._site.get(path)
            except RegistryUnreachable as error:
                self._failure = (str(error), self._clock.monotonic())
                raise
        try:
            return msgspec.json.decode(answer, type=SchemaAnswer)
        except msgspec.DecodeError:
            raise UndecodablePayload(f"the server at {self._site.name} is not a schema registry") from None
