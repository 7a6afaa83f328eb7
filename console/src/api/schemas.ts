/** Generated from the OpenAPI document by `make console`. Do not edit. */

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
    schemas: {
        /**
         * Problem
         * @description A problem document.
         */
        Problem: {
            type: string;
            title: string;
            /** Format: int64 */
            status: number;
            code: string;
            detail: string;
            /** @default null */
            field?: string | null;
            /** @default null */
            stored?: number | null;
            /** @default null */
            refused?: components["schemas"]["RefusedReceipt"][] | null;
        };
        /**
         * RefusedReceipt
         * @description A job whose acknowledgement had no effect.
         */
        RefusedReceipt: {
            receipt: string;
            code: string;
            detail: string;
        };
        /**
         * TopicPage
         * @description Topics by name; `total` counts all matches, `next` is the next page's `after`.
         */
        TopicPage: {
            topics: components["schemas"]["TopicLine"][];
            /** Format: int64 */
            total: number;
            next: string | null;
        };
        /**
         * TopicLine
         * @description A topic in a list. `record_count` is the number of records that readers see, and null for a plain topic.
         *
         *     Unless `record_count_exact`, it is an upper bound. `compacted` is null if the client may not see the settings.
         *     `appended_records` (which includes transaction markers and aborted records) and `appended_bytes` grow with each
         *     append, so two responses give the rates between them. They may be reset.
         */
        TopicLine: {
            name: string;
            format: components["schemas"]["Format"];
            internal: boolean;
            /** Format: int64 */
            partition_count: number;
            /** Format: int64 */
            size_bytes: number;
            /** @enum {unknown} */
            offset_unit: "bytes" | "records";
            compacted: boolean | null;
            record_count: number | null;
            record_count_exact: boolean;
            appended_records: number | null;
            /** Format: int64 */
            appended_bytes: number;
        };
        /**
         * Format
         * @description How a topic's records lie on disk. A plain topic can be converted to batch, but not the other way.
         * @enum {unknown}
         */
        Format: "batch" | "plain";
        /**
         * NewTopic
         * @description A topic to create; without `partitions` it gets the broker's default number.
         */
        NewTopic: {
            name: string;
            /** @default null */
            partitions?: number | null;
            /** @default batch */
            format?: components["schemas"]["Format"];
            /** @default {} */
            settings?: {
                [key: string]: string | number | boolean;
            };
        };
        /**
         * TopicAnswer
         * @description A topic; without settings for clients that may not see them. `operations` are those that the client may use.
         *
         *     `loss_epoch` changes when the broker may have lost its newest data, as in a restore, and reuses those offsets.
         */
        TopicAnswer: {
            name: string;
            format: components["schemas"]["Format"];
            internal: boolean;
            /** @enum {unknown} */
            offset_unit: "bytes" | "records";
            compacted: boolean | null;
            /** Format: int64 */
            created_ms: number;
            record_count: number | null;
            record_count_exact: boolean;
            /** Format: int64 */
            size_bytes: number;
            partitions: components["schemas"]["PartitionAnswer"][];
            open_transactions: components["schemas"]["OpenTransactionAnswer"][];
            settings: components["schemas"]["SettingAnswer"][];
            operations: string[];
            /** Format: int64 */
            loss_epoch: number;
        };
        /**
         * PartitionAnswer
         * @description Where a partition begins and ends, its number of records (as for a topic in a list), and its size on disk.
         *
         *     Readers stop at `last_stable_offset`, which is below `log_end_offset` while a transaction is open. `high_watermark`
         *     is a deprecated name of `last_stable_offset`.
         */
        PartitionAnswer: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            log_start_offset: number;
            /** Format: int64 */
            last_stable_offset: number;
            /** Format: int64 */
            log_end_offset: number;
            /** Format: int64 */
            high_watermark: number;
            record_count: number | null;
            record_count_exact: boolean;
            /** Format: int64 */
            size_bytes: number;
            /** Format: int64 */
            segment_count: number;
        };
        /**
         * OpenTransactionAnswer
         * @description An open transaction in a partition. Readers see nothing from its `first_offset` on until it ends.
         *
         *     `transactional_id` is null if the client may not describe it, or no coordinator knows it. Its coordinator aborts it
         *     `timeout_ms` after `began_ms`. If no coordinator answers for it, `timeout_ms` is null and `began_ms` is the
         *     timestamp of its first record. `age_ms` is the time since `began_ms` by the broker's clock.
         */
        OpenTransactionAnswer: {
            topic: string;
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            first_offset: number;
            /** Format: int64 */
            producer_id: number;
            transactional_id: string | null;
            began_ms: number | null;
            age_ms: number | null;
            timeout_ms: number | null;
        };
        /**
         * SettingAnswer
         * @description A setting of a topic; `source` says whether the topic has its own value.
         */
        SettingAnswer: {
            name: string;
            value: string;
            /** @enum {unknown} */
            source: "default" | "topic";
            meaning: string;
        };
        /**
         * TopicChange
         * @description The new number of partitions, and settings to change; null resets a setting.
         */
        TopicChange: {
            /** @default null */
            partitions?: number | null;
            /** @default {} */
            settings?: {
                [key: string]: string | number | boolean | null;
            };
        };
        /**
         * NewCopy
         * @description What to copy, and where to. A new topic inherits whatever is omitted from the source; null resets a setting.
         */
        NewCopy: {
            to: string;
            /**
             * @description where to begin, as in reading records
             * @default earliest
             */
            from?: number | string;
            /**
             * @description where to stop, in the same form
             * @default latest
             */
            until?: number | string;
            /**
             * @description whether to add the records to a topic that exists
             * @default false
             */
            append?: boolean;
            /** @default null */
            partitions?: number | null;
            /** @default null */
            format?: components["schemas"]["Format"] | null;
            /** @default {} */
            settings?: {
                [key: string]: string | number | boolean | null;
            };
        };
        /**
         * CopyProgress
         * @description The progress of a copy: `done` of `total` offsets, and the records and bytes copied so far.
         */
        CopyProgress: {
            /** Format: int64 */
            done: number;
            /** Format: int64 */
            total: number;
            /** Format: int64 */
            copied_records: number;
            /** Format: int64 */
            copied_bytes: number;
        };
        /**
         * ConversionProgress
         * @description The progress of a conversion: `done` of `total` offsets.
         */
        ConversionProgress: {
            /** Format: int64 */
            done: number;
            /** Format: int64 */
            total: number;
        };
        /**
         * NewRecords
         * @description Records to be stored: a list, or the fields of a single one.
         */
        NewRecords: {
            /** @description a string, null, {"base64": ...} or any other JSON, kept as its text */
            value?: unknown;
            /** @description same form as the value; determines the partition */
            key?: unknown;
            /** @default null */
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            /** @default null */
            partition?: number | null;
            /** @default null */
            timestamp_ms?: number | null;
            /** @default null */
            base64?: string | null;
            /** @default null */
            delay_ms?: number | null;
            /** @default null */
            due_ms?: number | null;
            /** @default null */
            dedup_id?: string | null;
            /** @default null */
            offset?: number | null;
            /** @default null */
            size_bytes?: number | null;
            /** @description ignored, like `offset` */
            decoded?: unknown;
            /** @default null */
            records?: components["schemas"]["NewRecord"][] | null;
        };
        /**
         * Base64
         * @description Binary data, encoded as base64.
         */
        Base64: {
            base64: string;
        };
        /**
         * Header
         * @description One header of a record; names may be repeated.
         */
        Header: {
            name: string;
            value: string | components["schemas"]["Base64"] | null;
        };
        /**
         * NewRecord
         * @description A record to be stored.
         */
        NewRecord: {
            /** @description a string, null, {"base64": ...} or any other JSON, kept as its text */
            value?: unknown;
            /** @description same form as the value; determines the partition */
            key?: unknown;
            /** @default null */
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            /** @default null */
            partition?: number | null;
            /** @default null */
            timestamp_ms?: number | null;
            /** @default null */
            base64?: string | null;
            /** @default null */
            delay_ms?: number | null;
            /** @default null */
            due_ms?: number | null;
            /** @default null */
            dedup_id?: string | null;
            /** @default null */
            offset?: number | null;
            /** @default null */
            size_bytes?: number | null;
            /** @description ignored, like `offset` */
            decoded?: unknown;
        };
        /**
         * ProducedAnswer
         * @description The partition and offset of each record, in the order of the request.
         */
        ProducedAnswer: {
            offsets: components["schemas"]["Placed"][];
            /** @default null */
            hint?: string | null;
        };
        /**
         * Placed
         * @description Where a record is stored.
         */
        Placed: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
        };
        /**
         * RecordsAnswer
         * @description Records of a partition, and the offset from which to read the next ones.
         *
         *     Reading stops at `last_stable_offset`, which is below `log_end_offset` while a transaction is open. `high_watermark`
         *     is a deprecated name of `last_stable_offset`.
         */
        RecordsAnswer: {
            topic: string;
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            log_start_offset: number;
            /** Format: int64 */
            last_stable_offset: number;
            /** Format: int64 */
            log_end_offset: number;
            /** Format: int64 */
            high_watermark: number;
            records: components["schemas"]["RecordAnswer"][];
            /** Format: int64 */
            next_offset: number;
        };
        /**
         * RecordAnswer
         * @description A stored record: fields are strings if their bytes are UTF-8, else base64.
         */
        RecordAnswer: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
            timestamp_ms: number | null;
            key: string | components["schemas"]["Base64"] | null;
            value: unknown;
            headers: components["schemas"]["HeaderAnswer"][];
            /** Format: int64 */
            size_bytes: number;
            decoded?: components["schemas"]["DecodedAnswer"];
        };
        /**
         * HeaderAnswer
         * @description One header of a record.
         */
        HeaderAnswer: {
            name: string;
            value: string | components["schemas"]["Base64"] | null;
        };
        /**
         * DecodedAnswer
         * @description The decoded key and value. One that could not be decoded is returned as stored, as text or base64.
         */
        DecodedAnswer: {
            key: unknown;
            value: unknown;
            /** @default null */
            key_encoding?: string | null;
            /** @default null */
            value_encoding?: string | null;
            /** @default null */
            key_schema?: string | null;
            /** @default null */
            value_schema?: string | null;
            /** @default null */
            key_problem?: string | null;
            /** @default null */
            value_problem?: string | null;
        };
        /**
         * PartitionerAnswer
         * @description The hash of a key that, modulo the number of partitions, is its partition.
         */
        PartitionerAnswer: {
            /**
             * @description murmur2 as in Kafka's Java client, crc32 as in librdkafka
             * @enum {unknown}
             */
            partitioner: "crc32" | "murmur2";
        };
        /**
         * NewTransaction
         * @description Records and group offsets to store atomically.
         */
        NewTransaction: {
            /** @default [] */
            records?: components["schemas"]["TopicRecord"][];
            /** @default [] */
            offsets?: components["schemas"]["GroupOffset"][];
        };
        /**
         * TopicRecord
         * @description A record to be stored, and its topic.
         */
        TopicRecord: {
            /** @description a string, null, {"base64": ...} or any other JSON, kept as its text */
            value?: unknown;
            /** @description same form as the value; determines the partition */
            key?: unknown;
            /** @default null */
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            /** @default null */
            partition?: number | null;
            /** @default null */
            timestamp_ms?: number | null;
            /** @default null */
            base64?: string | null;
            /** @default null */
            delay_ms?: number | null;
            /** @default null */
            due_ms?: number | null;
            /** @default null */
            dedup_id?: string | null;
            /** @default null */
            offset?: number | null;
            /** @default null */
            size_bytes?: number | null;
            /** @description ignored, like `offset` */
            decoded?: unknown;
            topic: string;
        };
        /**
         * GroupOffset
         * @description The offset of the record that a group will read next.
         */
        GroupOffset: {
            topic: string;
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
            group: string;
        };
        /**
         * TransactionAnswer
         * @description The partition and offset of each record, in the order of the request.
         */
        TransactionAnswer: {
            offsets: components["schemas"]["TopicPlaced"][];
            /** @default null */
            hint?: string | null;
        };
        /**
         * TopicPlaced
         * @description Where a record is stored.
         */
        TopicPlaced: {
            topic: string;
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
        };
        /**
         * GroupPage
         * @description Groups by name; `total` counts all matches, `next` is the next page's `after`.
         */
        GroupPage: {
            groups: components["schemas"]["GroupLine"][];
            /** Format: int64 */
            total: number;
            next: string | null;
        };
        /**
         * GroupLine
         * @description A group in a list, and what it has yet to read, including partitions without a committed offset.
         *
         *     `lag_records` is for its batch topics, and an upper bound unless `lag_records_exact`. `lag_bytes` is for its plain
         *     topics. Each is null if it has no such topic. `lag` is deprecated: it adds up records and bytes, and leaves out
         *     partitions without a committed offset.
         *
         *     Only a share group has `jobs`. Its `lag_records` counts its unfinished jobs, in topics of either format.
         */
        GroupLine: {
            group: string;
            /** @enum {unknown} */
            type: "classic" | "consumer" | "share";
            state: string;
            /** Format: int64 */
            member_count: number;
            /** Format: int64 */
            topic_count: number;
            /** Format: int64 */
            lag: number;
            lag_records: number | null;
            lag_records_exact: boolean;
            lag_bytes: number | null;
            jobs?: components["schemas"]["GroupJobs"];
        };
        /**
         * GroupJobs
         * @description The sums over the queues of a share group.
         */
        GroupJobs: {
            /** Format: int64 */
            ready: number;
            /** Format: int64 */
            delayed: number;
            /** Format: int64 */
            running: number;
            /** Format: int64 */
            dead: number;
            /** Format: int64 */
            worker_count: number;
            /** Format: int64 */
            problem_count: number;
        };
        /**
         * GroupAnswer
         * @description A group. `protocol` is the method of assigning partitions, `coordinator` the broker that manages the group.
         *
         *     `offsets` has all partitions of its topics, and the lag is their sum. `damage` says why committed offsets may be
         *     missing, and is normally null. `operations` are those that the client may use.
         */
        GroupAnswer: {
            group: string;
            /** @enum {unknown} */
            type: "classic" | "consumer" | "share";
            state: string;
            protocol: string;
            /** Format: int64 */
            generation: number;
            coordinator: string;
            members: components["schemas"]["MemberAnswer"][];
            offsets: components["schemas"]["OffsetAnswer"][];
            lag_records: number | null;
            lag_records_exact: boolean;
            lag_bytes: number | null;
            open_transactions: components["schemas"]["OpenTransactionAnswer"][];
            damage: string | null;
            operations: string[];
        };
        /**
         * MemberAnswer
         * @description A member of a group, and the partitions it currently reads.
         */
        MemberAnswer: {
            member_id: string;
            client_id: string;
            client_host: string;
            instance_id: string | null;
            partitions: components["schemas"]["GroupPartition"][];
        };
        /**
         * GroupPartition
         * @description A partition that a member reads.
         */
        GroupPartition: {
            topic: string;
            /** Format: int64 */
            partition: number;
        };
        /**
         * OffsetAnswer
         * @description A group's committed offset in a partition, and its lag.
         *
         *     `lag` is the distance between offsets, in the topic's `offset_unit`. Like `offset` and `committed_ms`, it is null if
         *     nothing was committed. `lag_records` or `lag_bytes` is what remains to be read, as for a group in a list.
         *     `high_watermark` is a deprecated name of `last_stable_offset`.
         */
        OffsetAnswer: {
            topic: string;
            /** Format: int64 */
            partition: number;
            offset: number | null;
            metadata: string;
            committed_ms: number | null;
            /** Format: int64 */
            log_start_offset: number;
            /** Format: int64 */
            last_stable_offset: number;
            /** Format: int64 */
            log_end_offset: number;
            /** Format: int64 */
            high_watermark: number;
            lag: number | null;
            lag_records: number | null;
            lag_records_exact: boolean;
            lag_bytes: number | null;
            /** @enum {unknown} */
            offset_unit: "bytes" | "records";
            member_id: string | null;
        };
        /**
         * OffsetsAnswer
         * @description The offsets that a group has committed.
         */
        OffsetsAnswer: {
            offsets: components["schemas"]["OffsetAnswer"][];
        };
        /**
         * NewOffsets
         * @description Offsets to set; those of other partitions stay.
         */
        NewOffsets: {
            offsets: components["schemas"]["NewOffset"][];
        };
        /**
         * NewOffset
         * @description The offset of the record that a group will read next.
         */
        NewOffset: {
            topic: string;
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
        };
        /**
         * Reset
         * @description Where a group will continue in a topic: in one partition, or in all.
         */
        Reset: {
            topic: string;
            /** @description a number, `earliest`, `latest`, `-10` (the last ten), `@` and milliseconds, or an ISO time */
            to: number | string;
            /** @default null */
            partition?: number | null;
            /** @default false */
            dry_run?: boolean;
        };
        /**
         * ResetAnswer
         * @description The offsets that were changed, or would be.
         */
        ResetAnswer: {
            offsets: components["schemas"]["Move"][];
        };
        /**
         * Move
         * @description A group's offset in a partition, before and after; `from` is null if it had none.
         */
        Move: {
            topic: string;
            /** Format: int64 */
            partition: number;
            from: number | null;
            /** Format: int64 */
            to: number;
        };
        /**
         * GroupSettingsAnswer
         * @description All settings of a group. Those that begin with `consumer.` are for groups that read logs, the rest for queues.
         */
        GroupSettingsAnswer: {
            group: string;
            settings: components["schemas"]["GroupSettingAnswer"][];
        };
        /**
         * GroupSettingAnswer
         * @description A setting of a group; `source` says whether the group has its own value.
         */
        GroupSettingAnswer: {
            name: string;
            value: string;
            default: string;
            /** @enum {unknown} */
            source: "default" | "group";
            meaning: string;
            allowed: string;
        };
        /**
         * GroupSettingsChange
         * @description Settings to change; null resets a setting.
         */
        GroupSettingsChange: {
            settings: {
                [key: string]: string | number | boolean | null;
            };
        };
        /**
         * QueuePage
         * @description Queues by group and topic; `total` counts all matches, `next` is the next page's `after`.
         */
        QueuePage: {
            queues: components["schemas"]["QueueLine"][];
            /** Format: int64 */
            total: number;
            next: string | null;
        };
        /**
         * QueueLine
         * @description A queue in a list, with the number of its jobs in each state.
         *
         *     `ready` is an estimate while the queue has a long backlog that it has not read yet. `oldest_ready_ms` is the time
         *     since which the oldest ready job has been waiting. `problems` are for an operator to look into.
         */
        QueueLine: {
            group: string;
            topic: string;
            /** Format: int64 */
            ready: number;
            /** Format: int64 */
            delayed: number;
            /** Format: int64 */
            running: number;
            /** Format: int64 */
            dead: number;
            oldest_ready_ms: number | null;
            next_due_ms: number | null;
            dead_letter_topic: string | null;
            /** Format: int64 */
            worker_count: number;
            problems: string[];
        };
        /**
         * QueuesAnswer
         * @description The queues of a group, by topic.
         */
        QueuesAnswer: {
            queues: components["schemas"]["QueueAnswer"][];
        };
        /**
         * QueueAnswer
         * @description A queue, as in a list, with its partitions, workers and counters.
         *
         *     `version` grows when the queue is created again or its offsets are set.
         */
        QueueAnswer: {
            group: string;
            topic: string;
            /** Format: int64 */
            ready: number;
            /** Format: int64 */
            delayed: number;
            /** Format: int64 */
            running: number;
            /** Format: int64 */
            dead: number;
            oldest_ready_ms: number | null;
            next_due_ms: number | null;
            dead_letter_topic: string | null;
            /** Format: int64 */
            worker_count: number;
            problems: string[];
            partitions: components["schemas"]["QueuePartition"][];
            workers: components["schemas"]["WorkerAnswer"][];
            counters: components["schemas"]["CountersAnswer"];
            /** Format: int64 */
            version: number;
        };
        /**
         * QueuePartition
         * @description All jobs before `start_offset` are finished; `unfinished` counts those that are ready, delayed or running.
         */
        QueuePartition: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            start_offset: number;
            /** Format: int64 */
            unfinished: number;
        };
        /**
         * WorkerAnswer
         * @description A worker that holds jobs or waits for one. `since_ms` is when it took the oldest of its running jobs.
         */
        WorkerAnswer: {
            name: string;
            /** Format: int64 */
            running: number;
            since_ms: number | null;
        };
        /**
         * CountersAnswer
         * @description What has happened to the jobs of a queue since a broker last loaded it.
         */
        CountersAnswer: {
            /** Format: int64 */
            taken: number;
            /** Format: int64 */
            done: number;
            /** Format: int64 */
            retried: number;
            /** Format: int64 */
            expired: number;
            /** Format: int64 */
            dead: number;
            /** Format: int64 */
            cancelled: number;
            /** Format: int64 */
            duplicates: number;
            /** Format: int64 */
            lost: number;
        };
        /**
         * JobState
         * @description The states of an unfinished job.
         * @enum {unknown}
         */
        JobState: "dead" | "delayed" | "ready" | "running";
        /**
         * JobPage
         * @description Jobs by partition and offset; `next` is the next page's `after`.
         */
        JobPage: {
            jobs: components["schemas"]["JobAnswer"][];
            next: string | null;
        };
        /**
         * JobAnswer
         * @description An unfinished job. `attempts` includes a running one, and `error` says why the last one failed.
         *
         *     `time_ms` is when the job became ready, is due, started or died, depending on its state. `record` is null if its
         *     message can no longer be read.
         */
        JobAnswer: {
            id: string;
            state: components["schemas"]["JobState"];
            /** Format: int64 */
            attempts: number;
            time_ms: number | null;
            error: string | null;
            worker: string | null;
            lock_expires_ms: number | null;
            record: components["schemas"]["RecordAnswer"] | null;
        };
        /**
         * JobsToRetry
         * @description Either the `ids` of some jobs, or `states` for all jobs in them.
         */
        JobsToRetry: {
            /** @default null */
            ids?: string[] | null;
            /** @default null */
            states?: ("dead" | "delayed")[] | null;
        };
        /**
         * JobCount
         * @description The number of jobs that were changed.
         */
        JobCount: {
            /** Format: int64 */
            count: number;
        };
        /**
         * JobsToCancel
         * @description Either the `ids` of some jobs, or `states` for all jobs in them.
         */
        JobsToCancel: {
            /** @default null */
            ids?: string[] | null;
            /** @default null */
            states?: ("dead" | "delayed" | "ready")[] | null;
        };
        /**
         * TakenJobs
         * @description The jobs that were taken; none if the time ran out.
         */
        TakenJobs: {
            jobs: components["schemas"]["TakenJob"][];
        };
        /**
         * TakenJob
         * @description A job that the worker holds for `lock_ms`. It needs the `receipt` to acknowledge it. The first attempt is 1.
         */
        TakenJob: {
            id: string;
            receipt: string;
            /** Format: int64 */
            attempt: number;
            /** Format: int64 */
            attempts_max: number;
            /** Format: int64 */
            lock_ms: number;
            record: components["schemas"]["RecordAnswer"];
        };
        /**
         * Receipts
         * @description The `receipt` of one job, or the `receipts` of several.
         */
        Receipts: {
            /** @default null */
            receipt?: string | null;
            /** @default null */
            receipts?: string[] | null;
        };
        /**
         * Retry
         * @description The `receipt` of one job or the `receipts` of several, what went wrong, and when to try again.
         */
        Retry: {
            /** @default null */
            receipt?: string | null;
            /** @default null */
            receipts?: string[] | null;
            /** @default  */
            reason?: string;
            /** @default null */
            delay_ms?: number | null;
        };
        /**
         * Rejection
         * @description The `receipt` of one job or the `receipts` of several, and what went wrong.
         */
        Rejection: {
            /** @default null */
            receipt?: string | null;
            /** @default null */
            receipts?: string[] | null;
            /** @default  */
            reason?: string;
        };
        /**
         * Extension
         * @description The `receipt` of one job or the `receipts` of several, and a new lock time if it should change.
         */
        Extension: {
            /** @default null */
            receipt?: string | null;
            /** @default null */
            receipts?: string[] | null;
            /** @default null */
            lock_ms?: number | null;
        };
        /**
         * RulesAnswer
         * @description Rules; `enforced` says whether authentication is on, without which they have no effect.
         */
        RulesAnswer: {
            enforced: boolean;
            rules: components["schemas"]["RuleFields"][];
        };
        /**
         * RuleFields
         * @description A rule: whether a principal may do something, from some host, to resources with this name or prefix.
         */
        RuleFields: {
            /** @enum {unknown} */
            permission: "allow" | "deny";
            /** @description User:alice, or User:* for everybody */
            principal: string;
            /** @description read, write, create, describe, ... or all */
            operation: string;
            /** @enum {unknown} */
            resource_type: "cluster" | "group" | "topic" | "transactional_id";
            /** @description * for all of the type; kafka-cluster for the cluster */
            resource_name: string;
            /**
             * @default literal
             * @enum {unknown}
             */
            pattern_type?: "literal" | "prefixed";
            /**
             * @description an address, or * for all
             * @default *
             */
            host?: string;
        };
        /**
         * NewRules
         * @description Rules to add.
         */
        NewRules: {
            rules: components["schemas"]["RuleFields"][];
        };
        /**
         * NewLogin
         * @description A user and its password.
         */
        NewLogin: {
            user: string;
            password: string;
        };
        /**
         * WhoAnswer
         * @description The current user. `method` is how it logged in, null without a login; a console login ends at `expires_ms`.
         *
         *     `operations` are those that it may use on the cluster, `creates_topics` says whether it may create any topic.
         */
        WhoAnswer: {
            principal: string;
            method: components["schemas"]["Method"] | null;
            expires_ms: number | null;
            operations: string[];
            creates_topics: boolean;
        };
        /**
         * Method
         * @description How a client logged in.
         * @enum {unknown}
         */
        Method: "certificate" | "cookie" | "password" | "scram" | "token";
        /**
         * UsersAnswer
         * @description All users by name.
         */
        UsersAnswer: {
            users: components["schemas"]["UserAnswer"][];
        };
        /**
         * UserAnswer
         * @description A user, and the SASL mechanisms it can use.
         */
        UserAnswer: {
            user: string;
            superuser: boolean;
            /** Format: int64 */
            created_ms: number;
            mechanisms: string[];
        };
        /**
         * NewUser
         * @description A user to create.
         */
        NewUser: {
            user: string;
            password: string;
            /** @default false */
            superuser?: boolean;
        };
        /**
         * NewPassword
         * @description A new password.
         */
        NewPassword: {
            password: string;
        };
        /**
         * TokensAnswer
         * @description Tokens by user and name.
         */
        TokensAnswer: {
            tokens: components["schemas"]["TokenAnswer"][];
        };
        /**
         * TokenAnswer
         * @description A token without its secret; `expires_ms` is null if it is valid until revoked.
         */
        TokenAnswer: {
            user: string;
            name: string;
            /** Format: int64 */
            created_ms: number;
            expires_ms: number | null;
        };
        /**
         * NewToken
         * @description A token to create.
         */
        NewToken: {
            user: string;
            name: string;
            /** @default null */
            expires_ms?: number | null;
        };
        /**
         * MadeToken
         * @description A new token, which is shown only this once.
         */
        MadeToken: {
            user: string;
            name: string;
            expires_ms: number | null;
            token: string;
        };
        /**
         * QuotasAnswer
         * @description The quotas that were set: the default, and those of users by name.
         */
        QuotasAnswer: {
            default: components["schemas"]["QuotaRates"];
            users: components["schemas"]["UserQuota"][];
        };
        /**
         * QuotaRates
         * @description Rate limits in bytes per second; null means that the default applies.
         */
        QuotaRates: {
            /** @default null */
            produce?: number | null;
            /** @default null */
            fetch?: number | null;
        };
        /**
         * UserQuota
         * @description A user's own quota.
         */
        UserQuota: {
            user: string;
            produce: number | null;
            fetch: number | null;
        };
        /**
         * BrokerAnswer
         * @description The broker, with counts of the topics that the client may know about; `cluster` is null on local files.
         *
         *     `connections` are the open ones by protocol, with their `total` and the `max`.
         */
        BrokerAnswer: {
            version: string;
            cluster_id: string;
            /** Format: int64 */
            started_ms: number;
            data_dir: string;
            sync: string;
            address: string;
            ready: boolean;
            status: components["schemas"]["Status"];
            /** Format: int64 */
            topic_count: number;
            /** Format: int64 */
            partition_count: number;
            connections: {
                [key: string]: number;
            };
            tls: components["schemas"]["Tls"];
            disk: components["schemas"]["Disk"];
            recovery: components["schemas"]["Recovery"];
            cluster: components["schemas"]["InCluster"] | null;
            backup: components["schemas"]["BackupStatistics"] | null;
        };
        /**
         * Status
         * @description What the broker is doing.
         * @enum {unknown}
         */
        Status: "draining" | "failed" | "ready" | "unavailable";
        /**
         * Tls
         * @description Whether TLS is optional for clients (`on`) or required (`require`), and when the certificate expires.
         */
        Tls: {
            mode: string;
            certificate_expires_ms: number | null;
        };
        /**
         * Disk
         * @description The data directory's file system, and the size of the logs. In a cluster there is none, and sizes are -1.
         */
        Disk: {
            /** Format: int64 */
            free_bytes: number;
            /** Format: int64 */
            total_bytes: number;
            /** Format: int64 */
            log_size_bytes: number;
        };
        /**
         * Recovery
         * @description What the last start found in the data directory. `clean` means that there was nothing to do.
         */
        Recovery: {
            clean: boolean;
            seconds: number;
            /** Format: int64 */
            replayed_commits: number;
            /** Format: int64 */
            undone_commits: number;
            /** Format: int64 */
            missing_commits: number;
            /** Format: int64 */
            cut_bytes: number;
            /** Format: int64 */
            damaged_ranges: number;
            /** Format: int64 */
            repaired_indexes: number;
        };
        /**
         * InCluster
         * @description What this broker of a cluster leads; see `GET /cluster` for the others.
         */
        InCluster: {
            /** Format: int64 */
            lanes_led: number;
        };
        /**
         * BackupStatistics
         * @description How the continuous backup of a single broker is doing.
         */
        BackupStatistics: {
            url: string;
            state: string;
            error: string | null;
            lag_s: number;
            point_ms: number | null;
            /** Format: int64 */
            uploaded_bytes: number;
            /** Format: int64 */
            requests: number;
            /** Format: int64 */
            failed_requests: number;
        };
        /**
         * SettingsAnswer
         * @description All settings of the broker.
         */
        SettingsAnswer: {
            settings: components["schemas"]["SettingLine"][];
        };
        /**
         * SettingLine
         * @description A setting, with its value and its default as users write them.
         */
        SettingLine: {
            name: string;
            value: string;
            default: string;
            flag: string;
            variable: string;
            meaning: string;
        };
        /**
         * StatisticsAnswer
         * @description Counters since the start. Two responses give rates by their difference.
         */
        StatisticsAnswer: {
            /** Format: int64 */
            time_ms: number;
            /** Format: int64 */
            appends: number;
            /** Format: int64 */
            appended_records: number;
            /** Format: int64 */
            appended_bytes: number;
            /** Format: int64 */
            reads: number;
            /** Format: int64 */
            read_bytes: number;
            /** Format: int64 */
            commits: number;
            commit_seconds: components["schemas"]["Durations"];
            sync_seconds: components["schemas"]["Durations"];
            /** Format: int64 */
            waiting_bytes: number;
            connections: {
                [key: string]: number;
            };
            requests: {
                [key: string]: number;
            };
            /** Format: int64 */
            errors: number;
            /** Format: int64 */
            log_size_bytes: number;
            /** Format: int64 */
            disk_free_bytes: number;
        };
        /**
         * Durations
         * @description A histogram: each bucket is an upper bound in seconds, and how many took at most that long.
         *
         *     `count` also includes those that took longer than the last bound.
         */
        Durations: {
            /** Format: int64 */
            count: number;
            sum: number;
            buckets: [
                number,
                number
            ][];
        };
        /**
         * ClusterAnswer
         * @description `brokers` and `lanes` describe the whole cluster, all other fields the broker that answers.
         *
         *     `events` are the last deaths, takeovers and the like that it saw, the oldest first.
         */
        ClusterAnswer: {
            cluster_id: string;
            brokers: components["schemas"]["ClusterBroker"][];
            lanes: components["schemas"]["ClusterLane"][];
            /** Format: int64 */
            lanes_led: number;
            commit_seconds: components["schemas"]["Durations"];
            put_seconds: components["schemas"]["Durations"];
            transaction_seconds: components["schemas"]["Durations"];
            /** Format: int64 */
            transaction_retries: number;
            backlog: components["schemas"]["Backlog"];
            objects: components["schemas"]["ClusterObjects"];
            checkpoint: components["schemas"]["ClusterCheckpoint"];
            events: components["schemas"]["ClusterEvent"][];
        };
        /**
         * ClusterBroker
         * @description A live broker. `incarnation` identifies one start of its process; Kafka clients know it by `node_id`.
         */
        ClusterBroker: {
            incarnation: string;
            address: string;
            version: string;
            node_id: number | null;
            /** Format: int64 */
            lane_count: number;
        };
        /**
         * ClusterLane
         * @description A lane. `leader` is the incarnation that may commit; `address` is null while that is dead.
         */
        ClusterLane: {
            /** Format: int64 */
            lane: number;
            leader: string;
            address: string | null;
            /** Format: int64 */
            term: number;
            /** Format: int64 */
            commits: number;
        };
        /**
         * Backlog
         * @description What this broker has not committed yet.
         */
        Backlog: {
            /** Format: int64 */
            append_calls: number;
            /** Format: int64 */
            bytes: number;
            /** Format: int64 */
            objects: number;
        };
        /**
         * ClusterObjects
         * @description This broker's objects: those needed at its last checkpoint, and how many it has deleted since its start.
         */
        ClusterObjects: {
            /** Format: int64 */
            count: number;
            /** Format: int64 */
            collected: number;
            /** Format: int64 */
            put_bytes: number;
            /** Format: int64 */
            put_retries: number;
        };
        /**
         * ClusterCheckpoint
         * @description This broker's last checkpoint; `age_seconds` is 0 if nothing was committed since.
         */
        ClusterCheckpoint: {
            age_seconds: number;
            /** Format: int64 */
            size_bytes: number;
            /** Format: int64 */
            commits_since: number;
        };
        /**
         * ClusterEvent
         * @description Something that happened to a broker of the cluster, as the one that reports it saw it.
         */
        ClusterEvent: {
            /** Format: int64 */
            time_ms: number;
            event: string;
            incarnation: string;
            address: string | null;
            /** Format: int64 */
            lane_count: number;
            /** @default null */
            of?: string | null;
        };
        /**
         * StatusAnswer
         * @description The broker's status and the reason for it.
         */
        StatusAnswer: {
            status: string;
            reason: string;
        };
        /**
         * V2Records
         * @description A request; fields about schemas are ignored.
         */
        V2Records: {
            records: components["schemas"]["V2Record"][];
        };
        /**
         * V2Record
         * @description A record to be stored.
         */
        V2Record: {
            value?: unknown;
            key?: unknown;
            /** @default null */
            partition?: number | null;
        };
        /**
         * V2Answer
         * @description The response, in the order of the records.
         */
        V2Answer: {
            offsets: components["schemas"]["V2Placed"][];
            /** @default null */
            key_schema_id?: number | null;
            /** @default null */
            value_schema_id?: number | null;
        };
        /**
         * V2Placed
         * @description The place of a record. Errors concern the whole request, so there are none here.
         */
        V2Placed: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
            /** @default null */
            error_code?: number | null;
            /** @default null */
            error?: string | null;
        };
        /**
         * V3Record
         * @description One record; a body may contain several, one after another.
         */
        V3Record: {
            /** @default null */
            value?: components["schemas"]["V3Data"] | null;
            /** @default null */
            key?: components["schemas"]["V3Data"] | null;
            /** @default null */
            headers?: components["schemas"]["V3Header"][] | null;
            /** @default null */
            partition_id?: number | null;
            /** @default null */
            timestamp?: string | null;
        };
        /**
         * V3Data
         * @description A key or a value, and its embedding.
         */
        V3Data: {
            data?: unknown;
            /** @default null */
            type?: string | null;
        };
        /**
         * V3Header
         * @description A header; its value is base64.
         */
        V3Header: {
            name: string;
            /** @default null */
            value?: string | null;
        };
        /**
         * V3Report
         * @description The place of a stored record.
         */
        V3Report: {
            /** Format: int64 */
            error_code: number;
            cluster_id: string;
            topic_name: string;
            /** Format: int64 */
            partition_id: number;
            /** Format: int64 */
            offset: number;
            timestamp: string;
            /** @default null */
            key?: components["schemas"]["V3Size"] | null;
            /** @default null */
            value?: components["schemas"]["V3Size"] | null;
        };
        /**
         * V3Size
         * @description The type and size of a stored key or value.
         */
        V3Size: {
            type: string;
            /** Format: int64 */
            size: number;
        };
        /**
         * V3ClusterList
         * @description All clusters, which is only this one.
         */
        V3ClusterList: {
            kind: string;
            metadata: components["schemas"]["V3ListMetadata"];
            data: components["schemas"]["V3Cluster"][];
        };
        /**
         * V3ListMetadata
         * @description The links of a list and of its next page.
         */
        V3ListMetadata: {
            self: string;
            /** @default null */
            next?: string | null;
        };
        /**
         * V3Cluster
         * @description This broker's cluster.
         */
        V3Cluster: {
            kind: string;
            metadata: components["schemas"]["V3ClusterMetadata"];
            cluster_id: string;
            topics: components["schemas"]["V3Related"];
        };
        /**
         * V3ClusterMetadata
         * @description The links of a cluster.
         */
        V3ClusterMetadata: {
            self: string;
            resource_name: string;
        };
        /**
         * V3Related
         * @description A link to a related resource.
         */
        V3Related: {
            related: string;
        };
        /**
         * ErrorsErrorAnswer
         * @description An error, in both versions.
         */
        ErrorsErrorAnswer: {
            /** Format: int64 */
            error_code: number;
            message: string;
        };
        /**
         * SearchProgress
         * @description The progress of a search: its offset in the current partition, and its totals.
         */
        SearchProgress: {
            /** Format: int64 */
            partition: number;
            /** Format: int64 */
            offset: number;
            /** Format: int64 */
            end_offset: number;
            /**
             * Format: int64
             * @default 0
             */
            scanned_records?: number;
            /**
             * Format: int64
             * @default 0
             */
            scanned_bytes?: number;
            /**
             * Format: int64
             * @default 0
             */
            undecoded_records?: number;
        };
        /**
         * SearchEnd
         * @description Why a search has ended, and its totals.
         */
        SearchEnd: {
            /** @enum {unknown} */
            reason: "end" | "matches_max" | "stopping";
            /** Format: int64 */
            matches: number;
            /** Format: int64 */
            scanned_records: number;
            /** Format: int64 */
            scanned_bytes: number;
            /**
             * Format: int64
             * @default 0
             */
            undecoded_records?: number;
        };
    };
    responses: never;
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export type $defs = Record<string, never>;
export type operations = Record<string, never>;
