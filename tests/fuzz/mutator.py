"""Mutates a corpus. The seed and an input's number determine it, whatever inputs came before."""

import struct
from collections.abc import Callable, Sequence
from random import Random

from tests.fuzz.target import Target

_NUMBERS = (-1, 0, 1, 2, 7, 127, 128, 255, 256, 32767, 65535, 1 << 24, 1 << 30, (1 << 31) - 1, -(1 << 31))
_SIZE_MAX = 8192
_RANDOM_ONE_IN = 20


class Mutator:
    """The inputs of one target."""

    def __init__(self, target: Target, seed: int) -> None:
        self._mend = target.mend
        self._words = target.words
        self._corpus = target.corpus()
        self._seed = seed

    def input(self, number: int) -> bytes:
        """The input of this number."""
        rng = Random(self._seed << 32 | number)
        if rng.randrange(_RANDOM_ONE_IN) == 0:
            return rng.randbytes(rng.choice((0, 1, 4, 16, 64, 500)))
        data = bytearray(rng.choice(self._corpus))
        for _ in range(rng.choice((0, 1, 1, 2, 3, 8))):
            rng.choice(_CHANGES)(data, rng, self._corpus)
        if self._words and rng.random() < 0.3:
            _insert(data, rng, rng.choice(self._words))
        mutated = bytes(data[:_SIZE_MAX])
        return self._mend(mutated, rng) if rng.random() < 0.8 else mutated


def _place(data: bytearray, rng: Random) -> int:
    return rng.randrange(len(data) + 1)


def _insert(data: bytearray, rng: Random, piece: bytes) -> None:
    position = _place(data, rng)
    data[position:position] = piece


def _flip(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    if data:
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)


def _set(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    if data:
        data[rng.randrange(len(data))] = rng.randrange(256)


def _delete(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    position = _place(data, rng)
    del data[position : position + rng.choice((1, 2, 4, 8, 30))]


def _cut(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    del data[_place(data, rng) :]


def _repeat(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    position = _place(data, rng)
    _insert(data, rng, bytes(data[position : position + rng.choice((1, 4, 16, 100))]) * rng.choice((1, 2, 20)))


def _noise(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    _insert(data, rng, rng.randbytes(rng.choice((1, 2, 4, 9))))


def _number(data: bytearray, rng: Random, _: Sequence[bytes]) -> None:
    """A length, count or offset that is wrong in the way that numbers are."""
    number, position = rng.choice(_NUMBERS), _place(data, rng)
    size = rng.choice((2, 4, 8))
    order = rng.choice("<>")
    data[position : position + size] = (
        struct.pack(f"{order}q", number)[-size:] if order == ">" else struct.pack("<q", number)[:size]
    )


def _cross(data: bytearray, rng: Random, corpus: Sequence[bytes]) -> None:
    """The beginning of this and the end of another."""
    other = rng.choice(corpus)
    data[_place(data, rng) :] = other[rng.randrange(len(other) + 1) :]


_CHANGES: list[Callable[[bytearray, Random, Sequence[bytes]], None]] = [
    _flip, _flip, _set, _delete, _cut, _repeat, _noise, _number, _number, _cross,
]  # fmt: skip
