# Alerts for a small installation. Adjust the times and limits to yours.
groups:
  - name: logmq
    rules:
      - alert: LogMQDown
        expr: up{job="logmq"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: It is stopped, recovering or unreachable.

      - alert: LogMQNotReady
        expr: logmq_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no requests"
          description: It is stopping, or a sync failed and nothing is acknowledged any more. GET /readyz gives the reason.

      - alert: LogMQCommitsLost
        expr: logmq_recovery_missing_commits > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not find {{ $value }} acknowledged commits at its last start"
          description: The disk lost or changed the journal. Check the disk, then run `logmq verify` on the stopped broker.

      - alert: LogMQRecordsDamaged
        expr: logmq_recovery_damaged_ranges > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} ranges of records that cannot be served"
          description: They no longer match their checksums, or their files are gone. The broker's log names them.

      - alert: LogMQBytesSetAside
        expr: logmq_recovery_set_aside_bytes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} moved {{ $value | humanize1024 }}B of incomplete or unacknowledged data out of its logs"
          description: They are in .torn files in the data directory. Look at them with `logmq dump`, then delete them.

      - alert: LogMQBackupBehind
        expr: logmq_backup_lag_seconds > 60 or logmq_backup_failing == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.instance }} is behind, or does not work"
          description: Losing the machine now would lose more than a few seconds. `logmq backup status` gives the reason.

      - alert: LogMQCertificateExpires
        expr: logmq_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the files; the broker reloads them by itself, and logs an error if it cannot.

      - alert: LogMQDiskAlmostFull
        expr: logmq_disk_free_bytes / logmq_disk_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: When it is full, new messages are refused until space is freed. Workers and consumers continue.

      - alert: LogMQNoSpaceForMessages
        expr: logmq_problems{kind="disk_space"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has little or no disk space left for new messages"
          description: Workers and consumers continue with the reserve. Add space, reduce the retention, or add workers.

      - alert: LogMQDiskFullSoon
        expr: predict_linear(logmq_disk_free_bytes[1h], 4 * 3600) < 0 and logmq_disk_bytes > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will have filled its disk in less than four hours"
          description: This is the trend of the last hour. Reduce the retention or add space.

      - alert: LogMQSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(logmq_fdatasync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: Every durable write waits that long. Check what else uses the disk.

      - alert: LogMQAppendsWait
        expr: min_over_time(logmq_append_queue_bytes[5m]) > 32 * 1024 * 1024
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} constantly has {{ $value | humanize1024 }}B waiting for the disk"
          description: Producers send more than the disk can write, so backpressure slows them down.

      - alert: LogMQClientsWaitForMemory
        expr: logmq_transit_bytes / logmq_transit_max_bytes and min_over_time(logmq_transit_waiting[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} constantly wait for memory"
          description: Requests and responses take turns for their part of memory_bytes. Give the broker more memory.

      - alert: LogMQSaturated
        expr: logmq_problems{kind="saturated"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no processor time to spare"
          description: The console names its groups. More brokers can share partitions and groups, but not one group.

      - alert: LogMQGroupOnSaturatedBroker
        expr: >-
          sum by (instance, consumergroup) (rate(logmq_queue_jobs_taken_total[5m])) > 100
          and on (instance) logmq_problems{kind="saturated"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} takes {{ $value | humanize }} jobs a second from the saturated {{ $labels.instance }}"
          description: One broker has all queues of a group. Use prefetching, or split the tasks over several applications.

      - alert: LogMQErrors
        expr: sum by (instance, protocol, code) (rate(logmq_request_errors_total{code=~"DISK_FULL|KAFKA_STORAGE_ERROR|UNAVAILABLE|DAMAGED|INTERNAL|UNKNOWN_SERVER_ERROR|UNEXPECTED|ERROR"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.protocol }} clients with {{ $labels.code }}"
          description: The broker causes these errors, not its clients. Its log has the details.

      - alert: LogMQConnectionsRefused
        expr: increase(logmq_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections"
          description: The limit connections_max is reached.

      - alert: LogMQAddressRefused
        expr: increase(logmq_connections_refused_by_address_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections from one address"
          description: The address has reached the limit connections_per_address_max.

      - alert: LogMQManyRefusals
        expr: rate(logmq_audit_events_total{outcome="refused"}[5m]) > 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses more than one login or request per second"
          description: Somebody is guessing passwords, or a client lacks a permission. The audit log shows who.

      - alert: LogMQAlmostAllPartitions
        expr: logmq_partitions > 0.9 * logmq_partitions_max or logmq_topics > 0.9 * logmq_topics_max
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has almost reached its limit of topics or partitions"
          description: Beyond topics_max and partitions_max, new ones are refused. Delete some, or raise the setting.

      - alert: LogMQGroupFallsBehind
        expr: >-
          (delta(logmq_group_lag_records[30m]) > 0 and min_over_time(logmq_group_lag_records[30m]) > 10000)
          or (delta(logmq_group_lag_bytes[30m]) > 0 and min_over_time(logmq_group_lag_bytes[30m]) > 1024 * 1024)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} falls behind in {{ $labels.topic }}"
          description: Its lag has stayed high and kept growing for 30 minutes. Add consumers, or find out what slows them down.

      - alert: LogMQEventsLost
        expr: logmq_group_lost_offsets > 0
        labels: {severity: critical}
        annotations:
          summary: "Retention has deleted messages of {{ $labels.topic }} that {{ $labels.consumergroup }} had not read"
          description: "`logmq group describe {{ $labels.consumergroup }}` says how many. Raise the topic's retention, or delete the group if it is no longer used."

      - alert: LogMQJobsWait
        # A backlog that shrinks at the queue's rate limit is as intended.
        expr: >-
          logmq_queue_oldest_ready_age_seconds > 1800
          unless logmq_queue_paused == 1
          unless (logmq_queue_rate_limit and ignoring (state) delta(logmq_queue_jobs{state="ready"}[15m]) < 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.consumergroup }} in {{ $labels.topic }} has been ready for {{ $value | humanizeDuration }}"
          description: Its workers have stopped or cannot keep up. Start more, or delete the group if it is no longer used.

      - alert: LogMQJobsWaitForKey
        # Raise this time if one key may have a backlog of more than half an hour.
        expr: logmq_queue_oldest_key_wait_seconds > 1800 unless logmq_queue_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.consumergroup }} in {{ $labels.topic }} has waited for its key for {{ $value | humanizeDuration }}"
          description: >-
            A key has a long backlog, or the job that holds it does not end.
            `logmq group keys {{ $labels.consumergroup }} {{ $labels.topic }}` lists the keys.

      - alert: LogMQNoWorker
        # Raise this time and the next if your workers take longer to restart, or run only now and then.
        expr: logmq_queue_unattended_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "Jobs of {{ $labels.consumergroup }} in {{ $labels.topic }} have had no worker for {{ $value | humanizeDuration }}"
          description: Start a worker. If the queue is no longer used, cancel its jobs or delete it.

      - alert: LogMQOutboxWithoutRelay
        expr: logmq_outbox_unattended_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "The outbox {{ $labels.outbox }} of {{ $labels.consumergroup }} has had no relay for {{ $value | humanizeDuration }}"
          description: New jobs stay in the database, because no worker runs or none can use the table. `logmq task workers --application {{ $labels.consumergroup }}` says which.

      - alert: LogMQOutboxBehind
        expr: logmq_outbox_backlog_rows > 0 and logmq_outbox_oldest_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} rows wait in the outbox {{ $labels.outbox }} of {{ $labels.consumergroup }}"
          description: Its relays do not keep up. Look at the log of the workers, and for locks on the table.

      - alert: LogMQOutboxRowsRefused
        expr: logmq_outbox_refused_rows > 0
        labels: {severity: warning}
        annotations:
          summary: "The broker refuses {{ $value }} rows of the outbox {{ $labels.outbox }} of {{ $labels.consumergroup }}"
          description: The console and `logmq task workers --application {{ $labels.consumergroup }}` show the reasons. Remove the cause, or cancel the rows.

      - alert: LogMQQueuePaused
        expr: logmq_queue_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The queue of {{ $labels.consumergroup }} for {{ $labels.topic }} has been paused for an hour"
          description: Its jobs wait until someone resumes it, in the console or with `logmq group resume`.

      - alert: LogMQDeadLetters
        expr: increase(logmq_queue_dead_letters_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.consumergroup }} in {{ $labels.topic }} have failed"
          description: The console shows their errors. Fix the cause, then retry or cancel them.

      - alert: LogMQTaskMostlyFails
        # The retries of a few bad jobs do not fire it.
        expr: logmq_task_mostly_fails == 1 unless logmq_task_broken == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Most jobs of {{ $labels.task }} in {{ $labels.consumergroup }} fail"
          description: The console's overview leads to the cause, and so does `logmq task failures --application {{ $labels.consumergroup }}`.

      - alert: LogMQTaskFails
        expr: >-
          sum by (consumergroup, task) (rate(logmq_task_outcomes_total{outcome=~"retried|failed"}[15m]))
          / sum by (consumergroup, task) (rate(logmq_task_outcomes_total{outcome!~"cancelled|expired|duplicate"}[15m])) > 0.25
          and sum by (consumergroup, task) (increase(logmq_task_outcomes_total{outcome=~"retried|failed"}[15m])) >= 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the attempts of the task {{ $labels.task }} in {{ $labels.consumergroup }} fail"
          description: Open the task in the console to see the errors of its jobs.

      - alert: LogMQJobsPutOff
        expr: avg_over_time(logmq_queue_put_off_jobs[5m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.consumergroup }} in {{ $labels.topic }} wait for a worker with other code"
          description: The workers do not know their task or its arguments. Finish the deployment, or cancel the jobs in the console.

      - alert: LogMQLocksExpire
        expr: rate(logmq_queue_locks_expired_total[10m]) > 0.1 * rate(logmq_queue_jobs_taken_total[10m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than a tenth of the locks of {{ $labels.consumergroup }} in {{ $labels.topic }} expire"
          description: Workers crash, or jobs take longer than their locks and run twice. Extend the locks, or raise the lock time.

      - alert: LogMQJobsLost
        expr: increase(logmq_queue_jobs_lost_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Unfinished jobs of {{ $labels.consumergroup }} in {{ $labels.topic }} have lost their messages"
          description: The messages were deleted or damaged. The console and the broker's log name the offsets.

      - alert: LogMQQueueProblem
        expr: logmq_queue_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue of {{ $labels.consumergroup }} for {{ $labels.topic }} reports a problem"
          description: For example, an event that keeps failing holds up its key, or dead letters cannot be stored. The queue's page in the console has the details.

      - alert: LogMQScheduleProblem
        expr: logmq_schedule_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A schedule of {{ $labels.topic }} sends no messages"
          description: For example, its owner may no longer write to the topic. `logmq schedule list` has the details.

      - alert: LogMQTransactionHoldsReadersBack
        expr: time() - logmq_open_transaction_start_time_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Readers of {{ $labels.topic }}/{{ $labels.partition }} wait for a transaction that began {{ $value | humanizeDuration }} ago"
          description: "It belongs to producer {{ $labels.producer_id }}, transactional id '{{ $labels.transactional_id }}'. Restart that producer, or wait for the transaction's timeout; `logmq topic describe` has the details."

      - alert: LogMQProblem
        expr: logmq_problems{kind!~"saturated|lost_events"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a lasting problem: {{ $labels.kind }}"
          description: The console and `logmq cluster status` say what is wrong and what to do.

      - alert: LogMQLimitAlmostReached
        expr: logmq_limit_usage_ratio > 0.95
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its limit {{ $labels.limit }}"
          description: It refuses new ones once the limit is reached. The console and its log say what to do.

      - alert: LogMQIncompleteTable
        expr: logmq_incomplete_tables > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read some offsets, transactions, queues, schedules, streams or schemas"
          description: Requests that depend on them fail. The broker's log says how to restore the rows or accept their loss.

      - alert: LogMQLanesWithoutLeader
        expr: sum by (job) (logmq_cluster_lanes_led) > 0 and sum by (job) (logmq_cluster_lanes_led) < 64
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $value }} of 64 lanes have a leader"
          description: The partitions of the other lanes cannot be written. logmq cluster lanes shows them.

      - alert: LogMQSlowObjectStore
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(logmq_cluster_object_put_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 object write latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: Every acknowledgement waits that long. Check the object store.

      - alert: LogMQSlowEtcd
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(logmq_cluster_transaction_seconds_bucket[5m]))) > 0.5 unless on (instance) logmq_cluster_database_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 etcd transaction latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: Commits are sequential, so this limits the throughput of a broker. Check etcd's disks.

      - alert: LogMQSlowDatabase
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(logmq_cluster_transaction_seconds_bucket[5m]))) > 0.5 and on (instance) logmq_cluster_database_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 PostgreSQL transaction latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: Every acknowledgement waits that long. Check the database's load, its disks and its synchronous standby.

      - alert: LogMQDatabaseWentBack
        expr: max by (job) (logmq_problems{kind="unconfirmed_recovery"} > 0 and on (instance) logmq_cluster_database_bytes > 0)
        labels: {severity: critical}
        annotations:
          summary: "PostgreSQL has failed over or was restored, and acknowledged messages may be lost"
          description: By default, nothing expires until you run logmq cluster confirm. logmq cluster status has the details.

      - alert: LogMQEtcdFillingUp
        expr: max by (job) (predict_linear(logmq_cluster_etcd_used_bytes[30m], 12 * 3600) / (logmq_cluster_etcd_quota_bytes > 0)) > 0.8
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "At this rate, etcd will be nearly full within 12 hours"
          description: Nothing is acknowledged once it is full. Run etcd with --auto-compaction-mode=revision --auto-compaction-retention=1000.

      - alert: LogMQEtcdFull
        expr: max by (job) (logmq_cluster_etcd_full) > 0
        labels: {severity: critical}
        annotations:
          summary: "etcd is full, and nothing is acknowledged"
          description: Compact and defragment it, run etcdctl alarm disarm, and turn on auto-compaction.

      - alert: LogMQNoCheckpoint
        expr: min_over_time(logmq_cluster_commits_since_checkpoint[10m]) > 5000
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has written no checkpoint for {{ $value }} commits"
          description: A failover would have to replay all of them. The broker's log gives the reason.
