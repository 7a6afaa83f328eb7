"""Encodes a chunk of a list in columns: the values are written, then checked, and then framed.

The last two steps need no Python code for each value. A step that refuses a value cuts the chunk before that value, and
the later steps go on with what is left. So the error in the end is that of the first wrong value, as if the values had
been encoded one by one.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import repeat
from typing import TYPE_CHECKING, Any

from logmq.api.arguments.values import key_bytes
from logmq.api.codec.conversions import TOO_DEEP, Conversions
from logmq.api.kafka.batches import NULL, VARINTS

if TYPE_CHECKING:
    from logmq.api.codec.json_values import ValueChecks

_DECODED_COUNT = 64
"""So many values are read back at a time. Python reuses the memory of a few dicts, which saves a tenth of the time."""


class Chunk:
    """The encoded `keys` and `values` of the messages before the first wrong one. A tombstone's value is None."""

    def __init__(
        self, conversions: Conversions, values: Sequence[Any], key: Any, *, size_max: int, fixed_size: int
    ) -> None:
        """Take values from the front, up to and including the one with which they have more than `size_max` bytes.

        `key` is that of `send_many`. Each message counts with `fixed_size` beside its key and its value.
        """
        self.keys: list[bytes | None] = []
        self.values: list[Any] = []
        self.size = 0
        """The memory that the messages have taken."""
        self._given = values
        self._error: Exception | None = None

        if set(map(type, values)) == {conversions.exact_type}:
            self._write(conversions.write, key, size_max, fixed_size)
            if conversions.checks is not None:
                self._check(conversions.checks, conversions.read)
        else:  # there are tombstones, or values that may need converting
            self._write(conversions.encode, key, size_max, fixed_size)

    def raise_refusal(self) -> None:
        """Raise the error of the first wrong value or key, if there is one."""
        if self._error is not None:
            try:
                raise self._error
            finally:
                self._error = None  # its traceback leads back here, and that cycle would keep the caller's frames

    def _write(self, write: Callable[[Any], bytes], key: Any, size_max: int, fixed_size: int) -> None:
        """Fill the columns. A key function is called before its value is written, as it may change that value."""
        key_of = key if callable(key) else None
        raw_key = key_bytes(key) if key_of is None else None
        keys = self.keys
        values = self.values
        size = 0
        try:
            for value in self._given:
                if key_of is not None:
                    key = key_of(value)
                    raw_key = key.encode() if type(key) is str and key.isascii() else key_bytes(key)  # spares a call
                try:
                    encoded = None if value is None else write(value)
                except RecursionError:
                    raise TypeError(TOO_DEEP) from None
                keys.append(raw_key)
                values.append(encoded)

                size += len(raw_key or b"") + len(encoded or b"") + fixed_size
                if size > size_max:
                    break
        except Exception as error:
            self._error = error
        self.size = size

    def _check(self, checks: ValueChecks, read: Callable[[bytes], Any]) -> None:
        """The column form of `checks.refuse_loss`."""
        start = 0
        while start < len(self.values):
            part = self.values[start : start + _DECODED_COUNT]
            decoded = self._map(read, part, start=start)
            if len(decoded) < len(part) and isinstance(self._error, ValueError):
                self._error = checks.unreadable(self._error)

            end = start + len(decoded)
            given = list(self._given[start:end])
            try:
                are_equal = checks.are_equal(given, decoded)
            except Exception as error:  # if a value has caused the error, the closer look finds that value
                self._cut(end, error)
                are_equal = False
            if not are_equal:
                self._map(checks.refuse_change, given, decoded, start=start)
            start = end

    def _map(self, step: Callable[..., Any], *columns: list[Any], start: int = 0) -> list[Any]:
        """The results of a step, up to the first value that it refuses. The columns begin at the index `start`."""
        results: list[Any] = []
        try:
            results.extend(map(step, *columns, strict=True))  # which keeps the results before an error
        except RecursionError:
            self._cut(start + len(results), TypeError(TOO_DEEP))
        except Exception as error:
            self._cut(start + len(results), error)
        else:
            if len(results) < len(columns[0]):  # `extend` has taken a validator's error for the end of the values
                self._cut(start + len(results), StopIteration())
        return results

    def _cut(self, count: int, error: Exception) -> None:
        del self.keys[count:]
        del self.values[count:]
        self._error = error


def bodies_of(keys: list[bytes | None], values: list[bytes | None], headers: bytes) -> list[bytes]:
    """The key, value and headers of each message, as they stand in a record."""
    return list(map(b"".join, zip(*_fields(keys), *_fields(values), repeat(headers))))


def _fields(column: list[Any]) -> tuple[Iterable[bytes], Iterable[bytes]]:
    """The encoded length and the bytes of each key or value."""
    if all(column):
        return map(VARINTS.__getitem__, map(len, column)), column
    return [NULL if field is None else VARINTS[len(field)] for field in column], [field or b"" for field in column]
