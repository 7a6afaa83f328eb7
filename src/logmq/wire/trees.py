"""What clients and brokers say about a *tree*: a root job, and all the jobs that it has started, directly or not."""

from collections.abc import Iterable
from typing import Literal

from msgspec import Struct

from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import TREE, TreeMember, parse_member

TreeOutcome = Literal["done", "failed", "cancelled"]
ListedTreeState = Literal["open", "failed", "cancelled", "done"]
"""In the order of the list of trees. A tree is open while it is running or cancelling."""

UNREAD_MEMBERS = "members that their queue has not read yet"
"""One of the things that a tree can wait for."""

ALL_OUTBOXES = "*"
"""Stands for every outbox of a group, if it is unknown to which of them a run has written. No outbox has this name."""


class TreeCounts(Struct, frozen=True):
    """The members of a tree by state, without duplicates.

    `pending` members are ready, delayed or waiting. Members that were purged, deleted or lost count as `cancelled`.
    """

    pending: int = 0
    running: int = 0
    done: int = 0
    failed: int = 0
    cancelled: int = 0
    expired: int = 0

    @property
    def total(self) -> int:
        """How many members the tree has so far."""
        return self.pending + self.running + self.ended

    @property
    def ended(self) -> int:
        """How many members have ended in any way."""
        return self.done + self.failed + self.cancelled + self.expired


class RootJob(Struct, frozen=True):
    """The root of a tree. Its `arguments` have their secrets masked. Without its message, only its `task` is known."""

    task: str | None = None
    arguments: str | None = None
    enqueued_ms: int | None = None


class TreeReport(Struct, frozen=True):
    """A tree, by the uuid of its root.

    `outcome` and `ended_ms` are null until the tree has ended. The `counts` are not exact while members may be in an
    outbox, or while `pending` includes messages that their queue has not read, which may be duplicates. If such
    members are all that holds the tree open, `waits_for` says so. `topics` are those of the queues with members,
    or with jobs that have failed because the tree has. `retryable_count` failed members are still in their queues.

    A report *with details* also has its `root_job`, and `waits_for` then says why its pending members do not start.
    """

    root: str
    counts: TreeCounts
    is_exact: bool
    outcome: TreeOutcome | None = None
    is_cancelled: bool = False
    waits_for: str | None = None
    ended_ms: int | None = None
    topics: list[str] = []
    retryable_count: int | None = None
    """None from a broker of 0.15."""
    root_job: RootJob = RootJob()


class TreePage(Struct, frozen=True):
    """Some trees of a list, and the cursor for the following ones, if there are any."""

    trees: list[TreeReport]
    next: str | None


class TreeQuestion(Struct, frozen=True):
    """Whether some outboxes have rows for members of a tree.

    Only a look that began after a relay has got the question answers it. Each new question has another `ticket`.
    """

    root: str
    ticket: int
    outboxes: list[str]


def member_in(headers: Iterable[tuple[str, bytes | None]]) -> TreeMember | None:
    """The tree that the headers of a message name; None if they name none, or not in a valid way."""
    value = dict(headers).get(TREE)
    try:
        return None if value is None else parse_member(TREE, value)
    except InvalidJobHeader:
        return None
