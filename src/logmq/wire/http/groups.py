"""The calls for groups: their members, offsets, lag and settings."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from logmq.limits import HTTP_GROUP_OFFSETS_MAX, HTTP_PAGE_GROUPS_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.http.topics import OffsetUnit, OpenTransactionAnswer

GroupType = Literal["classic", "consumer", "share"]
Offset = Annotated[int, Meta(ge=0, le=2**63 - 1)]
PartitionNumber = Annotated[int, Meta(ge=0, le=2**31 - 1)]


class GroupsQuery(Query, frozen=True):
    """Which groups to list."""

    search: Annotated[str, Meta(description="a case-insensitive substring of the name")] = ""
    topic: Annotated[str | None, Meta(description="only groups that read this topic, and their lag in it")] = None
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=HTTP_PAGE_GROUPS_MAX, description="groups in one page")] = HTTP_PAGE_GROUPS_MAX


class GroupJobs(Struct, frozen=True):
    """The sums over the queues of a share group."""

    ready: int
    delayed: int
    waiting: int
    running: int
    failed: int
    worker_count: int
    problem_count: int


class GroupLine(Struct, frozen=True):
    """A group in a list, and what it has yet to read, including partitions without a committed offset.

    `lag_records` is for its batch topics, and an upper bound unless `lag_records_exact`. `lag_bytes` is for its plain
    topics. Each is null if it has no such topic.

    Only a share group has `jobs`. Its `lag_records` counts its unfinished jobs, in topics of either format.
    """

    group: str
    type: GroupType
    state: str
    member_count: int
    topic_count: int
    lag_records: int | None
    lag_records_exact: bool
    lag_bytes: int | None
    jobs: GroupJobs | UnsetType = UNSET
    has_losses: Annotated[bool, Meta(description="whether records were deleted before it had read them")] = False


class GroupPage(Struct, frozen=True):
    """Groups by name; `total` counts all matches, `next` is the next page's `after`."""

    groups: list[GroupLine]
    total: int
    next: str | None


class GroupPartition(Struct, frozen=True):
    """A partition that a member reads."""

    topic: str
    partition: int


class MemberAnswer(Struct, frozen=True):
    """A member of a group, and the partitions it currently reads."""

    member_id: str
    client_id: str
    client_host: str
    instance_id: str | None
    partitions: list[GroupPartition]


class OffsetAnswer(Struct, frozen=True):
    """A group's committed offset in a partition, and its lag.

    `lag` is the distance between offsets, in the topic's `offset_unit`. Like `offset` and `committed_ms`, it is null if
    nothing was committed. `lag_records` or `lag_bytes` is what remains to be read, as for a group in a list.

    `lost` is what was deleted before the group had read it, in the `offset_unit`. The lag does not include it. What
    retention has deleted still counts for an hour after the group has moved past it.
    """

    topic: str
    partition: int
    offset: int | None
    metadata: str
    committed_ms: int | None
    log_start_offset: int
    last_stable_offset: int
    log_end_offset: int
    lag: int | None
    lag_records: int | None
    lag_records_exact: bool
    lag_bytes: int | None
    offset_unit: OffsetUnit
    member_id: str | None
    lost: int = 0


class GroupAnswer(Struct, frozen=True):
    """A group. `protocol` is the method of assigning partitions, `coordinator` the broker that manages the group.

    `offsets` has all partitions of its topics, and the lag is their sum. `damage` says why committed offsets may be
    missing, and is normally null. `operations` are those that the client may use.
    """

    group: str
    type: GroupType
    state: str
    protocol: str
    generation: int
    coordinator: str
    members: list[MemberAnswer]
    offsets: list[OffsetAnswer]
    lag_records: int | None
    lag_records_exact: bool
    lag_bytes: int | None
    open_transactions: list[OpenTransactionAnswer]
    damage: str | None
    operations: list[str]


class OffsetsAnswer(Struct, frozen=True):
    """The offsets that a group has committed."""

    offsets: list[OffsetAnswer]


class NewOffset(Struct, frozen=True, forbid_unknown_fields=True):
    """The offset of the record that a group will read next."""

    topic: str
    partition: PartitionNumber
    offset: Offset


class OffsetChange(NewOffset, frozen=True, forbid_unknown_fields=True, omit_defaults=True, rename={"origin": "from"}):
    """A new offset. With `from`, as the dry run of a reset has returned it, the group must still be at that offset."""

    origin: Offset | UnsetType | None = UNSET
    skip_copies: Annotated[
        bool,
        Meta(description="let a queue skip its copied jobs before an offset that is not after the log's start"),
    ] = False


class NewOffsets(Struct, frozen=True, forbid_unknown_fields=True):
    """Offsets to set; those of other partitions stay."""

    offsets: Annotated[list[OffsetChange], Meta(min_length=1, max_length=HTTP_GROUP_OFFSETS_MAX)]


class Reset(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Where a group will continue in a topic: in one partition, or in all."""

    topic: str
    to: Annotated[
        Offset | str,
        Meta(description="a number, `earliest`, `latest`, `-10` (the last ten), `@` and milliseconds, or an ISO time"),
    ]
    partition: PartitionNumber | None = None
    dry_run: bool = False


class Move(Struct, frozen=True, rename={"origin": "from"}):
    """A group's offset in a partition, before and after; `from` is null if it had none."""

    topic: str
    partition: int
    origin: int | None
    to: int


class ResetAnswer(Struct, frozen=True):
    """The offsets that were changed, or would be."""

    offsets: list[Move]


class OffsetsQuery(Query, frozen=True):
    """Which of a group's offsets to delete."""

    topic: str
    partition: Annotated[PartitionNumber | None, Meta(description="the partition; without it all of the topic's")] = (
        None
    )


class GroupSettingAnswer(Struct, frozen=True):
    """A setting of a group; `source` says whether the group has its own value."""

    name: str
    value: str
    default: str
    source: Literal["group", "default"]
    meaning: str
    allowed: str


class GroupSettingsAnswer(Struct, frozen=True):
    """All settings of a group. Those that begin with `consumer.` are for groups that read logs, the rest for queues."""

    group: str
    settings: list[GroupSettingAnswer]


class GroupSettingsChange(Struct, frozen=True, forbid_unknown_fields=True):
    """Settings to change; null resets a setting."""

    settings: dict[str, str | int | float | bool | None]


LIST_GROUPS = Call("GET", "/groups", query=GroupsQuery, answer=GroupPage)
DESCRIBE_GROUP = Call("GET", "/groups/{group}", answer=GroupAnswer)
DELETE_GROUP: Call[None] = Call("DELETE", "/groups/{group}")
LIST_OFFSETS = Call("GET", "/groups/{group}/offsets", answer=OffsetsAnswer)
SET_OFFSETS = Call("PUT", "/groups/{group}/offsets", body=NewOffsets, answer=OffsetsAnswer)
DELETE_OFFSETS: Call[None] = Call("DELETE", "/groups/{group}/offsets", query=OffsetsQuery)
RESET_OFFSETS = Call("POST", "/groups/{group}/reset", body=Reset, answer=ResetAnswer)
LIST_GROUP_SETTINGS = Call("GET", "/groups/{group}/settings", answer=GroupSettingsAnswer)
ALTER_GROUP_SETTINGS = Call("PATCH", "/groups/{group}/settings", body=GroupSettingsChange, answer=GroupSettingsAnswer)
