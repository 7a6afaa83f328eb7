"""The specification of a tree: what the guide promises, as rules that every history has to follow.

Each rule is a function whose docstring is the promise. The rules compare what is said about a tree with what its tasks
have recorded, and with what the queues say about each single job.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from math import inf

from tests.simulation.product.jobs.history import Run
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.trees.facts import ENDS, Facts
from tests.simulation.product.jobs.trees.history import Job, Report, Survey, Tree, TreeHistory

import logmq

_PROMPT_S = 4
"""Whatever is woken at all is woken within this time."""
_LOOK_S = 10
"""Relays get and answer a question within this time."""

Findings = Iterator[tuple[str, Sequence[Job]]]
Rule = Callable[[TreeHistory], Findings]
RULES: list[Rule] = []


def rule(check: Rule) -> Rule:
    RULES.append(check)
    return check


def violations(history: TreeHistory, rules: Sequence[Rule] = RULES) -> Iterator[Violation]:
    for check in rules:
        for message, jobs in check(history):
            yield Violation(check.__name__, message, jobs)


def _forgotten_s(history: TreeHistory, tree: Tree) -> float:
    return min(Facts(history, now_s).forgotten_s(tree) for now_s in (0, inf))


def _keeps_all(history: TreeHistory) -> bool:
    """Whether the trees and the records of their members outlast the run, as the rules about surveys need."""
    return history.result_retention_s > history.idle_s


def _full_surveys(history: TreeHistory) -> list[Survey]:
    return history.surveys if _keeps_all(history) else []


def _reports(history: TreeHistory) -> Iterator[tuple[Tree, Report, Facts]]:
    """Yield the answers about trees that exist. During a restore, an answer may be from either side of it."""
    for tree in history.trees:
        forgotten_s = _forgotten_s(history, tree)
        for report in [report for report in tree.reports if report.answered_s < forgotten_s]:
            facts = Facts(history, report.answered_s)
            is_ambiguous = history.restore and history.restore.restore.overlaps(report.answered_s, report.answered_s)
            if facts.is_stored(tree.root) and not is_ambiguous:
                yield tree, report, facts


def _ends(history: TreeHistory) -> Iterator[tuple[Tree, Report, Facts]]:
    return (one for one in _reports(history) if one[1].status is not None and one[1].status.has_ended)


def _surveyed(history: TreeHistory) -> Iterator[tuple[Tree, Survey, logmq.TreeStatus]]:
    """Yield the trees whose roots are in their topics. A restore may have lost the others."""
    for survey in _full_surveys(history):
        for tree, status in survey.statuses.items():
            if tree.root in survey.states and status is not None:
                yield tree, survey, status


def _runs_of(jobs: Sequence[Job]) -> list[tuple[Job, Run]]:
    return [(job, run) for job in jobs for run in job.runs]


def _has_outlived_restore(history: TreeHistory, run: Run) -> bool:
    """Whether a worker may have got a job from the lost brokers, and has started it only after the restore began."""
    if history.restore is None or not history.restore.restore.overlaps(run.started_s - _PROMPT_S, run.started_s):
        return False
    return any(one.subject == run.worker and one.began_s < history.restore.restore.began_s for one in history.workers)


def _story_of(tree: Tree, *jobs: Job | None) -> list[Job]:
    """The jobs that explain a violation."""
    found = [job for job in jobs if job is not None]
    return [tree.root, *found, *(job.enqueued_by.job for job in found if job.enqueued_by)]


# -- a tree never ends early -------------------------------------------------------------------------------------------


@rule
def a_tree_does_not_end_early(history: TreeHistory) -> Findings:
    """`status` and `wait` report no end while a member is unfinished, stored but unread, or committed to an outbox."""
    for tree, report, facts in _ends(history):
        end_s, last = facts.earliest_end(tree, report.asked_s)
        if report.answered_s < end_s:
            yield f"{tree} has ended by {report.answered_s:.3f}, without {last}", _story_of(tree, last)


@rule
def a_last_step_waits_for_its_tree(history: TreeHistory) -> Findings:
    """It starts when the tree is done, or with `even_if_failed` when the tree has ended in any way."""
    for tree in history.trees:
        for step, run in _runs_of(tree.last_steps):
            facts = Facts(history, run.started_s)
            if not facts.is_stored(tree.root) or _has_outlived_restore(history, run):
                continue
            end_s, last = facts.earliest_end(tree, step.sent_s, ENDS if step.call.even_if_failed else ("done",))
            if run.started_s < end_s:
                yield f"the last step {step} has started before {last} had ended", _story_of(tree, step, last)
            elif not step.call.even_if_failed and facts.cancelled_s(tree) < end_s:
                yield f"the last step {step} has started although {tree} was cancelled", _story_of(tree, step)


@rule
def a_member_waits_for_its_parents(history: TreeHistory) -> Findings:
    """For a member, `after=root` means the root's own job. A member that waits for a last step cannot run before it."""
    for job, run in _runs_of([job for job in history.jobs if job.tree is not None]):
        facts = Facts(history, run.started_s)
        for parent in filter(facts.is_stored, job.parents):
            if run.started_s < facts.earliest_s(parent, ENDS if job.call.even_if_failed else ("done",)):
                yield f"{job} has started before its parent {parent} had ended", [job]


@rule
def an_ended_tree_stays_ended(history: TreeHistory) -> Findings:
    """Whatever crashes afterwards, only a retry or a restore lets one of its members run again."""
    for tree, report, facts in _ends(history):
        for job in [job for job in tree.members if facts.known_s(job) < report.asked_s]:
            for run in [run for run in job.runs if run.started_s > report.answered_s]:
                is_retried = any(report.asked_s < one.ended_s and one.began_s < run.started_s for one in tree.retries)
                later = Facts(history, run.started_s)
                is_undone = not later.is_kept(report.asked_s, report.answered_s)
                if not (is_retried or is_undone) and later.holds_lock(run, run.started_s):
                    yield f"{job} has run after {tree} had ended at {report.answered_s:.3f}", _story_of(tree, job)


@rule
def a_tree_is_known_once_its_root_is_committed(history: TreeHistory) -> Findings:
    """A root is not given up as missing while an outbox holds it."""
    for tree, report, _ in _reports(history):
        if report.status is None:
            yield f"{tree} is unknown at {report.answered_s:.3f}", [tree.root]


# -- a tree does end ---------------------------------------------------------------------------------------------------


@rule
def everything_ends(history: TreeHistory) -> Findings:
    """Once the faults have stopped, all members, trees and last steps end. A member that waits for its tree fails."""
    for survey in history.surveys:
        for job, states in survey.states.items():
            if not {*ENDS, "duplicate", "finished"}.issuperset(states):
                yield f"{job} is still {states}", [job]
    for tree, _, status in _surveyed(history):
        if not status.has_ended or tree.waited_s == inf:
            yield f"{tree} has not ended, or `wait` has not returned: {status}", tree.members
    for job in history.own_waits:
        yield f"{job} was allowed to wait for its own tree", [job]


@rule
def a_tree_ends_promptly(history: TreeHistory) -> Findings:
    """While it is calm, `wait` returns soon after the last member. An unrelated paused queue holds no tree open."""
    facts = Facts(history, inf)
    for tree in history.trees:
        are_all_run = all(job.runs and job.confirmed_s < inf for job in tree.members)
        if not are_all_run or tree.waited_s == inf or not facts.is_calm(tree.root.sent_s, tree.waited_s):
            continue
        last_s = max(run.ended_s for job in tree.members for run in job.runs)
        has_outbox = any(job.call.outbox for job in tree.members)
        if tree.waited_s > last_s + (_LOOK_S if has_outbox else _PROMPT_S):
            yield f"{tree} has ended {tree.waited_s - last_s:.3f} s after its last member", tree.members


@rule
def a_last_step_outlasts_the_retention(history: TreeHistory) -> Findings:
    """A tree is kept for a last step that has waited for it, however long ago its root has ended."""
    facts = Facts(history, inf)
    for tree in history.trees:
        is_undisturbed = not (tree.cancellations or history.restore) and facts.is_stored(tree.root)
        can_fail = facts.may_lack_members(tree) or any(facts.earliest_s(job, ENDS[1:]) < inf for job in tree.members)
        for step in tree.last_steps if is_undisturbed else ():
            is_in_time = step.confirmed_s < _forgotten_s(history, tree) and not (step.cancellations or step.call.key)
            if is_in_time and not step.runs and (step.call.even_if_failed or not can_fail):
                yield f"the last step {step} has never started", [tree.root, step]


@rule
def no_member_is_lost(history: TreeHistory) -> Findings:
    """Each job that was stored or committed is in its topic, unless a restore has undone that."""
    facts = Facts(history, inf)
    for survey in history.surveys:
        for job in history.jobs:
            if job.confirmed_s < survey.time_s and facts.is_stored(job) and job not in survey.states:
                yield f"{job} is not in its topic", [job]


# -- outcomes and counts -----------------------------------------------------------------------------------------------


@rule
def the_outcome_is_right(history: TreeHistory) -> Findings:
    """It is `cancelled` if the tree was cancelled, `failed` if any member is not done, and otherwise `done`."""
    for tree, report, facts in _ends(history):
        state, last = report.status.state, None
        if state == "done":
            possible_s, last = facts.earliest_end(tree, report.asked_s, ("done",))
        elif state == "failed" and not report.status.is_exact and facts.may_lack_members(tree):
            possible_s = 0
        elif state == "failed":
            possible_s = min(facts.earliest_s(job, ENDS[1:], report.asked_s) for job in tree.members)
        else:
            possible_s = facts.earliest_cancelled_s(tree)
        if report.answered_s < possible_s:
            yield f"{tree} cannot be {state} at {report.answered_s:.3f}", _story_of(tree, last)

    for tree, survey, status in _surveyed(history):
        are_all_done = _counts_of(tree, survey).keys() <= {"done"}
        if status.state == ("failed" if are_all_done and status.is_exact else "done"):
            yield f"{tree} is {status.state} with {_counts_of(tree, survey)}", tree.members


@rule
def a_tree_that_lacks_members_is_not_done(history: TreeHistory) -> Findings:
    """A restore may lose a member, although the run that has added it ends as done, before or after the restore.

    A run that is repeated does not replace a lost row, since a task may skip what its database shows as done.
    """
    facts = Facts(history, inf)
    for tree, survey, status in _surveyed(history):
        for job in [job for job in tree.members if job.confirmed_s < inf and job not in survey.states]:
            if status.state != "done" or (run := job.enqueued_by) is None or survey.states.get(run.job) != ["done"]:
                continue
            is_kept = facts.is_kept(run.started_s, run.ended_s) and facts.holds_lock(run, run.ended_s)
            has_survived = history.restore is not None and run.ended_s > history.restore.restore.ended_s
            is_last_word = run is run.job.runs[-1] and (is_kept or (has_survived and len(run.job.runs) == 1))
            if is_last_word or facts.is_row_of_undone_run(job):
                yield f"{tree} is done without {job}", _story_of(tree, job)


def _counts_of(tree: Tree, survey: Survey) -> Counter[str]:
    """A message that was purged before its queue had read it has no record, and so is merely "finished"."""
    states = [state for job in tree.members for state in survey.states.get(job, ()) if state != "duplicate"]
    return Counter("cancelled" if state == "finished" else state for state in states)


@rule
def the_counts_are_exact(history: TreeHistory) -> Findings:
    """After any crash, failover or restore, an ended tree counts each member once, and no duplicate or other job."""
    facts = Facts(history, inf)
    for tree, survey, status in _surveyed(history):
        counted = +Counter({state: getattr(status, state) for state in ("pending", "running", *ENDS)})
        true = _counts_of(tree, survey)
        is_as_exact_as_possible = status.is_exact or facts.may_lack_members(tree)
        if status.has_ended and (counted != true or status.total != true.total() or not is_as_exact_as_possible):
            yield f"{tree} should have {dict(true)}, but is {status}", tree.members


@rule
def progress_is_not_invented(history: TreeHistory) -> Findings:
    """No count includes more members than the tasks have enqueued or finished. An ended tree has none unfinished."""
    for tree, report, _ in _reports(history):
        if (status := report.status) is None:
            continue
        sent = [job for job in tree.members if job.sent_s <= report.answered_s]
        runs = [run for job in sent for run in job.runs if run.ended_s <= report.answered_s]
        done_count = len({run.job for run in runs if run.outcome == "return"})
        is_too_many = status.done > done_count or (status.is_exact and status.total > len(sent))
        if is_too_many or (status.has_ended and status.pending + status.running):
            yield f"with {len(sent)} members and {done_count} done, {tree} is {status}", tree.members


@rule
def a_member_ends_as_its_runs_say(history: TreeHistory) -> Findings:
    """So the states from which the true counts are taken have a cause that the tasks or the operator have recorded."""
    facts = Facts(history, inf)
    for survey in _full_surveys(history):
        for job in [job for job in survey.states if job.tree is not None]:
            for state in set(survey.states[job]) - {"duplicate"}:
                cause = "cancelled" if state == "finished" else state
                if cause in ENDS and min(facts.ends_s(job, cause), default=inf) > survey.time_s:
                    yield f"{job} is {state} without a cause", _story_of(job.tree, job)


@rule
def a_last_step_ends_as_its_tree_does(history: TreeHistory) -> Findings:
    """It runs if the tree is done, also after a retry of the tree, and with `even_if_failed` in any case."""
    facts = Facts(history, inf)
    for tree, survey, status in _surveyed(history):
        for step in tree.last_steps:
            should_run = step.call.even_if_failed or status.state == "done"
            has_run = step.runs and survey.states.get(step) == ["done"]
            is_excused = step not in survey.states or step.cancellations or not facts.is_stored(tree.root)
            if should_run and not (has_run or is_excused):
                yield f"{tree} is {status.state}, but {step} is {survey.states[step]}", [tree.root, step]


# -- merging -----------------------------------------------------------------------------------------------------------


@rule
def an_id_is_used_once_in_a_tree(history: TreeHistory) -> Findings:
    """A member's `dedup_id` lasts as long as its tree, through repeated fan-outs and circles."""
    facts = Facts(history, inf)
    for survey in _full_surveys(history):
        originals = [job for job, states in survey.states.items() if set(states) - {"duplicate", "finished"}]
        for job in [job for job in originals if job.call.dedup_id]:
            if twins := [twin for twin in facts.twins_of(job) if twin in originals]:
                yield f"{job} has the same id as {twins}", [job, *twins]
        for job, states in survey.states.items():
            has_run = any(facts.is_kept(run.started_s, run.started_s) for run in job.runs)
            if job.call.dedup_id and states == ["duplicate"] and has_run and facts.is_calm(job.sent_s, inf):
                yield f"{job} has run although it is a duplicate", [job]


@rule
def merging_stays_within_a_tree(history: TreeHistory) -> Findings:
    """A member is a duplicate only of a member of its tree, and a job outside trees only of another such job."""
    facts = Facts(history, inf)
    for survey in _full_surveys(history):
        for job in [job for job, states in survey.states.items() if set(states) == {"duplicate"}]:
            originals = [twin for twin in facts.twins_of(job) if set(survey.states.get(twin, ())) - {"duplicate"}]
            if job.call.unique:
                originals = [one for one in originals if survey.states[one] != ["done"] or _runs_after(one, job.sent_s)]
            if not originals:
                yield f"{job} is a duplicate, but {job.tree} has no original", [job, *facts.twins_of(job)]


def _runs_after(job: Job, time_s: float) -> bool:
    return any(run.ended_s >= time_s for run in job.runs)


# -- cancelling and retrying -------------------------------------------------------------------------------------------


@rule
def a_cancelled_tree_stays_cancelled(history: TreeHistory) -> Findings:
    """After `cancel` has returned, no retry, late member or crash changes that."""
    for tree, report, facts in _reports(history):
        state = report.status and report.status.state
        if facts.cancelled_s(tree) < report.asked_s and state not in {"cancelling", "cancelled"}:
            yield f"{tree} is {state} at {report.answered_s:.3f}", [tree.root]


@rule
def a_cancelled_tree_starts_nothing(history: TreeHistory) -> Findings:
    """Members that arrive after `cancel` has returned never run. The others are cancelled within moments."""
    for tree in history.trees:
        forgotten_s = _forgotten_s(history, tree)
        for job, run in _runs_of(tree.members):
            facts = Facts(history, run.started_s)
            if run.started_s > forgotten_s:
                continue
            cancelled_s = facts.cancelled_s(tree)
            if cancelled_s < (job.claimed_s if job.call.outbox else job.sent_s):
                yield f"{job} has arrived after {tree} was cancelled, and has run", _story_of(tree, job)
            elif cancelled_s + _PROMPT_S < run.started_s and facts.is_calm(cancelled_s, run.started_s):
                yield f"{job} has started long after {tree} was cancelled", _story_of(tree, job)


@rule
def no_member_of_a_cancelled_tree_is_retried(history: TreeHistory) -> Findings:
    """A retry by id is refused, and a retry of many jobs skips them. Otherwise an idle worker would run them."""
    for tree in history.trees:
        if tree.retried_member_count:
            yield f"{tree.retried_member_count} members of the cancelled {tree} were retried", [tree.root]


@rule
def a_retry_brings_back_all_that_has_failed(history: TreeHistory) -> Findings:
    """`retry` retries the failed members and the last steps that have failed with them, unless it was cancelled."""
    facts = Facts(history, inf)
    for tree, survey, status in _surveyed(history):
        if survey is not history.surveys[0] or not status.has_ended or not facts.is_stored(tree.root):
            continue
        failed = [job for job in (*tree.members, *tree.last_steps) if "failed" in survey.states.get(job, ())]
        if status.state == "cancelled":
            failed = []
        if (tree.retries[-1].result or 0) != len(failed):
            yield f"the last retry of {tree} has counted {tree.retries[-1].result} for {failed}", [tree.root, *failed]

        for job in failed:
            is_sure_to_run = not (job.parents or job.call.expires_s or job.call.unique or job.call.has_one_attempt)
            if is_sure_to_run and not _runs_after(job, survey.time_s):
                yield f"{job} has not run again", [tree.root, job]


@rule
def nothing_goes_unhandled(history: TreeHistory) -> Findings:
    """No broker logs a traceback, no call raises an unexpected error, and each snapshot of a queue is complete."""
    for error in (*history.errors, *history.snapshot_errors):
        yield error, history.jobs[:1]
