"""What the end of a parent means for its children."""

from typing import Literal, NamedTuple

from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.lookup.parents import Parent
from logmq.config.quantities import show_duration
from logmq.wire.jobs import JobState
from logmq.wire.trees import TreeOutcome


class Verdict(NamedTuple):
    """How a parent has ended. Unless it is done, its children end in the same way, for this reason."""

    outcome: Literal["done", "failed", "cancelled", "expired"]
    reason: str = ""
    failed_job: tuple[Source, int] | None = None
    """The source and the offset of a failed parent that its queue still has. A retry of that job undoes the verdict."""
    is_of_tree: bool = False
    """Whether this is the verdict on the parent's tree, and not on the parent's own job."""
    is_of_root: bool = False
    """Whether the parent's record says that the parent was the root of a tree."""
    is_unknown: bool = False
    """Whether the parent counts as failed only because nothing says how it has ended."""


def verdict_on(uuid: str, task: str | None, outcome: str | None, where: tuple[Source, int] | None) -> Verdict | None:
    """Return the verdict on a parent that has ended with this outcome.

    `where` is the source and the offset of the parent's job, or None if its queue no longer has that job. Returns None
    if the outcome does not say what has become of the parent's work, as for a duplicate.
    """
    match outcome:
        case "done" | "acknowledged":
            return Verdict("done")
        case "failed":
            return Verdict("failed", f"{_name(uuid, task)} has failed", where)
        case "cancelled":
            return Verdict("cancelled", f"{_name(uuid, task)} was cancelled")
        case "expired":
            return Verdict("expired", f"{_name(uuid, task)} has expired")
    return None


def verdict_on_found(uuid: str, parent: Parent) -> Verdict:
    """Return the verdict on a parent that had already ended when it was looked up.

    If nothing says how the parent has ended, it counts as failed.
    """
    job = parent.job
    record = job.ended  # None unless a record of the job is kept
    outcome = None if record is None else record.outcome
    where = None
    if job.state is JobState.FAILED:
        outcome = "failed"
        where = Source(parent.served.queue, job.id.partition), job.id.offset
    elif job.is_cancelled:
        outcome = "cancelled"

    causes = "its record has expired, its queue was purged, or that keeps no records (queue.job.records)"
    reason = f"{_name(uuid, parent.task)} has ended, but no record says how: {causes}"
    unknown = Verdict("failed", reason, is_unknown=True)
    verdict = verdict_on(uuid, parent.task, outcome, where) or unknown
    is_root = record is not None and record.tree == uuid  # a tree is named by the uuid of its root
    return verdict._replace(is_of_root=is_root)


def verdict_on_tree(root: str, outcome: TreeOutcome | None, *, may_lack_members: bool = False) -> Verdict:
    """Return the verdict on a tree that has ended. Without an outcome, the tree has expired, and counts as failed."""
    cause = "the broker may have lost members from an outbox" if may_lack_members else "not all its members are done"
    reasons = {
        "done": "",
        "failed": f"the tree of its parent {root} has failed, since {cause}",
        "cancelled": f"the tree of its parent {root} was cancelled",
        None: f"the tree of its parent {root} has ended so long ago that its outcome is no longer known",
    }
    return Verdict(outcome or "failed", reasons[outcome], is_of_tree=True)


def verdict_on_missing(uuid: str, waited_ms: int) -> Verdict:
    """Return the verdict "failed" for a parent that was not found in any queue within `waited_ms`."""
    causes = "it was never enqueued, is still in an outbox, or its record has expired"
    return Verdict("failed", f"its parent {uuid} was not found within {show_duration(waited_ms)}: {causes}")


def verdict_on_cycle(uuid: str) -> Verdict:
    """Return the verdict "failed" for a parent that cannot end before its own child."""
    cause = "an earlier job with the same deduplication id was skipped in its favour"
    return Verdict("failed", f"its parent {uuid} can only end after this job, since {cause}")


def _name(uuid: str, task: str | None) -> str:
    """Name a parent for the error text of its child, with the parent's task if that is known."""
    return f"its parent {uuid}" + (f" of task {task}" if task else "")
