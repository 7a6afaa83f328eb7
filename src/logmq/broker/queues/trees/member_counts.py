"""The numbers of members by tree, in 20 bytes for each tree, since a backlog may have millions of roots."""

from collections import Counter
from collections.abc import Iterator, Mapping
from struct import Struct

from logmq.broker.queues.state.packed_roots import PACKED_ROOT, pack_root, unpack_root
from logmq.broker.queues.state.packed_table import PackedTable

_NUMBER = Struct("<I")
_ENTRY = Struct(f"<{PACKED_ROOT.format}I")
"""A root, and the number of its tree's members."""


def pack_counts(counts: Mapping[str, int]) -> bytes:
    """Pack numbers of members by root. A root that is no uuid is left out, since no valid header names it."""
    packed_roots = zip(map(pack_root, counts), counts.values(), strict=True)
    return b"".join([_ENTRY.pack(root, count) for root, count in packed_roots if root is not None])


def unpack_counts(packed: bytes) -> Counter[str]:
    """The numbers of members by root in a result of `pack_counts`."""
    return Counter({unpack_root(root): count for root, count in _ENTRY.iter_unpack(packed)})


class MemberCounts:
    """The sum of some results of `pack_counts`. Not thread-safe."""

    def __init__(self) -> None:
        self._table = PackedTable(key_size=PACKED_ROOT.size, value_size=_NUMBER.size)
        """By packed root, the number of members. A tree without members has no entry."""

    def of(self, root: str) -> int:
        """How many members a tree has."""
        packed_root = pack_root(root) if self._table else None  # an empty table saves the packing
        return 0 if packed_root is None else self._count_of(packed_root)

    def packed_roots(self) -> Iterator[list[bytes]]:
        """Yield the packed roots of all trees with members, in steps and in no order."""
        return self._table.keys_in_steps()

    def add(self, packed: bytes) -> None:
        """Add packed counts."""
        for root, count in _ENTRY.iter_unpack(packed):
            self._table.put(root, _NUMBER.pack(self._count_of(root) + count))

    def subtract(self, packed: bytes) -> list[str]:
        """Subtract packed counts that were added before, and return the roots of the trees that have no member left."""
        emptied = []
        for root, count in _ENTRY.iter_unpack(packed):
            if rest := self._count_of(root) - count:
                self._table.put(root, _NUMBER.pack(rest))
            else:
                self._table.remove(root)
                emptied.append(unpack_root(root))
        return emptied

    def _count_of(self, packed_root: bytes) -> int:
        """How many members the tree with this packed root has; 0 if it has no entry."""
        return int.from_bytes(self._table.get(packed_root) or b"", "little")
