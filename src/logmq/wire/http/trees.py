"""The calls about a tree of jobs, which is named by its group and the uuid of its root."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import HTTP_READ_TIME_MAX_MS
from logmq.wire.http.call import Call, Query
from logmq.wire.http.queues import JobCount

TreeState = Literal["running", "cancelling", "done", "failed", "cancelled"]
CancellableState = Literal["running", "failed"]

_PATH = "/groups/{group}/trees/{root}"


class TreeQuery(Query, frozen=True):
    """How long to wait for the end of a tree."""

    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait until the tree has ended")
    ] = 0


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
    only such members hold the tree open, `waits_for` says so. `topics` are those of the queues with members, or with
    jobs that have failed because the tree has. If an ended tree is not `exact`, the broker may have lost members from
    an outbox, as in a restore, and the tree counts as failed.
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

    @property
    def has_ended(self) -> bool:
        """Whether no member is unfinished or on its way."""
        return self.state not in {"running", "cancelling"}

    def reason_to_wait(self) -> str:
        """In words, what keeps a tree that has not ended."""
        if self.waits_for is not None:
            return f"it waits for {self.waits_for}"
        return f"of its {self.total:,} members, {self.pending:,} are pending and {self.running:,} are running"


DESCRIBE_TREE = Call("GET", _PATH, query=TreeQuery, answer=TreeAnswer)
CANCEL_TREE = Call("POST", f"{_PATH}/cancel", query=TreeCancelQuery, answer=TreeAnswer)
RETRY_TREE = Call("POST", f"{_PATH}/retry", answer=JobCount)
