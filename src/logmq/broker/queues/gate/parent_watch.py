"""Learns how parents end, without polling.

A parent is looked up once, when its first child arrives. What happens next depends on the answer:

    it has ended       its children get the verdict
    it is unfinished   its queue tells the outcome when it ends
    it is in no queue  it is looked up again when a record with its uuid is stored, or a child is about to give it up
    damage may hide it it is looked up again now and then, and never given up

A parent that is in no queue is *missing*. After `JOB_PARENT_WAIT_MS`, a child *gives it up*, and takes it for failed.
A missing parent may be the root of a tree, which is given up only after a check has shown that no outbox has it.
While such a check is open, its `obstacle` says in words what it waits for. None means that no outbox has the root.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from itertools import islice
from math import ceil
from typing import Any

from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.gate.verdicts import Verdict, verdict_on, verdict_on_found, verdict_on_missing
from logmq.broker.queues.lookup.parents import Parent, find_parents
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.trees.outbox_checks import OutboxCheck, OutboxChecks
from logmq.limits import JOB_PARENT_WAIT_MS
from logmq.runtime.clock import Clock
from logmq.wire.trees import ALL_OUTBOXES

STEP_COUNT = 500
"""Parents that are looked up together."""
_DAMAGE_PAUSE_MS = 5_000
"""For each 25,000 parents that damage may hide, so that looking for them takes a small share of the time."""
_DAMAGED_PER_PAUSE = 25_000


class ParentWatch[C: Hashable]:
    """The parents that have not ended, with their children of type `C`. Not thread-safe."""

    def __init__(
        self,
        on_found: Callable[[Source, int, str], None],
        on_due: Callable[[], None],
        outbox_checks: OutboxChecks,
        clock: Clock,
    ) -> None:
        """`on_found` gets the source, the offset and the uuid of each parent that turns out to be unfinished.

        `on_due` is called when a lookup has become due because of a check of the outboxes.
        """
        self.verdicts = deque[tuple[C, str, Verdict]]()
        """For the caller to act on: a child, its parent, and how that has ended."""
        self.missing: dict[str, None] = {}
        """The parents that were in no queue when they were last looked up."""
        self.damage: dict[str, str] = {}
        """For each parent that may be in an unreadable range, a description of that range."""

        self._on_found = on_found
        self._on_due = on_due
        self._outbox_checks = outbox_checks
        self._clock = clock

        self._in_outboxes: dict[str, OutboxCheck] = {}
        """For the missing parents that a child is about to give up, the question whether an outbox has them."""
        self._children: dict[str, dict[C, int]] = {}
        """By the uuid of each parent, its children, each with the time at which it gives up a missing parent."""
        self._unfinished: dict[Source, dict[int, dict[str, str | None]]] = {}
        """By offset, the uuids and tasks of the parents that were found. Duplicates share the offset of one job."""
        self._unchecked = deque[str]()
        """The uuids of the parents that have to be looked up."""
        self._damage_due_ms = NEVER
        """When the parents in `damage` are looked up again."""

    def add(self, child: C, uuids: Iterable[str], since_ms: int) -> int:
        """Let a job wait for these parents. Returns when to call `look_again` for those that are still missing."""
        deadline_ms = since_ms + JOB_PARENT_WAIT_MS
        for uuid in uuids:
            if uuid not in self._children:
                self._children[uuid] = {}
                self._unchecked.append(uuid)
            self._children[uuid][child] = deadline_ms
        return deadline_ms

    def remove(self, child: C, uuids: Iterable[str]) -> None:
        """Stop watching these parents for a child. A parent without children is forgotten."""
        for uuid in uuids:
            if (children := self._children.get(uuid)) is not None:
                children.pop(child, None)
                if not children:
                    self._forget(uuid)

    def _forget(self, uuid: str) -> Iterable[C]:
        """Stop watching a parent, and return the children that were waiting for it."""
        self.missing.pop(uuid, None)
        self.damage.pop(uuid, None)
        self._end_outbox_check(uuid)
        return self._children.pop(uuid, ())

    def _end_outbox_check(self, uuid: str) -> None:
        """Stop asking whether an outbox has a parent."""
        if (check := self._in_outboxes.pop(uuid, None)) is not None:
            check.is_withdrawn = True  # `OutboxChecks` then drops the question

    def close(self) -> None:
        """Stop asking about outboxes."""
        for uuid in list(self._in_outboxes):
            self._end_outbox_check(uuid)

    def maps(self) -> list[dict[Any, Any]]:
        """Return the dictionaries that take most of the watch's memory, so that the caller can empty them in steps."""
        return [self._children, self.missing, self.damage, *self._unfinished.values()]

    # -- news ----------------------------------------------------------------------------------------------------------

    def note_ended(self, source: Source, offsets: Iterable[int], outcome: str) -> None:
        """Note that jobs have ended, and give a verdict to the children of any parents among them.

        If the outcome yields no verdict, or the queue keeps no records, the parent is looked up again instead. Without
        a record, a child could not read its parent.
        """
        if not (unfinished := self._unfinished.get(source)):
            return
        for offset in offsets:
            for uuid, task in unfinished.pop(offset, {}).items():
                verdict = verdict_on(uuid, task, outcome, (source, offset))
                if verdict is None or not source.queue.settings.keeps_records:
                    self._unchecked.append(uuid)
                else:
                    self._decide(uuid, verdict)

    def note_skipped(self, source: Source) -> None:
        """Note that a queue has passed over messages without making jobs of them, as when they were deleted.

        The watched parents among those messages are looked up again.
        """
        jobs = source.jobs
        read = filter(jobs.has_read, self._unfinished.get(source, ()))
        skipped = [offset for offset in read if jobs.state_of(offset) is None]
        self.note_ended(source, skipped, outcome="")  # an empty outcome yields no verdict

    def note_recorded(self, uuids: Iterable[str]) -> None:
        """Note that records of these jobs have been stored, so that missing parents among them are looked up again."""
        if self.missing or self._unchecked:  # a lookup that is under way may be about to miss one
            self._unchecked += [uuid for uuid in uuids if uuid in self._children]

    def absence_of(self, uuid: str) -> str:
        """In words that follow its name, why a child waits for a missing parent."""
        check = self._in_outboxes.get(uuid)
        if check is None or check.obstacle is None:
            return ", which is in no queue yet"
        return f", which is in no queue yet, and {check.obstacle}"

    def look_again(self, uuids: Iterable[str]) -> bool:
        """Schedule another lookup for the missing parents among `uuids`. Returns whether any parent is missing."""
        missing = sorted(filter(self.missing.__contains__, uuids))
        self._unchecked += missing
        return bool(missing)

    def refresh_missing(self) -> None:
        """Have the first missing parents looked up, since someone wants to know whether they have arrived."""
        self._unchecked += islice(self.missing, STEP_COUNT)

    def offsets_in(self, source: Source) -> list[int]:
        """Return the offsets of a partition's unfinished jobs that are parents, or do the work of parents."""
        return list(self._unfinished.get(source, ()))

    def uuids_at(self, source: Source, offset: int) -> Iterable[str]:
        """Return the uuids of the parents whose work an unfinished job does: its own, and those of its duplicates."""
        return self._unfinished.get(source, {}).get(offset, ())

    def children_of(self, uuid: str) -> Iterable[C]:
        """The jobs that watch a parent."""
        return self._children.get(uuid, ())

    # -- looking up ----------------------------------------------------------------------------------------------------

    def due_ms(self) -> int:
        """Return the time of the next lookup, or 0 if a lookup or a verdict is waiting now."""
        return 0 if self._unchecked or self.verdicts else self._damage_due_ms

    def step_count(self) -> int:
        """Return how many calls of `look_up` are needed for the parents that are due.

        If their pause is over, the parents that damage may hide become due first.
        """
        if self._damage_due_ms <= self._clock.now_ms():
            self._damage_due_ms = NEVER
            self._unchecked += self.damage
        return ceil(len(self._unchecked) / STEP_COUNT)

    async def look_up(self, queues: Sequence[ServedQueue]) -> None:
        """Look up the next `STEP_COUNT` parents that are due, and note what has become of each.

        If the lookup fails, those parents stay due. Raises: Unavailable, UnknownTopic.
        """
        step = list(islice(self._unchecked, STEP_COUNT))
        wanted = [uuid for uuid in dict.fromkeys(step) if uuid in self._children]
        began_ms = self._clock.now_ms()
        # Only a check that ended before this lookup counts, or the parent could be between its outbox and its queue.
        in_no_outbox = {uuid for uuid in wanted if (check := self._in_outboxes.get(uuid)) and check.obstacle is None}
        parents = await find_parents(queues, wanted)
        for _ in step:  # only now, so that they stay due if the lookup fails
            self._unchecked.popleft()

        for uuid in filter(self._children.__contains__, wanted):  # some may have lost their children meanwhile
            self.missing.pop(uuid, None)
            self.damage.pop(uuid, None)
            if parents.is_in_doubt(uuid):  # its message or record may be in a damaged range
                self.damage[uuid] = str(parents.damage[0])
            elif uuid in parents.found:
                self._note_found(uuid, parents.found[uuid])
            else:
                self._note_missing(uuid, began_ms, is_in_no_outbox=uuid in in_no_outbox)
        if self.damage:
            pause_ms = _DAMAGE_PAUSE_MS * (1 + len(self.damage) // _DAMAGED_PER_PAUSE)
            self._damage_due_ms = self._clock.now_ms() + pause_ms

    def _note_found(self, uuid: str, parent: Parent) -> None:
        """Give the verdict on a parent that has ended. For an unfinished parent, remember where its job is."""
        job = parent.job
        self._end_outbox_check(uuid)
        if parent.has_ended:
            self._decide(uuid, verdict_on_found(uuid, parent))
        else:
            source = Source(parent.served.queue, job.id.partition)
            by_offset = self._unfinished.setdefault(source, {})
            tasks_by_uuid = by_offset.setdefault(job.id.offset, {})
            tasks_by_uuid[uuid] = parent.task
            self._on_found(source, job.id.offset, uuid)

    def _note_missing(self, uuid: str, began_ms: int, *, is_in_no_outbox: bool) -> None:
        """Note that a parent is in no queue. Children whose deadlines passed before the lookup began give it up.

        They do so only with `is_in_no_outbox`, which says that a check before the lookup has shown no root with this
        uuid in any outbox. Otherwise such a check is started, and another lookup follows it.
        """
        self.missing[uuid] = None
        overdue = [child for child, deadline_ms in self._children[uuid].items() if deadline_ms <= began_ms]
        if not is_in_no_outbox:
            if overdue and uuid not in self._in_outboxes:
                on_clear = partial(self._note_outboxes_checked, uuid)
                self._in_outboxes[uuid] = self._outbox_checks.ask(uuid, [ALL_OUTBOXES], on_clear)
            return

        self._end_outbox_check(uuid)
        for child in overdue:
            self.verdicts.append((child, uuid, verdict_on_missing(uuid, JOB_PARENT_WAIT_MS)))
            self.remove(child, [uuid])

    def _note_outboxes_checked(self, uuid: str) -> None:
        """Have a missing parent looked up a last time, now that no outbox has it."""
        self._unchecked.append(uuid)
        self._on_due()

    def _decide(self, uuid: str, verdict: Verdict) -> None:
        """Queue a verdict for each child of a parent, and stop watching that parent."""
        self.verdicts += [(child, uuid, verdict) for child in self._forget(uuid)]
