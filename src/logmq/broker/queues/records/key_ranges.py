"""Describes the keys of a block of job_index.py in a few numbers, so that a lookup can rule the block out.

Each key has a rank, which grows with time. Most ranks of a block are close together, but a single outlier widens their
range: a uuid of another version or from a wrong clock, or a job that ends late. So a block also has the widest gaps:

    ranks    .        ..:::::..                  .            .
    range    [-------------------------------------------------)
    gaps      [-------)        [-----------------) [----------)

A *gap* here is a range of ranks that no key of the block has.

The gaps are stored as their starts and ends in ascending order, each as 8 bytes, little-endian. They are optional, so
a release that knows only the range reads more blocks, but finds the same messages. This module does no I/O.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import nlargest
from itertools import chain, pairwise
from typing import NamedTuple

from logmq.broker.queues.state.values import Range
from logmq.limits import JOB_INDEX_GAPS_MAX
from logmq.wire.jobs import JobId

_GAP = struct.Struct("<qq")
_PART_COUNT = 8
"""The densest of so many parts of a block shows where its usual keys are, even if most others are outliers."""


def rank_of(key: str | JobId) -> int:
    """A number that grows with time: the milliseconds in a UUID of version 7, or a job's offset."""
    if isinstance(key, str):
        return int(key[:8] + key[9:13], 16)  # the first 48 bits, without the hyphen
    return key.offset


class KeyRanges(NamedTuple):
    """Where the ranks of a block's uuids are, or those of its ids."""

    outer: Range
    """From the lowest rank to just after the highest."""
    gaps: bytes = b""
    """The parts of that range without a rank, in their stored form."""

    @classmethod
    def of(cls, keys: Iterable[str | JobId]) -> KeyRanges:
        """The ranges that cover these keys."""
        ranks = sorted(map(rank_of, keys))
        if not ranks:
            return cls(Range(0, 0))
        gaps = b"".join([_GAP.pack(*gap) for gap in sorted(_useful_gaps(ranks))])
        return cls(Range(ranks[0], ranks[-1] + 1), gaps)

    def ranges_with(self, ranks: Sequence[int]) -> Iterator[Range]:
        """The ranges between the gaps that have any of these ascending ranks."""
        # Two bounds have the same position in `ranks` if no rank is between them.
        if bisect_left(ranks, self.outer.start) == bisect_left(ranks, self.outer.end):
            return

        start = self.outer.start
        gap_after_all = (self.outer.end, self.outer.end)  # so that the loop also covers the range after the last gap
        for gap_start, gap_end in chain(_GAP.iter_unpack(self.gaps), [gap_after_all]):
            if bisect_left(ranks, start) < bisect_left(ranks, gap_start):
                yield Range(start, gap_start)
            start = gap_end


def _useful_gaps(ranks: list[int]) -> list[Range]:
    """The gaps between these ascending ranks that are the most likely to rule the block out."""
    # Among all stretches with an eighth of the ranks, the narrowest shows where the usual keys are.
    part_length = len(ranks) // _PART_COUNT
    spans = [last - first for first, last in zip(ranks, ranks[part_length:], strict=False)]
    densest = ranks[spans.index(min(spans))]
    usual_width = _PART_COUNT * (min(spans) + 1)  # that of a block without outliers

    def usefulness(gap: Range) -> float:
        """A gap's width in relation to its distance from the usual keys, near which other blocks have theirs."""
        distance = min(abs(gap.start - densest), abs(gap.end - densest))
        return (gap.end - gap.start) / (distance + usual_width)

    gaps = [Range(before + 1, after) for before, after in pairwise(ranks) if after - before > usual_width]
    return nlargest(JOB_INDEX_GAPS_MAX, gaps, key=usefulness)
