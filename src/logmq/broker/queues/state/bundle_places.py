"""The places of the bundles of one partition. Their ranges ascend, and do not overlap."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.queues.state.values import BundlePlace, Range

type BundlePlaces = tuple[BundlePlace, ...]

_start = attrgetter("start")
_end = attrgetter("end")


def place_from(places: BundlePlaces, offset: int) -> BundlePlace | None:
    """The place whose range has an offset, or else the next place, if there is any."""
    number = bisect_right(places, offset, key=_end)
    return places[number] if number < len(places) else None


def places_in(places: BundlePlaces, span: Range) -> BundlePlaces:
    """The places whose ranges overlap `span`."""
    return places[bisect_right(places, span.start, key=_end) : bisect_left(places, span.end, key=_start)]


def replace_places(places: BundlePlaces, span: Range, new: Sequence[BundlePlace]) -> BundlePlaces:
    """The places with `new` ones in a range. A place that reaches beyond the range keeps its parts outside."""
    if span.start >= span.end:
        return places
    before = list(places[: bisect_left(places, span.start, key=_start)])
    after = list(places[bisect_right(places, span.end, key=_end) :])
    if before and before[-1].end > span.start:
        before[-1] = replace(before[-1], end=span.start)
    if after and after[0].start < span.end:
        after[0] = replace(after[0], start=span.end)
    return (*before, *new, *after)
