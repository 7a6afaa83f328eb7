"""The calls about the broker itself: its description, settings, statistics, health, cluster and backup."""

from typing import Annotated

from msgspec import Meta, Struct

from logmq.wire.cluster_status import ClusterStatus
from logmq.wire.http.call import Call, Query
from logmq.wire.status import BackupStatistics, ClusterEvent, Status


class Disk(Struct, frozen=True):
    """The data directory's file system, and the size of the logs. In a cluster there is none, and sizes are -1."""

    free_bytes: int
    total_bytes: int
    log_size_bytes: int


class Recovery(Struct, frozen=True):
    """What the last start found in the data directory. `clean` means that there was nothing to do."""

    clean: bool
    seconds: float
    replayed_commits: int
    undone_commits: int
    missing_commits: int
    cut_bytes: int
    damaged_ranges: int
    repaired_indexes: int


class Tls(Struct, frozen=True):
    """Whether TLS is optional for clients (`on`) or required (`require`), and when the certificate expires."""

    mode: str
    certificate_expires_ms: int | None


class InCluster(Struct, frozen=True):
    """What this broker of a cluster leads; see `GET /cluster` for the others."""

    lanes_led: int


class BrokerAnswer(Struct, frozen=True):
    """The broker, with counts of the topics that the client may know about; `cluster` is null on local files.

    `connections` are the open ones by protocol, with their `total` and the `max`. `problems` are this broker's lasting
    problems, for clients that may describe the cluster. `features` is empty; clients of 0.15 require the field.
    """

    version: str
    cluster_id: str
    loss_epoch: int
    started_ms: int
    data_dir: str
    sync: str
    address: str
    ready: bool
    status: Status
    topic_count: int
    partition_count: int
    connections: dict[str, int]
    tls: Tls
    disk: Disk
    recovery: Recovery
    cluster: InCluster | None
    backup: BackupStatistics | None
    problems: list[str]
    features: list[str]


class SettingLine(Struct, frozen=True):
    """A setting, with its value and its default as users write them."""

    name: str
    value: str
    default: str
    flag: str
    variable: str
    meaning: str


class SettingsAnswer(Struct, frozen=True):
    """All settings of the broker."""

    settings: list[SettingLine]


class Durations(Struct, frozen=True):
    """A histogram: each bucket is an upper bound in seconds, and how many took at most that long.

    `count` also includes those that took longer than the last bound.
    """

    count: int
    sum: float
    buckets: list[tuple[float, int]]


class StatisticsAnswer(Struct, frozen=True):
    """Counters since the start. Two responses give rates by their difference."""

    time_ms: int
    appends: int
    appended_records: int
    appended_bytes: int
    reads: int
    read_bytes: int
    commits: int
    commit_seconds: Durations
    sync_seconds: Durations
    waiting_bytes: int
    connections: dict[str, int]
    requests: dict[str, int]
    """By protocol."""
    errors: int
    log_size_bytes: int
    disk_free_bytes: int


class StatusAnswer(Struct, frozen=True):
    """The broker's status and the reason for it."""

    status: str
    reason: str


class ClusterBroker(Struct, frozen=True):
    """A live broker. `incarnation` identifies one start of its process; Kafka clients know it by `node_id`."""

    incarnation: str
    address: str
    version: str
    node_id: int | None
    lane_count: int
    problems: list[str]


class ClusterStandby(Struct, frozen=True):
    """A broker that stands by, since the members have not reached it."""

    address: str
    version: str
    reason: str


class ClusterLane(Struct, frozen=True):
    """A lane. `leader` is the incarnation that may commit; `address` is null while that is dead."""

    lane: int
    leader: str
    address: str | None
    term: int
    commits: int


class Backlog(Struct, frozen=True):
    """What this broker has not committed yet."""

    append_calls: int
    bytes: int
    objects: int


class ClusterObjects(Struct, frozen=True):
    """This broker's objects: those needed at its last checkpoint, and how many it has deleted since its start."""

    count: int
    collected: int
    put_bytes: int
    put_retries: int


class ClusterCheckpoint(Struct, frozen=True):
    """This broker's last checkpoint; `age_seconds` is 0 if nothing was committed since."""

    age_seconds: float
    size_bytes: int
    commits_since: int


class ClusterDatabase(Struct, frozen=True):
    """The PostgreSQL database of a cluster. `has_objects` is false if the messages are in a bucket."""

    used_bytes: int
    has_objects: bool


class ClusterAnswer(Struct, frozen=True, omit_defaults=True):
    """`brokers`, `standbys` and `lanes` describe the whole cluster, all other fields the broker that answers.

    `events` are the last deaths, takeovers and the like that it saw, the oldest first.
    """

    cluster_id: str
    brokers: list[ClusterBroker]
    lanes: list[ClusterLane]
    lanes_led: int
    commit_seconds: Durations
    put_seconds: Durations
    transaction_seconds: Durations
    transaction_retries: int
    backlog: Backlog
    objects: ClusterObjects
    checkpoint: ClusterCheckpoint
    events: list[ClusterEvent]
    database: ClusterDatabase | None = None
    standbys: list[ClusterStandby] = []


class ConfirmedRecovery(Struct, frozen=True):
    """What was in doubt after the recovery; empty if none was waiting for confirmation."""

    doubts: list[str]


class CopyQuery(Query, frozen=True):
    """How to name the objects."""

    generation: Annotated[
        int, Meta(ge=1, lt=1 << 20, description="the generation that the client has claimed in its store")
    ] = 1


DESCRIBE_BROKER = Call("GET", "/broker", answer=BrokerAnswer)
LIST_SETTINGS = Call("GET", "/broker/settings", answer=SettingsAnswer)
SHOW_STATISTICS = Call("GET", "/broker/statistics", answer=StatisticsAnswer)
DESCRIBE_CLUSTER = Call("GET", "/cluster", answer=ClusterAnswer)
SHOW_CLUSTER_STATUS = Call("GET", "/cluster/status", answer=ClusterStatus)
CONFIRM_RECOVERY = Call("POST", "/cluster/confirm", answer=ConfirmedRecovery)
DESCRIBE_BACKUP = Call("GET", "/backup", answer=BackupStatistics)
COPY_BROKER: Call[None] = Call("POST", "/backup/copies", query=CopyQuery)
SHOW_HEALTH = Call("GET", "/healthz", answer=StatusAnswer)
SHOW_READINESS = Call("GET", "/readyz", answer=StatusAnswer)
SHOW_METRICS: Call[None] = Call("GET", "/metrics")
