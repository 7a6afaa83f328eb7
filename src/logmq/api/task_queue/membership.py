"""Decides which tree a new job joins: that of the running job, unless `using(tree=...)` says otherwise."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from logmq.api.jobs.shared_outboxes import note_shared_outbox
from logmq.api.task_queue.current import foreign_job, task_context
from logmq.records.job_headers import TreeMember

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.task_queue.definition import TaskDefinition
    from logmq.api.task_queue.messages import TaskMessage


def running_member(group: str) -> Attempt | None:
    """The attempt behind `current_job()`, if its job is a member of a tree in this application."""
    context = task_context.get(None)
    job = foreign_job.get(None) if context is None else context.job
    if job is None or not job.raw_headers:
        return None
    attempt: Attempt = job._attempt
    is_same_application = attempt.group in {group, ""}  # a `FakeJob` has no group
    return attempt if is_same_application and attempt.membership() is not None else None


def inherited_member(group: str) -> TreeMember | None:
    """What a job of this application is, if it is enqueued now without the option `tree`."""
    attempt = running_member(group)
    return None if attempt is None else attempt.membership()


def add_tree_headers(task: TaskDefinition, messages: Sequence[TaskMessage], inherited: TreeMember | None) -> None:
    """Make new jobs of a task roots or members. Raises: ValueError, for a root within a member."""
    option = task.sending.tree
    if option is True:
        if inherited is not None:
            raise ValueError(
                f"trees do not nest, so a member of the tree {inherited.root} cannot enqueue {task.name} with"
                " tree=True; leave the option out, or use tree=False for a job that starts a tree of its own"
            )
        for message in messages:
            message.headers.append(TreeMember(message.uuid).header())
        return

    member = inherited
    if option is not None and (inherited is None or option != inherited.root):
        member = TreeMember(option) if option else None
    if member is not None:
        header = member.header()
        for message in messages:
            message.headers.append(header)


def note_outbox(group: str, outbox: str, roots: set[str]) -> None:
    """Note that members of these trees are about to be added to an outbox, so that the trees wait for their rows."""
    attempt = running_member(group)
    own = None if attempt is None else attempt.membership()
    for root in roots:
        if attempt is not None and own is not None and root == own.root:
            attempt.note_outbox(outbox)
        else:
            note_shared_outbox(root, outbox)
