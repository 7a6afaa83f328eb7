"""Fails the members that wait for their own tree, which cannot end before they do:

    member --runs after--> ... --runs after--> a job outside the tree --runs after--> the tree

The way may also lead through the members of other trees. A `Child` is a job that still waits for parents, and its
`job.tree` is the root of the tree of which it is a member, if any.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator

from logmq.broker.queues.gate.dependencies import Child, Dependencies
from logmq.broker.queues.state.values import JobEnd
from logmq.runtime.turns import Turns

type _Node = Child | str
"""A job that waits for its parents, or a tree, which is named by its root."""
type _Graph = dict[_Node, list[_Node]]


async def break_tree_cycles(dependencies: Dependencies, turns: Turns) -> None:
    """For each tree that jobs wait for, fail the members that wait for those jobs, directly or not.

    This does nothing unless a job has begun to wait since the last call.
    """
    if not dependencies.may_have_new_cycles:
        return
    dependencies.may_have_new_cycles = False

    in_cycles = await _nodes_in_cycles(dependencies, turns)
    async for root in turns.over([root for root in dependencies.tree_children if root in in_cycles]):
        reached = list(dependencies.tree_children.get(root, ()))  # grows during the loop
        seen = set(reached)
        async for child in turns.over(reached):
            if child.is_removed or child not in in_cycles:
                continue
            if child.job.tree == root:  # a member of the very tree that it waits for
                _fail(child, root)
                continue
            # Go on to the jobs that wait for this child, or for the child's own tree.
            waiting = [*_children_of(dependencies, child), *dependencies.tree_children.get(child.job.tree or "", ())]
            new = [other for other in dict.fromkeys(waiting) if other not in seen]
            reached += new
            seen.update(new)


async def _nodes_in_cycles(dependencies: Dependencies, turns: Turns) -> set[_Node]:
    """The jobs and trees that are in a cycle, or between two cycles. Usually there are none."""
    held_up: _Graph = {}  # for each node, those that cannot end before it
    needed: _Graph = defaultdict(list)  # the same edges, reversed
    pending: list[_Node] = list(dependencies.tree_children)  # grows during the loop
    async for node in turns.over(pending):
        if node in held_up:
            continue
        held_up[node] = _held_up_by(dependencies, node)
        async for other in turns.over(held_up[node]):
            needed[other].append(node)
            pending.append(other)

    # The first pass drops the nodes that no cycle holds up. The second drops those that hold up no cycle.
    behind_cycles = await _unsorted(set(held_up), held_up, turns)
    return await _unsorted(behind_cycles, needed, turns)


async def _unsorted(nodes: set[_Node], graph: _Graph, turns: Turns) -> set[_Node]:
    """The nodes that a topological sort leaves over, since an edge from a cycle leads to them, directly or not."""
    incoming_counts = Counter[_Node]()
    async for node in turns.over(nodes):
        incoming_counts.update(graph[node])

    free = [node for node in nodes if not incoming_counts[node]]  # grows during the loop
    async for node in turns.over(free):
        async for other in turns.over(graph[node]):
            incoming_counts[other] -= 1
            if not incoming_counts[other] and other in nodes:
                free.append(other)
    return nodes.difference(free)


def _held_up_by(dependencies: Dependencies, node: _Node) -> list[_Node]:
    """The jobs that run after a tree; or the jobs that run after a job, and that job's own tree."""
    if isinstance(node, str):
        return list(dependencies.tree_children.get(node, ()))
    held_up: list[_Node] = list(_children_of(dependencies, node))
    if node.job.tree is not None:
        held_up.append(node.job.tree)
    return held_up


def _children_of(dependencies: Dependencies, child: Child) -> Iterator[Child]:
    """The jobs that run after a job, whether they name its own uuid or that of a duplicate whose work it does."""
    job = child.job
    for uuid in (job.uuid or "", *dependencies.watch.uuids_at(job.source, job.offset)):
        yield from dependencies.watch.children_of(uuid)


def _fail(child: Child, root: str) -> None:
    """Fail a member that waits for its own tree."""
    queue, index = child.job.source
    reason = f"it is a member of the tree {root}, and runs after a job that waits for the end of that tree"
    queue.outcomes.end_unstarted(JobEnd(index, [child.job.offset], "failed", error=reason))
