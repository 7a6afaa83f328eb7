"""The specification of a job: what the guides promise, as rules that every history has to follow.

Each rule is a function. Its docstring is the promise, with the page in docs/ that makes it, and it yields a message and
the jobs concerned for each violation. A rule is suspended only where a fault could excuse it. Promises of
speed, and those that a lost outcome would blur, are checked only while it is *calm*: when no fault is near.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations, pairwise, permutations
from math import ceil, inf
from typing import NamedTuple

from tests.simulation.product.jobs.application import GROUP
from tests.simulation.product.jobs.events import POLLER, READERS
from tests.simulation.product.jobs.facts import ENDS, MOMENT_S, TURNS_S, Facts
from tests.simulation.product.jobs.history import Answer, History, Job, Period, Run
from tests.simulation.product.jobs.orders import HANDLER_GROUP
from tests.simulation.product.jobs.program import KEY_INTERVAL_S
from tests.simulation.product.jobs.questions import ASKER

_PROMPT_S = 4
"""Whatever is woken at all is woken within this time."""
_WAIT_MAX_S = 3
"""Twice the longest prefetch window of a worker with `prefetch="auto"`."""
_SUMMARIZED_S = 23 * 3600
"""In a longer run, the summaries may have dropped its first attempts."""
_FINAL = ("done", "cancelled", "expired", "duplicate")
_UNFINISHED = ("ready", "delayed", "waiting", "running")

Findings = Iterator[tuple[str, Sequence[Job]] | tuple[str, Sequence[Job], Answer]]
Rule = Callable[[Facts], Findings]
RULES: list[Rule] = []


class Violation(NamedTuple):
    rule: str
    message: str
    jobs: Sequence[Job]
    answer: Answer | None = None
    """The one that is wrong, if it is about an answer."""


def rule(check: Rule) -> Rule:
    RULES.append(check)
    return check


def violations(history: History, rules: Sequence[Rule] = RULES) -> Iterator[Violation]:
    facts = Facts(history)
    for check in rules:
        for finding in check(facts):
            yield Violation(check.__name__, *finding)


# -- nothing runs too early --------------------------------------------------------------------------------------------


@rule
def a_job_waits_until_it_is_due(facts: Facts) -> Findings:
    """A delay counts on the broker's clock, and only an operator can cut it short. (jobs/timing.md)"""
    for run in facts.runs:
        job = run.job
        due_s = job.sent_s + job.call.delay_s - facts.settings.skew_s - 0.002
        if run.started_s < min([due_s, *(one.began_s for one in job.operations_of("hurry", "retry"))]):
            yield f"{job} has started {due_s - run.started_s:.3f} s before it was due", [job]


@rule
def a_job_waits_for_its_parents(facts: Facts) -> Findings:
    """It starts when all its parents are done, or with `even_if_failed` have ended. (jobs/timing.md)

    If a failed parent is retried while the job still waits for another parent, the job waits for both.
    """
    for run in facts.runs:
        job = run.job
        states = ENDS if job.call.even_if_failed else ["done"]
        waiting_s = job.sent_s  # it has certainly waited until then, so the retries until then count
        while job.parents:
            ends_s = {one: min(facts.earliest_s(one, state, waiting_s) for state in states) for one in job.parents}
            parent = max(ends_s, key=ends_s.get)
            if run.started_s < ends_s[parent]:
                yield f"{job} has started before its parent {parent} had ended", [job]
                break
            if ends_s[parent] <= waiting_s:
                break
            waiting_s = ends_s[parent]


@rule
def a_job_can_read_its_parents(facts: Facts) -> Findings:
    """The broker keeps the results of the parents for as long as the job needs them. (jobs/timing.md)"""
    for run in facts.runs:
        was_done = any(other.outcome == "return" and other.ended_s <= run.started_s for other in run.job.runs)
        if was_done and facts.was_held_up(run):  # another worker has taken over, so the job needs nothing any more
            continue
        if run.lacks_parents and facts.parent_lost_s(run.job) == inf:
            yield f"{run.job} cannot learn how its parents have ended", [run.job]


@rule
def attempts_are_counted_and_spaced(facts: Facts) -> Findings:
    """A failure uses an attempt and is followed by the back-off. A snooze uses none. (jobs/failures.md)"""
    settings = facts.settings
    for job in facts.jobs:
        for run, following in pairwise(job.runs):
            if facts.may_be_released(run) or not _is_undisturbed(facts, job, run.started_s, following.started_s):
                continue
            if run.outcome == "return" or facts.is_final_failure(run):
                yield f"{job} has run again after its end", [job]
                continue
            attempt, pause_s = run.attempt, settings.snooze_s
            if run.outcome != "snooze":
                attempt, pause_s = run.attempt + 1, 0.75 * _backoff_s(facts, run)
            if following.attempt != attempt or following.started_s < run.ended_s + pause_s - 0.02:
                yield f"{job} should have made attempt {attempt} next, after {pause_s} s", [job]


@rule
def a_lost_last_attempt_is_not_repeated(facts: Facts) -> Findings:
    """A killed worker uses an attempt like any failure. (jobs/failures.md#jobs-that-must-not-run-twice)"""
    for run in facts.runs:
        if run.attempt > facts.settings.max_attempts and not (facts.settings.is_resumable and run.job.call.saves):
            yield f"{run.job} has made attempt {run.attempt}", [run.job]


@rule
def a_job_with_one_attempt_runs_once(facts: Facts) -> Findings:
    """Whatever happens to workers. Only a snooze, an operator or a fault of a broker repeats it. (jobs/failures.md)"""
    for job in facts.jobs if facts.settings.max_attempts == 1 else ():
        for run, following in pairwise(job.runs):
            is_excused = run.outcome == "snooze" or job.operations or job.call.saves
            if not is_excused and facts.are_brokers_calm(run.started_s - MOMENT_S, following.started_s):
                yield f"{job} has run twice", [job]


def _is_undisturbed(facts: Facts, job: Job, start_s: float, end_s: float) -> bool:
    """Whether neither a fault nor the operator may have changed a job's attempts or its due time."""
    is_retried = any(one.began_s <= end_s and start_s <= one.ended_s for one in job.operations_of("retry", "hurry"))
    return not is_retried and facts.is_calm(start_s, end_s)


@rule
def a_paused_queue_hands_out_nothing(facts: Facts) -> Findings:
    """That holds across restarts and failovers, but prefetched jobs go on. (jobs/order-and-limits.md)"""
    for run in facts.runs:
        for still in facts.history.stills:
            is_in_pause = still.began_s + MOMENT_S < facts.arrived_s(run) and run.started_s < still.ended_s
            if is_in_pause and still.subject == run.job.call.queue and not facts.was_held_up(run):
                yield f"{run.job} has started while its queue was paused", [run.job]


@rule
def a_paused_key_starts_no_job(facts: Facts) -> Findings:
    """In any task or queue, and across restarts and failovers, but prefetched jobs go on. (jobs/many-customers.md)"""
    for snooze in [run for run in facts.runs if run.outcome == "snooze" and run.job.call.pauses_key]:
        stored_s = snooze.ended_s + MOMENT_S
        if facts.may_have_lost_lock(snooze, stored_s) or not facts.is_calm(snooze.started_s, stored_s):
            continue  # its outcome may never have been accepted
        end_s = snooze.ended_s + facts.settings.snooze_s - facts.settings.skew_s - 0.02
        for run in facts.runs:
            is_in_pause = stored_s < facts.arrived_s(run) and run.started_s < end_s
            if is_in_pause and run.job.call.limit == snooze.job.call.limit and not facts.was_held_up(run):
                yield f"{run.job} has started while {snooze.job} had paused its key", [run.job, snooze.job]


@rule
def the_rate_limit_holds(facts: Facts) -> Findings:
    """Workers get jobs at even intervals, and an idle period allows no burst. (jobs/order-and-limits.md)"""
    if (rate := facts.settings.rate_limit) is None:
        return
    for queue in facts.settings.queues:
        yield from _faster_than(facts, [run for run in facts.runs if run.job.call.queue == queue], rate)


@rule
def the_rate_of_a_key_holds(facts: Facts) -> Findings:
    """Across workers and queues, for every kind of run, and also after a wait. (jobs/many-customers.md)

    A new cluster may move the group to another broker without any fault, which allows one early start.
    """
    by_key = defaultdict(list)
    for run in facts.runs:
        if (call := run.job.call).has_rate:
            by_key[call.limit or (call.task, call.exclusive)].append(run)
    for runs in by_key.values():
        yield from _faster_than(facts, runs, 1 / KEY_INTERVAL_S, early_count=int(facts.settings.broker_count > 1))


def _faster_than(facts: Facts, runs: list[Run], rate: float, early_count: int = 0) -> Findings:
    delivery_s = MOMENT_S if facts.settings.has_slow_storage else 0.5  # a job may wait for the commit of its lock
    for (index, first), (last_index, last) in combinations(enumerate(runs), 2):
        start_s = min(map(facts.arrived_s, runs[index : last_index + 1]))
        is_too_soon = last.started_s - start_s < (last_index - index - early_count) / rate - delivery_s
        if is_too_soon and facts.is_calm(start_s, last.started_s):
            yield f"{last_index - index + 1} jobs have started faster than {rate} a second", [first.job, last.job]
            return


# -- nothing runs too late, or after its end ---------------------------------------------------------------------------


@rule
def an_expired_job_does_not_start(facts: Facts) -> Findings:
    """It is dropped unless it starts in time. A unique job gets the later expiry of two. (jobs/timing.md)"""
    for job in facts.jobs:
        calls = [job, *(other for other in facts.jobs if facts.share_unique_key(job, other))]
        if not job.runs or any(one.call.expires_s is None or one.operations_of("hurry") for one in calls):
            continue
        run = job.runs[0]
        # Without a fault, a job that was retried before its first run has failed with a parent, and keeps its deadline.
        keeps_deadline = job.parents and not job.call.unique and not facts.has_fault(0, run.started_s)
        if not keeps_deadline and any(one.operations_of("retry") for one in calls):
            continue
        deadline_s = max(one.confirmed_s + one.call.delay_s + one.call.expires_s for one in calls)
        deadline_s += facts.settings.skew_s
        was_taken = facts.may_be_held_unstarted(job, deadline_s, deadline_s + MOMENT_S)
        was_held_up = facts.has_fault(deadline_s, deadline_s + MOMENT_S)
        if run.attempt == 1 and facts.arrived_s(run) > deadline_s + MOMENT_S and not (was_taken or was_held_up):
            yield f"{job} has started {run.started_s - deadline_s:.1f} s after it had expired", [job]


@rule
def a_job_that_has_ended_never_runs_again(facts: Facts) -> Findings:
    """A confirmed end survives any crash. A cancelled job may be on its way to a worker.

    (reference/guarantees.md, G10)
    """
    for job in facts.jobs:
        ends = [(one.state, one.answered_s) for one in job.answers if one.state in _FINAL]
        for run in job.runs:
            for state, ended_s in ends:
                is_late = run.started_s > ended_s + (MOMENT_S if state == "cancelled" else 0)
                if is_late and not facts.was_held_up(run):
                    yield f"{job} has started after it was {state}", [job]
                    break


# -- nothing runs twice at once, or out of order -----------------------------------------------------------------------


def _lock_of(facts: Facts, job: Job) -> list[object]:
    """What a job has for itself while it runs."""
    call, held = job.call, [job]
    if (key := call.exclusive or call.unique) and call.max_per_key == 1:
        held.append((call.task, key))
    if facts.settings.key_order and call.key:
        held.append((call.queue, call.key))
    return held


def _running_at_start_of(facts: Facts, run: Run) -> list[Run]:
    """The runs that were still under way, and certainly had their locks."""
    earlier = facts.runs[: facts.runs.index(run)]
    under_way = [one for one in earlier if facts.last_moment_s(one) > run.started_s]
    return [one for one in under_way if not facts.may_have_lost_lock(one, run.started_s)]


@rule
def a_healthy_worker_keeps_its_job(facts: Facts) -> Findings:
    """It outlasts a stall or restart of the broker, and the loss of its connections.

    (reference/workers.md#long-jobs)
    """
    for job in facts.jobs:
        for run, following in pairwise(job.runs):
            had_lock = not facts.may_have_lost_lock(run, following.started_s)
            if run.outcome == "return" and had_lock and not facts.may_have_lost_lock(following, following.started_s):
                yield f"{job} has run again, although {run.worker} had finished it", [job]


@rule
def only_the_current_attempt_ends_a_job(facts: Facts) -> Findings:
    """An older receipt is refused (reference/jobs.md), and a stuck thread's outcome ignored (reference/workers.md).

    A crash of the broker may undo the later attempt.
    """
    for late in facts.history.late_receipts:
        if late.status < 300 and facts.are_brokers_calm(late.taken_again_s - _PROMPT_S, late.answered_s):
            yield f"the receipt {late.receipt} of an earlier attempt has got the status {late.status}", []

    for run in {answer.run: None for job in facts.jobs for answer in job.answers if answer.run}:
        job = run.job
        is_replaced = any(one.attempt > run.attempt and one.started_s < run.ended_s for one in job.runs)
        is_certain = not job.operations_of("retry", "hurry") and facts.are_brokers_calm(job.sent_s, inf)
        if run.outcome != "return" or (is_replaced and is_certain):
            yield f"{job} has the result of attempt {run.attempt}, which had been given up", [job]


@rule
def one_at_a_time(facts: Facts) -> Findings:
    """A job runs on one worker at a time, and so do the jobs with one key. (jobs/order-and-limits.md)"""
    for run in facts.runs:
        for other in _running_at_start_of(facts, run):
            is_shared = any(held in _lock_of(facts, other.job) for held in _lock_of(facts, run.job))
            if is_shared and not facts.was_held_up(run):
                yield f"{run.job} has started while {other.job} was running", [run.job, other.job]


@rule
def a_worker_does_not_overlap_itself(facts: Facts) -> Findings:
    """Within one worker, that holds even if a lock is lost. (reference/workers.md#lost-locks)"""
    for other, run in combinations(facts.runs, 2):
        is_beside = other.worker == run.worker and run.started_s < other.ended_s
        if is_beside and any(held in _lock_of(facts, other.job) for held in _lock_of(facts, run.job)):
            yield f"{run.worker} has started {run.job} while it was running {other.job}", [run.job, other.job]


@rule
def no_more_run_than_a_key_admits(facts: Facts) -> Findings:
    """At most `max_per_key` jobs with one exclusive key run at once, across all workers. (jobs/order-and-limits.md)"""
    for run in facts.runs:
        call = run.job.call
        others = [one.job for one in _running_at_start_of(facts, run)]
        others = [job for job in others if _line_of(job) == _line_of(run.job)]
        if call.exclusive and len(others) >= call.max_per_key > 1 and not facts.was_held_up(run):
            yield f"{run.job} has started beside {others}, which have its key", [run.job, *others]


def _line_of(job: Job) -> object:
    """With a `max_per_key` above 1, the key is that of a limit, and no exclusive key."""
    return job.call.task, job.call.exclusive, job.call.max_per_key


@rule
def no_more_run_than_a_limit_has_places(facts: Facts) -> Findings:
    """Across tasks, queues and workers, with prefetching, and with an override's number. (jobs/many-customers.md)"""
    for run in [run for run in facts.runs if run.job.call.limit and not facts.was_held_up(run)]:
        others = [one.job for one in _running_at_start_of(facts, run) if one.job.call.limit == run.job.call.limit]
        if len(others) >= _places_of(facts, run):
            yield f"{run.job} has started beside {others}, which have the places of its key", [run.job, *others]


def _places_of(facts: Facts, run: Run) -> float:
    """The most places that a job's key can have had when the job got its own. Nobody takes a place away."""
    job = run.job
    counts = [job.call.places or inf]
    for override in facts.history.overrides:
        if override.places and override.certain.began_s < job.sent_s and run.started_s < override.certain.ended_s:
            return override.places
        if override.places and override.possible.overlaps(job.sent_s, run.started_s):
            counts.append(override.places)
    return max(counts)


@rule
def an_overridden_rate_holds_for_the_backlog(facts: Facts) -> Findings:
    """At once, and whatever rate the jobs were given. (jobs/many-customers.md)"""
    for override in [one for one in facts.history.overrides if one.rate]:
        start_s, end_s = override.certain.began_s + MOMENT_S, override.certain.ended_s
        by_key = defaultdict(list)
        for run in facts.runs:
            if run.job.call.limit and start_s < facts.arrived_s(run) and run.started_s < end_s:
                by_key[run.job.call.limit].append(run)
        for runs in by_key.values():
            yield from _faster_than(facts, runs, override.rate, early_count=int(facts.settings.broker_count > 1))


@rule
def no_more_run_than_the_limit(facts: Facts) -> Findings:
    """`max_in_progress` applies across all workers. (jobs/order-and-limits.md)"""
    for run in facts.runs:
        others = [one.job for one in _running_at_start_of(facts, run) if one.job.call.queue == run.job.call.queue]
        if len(others) >= (facts.settings.max_in_progress or inf) and not facts.was_held_up(run):
            yield f"{run.job} has started beside {others}", [run.job, *others]


@rule
def message_keys_keep_their_order(facts: Facts) -> Findings:
    """With key order, a job starts when the earlier jobs of its key have ended. (jobs/order-and-limits.md)"""
    for first, second in permutations(facts.jobs, 2) if facts.settings.key_order else ():
        has_same_key = first.call.key and (first.call.queue, first.call.key) == (second.call.queue, second.call.key)
        is_behind = has_same_key and first.place < second.place
        if is_behind and _overtakes(facts, second, first) and not _may_step_aside(facts, first, second):
            yield f"{second} has overtaken {first}, which has the same message key", [first, second]


def _may_step_aside(facts: Facts, child: Job, other: Job) -> bool:
    """Whether an ancestor may be skipped in favour of `other`, or of a job that waits for it. (reference/jobs.md)"""
    ancestors = list(child.parents)
    for one in ancestors:
        ancestors += [parent for parent in one.parents if parent not in ancestors]
    later = [job for job in facts.jobs if job.call.key == other.call.key and job.place >= other.place]
    for one in later:
        later += [job for job in facts.jobs if one in job.parents and job not in later]
    return any(facts.repeats(one, job) and one.place[0] != job.place[0] for one in ancestors for job in later)


@rule
def exclusive_jobs_keep_their_order(facts: Facts) -> Findings:
    """Within a queue, they run in the order in which they became due. (jobs/order-and-limits.md)

    A job starts only when all but `max_per_key` - 1 of those before it have ended, or have left their places after a
    failure. Key order can make a job lend its key to another. (reference/jobs.md#conditions)
    """
    for job in facts.jobs:
        ahead = [one for one in facts.jobs if _is_ahead_in_line(facts, one, job) and _overtakes(facts, job, one)]
        ahead = [one for one in ahead if job.runs[0].started_s < _leaves_place_s(facts, one)]
        if len(ahead) >= job.call.max_per_key:
            yield f"{job} has overtaken {ahead}, with the same exclusive key", [*ahead, job]


def _leaves_place_s(facts: Facts, job: Job) -> float:
    """From when on a worker may have reported a failure that frees the job's place. No snooze or lost lock does.

    A job that some worker cannot run may have been parked without its place at any time.
    """
    if job.call.max_per_key > 1 and not all(facts.can_run(worker, job) for worker in facts.history.lacks):
        return job.sent_s
    failed = [run for run in job.runs if run.outcome == "raise" or facts.may_have_timed_out(run)]
    return min([run.ended_s for run in failed if job.call.max_per_key > 1], default=inf)


def _is_ahead_in_line(facts: Facts, first: Job, second: Job) -> bool:
    """Within a partition, ids give the order. Otherwise times do, among the jobs that the queue has read."""
    one, other = first.call, second.call
    if not one.exclusive or one.queue != other.queue or _line_of(first) != _line_of(second):
        return False
    if one.max_per_key > 1 and one.priority < other.priority:  # which goes first among the jobs that wait for places
        return False
    if one.parents or one.key or second.operations or not second.runs:
        return False
    is_in_one_partition = first.place[0] == second.place[0]
    if is_in_one_partition and first.place < second.place and not one.delay_s:
        return True

    lead_s = (second.sent_s + other.delay_s) - (first.confirmed_s + one.delay_s)
    is_due_first = lead_s > (MOMENT_S + facts.settings.skew_s if one.delay_s else 0)
    was_read = (is_in_one_partition and first.place < second.place) or facts.history.reads_whole_backlog
    return is_due_first and was_read and facts.are_brokers_calm(first.sent_s, second.runs[0].started_s)


def _overtakes(facts: Facts, second: Job, first: Job) -> bool:
    return bool(second.runs) and second.runs[0].started_s < facts.earliest_own_end_s(first)


@rule
def urgent_jobs_start_first(facts: Facts) -> Findings:
    """Within a queue, the ready job with the highest priority starts next. (jobs/order-and-limits.md)"""
    for urgent, other in permutations(facts.jobs, 2):
        if urgent.call.queue != other.call.queue or urgent.call.priority <= other.call.priority or not other.runs:
            continue
        if not facts.can_run(other.runs[0].worker, urgent):
            continue
        taken_s = other.runs[0].started_s
        was_ready = _ready_s(facts, urgent) + MOMENT_S < facts.arrived_s(other.runs[0])
        was_ready &= _leaves_ready_s(facts, urgent) > taken_s + 0.5
        is_held = facts.may_be_held_unstarted(urgent, facts.arrived_s(other.runs[0]), taken_s + MOMENT_S)
        if was_ready and not is_held and facts.is_calm(taken_s - MOMENT_S, taken_s + MOMENT_S):
            yield f"{other} has started while the more urgent {urgent} was ready", [urgent, other]


def _ready_s(facts: Facts, job: Job) -> float:
    """By when a job was certainly ready for its first run. Infinite if keys may hold it up, or that is not known."""
    call = job.call
    if call.has_key or call.dedup_id or (call.parents and call.even_if_failed):
        return inf
    times_s = [job.confirmed_s + call.delay_s + (facts.settings.skew_s if call.delay_s else 0)]
    for parent in job.parents:
        is_done = parent.runs and parent.runs[-1].outcome == "return" and facts.stand_ins(parent) == [parent]
        times_s.append(parent.runs[-1].ended_s if is_done and facts.history.reads_whole_backlog else inf)
    return max(times_s)


def _leaves_ready_s(facts: Facts, job: Job) -> float:
    """From when on it may have been taken, or may have ended without running."""
    if job.runs and job.runs[0].attempt > 1:  # a worker that never started it has had it
        return job.sent_s
    return min([facts.earliest_end_s(job), *(run.started_s for run in job.runs)])


# -- keys that admit several jobs --------------------------------------------------------------------------------------


@rule
def keys_take_turns(facts: Facts) -> Findings:
    """A job that has its key waits for at most `max_per_key` jobs of each other key. (jobs/many-customers.md)"""
    for job in _simple_jobs_that_take_turns(facts):
        ready_s = job.confirmed_s + MOMENT_S
        rivals = [one for one in _with_same_key(facts, job) if _may_hold_key(one, job.sent_s, ready_s)]
        if len(rivals) >= job.call.max_per_key:
            continue
        by_key = defaultdict(list)
        for other in _started_before(facts, job.runs[0], ready_s):
            by_key[other.call.task, other.call.exclusive].append(other)
        for others in by_key.values():
            if len(others) > others[0].call.max_per_key:
                yield f"{job} had its key, and has waited for {others} of one other key", [job, *others]


@rule
def a_failed_job_frees_its_place(facts: Facts) -> Findings:
    """During its back-off, the next job with its key runs. (jobs/many-customers.md)"""
    for job in _simple_jobs_that_take_turns(facts):
        for failure in [run for one in _with_same_key(facts, job) for run in one.runs if run.outcome == "raise"]:
            start_s = max(failure.ended_s, job.confirmed_s + facts.settings.visible_s) + TURNS_S
            end_s = start_s + MOMENT_S
            rivals = [
                one
                for one in _with_same_key(facts, job)
                if _may_hold_key(one, start_s - TURNS_S, end_s) and not _backs_off(facts, one, start_s - TURNS_S, end_s)
            ]
            if len(rivals) < job.call.max_per_key:
                for worker in _idle_workers(facts, job, start_s, _leaves_ready_s(facts, job), within_s=MOMENT_S):
                    yield (
                        f"{job} has waited while {failure.job} was backing off and {worker} was idle",
                        [job, failure.job],
                    )


@rule
def a_due_retry_goes_before_unstarted_jobs(facts: Facts) -> Findings:
    """Only the jobs that hold its key already may still start first. (jobs/many-customers.md)"""
    for job in _simple_jobs_that_take_turns(facts):
        for run, following in pairwise(job.runs):
            if run.outcome == "raise" and _is_undisturbed(facts, job, run.started_s, following.started_s):
                due_s = run.ended_s + _backoff_s(facts, run) + MOMENT_S
                others = [one for one in _started_before(facts, following, due_s) if one in _with_same_key(facts, job)]
                if len(others) > job.call.max_per_key:
                    yield f"the retry of {job} was due, and has waited for {others}", [job, *others]


def _simple_jobs_that_take_turns(facts: Facts) -> Iterator[Job]:
    """Those that have run, and for which only their keys and the workers can have decided when."""
    for job in facts.jobs if facts.history.reads_whole_backlog else ():
        call = job.call
        has_options = call.delay_s or call.parents or call.key or call.dedup_id or call.has_rate or job.operations
        can_run = all(facts.can_run(worker, job) for worker in facts.history.lacks)
        if call.max_per_key > 1 and job.runs and can_run and not has_options:
            yield job


def _with_same_key(facts: Facts, job: Job) -> list[Job]:
    """The other jobs with its exclusive key."""
    key = job.call.task, job.call.exclusive
    return [one for one in facts.jobs if one is not job and (one.call.task, one.call.exclusive) == key]


def _may_hold_key(job: Job, start_s: float, end_s: float) -> bool:
    is_done = job.runs and job.runs[-1].outcome == "return" and job.runs[-1].ended_s < start_s - MOMENT_S
    return job.sent_s <= end_s and not is_done


def _backoff_s(facts: Facts, run: Run) -> float:
    """The longest back-off after a failed run. The shortest is three quarters of it."""
    return min(facts.settings.backoff_s * 2 ** (run.attempt - facts.forgiven(run) - 1), 4)


def _backs_off(facts: Facts, job: Job, start_s: float, end_s: float) -> bool:
    """Whether a job that frees its place certainly waits for a retry throughout this time."""
    failed = [run for run in job.runs if run.outcome == "raise" and job.call.max_per_key > 1 and not job.operations]
    return any(run.ended_s <= start_s and end_s < run.ended_s + 0.75 * _backoff_s(facts, run) for run in failed)


def _started_before(facts: Facts, run: Run, since_s: float) -> list[Job]:
    """The jobs that take turns with that of a run, and that have first started since a time, while that one waited."""
    job = run.job
    until_s = facts.arrived_s(run) - 0.5
    if facts.may_be_held_unstarted(job, since_s, until_s) or not facts.is_calm(job.sent_s, run.started_s):
        return []
    level = job.call.queue, job.place[0], job.call.priority
    others = [one for one in facts.jobs if (one.call.queue, one.place[0], one.call.priority) == level]
    return [
        one for one in others if one.call.max_per_key > 1 and one.runs and since_s < one.runs[0].started_s < until_s
    ]


# -- duplicates --------------------------------------------------------------------------------------------------------


@rule
def a_result_is_that_of_the_call(facts: Facts) -> Findings:
    """A job has its own result, or a unique call that of a run that began after it. (jobs/order-and-limits.md)"""
    for job in facts.jobs:
        for answer in [answer for answer in job.answers if answer.run and answer.run.job is not job]:
            run = answer.run
            may_follow = job.call.unique or answer.way == "parents"  # a job that was skipped has no result
            if run.job not in facts.stand_ins(job) or not may_follow:
                yield f"{job} has the result of {run.job}", [job, run.job]
            elif not job.call.dedup_id and run.started_s < job.sent_s:
                yield f"{job} was merged into {run.job}, which had already started", [job, run.job]


@rule
def a_merged_call_waits_for_its_parents(facts: Facts) -> Findings:
    """It is checked for duplicates only when they have ended. (reference/jobs.md#conditions)"""
    for job in facts.jobs:
        for run in {answer.run: None for answer in job.answers if answer.run and not job.call.dedup_id}:
            if early := [parent for parent in job.parents if run.started_s < facts.earliest_end_s(parent)]:
                yield f"{job} has the result of {run.job}, which has started before {early} had ended", [job, run.job]


@rule
def a_merged_call_keeps_its_parents(facts: Facts) -> Findings:
    """The run that gives a call its result gets that call's parents from `parents()`. (jobs/timing.md)"""
    for job in facts.jobs:
        for doer in {answer.run.job: None for answer in job.answers if answer.run and not job.call.dedup_id}:
            if missed := [parent for parent in job.parents if parent not in doer.parents]:
                yield f"{job} has the result of {doer}, which does not run after {missed}", [job, doer]


@rule
def a_duplicate_lives_as_long_as_its_original(facts: Facts) -> Findings:
    """It is known to those who ask and to its children, but a search finds only recent ones.

    (jobs/order-and-limits.md)
    """
    for job in [job for job in facts.jobs if len(facts.stand_ins(job)) > 1]:
        purges_s = [purge.began_s for one in facts.stand_ins(job) for purge in one.operations_of("purge")]
        known_until_s = min([_work_ends_s(facts, job) + facts.settings.retention_s - facts.settings.skew_s, *purges_s])
        for answer in job.answers:
            if answer.state in {"finished", "unknown"} and answer.way != "search" and answer.answered_s < known_until_s:
                yield f"{answer.way} says that {job} is {answer.state}, although its original is known", [job], answer

        for child in [one for one in facts.jobs if job in one.parents and not (one.operations or purges_s)]:
            has_missed_it = any(f"{job.uuid} was not found" in (answer.remark or "") for answer in child.answers)
            if has_missed_it and child.confirmed_s < known_until_s and len(facts.stand_ins(child)) == 1:
                yield f"{child} has not found its parent {job}, although the original of that was known", [child]


def _work_ends_s(facts: Facts, job: Job) -> float:
    """From when on the job that does the work of this one may have ended."""
    stand_ins = facts.stand_ins(job)
    for original in filter(None, [answer.original for answer in job.answers]):
        if runs := [answer.run for answer in original.answers if answer.run and answer.run.job is original]:
            return runs[0].ended_s
    if any(one.call.dedup_id for one in stand_ins):  # the original may have ended before the call
        return min(facts.earliest_end_s(one) for one in stand_ins)
    if job.parents or job.call.expires_s:
        return facts.earliest_end_s(job)

    ends_s = [run.ended_s for one in stand_ins for run in one.runs if run.started_s >= job.sent_s]
    ends_s += [cancel.began_s for one in stand_ins for cancel in one.operations_of("cancel")]
    return min(ends_s, default=inf)


@rule
def only_duplicates_are_dropped(facts: Facts) -> Findings:
    """A job is a duplicate only by its unique key, or its deduplication id within the window.

    (jobs/order-and-limits.md)
    """
    for job in facts.jobs:
        for original in {answer.original: None for answer in job.answers if answer.state == "duplicate"}:
            others = facts.stand_ins(job)[1:]
            if not others or original not in [None, *others]:
                yield f"{job} was dropped as a duplicate of {original}", list(filter(None, [job, original]))


@rule
def waiting_calls_are_merged(facts: Facts) -> Findings:
    """A task has at most one job waiting for each unique key. (jobs/order-and-limits.md)"""
    if not facts.history.reads_whole_backlog:
        return
    for first, second in combinations(facts.jobs, 2):
        if not facts.share_unique_key(first, second) or not (first.runs and second.runs):
            continue
        is_plain = not any(job.parents or job.operations or job.call.expires_s for job in (first, second))
        is_plain &= not any(_may_be_behind_a_child(facts, job) for job in (first, second))
        runs = first.runs[0], second.runs[0]
        both_waited = all(run.attempt == 1 and run.started_s > second.confirmed_s + _PROMPT_S for run in runs)
        arrival = second.sent_s, second.confirmed_s + _PROMPT_S
        was_taken = facts.was_worker_disturbed(*arrival) or facts.may_be_held_unstarted(first, *arrival)
        if is_plain and both_waited and not was_taken:
            yield f"{first} and {second} have both waited with one unique key, and both run", [first, second]


def _may_be_behind_a_child(facts: Facts, job: Job) -> bool:
    """Key order could then keep it behind a job that waits for its duplicate. (reference/jobs.md#conditions)"""
    earlier = [one for one in facts.jobs if one.call.queue == job.call.queue and one.place[0] == job.place[0]]
    return bool(job.call.key) and any(one.parents and one.place < job.place for one in earlier)


@rule
def a_debounced_job_waits_for_the_last_call(facts: Facts) -> Findings:
    """Each call that is merged into it puts it off, up to `max_debounce` after its own. (jobs/order-and-limits.md)"""
    for job in _simple_debounced_jobs(facts):
        due_s = job.sent_s + job.call.delay_s
        merged = [one for one in facts.jobs if any(answer.run in job.runs for answer in one.answers)]
        for call in merged:
            was_in_time = call.confirmed_s + MOMENT_S + facts.settings.skew_s < due_s
            if was_in_time and not call.parents and facts.are_brokers_calm(call.sent_s, call.confirmed_s + MOMENT_S):
                due_s = max(due_s, min(call.sent_s + call.call.delay_s, job.sent_s + job.call.max_debounce_s))
        if (early_s := due_s - facts.settings.skew_s - 0.002 - job.runs[0].started_s) > 0:
            yield f"{job} has started {early_s:.3f} s too early after the last of {merged}", merged


@rule
def steady_calls_do_not_starve_a_debounced_job(facts: Facts) -> Findings:
    """It is due `max_debounce` after its own call at the latest. (jobs/order-and-limits.md)"""
    for job in _simple_debounced_jobs(facts):
        due_s = job.confirmed_s + job.call.max_debounce_s + facts.settings.skew_s
        others = [one for one in facts.stand_ins(job)[1:] if one.sent_s < job.runs[0].started_s]
        has_key = not any(one.runs or one.call.expires_s for one in others)
        if has_key and not (job.call.key or job.call.exclusive):
            for worker in _idle_workers(facts, job, due_s, facts.arrived_s(job.runs[0])):
                yield f"{job} has waited beyond its longest wait while {worker} was idle", [job, *others]


def _simple_debounced_jobs(facts: Facts) -> Iterator[Job]:
    """Those that have run, and whose due times only calls can have changed."""
    for job in facts.jobs if facts.history.reads_whole_backlog else ():
        is_changed = any(one.operations or one.call.dedup_id for one in facts.stand_ins(job))
        if job.call.is_debounced and job.runs and job.runs[0].attempt == 1 and not (job.parents or is_changed):
            yield job


@rule
def repeated_requests_are_skipped(facts: Facts) -> Findings:
    """A queue skips a job whose deduplication id repeats that of a job within the window. (jobs/order-and-limits.md)"""
    for first, second in combinations(facts.jobs, 2):
        is_in_window = second.confirmed_s - first.sent_s < facts.settings.dedup_window_s - facts.settings.skew_s
        if facts.repeats(second, first) and is_in_window and first.runs and second.runs:
            yield f"{first} and {second} have the same deduplication id, and both run", [first, second]


# -- jobs that have run before -----------------------------------------------------------------------------------------


@rule
def a_run_finds_the_last_bookmark(facts: Facts) -> Findings:
    """A confirmed save survives whatever ends the run, any fault, and a retry by hand. (reference/jobs.md#bookmarks)"""
    for job in facts.jobs:
        for earlier, run in combinations(job.runs, 2):
            is_older = run.resumed is None or run.resumed.saved_s < earlier.started_s
            if is_older and earlier.saved_s < run.started_s and not facts.was_held_up(run):
                yield f"{job} has not found the bookmark that it had saved at {earlier.saved_s:.3f}", [job]


@rule
def attempts_count_from_the_last_progress(facts: Facts) -> Findings:
    """With `resumable`, and only then, whatever the faults. (jobs/long-jobs.md)"""
    settings = facts.settings
    for run in [run for run in facts.runs if not (run.job.operations or facts.was_held_up(run))]:
        job = run.job
        savers = job.runs[: job.runs.index(run) + 1] if settings.is_resumable and job.call.saves else []
        confirmed = [one for one in savers if one.saved_s < (inf if one is run else run.started_s)]
        least = settings.max_attempts + max([one.attempt - 1 for one in confirmed], default=0)
        is_too_high = run.max_attempts > max(least, run.attempt) and confirmed == savers
        if run.max_attempts < least or is_too_high:
            yield f"{job} has the limit {run.max_attempts} in attempt {run.attempt}, instead of {least}", [job]


@rule
def progress_resets_the_backoff(facts: Facts) -> Findings:
    """A resumable job that has just advanced waits only as after its first failure. (jobs/long-jobs.md)"""
    for job in facts.jobs if facts.settings.is_resumable else ():
        for run, following in pairwise(job.runs):
            has_advanced = run.outcome == "raise" and run.saved_s < inf
            if has_advanced and _is_undisturbed(facts, job, run.started_s, following.started_s):
                ready_s = max(run.ended_s + facts.settings.backoff_s + MOMENT_S, _ready_s(facts, job))
                for worker in _idle_workers(facts, job, ready_s, facts.arrived_s(following)):
                    yield f"{job} has waited beyond its first back-off while {worker} was idle", [job]


@rule
def a_job_that_has_started_takes_no_duplicates(facts: Facts) -> Findings:
    """It has a bookmark, or was interrupted, and so may skip what the later call is about. (reference/jobs.md)"""
    for job in [job for job in facts.jobs if not job.call.dedup_id]:
        for doer in {answer.run.job: None for answer in job.answers if answer.run}:
            starts_s = [run.saved_s if doer.operations else facts.kept_start_s(run) for run in doer.runs]
            if min(starts_s) < job.sent_s:
                yield f"{job} was merged into {doer}, which had started before", [job, doer]


# -- everything ends ---------------------------------------------------------------------------------------------------


@rule
def every_job_ends(facts: Facts) -> Findings:
    """Once the faults have stopped, every job is done or set aside. (reference/guarantees.md, G10)"""
    for job in facts.jobs:
        for answer in job.answers:
            if answer.asked_s >= facts.history.idle_s and answer.state in _UNFINISHED:
                yield f"{job} is still {answer.state} ({answer.remark})", [job], answer
                break


@rule
def an_idle_worker_gets_a_ready_job(facts: Facts) -> Findings:
    """The next job goes to whichever worker is free and has its code, also a new one. (jobs/workers.md)"""
    for job in facts.jobs:
        for worker in _idle_workers(facts, job, _ready_s(facts, job), _leaves_ready_s(facts, job)):
            yield f"{job} was ready for {_PROMPT_S} s while {worker} was idle", [job]


@rule
def a_free_slot_gets_a_ready_job(facts: Facts) -> Findings:
    """Whatever the worker's other jobs do, or have done before. (jobs/workers.md, reference/jobs.md)"""
    within_s = (_PROMPT_S if facts.settings.auto_prefetch else 2 * MOMENT_S) + facts.settings.visible_s
    for job in facts.jobs:
        for worker in _able_workers(facts, job, _ready_s(facts, job), _leaves_ready_s(facts, job), within_s):
            if facts.has_free_slot(worker.subject, worker.began_s, worker.ended_s):
                yield f"{job} was ready for {within_s} s while {worker.subject} had a free slot", [job]


def _idle_workers(facts: Facts, job: Job, ready_s: float, taken_s: float, within_s: float = _PROMPT_S) -> Iterator[str]:
    """Those that should have taken a job that was ready between these times."""
    for worker in _able_workers(facts, job, ready_s, taken_s, within_s):
        if worker.subject not in facts.busy_workers(worker.began_s, worker.ended_s):
            yield worker.subject


def _able_workers(facts: Facts, job: Job, ready_s: float, taken_s: float, within_s: float) -> Iterator[Period]:
    """Those that only a lack of slots can have kept from a ready job, each with such a time of `within_s`."""
    history, settings = facts.history, facts.settings
    for worker in history.workers:
        start_s = max(ready_s, worker.began_s + MOMENT_S)
        end_s = start_s + within_s
        if worker.kind != job.call.queue or min(taken_s, worker.ended_s) <= end_s or not facts.is_calm(start_s, end_s):
            continue
        if any(pause.subject == job.call.queue and pause.overlaps(start_s, end_s) for pause in history.pauses):
            continue
        rivals = facts.jobs if settings.rate_limit else []  # a job that is put off counts as a start
        if any(facts.may_be_put_off(one, start_s, end_s) for one in [job, *rivals]):
            continue
        busy = facts.busy_workers(start_s, end_s)
        is_limited = busy and (settings.prefetch or settings.max_in_progress or settings.rate_limit)
        if not is_limited and facts.can_run(worker.subject, job):
            yield replace(worker, began_s=start_s, ended_s=end_s)


@rule
def a_wait_ends_with_its_job(facts: Facts) -> Findings:
    """The broker answers as soon as the job has ended. (reference/jobs.md, reference/http.md)"""
    for job in facts.jobs:
        for answer in job.answers:
            has_own_failure = answer.state == "failed" and job.runs and not (job.call.unique or job.operations)
            if answer.way in {"result", "long poll"} and (answer.run or has_own_failure):
                start_s = max(answer.asked_s, facts.last_moment_s(answer.run or job.runs[-1]))
                if answer.answered_s > start_s + _PROMPT_S and facts.is_calm(start_s, start_s + _PROMPT_S, ASKER):
                    yield f"{answer.way} has returned {answer.answered_s - start_s:.1f} s after {job} had ended", [job]

    idle_s = facts.history.idle_s
    for job in facts.history.awaited if facts.is_calm(idle_s, idle_s, ASKER) else ():
        if any(answer.state in ENDS and answer.answered_s + _PROMPT_S < idle_s for answer in job.answers):
            yield f"result has not returned, although {job} has ended", [job]


# -- workers and deployments -------------------------------------------------------------------------------------------


@rule
def a_worker_runs_no_more_jobs_than_it_has_slots(facts: Facts) -> Findings:
    """Tasks and handlers share them. A stuck thread does not count. (reference/workers.md, events/handlers.md)"""
    handlings = list({id(one): one for order in facts.history.orders for one in order.handlings}.values())
    periods = [Period("run", run.worker, run.started_s, run.ended_s) for run in facts.runs] + handlings
    for new in periods:
        count = sum(one.subject == new.subject and one.began_s <= new.began_s < one.ended_s for one in periods)
        is_suspended = facts.was_suspended(new.subject, new.began_s - TURNS_S, new.began_s + TURNS_S)
        if count > facts.settings.concurrency and not is_suspended:
            yield f"{new.subject} runs {count} jobs at {new.began_s:.3f}", facts.jobs


@rule
def a_job_is_interrupted_only_for_a_reason(facts: Facts) -> Findings:
    """Its time limit or the grace period has passed, it is cancelled, or its lock is lost. (reference/workers.md)"""
    for run in facts.runs:
        if run.outcome != "interrupted" or facts.may_have_timed_out(run) or facts.may_be_released(run):
            continue
        by_s = run.ended_s + TURNS_S
        if facts.earliest_s(run.job, "cancelled") > by_s and not facts.may_have_lost_lock(run, by_s):
            yield f"{run.job} was interrupted after {run.ended_s - run.started_s:.3f} s", [run.job]


@rule
def a_job_is_interrupted_in_time(facts: Facts) -> Findings:
    """At its time limit, or at the end of the grace period. That needs no broker. (reference/workers.md)"""
    for run in facts.runs:
        end_s = min(facts.time_limit_s(run), facts.grace_end_s(run.worker)) + MOMENT_S
        is_late = min(run.ended_s, facts.history.idle_s) > end_s
        if is_late and not facts.was_suspended(run.worker, run.started_s - TURNS_S, end_s):
            yield f"{run.job} was still running at {end_s:.3f}", [run.job]


@rule
def a_stopping_worker_starts_no_job(facts: Facts) -> Findings:
    """Not even a prefetched one. (reference/workers.md#stopping-a-worker)"""
    for run in facts.runs:
        stop = facts.history.stops.get(run.worker)
        is_late = stop is not None and run.started_s > stop.began_s + TURNS_S
        if is_late and not facts.was_suspended(run.worker, stop.began_s, run.started_s):
            yield f"{run.job} has started while {run.worker} was stopping", [run.job]


@rule
def a_stop_ends_with_the_grace_period(facts: Facts) -> Findings:
    """The platform allows little more time than that. (jobs/production.md)"""
    for worker, stop in facts.history.stops.items():
        end_s = facts.grace_end_s(worker) + _PROMPT_S
        if stop.ended_s > end_s and facts.is_calm(stop.began_s, end_s):
            yield f"{worker} has taken {stop.ended_s - stop.began_s:.1f} s to stop", facts.jobs


@rule
def a_deployment_uses_no_attempts(facts: Facts) -> Findings:
    """Neither of a job that a worker releases, nor of one that it leaves to newer code. (jobs/workers.md#deploying)"""
    for job in facts.jobs:
        if job.runs and job.runs[0].attempt > 1 and facts.is_calm(job.sent_s, job.runs[0].started_s):
            yield f"{job} has lost an attempt before it first ran", [job]
    for run, following in _releases(facts):
        if following.attempt != run.attempt:
            yield f"{run.job} has lost an attempt when {run.worker} stopped", [run.job]


@rule
def a_released_job_is_ready_at_once(facts: Facts) -> Findings:
    """It waits neither for its lock to expire, nor for a back-off. (reference/workers.md#stopping-a-worker)"""
    for run, following in _releases(facts):
        ready_s = max(run.ended_s + MOMENT_S, _ready_s(facts, run.job))
        for worker in _idle_workers(facts, run.job, ready_s, facts.arrived_s(following)):
            yield f"{run.job} was released, and has waited for {_PROMPT_S} s while {worker} was idle", [run.job]


def _releases(facts: Facts) -> Iterator[tuple[Run, Run]]:
    """The runs that only a stop can have ended, each with the next run of its job."""
    for job in facts.jobs:
        for run, following in pairwise(job.runs):
            is_released = facts.may_be_released(run) and not facts.may_have_timed_out(run)
            if is_released and _is_undisturbed(facts, job, run.started_s, following.started_s):
                yield run, following


@rule
def a_job_goes_only_to_workers_with_its_code(facts: Facts) -> Findings:
    """One that lacks its task is not sent it, and none drops an argument. (reference/jobs.md#deployments)"""
    for line in facts.history.misrouted:
        yield line, []
    for run in facts.runs:
        if not facts.can_run(run.worker, run.job):
            yield f"{run.job} has run on {run.worker}, which lacks its code", [run.job]


# -- prefetch="auto" ---------------------------------------------------------------------------------------------------
# All other rules hold for it as they do without prefetching.


@rule
def only_suitable_jobs_are_prefetched(facts: Facts) -> Findings:
    """Never where that would weaken a limit, a condition or an expiry. (reference/workers.md#with-auto)"""
    settings = facts.settings
    for job, handout, _, _ in facts.prefetches:
        call = job.call
        successes = [run for run in facts.runs if run.outcome == "return" and run.ended_s <= handout.time_s]
        deadline_s = job.confirmed_s + call.delay_s + (call.expires_s or inf) + settings.skew_s
        can_expire = handout == facts.handouts(job)[0] and not job.operations
        objections = {
            "its queue has a limit": settings.rate_limit or settings.max_in_progress,
            "it is unique": call.unique and can_expire,
            "it has a rate": call.has_rate,
            "it has only parents": call.parents and not (call.exclusive or call.unique or call.limit),
            "it expires soon": can_expire and deadline_s < handout.time_s + 2 * settings.lock_s,
            "it is in its last attempt": handout.attempt >= settings.max_attempts,
            "it has failed twice": handout.attempt > 2,
            "its task is unknown": (handout.worker, call.task)
            not in {(one.worker, one.job.call.task) for one in successes},
        }
        for objection in filter(objections.get, objections):
            yield f"{handout.worker} has prefetched {job}, although {objection}", [job]


@rule
def a_backlog_of_quick_jobs_is_prefetched(facts: Facts) -> Findings:
    """However many jobs a worker has had before. (reference/workers.md#with-auto)"""
    if (backlog := facts.history.last_backlog) is None or facts.has_fault(backlog.began_s, backlog.ended_s):
        return
    handouts = [one for of_job in facts.history.handouts.values() for one in of_job if one.time_s >= backlog.began_s]
    if not any(one.is_prefetched for one in handouts):
        yield f"none of the last {len(handouts)} jobs was prefetched", []


@rule
def a_prefetched_job_starts_soon_or_not_at_all(facts: Facts) -> Findings:
    """Pauses, cancellations and priorities take effect at most that much later. (jobs/workers.md#prefetching)"""
    all_runs = [run for job in facts.jobs for run in job.runs]
    for job, handout, run, _ in facts.prefetches:
        if run is None or facts.has_fault(handout.time_s, run.started_s):
            continue
        may_have_measured_fault = facts.has_fault(0, run.started_s)
        # A worker trusts the shortest of five round trips. Its first one alone may have waited for another.
        run_count = sum(one.worker == run.worker and one.started_s < handout.time_s for one in all_runs)
        wait_max_s = facts.wait_max_s * (2 if run_count < 5 else 1)
        if run.started_s - handout.time_s > (_WAIT_MAX_S + MOMENT_S if may_have_measured_fault else wait_max_s):
            yield f"{job} has started {run.started_s - handout.time_s:.3f} s after it was prefetched", [job]


@rule
def prefetching_respects_pauses_cancellations_and_priorities(facts: Facts) -> Findings:
    """Only the jobs that a worker holds already may still start. (jobs/workers.md#prefetching)"""
    for job, handout, _, _ in facts.prefetches:
        chosen_s = handout.time_s - facts.round_trip_s  # its message has been read since
        if facts.has_fault(chosen_s, handout.time_s):
            continue
        stills = [still for still in facts.history.stills if still.subject == job.call.queue]
        if any(still.began_s < chosen_s and handout.time_s < still.ended_s for still in stills):
            yield f"{job} was prefetched while its queue was paused", [job]
        if any(answer.state == "cancelled" and answer.answered_s < chosen_s for answer in job.answers):
            yield f"{job} was prefetched after it was cancelled", [job]

        for urgent in facts.jobs if facts.is_calm(chosen_s, handout.time_s) else ():
            if urgent.call.queue != job.call.queue or urgent.call.priority <= job.call.priority:
                continue
            left_s = min([facts.earliest_end_s(urgent), *(one.time_s for one in facts.handouts(urgent))])
            was_ready = _ready_s(facts, urgent) + TURNS_S < chosen_s and left_s > handout.time_s + facts.round_trip_s
            if was_ready and facts.can_run(handout.worker, urgent):
                yield f"{job} was prefetched while the more urgent {urgent} was ready", [urgent, job]


@rule
def no_job_is_stuck_behind_a_slow_one(facts: Facts) -> Findings:
    """If it has not started in time, it goes back, and an idle worker gets it. (jobs/workers.md#prefetching)"""
    for job, handout, run, next_handout in facts.prefetches:
        if (run or next_handout) and not (job.call.key or facts.has_fault(0, handout.time_s)):
            moved_s = run.started_s if run else next_handout.time_s
            back_s = handout.time_s + facts.wait_max_s
            for worker in _idle_workers(facts, job, back_s, moved_s, within_s=TURNS_S + 2 * facts.round_trip_s):
                yield f"{job} has waited at {handout.worker} while {worker} was idle", [job]


@rule
def prefetching_uses_no_attempts(facts: Facts) -> Findings:
    """Not even if the worker dies. (jobs/workers.md#prefetching)"""
    for job, handout, run, next_handout in facts.prefetches:
        if next_handout is None or (run and run.outcome in {"raise", "interrupted"}):
            continue
        if next_handout.attempt > handout.attempt:
            yield f"{job} has lost an attempt after {handout.worker} had prefetched it", [job]


@rule
def a_job_that_has_lost_its_worker_is_not_prefetched(facts: Facts) -> Findings:
    """So one that kills its workers still fails. (jobs/workers.md#prefetching)"""
    for job, handout, _, _ in facts.prefetches:
        for run in job.runs:
            was_killed = (
                run.outcome == "killed" and run.ended_s < handout.time_s and run.worker not in facts.history.stops
            )
            is_next = not any(run.started_s < one.time_s < handout.time_s for one in facts.handouts(job))
            if was_killed and is_next and facts.are_brokers_calm(run.started_s - MOMENT_S, handout.time_s):
                yield f"{job} was prefetched after {run.worker} had died with it", [job]


@rule
def a_key_ends_in_order(facts: Facts) -> Findings:
    """After a crash it may go back, but then repeats the later jobs too. (reference/workers.md#with-auto)"""
    if not facts.settings.auto_prefetch:
        return
    lines = defaultdict(list)
    for job in sorted(facts.jobs, key=lambda job: job.place):
        is_plain = not (job.operations or job.parents or job.call.expires_s)
        if job.call.key and is_plain and job.runs and (run := job.runs[-1]).outcome == "return":
            lines[job.call.queue, job.call.key].append(
                (Period(str(job), run.worker, run.started_s, run.ended_s), [job])
            )
    calls = set()
    for order in facts.history.orders:
        if order.handlings and not order.has_failed and (order.key, id(order.handlings[-1])) not in calls:
            calls.add((order.key, id(order.handlings[-1])))  # a batch counts once
            lines[order.key].append((replace(order.handlings[-1], kind=f"order {order.number}"), []))

    for line in lines.values():
        for (first, jobs), (second, later_jobs) in pairwise(line):
            if second.began_s < first.ended_s and not facts.was_suspended(
                first.subject, first.began_s - TURNS_S, first.ended_s
            ):
                yield f"{second.kind} has last started before the last end of {first.kind}", jobs + later_jobs


@rule
def a_crash_repeats_only_the_last_jobs(facts: Facts) -> Findings:
    """Those of the last few round trips, and no more than a worker can hold. (jobs/workers.md#prefetching)"""
    if not facts.settings.auto_prefetch:
        return
    repeats = [pair for job in facts.jobs for pair in pairwise(job.runs) if pair[0].outcome == "return"]
    for run, _ in repeats:
        if facts.is_calm(run.started_s, run.ended_s + facts.wait_max_s):
            yield f"{run.job} has run again, although it had finished well before any fault", [run.job]

        start_s = run.started_s
        earlier = [
            one for one, again in repeats if one.worker == run.worker and one.started_s <= start_s < again.started_s
        ]
        crashes = [one for one in facts.history.faults if one.kind != "down" and one.began_s <= start_s]
        if len(earlier) > (facts.settings.concurrency + facts.history.prefetched_max) * max(1, len(crashes)):
            yield f"{len(earlier)} jobs that {run.worker} had finished have run again", [one.job for one in earlier]


# -- every way of asking gives the same, true answer -------------------------------------------------------------------


@rule
def every_end_has_its_cause(facts: Facts) -> Findings:
    """A job ends by its last attempt, by an operator, by its expiry, or as a parent did. (jobs/results.md)"""
    for job in facts.jobs:
        for answer in job.answers:
            if answer.state in ENDS and answer.answered_s < facts.earliest_s(job, answer.state, answer.asked_s):
                yield (
                    f"{answer.way} says that {job} is {answer.state} ({answer.remark}), without a cause",
                    [job],
                    answer,
                )


@rule
def a_job_is_known_until_its_record_expires(facts: Facts) -> Findings:
    """Only then, or after a purge, is it merely `finished` or unknown. (jobs/production.md, reference/jobs.md)"""
    for job in facts.jobs:
        purges_s = [purge.began_s for one in facts.stand_ins(job) for purge in one.operations_of("purge")]
        known_until_s = min([facts.forgotten_s(job), *purges_s])
        for answer in job.answers:
            is_missing = answer.state in {"finished", "unknown"} and not _may_have_ended_in_search(facts, job, answer)
            lacks_record = answer.state == "unrecorded" and answer.asked_s >= facts.history.idle_s
            if (is_missing or lacks_record) and answer.answered_s < known_until_s:
                yield f"{answer.way} says that {job} is {answer.state}", [job], answer


def _may_have_ended_in_search(facts: Facts, job: Job, answer: Answer) -> bool:
    """A search can miss a job that ends meanwhile, or whose record a full disk has refused. (reference/http.md)"""
    if answer.way != "search" or answer.asked_s >= facts.history.idle_s:
        return False
    full_disks = [fault for fault in facts.history.faults if fault.kind == "full disk"]
    if any(one.overlaps(answer.asked_s, answer.answered_s) for one in full_disks):
        return facts.earliest_own_end_s(job) <= answer.answered_s

    ends = (*_FINAL, "failed") if not job.operations else ("done", "duplicate")
    is_own = len(facts.stand_ins(job)) == 1
    had_ended = is_own and any(one.state in ends and one.answered_s < answer.asked_s for one in job.answers)
    return not had_ended and facts.earliest_own_end_s(job) <= answer.answered_s


@rule
def answers_agree(facts: Facts) -> Findings:
    """Once anybody has seen a job end, everybody sees that end, until an operator changes it. (jobs/results.md)"""
    for job in facts.jobs:
        changes = [one for other in facts.stand_ins(job) for one in other.operations]
        answers = [one for one in job.answers if one.state in (*ENDS, *_UNFINISHED)]
        for first, later in combinations(answers, 2):
            if first.state not in ENDS or later.asked_s < first.answered_s:
                continue
            may_have_changed = any(one.began_s <= later.answered_s and one.ended_s >= first.asked_s for one in changes)
            if first.state == "failed" and may_have_changed:
                continue
            has_other_result = None not in (first.run, later.run) and first.run is not later.run
            if later.state != first.state or has_other_result:
                yield (
                    f"{first.way} has said that {job} is {first.state}, and then {later.way}: {later.state}",
                    [job],
                    later,
                )
                break


@rule
def a_running_job_is_reported_as_running(facts: Facts) -> Findings:
    """Unless it was cancelled meanwhile. (jobs/results.md)"""
    for run in facts.runs:
        for answer in run.job.answers:
            is_during_run = run.started_s < answer.asked_s and answer.answered_s < run.ended_s
            is_wrong = answer.state in {"ready", "delayed", "waiting", "done", "failed", "expired"}
            if is_during_run and is_wrong and not facts.may_have_lost_lock(run, answer.answered_s):
                yield f"{answer.way} says that {run.job} is {answer.state} while it runs", [run.job], answer


@rule
def the_counts_agree(facts: Facts) -> Findings:
    """A queue counts its failed jobs as dead. (jobs/results.md)"""
    for queue, count in facts.history.dead_counts.items():
        jobs = [job for job in facts.jobs if job.call.queue == queue]
        asked_s = facts.history.idle_s
        last = [(job, one.state) for job in jobs for one in job.answers if one.way == "list" and one.asked_s >= asked_s]
        if len(failed := {job: None for job, state in last if state == "failed"}) != count:
            yield f"the queue {queue} counts {count} dead jobs, but lists {list(failed)}", list(failed)


@rule
def only_failed_jobs_keep_their_dead_letters(facts: Facts) -> Findings:
    """A letter is erased once its job is cancelled or done, and not before. (jobs/failures.md)"""
    for queue, (failed, with_letters) in facts.history.letters.items():
        if failed != with_letters:
            yield f"the queue {queue} has the failed jobs {sorted(failed)}, and letters of {sorted(with_letters)}", []


@rule
def a_snapshot_has_the_whole_state(facts: Facts) -> Findings:
    """Otherwise a restart would change a queue. (reference/guarantees.md, G10)"""
    for error in facts.history.snapshot_errors:
        yield error, []


@rule
def nothing_goes_unhandled(facts: Facts) -> Findings:
    """No call raises an error that it does not document, and no broker logs a traceback."""
    for error in facts.history.errors:
        yield error, []


# -- events ------------------------------------------------------------------------------------------------------------


@rule
def every_event_is_delivered_in_order(facts: Facts) -> Findings:
    """A reader skips nothing. A group may get events again after a change of its members. (reference/guarantees.md)"""
    history = facts.history
    for reader in READERS:
        deliveries = [one for one in history.deliveries if one.reader == reader]
        if missed := {event[:2] for event in history.events} - {(one.partition, one.offset) for one in deliveries}:
            yield f"the {reader} has not got the events {sorted(missed)}", []
        ends: dict[int, int] = {}
        for one in deliveries if reader != "HTTP worker" else ():
            if one.offset > ends.get(one.partition, 0):
                yield f"the {reader} has skipped to event {one.partition}-{one.offset}", []
            ends[one.partition] = max(ends.get(one.partition, 0), one.offset + 1)


@rule
def a_long_poll_is_woken(facts: Facts) -> Findings:
    """It ends as soon as there is a record or a job for it. (reference/http.md)"""
    confirmed_s = {event[:2]: event.confirmed_s for event in facts.history.events}
    for one in facts.history.deliveries:
        start_s = max(one.asked_s or inf, confirmed_s.get((one.partition, one.offset), inf))
        if one.received_s > start_s + _PROMPT_S and facts.is_calm(start_s, start_s + _PROMPT_S, POLLER):
            yield (
                f"the {one.reader} has got event {one.partition}-{one.offset} {one.received_s - start_s:.1f} s late",
                [],
            )


@rule
def a_handler_gets_every_event_of_its_type(facts: Facts) -> Findings:
    """One of another type waits, or fails with `never_skip=False`. Only a fault repeats one. (events/handlers.md)"""
    for order in facts.history.orders:
        may_fail = order.has_new_type and facts.has_worker_without("new event type", order.sent_s, inf)
        if order.has_failed and (facts.history.settings.never_skips or not may_fail):
            yield f"order {order.number} has failed", []
        if not (order.has_failed or order.handlings):
            yield f"order {order.number} was neither handled nor set aside", []
        for first, again in pairwise(order.handlings):
            if facts.is_calm(first.began_s, again.began_s):
                yield f"order {order.number} was handled twice", []


@rule
def a_handler_gets_the_events_of_a_key_in_order(facts: Facts) -> Findings:
    """One at a time, across all workers. A key goes on without an event that has failed. (events/handlers.md)"""
    handled = [order for order in facts.history.orders if order.handlings and not order.has_failed]
    for first, second in combinations(handled, 2):
        if any(one is second.handlings[0] for one in first.handlings):  # the handler checks the order in a batch
            continue
        if first.key == second.key and second.handlings[0].began_s < min(one.ended_s for one in first.handlings):
            yield f"order {second.number} has overtaken order {first.number}", []


@rule
def a_bad_event_uses_only_its_own_attempts(facts: Facts) -> Findings:
    """The others of its batch run again, and keep theirs. (events/handlers.md#handle-events-in-batches)"""
    for order in facts.history.orders:
        if order.handlings and not order.has_new_type and order.attempt != 1 + order.has_raised:
            is_calm = facts.is_calm(order.sent_s, order.handlings[-1].began_s)
            if is_calm:
                yield f"order {order.number} was handled in attempt {order.attempt}", []


@rule
def events_take_few_calls(facts: Facts) -> Findings:
    """Neither a snooze nor the first loss of a worker splits a batch. (reference/workers.md#batches)"""
    bursts = defaultdict(list)
    for order in facts.history.orders:
        if order.burst is not None and order.handlings:
            bursts[order.burst].append(order)

    for first, orders in bursts.items():
        start_s, end_s = orders[0].sent_s, max(order.handlings[-1].began_s for order in orders)
        if any(order.was_in_failed_call for order in orders) or not facts.is_calm_but_for_a_kill(start_s, end_s):
            continue
        if facts.has_worker_without("new event type", start_s, end_s):  # it fails batches without a call
            continue
        call_count = len({id(order.handlings[-1]) for order in orders})
        needed_count = ceil(len(orders) / min(order.batch_size for order in orders))
        if call_count > needed_count + 1:  # the first may have joined earlier events
            yield f"the {len(orders)} orders from {first} on took {call_count} calls instead of {needed_count}", []


# -- summaries ---------------------------------------------------------------------------------------------------------


@rule
def a_success_is_counted_once(facts: Facts) -> Findings:
    """The counts of tasks and handlers survive restarts and failovers. (running/console.md#tasks)"""
    history = facts.history
    returned = [job for job in history.jobs if any(run.outcome == "return" for run in job.runs)]
    done = [job for job in returned if any(answer.run in job.runs for answer in job.answers)]
    handled = [order for order in history.orders if order.handlings and not order.has_failed]
    bounds = {GROUP: (len(done), len(returned)), HANDLER_GROUP: (len(handled), len(handled))}
    for group, summary in history.summaries.items():
        least, most = bounds[group]
        if summary.done > most or (summary.done < least and history.idle_s < _SUMMARIZED_S):
            yield f"{group} counts {summary.done} successes instead of {least} to {most}", []


@rule
def failures_count_from_the_first_attempt(facts: Facts) -> Findings:
    """Each failed attempt is in a group, and so is each failed job. (jobs/failures.md#handle-an-incident)"""
    history = facts.history
    if (summary := history.summaries.get(GROUP)) is None:
        return
    if summary.retrying_jobs or summary.dead_jobs != sum(history.dead_counts.values()):
        yield f"the idle queues hold the failed jobs {history.dead_counts}, but the groups have {summary}", []

    failed = [run for run in facts.runs if run.outcome in {"raise", "reject"} and not run.job.operations]
    heard = [run for run in failed if facts.is_calm(run.started_s, run.ended_s + _PROMPT_S)]
    if history.idle_s < _SUMMARIZED_S and not len(heard) <= summary.failed == summary.grouped:
        yield f"at least {len(heard)} attempts have failed, but the tools have {summary}", [run.job for run in heard]
