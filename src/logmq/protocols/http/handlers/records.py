"""Records: produce in any of the formats, read, wait, download."""

import asyncio

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.consuming.chunks import wait_to_read
from logmq.broker.consuming.reading import find_records, from_earliest
from logmq.broker.consuming.records import NO_TIME, RecordPage
from logmq.broker.producing.contents import Content
from logmq.errors import OffsetOutOfRange
from logmq.limits import (
    HTTP_RECORDS_AT_ONCE_MAX,
    HTTP_SLICE_SIZE,
)
from logmq.model import Format, TopicPartition
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput, NoRecord, UnsupportedMediaType
from logmq.protocols.http.records.conditions import Precondition, etag_header, precondition_of
from logmq.protocols.http.records.lines import produce_lines
from logmq.protocols.http.records.new_records import (
    FieldNames,
    advise,
    check_timestamp,
    contents_of,
    is_like_records,
    job_headers,
    nth_record,
    only_record,
)
from logmq.protocols.http.records.offsets import EARLIEST, LATEST, resolve_offset
from logmq.protocols.http.records.producing import RecordWriter, check_record_count, produce_contents, topic_for
from logmq.protocols.http.records.stored_records import answers_of, view_of
from logmq.protocols.http.requests.bodies import (
    JSON,
    answer_json,
    body_of,
    check_object_count,
    decoded,
    media_type_of,
    query_of,
    utf8_of,
)
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect, wait_for_client
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.records.records import BatchRecord
from logmq.runtime.transit import Share
from logmq.security.access import Operation, ResourceType
from logmq.wire.conditions import EndsAt, LastIs
from logmq.wire.http.producing import (
    NO_TEXT,
    NewRecord,
    NewRecords,
    Placed,
    ProducedAnswer,
    ProduceQuery,
)
from logmq.wire.http.records import (
    DownloadQuery,
    ReadQuery,
    RecordsAnswer,
)

NDJSON = "application/x-ndjson"
BYTES = "application/octet-stream"
_LINES = frozenset({NDJSON, "application/ndjson", "application/jsonl"})
_FORM = "application/x-www-form-urlencoded"
"""The type that curl declares for a body by default."""
_FORM_WITH_FILES = "multipart/form-data"
_UNDECLARED_RECORDS = (
    "the body looks like records, but has no type; to store it as records, send Content-Type: application/json, as curl"
    " --json does, and to store it as one value, Content-Type: application/octet-stream"
)


# -- producing -------------------------------------------------------------------------------------------------------


async def produce_records(request: Request) -> Response:
    """Store records; with a condition, only if it holds. They are as durable as the sync mode promises."""
    query, context, topic = query_of(request, ProduceQuery), context_of(request), request.path_params["topic"]
    kind = media_type_of(request)
    if kind == _FORM_WITH_FILES:
        raise UnsupportedMediaType(
            "a form with files is not stored: send the file itself, as with curl --data-binary @FILE", "content-type"
        )
    precondition = precondition_of(request, query)
    if kind != JSON and kind not in _LINES:
        return await _produce_value(request, query, kind, precondition)
    for name in ("key", "timestamp_ms", "delay_ms", "due_ms", "dedup_id", "priority"):
        if getattr(query, name) is not None:
            raise InvalidInput("with a JSON body, set this in the record instead of in the URL", name)
    if kind in _LINES:
        if precondition is not None:
            raise InvalidInput("lines are stored as they arrive; with a condition, send JSON", precondition.name)
        return answer_json(await produce_lines(request, context, session_of(request), topic, query.partition))
    body = await body_of(request)
    is_small = len(body) <= HTTP_SLICE_SIZE and body.count(b"{") <= HTTP_RECORDS_AT_ONCE_MAX
    contents, names = _contents_in(body) if is_small else await asyncio.to_thread(_contents_in, body)
    return await _store(request, contents, names, query.partition, precondition)


async def _store(
    request: Request,
    contents: list[Content],
    names: FieldNames,
    partition: int | None,
    precondition: Precondition | None,
) -> Response:
    context, session, topic = context_of(request), session_of(request), request.path_params["topic"]
    if precondition is None:
        placed = await produce_contents(context, session, topic, contents, partition=partition, names=names)
        return answer_json(ProducedAnswer(placed))

    condition = precondition.for_records(contents)
    partitions = {partition if content.partition is None else content.partition for content in contents}
    if len(partitions) > 1:
        raise InvalidInput("with a condition, all records must go to the same partition", "partition")
    stored = await RecordWriter(context, session, topic, partitions.pop()).store_if(contents, condition, names)

    placed = [Placed(stored.partition, offset) for offset in stored.offsets]
    headers = {}
    if not isinstance(condition, EndsAt):
        seen = stored.seen_after(condition)
        last = LastIs(condition.key, stored.partition, stored.offsets[-1], stored.timestamp_ms, seen)
        headers = etag_header(context.broker, topic, last)
    return answer_json(ProducedAnswer(placed), headers=headers)


def _contents_in(body: bytes) -> tuple[list[Content], FieldNames]:
    """The records of a JSON body, and the prefixes of their field names in problems. Raises: InvalidInput."""
    body = utf8_of(body)
    check_object_count(body)
    try:
        given = decoded(body, _NEW_RECORDS)
    except InvalidInput as error:
        raise advise(error) from None
    if given.records is None:
        if given.value is NO_TEXT and given.base64 is None:
            raise InvalidInput('the body has neither "records" nor a "value"; a record without one has "value": null')
        return contents_of([given], only_record), only_record
    if _has_fields(given):
        raise InvalidInput('the fields of a record belong inside "records", not beside it')
    if not given.records:
        raise InvalidInput("there are no records", "records")
    check_record_count(len(given.records))
    return contents_of(given.records), nth_record


def _has_fields(given: NewRecord) -> bool:
    others = (given.headers, given.partition, given.timestamp_ms, given.base64)
    job_fields = (given.delay_ms, given.due_ms, given.dedup_id, given.priority)
    return given.value is not NO_TEXT or given.key is not NO_TEXT or others + job_fields != (None,) * 8


async def _produce_value(
    request: Request, query: ProduceQuery, kind: str, precondition: Precondition | None
) -> Response:
    """Store the body as a value. Its type becomes a header, except in plain topics, which store only values."""
    context, body = context_of(request), await body_of(request)
    session = session_of(request)
    is_declared = kind not in {"", _FORM}
    if not is_declared and len(body) <= HTTP_SLICE_SIZE and is_like_records(body):
        raise InvalidInput(_UNDECLARED_RECORDS)
    if query.timestamp_ms is not None:
        check_timestamp(query.timestamp_ms)

    topic = await topic_for(context, session, request.path_params["topic"])
    kept = is_declared and topic.format is Format.BATCH
    headers = (("content-type", request.headers["content-type"].encode("latin-1")),) if kept else ()
    content = Content(
        body,
        None if query.key is None else query.key.encode(),
        (*headers, *job_headers(query)),
        timestamp_ms=query.timestamp_ms,
    )
    return await _store(request, [content], only_record, query.partition, precondition)


# -- reading ---------------------------------------------------------------------------------------------------------


async def read_records(request: Request) -> Response:
    """Read records from an offset on; with a timeout, wait for new ones if there are none."""
    with Share(context_of(request).broker.transit.answers) as share:
        return await _read_records(request, share)


async def _read_records(request: Request, share: Share) -> Response:
    query, context = query_of(request, ReadQuery), context_of(request)
    kind, view = negotiate_type(request, (JSON, NDJSON, BYTES)), view_of(query, query.values)
    partition = TopicPartition(request.path_params["topic"], query.partition)
    topic = context.broker.topics.check_partition(partition)
    if query.offset == LATEST and not query.timeout_ms:
        await context.broker.sync_acknowledged([partition])
    offset = await resolve_offset(context, partition, query.offset)
    count = 1 if kind == BYTES else query.count

    async def find(start: int) -> RecordPage:
        size_max = await wait_to_read(context.broker, share, partition, start, query.bytes_max)
        return await find_records(context.broker, partition, start, count, size_max)

    async def find_acknowledged(start: int) -> RecordPage:
        """If the page ends only because the next records wait for the sync interval, sync and read it again."""
        end = context.broker.acknowledged_end(partition)
        visible_end = context.broker.records.bounds(partition).last_stable_offset
        page = await find(start)
        if len(page.records) == count or not visible_end <= page.next_offset < end:
            return page
        share.release()
        await context.broker.sync_acknowledged([partition])
        return await find(start)

    find_first = find_acknowledged if context.broker.has_sync_interval and not query.timeout_ms else find
    found = await (from_earliest(offset, find_first) if query.offset == EARLIEST else find_first(offset))
    deadline = asyncio.get_running_loop().time() + query.timeout_ms / 1000
    while not found.records and (left_s := deadline - asyncio.get_running_loop().time()) > 0:
        share.release()
        if not await wait_for_client(request, context.broker.records.wait_any({partition: found.next_offset}, left_s)):
            break
        # The right may have been revoked meanwhile.
        access_of(request).require(Operation.READ, ResourceType.TOPIC, partition.topic)
        found = await find(found.next_offset)
    if kind == BYTES:
        return _answer_value(partition, found)
    async with cancel_on_disconnect(context, request.receive):
        records = await answers_of(context, topic, partition.index, found.records, view)
    if kind == NDJSON:
        return Response(_encode_lines(records), headers=_places(partition, found.next_offset), media_type=NDJSON)
    bounds = context.broker.records.bounds(partition)
    return answer_json(
        RecordsAnswer(
            partition.topic,
            partition.index,
            bounds.log_start_offset,
            bounds.last_stable_offset,
            log_end_offset=bounds.high_watermark,
            records=records,
            next_offset=found.next_offset,
        )
    )


def _answer_value(partition: TopicPartition, found: RecordPage) -> Response:
    """Only the value of the first record; 204 if there is none."""
    if not found.records:
        return Response(status_code=204, headers=_places(partition, found.next_offset))
    record = found.records[0]
    return Response(record.value or b"", headers=_places(partition, found.next_offset, record), media_type=BYTES)


def _places(partition: TopicPartition, next_offset: int, record: BatchRecord | None = None) -> dict[str, str]:
    headers = {"LogMQ-Partition": str(partition.index), "LogMQ-Next-Offset": str(next_offset)}
    if record is not None:
        headers["LogMQ-Offset"] = str(record.offset)
        if record.timestamp_ms != NO_TIME:
            headers["LogMQ-Timestamp"] = str(record.timestamp_ms)
        if record.value is None:
            headers["LogMQ-Value"] = "null"
    return headers


async def download_record(request: Request) -> Response:
    """Download the value of the record at an offset, to be saved as a file."""
    query, context = query_of(request, DownloadQuery), context_of(request)
    partition = TopicPartition(request.path_params["topic"], query.partition)
    context.broker.topics.check_partition(partition)
    offset = _offset_in(request.path_params["offset"])
    await context.broker.make_visible(partition, offset)
    try:
        with Share(context.broker.transit.answers) as share:
            await wait_to_read(context.broker, share, partition, offset, 1)
            found = await find_records(context.broker, partition, offset, 1, 1)
    except OffsetOutOfRange as error:
        raise NoRecord(str(error), "offset") from None
    if not found.records or found.records[0].offset != offset:
        raise NoRecord(f"there is no record at exactly offset {offset} of {partition}", "offset")
    answer = _answer_value(partition, found)
    name = f"{partition.topic}-{partition.index}-{offset}.bin"
    answer.headers["Content-Disposition"] = f'attachment; filename="{name}"'
    return answer


def _offset_in(text: str) -> int:
    if text.isascii() and text.isdigit() and len(text) < 20:
        return int(text)
    raise InvalidInput(f"{text[:40]!r} is not an offset: use a number", "offset")


_NEW_RECORDS = msgspec.json.Decoder(NewRecords)
_encode_lines = msgspec.json.Encoder().encode_lines
