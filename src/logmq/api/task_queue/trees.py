"""`Tree` and `AsyncTree`: a root job and all the jobs that it has started, as any process sees them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from logmq.api.admin.queues import check_states, time_or_none
from logmq.api.arguments.job_uuids import ROOT_RULE, JobOrUuid, uuid_of
from logmq.api.arguments.values import Duration, wait_seconds
from logmq.api.job_reports import JobInfo
from logmq.api.kafka.retry import OVERTIME_S, in_time
from logmq.api.task_queue.current import must_be_awaited
from logmq.api.task_queue.jobs import TaskJob
from logmq.api.task_queue.membership import inherited_member
from logmq.api.task_queue.task import job_of_any_task
from logmq.api.task_queue.task_client import PublicClient, TaskClient
from logmq.client.errors import ServerError, TimedOut
from logmq.errors import UnknownGroup, UnknownJob
from logmq.runtime.clock import monotonic
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.queues import JobCount
from logmq.wire.http.trees import (
    CANCEL_TREE,
    DESCRIBE_TREE,
    RETRY_TREE,
    CancellableState,
    TreeAnswer,
    TreeCancelQuery,
    TreeQuery,
    TreeState,
)
from logmq.wire.trees import member_in

if TYPE_CHECKING:
    from logmq.api.admin.topics import Admin
    from logmq.api.outbox.messages import Unrelayed


_POLL_MAX_S = 10.0
_POLL_SHARE = 0.25
"""A long poll takes at most this share of the client's timeout, which leaves time to repeat it after an outage."""


@dataclass(frozen=True, slots=True)
class TreeStatus:
    """How far a tree has come. `root` is the uuid of its root.

    `state` is `"running"` or `"cancelling"` until the tree has ended, at the time `finished`. It is then `"cancelled"`
    if the tree was cancelled, `"failed"` if any member is not done, and otherwise `"done"`.

    The counts are those of the members so far, including the root and without duplicates, and add up to `total`.
    `pending` members are ready, delayed or waiting. Members that were purged, deleted or lost count as `cancelled`.

    `is_exact` is false while members may be in an outbox, or have not been read by their queues. If it is false after
    the end, the broker may have lost members from an outbox, as in a restore, and the tree counts as failed.

    `waits_for` says what holds an open tree up, such as a paused queue, a missing worker, a back-off or an outbox, in
    words that may change. It is None while members are running, and the others only wait for their turn.

    `task`, `arguments` and `enqueued` are those of the root, as far as the broker has them. The arguments are written
    as in a call, with secrets masked.
    """

    root: str
    state: TreeState
    total: int
    pending: int = 0
    running: int = 0
    done: int = 0
    failed: int = 0
    cancelled: int = 0
    expired: int = 0
    is_exact: bool = True
    waits_for: str | None = None
    finished: datetime | None = None
    task: str | None = None
    arguments: str | None = None
    enqueued: datetime | None = None

    @property
    def has_ended(self) -> bool:
        """Whether no member is unfinished, and none is on its way."""
        return self.state not in {"running", "cancelling"}


class _TreeOfClient:
    """What `Tree` and `AsyncTree` share. The coroutines run on the event loop of their `admin`."""

    def __init__(self, client: PublicClient, root: JobOrUuid) -> None:
        """Make a handle for the tree of a root job or its uuid. Raises: TypeError; UnknownJob, for any other text."""
        self._client = TaskClient(client)
        given = root if isinstance(root, str) else uuid_of(root, ROOT_RULE)
        self._root_job = job_of_any_task(TaskJob, client, given)

    @property
    def root(self) -> str:
        """The uuid of the tree's root."""
        return self._root_job.uuid

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.root!r})"

    @property
    def _path(self) -> dict[str, str]:
        return {"group": self._client.registry.group, "root": self.root}

    async def _unless_in_outbox[T](self, admin: Admin, request: Callable[[], Awaitable[T]]) -> T | Unrelayed:
        """The answer to a request, or the root's row if that is still in an outbox. Raises: UnknownJob."""
        try:
            return await self._known(request)
        except UnknownJob as error:
            if not self._client.registry.outbox_lookups:
                raise
            unknown = error

        with suppress(UnknownJob):  # the broker cannot look into an outbox that no worker has relayed yet
            found = await self._root_job._locate(admin)
            if not isinstance(found, JobInfo) and member_in(found.message.headers) == (self.root, None):
                return found
            if isinstance(found, JobInfo) and found.tree == self.root:  # a relay has moved the root meanwhile
                return await self._known(request)
        raise unknown

    async def _known[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """The answer to a request. Raises: UnknownJob, also for an application that the broker does not know."""
        try:
            return await request()
        except UnknownGroup:
            raise ServerError("UNKNOWN_JOB", f"group {self._client.registry.group} has no tree {self.root}") from None

    async def _describe(self, admin: Admin, hold_s: float = 0) -> TreeAnswer:
        def request_for(wait_s: float) -> HttpRequest[TreeAnswer]:
            return DESCRIBE_TREE(TreeQuery(round(wait_s * 1000)), **self._path)

        return await admin.caller(f"describe tree {self.root}").poll(request_for, hold_s)

    async def _status(self, admin: Admin) -> TreeStatus:
        found = await self._unless_in_outbox(admin, partial(self._describe, admin))
        if isinstance(found, TreeAnswer):
            return status_of(found)
        waits_for = "its root, which is still in the outbox"
        if found.refused is not None:
            waits_for += f": {await self._root_job._cause_of_wait(admin, found)}"
        return TreeStatus(self.root, "running", total=1, pending=1, is_exact=False, waits_for=waits_for)

    def _checked_wait_s(self, timeout: Duration | None) -> float:
        """For the caller's context. Raises: TypeError, ValueError, RuntimeError."""
        wait_s = wait_seconds(timeout)
        member = inherited_member(self._client.registry.group)
        if member is not None and member.root == self.root:
            raise RuntimeError(
                f"a member cannot wait for its own tree {self.root}, which cannot end before the member does;"
                " enqueue what follows with using(after=root, tree=False)"
            )
        return inf if wait_s is None else wait_s

    async def _wait(self, admin: Admin, wait_s: float) -> TreeStatus:
        found = await in_time(f"wait for tree {self.root}", wait_s + OVERTIME_S, self._poll(admin, wait_s))
        if not found.has_ended:
            raise TimedOut(f"tree {self.root} has not ended within {wait_s:g} s: {found.reason_to_wait()}")
        return status_of(found)

    async def _poll(self, admin: Admin, wait_s: float) -> TreeAnswer:
        """The tree, once it has ended or the time is over."""
        deadline_s = monotonic() + wait_s
        poll_s = min(_POLL_MAX_S, admin._cluster.timeout_s * _POLL_SHARE)

        def describe() -> Awaitable[TreeAnswer]:
            return self._describe(admin, max(0, min(poll_s, deadline_s - monotonic())))

        while True:
            found = await self._unless_in_outbox(admin, describe)
            if not isinstance(found, TreeAnswer):
                await self._root_job._find_in_queue(admin, max(0, round(deadline_s - monotonic(), 3)))
            elif found.has_ended or monotonic() >= deadline_s:
                return found

    async def _cancel(self, admin: Admin, if_state: CancellableState | None) -> TreeStatus:
        if if_state is not None:
            check_states([if_state], CancellableState)
        cancel = partial(admin.call, f"cancel tree {self.root}", CANCEL_TREE(TreeCancelQuery(if_state), **self._path))
        found = await self._unless_in_outbox(admin, cancel)
        if not isinstance(found, TreeAnswer):
            await self._root_job._leave_outbox(admin)
            found = await cancel()
        return status_of(found)

    async def _retry(self, admin: Admin) -> int:
        retry = partial(admin.call, f"retry tree {self.root}", RETRY_TREE(**self._path))
        found = await self._unless_in_outbox(admin, retry)
        return found.count if isinstance(found, JobCount) else 0


def status_of(tree: TreeAnswer) -> TreeStatus:
    """A tree as the broker has described it, in the form of the public API."""
    return TreeStatus(
        root=tree.root,
        state=tree.state,
        total=tree.total,
        pending=tree.pending,
        running=tree.running,
        done=tree.done,
        failed=tree.failed,
        cancelled=tree.cancelled,
        expired=tree.expired,
        is_exact=tree.exact,
        waits_for=tree.waits_for,
        finished=time_or_none(tree.ended_ms),
        task=tree.task,
        arguments=tree.arguments,
        enqueued=time_or_none(tree.enqueued_ms),
    )


class Tree(_TreeOfClient):
    """A job that was enqueued with `using(tree=True)`, and all the jobs that it has started. Get one from `mq.tree`.

    Its methods are thread-safe. They raise `UnknownJob` if the uuid is not that of a root, if the root's transaction
    has not committed, or if the tree has ended longer ago than results are kept.
    """

    def status(self) -> TreeStatus:
        """Return the tree's state and the counts of its members. This is quick for a tree of any size."""
        return self._run(self._status)

    def wait(self, timeout: Duration | None = None) -> TreeStatus:
        """Wait until the tree has ended in any way, and return its status, whose `state` says how.

        Raises `TimedOut` after `timeout` seconds, and `RuntimeError` within a member of this tree.
        """
        return self._run(partial(self._wait, wait_s=self._checked_wait_s(timeout)))

    def cancel(self, *, if_state: CancellableState | None = None) -> TreeStatus:
        """Cancel the tree, and return its status at once. A tree that is done stays done.

        Its members are cancelled in the background, also running ones and those that arrive later. A root in an outbox
        first has to reach its queue, as for `TaskJob.cancel`.

        With `if_state="running"`, a tree that has failed meanwhile raises `WrongJobState`, and can still be retried.
        """
        return self._run(partial(self._cancel, if_state=if_state))

    def retry(self) -> int:
        """Retry all failed members, and then the jobs that have failed because they ran after the tree.

        Returns the number of retried jobs. Raises `RequestError` for a cancelled tree, which stays cancelled.
        """
        return self._run(self._retry)

    def _run[T](self, call: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
        runner = self._client.runner()
        return runner.call(call(runner.session.admin))


class AsyncTree(_TreeOfClient):
    """A job that was enqueued with `using(tree=True)`, and all the jobs that it has started. Get one from `mq.atree`.

    Its methods raise `UnknownJob` if the uuid is not that of a root, if the root's transaction has not committed, or
    if the tree has ended longer ago than results are kept.
    """

    async def status(self) -> TreeStatus:
        """Return the tree's state and the counts of its members. This is quick for a tree of any size."""
        return await self._status(self._admin())

    async def wait(self, timeout: Duration | None = None) -> TreeStatus:  # noqa: ASYNC109 - the broker does the waiting
        """Wait until the tree has ended in any way, and return its status, whose `state` says how.

        Raises `TimedOut` after `timeout` seconds, and `RuntimeError` within a member of this tree.
        """
        return await self._wait(self._admin(), self._checked_wait_s(timeout))

    @must_be_awaited(lambda tree: f"tree {tree.root} was not cancelled, since the call was never awaited")
    async def cancel(self, *, if_state: CancellableState | None = None) -> TreeStatus:
        """Cancel the tree, and return its status at once. A tree that is done stays done.

        Its members are cancelled in the background, also running ones and those that arrive later. A root in an outbox
        first has to reach its queue, as for `TaskJob.cancel`.

        With `if_state="running"`, a tree that has failed meanwhile raises `WrongJobState`, and can still be retried.
        """
        return await self._cancel(self._admin(), if_state)

    @must_be_awaited(lambda tree: f"tree {tree.root} was not retried, since the call was never awaited")
    async def retry(self) -> int:
        """Retry all failed members, and then the jobs that have failed because they ran after the tree.

        Returns the number of retried jobs. Raises `RequestError` for a cancelled tree, which stays cancelled.
        """
        return await self._retry(self._admin())

    def _admin(self) -> Admin:
        return self._client.session().admin
