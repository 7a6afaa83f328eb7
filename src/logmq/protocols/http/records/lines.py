"""Stores a stream of JSON lines: the body is processed slice by slice (slices.py), each of which is one append.

An invalid line ends the request. Records stored before it stay, and the problem document has their number.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import msgspec
from starlette.requests import ClientDisconnect, Request

from logmq.broker.producing.contents import Content
from logmq.errors import LogMQError
from logmq.limits import HTTP_RECORDS_AT_ONCE_MAX
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import Fault, InvalidInput, invalid_input, problem_of
from logmq.protocols.http.records.new_records import advise, contents_of
from logmq.protocols.http.records.producing import PendingRecords, RecordWriter
from logmq.protocols.http.records.slices import LineSplitter, slices_of
from logmq.records.json_input import syntax_problem
from logmq.security.session import Session
from logmq.wire.http.producing import LinesAnswer, NewRecord, Range


class LinesProducer:
    """Appends the slices of one request in order; the next is prepared while one is being committed."""

    def __init__(self, context: HttpContext, session: Session, topic_name: str, partition: int | None) -> None:
        self._writer = RecordWriter(context, session, topic_name, partition)
        self._pending: PendingRecords | None = None
        self._ranges: dict[int, Range] = {}
        self._begun_count = 0
        """Records handed to the broker."""

    @property
    def stored_count(self) -> int:
        """Records that are durable."""
        return sum(each.count for each in self._ranges.values())

    async def add(self, lines: bytes) -> None:
        """Begin to store some complete lines. Raises: LogMQError: these are not stored."""
        few = lines.count(b"\n") <= HTTP_RECORDS_AT_ONCE_MAX
        contents = self._contents_of(lines) if few else await asyncio.to_thread(self._contents_of, lines)
        if not contents:
            return
        await self.finish()
        self._pending = await self._writer.begin(contents, self._name)
        self._begun_count += len(contents)

    async def finish(self) -> LinesAnswer:
        """Wait until all is durable. Raises: LogMQError."""
        if self._pending is not None:
            pending, self._pending = self._pending, None
            await pending.appending
            for added in pending.ranges():
                known = self._ranges.get(added.partition)
                first, count = (added.first_offset, 0) if known is None else (known.first_offset, known.count)
                self._ranges[added.partition] = Range(added.partition, first, added.last_offset, count + added.count)
        ranges = [self._ranges[index] for index in sorted(self._ranges)]
        return LinesAnswer(self.stored_count, ranges)

    def _name(self, index: int) -> str:
        return f"records[{self._begun_count + index}]."

    def _contents_of(self, lines: bytes) -> Sequence[Content]:
        try:
            records = _RECORD.decode_lines(lines)
        except msgspec.DecodeError, RecursionError:
            records = []
        if len(records) != lines.count(b"\n") + (not lines.endswith(b"\n")):
            records = self._one_by_one(lines)
        return contents_of(records, self._name)

    def _one_by_one(self, lines: bytes) -> list[NewRecord]:
        """The records in lines of which some are empty or invalid. Raises: InvalidInput, for the first invalid one."""
        records: list[NewRecord] = []
        for line in lines.split(b"\n"):
            if not line.strip():
                continue
            name = self._name(len(records))
            try:
                records.append(_RECORD.decode(line))
            except msgspec.ValidationError as error:
                found = advise(invalid_input(error))
                raise InvalidInput(str(found), f"{name}{found.field or ''}".rstrip(".")) from None
            except msgspec.DecodeError as error:
                raise InvalidInput(f"the line is not JSON: {syntax_problem(line, error)}", name.rstrip(".")) from None
            except RecursionError:
                raise InvalidInput("the line is nested too deeply", name.rstrip(".")) from None
        return records


_RECORD = msgspec.json.Decoder(NewRecord)


async def produce_lines(
    request: Request, context: HttpContext, session: Session, topic_name: str, partition: int | None
) -> LinesAnswer:
    """Store one record per line, in a topic that is created if missing and allowed.

    Durability: as `produce_contents`. Records before an error stay.
    Raises: Fault, with the number of records stored; ClientDisconnect.
    """
    producer = LinesProducer(context, session, topic_name, partition)
    async with slices_of(request, LineSplitter(), context.config.http_body_size_max_bytes) as slices:
        try:
            while lines := await slices.next():
                await producer.add(b"".join(lines))
            answer = await producer.finish()
        except (LogMQError, ClientDisconnect) as error:
            with suppress(LogMQError):
                await producer.finish()
            if isinstance(error, ClientDisconnect):
                raise
            raise Fault(error, problem_of(error).field, producer.stored_count) from error
    if not answer.count:
        raise InvalidInput("the body has no records")
    return answer
