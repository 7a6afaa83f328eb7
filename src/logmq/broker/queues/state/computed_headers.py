"""The job headers that workers have computed. A message cannot change, so its queue keeps them beside it."""

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from logmq.broker.queues.state.values import in_pieces
from logmq.records.job_headers import Headers
from logmq.records.records import BatchRecord

_JOBS_PER_ROW = 200

_decode = msgspec.msgpack.Decoder(Headers).decode


class ComputedHeaders:
    """The computed headers of one partition's jobs. Each job's headers are packed, which halves their memory."""

    __slots__ = ("by_offset", "count")

    def __init__(self) -> None:
        self.by_offset: dict[int, bytes] = {}
        self.count = 0
        """The length of `by_offset`. Every fact has this field (`FactValues`)."""

    @staticmethod
    def pack(offset: int, headers: Iterable[tuple[str, bytes | None]]) -> dict[int, bytes]:
        """The stored form of one job's headers."""
        return {offset: msgspec.msgpack.encode(list(headers))}

    def added_to(self, message: BatchRecord) -> BatchRecord:
        """A job's message as if its caller had sent the computed headers; the same object if there are none."""
        if not (computed := self.of(message.offset)):
            return message
        return replace(message, headers=(*computed, *message.headers))

    def of(self, offset: int) -> Headers:
        """The computed headers of a job."""
        packed = self.by_offset.get(offset)
        return () if packed is None else _decode(packed)

    def offsets_in(self, start: int, end: int) -> list[int]:
        """The jobs in `[start, end)` that have computed headers."""
        return [offset for offset in self.by_offset if start <= offset < end]

    def packed(self) -> Iterator[dict[int, bytes]]:
        """The headers of all jobs as they are now, with one piece for each row of a snapshot."""
        return in_pieces(self.by_offset, _JOBS_PER_ROW)

    def update_packed(self, packed: Mapping[int, bytes]) -> None:
        """Add or replace the headers of some jobs."""
        self.by_offset.update(packed)
        self.count = len(self.by_offset)

    def remove(self, offsets: Iterable[int]) -> None:
        """Remove the headers that these jobs have."""
        for offset in offsets:
            self.by_offset.pop(offset, None)
        self.count = len(self.by_offset)
