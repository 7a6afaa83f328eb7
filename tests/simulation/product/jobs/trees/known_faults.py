"""The faults that trees are known to have. `../known_faults.py` has the rules for this list."""

from __future__ import annotations

from tests.simulation.product.jobs.known_faults import KnownFault
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.trees.history import TreeHistory
from tests.simulation.product.jobs.trees.planted_bugs import SHORT_READ_AHEAD, Scenario
from tests.simulation.product.jobs.trees.program import Node

_LONG_BACKLOG = SHORT_READ_AHEAD | {"logmq.broker.queues.tools.changing.JOBS_CANCELLED_WITH_RECORDS_MAX": 1}


def a_purged_unread_root_leaves_no_tree(history: TreeHistory, violation: Violation) -> bool:
    """While no queue of a group has read a member, a purge skips a long backlog unsearched. The tree is lost."""
    root = violation.jobs[0]
    is_purged = any(one.kind == "purge" for one in root.cancellations)
    return is_purged and not root.runs and history.surveys[0].states.get(root) == ["finished"]


KNOWN_FAULTS = [
    KnownFault(
        a_purged_unread_root_leaves_no_tree.__name__,
        Scenario([Node("green")], operator=[Step(1, "purge")] * 8, backlog_count=6, patches=_LONG_BACKLOG),
        ("a_tree_is_known_once_its_root_is_committed",),
        a_purged_unread_root_leaves_no_tree,
    )
]


def known_fault_of(violation: Violation, history: TreeHistory) -> KnownFault | None:
    return next((one for one in KNOWN_FAULTS if violation.rule in one.rules and one.explains(history, violation)), None)
