"""Moving the heads of lanes, which only their leader may do.

Each move is one transaction: IF every head has the revision that this broker last gave it, AND this broker's own key
exists, THEN write the new heads. If no answer arrives there are three cases, which the heads tell apart: the move was
carried out; it was not, and is sent again; or this broker was declared dead, and another one leads.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from functools import partial

from logmq.diagnostics.log_relay import logger
from logmq.runtime.pacing import Backoff
from logmq.storage.cluster.formats import BROKERS, MOVED, Head, decode_head, encode_head, head_key, successor
from logmq.storage.cluster.services.services import (
    RETRY_MAX_S,
    RETRY_S,
    KVStore,
    KVWithObjects,
    Presence,
    ServiceTimeout,
    until_answered,
)

_log = logger("logmq.storage.cluster.leadership")


class Fenced(Exception):
    """This broker was declared dead, and others lead its lanes.

    `stored` says whether the last move was still carried out; None if that cannot be known.
    """

    def __init__(self, stored: bool | None, reason: str = "this broker was declared dead") -> None:
        super().__init__(reason)
        self.stored = stored


class Leadership:
    """The heads of the lanes that this broker leads, as it last wrote them."""

    def __init__(self, kv: KVStore, incarnation: str, presence: Presence) -> None:
        self.incarnation = incarnation
        self.heads: dict[int, Head] = {}
        self.kv = kv
        """The store that holds the heads."""
        self.alive = {BROKERS + incarnation: presence.revision}
        """The condition of every transaction: this broker's key exists, so that nobody has taken its lanes."""
        self.retries = 0
        """Transactions that got no answer."""
        self._revisions: dict[int, int] = {}
        """The last known revision of each head, including those of lanes that were given away."""

    def begin(self, lane: int, head: Head, revision: int) -> None:
        """Lead a lane whose head names this broker and has this revision."""
        assert head.owner == self.incarnation
        self.heads[lane] = head
        self._revisions[lane] = revision

    def is_news(self, lane: int, revision: int) -> bool:
        """Whether a head of this revision is at least as recent as the one that this broker last wrote."""
        return revision >= self._revisions.get(lane, 0)

    def revisions(self) -> dict[int, int]:
        """The revisions of the heads that this broker leads, as it last wrote them."""
        return {lane: self._revisions[lane] for lane in self.heads}

    async def move(self, heads: Mapping[int, Head], also: Iterable[int] = ()) -> None:
        """Write new heads, given by lane, in one transaction, and retry until the outcome is known.

        The transaction succeeds only if this broker still leads those lanes and the lanes in `also`. Raises: Fenced.
        """
        expected = self._expected(heads.keys() | set(also))
        puts = _encoded(heads)
        revision: int | None = None
        backoff = Backoff(RETRY_S, RETRY_MAX_S)
        while revision is None:
            try:
                revision = await self.kv.commit(expected, puts)
            except ServiceTimeout as error:
                self._count_retry(error)
            if revision is None:
                revision = await self._resolve_outcome(heads)
            if revision is None:
                await asyncio.sleep(backoff.next_pause_s())
        self._moved(heads, revision)

    async def try_move_with(
        self, kv: KVWithObjects, heads: Mapping[int, Head], also: Iterable[int], name: str, data: bytes
    ) -> bool:
        """Try once to write new heads and their object in one transaction. Returns True if that has succeeded.

        After False, the outcome is unknown. The caller then has to write the object and call `move`, which finds out.
        """
        expected = self._expected(heads.keys() | set(also))
        try:
            revision = await kv.commit_with_object(expected, _encoded(heads), name, data)
        except ServiceTimeout as error:
            self._count_retry(error)
            return False
        if revision is not None:
            self._moved(heads, revision)
        return revision is not None

    def _moved(self, heads: Mapping[int, Head], revision: int) -> None:
        """Remember the heads that a transaction has written, and their new revision."""
        for lane, head in heads.items():
            self.heads[lane] = head
            self._revisions[lane] = revision

    def _expected(self, lanes: Iterable[int]) -> dict[str, int]:
        """Return the revisions that a transaction requires of these lanes' heads and of this broker's own key."""
        return {head_key(lane): self._revisions[lane] for lane in lanes} | self.alive

    def _count_retry(self, error: ServiceTimeout) -> None:
        """Count and log a transaction that has got no answer."""
        self.retries += 1
        _log.warning(f"{self.kv.name} did not answer a commit; checking its outcome", extra={"reason": str(error)})

    async def _resolve_outcome(self, heads: Mapping[int, Head]) -> int | None:
        """Find out whether a move was carried out: its revision if so, None to send it again. Raises: Fenced.

        This is needed even if the move was refused, as an earlier attempt may have succeeded without an answer. This
        broker's own key is read first: if it is gone no move can succeed any more, and the head shows whether this one
        did.
        """
        lane = self._probe_lane(heads)
        present = await until_answered(partial(self.kv.get, BROKERS + self.incarnation))
        stored = await until_answered(partial(self.kv.get, head_key(lane)))
        if stored is None or stored.revision < self._revisions[lane]:
            # A recovery may yet adopt the commit from the object store, so its outcome is unknown.
            raise Fenced(
                None, f"{self.kv.name} has lost the last commit of lane {lane}, as when it is emptied or restored"
            )
        found = decode_head(stored.value)
        if found == heads[lane]:
            return stored.revision
        if found.owner != self.incarnation:
            raise Fenced(self._outcome(found, heads[lane], lane))
        if present is None or {BROKERS + self.incarnation: present.revision} != self.alive:
            raise Fenced(stored=False)
        if stored.revision != self._revisions[lane]:
            raise Fenced(
                None, f"something other than this broker has written the head of lane {lane} in {self.kv.name}"
            )
        return None

    def _probe_lane(self, heads: Mapping[int, Head]) -> int:
        """A lane whose head shows whether a move was carried out, even under a later owner: one with a new commit.

        A head that only names a new checkpoint does not: a successor's head looks the same in both cases.
        """
        longer = (lane for lane, head in heads.items() if head.commit_number > self.heads[lane].commit_number)
        return next(longer, next(iter(heads)))

    def _outcome(self, found: Head, mine: Head, lane: int) -> bool | None:
        """Whether this broker's head `mine` was stored before a new leader wrote `found`; None if that is unknown."""
        return _was_stored(found, mine) if mine.commit_number > self.heads[lane].commit_number else None

    async def give(self, lanes: Collection[int], receiver: str, receiver_revision: int) -> bool:
        """Make `receiver`, whose key has this revision, the owner of these lanes, in a new term.

        From then on no commit of this broker to them can succeed, so none may be in progress. Returns False if nothing
        was given away because one of the two brokers is gone. Retries until the outcome is known.
        """
        heads = {lane: successor(self.heads[lane], receiver) for lane in lanes}
        puts = _encoded(heads) | {MOVED: b""}
        expected = self._expected(lanes) | {BROKERS + receiver: receiver_revision}
        while True:
            revision: int | None = None
            answered = False
            try:
                revision = await self.kv.commit(expected, puts)
                answered = True
            except ServiceTimeout as error:
                self._count_retry(error)
            if revision is not None or await self._has_moved(next(iter(lanes))):
                break
            if answered:  # brokers never return under the same name, so a retry cannot succeed either
                return False
            await asyncio.sleep(RETRY_S)
        for lane in lanes:
            del self.heads[lane]
            self._revisions[lane] += 1  # the head's revision is higher, and rises when the receiver moves it
        return True

    async def _has_moved(self, lane: int) -> bool:
        """Whether the head has changed since this broker last wrote it.

        It may still name this broker, if the lane was given away and has come back.
        """
        stored = await until_answered(partial(self.kv.get, head_key(lane)))
        return stored is not None and stored.revision > self._revisions[lane]

    async def prove(self, lanes: Iterable[int]) -> None:
        """Check that this broker still leads these lanes. Raises: Fenced."""
        expected = self._expected(lanes)
        if await until_answered(partial(self.kv.commit, expected, {})) is None:
            raise Fenced(stored=False)

    async def is_mine(self, lane: int) -> bool:
        """Whether the lane's head names this broker. Raises: ServiceTimeout."""
        stored = await self.kv.get(head_key(lane))
        return stored is not None and decode_head(stored.value).owner == self.incarnation


def _encoded(heads: Mapping[int, Head]) -> dict[str, bytes]:
    """Encode heads as the keys and values that a transaction writes to the KV store."""
    return {head_key(lane): encode_head(head) for lane, head in heads.items()}


def _was_stored(found: Head, mine: Head) -> bool | None:
    """Whether this broker's last head was stored before another one took over; None if the other's head cannot tell."""
    if found.object == mine.object and found.commit_number == mine.commit_number:
        return True
    return False if found.commit_number < mine.commit_number else None
