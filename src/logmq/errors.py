"""Everything that can go wrong in a way a caller must know about, ordered by what the caller does next.

    LogMQError
    ├── RequestError            the request is wrong: change it
    │   ├── InvalidTopicName, InvalidGroupName, InvalidSetting, InvalidPartitionCount
    │   ├── UnknownTopic, UnknownPartition, TopicExists, InternalTopic, GroupHasMembers, UnknownGroup
    │   ├── MessageTooLarge, InvalidTimestamp, KeyMissing, ValuesOnly, SeveralLeaders
    │   ├── TooManyTopics, TooManyPartitions, InvalidQuota
    │   ├── NotAuthorized       ask an administrator: the client may not do this (one class for each type of resource)
    │   ├── InvalidRule, UnknownRule, TooManyRules, RulesNotEnforced
    │   ├── NotAuthenticated, AuthenticationFailed
    │   ├── InvalidUserName, InvalidPassword, UnknownUser, UserExists, TooManyUsers, LastSuperuser
    │   ├── InvalidTokenName, UnknownToken, TokenExists, TooManyTokens
    │   ├── UnknownTransaction, InvalidTransactionState, InvalidTransactionTimeout
    │   ├── UnknownQueue, TooManyQueues, GroupInUse, InvalidJobHeader, InvalidJobId, InvalidJobRequest
    │   ├── UnknownJob, LockLost, JobFinished (JobFinishedElsewhere), WrongJobState, JobOvertaken
    │   ├── InvalidSchedule, UnknownSchedule, ScheduleDeclared, TooManySchedules, RegistryError
    │   ├── Conflict            read again, and decide again: the condition of an append does not hold
    │   └── OffsetOutOfRange
    ├── RetriableError          nothing was stored: the same request may work later
    │   ├── NotLeader           ask the leader
    │   │   └── PartitionUnreadable no broker can lead it: restore what is missing
    │   ├── NotCoordinator      ask the coordinator of the group
    │   ├── CoordinatorLoading  wait a moment
    │   ├── PeerUnreachable     another broker of the cluster cannot be asked
    │   ├── Throttled           wait a moment
    │   ├── TooManyLogins       wait a minute
    │   └── DiskFull            free some disk space
    ├── ProducerError           an idempotent producer has lost its place: it must start over
    │   └── OutOfOrderSequence, UnknownProducer, ProducerFenced, TransactionFenced
    ├── Unavailable             the outcome is unknown: the write may or may not survive
    ├── Damaged                 these records cannot be read any more; the next ones can
    │   └── OffsetsLost, TableIncomplete
    ├── UnreadableBatch         a client has stored something that cannot be decoded; the next records can
    ├── MigrationRefused        source or target is unsuitable; the message says what to do
    └── StartupError            the broker cannot start; the message says what to do
        └── DirectoryInUse, InvalidConfig, UnreadableDirectory

Details are attributes; the message is `str(error)`. Each front-end has one table from these classes to its own codes.
"""

from typing import Any


def shown(text: str) -> str:
    """Quote untrusted text and shorten it to one line, so that it is safe to include in a message."""
    return repr(text if len(text) <= 60 else text[:57] + "...")


class LogMQError(Exception):
    """The root of every error that LogMQ raises on purpose."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Make it picklable whatever its constructor takes, for process pools and task queues."""
        return _restored, (type(self), self.args), self.__dict__


def _restored(kind: type[LogMQError], args: tuple[object, ...]) -> LogMQError:
    error = kind.__new__(kind)
    error.args = args
    return error


class RequestError(LogMQError):
    """The request is invalid, and retrying it unchanged will not help."""


class InvalidTopicName(RequestError):
    """The topic name does not match `[A-Za-z0-9._-]{1,249}` or is `.` or `..`."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{shown(name)} is not a topic name: use 1 to 249 letters, digits, dots, underscores and hyphens"
            " (but not '.' or '..')"
        )
        self.name = name


class InvalidGroupName(RequestError):
    """The group name is empty, too long or contains unprintable characters."""

    def __init__(self, name: str) -> None:
        super().__init__(f"{shown(name)} is not a group name: use 1 to 249 printable characters without spaces")
        self.name = name


class InvalidSetting(RequestError):
    """A setting does not exist or its value is out of range."""

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(f"setting {name}: {reason}")
        self.name = name
        self.reason = reason


class InvalidPartitionCount(RequestError):
    """The requested number of partitions is not possible."""

    def __init__(self, count: int, reason: str) -> None:
        super().__init__(f"invalid partition count {count}: {reason}")
        self.count = count


class UnknownTopic(RequestError):
    """No topic has this name."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"there is no topic {topic!r}; create it, or produce to it if auto_create_topics is on")
        self.topic = topic


class UnknownPartition(RequestError):
    """The topic exists, the partition does not."""

    def __init__(self, topic: str, index: int, count: int) -> None:
        partitions = "partition 0 only" if count == 1 else f"partitions 0 to {count - 1}"
        super().__init__(f"topic {topic!r} has {partitions}, not {index}")
        self.topic = topic
        self.index = index


class TopicExists(RequestError):
    """There already is a topic of this name."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic!r} already exists")
        self.topic = topic


class InternalTopic(RequestError):
    """Clients may not write to or drop a topic in which the broker keeps its own state."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic!r} is internal: clients can read it, but not write to it or delete it")
        self.topic = topic


class UnknownGroup(RequestError):
    """No group has this name: none has members or has committed an offset under it."""

    def __init__(self, group: str) -> None:
        super().__init__(f"there is no group {group!r}; its first member, worker or committed offset creates it")
        self.group = group


class GroupHasMembers(RequestError):
    """While a group has members, only they may commit its offsets."""

    def __init__(self, group: str) -> None:
        super().__init__(f"group {group!r} has active members; stop them before changing its offsets or deleting it")
        self.group = group


class MessageTooLarge(RequestError):
    """A message is larger than its topic, or a schedule, allows."""

    def __init__(self, size: int, limit: int, rule: str = "the topic allows at most {} (max.message.bytes)") -> None:
        super().__init__(f"the message is too large: {size} bytes, but {rule.format(limit)}")
        self.size = size
        self.limit = limit


class InvalidTimestamp(RequestError):
    """The time of a record lies further from the broker's clock than the topic allows."""

    def __init__(self, timestamp_ms: int, setting: str, limit_ms: int) -> None:
        super().__init__(
            f"the record timestamp {timestamp_ms} is too far from the broker's clock ({setting}={limit_ms}); check the"
            " producer's clock, or raise that setting"
        )


class KeyMissing(RequestError):
    """A compacted topic keeps the last record of each key, so every record needs one."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic} is compacted (cleanup.policy=compact), so every record needs a key")


class ValuesOnly(RequestError):
    """A plain topic stores only values: no keys, headers or timestamps."""

    def __init__(self, topic: str, given: str, field: str) -> None:
        super().__init__(
            f"topic {topic} is plain, and a plain topic stores values only, no {given}; leave that out, or change the"
            f" topic to format=batch with: logmq topic convert {topic}"
        )
        self.field = field


class SeveralLeaders(RequestError):
    """An atomic request needs partitions of several leaders, which cannot commit together."""

    def __init__(self) -> None:
        super().__init__(
            "these partitions have different leaders, so they cannot be written atomically; send the messages for each"
            " partition separately"
        )


class TooManyTopics(RequestError):
    """The limit on the number of topics is reached."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"topic limit reached (topics_max={limit}); delete topics or raise the limit")
        self.limit = limit


class TooManyPartitions(RequestError):
    """All topics together would have more partitions than allowed."""

    def __init__(self, count: int, limit: int) -> None:
        super().__init__(
            f"partition limit exceeded: all topics together would have {count} partitions (partitions_max={limit});"
            " use fewer partitions, delete topics or raise the limit"
        )
        self.limit = limit


class InvalidQuota(RequestError):
    """The rate is not usable, or there are too many quotas."""

    @classmethod
    def of_rate(cls, name: str, rate: float) -> InvalidQuota:
        """The rate is out of range."""
        return cls(f"the quota for {name} cannot be {rate:g}: use whole bytes per second, 1 or more, or remove it")

    @classmethod
    def too_many(cls, limit: int) -> InvalidQuota:
        """The limit on the number of quotas is reached."""
        return cls(f"quota limit reached ({limit}); remove some quotas, or set a default for all users")


class InvalidSchedule(RequestError):
    """A schedule's name, cron expression, time zone or interval is invalid, or its topic cannot store headers."""

    def __init__(self, reason: str, field: str) -> None:
        super().__init__(reason)
        self.field = field


class UnknownSchedule(RequestError):
    """The topic has no schedule with this name."""

    def __init__(self, topic: str, name: str) -> None:
        super().__init__(f"topic {topic!r} has no schedule {name!r}")


class ScheduleDeclared(RequestError):
    """The schedule cannot be deleted or replaced, since a connected worker declares it and would set it again."""

    def __init__(self, name: str, declaration: str) -> None:
        problem = f"a connected worker declares the schedule {name!r}, and would set it again"
        super().__init__(f"{problem}; change or remove {declaration} and deploy that, or stop those workers first")


class TooManySchedules(RequestError):
    """The number or the total size of schedules has reached its limit."""

    def __init__(self, limit: str, setting: str = "schedules_max") -> None:
        advice = f"delete schedules that are no longer needed, or raise the broker's {setting}"
        super().__init__(f"schedule limit reached ({limit}); {advice}")


class RegistryError(RequestError):
    """The schema registry refuses a request. `code` is the error code of Confluent's API."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = int(code)


class OffsetOutOfRange(RequestError):
    """The offset is before the first record that is still stored, or beyond the end."""

    def __init__(self, offset: int, log_start_offset: int, high_watermark: int) -> None:
        why = "is no longer kept" if offset < log_start_offset else "lies beyond the end"
        super().__init__(f"offset {offset} {why}: offsets {log_start_offset} to {high_watermark} can be read")
        self.offset = offset
        self.log_start_offset = log_start_offset
        self.high_watermark = high_watermark


class Conflict(RequestError):
    """The condition of a send does not hold, so nothing was stored. Read again, and decide again.

    `offset` is the current offset in `partition`. After `if_last` it is that of the key's newest message, or `None` if
    the key has none. After `if_end` it is the end of the partition.
    """

    def __init__(self, reason: str, partition: int, offset: int | None) -> None:
        super().__init__(f"the condition does not hold, so nothing was stored: {reason}")
        self.partition = partition
        self.offset = offset


class KeyInSeveralPartitions(RequestError):
    """Messages in different partitions have no order, so none of them is the key's newest."""

    def __init__(self, one: object, other: object) -> None:
        super().__init__(
            f"the key has messages in both {one} and {other}, so none of them is its newest; this happens if producers"
            " place it differently. Name a partition to check only that one"
        )


class NotAuthorized(RequestError):
    """No access rule allows the client to do this, or one denies it."""

    def __init__(self, principal: str, operation: str, resource: str) -> None:
        super().__init__(
            f"{principal} may not {operation} {resource}; an administrator can allow it:"
            f" logmq acl add {principal} {operation} {resource}"
        )
        self.principal = principal
        self.operation = operation
        self.resource = resource


class TopicNotAuthorized(NotAuthorized):
    """The client lacks a right on a topic."""


class GroupNotAuthorized(NotAuthorized):
    """The client lacks a right on a consumer group."""


class ClusterNotAuthorized(NotAuthorized):
    """The client lacks a right on the broker or cluster as a whole."""


class TransactionalIdNotAuthorized(NotAuthorized):
    """The client lacks a right on a transactional id."""


class SubjectNotAuthorized(NotAuthorized):
    """The client lacks a right on a subject of the schema registry."""


class InvalidRule(RequestError):
    """Not a valid rule, or one that can never match."""


class UnknownRule(RequestError):
    """There is no such access rule."""

    def __init__(self, rule: str) -> None:
        super().__init__(f"there is no rule {rule!r}; logmq acl list shows the existing ones")
        self.rule = rule


class TooManyRules(RequestError):
    """The limit on the number of access rules is reached."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"access rule limit reached ({limit}); combine rules by using prefixes or User:*")
        self.limit = limit


class RulesNotEnforced(RequestError):
    """A rule would have no effect, and the operator has not chosen that."""

    def __init__(self) -> None:
        super().__init__(
            "the rule would have no effect, because no client has to log in; restart the broker with --authentication"
            " required, or with --authentication off to store rules for later"
        )


class NotAuthenticated(RequestError):
    """The client must log in first."""

    def __init__(self, how: str) -> None:
        super().__init__(f"log in first: {how}")


class AuthenticationFailed(RequestError):
    """The password is wrong, or there is no such user; the error does not reveal which."""

    def __init__(self) -> None:
        super().__init__("the user or the password is wrong")


class InvalidUserName(RequestError):
    """The user name is not valid."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{shown(name)} is not a user name: use 1 to 128 letters, digits and . _ @ + - (not ANONYMOUS)"
        )
        self.name = name


class InvalidPassword(RequestError):
    """The password is too short, too long or cannot be typed. The reason never contains it."""


class UnknownUser(RequestError):
    """There is no user of this name, or it has no such credential."""

    def __init__(self, name: str, lacking: str = "") -> None:
        super().__init__(f"there is no user {name!r}{lacking}")
        self.name = name


class UserExists(RequestError):
    """There already is a user of this name."""

    def __init__(self, name: str) -> None:
        super().__init__(f"user {name!r} already exists; to change its password, run: logmq user rotate")
        self.name = name


class TooManyUsers(RequestError):
    """The limit on the number of users is reached."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"user limit reached ({limit}); delete users that are no longer needed")


class LastSuperuser(RequestError):
    """Without this user, nobody could manage the broker."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"user {name!r} is the last superuser; first add another one with: logmq user add NAME --superuser"
        )
        self.name = name


class InvalidTokenName(RequestError):
    """The token name is not valid."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{shown(name)} is not a token name: use 1 to 64 letters, digits, dots, underscores and hyphens"
        )
        self.name = name


class UnknownToken(RequestError):
    """The user has no token of this name."""

    def __init__(self, user: str, name: str) -> None:
        super().__init__(f"user {user!r} has no token {name!r}")


class TokenExists(RequestError):
    """The user already has a token of this name."""

    def __init__(self, user: str, name: str) -> None:
        super().__init__(f"user {user!r} already has a token {name!r}; revoke it, or choose another name")


class TooManyTokens(RequestError):
    """The limit on the number of a user's tokens is reached."""

    def __init__(self, user: str, limit: int) -> None:
        super().__init__(f"token limit reached for user {user!r} ({limit}); revoke tokens that are no longer needed")


class UnknownTransaction(RequestError):
    """No producer has this transactional id."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no transactional id {shown(name)}; a producer creates it when it starts")


class InvalidTransactionState(RequestError):
    """The transaction's current state does not allow this operation."""


class InvalidTransactionTimeout(RequestError):
    """A producer has asked for a transaction timeout that the broker does not allow."""

    def __init__(self, timeout_ms: int, limit_ms: int) -> None:
        super().__init__(
            f"transaction.timeout.ms={timeout_ms} is out of range: use 1 to {limit_ms},"
            " or raise the broker's transaction_max_timeout_ms"
        )


class UnknownQueue(RequestError):
    """The group has never taken jobs from this topic."""

    def __init__(self, group: str, topic: str) -> None:
        super().__init__(f"group {group!r} has no queue for topic {topic!r}; its first worker creates it")
        self.group = group
        self.topic = topic


class TooManyQueues(RequestError):
    """The limit on the number of queues is reached."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"queue limit reached ({limit}); delete groups that are no longer needed")


class GroupInUse(RequestError):
    """A group either reads logs or works on queues, not both."""

    def __init__(self, group: str, kind: str) -> None:
        use = "works on queues, so it cannot read logs" if kind == "share" else "reads logs, so it cannot take jobs"
        advice = "" if kind == "share" else " (to give a handler's group a position, use `logmq group seek --handler`)"
        super().__init__(f"group {group!r} {use}; choose another name, or delete the group{advice}")
        self.group = group


class InvalidJobHeader(RequestError):
    """A header of a message that begins with `logmq-job-` is malformed or unknown."""

    def __init__(self, name: str, value: bytes | None, reason: str) -> None:
        given = "null" if value is None else shown(value[:100].decode(errors="replace"))
        super().__init__(f"header {name} cannot be {given}: {reason}")
        self.name = name


class InvalidJobId(RequestError):
    """The text is not the id of a job, or not a receipt."""

    def __init__(self, text: str, expected: str) -> None:
        super().__init__(f"{shown(text)} is not {expected}")


class InvalidJobRequest(RequestError):
    """An argument of an operation on a queue is out of range, or the group does not allow the operation."""


class UnknownJob(RequestError):
    """The job does not exist, or has never been handed out."""


class LockLost(RequestError):
    """The worker no longer holds the job, so its acknowledgement has no effect."""

    def __init__(self, job: str, consequence: str) -> None:
        super().__init__(f"the lock on {job} has expired or was released, and {consequence}")


class JobFinished(RequestError):
    """The job is done, or was cancelled."""

    def __init__(self, job: str, how: str = "") -> None:
        super().__init__(f"{job} is already finished" + (f": {how}" if how else ""))


class JobFinishedElsewhere(JobFinished):
    """The job is finished, but not by this attempt, which had failed before."""

    def __init__(self, job: str) -> None:
        RequestError.__init__(self, f"{job} is already finished, but this attempt had failed or lost its lock before")


class WrongJobState(RequestError):
    """The job cannot be retried or cancelled in its current state."""

    def __init__(self, job: str, state: str, action: str) -> None:
        super().__init__(f"{job} is {state}, so it cannot be {action}")


class JobOvertaken(RequestError):
    """A failed event was not retried, because it would run after later events of its key.

    To retry it all the same, pass `out_of_order=True`.
    """


class RetriableError(LogMQError):
    """Nothing was stored; the same request may work later."""


class NotLeader(RetriableError):
    """Another broker leads this partition."""

    def __init__(self, partition: str) -> None:
        super().__init__(f"this broker is not the leader of {partition}; refresh the metadata and retry")
        self.partition = partition


class PartitionUnreadable(NotLeader):
    """No broker can lead this partition, because the start of its log is missing or damaged."""

    def __init__(self, partition: str) -> None:
        RetriableError.__init__(
            self,
            f"{partition} has no leader because one of its objects is missing or damaged; restore the object named in"
            " the broker's log, and the partition recovers within seconds",
        )
        self.partition = partition


class NotCoordinator(RetriableError):
    """Another broker coordinates this group, or this transactional id."""

    def __init__(self, group: str) -> None:
        super().__init__(f"this broker is not the coordinator of {group!r}; look up its coordinator and retry")
        self.group = group


class CoordinatorLoading(RetriableError):
    """This broker has become the group's coordinator and is still loading its state."""

    def __init__(self, group: str) -> None:
        super().__init__(f"the coordinator of {group!r} is still loading; try again in a moment")
        self.group = group


class PeerUnreachable(RetriableError):
    """Another broker of the cluster could not be reached."""

    def __init__(self, node_id: int, reason: str) -> None:
        super().__init__(f"broker {node_id} cannot be reached: {reason}; try again in a moment")
        self.node_id = node_id
        self.reason = reason

    def again(self) -> PeerUnreachable:
        """A new instance of the same error, to be raised again."""
        return PeerUnreachable(self.node_id, self.reason)


class Throttled(RetriableError):
    """Backpressure: too much work is queued. Retry after `retry_after_ms`."""

    def __init__(self, reason: str, retry_after_ms: int = 100) -> None:
        super().__init__(f"{reason}; try again in {retry_after_ms} ms")
        self.retry_after_ms = retry_after_ms


class Undecided(Throttled):
    """The condition depends on an open transaction, or on records that are hidden behind one."""

    def __init__(self, partition: object) -> None:
        super().__init__(f"the condition cannot be checked until an open transaction in {partition} has ended")


class TooManyLogins(RetriableError):
    """Too many logins have failed for this user or address, or are waiting; this one was not checked."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"{reason}; try again in a minute")


class DiskFull(RetriableError):
    """There was no space for the write, which was undone. Reads still work, and writes resume once there is space."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the disk is full, nothing was stored: {reason}")


class ProducerError(LogMQError):
    """The broker has refused the batch of an idempotent producer because of its id, epoch or sequence."""


class OutOfOrderSequence(ProducerError):
    """A batch does not follow the producer's last one."""

    def __init__(self, producer_id: int, sequence: int, expected: int) -> None:
        super().__init__(f"producer {producer_id} sent sequence {sequence} where {expected} was expected")
        self.producer_id = producer_id
        self.sequence = sequence
        self.expected = expected


class ProducerFenced(ProducerError):
    """A newer instance of the producer has taken over; or, if `current_epoch` is -1, the broker has lost data."""

    def __init__(self, producer_id: int, epoch: int, current_epoch: int) -> None:
        reason = f"its epoch {epoch} has been replaced by {current_epoch}"
        if current_epoch < 0:
            reason = "the broker may have lost its last writes, as in a restore"
        super().__init__(f"producer {producer_id} was fenced: {reason}")
        self.producer_id = producer_id
        self.epoch = epoch
        self.current_epoch = current_epoch


class TransactionFenced(ProducerFenced):
    """A newer producer has the transactional id, or the transaction has taken too long and was aborted."""


class UnknownProducer(ProducerError):
    """The transactional id belongs to another producer id."""

    def __init__(self, name: str, producer_id: int) -> None:
        super().__init__(f"the transactional id {shown(name)} does not belong to producer {producer_id}")


class Unavailable(LogMQError):
    """The broker could not complete the request. If that was a write, it is unknown whether it survives."""


class Damaged(LogMQError):
    """Stored bytes no longer match their checksum: `[first_offset, next_offset)` cannot be served."""

    def __init__(self, partition: str, first_offset: int, next_offset: int, where: str = "on disk") -> None:
        super().__init__(
            f"{partition} is damaged {where} from offset {first_offset} to {next_offset};"
            f" the next readable offset is {next_offset}"
        )
        self.partition = partition
        self.first_offset = first_offset
        self.next_offset = next_offset


class UnreadableBatch(LogMQError):
    """A batch is malformed or expands to more than may be shown: `[first_offset, next_offset)` cannot be decoded."""

    def __init__(self, first_offset: int, next_offset: int, reason: str) -> None:
        super().__init__(
            f"the messages from offset {first_offset} to {next_offset} cannot be decoded ({reason}); the next readable"
            f" offset is {next_offset}"
        )
        self.first_offset = first_offset
        self.next_offset = next_offset


class TableIncomplete(Damaged):
    """The answer depends on rows of an internal table that cannot be read at the moment."""

    def __init__(self, damage: Damaged) -> None:
        super().__init__(damage.partition, damage.first_offset, damage.next_offset)
        self.args = (
            f"{damage.partition} cannot be read from offset {damage.first_offset} to {damage.next_offset}, and this"
            " request depends on it; the broker's log says how to restore it or accept the loss",
        )


class OffsetsLost(Damaged):
    """A group's committed offset cannot be found, and may have been in a damaged range of the offsets log."""

    def __init__(self, group: str, partition: str, damage: Damaged) -> None:
        super().__init__(damage.partition, damage.first_offset, damage.next_offset)
        self.args = (
            f"the offset that group {group} has committed for {partition} may be lost, as {damage}; set it, for example"
            f" with: logmq group seek {group} {partition} earliest",
        )


class MigrationRefused(LogMQError):
    """A store is unsuitable as source or target of a migration, or the copy differs from the source."""


class StartupError(LogMQError):
    """The broker cannot start."""


class DirectoryInUse(StartupError):
    """Another process has locked the data directory. `pid` is its id, if the system tells it."""

    def __init__(self, directory: str, pid: int | None = None) -> None:
        which = "that one" if pid is None else f"that one (pid {pid})"
        super().__init__(f"{directory} is in use by another LogMQ process; stop {which} or choose another --data-dir")
        self.directory = directory
        self.pid = pid


class UnreadableDirectory(StartupError):
    """The data directory cannot be created or read, or is not one of LogMQ's."""


class InvalidConfig(StartupError):
    """A flag, environment variable or line of the configuration file is wrong."""
