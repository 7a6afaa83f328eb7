"""A fuzz target: a parser behind one function that accepts any bytes.

An input is fine if the parser takes it or refuses it with an error that it documents. Any other exception is a bug, and
so is memory that grows with the number of inputs.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from random import Random

CORPUS = Path(__file__).parent / "corpus"


def as_it_is(data: bytes, _: Random) -> bytes:
    """Nothing to mend."""
    return data


@dataclass(frozen=True, slots=True)
class Target:
    """A parser. `opened` yields the function that takes inputs; what it needs lives as long as the context."""

    name: str
    opened: Callable[[], AbstractContextManager[Callable[[bytes], None]]]
    mend: Callable[[bytes, Random], bytes] = as_it_is
    """Sets lengths and checksums right in a mutated input, so that what lies behind them is reached."""
    words: tuple[bytes, ...] = ()
    """Pieces of the language that the mutator puts in."""

    def corpus(self) -> list[bytes]:
        """The inputs that mutation begins with, in a fixed order."""
        return [path.read_bytes() for path in self.corpus_paths()]

    def corpus_paths(self) -> Iterator[Path]:
        """Their files."""
        yield from sorted((CORPUS / self.name).iterdir())
