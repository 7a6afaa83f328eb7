"""Reads the types of Kafka's protocol, for brokers and clients alike. All limits on lengths and counts are here.

                    classic versions                flexible versions (KIP-482)
    string          i16 length, -1 for null         unsigned varint of the length plus 1, 0 for null
    bytes, array    i32 length, -1 for null         the same
    structure       its fields in order             its fields, then a count of tagged fields: tag | size | bytes

Source: https://kafka.apache.org/protocol
"""

import struct
from typing import Any

_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_VARINT_SHIFTS = (0, 7, 14, 21, 28)
_TOO_SHORT = "a field reaches beyond the end of the message"


class MalformedMessage(ValueError):
    """The bytes are not a request or response of the expected type."""


class ItemLimitExceeded(MalformedMessage):
    """A message has more array items and tagged fields than its reader allows."""


class KafkaReader:
    """Reads the fields of one message in order. Every method raises MalformedMessage, and nothing else."""

    __slots__ = ("_item_count", "_items_max", "data", "flexible", "position")

    def __init__(self, data: bytes | bytearray, position: int, items_max: int, *, flexible: bool = True) -> None:
        """Read `data` from `position` on.

        `items_max` limits the items of all arrays and the tagged fields together, and with them time and memory.
        """
        self.data = data
        self.position = position
        self.flexible = flexible
        self._items_max = items_max
        self._item_count = 0

    def unpack(self, layout: struct.Struct) -> tuple[Any, ...]:
        """Read fields of a fixed size with this layout. Raises: MalformedMessage."""
        try:
            values = layout.unpack_from(self.data, self.position)
        except struct.error:
            raise MalformedMessage(_TOO_SHORT) from None
        self.position += layout.size
        return values

    def skip(self, size: int) -> int:
        """Pass over `size` bytes, and return the position at which they start."""
        start = self.position
        self.position = start + size
        if self.position > len(self.data):
            raise MalformedMessage(_TOO_SHORT)
        return start

    def uvarint(self) -> int:
        """Read an unsigned number of up to five bytes."""
        number = 0
        try:
            if (byte := self.data[self.position]) < 0x80:  # nearly all have one byte
                self.position += 1
                return byte
            for shift in _VARINT_SHIFTS:
                byte = self.data[self.position]
                self.position += 1
                if byte < 0x80:
                    return number | byte << shift
                number |= (byte & 0x7F) << shift
        except IndexError:
            raise MalformedMessage(_TOO_SHORT) from None
        raise MalformedMessage("a number has too many bytes")

    def length(self, *, of_string: bool = False) -> int:
        """Read the length in front of bytes or a string. It is negative for null."""
        if self.flexible:
            return self.uvarint() - 1
        length: int = self.unpack(_I16 if of_string else _I32)[0]
        return length

    def octets(self) -> bytes:
        """Bytes. Null is read as empty."""
        start = self.skip(max(self.length(), 0))
        return bytes(self.data[start : self.position])

    def string(self) -> str | None:
        """Read a string, or None for null."""
        length = self.length(of_string=True)
        if length < 0:
            return None
        start = self.skip(length)
        try:
            return self.data[start : self.position].decode()
        except UnicodeDecodeError as error:
            raise MalformedMessage(str(error)) from None

    def array(self, *, nullable: bool = True) -> range:
        """One step for each item of an array, which the caller then reads. Null is read as empty."""
        count = self.length()
        if count > 0:
            self._add_items(count)
        elif count < 0 and not nullable:
            raise MalformedMessage("an array is null")
        return range(count)

    def tags(self) -> range:
        """One step for each tagged field at the end of a structure, which the caller then reads."""
        count = self.uvarint() if self.flexible else 0
        if count:
            self._add_items(count)
        return range(count)

    def skip_tags(self) -> None:
        """Pass over the tagged fields at the end of a structure."""
        if not self.flexible:
            return
        if self.position < len(self.data) and not self.data[self.position]:  # there are hardly ever any
            self.position += 1
            return
        for _ in self.tags():
            self.uvarint()
            self.skip(self.uvarint())

    def tagged(self, tag: int) -> bytes | None:
        """Pass over the tagged fields at the end of a structure, and return the one with this tag, if any."""
        if not self.flexible:
            return None
        if self.position < len(self.data) and not self.data[self.position]:
            self.position += 1
            return None
        found = None
        for _ in self.tags():
            is_wanted = self.uvarint() == tag
            start = self.skip(self.uvarint())
            if is_wanted:
                found = bytes(self.data[start : self.position])
        return found

    def _add_items(self, count: int) -> None:
        """Count the items of an array against the limits. Raises: MalformedMessage, ItemLimitExceeded."""
        # Each item takes at least one byte, so a larger count is refused before anything is allocated for it.
        if count > len(self.data) - self.position:
            raise MalformedMessage(f"{count} items reach beyond the end of the message")
        self._item_count += count
        if self._item_count > self._items_max:
            raise ItemLimitExceeded(f"the message has more than {self._items_max} items; split it into several")
