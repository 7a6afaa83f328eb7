"""The numbers of a buffer's stored messages. Pickles of `SendError` name this module and class, so both must stay."""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Any


class _Stored(AbstractSet[int]):
    """The numbers below `end` except some, without memory for each."""

    def __init__(self, end: int, excepted: frozenset[int]) -> None:
        self._numbers = range(end)
        self._excepted = excepted

    def __contains__(self, number: object) -> bool:
        return number in self._numbers and number not in self._excepted

    def __iter__(self) -> Iterator[int]:
        return (number for number in self._numbers if number not in self._excepted)

    def __len__(self) -> int:
        return len(self._numbers) - len(self._excepted)

    def __repr__(self) -> str:
        return f"<{len(self)} of the numbers from 0 to {len(self._numbers) - 1}>"

    @classmethod
    def _from_iterable(cls, numbers: Any) -> frozenset[Any]:  # for the operators of a set
        return frozenset(numbers)
