/** Generated from the OpenAPI document by `make console`. Do not edit. See src/logmq/wire/http. */

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
    schemas: {
        Problem: {
            type: string;
            title: string;
            status: number;
            code: string;
            detail: string;
            field?: string | null;
            stored?: number | null;
            refused?: components["schemas"]["RefusedReceipt"][] | null;
            partition?: number | null;
            offset?: number | null;
        };
        RefusedReceipt: {
            receipt: string;
            code: string;
            detail: string;
        };
        TopicPage: {
            topics: components["schemas"]["TopicLine"][];
            total: number;
            next: string | null;
        };
        TopicLine: {
            name: string;
            format: components["schemas"]["Format"];
            internal: boolean;
            partition_count: number;
            size_bytes: number;
            offset_unit: "bytes" | "records";
            compacted: boolean | null;
            record_count: number | null;
            record_count_exact: boolean;
            appended_records: number | null;
            appended_bytes: number;
            role?: ("bookkeeping" | "failed_jobs" | "jobs" | "results") | null;
        };
        Format: "batch" | "plain";
        NewTopic: {
            name: string;
            partitions?: number | null;
            format?: components["schemas"]["Format"];
            settings?: {
                [key: string]: string | number | boolean;
            };
        };
        TopicAnswer: {
            name: string;
            format: components["schemas"]["Format"];
            internal: boolean;
            offset_unit: "bytes" | "records";
            compacted: boolean | null;
            created_ms: number;
            record_count: number | null;
            record_count_exact: boolean;
            size_bytes: number;
            partitions: components["schemas"]["PartitionAnswer"][];
            open_transactions: components["schemas"]["OpenTransactionAnswer"][];
            settings: components["schemas"]["SettingAnswer"][];
            operations: string[];
            loss_epoch: number;
        };
        PartitionAnswer: {
            partition: number;
            log_start_offset: number;
            last_stable_offset: number;
            log_end_offset: number;
            record_count: number | null;
            record_count_exact: boolean;
            size_bytes: number;
            segment_count: number;
        };
        OpenTransactionAnswer: {
            topic: string;
            partition: number;
            first_offset: number;
            producer_id: number;
            transactional_id: string | null;
            began_ms: number | null;
            age_ms: number | null;
            timeout_ms: number | null;
        };
        SettingAnswer: {
            name: string;
            value: string;
            source: "default" | "topic";
            meaning: string;
            default?: string | null;
        };
        TopicChange: {
            partitions?: number | null;
            settings?: {
                [key: string]: string | number | boolean | null;
            };
        };
        NewCopy: {
            to: string;
            from?: number | string;
            until?: number | string;
            append?: boolean;
            partitions?: number | null;
            format?: components["schemas"]["Format"] | null;
            settings?: {
                [key: string]: string | number | boolean | null;
            };
        };
        CopyProgress: {
            done: number;
            total: number;
            copied_records: number;
            copied_bytes: number;
            warning?: string | null;
        };
        ConversionProgress: {
            done: number;
            total: number;
        };
        NewRecords: {
            value?: unknown;
            key?: unknown;
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            partition?: number | null;
            timestamp_ms?: number | null;
            base64?: string | null;
            delay_ms?: number | null;
            due_ms?: number | null;
            dedup_id?: string | null;
            priority?: number | null;
            offset?: number | null;
            size_bytes?: number | null;
            decoded?: unknown;
            records?: components["schemas"]["NewRecord"][] | null;
        };
        Base64: {
            base64: string;
        };
        Header: {
            name: string;
            value: string | components["schemas"]["Base64"] | null;
        };
        NewRecord: {
            value?: unknown;
            key?: unknown;
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            partition?: number | null;
            timestamp_ms?: number | null;
            base64?: string | null;
            delay_ms?: number | null;
            due_ms?: number | null;
            dedup_id?: string | null;
            priority?: number | null;
            offset?: number | null;
            size_bytes?: number | null;
            decoded?: unknown;
        };
        ProducedAnswer: {
            offsets: components["schemas"]["Placed"][];
        };
        Placed: {
            partition: number;
            offset: number;
        };
        RecordsAnswer: {
            topic: string;
            partition: number;
            log_start_offset: number;
            last_stable_offset: number;
            log_end_offset: number;
            records: components["schemas"]["RecordAnswer"][];
            next_offset: number;
        };
        RecordAnswer: {
            partition: number;
            offset: number;
            timestamp_ms: number | null;
            key: string | components["schemas"]["Base64"] | null;
            value: unknown;
            headers: components["schemas"]["HeaderAnswer"][];
            size_bytes: number;
            decoded?: components["schemas"]["DecodedAnswer"];
        };
        HeaderAnswer: {
            name: string;
            value: string | components["schemas"]["Base64"] | null;
        };
        DecodedAnswer: {
            key: unknown;
            value: unknown;
            key_encoding?: string | null;
            value_encoding?: string | null;
            key_schema?: string | null;
            value_schema?: string | null;
            key_problem?: string | null;
            value_problem?: string | null;
        };
        KeyRecordsAnswer: {
            records: components["schemas"]["RecordAnswer"][];
            next_cursor: string | null;
            position?: string | null;
            is_caught_up?: boolean;
        };
        PartitionerAnswer: {
            partitioner: "crc32" | "fnv1a" | "murmur2";
            boundaries?: number[][];
        };
        KeysToPlace: {
            keys: string[];
        };
        PlacementAnswer: {
            partitions: number[];
            partition_count: number;
            partitioner: "crc32" | "fnv1a" | "murmur2";
            has_strays: boolean;
            version: number;
            warning?: string | null;
        };
        NewTransaction: {
            records?: components["schemas"]["TopicRecord"][];
            offsets?: components["schemas"]["GroupOffset"][];
        };
        TopicRecord: {
            value?: unknown;
            key?: unknown;
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            partition?: number | null;
            timestamp_ms?: number | null;
            base64?: string | null;
            delay_ms?: number | null;
            due_ms?: number | null;
            dedup_id?: string | null;
            priority?: number | null;
            offset?: number | null;
            size_bytes?: number | null;
            decoded?: unknown;
            topic: string;
        };
        GroupOffset: {
            topic: string;
            partition: number;
            offset: number;
            group: string;
        };
        TransactionAnswer: {
            offsets: components["schemas"]["TopicPlaced"][];
        };
        TopicPlaced: {
            topic: string;
            partition: number;
            offset: number;
        };
        GroupPage: {
            groups: components["schemas"]["GroupLine"][];
            total: number;
            next: string | null;
        };
        GroupLine: {
            group: string;
            type: "classic" | "consumer" | "share";
            state: string;
            member_count: number;
            topic_count: number;
            lag_records: number | null;
            lag_records_exact: boolean;
            lag_bytes: number | null;
            jobs?: components["schemas"]["GroupJobs"];
            has_losses?: boolean;
        };
        GroupJobs: {
            ready: number;
            delayed: number;
            waiting: number;
            running: number;
            failed: number;
            worker_count: number;
            problem_count: number;
        };
        GroupAnswer: {
            group: string;
            type: "classic" | "consumer" | "share";
            state: string;
            protocol: string;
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
        MemberAnswer: {
            member_id: string;
            client_id: string;
            client_host: string;
            instance_id: string | null;
            partitions: components["schemas"]["GroupPartition"][];
        };
        GroupPartition: {
            topic: string;
            partition: number;
        };
        OffsetAnswer: {
            topic: string;
            partition: number;
            offset: number | null;
            metadata: string;
            committed_ms: number | null;
            log_start_offset: number;
            last_stable_offset: number;
            log_end_offset: number;
            lag: number | null;
            lag_records: number | null;
            lag_records_exact: boolean;
            lag_bytes: number | null;
            offset_unit: "bytes" | "records";
            member_id: string | null;
            lost?: number;
        };
        OffsetsAnswer: {
            offsets: components["schemas"]["OffsetAnswer"][];
        };
        NewOffsets: {
            offsets: components["schemas"]["OffsetChange"][];
        };
        OffsetChange: {
            topic: string;
            partition: number;
            offset: number;
            from?: number | null;
            skip_copies?: boolean;
        };
        Reset: {
            topic: string;
            to: number | string;
            partition?: number | null;
            dry_run?: boolean;
        };
        ResetAnswer: {
            offsets: components["schemas"]["Move"][];
        };
        Move: {
            topic: string;
            partition: number;
            from: number | null;
            to: number;
        };
        GroupSettingsAnswer: {
            group: string;
            settings: components["schemas"]["GroupSettingAnswer"][];
        };
        GroupSettingAnswer: {
            name: string;
            value: string;
            default: string;
            source: "default" | "group";
            meaning: string;
            allowed: string;
        };
        GroupSettingsChange: {
            settings: {
                [key: string]: string | number | boolean | null;
            };
        };
        QueuePage: {
            queues: components["schemas"]["QueueLine"][];
            total: number;
            next: string | null;
        };
        QueueLine: {
            group: string;
            topic: string;
            ready: number;
            delayed: number;
            waiting: number;
            running: number;
            failed: number;
            oldest_ready_ms: number | null;
            next_due_ms: number | null;
            dead_letter_topic: string | null;
            worker_count: number;
            problems: string[];
            paused: boolean;
            rate_limit: number | null;
            put_off: number;
            unattended_ms: number;
            failing_tasks: components["schemas"]["FailingTask"][];
            broken_tasks: components["schemas"]["BrokenTask"][];
            stalled_tasks: components["schemas"]["StalledTask"][];
            oldest_key_wait_ms: number | null;
        };
        FailingTask: {
            task: string;
            attempts: number;
            failed: number;
        };
        BrokenTask: {
            task: string;
            jobs: number;
            failed: number;
        };
        StalledTask: {
            task: string;
            jobs: number;
            example: string;
            returns: number;
        };
        QueuesAnswer: {
            queues: components["schemas"]["QueueAnswer"][];
        };
        QueueAnswer: {
            group: string;
            topic: string;
            ready: number;
            delayed: number;
            waiting: number;
            running: number;
            failed: number;
            oldest_ready_ms: number | null;
            next_due_ms: number | null;
            dead_letter_topic: string | null;
            worker_count: number;
            problems: string[];
            paused: boolean;
            rate_limit: number | null;
            put_off: number;
            unattended_ms: number;
            failing_tasks: components["schemas"]["FailingTask"][];
            broken_tasks: components["schemas"]["BrokenTask"][];
            stalled_tasks: components["schemas"]["StalledTask"][];
            oldest_key_wait_ms: number | null;
            partitions: components["schemas"]["QueuePartition"][];
            workers: components["schemas"]["WorkerAnswer"][];
            counters: components["schemas"]["CountersAnswer"];
            version: number;
            priorities: components["schemas"]["PriorityCount"][];
        };
        QueuePartition: {
            partition: number;
            start_offset: number;
            unfinished: number;
        };
        WorkerAnswer: {
            name: string;
            running: number;
            since_ms: number | null;
        };
        CountersAnswer: {
            taken: number;
            done: number;
            retried: number;
            expired: number;
            failed: number;
            cancelled: number;
            duplicates: number;
            lost: number;
        };
        PriorityCount: {
            priority: number;
            ready: number;
        };
        HistoryAnswer: {
            start_ms: number;
            interval_ms: number;
            done: number[];
            failed: number[];
        };
        JobPage: {
            jobs: components["schemas"]["JobAnswer"][];
            next: string | null;
        };
        JobAnswer: {
            id: string;
            state: "acknowledged" | "cancelled" | "delayed" | "done" | "duplicate" | "expired" | "failed" | "finished" | "ready" | "retried" | "running" | "waiting";
            in_queue: boolean;
            attempts: number;
            time_ms: number | null;
            error: string | null;
            worker: string | null;
            lock_expires_ms: number | null;
            record: components["schemas"]["RecordAnswer"] | null;
            outcome?: ("cancelled" | "done") | null;
            result?: unknown;
            progress?: unknown;
            snooze_reason?: string | null;
            uuid?: string | null;
            task?: string | null;
            ended?: components["schemas"]["JobRecord"] | null;
            history?: components["schemas"]["JobRecord"][] | null;
            topic?: string | null;
            waits_for?: string | null;
            wait_reason?: string | null;
            masked?: boolean;
            bookmark?: unknown;
            snoozes?: number;
            interruptions?: number;
            tree?: string | null;
            enqueued_by?: string | null;
            result_problem?: string | null;
        };
        JobRecord: {
            id: string;
            outcome: "acknowledged" | "cancelled" | "done" | "duplicate" | "expired" | "failed" | "retried";
            finished_ms: number;
            uuid?: string | null;
            task?: string | null;
            enqueued_ms?: number | null;
            started_ms?: number | null;
            attempts?: number;
            worker?: string | null;
            error?: string | null;
            duplicate_of?: string | null;
            release?: string | null;
            unique?: boolean;
            snoozes?: number;
            interruptions?: number;
            tree?: string | null;
            enqueued_by?: string | null;
            result_problem?: string | null;
            repeats_id?: boolean;
        };
        KeyList: {
            keys: components["schemas"]["KeyLine"][];
        };
        KeyLine: {
            hash: string;
            backlog: number;
            oldest_due_ms: number;
            holder_count: number;
            first_job: string;
            task: string | null;
            arguments: string | null;
            waits_for?: "key" | "pause" | "place" | "rate";
            limit?: string | null;
            max_in_progress?: number | null;
            rate?: number | null;
            overridden?: boolean;
            paused_until_ms?: number | null;
        };
        OverrideList: {
            overrides: components["schemas"]["OverrideLine"][];
        };
        OverrideLine: {
            limit: string;
            max_in_progress: number | null;
            rate: number | null;
        };
        LimitNumbersBody: {
            max_in_progress?: number | null;
            rate?: number | null;
        };
        ResumedKey: {
            was_paused: boolean;
        };
        ParentPage: {
            parents: components["schemas"]["ParentAnswer"][];
            total: number;
            next: number | null;
        };
        ParentAnswer: {
            uuid: string;
            job: components["schemas"]["JobAnswer"] | null;
        };
        JobsToRetry: {
            ids?: string[] | null;
            states?: ("delayed" | "failed" | "waiting")[] | null;
            fresh?: boolean;
            out_of_order?: boolean;
            if_state?: ("delayed" | "failed" | "waiting") | null;
        };
        JobCount: {
            count: number;
            skipped?: number;
        };
        JobsToCancel: {
            ids?: string[] | null;
            states?: ("delayed" | "failed" | "ready" | "waiting")[] | null;
            running?: boolean;
            if_state?: ("delayed" | "failed" | "ready" | "running" | "waiting") | null;
        };
        NewJob: {
            id: string;
            uuid: string;
            task: string;
        };
        TaskList: {
            tasks: components["schemas"]["TaskLine"][];
            is_counting?: boolean;
            has_unread_jobs?: boolean;
        };
        TaskLine: {
            task: string;
            queues: string[];
            done: number;
            retried: number;
            failed: number;
            cancelled: number;
            expired: number;
            duplicates: number;
            acknowledged: number;
            per_minute: number;
            failures_per_minute: number;
            running: components["schemas"]["TaskTimes"] | null;
            waiting: components["schemas"]["TaskTimes"] | null;
            schedule?: components["schemas"]["TaskSchedule"] | null;
            queued?: number;
            queued_exact?: boolean;
            lacks_worker?: boolean;
        };
        TaskTimes: {
            mean_ms: number;
            p95_ms: number;
        };
        TaskSchedule: {
            topic: string;
            name: string;
        };
        TaskHistory: {
            hour: components["schemas"]["TaskSeries"];
            day: components["schemas"]["TaskSeries"];
            releases: components["schemas"]["ReleaseLine"][];
            is_counting: boolean;
        };
        TaskSeries: {
            start_ms: number;
            interval_ms: number;
            done: number[];
            retried: number[];
            failed: number[];
            mean_ms: (number | null)[];
            max_ms: (number | null)[];
        };
        ReleaseLine: {
            release: string;
            first_ms: number;
            last_ms: number;
            done: number;
            retried: number;
            failed: number;
            mean_ms: number | null;
        };
        FailureList: {
            groups: components["schemas"]["FailureGroup"][];
            total: number;
            job_count: number;
            releases: components["schemas"]["ReleaseCount"][];
            unreadable_queues: string[];
            retrying_count?: number;
            is_counting?: boolean;
        };
        FailureGroup: {
            id: string;
            task: string | null;
            exception: string;
            place: string | null;
            count: number;
            retryable: number;
            first_ms: number;
            last_ms: number;
            releases: components["schemas"]["ReleaseCount"][];
            queues: string[];
            example: components["schemas"]["FoundJob"] | null;
            new_in: string | null;
            retrying?: number;
            attempts?: number;
            causes?: string[];
            prefetched?: number;
            batches?: number;
        };
        ReleaseCount: {
            release: string | null;
            count: number;
        };
        FoundJob: {
            id: string;
            uuid: string | null;
            task: string | null;
            queue: string;
            topic: string;
            state: "acknowledged" | "cancelled" | "delayed" | "done" | "duplicate" | "expired" | "failed" | "finished" | "ready" | "retried" | "running" | "waiting";
            time_ms: number | null;
            arguments: string | null;
            attempts?: number;
            worker?: string | null;
            error?: string | null;
            due_ms?: number | null;
            ended?: components["schemas"]["JobRecord"] | null;
            waits_for?: string | null;
        };
        WorkerList: {
            workers: components["schemas"]["WorkerLine"][];
        };
        WorkerLine: {
            name: string;
            queues: string[];
            running: number;
            since_ms: number | null;
            slots: number | null;
            tasks: string[] | null;
            release: string | null;
            problem: string | null;
            schedules: {
                [key: string]: string[];
            } | null;
            task_queues?: {
                [key: string]: string;
            };
            task_limits?: {
                [key: string]: string;
            };
        };
        FoundJobs: {
            jobs: components["schemas"]["FoundJob"][];
            next: string | null;
            searched_to_ms?: number | null;
        };
        TaskToRetry: {
            task?: string | null;
            group?: string;
            queue?: string | null;
            states?: ("delayed" | "failed" | "waiting")[] | null;
            search?: string;
            since_ms?: number | null;
            until_ms?: number | null;
            release?: string | null;
            failure?: string | null;
            schedule?: string | null;
            dry_run?: boolean;
            preview?: string | null;
            argument?: string | null;
            retrying?: boolean | null;
            topic?: string | null;
            also_count?: ("delayed" | "failed" | "ready" | "running" | "waiting")[];
            key?: string | null;
            tree?: string | null;
            fresh?: boolean;
            out_of_order?: boolean;
        };
        ChangedJobs: {
            count: number;
            preview?: string | null;
            by_state?: {
                [key: string]: number;
            } | null;
            found?: number | null;
            is_finding?: boolean;
            skipped?: number;
        };
        TaskToCancel: {
            task?: string | null;
            group?: string;
            queue?: string | null;
            states?: ("delayed" | "failed" | "ready" | "running" | "waiting")[] | null;
            search?: string;
            since_ms?: number | null;
            until_ms?: number | null;
            release?: string | null;
            failure?: string | null;
            schedule?: string | null;
            dry_run?: boolean;
            preview?: string | null;
            argument?: string | null;
            retrying?: boolean | null;
            topic?: string | null;
            also_count?: ("delayed" | "failed" | "ready" | "running" | "waiting")[];
            key?: string | null;
            tree?: string | null;
        };
        TreeList: {
            trees: components["schemas"]["TreeAnswer"][];
            next: string | null;
        };
        TreeAnswer: {
            root: string;
            state: "cancelled" | "cancelling" | "done" | "failed" | "running";
            total: number;
            pending: number;
            running: number;
            done: number;
            failed: number;
            cancelled: number;
            expired: number;
            exact: boolean;
            waits_for: string | null;
            ended_ms: number | null;
            topics: string[];
            task?: string | null;
            arguments?: string | null;
            enqueued_ms?: number | null;
            retryable?: number;
        };
        OutboxList: {
            outboxes: components["schemas"]["OutboxLine"][];
        };
        OutboxLine: {
            group: string;
            name: string;
            backlog: number | null;
            oldest_age_ms: number | null;
            unattended_ms: number;
            lacks_relay: boolean;
            error: string | null;
            refused: number;
            refused_rows: components["schemas"]["RefusedRow"][];
            unrelayed_topic?: string | null;
        };
        RefusedRow: {
            id: string;
            topic: string;
            task?: string | null;
            reason?: string | null;
        };
        RelayReport: {
            backlog?: number;
            oldest_age_ms?: number;
            refused?: number;
            refused_rows?: components["schemas"]["RefusedRow"][];
            foreign?: components["schemas"]["ForeignRows"][];
            cancelled?: string[];
            error?: string | null;
            unrelayed_topic?: string | null;
            looks?: components["schemas"]["Look"][] | null;
        };
        ForeignRows: {
            group: string;
            topic: string;
        };
        Look: {
            ticket: number;
            found: "none" | "refused" | "rows";
        };
        RelayOrders: {
            cancel: components["schemas"]["RefusedRow"][];
            adopt: components["schemas"]["ForeignRows"][];
            known?: components["schemas"]["ForeignRows"][];
            questions?: components["schemas"]["WantedLook"][];
        };
        WantedLook: {
            root: string;
            ticket: number;
        };
        RowsToCancel: {
            ids: string[];
        };
        CancelledRows: {
            count: number;
        };
        TakenJobs: {
            jobs: components["schemas"]["TakenJob"][];
        };
        TakenJob: {
            id: string;
            receipt: string;
            attempt: number;
            attempts_max: number;
            lock_ms: number;
            record: components["schemas"]["RecordAnswer"];
            bookmark?: unknown;
        };
        Completion: {
            receipt?: string | null;
            receipts?: string[] | null;
            result?: unknown;
        };
        Retry: {
            receipt?: string | null;
            receipts?: string[] | null;
            reason?: string;
            delay_ms?: number | null;
        };
        Rejection: {
            receipt?: string | null;
            receipts?: string[] | null;
            reason?: string;
        };
        Release: {
            receipt?: string | null;
            receipts?: string[] | null;
            delay_ms?: number;
            interrupted?: boolean;
        };
        Extension: {
            receipt?: string | null;
            receipts?: string[] | null;
            lock_ms?: number | null;
        };
        Progress: {
            receipt?: string | null;
            receipts?: string[] | null;
            progress?: unknown;
        };
        NewBookmark: {
            receipt: string;
            bookmark: unknown;
            sequence?: number;
            resumable?: boolean;
        };
        SchedulePage: {
            schedules: components["schemas"]["ScheduleAnswer"][];
            next: string | null;
        };
        ScheduleAnswer: {
            topic: string;
            name: string;
            cron: string | null;
            timezone: string | null;
            every_ms: number | null;
            next_tick_ms: number;
            last_tick_ms: number | null;
            owner: string;
            problem: string | null;
            message?: components["schemas"]["ScheduleMessage"];
        };
        ScheduleMessage: {
            key: string | components["schemas"]["Base64"] | null;
            value: string | components["schemas"]["Base64"] | null;
            headers: components["schemas"]["HeaderAnswer"][];
        };
        NewSchedule: {
            value: unknown;
            cron?: string | null;
            timezone?: string | null;
            every_ms?: number | null;
            key?: unknown;
            headers?: {
                [key: string]: string | components["schemas"]["Base64"] | null;
            } | components["schemas"]["Header"][] | null;
            priority?: number | null;
            is_task?: boolean;
        };
        RulesAnswer: {
            enforced: boolean;
            rules: components["schemas"]["RuleFields"][];
        };
        RuleFields: {
            permission: "allow" | "deny";
            principal: string;
            operation: string;
            resource_type: "cluster" | "group" | "subject" | "topic" | "transactional_id";
            resource_name: string;
            pattern_type?: "literal" | "prefixed";
            host?: string;
        };
        NewRules: {
            rules: components["schemas"]["RuleFields"][];
        };
        NewLogin: {
            user: string;
            password: string;
        };
        WhoAnswer: {
            principal: string;
            method: components["schemas"]["Method"] | null;
            expires_ms: number | null;
            operations: string[];
            creates_topics: boolean;
        };
        Method: "certificate" | "cookie" | "password" | "scram" | "token";
        UsersAnswer: {
            users: components["schemas"]["UserAnswer"][];
        };
        UserAnswer: {
            user: string;
            superuser: boolean;
            created_ms: number;
            mechanisms: string[];
        };
        NewUser: {
            user: string;
            password: string;
            superuser?: boolean;
        };
        NewPassword: {
            password: string;
        };
        TokensAnswer: {
            tokens: components["schemas"]["TokenAnswer"][];
        };
        TokenAnswer: {
            user: string;
            name: string;
            created_ms: number;
            expires_ms: number | null;
        };
        NewToken: {
            user: string;
            name: string;
            expires_ms?: number | null;
        };
        MadeToken: {
            user: string;
            name: string;
            expires_ms: number | null;
            token: string;
        };
        QuotasAnswer: {
            default: components["schemas"]["QuotaRates"];
            users: components["schemas"]["UserQuota"][];
        };
        QuotaRates: {
            produce?: number | null;
            fetch?: number | null;
        };
        UserQuota: {
            user: string;
            produce: number | null;
            fetch: number | null;
        };
        BrokerAnswer: {
            version: string;
            cluster_id: string;
            loss_epoch: number;
            started_ms: number;
            data_dir: string;
            sync: string;
            address: string;
            ready: boolean;
            status: components["schemas"]["Status"];
            topic_count: number;
            partition_count: number;
            connections: {
                [key: string]: number;
            };
            tls: components["schemas"]["Tls"];
            disk: components["schemas"]["Disk"];
            recovery: components["schemas"]["Recovery"];
            cluster: components["schemas"]["InCluster"] | null;
            backup: components["schemas"]["BackupStatistics"] | null;
            problems: string[];
            features: string[];
        };
        Status: "draining" | "failed" | "ready" | "standing_by" | "unavailable";
        Tls: {
            mode: string;
            certificate_expires_ms: number | null;
        };
        Disk: {
            free_bytes: number;
            total_bytes: number;
            log_size_bytes: number;
        };
        Recovery: {
            clean: boolean;
            seconds: number;
            replayed_commits: number;
            undone_commits: number;
            missing_commits: number;
            cut_bytes: number;
            damaged_ranges: number;
            repaired_indexes: number;
        };
        InCluster: {
            lanes_led: number;
        };
        BackupStatistics: {
            url: string;
            state: string;
            error: string | null;
            lag_s: number;
            point_ms: number | null;
            uploaded_bytes: number;
            requests: number;
            failed_requests: number;
        };
        SettingsAnswer: {
            settings: components["schemas"]["SettingLine"][];
        };
        SettingLine: {
            name: string;
            value: string;
            default: string;
            flag: string;
            variable: string;
            meaning: string;
        };
        StatisticsAnswer: {
            time_ms: number;
            appends: number;
            appended_records: number;
            appended_bytes: number;
            reads: number;
            read_bytes: number;
            commits: number;
            commit_seconds: components["schemas"]["Durations"];
            sync_seconds: components["schemas"]["Durations"];
            waiting_bytes: number;
            connections: {
                [key: string]: number;
            };
            requests: {
                [key: string]: number;
            };
            errors: number;
            log_size_bytes: number;
            disk_free_bytes: number;
        };
        Durations: {
            count: number;
            sum: number;
            buckets: [
                number,
                number
            ][];
        };
        ClusterAnswer: {
            cluster_id: string;
            brokers: components["schemas"]["ClusterBroker"][];
            lanes: components["schemas"]["ClusterLane"][];
            lanes_led: number;
            commit_seconds: components["schemas"]["Durations"];
            put_seconds: components["schemas"]["Durations"];
            transaction_seconds: components["schemas"]["Durations"];
            transaction_retries: number;
            backlog: components["schemas"]["Backlog"];
            objects: components["schemas"]["ClusterObjects"];
            checkpoint: components["schemas"]["ClusterCheckpoint"];
            events: components["schemas"]["ClusterEvent"][];
            database?: components["schemas"]["ClusterDatabase"] | null;
            standbys?: components["schemas"]["ClusterStandby"][];
        };
        ClusterBroker: {
            incarnation: string;
            address: string;
            version: string;
            node_id: number | null;
            lane_count: number;
            problems: string[];
        };
        ClusterLane: {
            lane: number;
            leader: string;
            address: string | null;
            term: number;
            commits: number;
        };
        Backlog: {
            append_calls: number;
            bytes: number;
            objects: number;
        };
        ClusterObjects: {
            count: number;
            collected: number;
            put_bytes: number;
            put_retries: number;
        };
        ClusterCheckpoint: {
            age_seconds: number;
            size_bytes: number;
            commits_since: number;
        };
        ClusterEvent: {
            time_ms: number;
            event: string;
            incarnation: string;
            address: string | null;
            lane_count: number;
            of?: string | null;
        };
        ClusterDatabase: {
            used_bytes: number;
            has_objects: boolean;
        };
        ClusterStandby: {
            address: string;
            version: string;
            reason: string;
        };
        ClusterStatus: {
            brokers: components["schemas"]["BrokerOverview"][];
            lanes: components["schemas"]["LaneOverview"][];
            standbys: components["schemas"]["StandbyOverview"][];
            etcd?: components["schemas"]["EtcdStatus"];
            requests?: components["schemas"]["RequestRates"];
            problems?: string[];
            warnings?: string[];
            database?: components["schemas"]["DatabaseStatus"];
        };
        BrokerOverview: {
            incarnation: string;
            address: string;
            version: string;
            node_id: number;
            lanes: number;
            leads: boolean;
            drained: boolean;
            problems?: string[];
        };
        LaneOverview: {
            lane: number;
            leader: string | null;
            owner: string;
            term: number;
            commits: number;
            object: string | null;
            checkpoint: string | null;
            logs?: number | null;
            size_bytes?: number | null;
        };
        StandbyOverview: {
            address: string;
            version: string;
            reason: string;
        };
        EtcdStatus: {
            used_bytes?: number;
            quota_bytes?: number;
            is_full?: boolean;
        };
        RequestRates: {
            puts_per_s: number;
            gets_per_s: number;
            lists_per_s: number;
            dollars_per_month: number;
            broker_count: number;
        };
        DatabaseStatus: {
            used_bytes: number;
        };
        ConfirmedRecovery: {
            doubts: string[];
        };
        StatusAnswer: {
            status: string;
            reason: string;
        };
        V2Records: {
            records: components["schemas"]["V2Record"][];
        };
        V2Record: {
            value?: unknown;
            key?: unknown;
            partition?: number | null;
        };
        V2Answer: {
            offsets: components["schemas"]["V2Placed"][];
            key_schema_id?: number | null;
            value_schema_id?: number | null;
        };
        V2Placed: {
            partition: number;
            offset: number;
            error_code?: number | null;
            error?: string | null;
        };
        V3Record: {
            value?: components["schemas"]["V3Data"] | null;
            key?: components["schemas"]["V3Data"] | null;
            headers?: components["schemas"]["V3Header"][] | null;
            partition_id?: number | null;
            timestamp?: string | null;
        };
        V3Data: {
            data?: unknown;
            type?: string | null;
        };
        V3Header: {
            name: string;
            value?: string | null;
        };
        V3Report: {
            error_code: number;
            cluster_id: string;
            topic_name: string;
            partition_id: number;
            offset: number;
            timestamp: string;
            key?: components["schemas"]["V3Size"] | null;
            value?: components["schemas"]["V3Size"] | null;
        };
        V3Size: {
            type: string;
            size: number;
        };
        V3ClusterList: {
            kind: string;
            metadata: components["schemas"]["V3ListMetadata"];
            data: components["schemas"]["V3Cluster"][];
        };
        V3ListMetadata: {
            self: string;
            next?: string | null;
        };
        V3Cluster: {
            kind: string;
            metadata: components["schemas"]["V3ClusterMetadata"];
            cluster_id: string;
            topics: components["schemas"]["V3Related"];
        };
        V3ClusterMetadata: {
            self: string;
            resource_name: string;
        };
        V3Related: {
            related: string;
        };
        ErrorsErrorAnswer: {
            error_code: number;
            message: string;
        };
        SearchProgress: {
            partition: number;
            offset: number;
            end_offset: number;
            scanned_records?: number;
            scanned_bytes?: number;
            undecoded_records?: number;
        };
        SearchEnd: {
            reason: "end" | "matches_max" | "stopping";
            matches: number;
            scanned_records: number;
            scanned_bytes: number;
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
