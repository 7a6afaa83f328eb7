"""The calls that list, describe, change, copy and delete topics."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import HTTP_PAGE_TOPICS_MAX
from logmq.model import Format
from logmq.wire.http.call import Call, Query

OffsetUnit = Literal["bytes", "records"]
Position = Annotated[int, Meta(ge=0, le=2**63 - 1)] | str
TopicRole = Literal["jobs", "failed_jobs", "results", "bookkeeping"]


class TopicsQuery(Query, frozen=True):
    """Which topics to list."""

    search: Annotated[str, Meta(description="a case-insensitive substring of the name")] = ""
    internal: Annotated[bool, Meta(description="whether to list the broker's own topics too")] = False
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=HTTP_PAGE_TOPICS_MAX, description="topics in one page")] = 1000
    roles: Annotated[bool, Meta(description="whether to give the `role` of the job queue's own topics")] = False


class EmptyingQuery(Query, frozen=True):
    """Limits a deletion to the records that a description of the topic has counted."""

    before: (
        Annotated[
            str,
            Meta(
                pattern=r"^[0-9]{1,9}:[0-9]{1,19}(,[0-9]{1,9}:[0-9]{1,19})*$",
                description="partitions with their `log_end_offset`, as in `0:17,1:4`; all other records stay",
            ),
        ]
        | None
    ) = None
    created_ms: Annotated[int, Meta(description="the topic's `created_ms`; another topic is refused")] | None = None

    def ends(self) -> dict[int, int] | None:
        """The offsets in `before` by partition."""
        if self.before is None:
            return None
        pairs = [pair.split(":") for pair in self.before.split(",")]
        return {int(partition): int(offset) for partition, offset in pairs}


class TopicLine(Struct, frozen=True):
    """A topic in a list. `record_count` is the number of records that readers see, and null for a plain topic.

    Unless `record_count_exact`, it is an upper bound. `compacted` is null if the client may not see the settings.
    `appended_records` (which includes transaction markers and aborted records) and `appended_bytes` grow with each
    append, so two responses give the rates between them. They may be reset.

    With `roles=true`, `role` says what a topic holds if it exists only for jobs: the `jobs` of tasks, the `failed_jobs`
    or the `results` of a queue, or the `bookkeeping` of workers. It is null for any other topic, and if the client may
    not see the queue's group.
    """

    name: str
    format: Format
    internal: bool
    partition_count: int
    size_bytes: int
    offset_unit: OffsetUnit
    compacted: bool | None
    record_count: int | None
    record_count_exact: bool
    appended_records: int | None
    appended_bytes: int
    role: TopicRole | None = None


class TopicPage(Struct, frozen=True):
    """Topics by name; `total` counts all matches, `next` is the next page's `after`."""

    topics: list[TopicLine]
    total: int
    next: str | None


class NewTopic(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A topic to create; without `partitions` it gets the broker's default number."""

    name: str
    partitions: int | None = None
    format: Format = Format.BATCH
    settings: dict[str, str | int | float | bool] = {}


class TopicChange(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The new number of partitions, and settings to change; null resets a setting."""

    partitions: int | None = None
    settings: dict[str, str | int | float | bool | None] = {}


class PartitionAnswer(Struct, frozen=True):
    """Where a partition begins and ends, its number of records (as for a topic in a list), and its size on disk.

    Readers stop at `last_stable_offset`, which is below `log_end_offset` while a transaction is open.
    """

    partition: int
    log_start_offset: int
    last_stable_offset: int
    log_end_offset: int
    record_count: int | None
    record_count_exact: bool
    size_bytes: int
    segment_count: int


class SettingAnswer(Struct, frozen=True):
    """A setting of a topic; `source` says whether the topic has its own value.

    `default` is the value that applies after a reset. It is null for a setting that LogMQ ignores.
    """

    name: str
    value: str
    source: Literal["topic", "default"]
    meaning: str
    default: str | None = None


class OpenTransactionAnswer(Struct, frozen=True):
    """An open transaction in a partition. Readers see nothing from its `first_offset` on until it ends.

    `transactional_id` is null if the client may not describe it, or no coordinator knows it. Its coordinator aborts it
    `timeout_ms` after `began_ms`. If no coordinator answers for it, `timeout_ms` is null and `began_ms` is the
    timestamp of its first record. `age_ms` is the time since `began_ms` by the broker's clock.
    """

    topic: str
    partition: int
    first_offset: int
    producer_id: int
    transactional_id: str | None
    began_ms: int | None
    age_ms: int | None
    timeout_ms: int | None


class TopicAnswer(Struct, frozen=True):
    """A topic; without settings for clients that may not see them. `operations` are those that the client may use.

    `loss_epoch` changes when the broker may have lost its newest data, as in a restore, and reuses those offsets.
    """

    name: str
    format: Format
    internal: bool
    offset_unit: OffsetUnit
    compacted: bool | None
    created_ms: int
    record_count: int | None
    record_count_exact: bool
    size_bytes: int
    partitions: list[PartitionAnswer]
    open_transactions: list[OpenTransactionAnswer]
    settings: list[SettingAnswer]
    operations: list[str]
    loss_epoch: int


class NewCopy(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, rename={"start": "from"}):
    """What to copy, and where to. A new topic inherits whatever is omitted from the source; null resets a setting."""

    to: str
    start: Annotated[Position, Meta(description="where to begin, as in reading records")] = "earliest"
    until: Annotated[Position, Meta(description="where to stop, in the same form")] = "latest"
    append: Annotated[bool, Meta(description="whether to add the records to a topic that exists")] = False
    partitions: int | None = None
    format: Format | None = None
    settings: dict[str, str | int | float | bool | None] = {}


class CopyProgress(Struct, frozen=True, omit_defaults=True):
    """The progress of a copy: `done` of `total` offsets, and the records and bytes copied so far."""

    done: int
    total: int
    copied_records: int
    copied_bytes: int
    warning: str | None = None


class ConversionProgress(Struct, frozen=True):
    """The progress of a conversion: `done` of `total` offsets."""

    done: int
    total: int


LIST_TOPICS = Call("GET", "/topics", query=TopicsQuery, answer=TopicPage)
CREATE_TOPIC = Call("POST", "/topics", body=NewTopic, answer=TopicAnswer)
DESCRIBE_TOPIC = Call("GET", "/topics/{topic}", answer=TopicAnswer)
ALTER_TOPIC = Call("PATCH", "/topics/{topic}", body=TopicChange, answer=TopicAnswer)
DELETE_TOPIC: Call[None] = Call("DELETE", "/topics/{topic}")
EMPTY_TOPIC: Call[None] = Call("DELETE", "/topics/{topic}/records", query=EmptyingQuery)
COPY_TOPIC = Call("POST", "/topics/{topic}/copies", body=NewCopy, answer=CopyProgress)
CONVERT_TOPIC = Call("POST", "/topics/{topic}/conversion", answer=ConversionProgress)
