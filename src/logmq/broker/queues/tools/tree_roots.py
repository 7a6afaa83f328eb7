"""Finds the root jobs of trees, by whose tasks and arguments people tell the trees apart."""

from collections.abc import Sequence

from logmq.broker.queues.lookup.by_uuid import UuidLookup
from logmq.broker.queues.lookup.ends import message_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.runtime.turns import in_turns
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId
from logmq.wire.trees import RootJob, TreeReport

_ROOTS_PER_TURN = 10


async def root_jobs(queues: Sequence[ServedQueue], trees: Sequence[TreeReport]) -> dict[str, RootJob]:
    """By uuid, the roots of these trees whose messages or records still exist. Raises: Unavailable, UnknownTopic."""
    found: dict[str, RootJob] = {}
    async for tree in in_turns(trees, _ROOTS_PER_TURN):
        job = await _as_first_member(queues, tree.root)
        if job is not None:
            found[tree.root] = job

    # The other roots are unread, came after a member of their tree, or have lost their messages.
    topics_by_root = {tree.root: tree.topics for tree in trees if tree.root not in found}
    searched = [one for one in queues if any(one.queue.state.topic in topics for topics in topics_by_root.values())]
    traces = await UuidLookup(searched, with_results=False, with_outdated=True).locate(topics_by_root)
    async for root, trace in in_turns(traces.items(), _ROOTS_PER_TURN):
        if trace.served.queue.state.topic in topics_by_root[root]:  # the client's rights are checked only for these
            found[root] = await _from_message(trace.served, trace.id, root) or RootJob(trace.task)
    return found


async def _as_first_member(queues: Sequence[ServedQueue], root: str) -> RootJob | None:
    """The root, if it is the first member that its queue has read. That is usual, and saves a search for its uuid."""
    for served in queues:
        part = served.queue.state.trees.part_of(root)
        if part is not None and part.has_root and part.first_member is not None:
            return await _from_message(served, part.first_member, root)
    return None


async def _from_message(served: ServedQueue, id: JobId, root: str) -> RootJob | None:
    """Describe the job with this id, with its secrets masked. None if its message is gone, or is not the root's."""
    message = await message_of(served, id)
    if message is None:
        return None
    task, uuid = identity_of(message)
    if uuid != root:
        return None
    arguments = shown(arguments_of(message, served.secret_parameters))
    return RootJob(task, arguments, message.timestamp_ms if message.timestamp_ms >= 0 else None)
