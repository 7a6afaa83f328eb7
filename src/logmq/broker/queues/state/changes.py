"""The changes to the state of a queue. A running queue and a queue that is being loaded apply the same ones.

A change with a tag is stored as it is: as a MessagePack array that starts with its tag and the number of its queue. New
fields go at the end, with a default, so that stored rows stay readable. For the others, see rows.py.
"""

from collections.abc import Mapping

from msgspec import Struct

from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import (
    Anchor,
    Block,
    BundlePlace,
    Destination,
    Ending,
    Failure,
    JobResult,
    Lock,
    Move,
    Range,
    SettingsCopy,
    TreePart,
)
from logmq.broker.queues.state.zones import Zone
from logmq.wire.jobs import JobId


class _Change(Struct, frozen=True, array_like=True, gc=False):
    queue: int
    """The number of the queue in its state log."""


class Created(_Change, frozen=True, tag=1):
    """A new queue."""

    group: str
    topic: str
    topic_id: int
    version: int
    tokens: list[Range] = []
    last_start_ms: int = 0
    """`tokens` and `last_start_ms` restore the fields of `QueueState` with these names from a snapshot."""
    upgraded_ms: int | None = None
    """The time of `Upgraded`; None in the rows of releases before 0.15, and 0 for a queue that they never had."""


class Deleted(_Change, frozen=True, tag=2):
    """The end of a queue."""


class Sought(_Change, frozen=True, tag=3):
    """The cursor was set. Messages from there on are new jobs again."""

    partition: int
    offset: int
    version: int
    keeps_earlier: bool = False
    """Whether unfinished jobs before the offset stay, since the messages from there on have been lost."""
    keeps_copied: bool = False
    """Whether those jobs stay since their messages are only in bundles, and cannot be read from the topic again."""


class Locked(_Change, frozen=True, tag=5):
    """A worker took jobs, or changed their lock."""

    lock: Lock


class Requeued(_Change, frozen=True, tag=6):
    """Jobs wait again."""

    partition: int
    jobs: bytes
    """Packed `Columns`, with the time at which each is ready."""
    is_delayed: bool
    error: str | None = None
    """Why their last attempt failed, if that is why they wait."""
    is_crash: bool = False
    """Whether that was an expired lock. Only releases up to 0.15 read it."""
    snooze_reason: str = ""
    """Why their worker has snoozed them, if it has said so."""
    is_gated: bool = False
    """Whether they wait at the gate. They are also marked as delayed then."""


class Finished(_Change, frozen=True, tag=7):
    """Jobs are done, cancelled or discarded. Those that have not been read yet come last."""

    partition: int
    offsets: list[int]
    result: JobResult | None = None
    records: list[JobResult] = []
    """Job records, perhaps of other jobs. In a stored row they have no values."""
    outcome: str = ""
    """How they have ended, as a record would say it. Empty if they are merely forgotten."""

    @classmethod
    def of(cls, queue: int, partition: int, offsets: list[int], ends: list[JobResult], outcome: str = "") -> Finished:
        """Make the change that finishes the jobs at `offsets`, and keeps their results or records.

        `ends` has either records, whose `value` is None, or one result for each of `offsets`, in the same order. A
        single result goes into the field `result`, and anything else into `records`.
        """
        if len(ends) == 1 and ends[0].value is not None:
            return cls(queue, partition, offsets, result=ends[0], outcome=outcome)
        return cls(queue, partition, offsets, None, ends, outcome)

    def rows(self) -> list[Finished]:
        """Split this change into the rows in which it is stored.

        If `records` has results (values that jobs have returned), each gets a row of its own, which also ends its job.
        Otherwise the change is stored as one row.
        """
        if not self.records or self.records[0].value is None:  # either all of `records` have results, or none has
            return [self]
        return [
            Finished(self.queue, self.partition, [offset], result, [], self.outcome)
            for offset, result in zip(self.offsets, self.records, strict=True)
        ]


class Failed(_Change, frozen=True, tag=8):
    """Jobs are not tried again. They wait to be moved to the dead-letter topic."""

    partition: int
    failures: dict[int, Failure]
    """By offset."""


class Moving(_Change, frozen=True, tag=9):
    """A batch of dead letters is about to be appended; None if it was given up."""

    move: Move | None


class Buried(_Change, frozen=True, tag=10):
    """Jobs are in the dead-letter topic, which ends the move. With `is_revived`, they have been sent back since."""

    partition: int
    destination: Destination
    jobs: bytes
    """Packed `Columns`, with the offset of each dead letter."""
    is_revived: bool = False
    time_ms: int | None = None
    """For revived jobs, when they became ready again; None in a snapshot, where other rows say where they are."""


class Purged(_Change, frozen=True, tag=11):
    """All waiting jobs before an offset were dropped. The log cannot tell the ready ones from the delayed ones."""

    partition: int
    end: int


# -- changes that are stored as `Scanned` ------------------------------------------------------------------------------


class Untagged(_Change, frozen=True):
    """A change that has no kind of row of its own."""


class PartitionNote(Untagged, frozen=True):
    """A change to one partition that moves neither a job nor the cursor."""

    partition: int


class QueueNote(Untagged, frozen=True):
    """A change that concerns the whole queue."""


class MessagesRead(Untagged, frozen=True):
    """Messages were read, up to `cursor`. The fields that are bytes are packed `Columns`."""

    partition: int
    cursor: int
    gaps: list[Range] | None = None
    anchors: list[Anchor] | None = None
    """`gaps` replaces what the state has unless it is None, and `anchors` unless it is None or empty."""
    ready: bytes = b""
    delayed: bytes = b""
    failed: dict[int, Failure] = {}
    """By offset, the jobs that have failed without an attempt, such as those with invalid headers. In a snapshot, any
    jobs that wait for their dead letters."""
    gated: list[int] = []
    """The delayed jobs that wait at the gate."""
    priorities: bytes = b""
    """The packed priorities of jobs, which are stored before or with those jobs."""
    conditional: bytes = b""
    deadlines: bytes = b""
    """`conditional` and `deadlines` have new entries for the facts with these names (facts.py)."""
    dedup_ids: dict[bytes, int] = {}
    """The deduplication ids to remember, each with the time of its message."""
    dedup_jobs: list[JobId | None] = []
    """In a queue with records, the job that had each of `dedup_ids` first."""
    new_members: dict[str, list[int]] = {}
    """The offsets of the members of trees, by root. A list is empty if the messages were all duplicates."""
    roots: list[str] = []
    """The trees whose roots are among those members."""
    tree_ids: dict[str, dict[bytes, JobId | None]] = {}
    """By root, the new deduplication ids of members, each with its job."""


class Searched(PartitionNote, frozen=True):
    """Unread messages were searched for priorities. The zones follow those that the state has."""

    zones: list[Zone]


class AttemptsEnded(PartitionNote, frozen=True):
    """Attempts have ended without success. Other changes say what has become of their jobs."""

    endings: list[Ending]


class FactsSet(PartitionNote, frozen=True):
    """Facts of some jobs have new values. See facts.py."""

    facts: Mapping[str, object]
    """By the name of each fact, what its `update_packed` takes."""


class LettersCopied(PartitionNote, frozen=True):
    """The dead letters of some jobs have been copied to the end of their partition, and their originals may go."""

    letters: tuple[Destination, dict[int, int]]
    """The offset of each copy, by the offset of its job."""


class MessagesCopied(PartitionNote, frozen=True):
    """In a range of offsets, these bundles take the place of the earlier ones."""

    replaced: Range
    bundles: list[BundlePlace]
    copied_end: int
    """The new value of `PartitionState.copied_end`."""


class BundlesNoted(QueueNote, frozen=True):
    """The queue has new values for the fields of `QueueState` with these names."""

    bundles_end: int
    outdated_bundles_end: int


class Paused(QueueNote, frozen=True):
    """The queue was paused or resumed."""

    is_paused: bool


class KeysPaused(QueueNote, frozen=True):
    """Jobs have paused their keys in their limits, or an operator has ended such pauses."""

    ends_ms: dict[int, int]
    """By the hash of each key, when its pause is over. 0 removes the pause."""


class Upgraded(QueueNote, frozen=True):
    """A queue that a release before 0.15 has stored was loaded. Its jobs from before then are not merged afterwards."""

    time_ms: int


class SettingsCopied(QueueNote, frozen=True):
    """The queue has a new copy of its group's settings."""

    settings: SettingsCopy


class RequestsAnswered(QueueNote, frozen=True):
    """Requests to retry or cancel jobs were carried out."""

    counts: dict[str, int]
    """How many jobs each has changed, by its id."""


class ResultsMoved(QueueNote, frozen=True):
    """The results with these keys are in their topic now. One row also counts them, so that happens exactly once."""

    keys: list[bytes]
    duplicates_start: int | None = None
    """For `QueueState.duplicates_start`; None in the rows of earlier releases."""
    summary: SummaryUpdate | None = None
    """The update to the results' summary. None with `keys`: an earlier release has moved them without counting."""

    @classmethod
    def updating(cls, queue: int, summary: SummaryUpdate) -> ResultsMoved:
        """The change that only updates the summary."""
        return cls(queue, [], summary=summary)


class Indexed(QueueNote, frozen=True):
    """Messages were added to the job index. Each block replaces those of its log that do not end before it."""

    blocks: list[Block]


class TreesSet(QueueNote, frozen=True):
    """The queue has these parts of trees, in place of any that it had with the same roots."""

    parts: list[TreePart]


class TreesExpired(QueueNote, frozen=True):
    """The queue forgets the deduplication ids of the trees in `ids_of`, and all about the trees in `parts_of`."""

    ids_of: list[str]
    parts_of: list[str]


class ErrorsKept(QueueNote, frozen=True):
    """In a snapshot: why the last attempts of some jobs failed."""

    errors: list[tuple[JobId, str]]
    crashes: list[JobId]
    """Empty, except in the rows of releases up to 0.15, and not read."""


class SnoozesKept(QueueNote, frozen=True):
    """In a snapshot: why some jobs were snoozed."""

    reasons: list[tuple[JobId, str]]


Tagged = Sought | Locked | Requeued | Finished | Failed | Moving | Buried | Purged
type Change = Tagged | Untagged
