"""Splits a sequence of records that would be too large for one batch."""

from collections.abc import Iterable, Iterator, Sequence


def runs[Item](items: Sequence[Item], sizes: Iterable[int], size_max: int) -> Iterator[Sequence[Item]]:
    """Runs of `size_max` bytes at most, or of one item that is larger. `sizes` are those of the items."""
    first = run_size = 0
    for number, size in enumerate(sizes):
        run_size += size
        if run_size > size_max and number > first:
            yield items[first:number]
            first = number
            run_size = size
    yield items[first:]
