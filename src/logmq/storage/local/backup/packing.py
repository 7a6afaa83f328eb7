"""Putting the bytes of many streams into few objects, so that requests do not grow with the number of partitions."""

from collections.abc import Iterator
from itertools import count
from operator import itemgetter
from typing import NamedTuple, Protocol

from msgspec import Struct

from logmq.limits import BACKUP_PIECE_SIZE
from logmq.model import Octets
from logmq.storage.local.backup.format import Piece, Point, checksum_of, encode_header, pack_name, state_names


class Part(NamedTuple):
    """Bytes of a stream; see `Piece`."""

    stream: int
    position: int
    data: Octets
    offset: int
    is_index: bool


class Pack(Struct, frozen=True):
    """The data of one object."""

    pieces: list[Piece]
    buffers: list[Octets]
    size: int


class Packer:
    """Collects parts until there are enough for an object. For one thread at a time."""

    def __init__(self) -> None:
        self._parts: list[Part] = []
        self.size = 0

    def add(self, part: Part) -> None:
        """Add a part. It may overlap others, and come in any order."""
        self._parts.append(part)
        self.size += len(part.data)

    def take(self) -> Pack:
        """All parts so far, with those of a stream joined where they follow each other."""
        parts, self._parts, self.size = self._parts, [], 0
        pieces, buffers = [], []
        for stream, position, data, offset, is_index in _joined(sorted(parts, key=itemgetter(0, 1))):
            buffers.append(data)
            for start in range(0, len(data), BACKUP_PIECE_SIZE):
                view = memoryview(data)[start : start + BACKUP_PIECE_SIZE]
                crc = checksum_of(view, is_index=is_index)
                pieces.append(Piece(stream, position + start, len(view), crc, -1 if start else offset, is_index))
        return Pack(pieces, buffers, sum(map(len, buffers)))


def _joined(parts: list[Part]) -> Iterator[Part]:
    number = 0
    while number < len(parts):
        first, end = parts[number], parts[number].position
        buffers = []
        while number < len(parts) and (part := parts[number]).stream == first.stream and part.position <= end:
            buffers.append(part.data[end - part.position :])
            end += len(buffers[-1])
            number += 1
        yield first._replace(data=b"".join(buffers))


class Destination(Protocol):
    """The part of `Objects` that uploads need."""

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object of these parts. It is permanent once this returns."""
        ...


class Uploads:
    """Writes the packs and states of one generation."""

    def __init__(self, objects: Destination, generation: int, count_max: int = 1) -> None:
        """`count_max` is how many packs may be written at a time."""
        self.count_max = count_max
        self._objects = objects
        self.generation = generation
        self._numbers = count(1)
        self.new_packs: list[str] = []
        """The names of the packs that were written since tidying last took them."""

    async def put_pack(self, pack: Pack) -> None:
        """Write a pack, unless it is empty."""
        if pack.pieces:
            name = pack_name(self.generation, next(self._numbers), pack.size)
            await self._objects.put(name, encode_header(pieces=pack.pieces), *pack.buffers)
            self.new_packs.append(name)

    async def put_state(self, point: Point) -> None:
        """Write all of a point. Its bytes must be in the backup."""
        data = encode_header([point])
        for name in state_names(point):
            await self._objects.put(name, data)
