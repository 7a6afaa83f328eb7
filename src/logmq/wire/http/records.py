"""The calls that read records, and the form in which responses contain them."""

from binascii import a2b_base64
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Raw, Struct, UnsetType, field

from logmq.limits import (
    HTTP_READ_COUNT_MAX,
    HTTP_READ_SIZE_MAX,
    HTTP_READ_TIME_MAX_MS,
    HTTP_SEARCH_MATCHES_MAX,
    HTTP_SEARCH_TEXT_SIZE_MAX,
    LIVE_RATE_MAX,
    MIB,
    PARTITION_COUNT_MAX,
    PLACED_KEYS_MAX,
)
from logmq.model import KeyHash
from logmq.wire.conditions import LastIs, SeenOffsets
from logmq.wire.http.call import Call, Query

Values = Literal["text", "json"]
"""How values are returned: as strings, or as JSON if they are JSON."""
Partition = Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="the number of the partition")]


class Base64(Struct, frozen=True, forbid_unknown_fields=True):
    """Binary data, encoded as base64."""

    base64: bytes


class HeaderAnswer(Struct, frozen=True):
    """One header of a record."""

    name: str
    value: str | Base64 | None


class DecodedAnswer(Struct, frozen=True, omit_defaults=True, gc=False):
    """The decoded key and value. One that could not be decoded is returned as stored, as text or base64."""

    key: Raw
    value: Raw
    key_encoding: str | None = None
    """None for null, as for the value."""
    value_encoding: str | None = None
    key_schema: str | None = None
    """The schema's name and place."""
    value_schema: str | None = None
    key_problem: str | None = None
    """Why it could not be decoded."""
    value_problem: str | None = None


class RecordAnswer(Struct, frozen=True):
    """A stored record: fields are strings if their bytes are UTF-8, else base64."""

    partition: int
    offset: int
    timestamp_ms: int | None
    """None in plain topics, whose records have no timestamp."""
    key: str | Base64 | None
    value: Any
    headers: list[HeaderAnswer]
    size_bytes: int
    """Of key, value and headers."""
    decoded: DecodedAnswer | UnsetType = UNSET
    """If the request asks for it."""


def field_of(data: bytes | None) -> str | Base64 | None:
    """A record's key, value or header as JSON has it: text if its bytes are UTF-8."""
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Base64(data)


def bytes_of(field: str | Base64 | dict[str, str] | None) -> bytes | None:
    """The bytes of a record's key, value or header. A binary value is a `dict`, since its type is any JSON."""
    if isinstance(field, str):
        return field.encode()
    if isinstance(field, dict):
        return a2b_base64(field["base64"])
    return None if field is None else field.base64


class DecodingQuery(Query, frozen=True, kw_only=True):
    """The parameters of all calls that return records."""

    decode: Annotated[bool, Meta(description="whether to add decoded keys and values")] = False
    key_encoding: Annotated[str, Meta(description="overrides the topic's key.encoding, for example msgpack")] | None = (
        None
    )
    value_encoding: (
        Annotated[str, Meta(description="overrides the topic's value.encoding, for example avro:order.avsc")] | None
    ) = None


class ReadQuery(DecodingQuery, frozen=True):
    """Which records to read."""

    partition: Partition = 0
    offset: Annotated[
        str,
        Meta(description="a number, earliest, latest, -10 (the last ten), @ and milliseconds, or an ISO 8601 time"),
    ] = "earliest"
    count: Annotated[int, Meta(ge=1, le=HTTP_READ_COUNT_MAX, description="maximum number of records")] = 100
    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait for records")
    ] = 0
    bytes_max: Annotated[
        int, Meta(ge=1, le=HTTP_READ_SIZE_MAX, description="approximate size limit; at least one record is returned")
    ] = MIB
    values: Annotated[Values, Meta(description="json: values that are JSON are given as JSON")] = "text"


class RecordsAnswer(Struct, frozen=True):
    """Records of a partition, and the offset from which to read the next ones.

    Reading stops at `last_stable_offset`, which is below `log_end_offset` while a transaction is open.
    """

    topic: str
    partition: int
    log_start_offset: int
    last_stable_offset: int
    log_end_offset: int
    records: list[RecordAnswer]
    next_offset: int


class DownloadQuery(Query, frozen=True):
    """Where the record is."""

    partition: Partition = 0


class KeyQuery(DecodingQuery, frozen=True):
    """Where to look, and how to return the value."""

    partition: (
        Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="only this partition; by default all")] | None
    ) = None
    values: Annotated[Values, Meta(description="json: a value that is JSON is given as JSON")] = "text"
    base64: Annotated[bool, Meta(description="whether the key in the path is URL-safe base64, for binary keys")] = False
    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait for the key to have a value")
    ] = 0


SEEN_PATTERN = r"(?:_[0-9]{1,9}-[0-9]{1,18})*"
"""What `seen_suffix` returns."""
_CURSOR_PATTERN = r"^[0-9]{1,9}-[0-9]{1,18}" + SEEN_PATTERN + "$"
_AFTER_PATTERN = r"^[0-9]{1,9}-[0-9]{1,18}(-[0-9]{1,18})?" + SEEN_PATTERN + "$"


class KeyRecordsQuery(DecodingQuery, frozen=True):
    """Which records of a key to read."""

    partition: (
        Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="only this partition; by default all")] | None
    ) = None
    cursor: Annotated[str, Meta(pattern=_CURSOR_PATTERN, description="where to begin: PARTITION-OFFSET")] | None = None
    count: Annotated[int, Meta(ge=1, le=HTTP_READ_COUNT_MAX, description="maximum number of records")] = 1_000
    bytes_max: Annotated[
        int, Meta(ge=1, le=HTTP_READ_SIZE_MAX, description="approximate size limit; at least one record is returned")
    ] = MIB
    values: Annotated[Values, Meta(description="json: values that are JSON are given as JSON")] = "text"
    base64: Annotated[bool, Meta(description="whether the key in the path is URL-safe base64, for binary keys")] = False
    after: (
        Annotated[
            str,
            Meta(
                pattern=_AFTER_PATTERN,
                description="begin after the record with this ETag, without quotes; 412 if it was lost or overtaken",
            ),
        ]
        | None
    ) = None
    position: (
        Annotated[str, Meta(description="follow the key from earliest, latest or the position of the last response")]
        | None
    ) = None
    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll, with position: how long to wait for records")
    ] = 0
    check_after: Annotated[
        bool, Meta(description="with position: false follows from after, even if a late write has overtaken that")
    ] = True


class KeyRecordsAnswer(Struct, frozen=True, omit_defaults=True):
    """Records of a key, oldest first, and the `cursor` for the next ones; null if there are no more."""

    records: list[RecordAnswer]
    next_cursor: str | None
    position: Annotated[str, Meta(description="where a follower continues, in place of next_cursor")] | None = None
    is_caught_up: Annotated[bool, Meta(description="whether a follower now has all records of the key")] = False


def cursor_at(partition: int, offset: int) -> str:
    """The `cursor` of a history that begins here."""
    return f"{partition}-{offset}"


def tag_of(last: LastIs) -> str:
    """A record as `after` names it."""
    time = "" if last.timestamp_ms is None or last.timestamp_ms < 0 else f"-{last.timestamp_ms}"
    others = tuple([(index, offset) for index, offset in last.seen or () if index != last.partition])
    return cursor_at(last.partition, last.offset) + time + seen_suffix(others)


def seen_suffix(seen: SeenOffsets) -> str:
    """The end of a tag or a cursor, such as `_1-4`. It is empty unless a key is written to several partitions."""
    return "".join([f"_{cursor_at(*place)}" for place in seen])


def split_seen(text: str) -> tuple[str, SeenOffsets]:
    """A tag or a cursor without its `seen_suffix`, and what that stands for."""
    head, *places = text.split("_")
    return head, _places_of(places)


def seen_by(page: KeyRecordsAnswer) -> SeenOffsets:
    """What the reader of a page knows of the key's partitions."""
    if page.position is None or page.position == "earliest":
        return split_seen(page.next_cursor or "")[1]
    return _places_of(page.position.split(","))


def position_after(position: str, last: LastIs) -> str:
    """The position of a key's follower once it has got one more record."""
    tags = {} if position == "earliest" else {int(tag.partition("-")[0]): tag for tag in position.split(",")}
    tags[last.partition] = tag_of(last)
    return ",".join(tags.values())


def _places_of(tags: list[str]) -> SeenOffsets:
    return tuple([(int(index), int(offset)) for index, offset, *_ in (tag.split("-") for tag in tags)])


class KeysToPlace(Struct, frozen=True, forbid_unknown_fields=True):
    """Keys that a producer is about to send."""

    keys: Annotated[list[bytes], Meta(max_length=PLACED_KEYS_MAX, description="each in base64")]


class PlacementAnswer(Struct, frozen=True, omit_defaults=True):
    """The partition of each key, and how to place others."""

    partitions: list[int]
    partition_count: int
    partitioner: KeyHash
    has_strays: Annotated[bool, Meta(description="whether some keys are not where the hash leads, so ask for each")]
    version: Annotated[int, Meta(description="changes whenever keys are placed differently")]
    warning: Annotated[str | None, Meta(description="why other producers may place the same keys elsewhere")] = None


class PartitionerAnswer(Struct, frozen=True, omit_defaults=True):
    """The hash of a key that, modulo the number of partitions, is its partition."""

    partitioner: Annotated[
        KeyHash, Meta(description="murmur2 as in Kafka's Java client, crc32 as in librdkafka, fnv1a as in Sarama")
    ]
    boundaries: Annotated[
        list[list[int]], Meta(description="where the partitions ended each time that keys moved")
    ] = []


class SearchQuery(DecodingQuery, frozen=True):
    """What to search for, and where."""

    query: Annotated[str, Meta(min_length=1, max_length=HTTP_SEARCH_TEXT_SIZE_MAX, description="the text to be found")]
    fields: Annotated[str, Meta(description="comma-separated list of key, value and headers")] = field(
        default="key,value,headers", name="in"
    )
    partition: Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="default: all partitions")] | None = None
    offset: Annotated[str, Meta(description="where to begin, as in reading records")] = "earliest"
    until: Annotated[
        int, Meta(ge=0, le=2**63 - 1, description="the offset before which to stop; by default the current end")
    ] = 2**63 - 1
    matches_max: Annotated[int, Meta(ge=1, le=HTTP_SEARCH_MATCHES_MAX, description="maximum number of matches")] = 100
    ignore_case: Annotated[bool, Meta(description="whether to ignore case")] = True


class SearchProgress(Struct):
    """The progress of a search: its offset in the current partition, and its totals."""

    partition: int
    offset: int
    end_offset: int
    scanned_records: int = 0
    scanned_bytes: int = 0
    undecoded_records: int = 0
    """Records that could not be decoded (for example without their schema), and were searched as stored."""


class SearchEnd(Struct, frozen=True):
    """Why a search has ended, and its totals."""

    reason: Literal["end", "matches_max", "stopping"]
    matches: int
    scanned_records: int
    scanned_bytes: int
    undecoded_records: int = 0


class StreamQuery(DecodingQuery, frozen=True):
    """Which records to stream, and at what rate."""

    offset: Annotated[
        str,
        Meta(description="where to begin: a number, earliest, latest, -10 (the last ten), @<ms> or an ISO time"),
    ] = "latest"
    partition: Annotated[int, Meta(ge=0, description="default: all partitions")] | None = None
    values: Annotated[Values, Meta(description="json gives values that are JSON as JSON")] = "text"
    rate_max: (
        Annotated[
            int, Meta(ge=1, le=LIVE_RATE_MAX, description="maximum records per second; the rest is skipped evenly")
        ]
        | None
    ) = None
    after: Annotated[str, Meta(description="the id of the event to continue after, as Last-Event-ID")] | None = None
    key: Annotated[str, Meta(description="only this key, with its history unless offset=latest is given")] | None = None
    base64: Annotated[bool, Meta(description="whether the key is URL-safe base64, for binary keys")] = False


READ_RECORDS = Call("GET", "/topics/{topic}/records", query=ReadQuery, answer=RecordsAnswer)
DOWNLOAD_RECORD: Call[None] = Call("GET", "/topics/{topic}/records/{offset}", query=DownloadQuery)
READ_KEY = Call("GET", "/topics/{topic}/keys/{key}", query=KeyQuery, answer=RecordAnswer)
READ_KEY_RECORDS = Call("GET", "/topics/{topic}/keys/{key}/records", query=KeyRecordsQuery, answer=KeyRecordsAnswer)
PLACE_KEYS = Call("POST", "/topics/{topic}/partitioner", body=KeysToPlace, answer=PlacementAnswer)
SHOW_PARTITIONER = Call("GET", "/topics/{topic}/partitioner", answer=PartitionerAnswer)
SEARCH_RECORDS: Call[None] = Call("GET", "/topics/{topic}/search", query=SearchQuery)
STREAM_RECORDS: Call[None] = Call("GET", "/topics/{topic}/stream", query=StreamQuery)
