"""Bugs that are put into the product on purpose, each with a scenario in which the model has to find it."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import aclosing
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace
from tests.simulation.product.jobs.program import DAY_S, Step
from tests.simulation.product.jobs.scenarios import Scenario, calls, enqueue

from logmq.api.jobs import attempt, locks
from logmq.api.jobs.attempt import Attempt
from logmq.api.worker import claims
from logmq.api.worker.driver import Driver
from logmq.api.worker.line import WaitingLine, size_of
from logmq.api.worker.pace import Pace
from logmq.api.worker.runner import JobInterrupted, Runner
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.queues.bundles.copier import Copier
from logmq.broker.queues.bundles.topic import BundlesTopic
from logmq.broker.queues.core import acknowledgements
from logmq.broker.queues.core.capacity import Capacity
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.locks import Locks
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.runs import Runs
from logmq.broker.queues.gate import limits, parent_watch, uniqueness
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.gate.dependencies import Child
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.gate.keys_and_places import KeysAndPlaces
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.letters.erasure import LetterErasure
from logmq.broker.queues.lookup.originals import Original
from logmq.broker.queues.messages import arrivals
from logmq.broker.queues.records.job_index import JobIndex
from logmq.broker.queues.records.result_mover import ResultMover
from logmq.broker.queues.serving import served
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.level import Level
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.storing import snapshots, state_log
from logmq.broker.queues.storing.rows import Scanned, row_of
from logmq.broker.stalls import ServingClock
from logmq.model import TopicPartition
from logmq.protocols.http.handlers import records
from logmq.wire.jobs import Ack, Outcome

Patch = pytest.MonkeyPatch


class PlantedBug(NamedTuple):
    name: str
    plant: Callable[[Patch], None]
    rule: str
    scenario: Scenario


PLANTED_BUGS: list[PlantedBug] = []


def planted(rule: str, *application: Step, **more: Any) -> Callable[[Callable[[Patch], None]], None]:
    """The rule that a bug breaks, and the fields of its `Scenario`."""
    return lambda plant: PLANTED_BUGS.append(PlantedBug(plant.__name__, plant, rule, Scenario(application, **more)))


@planted(
    "only_failed_jobs_keep_their_dead_letters",
    enqueue(1, calls(2, script=("reject",))),
    operator=[Step(3, "cancel last")],
)
def the_letters_before_an_erased_one_are_not_copied(patch: Patch) -> None:
    async def skip(*_: object) -> None: ...

    patch.setattr(LetterErasure, "_copy", skip)
    patch.setattr(DeadLetters, "forget_deleted", skip)


@planted("a_long_poll_is_woken", enqueue(2, calls()), features=["events"])
def a_long_poll_is_never_woken(patch: Patch) -> None:
    """It finds the new records only when its time is up."""
    wait_for_client = records.wait_for_client

    async def wait_until_timeout(request: Any, waiting: Any) -> bool:
        waiting.close()
        return await wait_for_client(request, asyncio.sleep(int(request.query_params["timeout_ms"]) / 1000))

    patch.setattr(records, "wait_for_client", wait_until_timeout)


@planted(
    "a_healthy_worker_keeps_its_job",
    enqueue(1, calls(duration_s=4)),
    faults=[Step(1, "freeze broker", 9)],
    settings={"worker_count": 2},
)
def a_stall_counts_against_workers(patch: Patch) -> None:
    patch.setattr(ServingClock, "start", lambda _: None)


@planted(
    "a_healthy_worker_keeps_its_job",
    enqueue(1, calls(duration_s=12)),
    faults=[Step(5.5, "drop connections of worker", 15)],  # half a second after a renewal
    settings={"lock_s": 6, "time_limit_s": 30},
)
def a_renewal_waits_for_a_dropped_connection(patch: Patch) -> None:
    patch.setattr(locks, "_HEDGE_MIN_S", 3600)
    patch.setattr(locks, "SILENCE_S", 3600)
    patch.setattr("logmq.runtime.liveness.SILENCE_S", 3600)


@planted(
    "a_job_waits_for_its_parents",
    enqueue(0, calls(script=("reject",), duration_s=4) + calls(duration_s=10)),
    enqueue(0, calls(parents=(0, 1), even_if_failed=True)),
    operator=[Step(8, "retry")],
    settings={"concurrency": 2, "time_limit_s": 30},
)
def a_join_ignores_the_retry_of_a_parent(patch: Patch) -> None:
    patch.setattr(Child, "are_failures_current", lambda _: True)


def a_parent_that_ends_during_its_lookup_is_missed(patch: Patch) -> None:
    """Generated programs hardly ever hit that moment, so ../test_parents.py aims at it."""
    find_parents = parent_watch.find_parents

    async def find_and_pause(*arguments: Any) -> Any:
        parents = await find_parents(*arguments)
        await asyncio.sleep(0)
        return parents

    patch.setattr(parent_watch, "find_parents", find_and_pause)


@planted(
    "waiting_calls_are_merged",
    enqueue(0, calls(unique="u")),
    enqueue(5, calls(unique="u")),
    faults=[Step(2, "restart")],
    workers_start_s=12,
)
def unique_keys_are_forgotten_at_a_restart(patch: Patch) -> None:
    load = GateSteps._load

    async def load_without_calls(self: GateSteps) -> None:
        await load(self)
        self.uniqueness._buckets.clear()

    patch.setattr(GateSteps, "_load", load_without_calls)


@planted(
    "a_result_is_that_of_the_call",
    enqueue(1, calls(unique="u", duration_s=4)),
    enqueue(2.5, calls(4, unique="u")),
    faults=[Step(2, "restart")],
)
def a_running_job_takes_the_unique_key_at_a_restart(patch: Patch) -> None:
    """So later calls are merged into it, although it will not see what has caused them."""
    load, can_start = GateSteps._load, Source.can_start
    resumed = set()

    async def load_running(self: GateSteps) -> None:
        await load(self)
        for source in self.keys_and_places.delayed:
            resumed.update((source, offset) for offset in source.jobs.running)

    def can_start_again(self: Source, offset: int, now_ms: int) -> bool:
        return ((self, offset) in resumed and offset in self.jobs.running) or can_start(self, offset, now_ms)

    patch.setattr(GateSteps, "_load", load_running)
    patch.setattr(Source, "can_start", can_start_again)


@planted(
    "a_duplicate_lives_as_long_as_its_original",
    enqueue(0, calls(4, unique="u")),
    workers_start_s=20,
    settings={"retention_s": 15},
)
def a_duplicate_expires_on_its_own(patch: Patch) -> None:
    """Its record lasts no longer than any other."""
    patch.setattr(Original, "outlives", lambda _self, _time_ms: False)


@planted(
    "a_job_can_read_its_parents",
    enqueue(0, calls()),
    enqueue(3, calls(parents=(0,), delay_s=4 * DAY_S)),
    stopped_s=3 * DAY_S,
    patches={"logmq.broker.queues.operations.queues._TIDY_INTERVAL_S": 5},
    features=["read parents"],
)
def retention_does_not_wait_for_the_owner_of_results(patch: Patch) -> None:
    """Its first pass after a start comes before the queue has said that a child needs a result."""
    held_from = QueueRegistry.held_from

    def held_from_once_answered(self: QueueRegistry, partition: TopicPartition) -> int | None:
        offset = held_from(self, partition)
        return offset if self.of_topic(partition.topic) or self._released else None

    patch.setattr(QueueRegistry, "held_from", held_from_once_answered)


@planted(
    "keys_take_turns",
    enqueue(0, calls(10, exclusive="x2", duration_s=1)),
    enqueue(1, calls(exclusive="x3")),
)
def the_oldest_job_goes_first_whatever_its_key(patch: Patch) -> None:
    patch.setattr(Level, "add_in_turn", lambda self, jobs: self.by_offset.add(jobs))


@planted(
    "a_failed_job_frees_its_place",
    enqueue(0, calls(2, exclusive="x2", script=("raise",)) + calls(exclusive="x2")),
    settings={"backoff_s": 4},
)
def a_failed_job_holds_its_place(patch: Patch) -> None:
    retry = Outcomes.retry
    patch.setattr(
        Outcomes, "retry", lambda *arguments, **options: retry(*arguments, **options | {"has_stopped": False})
    )


@planted(
    "exclusive_jobs_keep_their_order",
    enqueue(0, calls(2, exclusive="x2", script=("snooze",)) + calls(exclusive="x2")),
    settings={"snooze_s": 4},
)
def a_snoozing_job_frees_its_place(patch: Patch) -> None:
    def retry(self: Outcomes, lock: Any, offsets: Any, delay_ms: int | None = None, reason: str = "", **_: Any) -> None:
        self.retry(lock, list(offsets), reason, delay_ms, self._clock.now_ms(), has_stopped=True)

    patch.setattr(Outcomes, "give_back", retry)


@planted(
    "a_due_retry_goes_before_unstarted_jobs",
    enqueue(0, calls(exclusive="x2", script=("raise",)) + calls(10, exclusive="x2", duration_s=1)),
)
def a_retry_joins_the_end_of_its_line(patch: Patch) -> None:
    patch.setattr(limits, "_rank", lambda *_: limits._USUAL_RANK)


@planted(
    "every_job_ends",
    enqueue(
        0,
        calls(key="k1", exclusive="x1", limit="l1", delay_s=4)
        + calls(2, key="k1", limit="l1")
        + calls(key="k1", exclusive="x1", limit="l1"),
    ),
    settings={"key_order": True},
)
def a_job_that_waits_for_a_place_never_lends_its_key(patch: Patch) -> None:
    """The first job needs the key of the last, which needs a place of the two that are behind the first."""
    patch.setattr(KeysAndPlaces, "_is_held_up", lambda _, source, offset: bool(source.jobs.blocked.get(offset)))


@planted(
    "exclusive_jobs_keep_their_order",
    enqueue(0, calls(exclusive="x1", limit="l1", script=("raise",)) + calls(exclusive="x1", limit="l1")),
)
def a_back_off_frees_the_key_with_the_place(patch: Patch) -> None:
    patch.setattr(Outcomes, "keep_keys", lambda *_: None)


@planted(
    "no_more_run_than_a_limit_has_places",
    enqueue(0, calls(2, limit="l1", duration_s=4)),
    enqueue(2.5, calls(2, limit="l1", duration_s=4)),
    faults=[Step(1.5, "restart")],
    settings={"worker_count": 4, "lock_s": 6},
)
def places_are_forgotten_at_a_start(patch: Patch) -> None:
    patch.setattr(limits.Limits, "add_holders", lambda *_: None)


@planted(
    "a_free_slot_gets_a_ready_job",
    enqueue(0, calls(duration_s=4.5, script=("snooze",) * 16)),
    enqueue(40, calls()),
    *(enqueue(5.5, calls()) for _ in range(4)),
    faults=[Step(1, "kill worker", 0.5), Step(6, "kill worker", 0.5)],
    settings={"concurrency": 4, "max_attempts": 10},
)
def a_snooze_leaves_a_job_suspect(patch: Patch) -> None:
    patch.setattr(Runs, "note_survived", lambda *_: None)


@planted(
    "a_paused_key_starts_no_job",
    enqueue(0, calls(limit="l1", pauses_key=True, script=("snooze",))),
    enqueue(12, calls(limit="l1")),
    faults=[Step(6, "restart")],
    settings={"snooze_s": 30},
)
def pauses_of_keys_are_forgotten_at_a_start(patch: Patch) -> None:
    def without_pauses(change: Any, cursor_of: Any) -> Any:
        return replace(row_of(change, cursor_of), key_pauses={})

    patch.setattr(state_log, "row_of", without_pauses)


@planted(
    "the_rate_of_a_key_holds",
    enqueue(0, calls(exclusive="x2", has_rate=True, script=("snooze",))),
)
def a_run_after_a_snooze_ignores_the_rate(patch: Patch) -> None:
    hold_back = KeyRates.hold_back

    def hold_back_new_jobs(self: KeyRates, jobs: Any, offsets: list[int], wake: Any) -> bool:
        return hold_back(self, jobs, [offset for offset in offsets if not jobs.returns.get(offset)], wake)

    patch.setattr(KeyRates, "hold_back", hold_back_new_jobs)


_DEBOUNCED = calls(unique="b", is_debounced=True, delay_s=5)


@planted("a_debounced_job_waits_for_the_last_call", enqueue(0, _DEBOUNCED), enqueue(2, _DEBOUNCED))
def a_later_call_does_not_put_a_job_off(patch: Patch) -> None:
    patch.setattr(uniqueness, "_put_off", lambda _job, _due_ms: None)


@planted("steady_calls_do_not_starve_a_debounced_job", *[enqueue(3, _DEBOUNCED)] * 6)
def a_debounced_job_has_no_longest_wait(patch: Patch) -> None:
    patch.setattr("logmq.broker.queues.gate.jobs._latest_due_ms", lambda _first_due_ms, _conditions: NEVER)


async def _append_slowly(self: ResultMover, batches: Any, append: Any = ResultMover._append) -> Any:
    """As when another broker leads the topic of the results, and is slow."""
    await asyncio.sleep(1)
    return await append(self, batches)


@planted(
    "answers_agree",
    enqueue(1, calls(script=("reject",))),
    operator=[Step(1.6, "cancel last")],
    patches={"logmq.broker.queues.records.result_mover.ResultMover._append": _append_slowly},
)
def the_newer_record_is_dropped_by_a_move(patch: Patch) -> None:
    """A move forgets the records that it has chosen by their keys, even if one was replaced meanwhile."""
    oldest, forget = ResultMover._oldest, ResultMover._forget

    def choose(self: ResultMover) -> Any:
        self.chosen = oldest(self)
        return self.chosen

    patch.setattr(ResultMover, "_oldest", choose)
    patch.setattr(ResultMover, "_forget", lambda self, _moved, counts: forget(self, self.chosen, counts))


@planted(
    "answers_agree",
    enqueue(1, 5 * (calls() + calls(script=("reject",)))),
    patches={
        "logmq.broker.queues.records.job_index.crc32": lambda _: 0,
        "logmq.broker.queues.records.job_index.JOB_INDEX_BLOCK_COUNT": 5,
    },
)
def a_matching_hash_is_trusted(patch: Patch) -> None:
    """The job index no longer compares the key of a message with the one that it was asked for."""
    messages_of = JobIndex.messages_of

    class EveryKey(tuple):
        def __contains__(self, _key: object) -> bool:
            return True

    async def trusting(self: JobIndex, *arguments: Any) -> Any:
        keys_of = self.log.keys_of
        self.log = self.log._replace(keys_of=lambda message: EveryKey(keys_of(message)))
        async with aclosing(messages_of(self, *arguments)) as blocks:
            async for messages in blocks:
                yield messages

    patch.setattr(JobIndex, "messages_of", trusting)


@planted(
    "only_the_current_attempt_ends_a_job",
    enqueue(1, calls(duration_s=4)),
    *50 * [enqueue(0, calls(0))],
    features=["events"],
)
def the_receipt_of_an_earlier_attempt_is_accepted(patch: Patch) -> None:
    held = acknowledgements._held

    def held_with_any_token(queue: Queue, worker: str, ack: Ack) -> Any:
        lock = queue.state.partitions[ack.partition].running.get(ack.offsets[0])
        return held(queue, worker, replace(ack, token=lock.token) if lock and ack.token else ack)

    patch.setattr(acknowledgements, "_held", held_with_any_token)


def _shortcut_without(patch: Patch, *, pauses: bool) -> None:
    hand_out = served.hand_out

    def serve(self: ServedQueue, topic) -> None:
        with Patch.context() as meanwhile:
            if self.queue.state.is_paused == pauses:
                meanwhile.setattr(Capacity, "of_queue", lambda _, **__: 1000)
            hand_out(self, topic)

    patch.setattr(served, "hand_out", serve)


@planted("a_paused_queue_hands_out_nothing", enqueue(1, calls(8, duration_s=1)), operator=[Step(2.5, "pause", 5)])
def the_shortcut_for_a_backlog_ignores_pauses(patch: Patch) -> None:
    _shortcut_without(patch, pauses=True)


@planted(
    "no_more_run_than_the_limit", enqueue(1, calls(8, duration_s=1)), settings={"concurrency": 4, "max_in_progress": 1}
)
def the_shortcut_for_a_backlog_ignores_limits(patch: Patch) -> None:
    _shortcut_without(patch, pauses=False)


@planted("an_idle_worker_gets_a_ready_job", enqueue(1, calls()), enqueue(10, calls()))
def messages_that_are_entered_from_memory_do_not_become_jobs(patch: Patch) -> None:
    patch.setattr(arrivals, "pack_run", lambda *_: b"")


@planted("a_deployment_uses_no_attempts", enqueue(1, calls(duration_s=4)), faults=[Step(2, "stop worker")])
def a_stopping_worker_uses_up_attempts(patch: Patch) -> None:
    give_up, decide = Attempt.give_up, Runner.decide

    def fail_if_interrupted(self: Runner, attempt: Attempt, error: BaseException | None) -> Any:
        return decide(self, attempt, RuntimeError() if isinstance(error, JobInterrupted) else error)

    patch.setattr(Attempt, "give_up", lambda self, _outcome, *details: give_up(self, Outcome.RETRY, *details))
    patch.setattr(Runner, "decide", fail_if_interrupted)


@planted("a_success_is_counted_once", enqueue(1, calls()), faults=[Step(5, "restart")])
def the_counts_of_a_move_are_not_stored(patch: Patch) -> None:
    row_of = state_log.row_of

    def without_cells(*arguments: Any) -> Scanned:
        row = row_of(*arguments)
        return replace(row, summary=row.summary and replace(row.summary, cells=()))

    patch.setattr(state_log, "row_of", without_cells)


@planted(
    "a_snapshot_has_the_whole_state",
    *5 * [enqueue(0.5, calls(expires_s=60))],
    workers_start_s=4,
    patches={"logmq.broker.queues.storing.state_log.QUEUE_LOG_SIZE_MIN": 1},
)
def a_snapshot_omits_deadlines(patch: Patch) -> None:
    rows_of_partition = snapshots._rows_of_partition

    def without_deadlines(*arguments: Any) -> Iterator[Any]:
        return (row for row in rows_of_partition(*arguments) if not (isinstance(row, Scanned) and row.deadlines))

    patch.setattr(snapshots, "_rows_of_partition", without_deadlines)


@planted(
    "message_keys_keep_their_order",
    enqueue(1, 3 * (calls(4, key="k") + calls(key="k", script=("raise",))) + calls(key="k")),
    features=["auto"],
    settings={"key_order": True},
)
def a_key_goes_on_after_a_failure(patch: Patch) -> None:
    patch.setattr(Attempt, "has_succeeded", True)


@planted("a_bad_event_uses_only_its_own_attempts", *8 * [enqueue(1, calls())], features=["handlers", "batches"])
def a_failed_batch_is_retried_like_a_job(patch: Patch) -> None:
    ack_for = Attempt.ack_for

    def retry_all(self: Attempt, *arguments: Any) -> Ack:
        ack = ack_for(self, *arguments)
        return replace(ack, outcome=Outcome.RETRY) if ack.splits_batch else ack

    patch.setattr(Attempt, "ack_for", retry_all)


@planted("events_take_few_calls", *8 * [enqueue(1, calls())], features=["handlers", "batches"])
def a_batch_has_one_event_of_each_key(patch: Patch) -> None:
    patch.setattr(Chains, "next_in_chain", lambda *_: iter(()))


@planted(
    "prefetching_uses_no_attempts",
    enqueue(1, calls(20, duration_s=0.01)),
    faults=[Step(0, "kill worker")],
    features=["auto"],
    settings={"latency_s": 0.05},
)
def a_prefetched_lock_expires_like_any_other(patch: Patch) -> None:
    expire_lock = Locks._expire

    def expire(self: Locks, lock: Any, expired_ms: int) -> None:
        lock.keeps_attempts = False
        expire_lock(self, lock, expired_ms)

    patch.setattr(Locks, "_expire", expire)


@planted(
    "a_prefetched_job_starts_soon_or_not_at_all",
    enqueue(1, calls(3) + calls(duration_s=2) + calls(6)),
    features=["auto"],
)
def a_worker_keeps_jobs_behind_a_slow_one(patch: Patch) -> None:
    patch.setattr(Pace, "wait_max_s", 3)  # the most that a broker accepts


@planted(
    "a_backlog_of_quick_jobs_is_prefetched",
    *3 * [enqueue(1, calls(10))],
    features=["auto"],
    patches={"logmq.api.worker.prefetch.JOBS_PREFETCHED_SIZE": 300},
)
def auto_never_subtracts_from_its_count_of_prefetched_bytes(patch: Patch) -> None:
    discard = WaitingLine.discard

    def discard_without_its_bytes(self: WaitingLine, attempt: Attempt) -> None:
        if attempt in self.prefetched.attempts:
            self.prefetched.size += size_of(attempt)
        discard(self, attempt)

    patch.setattr(WaitingLine, "discard", discard_without_its_bytes)


@planted(
    "a_worker_does_not_overlap_itself",
    enqueue(1, calls(duration_s=20)),
    faults=[Step(2, "cut off worker", 8)],
    settings={"concurrency": 2, "time_limit_s": 30},
)
def a_job_starts_beside_its_run_under_a_lost_lock(patch: Patch) -> None:
    patch.setattr(claims, "_is_full", lambda *_: False)


@planted(
    "a_run_finds_the_last_bookmark",
    enqueue(1, calls(saves=True, script=("snooze",))),
    faults=[Step(3, "cut power")],
    settings={"snooze_s": 6},
)
def a_bookmark_is_not_stored(patch: Patch) -> None:
    row_of = state_log.row_of
    patch.setattr(state_log, "row_of", lambda *arguments: replace(row_of(*arguments), bookmarks=None))


@planted(
    "attempts_count_from_the_last_progress",
    enqueue(1, calls(saves=True, script=("raise",) * 3)),
    settings={"is_resumable": True},
)
def progress_forgives_no_failure(patch: Patch) -> None:
    patch.setattr(attempt, "forgiven_by_progress", lambda _: 0)


@planted(
    "progress_resets_the_backoff",
    enqueue(1, calls(saves=True, script=("raise",) * 4)),
    settings={"is_resumable": True, "backoff_s": 2},
)
def the_backoff_grows_despite_progress(patch: Patch) -> None:
    retry_after = attempt.retry_after
    patch.setattr(attempt, "retry_after", lambda number, policy, *_: retry_after(number, policy, 9_000))


@planted(
    "a_job_is_interrupted_only_for_a_reason",
    enqueue(1, calls(saves=True, duration_s=4)),
    settings={"is_resumable": True},
)
def progress_does_not_restart_the_time_limit(patch: Patch) -> None:
    patch.setattr(Driver, "restart_time_limit", lambda *_: None)


@planted(
    "a_job_that_has_started_takes_no_duplicates",
    enqueue(1, calls(unique="u", saves=True, script=("snooze",))),
    enqueue(2, calls(4, unique="u")),
    settings={"snooze_s": 6},
)
def a_job_with_a_bookmark_takes_duplicates(patch: Patch) -> None:
    patch.setattr(Source, "can_start", lambda self, offset, _now_ms: offset not in self.jobs.running)


@planted(
    "every_end_has_its_cause",
    enqueue(1, calls(duration_s=4, expires_s=1)),
    faults=[Step(2, "stop worker", 5)],
    operator=[Step(1.5, "pause", 6)],
)
def an_interrupted_job_expires(patch: Patch) -> None:
    patch.setattr(Attempt, "interrupted", lambda self: self)


_append_bundle = BundlesTopic.append


async def _append_bundle_slowly(self: BundlesTopic, bundle: Any) -> Any:
    await asyncio.sleep(20)
    return await _append_bundle(self, bundle)


@planted(
    "a_job_is_known_until_its_record_expires",
    enqueue(0, calls(delay_s=50)),
    enqueue(0.1, calls()),
    faults=[Step(20, "kill broker")],
    settings={"retention_s": 4},
    patches={"logmq.broker.queues.bundles.topic.BundlesTopic.append": _append_bundle_slowly},
)
def messages_are_released_before_their_bundle_is_durable(patch: Patch) -> None:
    write = Copier._write

    async def release_and_write(self: Copier, index: int, messages: Any) -> Any:
        self._replace(index, Range(0, 0), [], copied_end=messages.found[-1] + 1)
        return await write(self, index, messages)

    patch.setattr(Copier, "_write", release_and_write)
