"""The faults that the product is known to have. The campaign tolerates these violations, and no others.

Each has a scenario that must still show it, so whoever fixes a fault has to delete its entry. Keep each test for a
fault as narrow as its cause, since it hides every violation that it matches.
"""

from collections.abc import Callable
from typing import NamedTuple

from tests.simulation.product.jobs.facts import Facts
from tests.simulation.product.jobs.history import History, Job, Period
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.scenarios import Scenario, calls, enqueue

from logmq.limits import QUEUE_RETRY_S


class KnownFault(NamedTuple):
    name: str
    scenario: Scenario
    rules: tuple[str, ...]
    explains: Callable[[Facts, Violation], bool]


KNOWN_FAULTS: list[KnownFault] = []


def known(*rules: str, scenario: Scenario) -> Callable[[Callable[[Facts, Violation], bool]], None]:
    return lambda explains: KNOWN_FAULTS.append(KnownFault(explains.__name__, scenario, rules, explains))


def known_fault_of(violation: Violation, history: History) -> KnownFault | None:
    facts = Facts(history)
    return next((one for one in KNOWN_FAULTS if violation.rule in one.rules and one.explains(facts, violation)), None)


_MOVE_S = 1.5 * QUEUE_RETRY_S
"""Once the disk has room, a record reaches its topic within this time."""


@known(
    "a_job_is_known_until_its_record_expires",
    "a_job_waits_for_its_parents",
    "a_success_is_counted_once",
    "every_end_has_its_cause",
    "every_job_ends",
    scenario=Scenario(
        [
            enqueue(0, calls(duration_s=2, script=("raise",))),
            enqueue(24, calls(parents=(0,))),
        ],
        faults=[Step(4, "full disk", 16), Step(0, "cut power", 1)],
        settings={"retention_s": 10},
    ),
)
def a_stop_just_after_a_full_disk_loses_the_uuid_of_an_ended_job(facts: Facts, violation: Violation) -> bool:
    """On a disk without any space, retention deletes the message of an ended job before the job's record is stored.

    The uuid is then only in memory (`JobMessages.keep_copies`). If the broker stops, the record lacks the uuid and
    the task, so no child finds that parent, and no task counts it.
    """
    jobs = list(violation.jobs or facts.jobs)  # a wrong count names no job
    for job in jobs:  # the list grows meanwhile
        jobs += [one for one in dict.fromkeys([*job.parents, *facts.stand_ins(job)]) if one not in jobs]

    faults = facts.history.faults
    stops = [one for one in faults if one.kind in {"restart", "kill", "power cut"} and one.subject == "broker"]
    stops += [one for one in faults if one.subject == "everyone"]
    return any(
        full.began_s <= stop.began_s <= full.ended_s + _MOVE_S and _may_lose_uuid(facts, job, full, stop.began_s)
        for full in faults
        if full.kind == "full disk"
        for stop in stops
        for job in jobs
    )


def _may_lose_uuid(facts: Facts, job: Job, full_disk: Period, stopped_s: float) -> bool:
    """Whether a job's message had expired when the broker stopped, and the job may have ended on the full disk."""
    has_expired = job.sent_s + facts.settings.retention_s - facts.settings.skew_s <= stopped_s
    has_record = any(run.outcome == "return" and run.ended_s < full_disk.began_s - _MOVE_S for run in job.runs[-1:])
    return has_expired and facts.earliest_own_end_s(job) <= stopped_s and not has_record
