"""The asynchronous calls of this package."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from logmq.schemas.errors import CheckerUnavailable, SchemaTooLarge
from logmq.schemas.limits import CALL_TIME_MAX_S, REFERENCES_MAX, REFERENCES_SIZE_MAX, SCHEMA_SIZE_MAX
from logmq.schemas.values import Forms, Level, Source
from logmq.schemas.workers import Workers


class SchemaChecker:
    """Parses and compares schemas in worker processes, which start on first use and stop when they are idle.

    Calls may overlap and may be cancelled. Use it from one event loop only. Every call may raise a `SchemaError`.
    """

    def __init__(self) -> None:
        self._workers = Workers()

    async def parse(self, source: Source) -> Forms:
        """Validate a schema, and return its canonical and normalized texts."""
        _check_size(source)
        async with _deadline():
            return Forms(*await self._workers.call("forms", [source]))

    async def serialized(self, source: Source) -> str:
        """A Protobuf schema as a `FileDescriptorProto` in base64. The text of other types is returned as it is."""
        if source.type != "PROTOBUF":
            return source.text
        async with _deadline():
            return (await self._workers.call("serialized", [source]))[0]

    async def written_out(self, source: Source) -> str:
        """The text of an Avro schema with the types of its references in it."""
        async with _deadline():
            return (await self._workers.call("written_out", [source]))[0]

    async def fingerprints(self, source: Source, *, loose: bool) -> list[str]:
        """Checksums that ignore spelling. A client means a stored schema if its first is among those of that one."""
        _check_size(source)
        async with _deadline():
            return await self._workers.call("fingerprints", [source], "loose" if loose else "strict")

    async def field_names(self, source: Source) -> list[str]:
        """The names of a schema's outermost fields."""
        async with _deadline():
            return await self._workers.call("field_names", [source])

    async def check(self, new: Source, earlier: Sequence[tuple[int, Source]], level: Level) -> list[str]:
        """Return why `new` may not follow the earlier versions at this level; nothing if it may.

        `earlier` has the number and the schema of each version, oldest first. Only the last one is used unless the
        level is transitive. The messages are about the latest version that is not compatible.
        """
        _check_size(new)
        if level == "NONE":
            return []
        async with _deadline():
            for version, old in reversed(earlier if level.endswith("_TRANSITIVE") else earlier[-1:]):
                # One call for each version lets other clients' calls take turns with a long history.
                if problems := await self._workers.call("problems", [new, old], level, f"version {version}"):
                    return problems
        return []

    async def close(self) -> None:
        """Stop the worker processes. Calls that are running or come later raise `CheckerUnavailable`."""
        self._workers.close()


@asynccontextmanager
async def _deadline() -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(CALL_TIME_MAX_S):
            yield
    except TimeoutError:
        raise CheckerUnavailable(f"the schema could not be checked within {CALL_TIME_MAX_S:g} seconds") from None


def _check_size(source: Source) -> None:
    if (size := _size_of(source.text)) > SCHEMA_SIZE_MAX:
        raise SchemaTooLarge(f"the schema has {size} bytes; the limit is {SCHEMA_SIZE_MAX}")
    if (count := len(source.references)) > REFERENCES_MAX:
        raise SchemaTooLarge(f"the schema refers to {count} others; the limit is {REFERENCES_MAX}")
    if (size := sum(_size_of(name) + _size_of(text) for name, text in source.references)) > REFERENCES_SIZE_MAX:
        raise SchemaTooLarge(f"the schema's references have {size} bytes together; the limit is {REFERENCES_SIZE_MAX}")


def _size_of(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode(errors="replace"))
