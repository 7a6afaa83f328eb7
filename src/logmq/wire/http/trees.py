"""The calls about trees of jobs. A tree is named by its group and the uuid of its root."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import HTTP_READ_TIME_MAX_MS, TREES_LISTED_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.http.queues import JobCount
from logmq.wire.trees import ListedTreeState

TreeState = Literal["running", "cancelling", "done", "failed", "cancelled"]
CancellableState = Literal["running", "failed"]

_PATH = "/groups/{group}/trees/{root}"
_CURSOR = r"^((open|failed|cancelled|done)\.[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$"


class TreeQuery(Query, frozen=True):
    """How long to wait for the end of a tree."""

    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait until the tree has ended")
    ] = 0


class TreeListQuery(Query, frozen=True):
    """Which trees to list."""

    state: Annotated[ListedTreeState | None, Meta(description="only the trees in this state")] = None
    after: Annotated[str, Meta(pattern=_CURSOR, description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=TREES_LISTED_MAX, description="trees in one page")] = 50


class TreeCancelQuery(Query, frozen=True):
    """A condition for cancelling a tree. It does not matter for a tree that is done, or cancelled already."""

    if_state: (
        Annotated[CancellableState, Meta(description="the state in which it was seen; a tree in another is refused")]
        | None
    ) = None


class TreeAnswer(Struct, frozen=True):
    """A root job and all the jobs that it has started, directly or not.

    `state` is `running` or `cancelling` until the tree has ended, at `ended_ms`. It is then `cancelled` if the tree was
    cancelled, `failed` if any member is not done, and otherwise `done`.

    The counts are those of the members, without duplicates, and add up to `total`. `pending` members are ready, delayed
    or waiting. The counts are not `exact` while members may be in an outbox, or have not been read by their queues. If
    an ended tree is not `exact`, the broker may have lost members from an outbox, as in a restore, and the tree counts
    as failed. `retryable` counts the failed members that their queues still hold.

    `waits_for` says what holds an open tree up, such as a paused queue, a missing worker, a back-off or an outbox. It
    is null while members are running, and the others only wait for their turn. `topics` are those of the queues with
    members, or with jobs that have failed because the tree has.

    `task`, `arguments` and `enqueued_ms` are those of the root. The arguments are written as in a call, with secrets
    masked, and are null once the root's message has been deleted.
    """

    root: str
    state: TreeState
    total: int
    pending: int
    running: int
    done: int
    failed: int
    cancelled: int
    expired: int
    exact: bool
    waits_for: str | None
    ended_ms: int | None
    topics: list[str]
    task: str | None = None
    arguments: str | None = None
    enqueued_ms: int | None = None
    retryable: int = 0

    @property
    def has_ended(self) -> bool:
        """Whether no member is unfinished or on its way."""
        return self.state not in {"running", "cancelling"}

    def reason_to_wait(self) -> str:
        """In words, what keeps a tree that has not ended."""
        counts = f"of its {self.total:,} members, {self.pending:,} are pending and {self.running:,} are running"
        if self.waits_for is None:
            return counts
        reason = f"it waits for {self.waits_for}"
        return f"{counts}; {reason}" if self.pending or self.running else reason


class TreeList(Struct, frozen=True):
    """Open trees, and then the failed, the cancelled and the done ones. Among each, the newest come first.

    Only a null `next` means the end. A tree whose state changes between two pages may be on both, or on neither.
    """

    trees: list[TreeAnswer]
    next: str | None


LIST_TREES = Call("GET", "/groups/{group}/trees", query=TreeListQuery, answer=TreeList)
DESCRIBE_TREE = Call("GET", _PATH, query=TreeQuery, answer=TreeAnswer)
CANCEL_TREE = Call("POST", f"{_PATH}/cancel", query=TreeCancelQuery, answer=TreeAnswer)
RETRY_TREE = Call("POST", f"{_PATH}/retry", answer=JobCount)
