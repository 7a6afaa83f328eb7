"""The settings of a group that works on queues. Those that Kafka's share groups have keep Kafka's names.

A group that only Kafka clients have used gets Kafka's defaults, except that every group keeps dead letters and sees
only committed messages. Once any other worker takes a job, the group gets the defaults for jobs, such as a back-off.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from logmq.config import kinds
from logmq.config.kinds import SettingKind
from logmq.config.quantities import DAY, HOUR, MINUTE, SECOND
from logmq.config.settings import SETTINGS, Config
from logmq.errors import InvalidTopicName
from logmq.limits import (
    JOB_ATTEMPTS_MAX,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOB_RATE_MAX,
    JOB_RATE_MIN,
    JOBS_PER_KEY_MAX,
    JOBS_RUNNING_MAX,
    RATE_PER_KEY_MAX,
    RATE_PER_KEY_MIN,
)
from logmq.model import check_topic_name, is_internal

AUTOMATIC = "*"
"""As the dead-letter topic: one that the broker names and creates for each queue."""
DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
NEVER_SKIP = "queue.never.skip"
NAMED_BY = "errors.deadletterqueue.named.by"
"""Stored with a group's settings: the principal who named its dead-letter topic, and its address. Dead letters are
copied with those rights. It is missing if that was an administrator, or if the broker has no access rules."""

_BY_DURATION = re.compile(
    r"by_duration:P(?:(\d{1,6})D)?(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,12}(?:\.\d{1,9})?)S)?)?", re.IGNORECASE
)


def start_age_ms(start: str) -> int:
    """The duration in `by_duration:PT1H`, which is written as in ISO 8601. Raises: ValueError."""
    match = _BY_DURATION.fullmatch(start)
    if match is None or not any(match.groups()):
        raise ValueError(start)
    return round(
        sum([float(count or 0) * unit for count, unit in zip(match.groups(), (DAY, HOUR, MINUTE, SECOND), strict=True)])
    )


def _parse_start(text: str) -> str:
    if text.lower() in {"earliest", "latest"}:
        return text.lower()
    start_age_ms(text)
    return text


def _parse_dead_letter_topic(text: str) -> str:
    if text.lower() in {"", "none", AUTOMATIC}:
        return AUTOMATIC if text == AUTOMATIC else ""
    try:
        if not is_internal(check_topic_name(text)):
            return text
    except InvalidTopicName:
        pass
    raise ValueError(text)


_START = SettingKind("earliest, latest, or by_duration: and an ISO 8601 duration such as PT1H", _parse_start, str)
_TOPIC = SettingKind(
    f"the name of a topic that is not internal, {AUTOMATIC} for an automatic one, or none",
    _parse_dead_letter_topic,
    lambda name: name or "none",
)


class LimitOverride(Struct, frozen=True):
    """The numbers that an operator has given a limit of tasks. With None, each job keeps its own number."""

    max_in_progress: int | None = None
    rate: float | None = None


class QueueSettings(Struct, frozen=True):
    """The values in force for the queues of a group. `QUEUE_SETTINGS` explains them."""

    start: str
    lock_ms: int
    attempts_max: int
    partition_locks_max: int
    isolation: str
    may_renew: bool
    heartbeat_interval_ms: int
    session_timeout_ms: int
    dead_letter_topic: str
    copies_dead_letters: bool
    backoff_ms: int
    backoff_max_ms: int
    is_ordered: bool
    never_skips: bool
    running_max: int | None
    rate_max: float | None
    dedup_window_ms: int
    holds_retention: bool
    holds_failed: bool
    result_retention_ms: int
    records: str
    dead_letter_topic_named_by: Sequence[str] | None = None
    """The principal who has named the dead-letter topic, and its address. `NAMED_BY` says why they are stored."""
    records_only_tasks: bool = False
    """Celery's queues also carry events and replies, which need no records."""
    limit_overrides: Mapping[str, LimitOverride] = {}
    """By the name of the limit."""

    @property
    def keeps_records(self) -> bool:
        """Whether each job gets a record when it ends."""
        return self.records == "true"

    @property
    def reads_uncommitted(self) -> bool:
        """Whether records of open and aborted transactions are jobs, too."""
        return self.isolation == "read_uncommitted"


class QueueSetting(Struct, frozen=True):
    """The definition of one queue setting."""

    name: str
    field: str
    """Its name in `QueueSettings`."""
    kind: SettingKind[Any]
    default: Any
    kafka_default: Any
    """The default of a group that only Kafka clients have used."""
    meaning: str

    @property
    def broker_setting(self) -> str | None:
        """The broker setting that can replace the defaults. In Kafka its name is `group.` and this row's name."""
        name = self.name.replace(".", "_")
        return name if name in SETTINGS else None

    def default_in(self, config: Config, *, kafka_only: bool) -> Any:
        """The value for a group that has none of its own."""
        configured = None if (setting := self.broker_setting) is None else getattr(config, setting)
        return configured or (self.kafka_default if kafka_only else self.default)


_ROWS = (
    QueueSetting("share.auto.offset.reset", "start", _START, "earliest", "latest",
        "Where a new queue starts in its topic: `earliest`, `latest`, or a time ago such as `by_duration:PT1H`."),
    QueueSetting("share.record.lock.duration.ms", "lock_ms", kinds.duration_between(JOB_LOCK_MIN_MS, JOB_LOCK_MAX_MS),
        30_000, 30_000,
        "How long a worker may hold a job without extending the lock."),
    QueueSetting("share.delivery.count.limit", "attempts_max", kinds.number(1, JOB_ATTEMPTS_MAX), 10, 5,
        "How many attempts a job gets before it has failed."),
    QueueSetting("queue.backoff.ms", "backoff_ms", kinds.duration_between(0, 30 * DAY), SECOND, 0,
        "The wait after the first failed attempt. It doubles with each further one; jitter takes off up to a quarter."),
    QueueSetting("queue.backoff.max.ms", "backoff_max_ms", kinds.duration_between(0, 30 * DAY), HOUR, HOUR,
        "The longest wait between two attempts."),
    QueueSetting("queue.key.order", "is_ordered", kinds.BOOLEAN, False, False,
        "Run the jobs of each key one at a time, in order."),
    QueueSetting(NEVER_SKIP, "never_skips", kinds.BOOLEAN, False, False,
        "Retry a failing job for ever, normally at least once a minute, and stop at messages that cannot be read."),
    QueueSetting("queue.max.in.progress", "running_max", kinds.limit(kinds.number(1, JOBS_RUNNING_MAX)), None, None,
        "How many jobs of one topic may run at once, across all workers."),
    QueueSetting("queue.rate.limit", "rate_max", kinds.limit(kinds.decimal(JOB_RATE_MIN, JOB_RATE_MAX)), None, None,
        "How many jobs of one topic may start per second, across all workers. It can be a fraction, such as 0.5."),
    QueueSetting("share.partition.max.record.locks", "partition_locks_max", kinds.number(1, JOBS_RUNNING_MAX),
        100_000, 2_000,
        "How many jobs of one partition may run at once."),
    QueueSetting("queue.deduplication.window.ms", "dedup_window_ms", kinds.duration_between(0, 30 * DAY),
        5 * MINUTE, 5 * MINUTE,
        "For how long a deduplication id keeps later messages with the same id out of the queue; 0 turns this off."),
    QueueSetting("queue.result.retention.ms", "result_retention_ms", kinds.duration_between(SECOND, 366 * DAY),
        DAY, DAY,
        "For how long the result and the record of a job are kept, or the fact that it was cancelled."),
    QueueSetting("queue.job.records", "records", kinds.choice("auto", "true", "false"), "auto", "auto",
        "Keep a record of how each job has ended. With `auto`, only LogMQ's, Django's and Celery's tasks get one."),
    QueueSetting("queue.retention.hold", "holds_retention", kinds.BOOLEAN, True, True,
        "Keep retention and compaction from deleting unfinished jobs."),
    QueueSetting("queue.retention.hold.failed", "holds_failed", kinds.BOOLEAN, False, False,
        "Also keep them from deleting the dead letter of a job until that is retried or cancelled."),
    QueueSetting(DEAD_LETTER_TOPIC, "dead_letter_topic", _TOPIC, AUTOMATIC, AUTOMATIC,
        "The topic for dead letters. With `*` the broker creates one for each queue; `none` discards them."),
    QueueSetting("errors.deadletterqueue.copy.record.enable", "copies_dead_letters", kinds.BOOLEAN, True, True,
        "Copy the key, the value and the headers of a job into its dead letter."),
    QueueSetting("share.isolation.level", "isolation", kinds.choice("read_committed", "read_uncommitted"),
        "read_committed", "read_committed",
        "Whether messages of open and aborted transactions are jobs."),
    QueueSetting("share.renew.acknowledge.enable", "may_renew", kinds.BOOLEAN, True, True,
        "Let workers extend their locks."),
    QueueSetting("share.heartbeat.interval.ms", "heartbeat_interval_ms", kinds.duration_between(100, HOUR),
        5_000, 5_000,
        "How often Kafka share consumers send heartbeats."),
    QueueSetting("share.session.timeout.ms", "session_timeout_ms", kinds.duration_between(SECOND, DAY), 45_000, 45_000,
        "When a Kafka share consumer without heartbeats is removed from the group."),
)  # fmt: skip

QUEUE_SETTINGS: Mapping[str, QueueSetting] = {row.name: row for row in _ROWS}

QUEUE_LIMITS = ("queue.rate.limit", "queue.max.in.progress", NEVER_SKIP)
"""A group can also have these for a single queue, under a name such as `queue.rate.limit:emails`."""


_OVERRIDE_ROWS = (
    QueueSetting("limit.max.in.progress", "max_in_progress", kinds.limit(kinds.number(1, JOBS_PER_KEY_MAX)), None, None,
        "How many jobs of each key of this limit may run at once, whatever number the jobs were given."),
    QueueSetting("limit.rate", "rate", kinds.limit(kinds.decimal(RATE_PER_KEY_MIN, RATE_PER_KEY_MAX)), None, None,
        "How many jobs of each key of this limit may start per second, whatever rate the jobs were given."),
)  # fmt: skip

OVERRIDE_SETTINGS: Mapping[str, QueueSetting] = {row.name: row for row in _OVERRIDE_ROWS}
"""A group has these only for a limit of its tasks, under a name such as `limit.rate:crm`."""
_LIMIT_NAME_SIZE_MAX = 250


def limit_overrides(own: Mapping[str, Any]) -> dict[str, LimitOverride]:
    """The overrides among a group's own settings, by the names of their limits."""
    fields: dict[str, dict[str, Any]] = {}
    for name, value in own.items():
        setting, _, limit = name.partition(":")
        if setting in OVERRIDE_SETTINGS and value is not None:
            fields.setdefault(limit, {})[OVERRIDE_SETTINGS[setting].field] = value
    return {limit: LimitOverride(**numbers) for limit, numbers in sorted(fields.items())}


def limit_name(setting: str, topic: str) -> str:
    """The name of one of `QUEUE_LIMITS` for the queue of one topic, or of `OVERRIDE_SETTINGS` for one limit."""
    return f"{setting}:{topic}"


def limit_of(name: str) -> QueueSetting | None:
    """The setting that a name from `limit_name` overrides; None for any other name."""
    setting, _, topic = name.partition(":")
    if setting in OVERRIDE_SETTINGS and topic.isprintable() and 0 < len(topic) <= _LIMIT_NAME_SIZE_MAX:
        return OVERRIDE_SETTINGS[setting]
    if setting not in QUEUE_LIMITS:
        return None
    try:
        check_topic_name(topic)
    except InvalidTopicName:
        return None
    return QUEUE_SETTINGS[setting]


def is_task_queue(group: str, topic: str) -> bool:
    """Whether a queue is named as those of LogMQ's, Django's and Celery's tasks are."""
    return topic.startswith(f"{group}.queue.")


def short_name_problem(group: str, queue: str) -> str:
    """Says why a limit must not name a queue of tasks by its short name."""
    problem = f"the limit would have no effect, since there is no topic {queue}"
    return f"{problem}; for the queue {queue} of your tasks, set it for {group}.queue.{queue}"


def for_queue(values: Mapping[str, Any], topic: str) -> dict[str, Any]:
    """A group's values, with the limits of one queue in place of the group's."""
    merged = dict(values)
    for setting in QUEUE_LIMITS:
        if (name := limit_name(setting, topic)) in values:
            merged[setting] = values[name]
    return merged


def queue_settings(own: Mapping[str, Any], config: Config, *, kafka_only: bool) -> QueueSettings:
    """The settings in force for a group that has set `own`."""
    values = {row.field: own.get(row.name, row.default_in(config, kafka_only=kafka_only)) for row in _ROWS}
    return QueueSettings(**values, dead_letter_topic_named_by=own.get(NAMED_BY), limit_overrides=limit_overrides(own))
