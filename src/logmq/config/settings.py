"""The one table of the broker's settings, each with its kind, default and meaning."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

from msgspec import Struct

from logmq.config import kinds
from logmq.config.kinds import SettingKind
from logmq.config.listen_address import ListenAddress
from logmq.config.quantities import DAY, HOUR, MINUTE, SECOND
from logmq.config.sync_mode import SYNC_ALWAYS, SyncMode
from logmq.limits import (
    GIB,
    JOB_ATTEMPTS_MAX,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOBS_RUNNING_MAX,
    JOURNAL_FIRST_FILE_SIZE,
    KIB,
    MEMORY_AMPLE_SIZE,
    MEMORY_SIZE_MIN,
    MIB,
    PARTITION_COUNT_MAX,
    SCHEDULES_MAX,
    TRANSACTION_TIMEOUT_MAX_MS,
    TRANSACTIONAL_ID_RETENTION_MS,
)

_ROWS: list[tuple[Any, SettingKind[Any], str]] = []
"""Default, kind and meaning of each field of `Config`, in their order."""


def _setting[T](default: T, kind: SettingKind[T], meaning: str) -> T:
    _ROWS.append((default, kind, meaning))
    return default


class Config(Struct, frozen=True):
    """The broker's settings; `Config()` holds the defaults. Times in milliseconds, sizes in bytes."""

    host: str = _setting("127.0.0.1", kinds.HOST, "address to listen on; 0.0.0.0 listens on all interfaces")
    port: int = _setting(8080, kinds.number(0, 65535), "TCP port to listen on; 0 picks a free port")
    listen: tuple[ListenAddress, ...] = _setting(
        (), kinds.LISTEN, "additional addresses to listen on, each for all protocols or for only one"
    )
    advertise: tuple[str, int] | None = _setting(
        None,
        kinds.ADVERTISE,
        "address that Kafka clients are told to connect to; with none, the address that they used",
    )
    node_id: int = _setting(
        0,
        kinds.number(0, 2**31 - 1),
        "broker id that Kafka clients see; ignored in a cluster, which assigns its own ids",
    )
    tls: str = _setting(
        "auto",
        kinds.choice("auto", "off", "on", "require"),
        "whether TLS is optional (on) or mandatory (require); auto means on if tls_cert is set",
    )
    tls_cert: Path | None = _setting(None, kinds.FILE, "PEM file with the broker's certificate and its chain")
    tls_key: Path | None = _setting(
        None, kinds.FILE, "PEM file with the unencrypted private key; with none, the key is read from tls_cert"
    )
    tls_client_ca: Path | None = _setting(
        None,
        kinds.FILE,
        "PEM file of CAs for mutual TLS; every TLS client must present a certificate signed by one of them",
    )
    authentication: str = _setting(
        "auto",
        kinds.choice("auto", "off", "required"),
        "whether clients must log in; with off, anyone who can connect has full access. auto is off, but refuses"
        " superusers and access rules",
    )
    initial_root_password: str | None = _setting(
        None, kinds.PASSWORD, "if there are no users, create the superuser root with it; use the variable, not the flag"
    )
    superusers: tuple[str, ...] = _setting(
        (), kinds.PRINCIPALS, "users and client certificate subjects that have all permissions"
    )
    allow_everyone_if_no_acl: bool = _setting(
        False, kinds.BOOLEAN, "whether all users may access resources that no access rule covers"
    )
    insecure: bool = _setting(False, kinds.SWITCH, "allow listening on a network address without authentication")
    login_lifetime_ms: int = _setting(12 * HOUR, kinds.duration(SECOND), "how long a login to the web console lasts")
    metrics_public: bool = _setting(
        False, kinds.BOOLEAN, "whether /metrics can be read without logging in when authentication is required"
    )
    data_dir: Path = _setting(
        Path("data"), kinds.DIRECTORY, "directory for all data; only one broker can use it at a time"
    )
    cluster: str | None = _setting(
        None, kinds.ADDRESS, "cluster to join, as postgresql://... or etcd://...; data_dir is then not used"
    )
    objects: str | None = _setting(
        None,
        kinds.ADDRESS,
        "object store of the cluster, such as s3://bucket/path or file:///shared; optional with PostgreSQL",
    )
    backup: str | None = _setting(
        None, kinds.BACKUP, "where to keep a continuous backup, such as s3://bucket/path; see docs/running/backups.md"
    )
    backup_restore: bool = _setting(False, kinds.SWITCH, "restore the backup at startup if data_dir is empty")
    backup_takeover: bool = _setting(
        False, kinds.SWITCH, "let a restored or copied data_dir take the backup over from its broker; for one start"
    )
    backup_protect: bool = _setting(
        False, kinds.SWITCH, "never take the backup over, even with backup_restore or backup_takeover"
    )
    backup_fence: bool = _setting(
        True, kinds.SWITCH, "refuse writes and fail the readiness check once another broker has taken the backup over"
    )
    backup_interval_ms: int = _setting(SECOND, kinds.duration(10), "interval between uploads to the backup")
    backup_retention_ms: int = _setting(
        DAY, kinds.duration(0), "how far back in time the backup can be restored; older history is deleted"
    )
    sync: SyncMode = _setting(
        SYNC_ALWAYS, kinds.SYNC, "when writes are flushed to disk (fsync); see docs/reference/guarantees.md"
    )
    retention_ms: int | None = _setting(None, kinds.RETENTION_TIME, "age after which old segments are deleted")
    retention_bytes: int | None = _setting(
        None, kinds.RETENTION_SIZE, "size per partition above which the oldest segments are deleted"
    )
    segment_size_bytes: int = _setting(GIB, kinds.SEGMENT_SIZE, "size at which a log starts a new segment")
    segment_ms: int = _setting(7 * DAY, kinds.SEGMENT_TIME, "age at which a log starts a new segment")
    message_size_max_bytes: int = _setting(MIB, kinds.MESSAGE_SIZE, "maximum size of a message")
    message_timestamp_type: str = _setting(
        "CreateTime",
        kinds.TIMESTAMP_TYPE,
        "whether a record's timestamp is set by its producer (CreateTime) or by the broker (LogAppendTime)",
    )
    message_timestamp_before_max_ms: int = _setting(
        kinds.INT64_MAX,
        kinds.TIME_DIFFERENCE,
        "how far in the past a record's timestamp may be",
    )
    message_timestamp_after_max_ms: int = _setting(
        HOUR, kinds.TIME_DIFFERENCE, "how far in the future a record's timestamp may be"
    )
    cleanup_policy: str = _setting(
        "delete",
        kinds.CLEANUP_POLICY,
        "whether old records are deleted by retention (delete), reduced to the latest of each key (compact), or both",
    )
    delete_retention_ms: int = _setting(
        DAY, kinds.COMPACTION_AGE, "how long compaction keeps tombstones (records with a null value)"
    )
    min_compaction_lag_ms: int = _setting(0, kinds.COMPACTION_AGE, "minimum age of a record before it can be compacted")
    max_compaction_lag_ms: int = _setting(
        kinds.INT64_MAX,
        kinds.COMPACTION_LAG,
        "age after which records are compacted even if the dirty ratio is not reached",
    )
    min_cleanable_dirty_ratio: str = _setting(
        "0.5", kinds.RATIO, "fraction of a log that must be uncompacted before it is compacted again"
    )
    compression_type: str = _setting(
        "producer",
        kinds.choice("producer", "uncompressed", "zstd", "lz4", "snappy", "gzip"),
        "codec of newly stored batches; producer stores them as they arrive. It has no effect on plain topics",
    )
    compression_gzip_level: int = _setting(-1, kinds.level(-1, 9), "level at which the broker compresses with gzip")
    compression_lz4_level: int = _setting(9, kinds.level(1, 17), "level at which the broker compresses with lz4")
    compression_zstd_level: int = _setting(
        3, kinds.level(-131072, 22), "level at which the broker compresses with zstd"
    )
    key_hash: str = _setting(
        "auto",
        kinds.KEY_HASH,
        "hash that chooses a key's partition: murmur2 (Java), crc32 (librdkafka), fnv1a (Sarama), or auto to follow"
        " other producers",
    )
    topic_purpose: str = _setting(
        "auto",
        kinds.TOPIC_PURPOSE,
        "whether a topic that is named like a result topic of Celery or Django is one, and so may use the disk reserve",
    )
    key_encoding: str = _setting("auto", kinds.ENCODING, "how keys are decoded for display; see docs/events/schemas.md")
    value_encoding: str = _setting(
        "auto", kinds.ENCODING, "how values are decoded for display; see docs/events/schemas.md"
    )
    schema_registry: str | None = _setting(
        None, kinds.SITE, "URL of a schema registry to decode records with, instead of the built-in one"
    )
    schema_registry_ca: Path | None = _setting(
        None, kinds.FILE, "PEM file of CAs for verifying the schema registry; with none, the system's CAs"
    )
    schema_dir: Path | None = _setting(
        None, kinds.OPTIONAL_DIRECTORY, "directory with the schema files that key_encoding and value_encoding refer to"
    )
    topics: tuple[str, ...] = _setting(
        (), kinds.TOPICS, "topics to create at the start if they are missing; existing ones are never changed"
    )
    partition_count: int = _setting(
        1, kinds.number(1, PARTITION_COUNT_MAX), "default number of partitions of a new topic"
    )
    auto_create_topics: bool = _setting(
        True, kinds.BOOLEAN, "whether sending to a topic that does not exist creates it"
    )
    connections_max: int = _setting(10_000, kinds.number(1, 1_000_000), "maximum number of open connections")
    connections_per_address_max: int | None = _setting(
        None, kinds.limit(kinds.number(1, 1_000_000)), "maximum number of open connections from one IP address"
    )
    topics_max: int = _setting(100_000, kinds.number(1, 10_000_000), "maximum number of topics")
    partitions_max: int = _setting(
        200_000, kinds.number(1, 10_000_000), "maximum number of partitions across all topics"
    )
    schedules_max: int = _setting(50_000, kinds.number(1, SCHEDULES_MAX), "maximum number of schedules")
    schedules_per_owner_max: int = _setting(
        1000, kinds.number(1, SCHEDULES_MAX), "maximum number of schedules of one user who is not a superuser"
    )
    produce_rate_max_bytes: int | None = _setting(
        None, kinds.limit(kinds.size(1)), "default quota for producing, in bytes per second per user"
    )
    fetch_rate_max_bytes: int | None = _setting(
        None, kinds.limit(kinds.size(1)), "default quota for reading, in bytes per second per user"
    )
    memory_bytes: int | None = _setting(
        None,
        kinds.automatic(kinds.size(MEMORY_SIZE_MIN)),
        "the broker's memory; below 2GiB, caches and default queue sizes shrink with it; auto is the container's limit",
    )
    append_queue_size_bytes: int = _setting(
        64 * MIB,
        kinds.size(MIB),
        "bytes from all clients that may wait for the disk before backpressure pauses producers",
    )
    connection_queue_size_bytes: int = _setting(
        16 * MIB, kinds.size(64 * KIB), "bytes from one client that may wait for the disk before backpressure pauses it"
    )
    kafka_request_size_max_bytes: int = _setting(
        100 * MIB, kinds.size(KIB), "maximum size of a Kafka request; a larger one closes the connection"
    )
    kafka_receive_queue_size_bytes: int = _setting(
        256 * MIB,
        kinds.size(2 * MIB),
        "memory for large requests of all protocols that are being received; when it is full, slow uploads pause",
    )
    http_body_size_max_bytes: int = _setting(
        16 * MIB, kinds.size(KIB), "maximum size of an HTTP request body; does not apply to JSON Lines"
    )
    http_allowed_hosts: tuple[str, ...] = _setting(
        (), kinds.HOSTS, "host names accepted in HTTP requests, in addition to IP addresses and local names"
    )
    http_allowed_origins: tuple[str, ...] = _setting(
        (), kinds.ORIGINS, "origins whose web pages may use the HTTP API (CORS), in addition to the broker's own"
    )
    trusted_proxies: tuple[str, ...] = _setting(
        (), kinds.NETWORKS, "proxies whose X-Forwarded-For names the client for limits and the audit log"
    )
    websocket_tunnel: bool = _setting(
        False, kinds.SWITCH, "let workers and other clients connect through an HTTP router, with a wss:// address"
    )
    stream_long_poll_ms: int = _setting(
        20 * SECOND, kinds.duration(1), "how long a long poll of a durable stream waits for new data"
    )
    group_initial_rebalance_delay_ms: int = _setting(
        0,
        kinds.duration(0, "no wait"),
        "how long an empty consumer group waits for more members before its first rebalance; with 0, it waits only"
        " for those about to join",
    )
    consumer_session_timeout_ms: int = _setting(
        45 * SECOND,
        kinds.duration(SECOND),
        "time without a heartbeat after which a member is removed from its consumer group (KIP-848)",
    )
    consumer_heartbeat_interval_ms: int = _setting(
        5 * SECOND, kinds.duration(100), "interval between the heartbeats of a consumer group's members (KIP-848)"
    )
    share_record_lock_duration_ms: int = _setting(
        30 * SECOND,
        kinds.duration_between(JOB_LOCK_MIN_MS, JOB_LOCK_MAX_MS),
        "default time for which a worker may hold a job without extending the lock",
    )
    share_delivery_count_limit: int | None = _setting(
        None,
        kinds.automatic(kinds.number(1, JOB_ATTEMPTS_MAX)),
        "default number of attempts at a job; auto is 10, or 5 in groups of Kafka clients",
    )
    share_partition_max_record_locks: int | None = _setting(
        None,
        kinds.automatic(kinds.number(1, JOBS_RUNNING_MAX)),
        "default limit on the running jobs of a partition; auto is 100000, or 2000 in groups of Kafka clients",
    )
    share_heartbeat_interval_ms: int = _setting(
        5 * SECOND, kinds.duration_between(100, HOUR), "default interval between the heartbeats of share consumers"
    )
    share_session_timeout_ms: int = _setting(
        45 * SECOND,
        kinds.duration_between(SECOND, DAY),
        "default time without a heartbeat after which a share consumer is removed from its group",
    )
    queue_hold_max_ms: int | None = _setting(
        7 * DAY,
        kinds.limit(kinds.duration(SECOND)),
        "how long a queue can delay retention and compaction if its users may only read the topic",
    )
    offsets_retention_ms: int | Literal["auto"] | None = _setting(
        "auto",
        kinds.automatic_limit(kinds.duration(1)),
        "how long committed offsets are kept once a group has no members, or no longer reads their topic; auto keeps"
        " them, except those of the longest idle groups near the limit on groups",
    )
    idle_timeout_ms: int = _setting(
        10 * MINUTE,
        kinds.duration(0, "never"),
        "time after which an idle connection is closed; does not apply during FOLLOW",
    )
    detect_timeout_ms: int = _setting(
        10 * SECOND,
        kinds.duration(1),
        "time after a connection's first byte within which its protocol must be clear; otherwise it is treated as text",
    )
    write_body_timeout_ms: int = _setting(
        30 * SECOND, kinds.duration(1), "timeout for receiving the body of a WRITE command"
    )
    slow_reader_timeout_ms: int = _setting(
        60 * SECOND, kinds.duration(1), "time after which a client that does not read its responses is disconnected"
    )
    drain_timeout_ms: int = _setting(
        10 * SECOND, kinds.duration(0, "no wait"), "how long a shutdown waits for requests in progress"
    )
    disk_reserve: bool = _setting(
        True, kinds.BOOLEAN, "whether messages must leave disk space for finishing jobs and committing offsets"
    )
    journal_file_size_bytes: int = _setting(64 * MIB, kinds.size(JOURNAL_FIRST_FILE_SIZE), "size of one journal file")
    checkpoint_interval_ms: int = _setting(
        MINUTE, kinds.duration(SECOND), "interval between checkpoints, which limit how much is read after a crash"
    )
    accept_lost_rows: tuple[str, ...] = _setting(
        (), kinds.TABLE_GAPS, "unreadable parts of internal tables that the broker gives up for good"
    )
    retention_check_interval_ms: int = _setting(
        30 * SECOND, kinds.duration(100), "interval between checks for segments to delete or compact"
    )
    producer_id_expiration_ms: int = _setting(
        DAY, kinds.duration(MINUTE), "idle time after which a partition forgets an idempotent producer"
    )
    transaction_max_timeout_ms: int = _setting(
        TRANSACTION_TIMEOUT_MAX_MS,
        kinds.duration(MINUTE),
        "longest transaction timeout that a producer may ask for; an abandoned transaction holds up readers so long",
    )
    transactional_id_expiration_ms: int = _setting(
        TRANSACTIONAL_ID_RETENTION_MS, kinds.duration(MINUTE), "idle time after which a transactional id is forgotten"
    )
    cluster_linger_ms: int = _setting(
        20,
        kinds.duration(0, "no wait"),
        "minimum time between a broker's writes to the object store, to batch appends; 0 by default in PostgreSQL",
    )
    cluster_lease_ms: int = _setting(
        6 * SECOND,
        kinds.duration(3 * SECOND),
        "time without contact after which the cluster declares a broker dead and fails over",
    )
    cluster_id: str | None = _setting(
        None,
        kinds.CLUSTER_ID,
        "id of the cluster whose PostgreSQL is accepted at a new address; see docs/running/postgresql.md",
    )
    cluster_resume_retention_ms: int | None = _setting(
        None,
        kinds.limit(kinds.duration(0)),
        "time after which retention resumes unconfirmed, if a failover of PostgreSQL is in doubt but no loss is proven",
    )
    audit_log: Path | None = _setting(
        None, kinds.FILE, "file for the audit log; with none, audit events go to the main log"
    )
    log_level: str = _setting(
        "info", kinds.choice("debug", "info", "warning", "error", warn="warning"), "lowest level that is logged"
    )
    log_format: str = _setting(
        "auto",
        kinds.choice("text", "json", "auto"),
        "format of log lines; auto means text on a terminal, otherwise json",
    )

    @property
    def is_on_postgresql(self) -> bool:
        """Whether the cluster's keys are in PostgreSQL. Its objects are too, unless `objects` is set."""
        return kinds.is_postgresql(self.cluster)

    def scaled(self, full_size: int) -> int:
        """The size of a cache or buffer within `memory_bytes`. Not for limits beyond which a request is refused."""
        if self.memory_bytes is None or self.memory_bytes >= MEMORY_AMPLE_SIZE:
            return full_size
        return full_size * self.memory_bytes // MEMORY_AMPLE_SIZE

    @property
    def append_refusal_size(self) -> int:
        """Waiting bytes beyond which appends are refused. Little memory pauses producers sooner, but refuses none."""
        full_size: int = SETTINGS["append_queue_size_bytes"].default
        is_scaled = self.append_queue_size_bytes == self.scaled(full_size)
        return 2 * (full_size if is_scaled else self.append_queue_size_bytes)


class Setting[T](Struct, frozen=True):
    """One row of the table: a setting's name, kind, default and meaning."""

    name: str
    kind: SettingKind[T]
    default: T
    meaning: str

    @property
    def flag(self) -> str:
        """The setting as a flag of `logmq serve`."""
        return "--" + self.name.replace("_", "-")

    @property
    def variable(self) -> str:
        """The setting as an environment variable."""
        return "LOGMQ_" + self.name.upper()

    @property
    def default_text(self) -> str:
        """The default as a user would write it."""
        return self.kind.show(self.default)


SETTINGS: Mapping[str, Setting[Any]] = {
    name: Setting(name, kind, default, meaning)
    for name, (default, kind, meaning) in zip(Config.__struct_fields__, _ROWS, strict=True)
}
