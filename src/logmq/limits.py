"""Every bound of the broker that is not a setting, in one place, each with its reason.

Limits that a user may want to change are settings, in `config/settings.py`.
"""

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

# -- topics and groups -------------------------------------------------------------------------------------------------

TOPIC_NAME_SIZE_MAX = 249
"""Kafka's limit. With `.index` appended, a name just fits into a file name of 255 bytes; `names.py` shortens others."""

PARTITION_COUNT_MAX = 10_000
"""Partitions of one topic. Each costs an open file and a few kilobytes of memory once it is used."""

IGNORED_SETTING_SIZE_MAX = 4 * KIB
"""Characters of a topic setting that LogMQ ignores: it is held in memory and sent with every description."""

TIME_MAX_MS = 253_402_300_799_999
"""The latest time that a client may give: the end of the year 9999, the last that dates can show."""

PRODUCER_ID_BLOCK_SIZE = 1000
"""Producer ids reserved by one transaction of Meta. Unused ones are lost when the broker stops; there are 2^63."""

LOG_IDS_PER_MS = 1000
"""A single broker's log ids are at least the time multiplied by this, so that none is reused after a restore. So are
those of a cluster's added partitions (decision 44). They stay below 2^53, which is exact in JavaScript."""

EPOCH_ENDS_MAX = 16
"""The epochs whose ends a partition remembers, of those in which it grew. A client that has been away for more restarts
than this may not notice a loss of data before them."""

GROUP_NAME_SIZE_MAX = 249
"""Characters of a group's name, which is kept in memory for as long as the group's offsets are."""

GROUP_COUNT_MAX = 100_000
"""Consumer groups with members, and groups with offsets: any client can create one, for about a kilobyte each."""

GROUP_SETTINGS_MAX = 10_000
"""Groups with settings of their own, some 300 bytes each."""

GROUP_QUEUE_LIMITS_MAX = 100
"""Limits for single queues among the settings of one group. Each of its queues stores a copy of all of them."""

RESTORED_MAX = 1000
"""Schedules, and settings of groups, that a client remembers in order to set them again after a loss of data."""

GROUP_MEMBER_COUNT_MAX = 10_000
"""Members of one group. Each rebalance sends all of them to the leader, which takes time in proportion."""

GROUP_MEMBER_SIZE_MAX = 1 * MIB
"""Bytes of a member's subscription, and of its assignment: a consumer of 10,000 partitions needs some 200 KiB."""

GROUPS_SIZE_MAX = 256 * MIB
"""Bytes of the subscriptions and assignments of all members of all groups; beyond it no new member is admitted."""

GROUP_PARTITION_COUNT = 16
"""Partitions that the groups of a new cluster are spread over, each with its own coordinator. More than brokers, to
spread evenly; few, since a partition has to be read when its leader changes."""

TABLE_ERASURE_INTERVAL_S = 300.0
"""Time between two snapshots of an internal table that has changed. They delete users' data in its old rows."""

LARGE_TABLE_SIZE = 1 * MIB
LARGE_TABLE_ERASURE_INTERVALS = 12
"""A larger table gets such a snapshot only once an hour, since it is written whole even if one row has changed."""

TABLE_RECHECK_S = 2.0
"""Time between two attempts to read the rows that a table is missing."""

GROUP_LOAD_RETRY_S = 1.0
"""Time between two attempts to load the groups of a partition that this broker has begun to lead."""

# -- queues ------------------------------------------------------------------------------------------------------------

QUEUE_COUNT_MAX = 10_000
"""Queues, one for each group and topic. Each follows its topic with a task, and has an entry in Meta."""

QUEUE_READ_AHEAD_COUNT = 100_000
"""Ready jobs that a queue keeps in memory, at 18 bytes each. The rest of a backlog stays in the topic until needed."""

QUEUE_CATCH_UP_S = 3.0
"""How long workers wait for a queue to find the priorities in a new backlog. Then they get the jobs that it knows."""

QUEUE_HISTORY_INTERVAL_MS = 60_000
QUEUE_HISTORY_COUNT = 24 * 60
"""The intervals for which a queue keeps its numbers of done and failed attempts: 17 KB if it is always busy."""

QUEUE_CACHE_SIZE = 8 * MIB
"""Bytes of messages that all queues together keep: new ones until a worker has credit, and the chunks of backlogs.

A small `memory_bytes` lowers it, down to a quarter. Messages that do not fit are read from the log again.
"""

QUEUE_POSITIONS_COUNT = 2_000_000
"""Records of large batches whose positions all queues together keep, at 4 bytes each. Delayed jobs become due in any
order, and finding a record in a batch of a megabyte takes ten times as long as reading the batch."""

QUEUE_LOG_SIZE_MIN = 4 * MIB
"""Bytes of changes to queues after which a snapshot may be written. Loading them takes about a third of a second."""

QUEUE_WRITE_DELAY_S = 0.05
"""How long a change that nobody waits for, such as a new lock, may wait for a commit that it can share."""

QUEUE_RETRY_S = 1.0
"""Time after which a queue tries again to store its state or to read its topic."""

QUEUE_RECHECK_S = 30.0
"""Time after which a queue checks whether a damaged range of its topic has become readable. Each takes one read."""

BUNDLE_COUNT_MAX = 1_000
BUNDLE_SIZE_MAX = 256 * KIB
"""Old messages that a queue copies as one record, and their bytes. A single larger message is copied alone. The record
is read whole for each job that is not near the last one."""

BUNDLE_RETENTION_MIN_MS = 3_600_000
"""The least time after which a bundle is copied again, however short the retention of its queue's topic is."""

BUNDLE_CACHE_SIZE = 8 * MIB
"""Bytes of bundles that all queues together keep in memory, besides the last that was read."""

JOBS_TAKEN_MAX = 10_000
JOBS_TAKEN_SIZE = 8 * MIB
"""Jobs, and bytes of their messages, in the response to one request. A single larger message is returned alone."""

JOBS_BATCHED_MAX = 1_000
"""Jobs in one call of a handler. The broker locks and finishes them in one step, which holds its event loop."""
JOB_BATCH_WAIT_MAX_MS = 60_000
"""How long they may wait for a fuller batch. Much longer, and their queue would look stuck."""
JOBS_PREFETCHED_MAX = 1_000
"""Jobs that a worker with `prefetch="auto"` holds for one group besides those that it runs. A crash may repeat them."""
JOB_PREFETCHED_WAIT_MAX_MS = 3_000
"""How long such a job may wait at its worker, however far away the broker is."""
QUICK_KINDS_MAX = 200
"""Tasks and topics whose durations such a worker remembers. It names the quick ones whenever it asks for jobs."""
JOBS_PREFETCHED_SIZE = 32 * MIB
"""A worker prefetches no more jobs while those that wait for a slot are this large, whatever its `prefetch` allows."""
JOB_RESULTS_UNCONFIRMED_SIZE = 8 * MIB
"""A worker starts no prefetched jobs while so many bytes of its results wait for the broker to confirm them."""
JOBS_ACKNOWLEDGED_MAX = 10 * JOBS_TAKEN_MAX
"""Jobs in the acknowledgements of one request. Without a limit, one range of a Kafka client could name billions."""
RUNS_REPORTED_MAX = 400
"""Runs of Celery's tasks in one report. With the longest errors, that is about as large as the largest result."""
RUNS_UNREPORTED_MAX = 10_000
"""Runs that a Celery worker keeps until it can report them. Beyond that it forgets the oldest."""

UNANSWERED_TAKES_MAX = 64
"""Requests for jobs that a worker can name as unanswered. The jobs of any others return when their locks expire."""
GIVEN_UP_TAKES_MAX = 1_024
"""Such requests that a coordinator remembers, in case they are still on their way. Each takes about 200 bytes."""

JOBS_RUNNING_MAX = 1_000_000
"""The highest limit that a group can set on its running jobs. Each takes about 200 bytes."""

JOBS_LISTED_MAX = 1_000
JOBS_LISTED_SIZE_MAX = 4 * MIB
"""Jobs, and bytes of their messages, in one page of a list."""

JOBS_SEARCHED_MAX = 2_000
"""Jobs that one page of a search examines. Each takes a read of its message."""

JOB_RATE_MIN = 0.00001
JOB_RATE_MAX = 1_000_000
"""The range of limits on the jobs that start per second. The lowest is less than one a day."""

JOB_UNSKIPPED_BACKOFF_MAX_MS = 60_000
"""In a queue that never skips a job, new code gets the failing jobs this soon after a deployment."""

JOB_DEADLY_CRASHES = 10
JOB_DEADLY_DELAY_MS = 3_600_000
"""A job that is never skipped waits so long between its tries once it has lost so many workers in a row."""

JOB_ATTEMPTS_MAX = 10_000
"""The highest limit that a group can set on attempts. Kafka's protocol counts them in 15 bits."""

JOB_TIME_LIMITS_KEPT_MAX = 20_000
"""Jobs whose own time limits a broker remembers, against renewals that were under way when they started."""

JOBS_KEPT_MAX = 1_000_000
"""Running jobs whose locks one broker renews for silent workers. Further ones depend on the workers' own renewals."""

JOB_LOCK_MIN_MS = 100
JOB_LOCK_MAX_MS = 7 * 24 * 3_600_000
"""The range of lock times. Longer jobs extend their locks."""

JOB_DELAY_MAX_MS = 100 * 366 * 24 * 3_600_000
"""The longest delay, a century. More is certainly a mistake in the unit."""

JOB_PRIORITY_MAX = 100
"""Priorities are from -100 to 100, the range of Django's tasks. A queue has a list of ready jobs for each one."""

JOB_DEDUP_ID_SIZE_MAX = 256
"""Bytes of a deduplication id, which is kept in memory during the group's window, and of a unique or exclusive key."""

JOBS_PER_KEY_MAX = 10_000
"""The most places that a key of a limit can have."""

RATE_PER_KEY_MIN = 0.000_001
RATE_PER_KEY_MAX = 1_000_000
"""The range of a limit's rate, in jobs a second. The lowest rate is one job in eleven days."""

DEBOUNCE_WAIT_FACTOR = 10
"""Unless it has a `max_debounce`, a debounced job waits at most this many times its `debounce`."""

JOB_PARENTS_MAX = 20_000
"""Jobs that one job can run after. Their uuids take three quarters of the usual limit on a message."""

JOB_PARENTS_WATCHED_MAX = 500_000
"""Parents that the jobs of a group watch at once, at up to 600 bytes each. Further jobs watch one at a time."""

JOB_PARENT_WAIT_MS = 10 * 60_000
"""How long a job waits for a parent that is in no queue, since that may still be in an outbox."""

FAILED_JOB_PARENTS_KEPT_MS = 14 * 24 * 3_600_000
"""How long a failed job keeps all results of its group from expiring, if those of its parents cannot be copied."""

OUTBOX_WAIT_MAX_MS = 24 * 3_600_000
"""For how much running time a group keeps its expired results for jobs that may be stuck in an outbox."""

PRODUCER_GRACE_MS = 3_600_000
"""How long after a start a broker forgets no producer, so that a batch from before a long stop can be repeated."""

UNRELEASED_TIME_MAX_MS = 3_600_000
"""If retention has waited so long for a group's queues, that is reported as a problem."""

STUCK_TIMEOUT_S = 1200
"""How long a worker with too many stuck threads waits for one. Linux gives up a dead connection after 16 minutes."""
JOB_REASON_SIZE_MAX = 2_000
"""Characters of the reason for a failure. A longer one is shortened, since refusing it would keep the job running."""

JOB_REASONS_SIZE = 4 * MIB
JOB_REASON_SIZE_MIN = 100
"""Bytes that the failed jobs of a queue share for their reasons until they are dead letters, and bytes that each can
always use. One request can give the same long reason for 100,000 jobs."""

JOBS_FAILED_MAX = 100_000
"""Failed jobs of a partition that wait to become dead letters, at 300 bytes each. Beyond that, none is handed out."""

JOB_ENDINGS_KEPT_MAX = JOBS_TAKEN_MAX
JOB_ENDINGS_KEPT_MS = 10 * 60_000
"""Failed attempts that a queue remembers, at 250 bytes each, in order to answer a repeated acknowledgement."""

JOB_ERRORS_KEPT_MAX = 1_000
"""Jobs of a queue for which lists show why the last attempt failed. Dead letters always have their reason."""

JOB_SNOOZE_REASONS_KEPT_MAX = 10_000
"""Jobs of a queue for which lists show why they were snoozed. Their reasons share `JOB_REASONS_SIZE`."""

PAUSED_KEYS_MAX = 100_000
"""Keys that the jobs of one queue may have paused at a time, at 500 bytes each. Beyond that, a job only snoozes."""

JOB_DEPLOYMENT_WAIT_S = 3600.0
"""How long a job waits for a worker with other code before it fails."""

UNKNOWN_TASKS_NAMED_MAX = 20
"""Tasks that no worker has, which a queue names to its workers, and a worker in its log. Producers choose the names."""

PARKED_TASKS_MAX = 100
"""The lists of parked jobs in a partition. Jobs that would need a further one are sent, and snoozed."""

REFUSALS_MAX = 10_000
REFUSED_JOBS_MAX = 100_000
JOB_REFUSERS_MAX = 64
"""What a queue remembers of jobs that wait for other code: refusals in force, jobs that are refused for their values,
and the workers that have refused one such job. Beyond that, jobs are only snoozed."""

JOB_RESULT_SIZE_MAX = MIB
JOB_RESULT_PROBLEM_LENGTH_MAX = 1000
"""The characters that say what JSON has changed about a result. Each of their bytes is stored as eight."""
JOB_PROGRESS_SIZE_MAX = 4 * KIB
"""Bytes of JSON. A result passes through the queue's log, and progress is in memory while its job runs."""

JSON_DEPTH_MAX = 500
"""Levels of a result, progress, a bookmark, or a value that a response has as JSON. Some parsers stop before 1,000."""

JOB_BOOKMARK_SIZE_MAX = 4 * KIB
"""Bytes of JSON. A bookmark is in memory, and in each snapshot of its queue, for as long as its job is kept."""

QUEUE_BOOKMARKS_SIZE_MAX = 32 * MIB
"""Memory for the bookmarks of one queue. Beyond that, only those that do not grow can be saved."""

JOB_FORGIVEN_FAILURES_MAX = 1_000
"""Progress makes up for so many failures of a resumable job. One that saves the time would otherwise never fail."""

JOB_STALLED_RETURNS = 5
"""A job is reported as stalled once it has come back so often in a row without a new bookmark."""

STALLED_JOBS_MAX = 1_000
"""Stalled jobs of a queue whose tasks are remembered, and that are counted in its reports."""

JOB_PROGRESS_TOTAL_SIZE_MAX = 32 * MIB
"""Memory for the progress of all jobs at one broker. Beyond that, the queue with the most loses its oldest reports."""

JOB_INDEX_BLOCK_COUNT = 2_048
"""Messages in one block of a queue's index. The last is read again after a start; the others take 300 bytes."""

JOB_INDEX_GAPS_MAX = 16
"""Gaps that a block notes between its uuids, and as many between its ids. Each takes 16 bytes."""

JOB_INDEX_CACHE_SIZE = 16 * MIB
"""Bytes of index tables that a broker keeps in memory, which is enough for a million jobs."""

QUEUE_TASK_NAMES_MAX = 200
"""Tasks that a queue counts by name. Each has about 35 series in the metrics."""

BROKER_TASK_NAMES_MAX = 1_000
"""Tasks that all queues of a broker together count by name. A task that is in two queues counts twice."""

QUEUE_ACTIVITY_CELLS_MAX = 50_000
"""Counts of one task, release, cause and interval that a queue keeps, at 900 bytes each in memory and 130 on disk. A
busy task needs about 110."""

FAILURE_KINDS_KEPT_MS = 30 * 24 * 3_600_000
"""How long a queue remembers an error that no job has any more, so that it does not count as new when it returns."""

QUEUE_FAILURE_KINDS_MAX = 2_000
"""Pairs of a cause and a release that a queue tells apart among its failures. Further ones share a group.

It keeps as many more for tasks and releases without their causes, and as many again for releases alone.
"""

TASK_FAILURE_KINDS_MAX = 100
"""Causes of failure that are told apart for one release of one task, whose errors may differ for each job."""

FAILURE_GROUPS_LISTED_MAX = 100
"""Groups of failed jobs in one response. Each takes a lookup for its example."""

RELEASES_LISTED_MAX = 50
"""Releases in one response, and in each of its groups."""

TASK_LIST_EXAMINED_MAX = 100_000
"""Jobs of a queue that one listing of tasks reads, so that a huge backlog cannot delay it. The next one reads on."""

TASK_QUEUED_COUNTED_MAX = 100_000
"""Jobs whose tasks a queue remembers, to count the queued jobs of each task. Each listing of tasks checks them all."""

TASK_NEWEST_JOBS_MAX = 100
"""The newest jobs of each task that a queue remembers besides, so that it notices a task behind a longer backlog."""

TREES_LISTED_MAX = 200
"""Trees in one page of their list. Each takes a read of its root's message, and an open one a few more."""

TREE_MEMBERS_EXAMINED_MAX = 100
"""The unfinished members of a tree in one queue among which the reason for the tree's wait is sought."""

JOB_SEARCH_PAGE_MAX = 200
"""Jobs in one page of a search of all states. A dead one takes a read of its dead letter."""

JOB_SEARCH_EXAMINED_MAX = 50_000
JOB_SEARCH_TIME_S = 0.5
"""One page of such a search ends after so many jobs or so much time, and says where the next one continues."""

JOB_SEARCHES_MAX = 2
"""Pages that a broker searches at a time. Each takes some milliseconds of every turn of the event loop."""

JOB_SEARCH_LOGS_MAX = 300
"""Partitions and results topics in one search. Each takes 16 characters of its cursor, which is part of a URL."""

JOB_SEARCH_TEXT_LENGTH_MAX = 500
JOB_ARGUMENTS_SEARCHED_MAX = 100
JOB_ARGUMENT_SEARCHED_SIZE = 16 * KIB
"""Characters that are searched for; a job's positional, and named, arguments that are searched; and bytes of each."""

JOB_RESULTS_UNMOVED_SIZE = 16 * MIB
"""Bytes of results that a queue keeps in memory until they are in their topic. Beyond that it hands out no jobs, and at
four times as much it refuses the results of running ones."""

JOBS_CANCELLED_WITH_RECORDS_MAX = 1_000_000
"""A longer backlog is cancelled without records. Those of so many jobs take half of `JOB_RESULTS_UNMOVED_SIZE`."""

JOB_HEADERS_EXPANSION_MAX = 64
"""A batch that expands more is left to the queue to check, so that the work stays in proportion to the request."""

JOB_HEADERS_BATCH_SIZE = 64 * KIB
JOB_HEADERS_COMPRESSED_SIZE = 4 * KIB
"""Batches up to these sizes, uncompressed and compressed, are always searched for job headers. Larger ones are searched
completely only if their topic has a queue, since that would cost bulk producers a quarter more processor time."""

WORKER_NAME_SIZE_MAX = 255
"""Characters of a worker's name, and of its release. Both are stored with each of its locks."""

WORKER_TASKS_MAX = 10_000
WORKER_TASKS_SIZE_MAX = 256 * KIB
"""The tasks that a worker can list, and the size of their names. One with more lists none, and is sent every job."""

DEAD_LETTERS_AT_ONCE = 1_000
"""Dead letters in one batch."""

DEAD_LETTER_HEADROOM_SIZE = 16 * KIB
"""By how much a dead letter may be larger than its message, for the headers that say why it has failed."""

QUEUE_SECRET_PARAMETERS_SIZE_MAX = 64 * KIB
"""The names of the secret parameters that a queue remembers, with those of their tasks. Every broker has them."""

DEAD_LETTER_RETRY_S = 5.0
"""Time after which a queue tries again to store dead letters that their topic did not take."""

TRANSACTIONAL_ID_SIZE_MAX = 1 * KIB
"""Characters of a transactional id, which is kept in memory. Frameworks put the names of applications into it."""

TRANSACTIONAL_ID_COUNT_MAX = 100_000
"""Transactional ids outside the archive: any producer can create one, for about a kilobyte each."""

TRANSACTIONAL_IDS_IDLE_MAX = 10_000
TRANSACTION_ARCHIVE_BLOCK_COUNT = 500
"""Ids without an open transaction beyond which the oldest are archived, and how many are compressed together."""

TRANSACTION_ARCHIVE_SIZE_MAX = 32 * MIB
"""Bytes of archived ids: some two million of Flink's. They are in memory, and their snapshot is one append."""

ENDED_PRODUCERS_MAX = 1_000
ENDED_PRODUCER_KEPT_MS = 3_600_000
"""A partition with more producers forgets those whose transactions ended so long ago. Their coordinator fences them."""

TRANSACTIONAL_ID_RETENTION_MS = 7 * 24 * 3_600_000
"""The default of `transactional_id_expiration_ms`, as in Kafka."""

TRANSACTION_TIMEOUT_MAX_MS = 15 * 60_000
"""The default of `transaction_max_timeout_ms`, as in Kafka, and the most that the Python client asks for."""

TRANSACTION_CHECK_INTERVAL_S = 1.0
"""Time between two checks for transactions that have timed out."""

GROUP_DECISIONS_KEPT_MAX = 10_000
"""Producers whose last decision a partition of `__consumer_offsets` remembers, in order to refuse offsets that arrive
after their transaction has ended. A request would have to be delayed while this many other producers commit."""

DOUBTFUL_TRANSACTION_WAIT_S = TRANSACTION_TIMEOUT_MAX_MS / 1000
"""How long readers wait for a transaction whose marker may be lost to damage, before it is aborted. As long as for any
other transaction, which gives an administrator time to stop the broker and restore the file."""

HANGING_CHECK_INTERVAL_S = 10.0
"""Time between two checks, in a cluster, for transactions that have no coordinator. Longer than a lease, so that a
coordinator that was replaced cannot answer two of them."""

TRANSACTION_RETRY_S = 0.25
"""Time between two attempts to end a transaction at brokers that cannot be reached."""

GROUP_READERS_SIZE_MAX = 1 * MIB
"""Bytes of assignments that are parsed to show which member reads what: some 250,000 partitions, 0.2 s."""

SESSION_TIMEOUT_MIN_MS = 1_000
"""The shortest session timeout: with a shorter one, a garbage collector's pause would count as a death, and heartbeats
would become a load."""

SESSION_TIMEOUT_MAX_MS = 30 * 60_000
"""The longest session timeout, as in Kafka: with a longer one, dead members would stay for hours."""

NEW_MEMBER_JOIN_TIMEOUT_MS = 5 * 60_000
"""How long a new member may wait for its first generation: without heartbeats, it may have died. As Kafka."""

EXPECTED_MEMBERS_WAIT_MS = 100
"""How long a new group waits for expected members after each one that joins: clients that start together join within a
few tens of milliseconds. Later ones cause a rebalance, noticed at the next heartbeat, some three seconds later."""

EXPECTED_MEMBERS_WAIT_MAX_MS = 500
"""How long a new group waits for expected members in all."""

PATTERN_SIZE_MAX = 4 * KIB
"""Characters of a regular expression that a consumer subscribes with."""

PATTERN_STATES_MAX = 10_000
"""States of such an expression, once its repetitions are expanded."""

PATTERN_READS_MAX = 100_000
"""Characters read to parse such an expression: what is repeated is read again for each repetition."""

PATTERN_STEPS_MAX = 1_000_000
"""Steps of matching such an expression against all topic names: some 0.1 s on the event loop."""

PATTERN_STEPS_A_NAME_MAX = 1_000
"""Steps of matching such an expression against one name, some 0.1 ms. Usual expressions take fewer than 200."""

OFFSET_METADATA_SIZE_MAX = 4 * KIB
"""Bytes of text that a consumer may commit with an offset; they are kept in memory. Kafka's default."""

OFFSETS_EXPIRY_INTERVAL_S = 60.0
"""Time between two searches for expired offsets: they are cheap, and retention is counted in days."""

# -- users and access --------------------------------------------------------------------------------------------------

USER_NAME_SIZE_MAX = 128
"""Characters of a user's name."""

USER_COUNT_MAX = 10_000
"""Users are kept in memory, about a kilobyte each."""

PASSWORD_SIZE_MIN = 8
"""Characters of a password: shorter ones are guessed. NIST SP 800-63B has the same minimum."""

PASSWORD_SIZE_MAX = 256
"""Bytes of a password."""

PASSWORD_ITERATIONS = 16_384
"""Rounds of hashing a password, the most that Kafka accepts: some 6 ms of a processor with SHA-256, for SCRAM clients
too."""

PASSWORD_ITERATIONS_MIN = 4_096
"""The fewest rounds that a client may choose for a password: Kafka's clients refuse fewer (RFC 7677)."""

SALT_SIZE_MIN = 1
"""Bytes of a salt that a client chose (AlterUserScramCredentials): Kafka accepts any, but nobody can log in without."""

TOKEN_NAME_SIZE_MAX = 64
"""Characters of a token's name."""

USER_TOKENS_MAX = 100
"""Tokens of one user, including expired ones until they are revoked."""

SASL_MESSAGE_SIZE_MAX = 8 * KIB
"""Bytes of one SASL message, which usually has a few hundred."""

LOGIN_REQUEST_SIZE_MAX = 64 * KIB
"""Bytes of a Kafka request, or of a line, from a client that has not logged in yet: it must not take up much memory."""

LOGIN_TIME_MAX_S = 60.0
"""How long a connection may take to log in where that is required: a person at `nc` needs some seconds."""

LOGIN_FAILURE_TIME_S = 0.1
"""When a failed login is answered, however long the check took: guessing is slow, and its timing reveals nothing.
Kafka's connection.failed.authentication.delay.ms."""

LOGIN_ATTEMPTS_MAX = 3
"""Failed logins after which a connection of the text protocol is closed. Kafka clients have one attempt."""

LOGINS_WAITING_MAX = 1_000
"""Passwords waiting to be hashed, one at a time: some ten seconds of work. Further clients are asked to retry."""

KNOWN_PASSWORDS_MAX = 10_000
"""Users whose correct password is recognised without hashing it again, a hundred bytes each."""

LOGIN_FAILURES_OF_ADDRESS = 100
"""Failed logins in a row from one address. A Kafka client with an outdated password tries some ten times in a row, and
must not lock out its neighbours."""

LOGIN_FAILURES_A_MINUTE_OF_ADDRESS = 60.0
"""Failed logins per minute from one address after that."""

LOGIN_FAILURES_OF_USER = 200
"""Failed logins in a row for one user, from all addresses."""

LOGIN_FAILURES_A_MINUTE_OF_USER = 120.0
"""Failed logins per minute for one user after that."""

LOGIN_PLACES_MAX = 10_000
"""Addresses and users whose failures are remembered, and pairs of them that have succeeded; some 200 bytes each."""

SECURITY_AGE_MAX_S = 2.0
"""How long a broker of a cluster acts on users and rules that etcd has not confirmed."""

SECURITY_RELOAD_INTERVAL_S = 1.0
"""The least time between two reloads of users and rules when a cluster changes: ten thousand take a fifth of a
second."""

SESSION_CHECK_INTERVAL_S = 1.0
"""Time between two checks that the logins and tokens behind open HTTP requests are still valid: the longest that a live
stream outlives its own."""

ACL_NAME_SIZE_MAX = 249
"""Characters of a resource or user in an access rule, as for topics and groups. A certificate's subject fits."""

ACL_COUNT_MAX = 10_000
"""Access rules, some 4 MB. Prefixes and `User:*` replace thousands of them."""

ACL_CHANGES_AT_ONCE_MAX = 100
"""Access rules added or removed in one transaction: etcd allows 128 operations."""

ACCESS_KNOWN_MAX = 10_000
"""Access decisions that one session caches, some 1.5 MB at most; then the cache is emptied."""

QUOTA_USERS_MAX = 10_000
"""Users with their own quota, and users whose debts are remembered: some 500 bytes each."""

QUOTA_RATE_MAX = 1 << 53
"""Bytes per second. Kafka clients send a floating-point number, which is exact up to here."""

AUDIT_REFUSALS_AT_ONCE = 50
AUDIT_REFUSALS_A_SECOND = 5.0
"""The audit log gives each refusal its own line, up to this burst and this steady rate."""

AUDIT_SUMMARY_INTERVAL_S = 10.0
"""Beyond that, one summary line per interval, so that password guessing cannot fill the disk."""

LOGGED_REFUSALS_AT_ONCE = 50
LOGGED_REFUSALS_A_SECOND = 5
"""The burst and the steady rate of the other log lines that clients cause by what they do wrong."""

# -- connections and TLS -----------------------------------------------------------------------------------------------

LISTENER_COUNT_MAX = 16
"""Additional addresses to listen on: a mistake in the list should not take all ports of a machine."""

DESCRIPTOR_RESERVE = 4096
"""Descriptors reserved for files, if there are twice as many. With fewer, logs in use are closed and opened again."""

TLS_HANDSHAKE_TIME_MAX_S = 10.0
"""How long a TLS handshake may take; on slow networks it takes a second or two."""

TLS_HANDSHAKES_MAX = 1_000
"""Handshakes in progress, some 60 KiB each from clients that have not shown a certificate yet. One more drops the
oldest, since honest ones are done in milliseconds."""

TLS_CLOSE_TIME_MAX_S = 3.0
"""How long a client may take to confirm the end of a TLS connection, which is one round trip if it is alive."""

TLS_CHECK_INTERVAL_S = 5.0
"""Time between two checks whether the certificate's files have changed: a `stat` of three files."""

TLS_EXPIRY_WARNING_S = 14 * 86_400.0
"""Remaining validity below which a certificate is worth a warning: automatic renewal happens a month ahead."""

REFUSED_COUNT_MAX = 32
"""Clients beyond `connections_max` that may have a moment to show their protocol; others are told at once, as text."""

REFUSED_SILENCE_MAX_S = 0.3
"""How long such a client may say nothing. Most send their first bytes together with the end of TCP's handshake."""

REFUSED_TIME_MAX_S = 3.0
"""How long it may take to send its first bytes and to read the answer, after a handshake of TLS."""

# -- text protocol -----------------------------------------------------------------------------------------------------

COMMAND_LINE_SIZE_MAX = 4 * KIB
"""Bytes of a command other than PRODUCE: the longest sensible one is a CREATE with every setting (under 700 bytes)."""

CONSUME_COUNT_MAX = 1_000_000
"""Messages that one CONSUME may ask for. They are streamed, so this bounds time, not memory."""

# -- Kafka -------------------------------------------------------------------------------------------------------------

KAFKA_RECEIVE_SILENCE_MAX_S = 5.0
"""How long a client may pause within a request while others wait for memory."""

KAFKA_RECEIVE_TIME_MAX_S = 60.0
"""How long a whole request may take while others wait for memory: 100 MiB at 14 Mbit/s."""

FETCH_SESSION_PARTITIONS_MIN = 16
"""A fetch for fewer partitions reads all of them, so that consumers of the same records can share their responses."""

FETCH_SESSIONS_SIZE_MAX = 128 * MIB
"""Memory for all fetch sessions, scaled by `memory_bytes`: enough for some 130,000 partitions. Further consumers name
all their partitions in each fetch."""

FETCH_SESSION_UNUSED_S = 10.0
"""After so long without a fetch, a session gives way to one that needs its memory. That costs it one full fetch."""

KAFKA_REQUEST_ITEMS_MAX = 250_000
"""Array items and tagged fields in one request, which take up to 200 bytes each: enough to name every partition that a
broker has by default. A request with more ends its connection."""

KAFKA_TAGGED_FIELDS_MAX = 1000
"""Tagged fields in a request's header, which the event loop skips one by one. Known clients send none."""

DESCRIBED_PARTITIONS_MAX = 2000
"""Partitions in one answer to DescribeTopicPartitions, which the client continues from there. Kafka's default."""

ADMIN_ITEMS_MAX = 5_000
"""Topics or resources in an admin request whose answer is larger than the request: a resource named in five bytes is
described in five thousand. Further ones are refused one by one."""

# -- HTTP: requests ----------------------------------------------------------------------------------------------------

HTTP_HEAD_SIZE_MAX = 32 * KIB
"""Bytes of a request line and its headers; browsers send one or two kilobytes."""

HTTP_HEAD_TIME_MAX_S = 20.0
"""How long a request line and its headers may take; browsers send them at once."""

HTTP_URL_SIZE_MAX = 16 * KIB
"""Bytes of a URL."""

HTTP_HEADER_COUNT_MAX = 200
"""Headers of a request: one of a few bytes costs a hundred times as much memory."""

HTTP_FEED_SIZE = 4 * KIB
"""Bytes parsed before the broker checks whether a request is queued: some 150 of the smallest requests, which cost
4 KiB each."""

HTTP_LINGER_S = 5.0
"""How long a client that is still sending may take to read why it was refused."""

HTTP_HALF_CLOSED_S = 5.0
"""How long an answer may take for a client that has closed its sending side: most of these have gone."""

HTTP_KEEP_ALIVE_S = 75
"""How long a connection may wait for its next request: longer than most clients do, so that they close it."""

HTTP_BODY_SILENCE_MAX_S = 30.0
"""How long a client may pause within a body."""

HTTP_BODY_TIME_MAX_S = 300.0
"""How long a whole body may take, unless it is small: 16 MiB at half a megabit a second."""

HTTP_QUOTA_WAIT_MAX_S = 20.0
"""How long a quota may hold up a streamed body at a time: proxies give up after 30 s or more."""

# -- records, above all over HTTP --------------------------------------------------------------------------------------

HTTP_RECORDS_MAX = 100_000
"""Records in one request, unless it is streamed."""

HTTP_ITEMS_MAX = 100_000
"""Values in a JSON body that has no records or access rules. Decoding so many takes some 20 ms."""

HTTP_OBJECTS_MAX = 1_000_000
"""Opening brackets in the body of such a request: the smallest record has three bytes of JSON and takes some hundred of
memory."""

HTTP_RECORDS_AT_ONCE_MAX = 2_000
"""Records that the event loop encodes by itself, in some two milliseconds; more are encoded in a thread."""

HTTP_TIMESTAMP_MAX_MS = TIME_MAX_MS
"""The latest timestamp of a record."""

HTTP_BATCH_SIZE = 1 * MIB
"""Bytes of one request's records that become one batch, if the topic allows it: consumers fetch as much at once."""

HTTP_SLICE_SIZE = 256 * KIB
"""Bytes of a streamed body that are processed at a time, in some milliseconds, and become one append. The next ones are
read meanwhile, so that a client takes up twice as much."""

BOUNDARY_ENDS_MAX = 20_000
"""The ends of partitions that a topic remembers of its growths, so that it fits into one value of etcd. Beyond that,
its oldest generations are joined."""

KEY_PAUSE_MAX_S = 8.0
"""How long keys wait for a change of their layout. After that, the broker that began it counts as gone."""

PLACED_KEYS_MAX = 1_000
"""Keys whose partitions one request may ask for. Each takes several lookups."""

PARTITIONER_TOPICS_MAX = 10_000
"""Topics for which the broker remembers which partition is next for records without a key; a forgotten one starts
over."""

KEY_INDEXES_SIZE_MAX = 64 * MIB
"""Memory for those entries of all indexes of keys that are not stored yet. On a full disk that is enough for up to 1.5
million records. Those that do not fit are scanned instead."""

KEY_INDEX_CACHE_SIZE_MAX = 48 * MIB
"""Memory for the stored parts of those indexes: the filters of 25 million records. Without its filter, a lookup reads
5 KiB of a run."""

KEY_MEMTABLE_COUNT_MAX = 8192
KEY_MEMTABLE_LOG_SIZE_MAX = 8 * MIB
"""The records and bytes of a partition after which its index is stored. A start reads so much again."""

KEY_RUN_COUNT_MAX = 600_000
"""Entries in one file of an index of keys. A merge has them in memory twice, at 40 bytes each."""

CONDITIONAL_APPENDS_MAX = 100
"""Conditional appends in one request of the Python API, which are judged in one turn of the event loop."""

CONDITION_WAIT_MAX_S = 1.0
"""How long a conditional append waits for a transaction, or for writes that are not visible yet. Then its client has to
retry, so that the other appends on its connection get their answers."""

CONDITION_OUTCOMES_MAX = 10_000
"""Conflicts that a broker remembers, so that a delayed copy of the request has the same outcome; and as many stored
appends, so that the next condition of their key needs no read."""

GUARDS_SIZE_MAX = 32 * MIB
"""Memory for the latest appends to partitions with conditional appends. When it is full it is emptied, and the
conditions in progress are judged once more."""

GUARD_SEARCH_SIZE_MAX = 4 * MIB
"""Uncompressed bytes of writes in progress that are searched for the key of a conditional append, while other writes
wait. With more ahead of it, the condition is judged again once they are visible."""

AWAITED_KEYS_SIZE_MAX = 256 * MIB
"""Memory for the keys that all clients wait for: enough for some 300,000. Clients look further keys up repeatedly."""

AWAITED_JOBS_MAX = 300_000
"""Jobs that all Python clients wait for. Clients look further jobs up repeatedly."""

WATCHER_UNSENT_SIZE_MAX = 4 * MIB
"""Records of awaited keys that wait for one client. One that is further behind gets only the newest of each key.
The reports of awaited jobs have as much again, and further ones are read when the client has caught up."""

WATCH_CHANGES_MAX = 1_000
"""Watches that one request may open, and close: a few milliseconds of work."""

HTTP_READ_COUNT_MAX = 10_000
"""Records in one answer, which is built in memory."""

HTTP_READ_SIZE_MAX = 16 * MIB
"""Bytes of records in one answer."""

HTTP_READ_TIME_MAX_MS = 5 * 60_000
"""How long a client may wait for records."""

LAST_FRAMES_SIZE_MAX = 256 * MIB
"""How far back the broker searches a plain topic for its last records, in a fraction of a second: frames can only be
found from their start."""

LAST_BATCHES_SIZE_MAX = 16 * MIB
"""How far back the broker searches batches for a topic's last records. Beyond that, it counts their offsets."""

SHOWN_BATCH_SIZE_MAX = 16 * MIB
"""Bytes of decompressed records that one step of a search looks at. A larger batch is never compressed, since earlier
releases could not show it."""

HTTP_SEARCHES_MAX = 4
"""Searches at a time: each keeps a thread and the interpreter busy."""

HTTP_COPIES_MAX = 4
"""Copies of topics at a time: each may keep the disk busy, and 16 MiB in memory."""

HTTP_SEARCH_SLICE_SIZE = 1 * MIB
"""Bytes of a log that a search scans before others have their turn, in some milliseconds."""

HTTP_SEARCH_MATCHES_MAX = 10_000
"""The most matches that one search can be asked for."""

HTTP_SEARCH_TEXT_SIZE_MAX = 1000
"""Characters of a text to search for."""

# -- payloads ----------------------------------------------------------------------------------------------------------

DECODED_SIZE_MAX = 32 * MIB
"""Bytes of JSON that the records of one answer may become, at 16 for each number: a few bytes can stand for a million.
What does not fit is shown as it is stored. The work for a value that is refused halfway counts, too."""

DECODING_THREADS_MAX = 2
"""Threads that decode at the same time. The interpreter runs one anyway, and other requests need threads, too."""

DECODED_DEPTH_MAX = 100
"""Levels of a decoded value. Each takes some of the interpreter's stack, here and in what reads the JSON."""

SCHEMA_SIZE_MAX = 4 * MIB
"""Bytes of a schema, as a file or from the registry."""

SCHEMAS_KEPT_MAX = 1_000
"""Parsed schemas kept in memory, some 10 KB each; the least recently used one goes first."""

SCHEMA_REFERENCES_MAX = 100
"""Schemas that one schema refers to, each of which takes a request."""

REGISTRY_TIME_MAX_S = 5.0
"""How long a schema registry may take to answer: people wait for it."""

REGISTRY_FAILURE_KEPT_S = 10.0
"""How long a failure of the registry is cached, so that not every request waits for a dead one."""

# -- The built-in schema registry --------------------------------------------------------------------------------------

REGISTRY_SIZE_MAX = 256 * MIB
"""Bytes of all schemas, versions and configs. One broker keeps them in memory."""

REGISTRY_PER_OWNER_SIZE_MAX = 32 * MIB
"""The share of that for a user who is not a superuser, if access rules are enforced."""

REGISTRY_ROW_SIZE = 500
"""Bytes that each of them is charged with besides its text: about what it takes in memory."""

SUBJECT_SIZE_MAX = 1000
"""Characters of a subject, which may be a topic's name followed by the full name of a record."""

REGISTRY_METADATA_SIZE_MAX = 64 * KIB
REGISTRY_METADATA_DEPTH_MAX = 16
"""Bytes and nested levels of a config, and of a schema's metadata or rule set. They are parsed on the event loop."""

REGISTRY_PAGE_COUNT_MAX = 1000
REGISTRY_PAGE_SIZE_MAX = 32 * MIB
"""Schemas in one response, as in Confluent's registry, and their bytes."""

REGISTRY_CACHE_SIZE = 16 * MIB
"""Bytes of cached Protobuf descriptors, and of schemas that were fetched from another broker."""

REGISTRY_CACHE_S = 5.0
"""How long a schema from another broker is cached, and so how long it may be served after its permanent deletion."""

# -- HTTP: topics, groups, access --------------------------------------------------------------------------------------

HTTP_PAGE_TOPICS_MAX = 10_000
"""Topics in one page: about a megabyte, built in some 50 ms."""

HTTP_PAGE_GROUPS_MAX = 10_000
"""Groups in one page, with the lag of each."""

COUNT_SIZE_MAX = 64 * MIB
"""Bytes of one compacted or transactional partition that are read to count its records. Beyond that, people are shown
an upper bound."""

COUNT_TIME_MAX_S = 0.25
"""How long one request reads for that. The console asks every few seconds, and each request continues the work."""

COUNT_GAPS_MAX = 1_000_000
"""Gaps between the records of all such partitions that are remembered, with 24 bytes each."""

HTTP_GROUP_OFFSETS_MAX = 10_000
"""Offsets that one request may set for a group: they are one append."""

HTTP_RULES_MAX = 1_000
"""Access rules in one request, which are added in several transactions."""

HTTP_LOGINS_MAX = 10_000
"""Console logins of all users, some 500 bytes each; one more ends the oldest."""

HTTP_LOGINS_A_USER_MAX = 100
"""Console logins of one user; one more ends the oldest."""

# -- HTTP: live streams and WebSockets ---------------------------------------------------------------------------------

LIVE_WAITING_SIZE_MAX = 1 * MIB
"""Bytes waiting for one subscriber, give or take one round of its feed; beyond it the subscriber is dropped. The
kernel's buffers are full by then, so that the client has paused for seconds."""

LIVE_READ_SIZE = 64 * KIB
"""Bytes of records that become events at a time, in some 3 ms of the event loop if they are small."""

LIVE_PARTITIONS_MAX = 100
"""Partitions that one stream follows: the id of each event names them all, and browsers send it back."""

LIVE_RATE_MAX = 100_000
"""The highest `rate_max`: beyond it nothing is ever left out."""

LIVE_PAUSE_S = 0.005
"""The least time between two reads for a stream: at 10,000 messages a second, each read returns 50."""

LIVE_SAMPLED_PAUSE_S = 0.1
"""The least time between two reads for a stream that leaves records out: each read returns 1,000."""

LIVE_TURN_COUNT = 256
"""Subscribers that are written to in one turn of the event loop, in some 3 ms."""

LIVE_KEEP_ALIVE_S = 15.0
"""The longest silence of a stream: proxies close connections that are silent for 30 s or more."""

LIVE_READ_TIME_MAX_S = 1.0
"""How long a stream waits for the records of one partition before the others have their turn."""

LIVE_CHECK_INTERVAL_S = 1.0
"""Time between two checks whether a stream's topic has more partitions."""

HTTP_SOCKET_MESSAGE_SIZE_MAX = 16 * MIB
"""Bytes of one WebSocket message from a client; a connection holds up to 32 in memory."""

HTTP_SOCKET_PRODUCES_MAX = 16
"""Messages of one WebSocket that are being stored, all by one commit; beyond it no more are read."""

HTTP_SOCKET_PING_INTERVAL_S = 20.0
"""How often a WebSocket is pinged, and how long it has to answer. Proxies drop connections that idle for a minute."""

TUNNEL_MESSAGE_SIZE_MAX = 64 * KIB
"""Bytes of one WebSocket message in a tunnel. It is buffered whole, even before a login. Both ends must agree on it."""

TUNNEL_FRAMES_PER_TURN = 256
"""Frames of a tunnel that are decoded before other clients get their turn: one read can hold 40,000."""

TUNNEL_HEARTBEAT_S = 15.0
"""How often a client shows that it still uses a tunnel. Routers close idle connections after 30 seconds or more."""

HTTP_SOCKET_CLOSE_TIME_MAX_S = 5.0
"""How long a WebSocket may take to close, which is one round trip if the client is alive."""

# -- HTTP: durable streams ---------------------------------------------------------------------------------------------

STREAM_COUNT_MAX = 100_000
"""Durable streams, including deleted ones that have forks: each takes about a kilobyte of memory."""

STREAM_PRODUCERS_MAX = 10_000
"""Idempotent producers remembered for one stream; one more replaces the one that was silent for longest."""

STREAM_PRODUCER_ID_SIZE_MAX = 256
"""Characters of a producer's id, which is kept in memory."""

STREAM_SEQ_SIZE_MAX = 256
"""Characters of a writer's sequence number, which is kept in memory."""

STREAM_RECORD_SIZE_MAX = 512 * KIB
"""Bytes of a stream that become one record: larger bodies become several, so that every consumer can read them."""

STREAM_READ_SIZE = 1 * MIB
"""Approximate bytes in one answer to a reader of a stream."""

STREAM_EVENTS_TIME_MAX_S = 60.0
"""How long one answer of Server-Sent Events lasts. The protocol recommends it for the sake of caches."""

STREAM_EXPIRY_INTERVAL_S = 30.0
"""Time between two searches for expired streams. Requests for an expired one fail at once."""

FORWARDED_COUNT_MAX = 5_000
"""Forwarded requests that are being answered: half of what one other broker may have open (`PEER_REQUESTS_MAX`)."""

FORWARDED_PIECE_SIZE = 256 * KIB
"""Bytes of each such answer that are ready to be fetched."""

FORWARDED_SILENCE_MAX_S = 60.0
"""How long such an answer is kept if no more of it is fetched: a client that reads so slowly is dropped before."""

# -- storage -----------------------------------------------------------------------------------------------------------

READ_SIZE = 256 * KIB
"""Bytes read from a log at a time for one reader: large enough to make a system call cheap, small enough for a thousand
readers to take up at most 256 MiB."""

DECOMPRESSED_SIZE_MAX = 64 * MIB
"""Bytes of one decompressed batch, wherever its records are read: a few kilobytes can expand to gigabytes."""

RECORDS_EXAMINED_MAX = 2_000
"""Records of a refused batch that are looked at to name those at fault; they take milliseconds of the event loop."""

RETAINED_SEGMENTS = 4
"""Segments into which a log divides what its retention keeps, at least. Whole segments are deleted, so a log exceeds
its retention by up to one of them."""

RETAINED_SEGMENT_SIZE_MIN = 64 * KIB
"""Size below which a segment is not ended for the sake of retention: each costs two files and a sync."""

RETAINED_SEGMENT_AGE_MIN_MS = 1_000
"""Age below which a segment is not ended for the sake of retention."""

UNDATED_BATCH_SIZE_MAX = 4 * MIB
"""Bytes of a decompressed batch whose records are read for their times, on the event loop. Producers that send such
batches keep them under a MiB or so before compression."""

COMMIT_SIZE_MAX = 8 * MIB
"""Bytes in one commit, give or take one append. Later appends wait for the next, so that no acknowledgement waits for a
larger commit. By default one client may have two in progress (`connection_queue_size_bytes`): while one is written, the
next is received."""

INLINE_SIZE_MAX = 2 * MIB
"""Bytes that one commit copies into the journal; any more become spans, so that a journal record always fits."""

SPAN_SIZE_MIN = 256 * KIB
"""Size from which a log's part of a commit is synced in the log's own file instead of being copied into the journal."""

LOOP_COMMIT_SIZE_MAX = 64 * KIB
"""Bytes of the largest commit that the event loop carries out itself: a disk writes it in well under a millisecond."""

LOOP_COMMIT_CALLS_MAX = 256
"""Append calls in such a commit."""

JOURNAL_FIRST_FILE_SIZE = 8 * MIB
"""Size of the first journal file, which is small because it is filled with zeros before the broker listens. No journal
file may be smaller: every commit's record has to fit (INLINE_SIZE_MAX, and 56 bytes for each of its logs)."""

JOURNAL_FILE_COUNT_MAX = 4
"""Journal files: one in use, one free, two waiting for a checkpoint. Beyond it, commits wait for the checkpoint."""

CHECKPOINT_COMMITS_MAX = 50_000
"""Commits after which a checkpoint is due in any case: recovery replays about 100,000 a second."""

RECENT_COMMITS_SIZE = 2 * MIB
"""Memory for the newest commits of all logs that have waiting readers: about a second of single small messages."""

RECENT_COMMIT_SIZE_MAX = 64 * KIB
"""A larger commit is not kept in memory, since copying it costs about as much as reading it from the page cache."""

INDEX_INTERVAL = 16 * KIB
"""Log bytes between two index entries of 32 bytes (0.2 %). A random read scans at most this much, and damage is
located to within this much."""

OPEN_FILES_MAX = 4096
"""Log files kept open; the least recently used ones are closed."""

BACKUP_PACK_SIZE = 8 * MIB
"""Bytes in one object of a backup. Objects of less than half this size are merged."""

BACKUP_PIECE_SIZE = 256 * KIB
"""Bytes of a backup under one checksum, which is what a flipped bit costs."""

BACKUP_UPLOADS_MAX = 3
"""Objects that a backup writes at a time, and so the most that it keeps in memory while the store is away."""

BACKUP_REWRITTEN_SIZE_MAX = 1 * MIB
"""Bytes from compaction and conversion that a point waits for. Larger files are uploaded before they are used."""

BACKUP_DOWNLOADS_MAX = 8
"""Objects that a restore reads at a time."""

WORK_THREADS = 8
"""Threads for cold reads, checkpoints and the syncs of spans, which mostly wait for the disk."""

OFFSETS_LOG_SIZE_MIN = 1 * MIB
"""Size below which the log of an internal table is not compacted: it is read in a few milliseconds."""

MEMORY_AMPLE_SIZE = 2 * GIB
"""With this much memory, caches and buffers have their full sizes. With less, see `Config.scaled`."""

TRANSIT_SIZE_MAX = GIB
"""Memory for requests, responses and results. With `memory_bytes` it is an eighth of that, since most are copied."""

TRANSIT_SMALL_SIZE = 128 * KIB
"""Requests, responses and results up to this size are not counted and never wait: a transport buffers about as much."""

TRANSIT_PATIENCE_S = 1.0
"""How long others wait for the memory of one read or decoded request, which usually takes some milliseconds."""

TRANSIT_UPLOAD_RATE_MIN = MIB
"""Bytes per second below which an upload that overtakes others counts as slow. A usual request then takes a second."""

TRANSIT_UPLOAD_GRACE_S = 0.1
"""For how long an upload is read before its rate is judged, since bytes arrive in bursts."""

MEMORY_SIZE_MIN = 64 * MIB
"""The smallest memory budget. The interpreter and its modules need most of it."""

COMPACTION_KEYS_MAX = 10_000_000
"""Keys that one round of compaction holds in memory, in some 200 MB; for more, it takes several."""

MOVED_KEYS_MAX = 500_000
"""Keys in several partitions that a survey holds in memory, in some 200 MB; for more, it reads its topic again."""

MOVED_KEYS_GRACE_MS = 600_000
"""For how long producers may still use the old partitions after some were added. Kafka's look every five minutes."""

COMPACTION_OFFSETS_MAX = 64 * MIB
"""Offsets that one round looks at for the first time, each of which takes a byte."""

# -- cluster -----------------------------------------------------------------------------------------------------------

CLUSTER_EXTENT_SIZE_MAX = 1 * MIB
"""Bytes of records that a broker of a cluster reads, checks and caches together: one request to the object store."""

CLUSTER_SMALL_EXTENT_SIZE = CLUSTER_EXTENT_SIZE_MAX // 2
"""Smaller extents are merged at the next checkpoint."""

CLUSTER_OBJECT_SIZE_MAX = 8 * MIB
"""Bytes that one commit puts into its object, give or take one append; later appends wait for the next."""

CLUSTER_OBJECTS_IN_FLIGHT = 8
"""Objects being written at a time: enough to hide the latency of an object store."""

CLUSTER_CACHE_SIZE_MAX = 256 * MIB
"""Bytes of extents kept in memory for readers near the end."""

CLUSTER_CHECKPOINT_COMMITS = 1_000
"""Commits after which a checkpoint is due: the next leader reads an object for each commit since the last."""

CLUSTER_HANDOVER_COMMITS = 32
"""Commits since a lane's checkpoint above which its leader writes another before handing the lane over: the lane is
not served while the next leader reads an object for each."""

CLUSTER_HANDOVER_MERGE_SIZE = 16 * MIB
"""Bytes of small extents up to which that checkpoint also merges them: a stopping broker has 15 s for all its lanes."""

CLUSTER_HANDOVER_LANES = 8
"""Lanes that one broker hands over at a time: these pause together while the others continue."""

CLUSTER_SEGMENT_SIZE = 64 * MIB
"""Bytes moved from commits' objects into one object, for one log or many; they are held in memory meanwhile."""

CLUSTER_DATABASE_SEGMENT_SIZE = 8 * MIB
"""Bytes moved into one object in PostgreSQL, which holds several copies of a value in memory while it stores it."""

CLUSTER_JOINT_SIZE_MAX = 256 * KIB
"""Bytes that a transaction in PostgreSQL stores together with the heads, while the other brokers' commits wait."""

CLUSTER_PACKED_EXTENTS = 64
"""Small extents of one log, one for each checkpoint, after which they are merged: each takes a request to read."""

CLUSTER_TAIL_EXTENTS = 32
"""Extents of a log that move into its index pages together. Until then, each checkpoint repeats them."""

CLUSTER_PAGE_ENTRIES = 128
"""Entries in a page of the index, of about 15 kB. Three levels, and so three requests, cover 2 TiB of one log."""

CLUSTER_PAGE_CACHE_ENTRIES = 128 * 1024
"""Entries of index pages kept in memory, about 60 MB: the paths to the old records of some hundred partitions."""

CLUSTER_BLOCK_OBJECTS = 256
"""Segments and pages that garbage collection lists together; a store returns up to 1,000 names for one request."""

CLUSTER_MARKER_GRACE_S = 900.0
"""How long a finished block is still listed, for writes that arrive late, such as those of a broker that was frozen."""

CLUSTER_COLLECTED_MAX = 10_000
"""Index entries after which a collection pauses, so that deleting a large topic does not hold up checkpoints."""

CLUSTER_EVENTS_MAX = 100
"""Deaths, takeovers and the like that a broker remembers, for the console."""

CLUSTER_PLACES_KEPT_MAX = 128
"""Addresses whose brokers get their old node ids again. All brokers read them together with the counters."""

CLUSTER_DAMAGE_LOOKS = 64
"""Extents that are tried to find the next readable offset behind missing or damaged ones."""

COLD_READ_S = 0.005
"""A read that takes this long has probably waited for an object store, and so will those of other partitions."""

COLD_READS_AT_ONCE = 64
"""Concurrent reads of unknown size for one request. Each can bring two extents into the cache."""

PREFETCH_PARTITIONS_MAX = 512
"""Partitions whose index pages are read concurrently for one request."""

PREFETCH_SIZE_MAX = 64 * MIB
"""Bytes on their way from the object store above which no more are prefetched: a quarter of the cache."""

PREFETCH_TIME_MAX_S = 0.5
"""How long a reader waits for other brokers to prefetch, so that a silent one does not hold up all partitions."""

CLUSTER_OUTLINE_PART_SIZE = 32 * KIB
"""About the bytes that are downloaded for one job whose message is no longer in memory."""

CLUSTER_OUTLINE_PARTS_MAX = 256 * 1024
"""Such parts whose places are kept in memory, about 64 MB for 8 GiB of delayed jobs."""

CLUSTER_READ_AHEAD = 4
"""Extents fetched ahead for a reader of old records, which asks for a MiB or so at a time."""

# -- requests between brokers ------------------------------------------------------------------------------------------

PEER_HEADER_SIZE_MAX = 512 * MIB
"""Bytes of a message's header, which may hold the groups of all partitions, or a job with the largest message."""

PEER_BODY_SIZE_MAX = 512 * MIB
"""Bytes of a message's body: all records of one append or read."""

PEER_HANDSHAKE_TIME_MAX_S = 5.0
"""How long brokers may take to authenticate each other."""

PEER_CONNECT_TIME_MAX_S = 5.0
"""How long connecting may take, including that."""

PEER_RETRY_PAUSE_S = 0.25
"""How long a broker that could not be reached is left alone."""

PEER_CALL_TIME_MAX_S = 30.0
"""How long another broker may take to answer: as long as commits may wait for unavailable services."""

PEER_REQUESTS_MAX = 10_000
"""Requests of one other broker that are being answered; beyond it no more are read."""

PEER_UNDER_WAY_SIZE_MAX = 64 * MIB
"""Bytes of those requests; beyond it no more are read."""

PEER_WAIT_TIME_S = 20.0
"""How long one request waits for partitions to grow; then it is repeated."""

PEER_CALLERS_KEPT_MAX = 1000
"""Brokers whose refused requests are remembered: many more than a cluster has, but each restart counts as a new one."""

ROUTE_TIME_MAX_S = 20.0
"""How long a request waits for a partition to have a reachable leader: a dead broker is replaced in some 7 s, and
clients give up after 30."""

ROUTE_RETRY_S = 0.1
"""Time between two checks for a new leader, unless a change is announced before."""

# -- schedules ---------------------------------------------------------------------------------------------------------

SCHEDULES_MAX = 200_000
"""The most that `schedules_max` allows. One broker keeps them all in memory, and their snapshot is one append."""

SCHEDULES_SIZE_PER_THOUSAND = 1 * MIB
"""Bytes of stored schedules for each thousand that a setting allows."""

SCHEDULE_MESSAGE_SIZE_MAX = 64 * KIB
"""Bytes of the key, value and headers of a schedule's message."""

SCHEDULE_CRON_SIZE_MAX = 500
"""Characters of a cron expression: enough to list every minute, hour and day."""

SCHEDULE_INTERVAL_MIN_MS = 1000
SCHEDULE_INTERVAL_MAX_MS = 366 * 86_400_000
"""The time between two ticks. Each one is a commit."""

SCHEDULES_LISTED_MAX = 1000
"""Schedules in one page of a list, which takes about 2 ms."""

SCHEDULE_RETRY_S = 1.0
"""The wait before a tick that could not be sent is tried again."""

SCHEDULE_CLOCK_CHECK_S = 5.0
"""The longest sleep before the next tick. Timers do not notice when the date is set forward or the machine resumes."""

# -- outboxes ----------------------------------------------------------------------------------------------------------

OUTBOXES_MAX = 1000
OUTBOXES_PER_GROUP_MAX = 100
"""Outboxes for which a broker or a cluster expects a relay. A further one is relayed, but not shown."""

OUTBOX_ROWS_COUNTED_MAX = 100_000
"""A relay counts no further, so that a long backlog does not slow it down."""

OUTBOX_ROWS_LISTED_MAX = 100
OUTBOX_REASON_LENGTH_MAX = 300
"""The refused rows in a relay's report, and the characters of each reason. The broker keeps them in memory."""

OUTBOX_QUESTIONS_MAX = 1000
"""The trees for whose rows a relay looks with one query."""

OUTBOX_TREES_REMEMBERED_MAX = 10_000
"""Trees for which a process remembers that code outside their members has added members to an outbox."""

OUTBOX_REPORT_INTERVAL_S = 5.0
"""How often a relay reports. Each time it counts the rows of its table."""

OUTBOX_CANCEL_TIME_MAX_S = 3 * OUTBOX_REPORT_INTERVAL_S
"""How long a cancellation waits for a relay to delete the rows."""

UNATTENDED_TIME_MAX_MS = 30_000
"""How long an outbox may have no relay, or a ready job no worker, before the tools say so. It allows for a restart."""
