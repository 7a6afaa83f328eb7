"""The states of idle transactional ids, compressed in blocks. It does no I/O.

Flink takes a new id for each checkpoint of each subtask, and needs the old ones when it recovers: it commits those of
its checkpoint again, and aborts the later ones until it meets one that was never used. So no id is forgotten early.

A block never changes. An id that is used again gets a new row in the table, which hides the one in its block.
"""

import struct
import zlib
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet

import msgspec
from msgspec.structs import replace

from logmq.broker.transactions.transaction import TransactionState
from logmq.runtime.turns import in_turns

_STATES = msgspec.json.Decoder(list[TransactionState])


class Block(msgspec.Struct, frozen=True):
    """The states of some ids, none of which has an open transaction."""

    number: int
    """Later blocks have higher numbers."""
    changed_ms: int
    """The latest of its states."""
    producer_ids: tuple[int, int]
    """The lowest and the highest."""
    hashes: bytes
    """The CRC-32 of each id, big-endian and in ascending order."""
    data: bytes
    """A JSON array of the states, compressed with zlib."""

    @classmethod
    def of(cls, number: int, states: Sequence[TransactionState]) -> Block:
        """A block with these states, at least one."""
        producer_ids = [state.producer_id for state in states]
        hashes = sorted([_hash_of(state.id) for state in states])
        return cls(
            number=number,
            changed_ms=max([state.changed_ms for state in states]),
            producer_ids=(min(producer_ids), max(producer_ids)),
            hashes=struct.pack(f">{len(hashes)}I", *hashes),
            data=zlib.compress(msgspec.json.encode(list(map(as_archived, states)))),
        )

    def states(self) -> list[TransactionState]:
        """Decompress the block, which takes about a millisecond."""
        return _STATES.decode(zlib.decompress(self.data))


class Archive:
    """The blocks of one table. Iterating yields them, the oldest first."""

    def __init__(self) -> None:
        self.size = 0
        """Bytes of all blocks."""
        self.count = 0
        """States in all blocks, including hidden ones."""
        self._blocks: dict[int, Block] = {}
        self._hashes: dict[int, array[int]] = {}

    def __iter__(self) -> Iterator[Block]:
        return iter([self._blocks[number] for number in sorted(self._blocks)])

    def add(self, block: Block) -> None:
        """Add a block. A snapshot repeats those before it, which changes nothing."""
        self.discard(block.number)
        hashes = array("I", [one for (one,) in struct.iter_unpack(">I", block.hashes)])
        self._blocks[block.number] = block
        self._hashes[block.number] = hashes
        self.size += len(block.hashes) + len(block.data)
        self.count += len(hashes)

    def discard(self, number: int) -> None:
        """Remove a block, if it is there."""
        if (block := self._blocks.pop(number, None)) is not None:
            self.size -= len(block.hashes) + len(block.data)
            self.count -= len(self._hashes.pop(number))

    def get(self, id: str) -> TransactionState | None:
        """The last archived state of an id; None if there is none."""
        wanted = _hash_of(id)
        numbers = [
            number
            for number, hashes in self._hashes.items()
            if wanted <= hashes[-1] and hashes[bisect_left(hashes, wanted)] == wanted
        ]
        for number in sorted(numbers, reverse=True):
            for state in self._blocks[number].states():
                if state.id == id:
                    return state
        return None

    async def with_producers(self, producer_ids: AbstractSet[int]) -> list[TransactionState]:
        """The last archived states of ids, as far as they have these producer ids."""
        if not producer_ids:
            return []
        wanted = sorted(producer_ids)
        found: dict[str, TransactionState] = {}
        found_hashes: set[int] = set()

        async for block, hashes in in_turns([(one, self._hashes[one.number]) for one in self], 1):
            lowest, highest = block.producer_ids
            may_have_any = bisect_left(wanted, lowest) < bisect_left(wanted, highest + 1)
            if not may_have_any and found_hashes.isdisjoint(hashes):
                continue
            for state in block.states():
                found.pop(state.id, None)
                if state.producer_id in producer_ids:
                    found[state.id] = state
                    found_hashes.add(_hash_of(state.id))
        return list(found.values())


def as_archived(state: TransactionState) -> TransactionState:
    """A state without its first offsets, which are only ever read from the log (hanging.py)."""
    return replace(state, first_offsets=None)


def _hash_of(id: str) -> int:
    return zlib.crc32(id.encode(errors="surrogatepass"))
