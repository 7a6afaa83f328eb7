"""Records to be stored: turns the clients' JSON into bytes.

{"key": "k", "value": {"a": 1}, "headers": {"name": "text"}, "partition": 2, "timestamp_ms": 1700000000000}

"text"               its UTF-8
null, or missing      null
{"base64": "..."}    these bytes
any other JSON       its text, unchanged

Records can be sent as the broker returns them and as `logmq consume` prints them; what else these have is ignored.
"""

import re
from collections.abc import Callable, Sequence

import msgspec
from msgspec import Raw

from logmq.broker.producing.contents import Content, Headers
from logmq.errors import InvalidJobHeader
from logmq.protocols.http.problems import InvalidInput, NotAnObject, UnknownField
from logmq.records.job_headers import DEDUP_ID, DELAY, DUE, PRIORITY, with_due_time
from logmq.records.json_input import MISSING_VALUE, seconds_problem
from logmq.wire.http.producing import NO_TEXT, Header, NewRecord, ProduceQuery
from logmq.wire.http.records import Base64

type FieldNames = Callable[[int], str]
"""Returns the prefix of a record's field names in problems, by the record's number."""


def nth_record(index: int) -> str:
    """Prefix of the field names of a record in a list."""
    return f"records[{index}]."


def only_record(_: int) -> str:
    """Prefix of the field names of a record that is the whole body."""
    return ""


def advise(problem: InvalidInput) -> InvalidInput:
    """Say how to send other JSON, if that is what the decoder found in place of a record."""
    place = _PLACE.fullmatch(problem.field or "")
    if place is not None and place[2] and isinstance(problem, UnknownField):
        name = place[2]
        text = (
            f'a record has no field "{name}", only {", ".join(_NAMES)}; to store this JSON as it is, write it as the'
            f' value: {{"value": {{"{name}": ...}}}}'
        )
    elif place is not None and not place[2] and isinstance(problem, NotAnObject):
        text = 'a record is an object: write other JSON as {"value": ...}'
        if not place[1]:
            text += ', and several records as {"records": [{"value": ...}, ...]}'
    else:
        return problem
    return InvalidInput(text if place[1] else f"{text}; {USE_WEBHOOK}", problem.field)


def is_like_records(body: bytes) -> bool:
    """Whether a body that was sent as a value looks like records in JSON."""
    if not body.lstrip().startswith(b"{"):
        return False
    try:
        names = _OBJECT.decode(body).keys()
    except msgspec.DecodeError, RecursionError:
        return False
    return names <= {*_NAMES, "records"} and not names.isdisjoint({"value", "records"})


def contents_of(records: Sequence[NewRecord], names: FieldNames = nth_record) -> list[Content]:
    """The contents of the records, in order. Raises: InvalidInput."""
    contents: list[Content] = []
    try:
        for record in records:
            key, headers, partition, timestamp_ms = record.key, record.headers, record.partition, record.timestamp_ms
            pairs = _headers_of(headers) if headers else ()
            if record.delay_ms is not None or record.due_ms is not None or record.dedup_id or record.priority:
                pairs += job_headers(record)
            raw_key = None if key is NO_TEXT else _bytes_of(key, "key")
            if record.value is NO_TEXT and record.base64 is None:
                raise InvalidInput(MISSING_VALUE, "value")
            if timestamp_ms is not None and record.offset is None:  # an export keeps whatever time it has
                check_timestamp(timestamp_ms)
            contents.append(
                Content(
                    _bytes_of(record.value, "value") if record.base64 is None else _only_base64(record),
                    raw_key,
                    pairs,
                    None if partition is None else int(partition),
                    None if timestamp_ms is None else int(timestamp_ms),
                )
            )
    except InvalidInput as error:
        raise InvalidInput(str(error), f"{names(len(contents))}{error.field}") from None
    return contents


def check_timestamp(timestamp_ms: float) -> None:
    """Refuse a timestamp that seems to be in seconds. Raises: InvalidInput."""
    if problem := seconds_problem(timestamp_ms):
        raise InvalidInput(problem, "timestamp_ms")


def job_headers(given: NewRecord | ProduceQuery) -> Headers:
    """The headers that the fields for queues stand for. Raises: InvalidInput."""
    headers: Headers = ()
    for field, name, text in (
        ("delay_ms", DELAY, None if given.delay_ms is None else f"{given.delay_ms}ms"),
        ("due_ms", DUE, None if given.due_ms is None else str(given.due_ms)),
        ("dedup_id", DEDUP_ID, given.dedup_id),
        ("priority", PRIORITY, str(given.priority) if given.priority else None),
    ):
        if text is not None:
            headers += ((name, text.encode()),)
            try:
                with_due_time(headers, 0)
            except InvalidJobHeader as error:
                raise InvalidInput(str(error), field) from None
    return headers


def _bytes_of(given: Raw, field: str) -> bytes | None:
    """The bytes that a JSON text stands for. It is known to be valid JSON and UTF-8, without lone surrogates."""
    text = bytes(given)
    match text[:1]:
        case b'"':
            return text[1:-1] if b"\\" not in text else _STRING.decode(text).encode()
        case b"n":
            return None
        case b"{" if b'"base64"' in text:
            return _binary(text, field)
    return text


def _only_base64(record: NewRecord) -> bytes | None:
    if record.value is not NO_TEXT:
        raise InvalidInput('a record has a "value" or "base64", not both', "base64")
    return record.base64


def _binary(text: bytes, field: str) -> bytes:
    """The bytes of an object whose only field is `base64`; the text of any other object."""
    if _OBJECT.decode(text).keys() != {"base64"}:
        return text
    try:
        return _BASE64.decode(text).base64
    except msgspec.DecodeError:
        raise InvalidInput(
            'this is not base64: use letters, digits, "+" and "/" in groups of four, padded with "="',
            f"{field}.base64",
        ) from None


def _headers_of(given: dict[str, str | Base64 | None] | list[Header]) -> Headers:
    pairs = given.items() if isinstance(given, dict) else [(header.name, header.value) for header in given]
    return tuple([(name, _header_value(value)) for name, value in pairs])


def _header_value(value: str | Base64 | None) -> bytes | None:
    if isinstance(value, str):
        return value.encode()
    return None if value is None else value.base64


USE_WEBHOOK = "a body that you cannot change is stored as it is by POST /topics/{topic}/webhook"
_NAMES = ("value", "key", "headers", "partition", "timestamp_ms", "delay_ms", "due_ms", "dedup_id", "priority")
_PLACE = re.compile(r"(records\[\d+\]\.?)?([^.\[]*)")
"""A record's place in the body, and the name of one of its fields."""
_STRING = msgspec.json.Decoder(str)
_OBJECT = msgspec.json.Decoder(dict[str, Raw])
_BASE64 = msgspec.json.Decoder(Base64)
