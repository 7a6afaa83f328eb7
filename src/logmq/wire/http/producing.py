"""The calls that store records."""

from typing import Annotated

from msgspec import Meta, Raw, Struct

from logmq.limits import HTTP_TIMESTAMP_MAX_MS, JOB_DELAY_MAX_MS, JOB_PRIORITY_MAX, PARTITION_COUNT_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.http.records import Base64

NO_TEXT = Raw(b"null")
NO_RECORD = "none"
"""The value of `if_last` which means that the key has no record, or was deleted."""

# pandas writes the integers of a column with missing values as 7.0.
_Partition = Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX)]
_FloatPartition = Annotated[float, Meta(ge=0, lt=PARTITION_COUNT_MAX, multiple_of=1)]
_Timestamp = Annotated[int, Meta(ge=0, le=HTTP_TIMESTAMP_MAX_MS)]
_FloatTimestamp = Annotated[float, Meta(ge=0, le=HTTP_TIMESTAMP_MAX_MS, multiple_of=1)]

DelayTime = Annotated[int, Meta(ge=0, le=JOB_DELAY_MAX_MS, description="queues hand the record out after this time")]
DueTime = Annotated[int, Meta(ge=0, le=HTTP_TIMESTAMP_MAX_MS, description="queues hand the record out at this time")]
DedupId = Annotated[str, Meta(min_length=1, description="queues skip the record if they have recently seen this id")]
Priority = Annotated[
    int, Meta(ge=-JOB_PRIORITY_MAX, le=JOB_PRIORITY_MAX, description="queues hand out higher priorities first")
]


class Header(Struct, frozen=True, forbid_unknown_fields=True):
    """One header of a record; names may be repeated."""

    name: str
    value: str | Base64 | None


class NewRecord(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A record to be stored."""

    value: Annotated[Raw, Meta(description='a string, null, {"base64": ...} or any other JSON, kept as its text')] = (
        NO_TEXT
    )
    key: Annotated[Raw, Meta(description="same form as the value; determines the partition")] = NO_TEXT
    headers: dict[str, str | Base64 | None] | list[Header] | None = None
    partition: _Partition | _FloatPartition | None = None
    timestamp_ms: _Timestamp | _FloatTimestamp | None = None
    base64: Annotated[bytes, Meta(description="the value as bytes, in place of `value`")] | None = None
    delay_ms: DelayTime | None = None
    due_ms: DueTime | None = None
    dedup_id: DedupId | None = None
    priority: Priority | None = None
    offset: Annotated[float, Meta(description="ignored, so that exported records can be sent again")] | None = None
    size_bytes: Annotated[float, Meta(description="ignored, like `offset`")] | None = None
    decoded: Annotated[Raw, Meta(description="ignored, like `offset`")] = NO_TEXT


class NewRecords(NewRecord, frozen=True, forbid_unknown_fields=True):
    """Records to be stored: a list, or the fields of a single one."""

    records: list[NewRecord] | None = None


class ProduceQuery(Query, frozen=True):
    """The partition and the condition for the records; the other parameters are for a body that is itself the value."""

    partition: Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="default for the records")] | None = None
    key: Annotated[str, Meta(description="the record's key, if the body is a raw value")] | None = None
    timestamp_ms: (
        Annotated[int, Meta(ge=0, le=HTTP_TIMESTAMP_MAX_MS, description="the timestamp, if the body is a raw value")]
        | None
    ) = None
    delay_ms: DelayTime | None = None
    due_ms: DueTime | None = None
    dedup_id: DedupId | None = None
    priority: Priority | None = None
    if_last: (
        Annotated[str, Meta(description="store only if this ETag is that of the key's newest record; or `none`")] | None
    ) = None
    if_end: (
        Annotated[int, Meta(ge=0, le=2**63 - 1, description="store only if the partition ends at this offset")] | None
    ) = None


class WebhookQuery(Query, frozen=True):
    """What to keep of a webhook's request besides its body."""

    headers: Annotated[str, Meta(description="the request headers to store, separated by commas")] = ""
    dedup_header: Annotated[str, Meta(description="the request header whose value is the dedup id")] | None = None
    token: Annotated[str, Meta(description="a token of a user who may write the topic, but not read it")] | None = None


class Placed(Struct, frozen=True, gc=False):
    """Where a record is stored."""

    partition: int
    offset: int


class Range(Struct, frozen=True):
    """Records of one request in a partition; others may lie between them."""

    partition: int
    first_offset: int
    last_offset: int
    count: int


class ProducedAnswer(Struct, frozen=True, omit_defaults=True):
    """The partition and offset of each record, in the order of the request."""

    offsets: list[Placed]


class LinesAnswer(Struct, frozen=True, omit_defaults=True):
    """How many records were stored, and where."""

    count: int
    partitions: list[Range]


PRODUCE_RECORDS = Call("POST", "/topics/{topic}/records", query=ProduceQuery, body=NewRecords, answer=ProducedAnswer)
STORE_WEBHOOK = Call[None]("POST", "/topics/{topic}/webhook", query=WebhookQuery)
