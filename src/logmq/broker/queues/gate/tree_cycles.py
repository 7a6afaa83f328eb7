"""Fails the members that wait for their own tree, which cannot end before they do:

    member --runs after--> ... --runs after--> a job outside the tree --runs after--> the tree

The way may also lead through the members of other trees.
"""

from collections.abc import Iterator

from logmq.broker.queues.gate.dependencies import Child, Dependencies
from logmq.broker.queues.state.values import JobEnd
from logmq.runtime.turns import Turns


async def break_tree_cycles(dependencies: Dependencies, turns: Turns) -> None:
    """For each tree that jobs wait for, fail the members that wait for those jobs, directly or not."""
    async for root in turns.over(list(dependencies.tree_children)):
        reached = list(dependencies.tree_children.get(root, ()))  # grows during the loop
        seen = set(reached)
        async for child in turns.over(reached):
            if child.is_removed:
                continue
            if child.job.tree == root:
                _fail(child, root)
                continue
            new = [other for other in dict.fromkeys(_waiting_for(dependencies, child)) if other not in seen]
            reached += new
            seen.update(new)


def _waiting_for(dependencies: Dependencies, child: Child) -> Iterator[Child]:
    """The jobs that run after a child, or after its tree."""
    job = child.job
    for uuid in (job.uuid or "", *dependencies.watch.uuids_at(job.source, job.offset)):
        yield from dependencies.watch.children_of(uuid)
    yield from dependencies.tree_children.get(job.tree or "", ())


def _fail(child: Child, root: str) -> None:
    """Fail a member that waits for its own tree."""
    queue, index = child.job.source
    reason = f"it is a member of the tree {root}, and runs after a job that waits for the end of that tree"
    queue.outcomes.end_unstarted(JobEnd(index, [child.job.offset], "failed", error=reason))
