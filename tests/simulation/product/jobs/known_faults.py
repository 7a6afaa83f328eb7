"""The faults that the product is known to have. The campaign tolerates these violations, and no others.

Each has a seed that must still show it, so whoever fixes a fault has to delete its entry. Keep each test for a fault as
narrow as its cause, since it hides every violation that it matches.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tests.simulation.product.jobs.facts import Facts
from tests.simulation.product.jobs.history import History, Job
from tests.simulation.product.jobs.model import Violation

_FOLLOWING_WAYS = ("status", "status by uuid", "result", "parents")


class KnownFault(NamedTuple):
    name: str
    seed: int
    rules: tuple[str, ...]
    explains: Callable[[Facts, Violation], bool]


KNOWN_FAULTS: list[KnownFault] = []


def known(*rules: str, seed: int) -> Callable[[Callable[[Facts, Violation], bool]], None]:
    return lambda explains: KNOWN_FAULTS.append(KnownFault(explains.__name__, seed, rules, explains))


def known_fault_of(violation: Violation, history: History) -> KnownFault | None:
    facts = Facts(history)
    return next((one for one in KNOWN_FAULTS if violation.rule in one.rules and one.explains(facts, violation)), None)


def _with_ancestors(facts: Facts, job: Job) -> list[Job]:
    """A job that fails wrongly takes the jobs after it along."""
    found = list(facts.stand_ins(job))
    for one in found:
        found += [other for parent in one.parents for other in facts.stand_ins(parent) if other not in found]
    return found


@known("a_merged_call_keeps_its_parents", seed=6)
def merged_call_loses_its_parents(_facts: Facts, _violation: Violation) -> bool:
    """A unique call is merged into a job with other parents, so its result does not cover its own."""
    return True


@known("a_job_is_known_until_its_record_expires", "a_job_can_read_its_parents", seed=30)
def duplicate_of_another_task(facts: Facts, violation: Violation) -> bool:
    """A job whose deduplication id repeats that of another task's job is taken for a job of that task.

    `status()` raises `UnknownJob` for it if it is unique, and `parents()` returns it for the wrong task.
    """
    (job,) = violation.jobs
    if violation.rule == "a_job_can_read_its_parents":
        suspects = job.parents
    else:
        suspects = [job] if job.call.unique and violation.answer.way in _FOLLOWING_WAYS else []
    return any(other.call.task != one.call.task for one in suspects for other in facts.stand_ins(one))


@known("a_job_is_known_until_its_record_expires", seed=3)
def search_misses_a_job_that_has_just_ended(facts: Facts, violation: Violation) -> bool:
    """A search sees an ended job only once its record has been moved, and waits just 0.3 s for that."""
    return violation.answer.way == "search" and violation.answer.asked_s < facts.history.idle_s


@known("every_end_has_its_cause", seed=568)
def purged_job_keeps_an_earlier_failure(facts: Facts, violation: Violation) -> bool:
    """A job that was retried, and then purged without a record, is reported with the failure before its retry."""
    jobs = _with_ancestors(facts, violation.jobs[0])
    return violation.answer.state == "failed" and any(
        one.operations_of("retry") and one.operations_of("purge") for one in jobs
    )


@known("every_end_has_its_cause", seed=278)
def retried_parent_still_counts_as_failed(facts: Facts, violation: Violation) -> bool:
    """A job fails with "its parent has failed", although that parent was retried before it and has not failed again."""
    parents = [parent for job in _with_ancestors(facts, violation.jobs[0]) for parent in job.parents]
    was_retried = any(one.operations_of("retry") for parent in parents for one in facts.stand_ins(parent))
    return violation.answer.state == "failed" and was_retried


@known("one_at_a_time", "no_more_run_than_the_limit", "a_running_job_is_reported_as_running", seed=159)
def lock_expires_before_its_commit(facts: Facts, violation: Violation) -> bool:
    """A job is locked while the object store refuses writes, and reaches its worker after that lock has expired."""
    outages = [fault for fault in facts.history.faults if fault.subject == "the object store"]
    starts_s = [run.started_s for job in violation.jobs for run in job.runs]
    long_outages = [outage for outage in outages if outage.ended_s - outage.began_s > facts.settings.lock_s / 2]
    return any(
        outage.overlaps(start_s - facts.settings.lock_s, start_s) for outage in long_outages for start_s in starts_s
    )


@known("every_job_ends", "a_job_is_known_until_its_record_expires", seed=1057)
def merging_deadlocks_with_key_order(facts: Facts, violation: Violation) -> bool:
    """A parent is merged into a unique job that key order keeps behind that parent's child, so neither ever starts."""
    if not facts.settings.key_order or violation.answer.asked_s < facts.history.idle_s:
        return False
    return any(
        (other.call.queue, other.call.key) == (job.call.queue, job.call.key) and other.place > job.place
        for job in facts.jobs
        if job.call.key and not job.runs
        for parent in job.parents
        for other in _with_ancestors(facts, parent)
        if not other.runs
    )


@known("exclusive_jobs_keep_their_order", seed=2273)
def exclusive_order_depends_on_partitions(_facts: Facts, violation: Violation) -> bool:
    """Exclusive jobs line up in the order in which their queue reads its partitions."""
    first, second = violation.jobs
    return first.place[0] != second.place[0]


@known("exclusive_jobs_keep_their_order", seed=162)
def retry_loses_the_place_behind_a_key(_facts: Facts, violation: Violation) -> bool:
    """Retrying a job that waits for its exclusive key sends it to the end of the line."""
    first, _ = violation.jobs
    return bool(first.operations_of("hurry"))
