"""Share sessions (KIP-932): what a broker remembers of a share consumer between its requests.

A session has the partitions that the consumer fetches from, and an epoch that counts its requests. It lasts until the
consumer closes it, or until the connection that opened it is lost. The jobs that it still holds are then released.
"""

from collections.abc import Mapping
from contextlib import suppress
from itertools import islice

from kio.schema.errors import ErrorCode
from msgspec.structs import replace

from logmq.errors import LogMQError
from logmq.limits import GROUPS_SIZE_MAX, KIB
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.share_messages import ShareRequest
from logmq.protocols.kafka.topic_ids import find_topic
from logmq.wire.jobs import Ack, Outcome

OPENING_EPOCH = 0
CLOSING_EPOCH = -1

SESSION_PARTITIONS_MAX = 10_000
"""The partitions of one session, and of one request. Answering for so many takes some tens of milliseconds."""

_EPOCH_MAX = 2**31 - 1
_SESSION_SIZE = 2 * KIB
_PARTITION_SIZE = 100
"""Estimates of the memory that a session takes, in bytes."""


class ShareSession:
    """One consumer's session with this broker."""

    def __init__(self, group: str, member: str, context: ClientContext) -> None:
        self.group = group
        self.member = member
        self.context = context
        """The connection that opened it."""
        self.epoch = OPENING_EPOCH
        """The epoch that the next request must have."""
        self.partitions: dict[bytes, list[int]] = {}
        """The session's partitions, by topic id."""
        self.plain_offsets: dict[TopicPartition, dict[int, int]] = {}
        """For the jobs from plain topics: the queue's offset by the one that the consumer knows, oldest first."""
        self.tokens: dict[tuple[bytes, int], int] = {}
        """By topic id and partition, the token of the latest lock that the consumer got here."""
        self.size = 0
        self.is_open = True
        """Whether the session has been neither closed nor replaced."""

    def topic(self, id: bytes) -> TopicMetadata | None:
        """The topic with this id; None if there is none."""
        return find_topic(id, self.context.broker.topics)

    def has(self, topics: Mapping[bytes, Mapping[int, object]]) -> bool:
        """Whether all these partitions are in the session."""
        return not any(indexes.keys() - self.partitions.get(id, ()) for id, indexes in topics.items())

    def note_plain(self, partition: TopicPartition, offsets: dict[int, int], count_max: int) -> None:
        """Remember the offsets of new jobs. Beyond `count_max` the oldest are forgotten: their locks have expired."""
        known = self.plain_offsets.setdefault(partition, {})
        for offset in known.keys() & offsets:
            del known[offset]
        known.update(offsets)
        for offset in list(islice(known, max(0, len(known) - count_max))):
            del known[offset]

    def for_queue(self, ack: Ack) -> Ack:
        """The consumer's acknowledgement with the queue's offsets."""
        known = self.plain_offsets.get(TopicPartition(ack.topic, ack.partition))
        if known:
            return replace(ack, offsets=[known.get(offset, offset) for offset in ack.offsets])
        return ack

    def note_applied(self, ack: Ack) -> None:
        """Forget the offsets in the consumer's acknowledgement. Those that it renews become the newest."""
        known = self.plain_offsets.get(TopicPartition(ack.topic, ack.partition), {})
        removed = {offset: known.pop(offset) for offset in ack.offsets if offset in known} if known else {}
        if ack.outcome is Outcome.EXTEND:
            known.update(removed)


class ShareSessions:
    """The sessions of one broker. Not thread-safe."""

    def __init__(self) -> None:
        self._sessions: dict[tuple[str, str], ShareSession] = {}
        self._size = 0

    def open(self, request: ShareRequest, context: ClientContext) -> ShareSession:
        """Open a session. It replaces an earlier one of the member, whose jobs stay locked. Raises: ApiError."""
        session = ShareSession(request.group, request.member, context)
        if (earlier := self._sessions.get((request.group, request.member))) is not None:
            session.plain_offsets = earlier.plain_offsets
            self._remove(earlier)
        self.update(session, request)
        self._sessions[session.group, session.member] = session
        context.on_close[session] = lambda by_broker: self._lose(session, by_broker)
        session.epoch += 1
        return session

    def resume(self, request: ShareRequest) -> ShareSession:
        """The session that a request continues or closes. Raises: ApiError."""
        session = self._sessions.get((request.group, request.member))
        if session is None:
            raise ApiError(ErrorCode.share_session_not_found, "the member has no share session here; open a new one")
        if request.epoch not in {session.epoch, CLOSING_EPOCH}:
            reason = f"the share session expects epoch {session.epoch}, not {request.epoch}; open a new session"
            raise ApiError(ErrorCode.invalid_share_session_epoch, reason)
        session.epoch = session.epoch % _EPOCH_MAX + 1
        return session

    def update(self, session: ShareSession, request: ShareRequest) -> None:
        """Add the partitions that a ShareFetch names, and remove those that it forgets. Raises: ApiError."""
        if session.size and not request.forgotten and session.has(request.topics):
            return
        changed = {}
        for id in request.topics.keys() | request.forgotten.keys():
            named = {*session.partitions.get(id, ()), *request.topics.get(id, ())}
            changed[id] = sorted(named.difference(request.forgotten.get(id, ())))
        partitions = {id: indexes for id, indexes in {**session.partitions, **changed}.items() if indexes}
        count = sum(map(len, partitions.values()))
        size = _SESSION_SIZE + _PARTITION_SIZE * (count + 2 * len(partitions))
        if count > SESSION_PARTITIONS_MAX:
            reason = f"a share session can have at most {SESSION_PARTITIONS_MAX} partitions, not {count}"
            raise ApiError(ErrorCode.invalid_request, reason)
        if self._size + size - session.size > GROUPS_SIZE_MAX:
            reason = "the broker's memory limit for share sessions is reached; retry later"
            raise ApiError(ErrorCode.share_session_limit_reached, reason)
        self._size += size - session.size
        session.partitions = partitions
        session.size = size

    def return_forgotten(self, session: ShareSession, request: ShareRequest) -> None:
        """Give back the jobs of partitions that the consumer has dropped here because they have another leader now.

        Kafka releases them when the leader changes, so clients discard their acknowledgements.
        """
        broker = session.context.broker
        for id, indexes in request.forgotten.items():
            for index in indexes:
                token = session.tokens.pop((id, index), None)
                topic = session.topic(id)
                if token and topic and not broker.leads_all([partition := TopicPartition(topic.name, index)]):
                    broker.queues.workers.return_in_background(_return_earlier(session, partition, token))

    async def close(self, session: ShareSession) -> None:
        """Close a session and release its jobs. Their attempts count, since one may have made the consumer stop."""
        if session.is_open:
            self._remove(session)
            await _release(session, Outcome.RETRY)

    def _lose(self, session: ShareSession, by_broker: bool) -> None:
        """End a session whose connection is lost. If the broker has closed that, as at a stop, no attempt counts."""
        self._remove(session)
        session.context.broker.queues.workers.return_in_background(
            _release(session, Outcome.RETURN if by_broker else Outcome.RETRY)
        )

    def _remove(self, session: ShareSession) -> None:
        del self._sessions[session.group, session.member]
        session.is_open = False
        del session.context.on_close[session]
        self._size -= session.size


async def _return_earlier(session: ShareSession, partition: TopicPartition, token: int) -> None:
    with suppress(LogMQError):  # then the locks expire
        await session.context.broker.queues.workers.return_earlier(session.group, session.member, partition, token)


async def _release(session: ShareSession, outcome: Outcome) -> None:
    broker = session.context.broker
    partitions = None
    if not broker.alone:  # the member keeps the jobs that it got from other brokers
        found = [(session.topic(id), indexes) for id, indexes in session.partitions.items()]
        partitions = [TopicPartition(topic.name, index) for topic, indexes in found if topic for index in indexes]
    if broker.queue_registry.of_group(session.group):
        with suppress(LogMQError):  # then the locks expire
            await broker.queues.workers.release_worker(session.group, session.member, outcome, partitions)
