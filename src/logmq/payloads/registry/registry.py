"""Gets schemas from a registry, with those that they refer to.

    GET /schemas/ids/12                                   {"schema": "...", "schemaType": "AVRO", "references": [...]}
    GET /schemas/guids/0f8fad5b-...                       the same
    GET /subjects/customer-value/versions/3?deleted=true  the same, for a reference, which may have been soft-deleted

An Avro schema has no `schemaType`. Those of Protobuf are asked for once more with `?format=serialized`, which returns a
file descriptor in base64 and so needs no compiler.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import msgspec

from logmq.clock import Clock
from logmq.limits import REGISTRY_FAILURE_KEPT_S, SCHEMA_REFERENCES_MAX
from logmq.payloads.avro import parse_avro
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.json_schema import JsonSchema
from logmq.payloads.protobuf import parse_registered
from logmq.payloads.registry.site import NotThere, RegistryUnreachable, Site
from logmq.payloads.schemas import Schema

_PROTOBUF = "PROTOBUF"
_SERIALIZED = "format=serialized"
_REQUESTS_MAX = 4
"""Requests at a time."""


class Reference(msgspec.Struct, frozen=True):
    """Another schema that a schema needs: for Protobuf `name` is the path of the import."""

    name: str
    subject: str
    version: int


class Registered(msgspec.Struct, frozen=True, rename="camel"):
    """A schema as the registry returns it."""

    schema: str
    schema_type: str = "AVRO"
    references: Sequence[Reference] | None = None


class Named(NamedTuple):
    """The text of a schema, and the name by which others refer to it."""

    name: str
    text: str


def _parse_avro(main: str, referenced: Sequence[Named]) -> Schema:
    return parse_avro(main, [each.text for each in referenced])


def _parse_json_schema(main: str, _: Sequence[Named]) -> Schema:
    return JsonSchema(main)


_PARSERS: Mapping[str, Callable[[str, Sequence[Named]], Schema]] = {
    "AVRO": _parse_avro,
    "JSON": _parse_json_schema,
    _PROTOBUF: parse_registered,
}


class Registry:
    """A schema registry. After a failure, it is not asked again for some seconds."""

    def __init__(self, address: str, ca: Path | None, clock: Clock) -> None:
        self._site = Site(address, ca)
        self._clock = clock
        self._requests = asyncio.Semaphore(_REQUESTS_MAX)
        self._failure: tuple[str, float] | None = None

    async def load(self, place: str) -> Schema:
        """The schema at `ids/12` or `guids/...`. Raises: UndecodablePayload."""
        try:
            found = await self._ask(f"/schemas/{place}")
        except NotThere:
            raise UndecodablePayload(f"{self._site.name} has no schema {place.partition('/')[2]}") from None
        parse = _PARSERS.get(found.schema_type)
        if parse is None:
            raise UndecodablePayload(
                f"schema {place.partition('/')[2]} is of the unknown type {found.schema_type[:40]!r}"
            )
        query = "deleted=true"
        if found.schema_type == _PROTOBUF:
            found, query = await self._ask(f"/schemas/{place}?{_SERIALIZED}"), f"{query}&{_SERIALIZED}"
        referenced = await self._referenced(found, query)
        return await asyncio.to_thread(parse, found.schema, referenced)

    async def _referenced(self, schema: Registered, query: str) -> list[Named]:
        """Fetch all schemas that this one refers to, directly or not. Each comes after its own references."""
        found: dict[Reference, Named] = {}
        seen: set[Reference] = set()

        async def add(references: Sequence[Reference]) -> None:
            for reference in references:
                if reference in seen:
                    continue
                seen.add(reference)
                if len(seen) > SCHEMA_REFERENCES_MAX:
                    raise UndecodablePayload(f"its schema refers to more than {SCHEMA_REFERENCES_MAX} others")
                other = await self._ask(
                    f"/subjects/{quote(reference.subject, safe='')}/versions/{reference.version}?{query}"
                )
                await add(other.references or ())
                found[reference] = Named(reference.name, other.schema)

        await add(schema.references or ())
        return list(found.values())

    async def _ask(self, path: str) -> Registered:
        async with self._requests:
            if self._failure is not None and self._clock.monotonic() - self._failure[1] < REGISTRY_FAILURE_KEPT_S:
                raise RegistryUnreachable(self._failure[0])
            try:
                answer = await self._site.get(path)
            except RegistryUnreachable as error:
                self._failure = (str(error), self._clock.monotonic())
                raise
        try:
            return msgspec.json.decode(answer, type=Registered)
        except msgspec.DecodeError:
            raise UndecodablePayload(f"the server at {self._site.name} is not a schema registry") from None
