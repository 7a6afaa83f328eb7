"""Stores the records of HTTP requests (protocols/ingest.py), and reports their places or the field at fault.

records     k1: a    k2: b    k1: c          all are checked before any is stored
appends     0: [a, c]    1: [b]              one call, one commit (or one for each leader): all or nothing
placed      0/7      1/3      0/8            in the order of the records
"""

from collections.abc import Iterable, Sequence
from contextlib import ExitStack

from logmq.broker.producing.contents import Content
from logmq.broker.producing.rules import RecordRefused
from logmq.errors import LogMQError, UnknownPartition
from logmq.limits import HTTP_RECORDS_MAX
from logmq.model import Format, TopicMetadata
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import Fault, InvalidInput, field_of
from logmq.protocols.http.records.new_records import FieldNames, nth_record
from logmq.protocols.ingest import ClientOrigin, EncodedRecords, TopicWriter, open_topic
from logmq.security.session import Session
from logmq.storage.engine import Appended, Appending
from logmq.wire.conditions import Condition, Stored
from logmq.wire.http.producing import Placed, Range


class PendingRecords:
    """Records being stored."""

    __slots__ = ("_encoded", "appending")

    def __init__(self, encoded: Sequence[EncodedRecords], appending: Appending) -> None:
        self.appending = appending
        self._encoded = encoded

    @property
    def now_ms(self) -> int:
        """The timestamp of records that came without one."""
        return self._encoded[0].now_ms

    def ranges(self) -> list[Range]:
        """The range of records in each partition, once they are stored. Raises: LogMQError."""
        return [
            Range(
                one.append.partition.index,
                result.first_offset,
                result.first_offset + one.offsets[-1],
                len(one.order),
            )
            for one, result in self._results()
        ]

    def placed(self) -> list[Placed]:
        """The place of each record, in the order of the request, once they are stored. Raises: LogMQError."""
        return places_of(self._results())

    def _results(self) -> list[tuple[EncodedRecords, Appended]]:
        """The result of each append.

        Raises: LogMQError: the first error; a Fault if records at other leaders were stored nevertheless.
        """
        results: list[tuple[EncodedRecords, Appended]] = []
        error: LogMQError | None = None
        for encoded, result in zip(self._encoded, self.appending.result(), strict=True):
            if isinstance(result, LogMQError):
                error = error or result
            else:
                results.append((encoded, result))
        if error is None:
            return results
        stored = sum([len(one.order) for one, _ in results])
        raise Fault(error, stored=stored) if stored else error


def places_of(stored: Iterable[tuple[EncodedRecords, Appended]]) -> list[Placed]:
    """The place of each record, in the order of the request."""
    places: list[tuple[Sequence[int], list[Placed]]] = []
    for one, result in stored:
        partition, first = one.append.partition.index, result.first_offset
        places.append((one.order, [Placed(partition, first + offset) for offset in one.offsets]))
    if len(places) == 1:
        return places[0][1]
    by_number = {number: place for order, group in places for number, place in zip(order, group, strict=True)}
    return [by_number[number] for number in range(len(by_number))]


class RecordWriter:
    """Stores the records of one request, in one call or slice by slice. The topic is created if missing and allowed.

    `partition` is for records that name none. `names` returns the prefix of a record's field names in problems.
    """

    __slots__ = ("_partition", "_writer")

    def __init__(self, context: HttpContext, session: Session, topic_name: str, partition: int | None = None) -> None:
        self._writer = TopicWriter(_origin(context, session), topic_name, context.partitioner, partition)
        self._partition = partition

    async def begin(self, contents: Sequence[Content], names: FieldNames = nth_record) -> PendingRecords:
        """Start to store records, at least one. Raises: Fault, for an invalid record; LogMQError. Nothing is stored."""
        try:
            return PendingRecords(*await self._writer.produce(contents))
        except RecordRefused as refused:
            raise self._fault(refused, names) from None

    async def prepare(
        self, contents: Sequence[Content], names: FieldNames, until_stored: ExitStack
    ) -> list[EncodedRecords]:
        """Check and encode records, at least one, which a transaction will append. Raises: as `begin`."""
        try:
            return await self._writer.prepare(contents, until_stored)
        except RecordRefused as refused:
            raise self._fault(refused, names) from None

    async def store_if(self, contents: Sequence[Content], condition: Condition, names: FieldNames) -> Stored:
        """Store records, at least one, if the condition holds. Raises: Conflict, and as `begin`."""
        try:
            return await self._writer.produce_if(contents, condition)
        except RecordRefused as refused:
            raise self._fault(refused, names) from None

    def _fault(self, refused: RecordRefused, names: FieldNames) -> Fault:
        error, record = refused.cause, names(refused.number)
        if isinstance(error, UnknownPartition):
            return Fault(error, "partition" if error.index == self._partition else f"{record}partition")
        field = field_of(error)
        return Fault(error, f"{record}{field}" if field else record.rstrip(".") or "value")


def _origin(context: HttpContext, session: Session) -> ClientOrigin:
    return ClientOrigin(context.broker, context.clock, session, context.security)


async def topic_for(context: HttpContext, session: Session, name: str) -> TopicMetadata:
    """The topic for a client's records, created if missing and allowed. Raises: LogMQError."""
    return await open_topic(_origin(context, session), name, Format.BATCH)


async def produce_contents(
    context: HttpContext,
    session: Session,
    topic_name: str,
    contents: Sequence[Content],
    *,
    partition: int | None = None,
    names: FieldNames = nth_record,
) -> list[Placed]:
    """Store records, in a topic that is created if missing and allowed.

    `partition` is for records that name none; `names` returns the prefix of field names in problems. All are stored, or
    none. Durability: they survive as the sync mode promises when this returns. Raises: LogMQError.
    """
    check_record_count(len(contents))
    pending = await RecordWriter(context, session, topic_name, partition).begin(contents, names)
    await pending.appending
    return pending.placed()


def check_record_count(count: int) -> None:
    """Check that a request that is not streamed may have so many records. Raises: InvalidInput."""
    if count > HTTP_RECORDS_MAX:
        raise InvalidInput(
            f"a request may have {HTTP_RECORDS_MAX} records, not {count}; send less at a time, or lines of JSON as"
            " application/x-ndjson, which has no size limit",
            "records",
        )
