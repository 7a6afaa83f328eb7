"""JSON that has a schema.

Serializers check what they write, so the schema of a registry only gives a record its name. Other producers may write
anything: a schema file is for checking what they did.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from logmq.payloads import plain
from logmq.payloads.room import Room, Undecodable

_REASON_SIZE_MAX = 200
"""Characters of a reason: it may repeat the whole value."""


class JsonSchema:
    """Decodes the values that were written by one schema."""

    encoding = "json"

    def __init__(self, text: str | bytes) -> None:
        """Raises: Undecodable."""
        try:
            self._schema = msgspec.json.decode(text)
        except (msgspec.DecodeError, RecursionError) as error:
            raise Undecodable(f"the JSON schema is not JSON: {error}") from None
        title = self._schema.get("title") if isinstance(self._schema, dict) else None
        self._title = title if isinstance(title, str) else ""

    def type_of(self, _: bytes) -> str:
        """The title of the schema."""
        return self._title

    def decode(self, data: bytes, room: Room) -> Any:
        """The value. Raises: Undecodable."""
        return plain.json(data, room)


class CheckedJson(JsonSchema):
    """Refuses values that do not match the schema."""

    def __init__(self, text: bytes, read: Callable[[str], bytes]) -> None:
        """`read` returns the file of a schema to which this one refers. Raises: Undecodable."""
        super().__init__(text)
        try:
            import jsonschema_rs  # noqa: PLC0415 - it is large and optional
        except ImportError:
            raise Undecodable("JSON Schema needs a library: install it with pip install 'logmq[payloads]'") from None

        reasons: list[str] = []

        def retrieve(uri: str) -> Any:
            file = uri.rpartition("/")[2]  # whatever the address is, nothing is fetched
            try:
                return msgspec.json.decode(read(file))
            except ValueError as error:
                reasons.append(f"{file}, to which it refers: {error}")
                raise

        try:
            self._validator = jsonschema_rs.validator_for(
                self._schema,
                retriever=retrieve,
                pattern_options=jsonschema_rs.RegexOptions(),  # the engine whose time does not explode
            )
        except ValueError as error:
            raise Undecodable(next(iter(reasons), f"it is not a JSON Schema: {_first_line(error)}")) from None

    def decode(self, data: bytes, room: Room) -> Any:
        """The value. Raises: Undecodable."""
        shown = super().decode(data, room)
        value = msgspec.json.decode(data)
        plain.readable(value, Room())  # refuses what is nested too deep for the validator
        error = next(self._validator.iter_errors(value), None)
        if error is not None:
            place = "".join(f"[{each}]" if isinstance(each, int) else f".{each}" for each in error.instance_path)
            raise Undecodable(f"it does not match its schema at {place or 'its top'}: {_first_line(error)}")
        return shown


def _first_line(error: ValueError) -> str:
    line = str(error).partition("\n")[0]
    return line if len(line) <= _REASON_SIZE_MAX else f"{line[: _REASON_SIZE_MAX - 3]}..."
