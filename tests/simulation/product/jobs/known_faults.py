"""The faults that the product is known to have. The campaign tolerates these violations, and no others.

Each has a seed that must still show it, so whoever fixes a fault has to delete its entry. Keep each test for a fault as
narrow as its cause, since it hides every violation that it matches.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tests.simulation.product.jobs.facts import Facts
from tests.simulation.product.jobs.history import History
from tests.simulation.product.jobs.model import Violation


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


@known("repeated_requests_are_skipped", seed=5148)
def deduplication_trusts_a_wrong_clock_after_a_restart(facts: Facts, violation: Violation) -> bool:
    """A message that is unread at a restart counts as having arrived at its producer's timestamp."""
    _, second = violation.jobs
    was_restarted = not facts.are_brokers_calm(second.sent_s, second.runs[0].started_s)
    return facts.settings.has_wrong_clocks and was_restarted


@known("every_job_ends", "a_job_is_known_until_its_record_expires", seed=1080)
def retried_child_blocks_the_job_that_stands_for_its_parent(facts: Facts, violation: Violation) -> bool:
    """While a child is dead, its parent is merged into a later job with the child's message key. Key order keeps that
    job behind the child once this is retried, so neither ever starts."""
    if not facts.settings.key_order or violation.answer.asked_s < facts.history.idle_s:
        return False
    return any(
        (other.call.queue, other.call.key) == (job.call.queue, job.call.key) and other.place > job.place
        for job in facts.jobs
        if job.call.key and not job.runs and job.operations_of("retry")
        for parent in job.parents
        for other in facts.stand_ins(parent)
    )
