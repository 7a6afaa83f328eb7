"""The lookups of a table, which are the same with and without asyncio: they only read memory."""

from abc import abstractmethod
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from copy import copy
from typing import Any

from logmq.api.arguments.values import bytes_of
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.record import Record
from logmq.api.session.handles import Key, TopicHandle
from logmq.api.tables.replica import Replica
from logmq.runtime.clock import monotonic

_STALE_S = 5.0
"""A table that is well hears from its brokers at least every two seconds."""


def text_of(key: bytes) -> str:
    """A key as `Record.key` shows it."""
    return key.decode("utf-8", "surrogateescape")


class _Decoded[T](Mapping[str, T]):
    """Shows records as keys and typed values."""

    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec

    @abstractmethod
    def _records(self) -> dict[bytes, Record[Any]]:
        """The records by key. Another thread may be changing them, so each use is one operation of the dictionary."""

    def message(self, key: Key) -> Record[T] | None:
        """Return the message that has the key's value, or `None` if the key is not in the table."""
        record = self._records().get(bytes_of(key, "key"))
        return None if record is None else self._codec.typed(copy(record))

    def __getitem__(self, key: Key) -> T:
        if (record := self.message(key)) is None:
            raise KeyError(key)
        return record.value

    def __contains__(self, key: object) -> bool:
        return bytes_of(key, "key") in self._records()

    def __iter__(self) -> Iterator[str]:
        return map(text_of, list(self._records()))

    def __len__(self) -> int:
        return len(self._records())


class _Snapshot[T](_Decoded[T]):
    """The contents of a table at one moment."""

    def __init__(self, codec: ValueCodec, records: dict[bytes, Record[Any]]) -> None:
        super().__init__(codec)
        self._copy = records.copy()

    def _records(self) -> dict[bytes, Record[Any]]:
        return self._copy


class TableMapping[T](_Decoded[T]):
    """What `Table` and `AsyncTable` have in common."""

    def __init__(self, topic: TopicHandle[T]) -> None:
        super().__init__(topic._codec)
        self._topic = topic  # which keeps its client open
        self._replica: Replica | None = None

    def _current(self) -> Replica:
        replica = self._replica
        if replica is None:
            raise RuntimeError("a table is loaded when its with block begins; use: with topic.table() as table")
        return replica

    def _check_unopened(self) -> None:
        if self._replica is not None and not self._replica.is_closed:
            raise RuntimeError("the table is already open")

    def _records(self) -> dict[bytes, Record[Any]]:
        return self._current().contents.records

    @property
    def staleness(self) -> float:
        """The table has all changes that are older than this many seconds. It is below three while all is well."""
        current_s = self._current().current_s
        return monotonic() - current_s

    @property
    def is_stale(self) -> bool:
        """Whether the table may lack changes that are more than five seconds old, or has been closed."""
        return self._current().is_closed or self.staleness > _STALE_S

    def items(self) -> ItemsView[str, T]:
        """Return the keys and values of this moment. Later changes do not affect the result."""
        return _Snapshot[T](self._codec, self._records()).items()

    def values(self) -> ValuesView[T]:
        """Return the values of this moment. Later changes do not affect the result."""
        return _Snapshot[T](self._codec, self._records()).values()

    def copy(self) -> dict[str, T]:
        """Return the contents of this moment as a dictionary. Raises `DecodeError` if a value has the wrong type."""
        return dict(self.items())

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._topic.name!r}, type={self._codec.type_name})"
