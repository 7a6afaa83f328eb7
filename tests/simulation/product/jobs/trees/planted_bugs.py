"""Bugs that are put into trees on purpose, each with a scenario in which the model has to find it."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from tests.simulation.product.jobs.campaign import Outcome
from tests.simulation.product.jobs.planted_bugs import Patch, PlantedBug
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.scenarios import ChosenLimits
from tests.simulation.product.jobs.tiny_limits import READ_AHEAD
from tests.simulation.product.jobs.trees.campaign import run_program
from tests.simulation.product.jobs.trees.program import SETTINGS, Node, Program, Start

from logmq.api.jobs.attempt import Attempt
from logmq.broker.queues.core import acknowledgements
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.intake.deduplication import Deduplication
from logmq.broker.queues.state.trees import QueueTrees, Tally
from logmq.broker.queues.tools.cancelled_members import CancelledMembers
from logmq.broker.queues.trees.endings import Endings
from logmq.broker.queues.trees.ledger import Ledger
from logmq.broker.queues.trees.trees import Trees
from logmq.broker.queues.trees.unread import UnreadMembers
from logmq.wire.trees import ALL_OUTBOXES

SHORT_READ_AHEAD = {f"logmq.{name}": values[0] for name, values in READ_AHEAD.items()}
_LAST_STEPS = (Node(), Node(even_if_failed=True))
_REFUSED_ROW = Node(outbox="main", is_large=True)


@dataclass(frozen=True)
class Scenario:
    """Trees with both kinds of last step, on one broker with the queues red and green, and one worker."""

    plan: Sequence[Node]
    tree_count: int = 1
    operator: Sequence[Step] = ()
    faults: Sequence[Step] = ()
    backlog_count: int = 0
    features: Sequence[str] = ()
    patches: Mapping[str, object] = field(default_factory=dict)

    def run(self, seed: int = 0) -> Outcome:
        """The seed decides latencies and other details, on which the verdict must not depend."""
        starts = [Start(0, _LAST_STEPS)] * self.tree_count
        steps = list(self.operator), list(self.faults)
        program = Program(list(self.features), SETTINGS, list(self.plan), starts, *steps, 1.5, self.backlog_count)
        return run_program(seed, program, ChosenLimits(self.patches))


PLANTED_BUGS: list[PlantedBug] = []


def planted(rule: str, *plan: Node, **more: Any) -> Callable[[Callable[[Patch], None]], None]:
    """The rule that a bug breaks, and the fields of its `Scenario`."""
    return lambda plant: PLANTED_BUGS.append(PlantedBug(plant.__name__, plant, rule, Scenario(plan, **more)))


# -- a tree ends early -------------------------------------------------------------------------------------------------


@planted("a_last_step_waits_for_its_tree", Node(children=(1,)), Node("green", duration_s=2))
def a_tree_has_members_in_only_one_queue(patch: Patch) -> None:
    parts_of = Ledger.parts_of
    patch.setattr(Ledger, "parts_of", lambda ledger, root: dict(islice(parts_of(ledger, root).items(), 1)))


@planted(
    "a_last_step_waits_for_its_tree", Node(children=(1,)), Node("green"), backlog_count=6, patches=SHORT_READ_AHEAD
)
def unread_messages_are_not_searched(patch: Patch) -> None:
    async def search(*_: object) -> None:
        pass

    patch.setattr(UnreadMembers, "search", search)


@planted("a_tree_does_not_end_early", Node(children=(1,)), _REFUSED_ROW)
def outboxes_are_not_looked_at(patch: Patch) -> None:
    patch.setattr(Endings, "_outboxes_of", lambda *_: ())


@planted("a_last_step_waits_for_its_tree", Node(children=(1,)), Node(outbox="main"))
def an_outcome_names_no_outbox(patch: Patch) -> None:
    patch.setattr(Attempt, "note_outbox", lambda *_: None)


@planted(
    "a_tree_does_not_end_early",
    Node(children=(1,), script=("die",), has_one_attempt=True),
    _REFUSED_ROW,
    operator=[Step(8, "pause")],  # the row is refused for as long as the operator is busy
)
def a_lost_run_has_used_no_outbox(patch: Patch) -> None:
    note_outboxes = Outcomes.note_outboxes

    def note_named(outcomes: Outcomes, index: int, offsets: list[int], outboxes: list[str]) -> None:
        note_outboxes(outcomes, index, offsets, set(outboxes) - {ALL_OUTBOXES})

    patch.setattr(Outcomes, "note_outboxes", note_named)


@planted(
    "a_tree_does_not_end_early",
    Node(children=(1,), delay_s=2, expires_s=5),  # after the restore, it expires instead of running again
    _REFUSED_ROW,
    faults=[Step(1, "back up"), Step(3, "restore")],
)
def runs_that_a_restore_has_undone_have_used_no_outbox(patch: Patch) -> None:
    outboxes_of = Endings._outboxes_of

    def named_outboxes(endings: Endings, root: str) -> Any:
        endings._unsure.discard(root)
        return outboxes_of(endings, root)

    patch.setattr(Endings, "_outboxes_of", named_outboxes)
    patch.setattr(Ledger, "is_older_than_load", lambda *_: False)
    patch.setattr(Ledger, "is_older_than_loss", lambda *_: False)


@planted(
    "a_tree_that_lacks_members_is_not_done",
    Node(children=(1,), delay_s=2),
    Node(outbox="main"),
    faults=[Step(2.3, "back up"), Step(3, "restore")],
)
def a_restore_loses_no_row(patch: Patch) -> None:
    patch.setattr(Ledger, "may_lack_members", lambda *_: False)


@planted(
    "a_tree_that_lacks_members_is_not_done",
    Node(children=(1,), delay_s=4),
    Node(outbox="main"),
    faults=[Step(1, "back up"), Step(8, "restore")],
)
def a_restore_loses_no_row_of_a_later_run(patch: Patch) -> None:
    patch.setattr(Endings, "_may_have_lost_rows", lambda *_: False)


@planted(
    "a_tree_that_lacks_members_is_not_done",
    Node(children=(1,), script=("reject",)),
    Node(outbox="main"),
    operator=[Step(8, "retry trees")],
    faults=[Step(6, "back up"), Step(8, "restore")],
)
def a_restore_undoes_no_retry(patch: Patch) -> None:
    may_have_lost_rows = Endings._may_have_lost_rows

    def only_if_loaded_open(endings: Endings, root: str) -> bool:
        return root in endings._unsure and may_have_lost_rows(endings, root)

    patch.setattr(Endings, "_may_have_lost_rows", only_if_loaded_open)


@planted(
    "a_tree_that_lacks_members_is_not_done",
    Node(children=(1, 1), pause_s=7),
    Node(),
    faults=[Step(1, "back up"), Step(7, "restore")],
    features=["workers survive"],
)
def a_run_from_before_a_restore_is_accepted(patch: Patch) -> None:
    patch.setattr(acknowledgements, "_finishes_members", lambda *_: False)


# -- counts and merging ------------------------------------------------------------------------------------------------


@planted("the_counts_are_exact", Node(children=(1, 1)), Node(unique="key", delay_s=1))
def merged_calls_are_counted(patch: Patch) -> None:
    count_finished = QueueTrees.count_finished

    def count_all(trees: QueueTrees, tally: Tally, outcome: str) -> None:
        count_finished(trees, tally, "done" if outcome == "duplicate" else outcome)

    patch.setattr(QueueTrees, "count_finished", count_all)


@planted("an_id_is_used_once_in_a_tree", Node(children=(1, 1), script=("die",), duration_s=2), Node(dedup_id="page"))
def the_ids_of_members_last_only_for_the_window(patch: Patch) -> None:
    patch.setattr(QueueTrees, "add_ids", lambda *_: None)


@planted("merging_stays_within_a_tree", Node(children=(1,)), Node(dedup_id="page"), tree_count=2)
def trees_share_their_ids(patch: Patch) -> None:
    is_duplicate = Deduplication.is_duplicate_in_tree
    patch.setattr(Deduplication, "is_duplicate_in_tree", lambda ids, offset, id, _: is_duplicate(ids, offset, id, ""))


# -- cancelling and retrying -------------------------------------------------------------------------------------------


@planted(
    "a_cancelled_tree_starts_nothing",
    Node(children=(1,)),
    _REFUSED_ROW,
    operator=[Step(0.2, "cancel tree"), Step(0, "add member")],
)
def later_arrivals_are_not_cancelled(patch: Patch) -> None:
    patch.setattr(Trees, "_cancel_arrivals", lambda *_: None)


@planted(
    "no_member_of_a_cancelled_tree_is_retried",
    Node(children=(1,)),
    Node(script=("reject",)),
    operator=[Step(4, "cancel tree")],
)
def a_retry_overlooks_the_cancellation(patch: Patch) -> None:
    patch.setattr(CancelledMembers, "_roots", lambda *_: {})


@planted("a_last_step_ends_as_its_tree_does", Node(children=(1,)), Node(script=("reject",)))
def a_retry_forgets_the_last_step(patch: Patch) -> None:
    patch.setattr(Trees, "note_last_step", lambda *_: None)
