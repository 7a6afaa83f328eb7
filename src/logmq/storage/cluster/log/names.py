"""Names for the objects that a leader writes in the background, and the markers that let garbage collection find them.

    segments/<incarnation>/<block>/<number>-<log id>-<first offset>-<next offset>          a segment
    segments/<incarnation>/<block>/<number>-<log id>-<first offset>-<next offset>.index    a page of the index
    unswept/<incarnation>/<block>                                                          the marker of a block

An old cluster has too many segments to list them. So they are grouped into blocks of consecutive numbers, each named
after the highest number that it may hold, and only blocks with a marker are listed. The rest of a name says where in
the index to look for the object. In format 2, a segment's name is `segments/<incarnation>/<number>`.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from logmq.limits import CLUSTER_BLOCK_OBJECTS
from logmq.storage.cluster.formats import SEGMENTS, UNSWEPT

PAGE_SUFFIX = ".index"
_NUMBERED = re.compile(r"([a-z]+/)([^/]+)/([0-9]+)")
_IN_BLOCK = re.compile(r"(segments/)([^/]+)/[0-9]+/([0-9]+)-([0-9]+)-([0-9]+)-([0-9]+)(?:\.index)?")
_MARKER = b"\n"

type Put = Callable[[str, bytes], Awaitable[None]]


class Origin(NamedTuple):
    """The broker that wrote an object, and the number that it gave it."""

    kind: str
    incarnation: str
    number: int


class Place(NamedTuple):
    """The offsets of the one log whose index can refer to a segment or page."""

    log_id: int
    first_offset: int
    next_offset: int


def origin_of(name: str) -> Origin | None:
    """The origin of an object; None if LogMQ has not given it this name."""
    match = _NUMBERED.fullmatch(name) or _IN_BLOCK.fullmatch(name)
    return None if match is None else Origin(match[1], match[2], int(match[3]))


def place_of(name: str) -> Place | None:
    """The place of an object in a block; None for any other object."""
    match = _IN_BLOCK.fullmatch(name)
    return None if match is None else Place(int(match[4]), int(match[5]), int(match[6]))


def block_of(marker: str) -> str:
    """The prefix of the objects that a marker stands for."""
    return f"{SEGMENTS}{marker.removeprefix(UNSWEPT)}/"


class ObjectWriter:
    """Names and writes checkpoints, packs, segments and pages. Its users must hold the lock of checkpoints."""

    def __init__(self, incarnation: str, put: Put) -> None:
        self.last_number = 0
        self._incarnation = incarnation
        self._put = put
        self._last_marker = ""
        self._marking = asyncio.Lock()

    def next_name(self, kind: str) -> str:
        """The name of the next checkpoint or pack."""
        self.last_number += 1
        return f"{kind}{self._incarnation}/{self.last_number:012d}"

    def segment_name(self, log_id: int, first_offset: int, next_offset: int) -> str:
        """The name of the next segment, which may hold these offsets of a log and no others."""
        self.last_number += 1
        number = self.last_number
        block = number + (-number % CLUSTER_BLOCK_OBJECTS)
        return f"{SEGMENTS}{self._incarnation}/{block:012d}/{number}-{log_id}-{first_offset}-{next_offset}"

    def page_name(self, log_id: int, first_offset: int, next_offset: int) -> str:
        """The name of the next page, which covers exactly these offsets of a log."""
        return self.segment_name(log_id, first_offset, next_offset) + PAGE_SUFFIX

    async def put(self, name: str, data: bytes) -> None:
        """Write an object, after the marker of its block if it is in one. Raises: NotLeader, Unavailable."""
        if place_of(name) is not None:
            await self._mark(UNSWEPT + name.removeprefix(SEGMENTS).rpartition("/")[0])
        await self._put(name, data)

    async def _mark(self, marker: str) -> None:
        async with self._marking:
            if marker != self._last_marker:
                await self._put(marker, _MARKER)
                self._last_marker = marker
