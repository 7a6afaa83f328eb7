"""The table of metrics: every family that `GET /metrics` serves, except those about the process.

Names have base units. Those that begin with `kafka_` are kafka_exporter's, with the same labels and meaning, so that
its Grafana dashboards and alerts work; lag is in the unit of the topic's offsets.

Source: https://github.com/danielqsj/kafka_exporter, https://prometheus.io/docs/practices/naming/.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

_PARTITION = ("topic", "partition")
_QUEUE = ("consumergroup", "topic")
_OUTBOX = ("consumergroup", "outbox")


@dataclass(frozen=True, slots=True)
class Family:
    """The properties that all series of one name share."""

    kind: Literal["counter", "gauge", "histogram"]
    help: str
    labels: tuple[str, ...] = ()


FAMILIES: Mapping[str, Family] = {
    # The broker
    "logmq_info": Family(
        "gauge", "Always 1, with a description of the broker as labels", ("version", "cluster_id", "sync")
    ),
    "logmq_start_time_seconds": Family("gauge", "When the broker started serving, in seconds since 1970"),
    "logmq_ready": Family("gauge", "1 while the broker accepts requests, 0 during shutdown or after a failed fsync"),
    "logmq_problems": Family("gauge", "Lasting problems of this broker, which GET /broker describes", ("kind",)),
    "logmq_limit_usage_ratio": Family(
        "gauge", "Used share of a limit that fills up with time, from 0 to 1", ("limit",)
    ),
    "logmq_incomplete_tables": Family("gauge", "Partitions of internal tables with rows that cannot be read"),
    "logmq_topics": Family("gauge", "Topics, including the broker's own"),
    "logmq_partitions": Family("gauge", "Partitions of all topics"),
    "logmq_topics_max": Family("gauge", "Maximum number of topics, not counting the broker's own (topics_max)"),
    "logmq_partitions_max": Family("gauge", "Maximum number of partitions (partitions_max)"),
    "logmq_groups": Family("gauge", "Consumer groups by type and state", ("type", "state")),
    "logmq_group_members": Family("gauge", "Members of all consumer groups"),
    # Connections and requests
    "logmq_connections": Family("gauge", "Open connections; undecided while the protocol is unknown", ("protocol",)),
    "logmq_connections_max": Family("gauge", "Maximum number of connections (connections_max)"),
    "logmq_connections_accepted_total": Family("counter", "Connections whose protocol became known", ("protocol",)),
    "logmq_connections_refused_total": Family("counter", "Connections refused because there were too many"),
    "logmq_connections_refused_by_address_total": Family(
        "counter", "Connections refused because their address had too many (connections_per_address_max)"
    ),
    "logmq_tls_certificate_expiry_timestamp_seconds": Family(
        "gauge", "When the broker's certificate expires, in seconds since 1970; absent without TLS"
    ),
    "logmq_tls_handshakes_total": Family("counter", "TLS handshakes that succeeded"),
    "logmq_tls_handshake_failures_total": Family("counter", "TLS handshakes that failed or were never finished"),
    "logmq_logins_total": Family("counter", "Successful logins by method; over HTTP each request is one", ("method",)),
    "logmq_login_failures_total": Family(
        "counter", "Logins with a wrong password, an unknown user or an unknown token", ("method",)
    ),
    "logmq_logins_refused_total": Family("counter", "Logins not checked, because too many had failed or were waiting"),
    "logmq_requests_total": Family(
        "counter", "Requests by Kafka API, text command, or HTTP method and route", ("protocol", "api")
    ),
    "logmq_request_errors_total": Family(
        "counter", "Errors in responses, one for each partition or line", ("protocol", "api", "code")
    ),
    "logmq_request_seconds": Family(
        "histogram",
        "Request latency, including long polls; for HTTP, until the response starts",
        ("protocol", "api"),
    ),
    "logmq_quota_throttles_total": Family("counter", "Requests that were throttled by a quota", ("quota",)),
    "logmq_quota_throttle_seconds_total": Family(
        "counter", "Total time that users were throttled by quotas", ("quota",)
    ),
    "logmq_audit_events_total": Family("counter", "Changes, logins and refusals that were audited", ("outcome",)),
    "logmq_audit_summarised_total": Family("counter", "Refusals that are only in a summary of the audit log"),
    # Appends and reads
    "logmq_appends_total": Family("counter", "Committed appends, one for each log in a request"),
    "logmq_appended_records_total": Family("counter", "Records in committed appends"),
    "logmq_appended_bytes_total": Family(
        "counter", "Bytes of records in commits: through the journal, or as spans synced in their own file", ("path",)
    ),
    "logmq_append_queue_bytes": Family("gauge", "Bytes waiting to be committed; a high value means backpressure"),
    "logmq_append_queue_calls": Family("gauge", "Append calls waiting to be committed"),
    "logmq_transit_bytes": Family("gauge", "Memory for requests, responses and results that are passing through"),
    "logmq_transit_max_bytes": Family("gauge", "The part of the memory budget that is meant for them"),
    "logmq_transit_waiting": Family("gauge", "Requests and responses that wait for that memory"),
    "logmq_reads_total": Family("counter", "Reads of a log"),
    "logmq_cold_reads_total": Family("counter", "Reads that waited for the disk, because the page cache had no copy"),
    "logmq_catch_up_wait_seconds_total": Family(
        "counter", "Time that reads of backlogs have waited because commits were slow; always 0 in a cluster"
    ),
    "logmq_read_bytes_total": Family("counter", "Bytes of records that were read"),
    # Commits and the disk
    "logmq_commits_total": Family("counter", "Group commits; each holds the appends that arrived during the last"),
    "logmq_commit_seconds": Family("histogram", "Commit latency, from the first write to the fsync (sync=always)"),
    "logmq_fdatasync_seconds": Family("histogram", "Latency of a commit's fsync (fdatasync) of journal and spans"),
    "logmq_checkpoints_total": Family("counter", "Checkpoints, after which journal files are used again"),
    "logmq_journal_files": Family("gauge", "Files of the journal"),
    "logmq_journal_bytes": Family("gauge", "Size of the journal's files, which are allocated ahead"),
    "logmq_open_files": Family("gauge", "Log and index files that are open"),
    "logmq_disk_reserve_bytes": Family("gauge", "Bytes that are reserved for finishing jobs and committing offsets"),
    "logmq_disk_available_bytes": Family("gauge", "Bytes that new messages can use before they are refused"),
    "logmq_disk_free_bytes": Family("gauge", "Bytes that can still be written to the data directory's file system"),
    "logmq_disk_bytes": Family("gauge", "Size of the data directory's file system"),
    # The continuous backup
    "logmq_backup_lag_seconds": Family("gauge", "How far the backup is behind; 0 if it has everything"),
    "logmq_backup_failing": Family("gauge", "1 if the last attempt to write to the backup failed or was refused"),
    "logmq_backup_uploaded_bytes_total": Family("counter", "Bytes written to the backup, including merged objects"),
    "logmq_backup_requests_total": Family("counter", "Requests to the backup's object store"),
    "logmq_backup_failed_requests_total": Family("counter", "Requests to the backup's object store that failed"),
    # A broker of a cluster
    "logmq_cluster_lanes_led": Family("gauge", "Lanes that this broker leads, of 64"),
    "logmq_cluster_lanes_begun_total": Family("counter", "Lanes that this broker took over"),
    "logmq_cluster_lanes_given_total": Family("counter", "Lanes that this broker handed over to others"),
    "logmq_cluster_takeover_seconds": Family(
        "gauge", "Time taken to load the lanes in this broker's last takeover (failover)"
    ),
    "logmq_cluster_object_put_seconds": Family("histogram", "Latency of successful writes to the object store"),
    "logmq_cluster_object_put_bytes_total": Family("counter", "Bytes of objects that were written"),
    "logmq_cluster_object_get_bytes_total": Family("counter", "Bytes of objects that were downloaded"),
    "logmq_cluster_object_retries_total": Family("counter", "Object writes retried because no response came"),
    "logmq_cluster_objects_under_way": Family("gauge", "Objects of commits being written or queued"),
    "logmq_cluster_transaction_seconds": Family("histogram", "Latency of the transaction that decides a commit"),
    "logmq_cluster_transaction_retries_total": Family("counter", "Transactions retried because no response came"),
    "logmq_cluster_object_requests_total": Family(
        "counter", "Requests to the object store that cost money: put, get and list", ("kind",)
    ),
    "logmq_cluster_database_bytes": Family("gauge", "Space that the cluster uses in PostgreSQL; 0 without it"),
    "logmq_cluster_etcd_used_bytes": Family("gauge", "Space in use in etcd's database; 0 if etcd does not tell"),
    "logmq_cluster_etcd_quota_bytes": Family("gauge", "Size at which etcd is full; 2 GiB is assumed before etcd 3.6"),
    "logmq_cluster_etcd_full": Family("gauge", "1 while etcd refuses writes because it is full"),
    "logmq_cluster_commits_since_checkpoint": Family(
        "gauge", "Commits that the next leader would read in addition to the checkpoint"
    ),
    "logmq_cluster_checkpoint_age_seconds": Family(
        "gauge", "Time since the last checkpoint; 0 if nothing was committed since"
    ),
    "logmq_cluster_checkpoint_bytes": Family("gauge", "Size of the last checkpoint that this broker wrote"),
    "logmq_cluster_objects": Family("gauge", "Objects that were needed at the last checkpoint"),
    "logmq_cluster_objects_collected_total": Family("counter", "Objects deleted because nothing refers to them"),
    "logmq_cluster_cache_bytes": Family("gauge", "Records held in memory for readers"),
    "logmq_cluster_cache_hits_total": Family("counter", "Extents of up to a MiB that readers found in memory"),
    "logmq_cluster_cache_misses_total": Family("counter", "Extents that readers had to wait for"),
    # The last start
    "logmq_recovery_seconds": Family("gauge", "How long the last start took to open the data directory"),
    "logmq_recovery_replayed_commits": Family("gauge", "Commits that the last start replayed from the journal"),
    "logmq_recovery_undone_commits": Family("gauge", "Unfinished commits that the last start undid"),
    "logmq_recovery_missing_commits": Family("gauge", "ACKNOWLEDGED commits that the last start could not find"),
    "logmq_recovery_cut_bytes": Family("gauge", "Bytes of unfinished commits that the last start cut off"),
    "logmq_recovery_found_bytes": Family("gauge", "Bytes of records that the last start found in the logs alone"),
    "logmq_recovery_set_aside_bytes": Family("gauge", "Bytes that recovery has moved to .torn files"),
    "logmq_recovery_damaged_ranges": Family("gauge", "Ranges of offsets that the last start found damaged or missing"),
    "logmq_recovery_repaired_indexes": Family("gauge", "Indexes that the last start rebuilt"),
    # Partitions
    "logmq_log_size_bytes": Family("gauge", "Size of a partition's segments", _PARTITION),
    "logmq_log_segments": Family("gauge", "Segments of a partition", _PARTITION),
    "logmq_log_start_offset": Family("gauge", "The first offset that can still be read", _PARTITION),
    "logmq_log_high_watermark": Family("gauge", "The offset after the last committed record", _PARTITION),
    "logmq_log_last_stable_offset": Family(
        "gauge",
        "Where readers stop: the first offset of the oldest open transaction, or the high watermark",
        _PARTITION,
    ),
    "logmq_open_transaction_start_time_seconds": Family(
        "gauge",
        "When the transaction that holds back a partition's readers began, in seconds since 1970; absent without one",
        (*_PARTITION, "producer_id", "transactional_id"),
    ),
    "logmq_topic_info": Family(
        "gauge", "Always 1, with a description of the topic as labels", ("topic", "format", "offset_unit", "compacted")
    ),
    # Groups
    "logmq_group_lag_records": Family(
        "gauge", "Offsets that a group has yet to read in a batch topic", ("consumergroup", "topic")
    ),
    "logmq_group_lag_bytes": Family(
        "gauge", "Bytes that a group has yet to read in a plain topic", ("consumergroup", "topic")
    ),
    "logmq_group_lost_offsets": Family(
        "gauge",
        "Messages, or bytes of a plain topic, that retention has deleted before a group had read them. It returns to 0"
        " an hour after the group has moved past them",
        ("consumergroup", "topic"),
    ),
    # Queues
    "logmq_queue_jobs": Family(
        "gauge", "Jobs of a queue by state: ready, delayed, waiting, running or failed", (*_QUEUE, "state")
    ),
    "logmq_queue_oldest_ready_age_seconds": Family(
        "gauge", "How long the oldest ready job has waited; 0 without one", _QUEUE
    ),
    "logmq_queue_workers": Family("gauge", "Workers that serve the queue, whether busy or idle", _QUEUE),
    "logmq_queue_problems": Family(
        "gauge", "Problems that the queue reports, such as dead letters that cannot be stored", _QUEUE
    ),
    "logmq_queue_paused": Family("gauge", "1 while the queue is paused, otherwise 0", _QUEUE),
    "logmq_queue_rate_limit": Family("gauge", "Jobs that may start per second; absent without a limit", _QUEUE),
    "logmq_queue_priority_jobs": Family(
        "gauge", "Ready jobs with a priority above 0 (high) or below (low); absent without any", (*_QUEUE, "priority")
    ),
    "logmq_queue_jobs_taken_total": Family("counter", "Jobs handed out to workers, counting every attempt", _QUEUE),
    "logmq_queue_jobs_done_total": Family("counter", "Jobs that workers have finished", _QUEUE),
    "logmq_queue_retries_total": Family("counter", "Failed attempts after which the job was scheduled again", _QUEUE),
    "logmq_queue_failed_batches_total": Family("counter", "Batches of several events that failed", _QUEUE),
    "logmq_queue_locks_expired_total": Family("counter", "Attempts that failed because their lock expired", _QUEUE),
    "logmq_queue_dead_letters_total": Family("counter", "Jobs that were rejected or failed their last attempt", _QUEUE),
    "logmq_queue_jobs_cancelled_total": Family("counter", "Jobs that were cancelled", _QUEUE),
    "logmq_queue_duplicates_total": Family("counter", "Messages skipped because of their deduplication id", _QUEUE),
    "logmq_queue_jobs_lost_total": Family(
        "counter", "Jobs whose messages were deleted or damaged before they were done", _QUEUE
    ),
    "logmq_queue_attempt_seconds": Family("histogram", "Time from taking a job to the end of that attempt", _QUEUE),
    "logmq_queue_oldest_key_wait_seconds": Family(
        "gauge", "How long the oldest job that waits for its exclusive key has been due; 0 without one", _QUEUE
    ),
    "logmq_queue_put_off_jobs": Family("gauge", "Jobs that wait for a worker with other code", _QUEUE),
    "logmq_queue_unattended_seconds": Family("gauge", "How long the queue has had ready jobs and no worker", _QUEUE),
    # Schedules
    "logmq_schedules": Family("gauge", "Schedules of a topic", ("topic",)),
    "logmq_schedule_problems": Family("gauge", "Schedules that report a problem, and send no ticks", ("topic",)),
    "logmq_schedule_ticks_total": Family("counter", "Messages that schedules have sent", ("topic",)),
    # Schema registry
    "logmq_registry_subjects": Family("gauge", "Subjects, including softly deleted ones"),
    "logmq_registry_versions": Family("gauge", "Versions of all these subjects"),
    "logmq_registry_schemas": Family("gauge", "Schemas, each with its own id"),
    "logmq_registry_size_bytes": Family("gauge", "What counts against the registry's size limit"),
    # As kafka_exporter has them
    "kafka_brokers": Family("gauge", "Number of live brokers"),
    "kafka_broker_info": Family("gauge", "1 for each broker", ("id", "address")),
    "kafka_topic_partitions": Family("gauge", "Number of partitions of a topic", ("topic",)),
    "kafka_topic_partition_current_offset": Family("gauge", "The offset after the last record", _PARTITION),
    "kafka_topic_partition_oldest_offset": Family("gauge", "The first offset that can still be read", _PARTITION),
    "kafka_topic_partition_leader": Family("gauge", "Id of the broker that leads the partition", _PARTITION),
    "kafka_topic_partition_leader_is_preferred": Family("gauge", "1: the leader is the preferred one", _PARTITION),
    "kafka_topic_partition_replicas": Family("gauge", "Number of replicas of a partition", _PARTITION),
    "kafka_topic_partition_in_sync_replica": Family("gauge", "Number of replicas that are in sync", _PARTITION),
    "kafka_topic_partition_under_replicated_partition": Family("gauge", "1 if replicas are missing", _PARTITION),
    "kafka_consumergroup_members": Family("gauge", "Members of a group", ("consumergroup",)),
    "kafka_consumergroup_current_offset": Family(
        "gauge", "A group's committed offset in a partition", ("consumergroup", *_PARTITION)
    ),
    "kafka_consumergroup_current_offset_sum": Family(
        "gauge", "Sum of a group's committed offsets in a topic", ("consumergroup", "topic")
    ),
    "kafka_consumergroup_lag": Family(
        "gauge", "How far a group is behind the end of a partition", ("consumergroup", *_PARTITION)
    ),
    "kafka_consumergroup_lag_sum": Family(
        "gauge", "How far a group is behind in all partitions of a topic", ("consumergroup", "topic")
    ),
}

TASK_FAMILIES: Mapping[str, Family] = {
    "logmq_task_outcomes_total": Family(
        "counter",
        "Ends of attempts and jobs by outcome: done, retried, failed, cancelled, expired or duplicate",
        (*_QUEUE, "task", "outcome"),
    ),
    "logmq_task_acknowledged_jobs": Family(
        "gauge", "Jobs that Celery has acknowledged without reporting an outcome so far", (*_QUEUE, "task")
    ),
    "logmq_task_mostly_fails": Family(
        "gauge", "1 if most of the latest attempts of a task or a handler have failed", (*_QUEUE, "task")
    ),
    "logmq_task_broken": Family(
        "gauge", "1 if a task or a handler fails for most of its latest jobs", (*_QUEUE, "task")
    ),
    "logmq_task_stalled_jobs": Family(
        "gauge", "Jobs of a task that keep returning to their queue without a new bookmark", (*_QUEUE, "task")
    ),
    "logmq_task_attempt_seconds": Family("histogram", "Duration of a task's attempts", (*_QUEUE, "task")),
    "logmq_task_wait_seconds": Family(
        "histogram", "Time from when a job was due until its first attempt started", (*_QUEUE, "task")
    ),
}
"""These are served only by a broker that has counted a task."""

OUTBOX_FAMILIES: Mapping[str, Family] = {
    "logmq_outbox_backlog_rows": Family("gauge", "Rows that wait to be relayed; absent without a relay", _OUTBOX),
    "logmq_outbox_oldest_age_seconds": Family("gauge", "Age of the first waiting row; absent without a relay", _OUTBOX),
    "logmq_outbox_refused_rows": Family("gauge", "Rows that the broker has refused, which are tried again", _OUTBOX),
    "logmq_outbox_unattended_seconds": Family("gauge", "Time since a working relay has last reported", _OUTBOX),
}
"""These are served only by a broker that knows an outbox."""

ALL_FAMILIES: Mapping[str, Family] = {**FAMILIES, **TASK_FAMILIES, **OUTBOX_FAMILIES}
