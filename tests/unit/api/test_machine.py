"""The worker's decisions, with events and time that the test supplies."""

from math import inf
from random import Random
from types import SimpleNamespace

import pytest

from logmq.api.jobs.attempt import RUNNING, WAITING, Attempt
from logmq.api.record import Record
from logmq.api.worker import commands
from logmq.api.worker.deadlines import Deadlines
from logmq.api.worker.machine import Machine, Phase
from logmq.api.worker.options import WorkArguments, work_options
from logmq.wire.jobs import Outcome

PROCESSES = {"clean_up_s": 30, "release_s": 1}


class Play:
    """Stands in for the driver. Each method returns the commands that follow, in words."""

    def __init__(self, clean_up_s=0, release_s=0, **options):
        arguments = {name: options.pop(name) for name in WorkArguments.__annotations__ if name in options}
        self.options = work_options(["t"], "g", **arguments)._replace(**options)
        self.now_s = 0.0
        self.jobs = {}
        self.held_up_s = []
        self.slots = SimpleNamespace(
            clean_up_s=clean_up_s,
            release_s=release_s,
            free_count=int,
            are_available=lambda: True,
            take_held_up_s=lambda _: self.held_up_s.pop() if self.held_up_s else 0,
        )
        self.source = SimpleNamespace(has_pending_outcomes=False, expects_jobs=False, is_asking=False, delivery_lag_s=0)
        self.machine = Machine(self.options, self.slots, [self.source])
        self.machine.on_supply_started()
        self.step()

    def step(self):
        words = []
        while True:
            while self.machine.commands:
                words += self._words(self.machine.commands.popleft())
            self.machine.advance(self.now_s)
            if not self.machine.commands:
                return words

    def _words(self, command):
        name = type(command).__name__
        if isinstance(command, commands.Abandon):
            name = "AbandonAndRetry" if command.failure else "AbandonAndRelease"
        if hasattr(command, "attempt"):
            return [f"{name} {command.attempt.record.value}"]
        return [] if isinstance(command, commands.SendTimeLimits) else [name]

    def deliver(self, names, number=1, group="g", **fields):
        state = WAITING if self.options.plans[0].lets_jobs_wait else RUNNING
        for name in names:
            record = Record("t", 0, len(self.jobs), name)
            self.jobs[name] = Attempt("t", 0, 1, 30_000, number, 3, False, record, group=group, state=state, **fields)
            self.machine.on_delivered(self.jobs[name], self.now_s)
        return self.step()

    def end(self, name):
        self.machine.on_ended(self.jobs[name].decide(Outcome.DONE), self.now_s)
        return self.step()

    def wait(self, seconds):
        words = []
        until_s = self.now_s + seconds
        while self.machine.deadlines.next_s <= until_s:
            self.now_s = max(self.now_s, self.machine.deadlines.next_s)
            words += self.event("on_time")
        self.now_s = until_s
        return words

    def event(self, method, *names, **facts):
        getattr(self.machine, method)(*[self.jobs[name] for name in names], self.now_s, **facts)
        return self.step()


# -- stopping ----------------------------------------------------------------------------------------------------------


def test_a_graceful_stop_releases_waiting_jobs_and_waits_for_running_ones_and_their_outcomes():
    play = Play(prefetch=2)
    assert play.deliver("ab") == ["Start a"]
    assert play.event("on_signal") == ["ReportWaiting", "Release b", "StopTaking"]
    assert (play.machine.credit(), play.deliver("c")) == (0, ["Release c"])

    play.source.has_pending_outcomes = True
    assert (play.end("a"), play.machine.phase) == (["Finish a"], Phase.DRAINING)
    play.source.has_pending_outcomes = False
    assert (play.step(), play.machine.phase) == ([], Phase.STOPPED)


def test_threads_are_released_when_the_grace_period_ends():
    play = Play(grace_period=25)
    play.deliver("a")
    play.event("on_signal")
    assert play.wait(24) == []
    assert play.wait(1) == ["ReportReleasing", "Interrupt a", "AbandonAndRelease a"]
    assert (play.machine.phase, play.end("a")) == (Phase.STOPPED, [])


def test_processes_get_a_moment_to_clean_up_after_the_grace_period():
    play = Play(concurrency=2, grace_period=25, **PROCESSES)
    play.deliver("ab")
    play.event("on_stop_event")
    assert play.wait(25) == ["ReportReleasing", "Interrupt a", "Interrupt b"]
    assert (play.end("a"), play.wait(1)) == (["Finish a"], ["AbandonAndRelease b"])


def test_only_a_second_direct_signal_ends_the_grace_period():
    play = Play(grace_period=None)
    play.deliver("a")
    play.event("on_signal", is_passed_on=True)
    assert play.event("on_signal") + play.wait(10**6) == []
    assert play.event("on_signal")[-1] == "AbandonAndRelease a"
    assert play.machine.is_aborted


def test_a_reload_waits_for_its_job_until_a_signal_starts_the_grace_period():
    play = Play(grace_period=25, stop_waits_for_jobs=True)
    play.deliver("a")
    assert play.event("on_stop_event") + play.wait(3600) == ["StopTaking"]
    assert play.event("on_signal") + play.wait(24) == ["ReportWaiting"]
    assert play.wait(1)[-1] == "AbandonAndRelease a"


@pytest.mark.parametrize("is_reload", [False, True])
def test_a_silent_broker_delays_a_stop_only_for_the_grace_period(is_reload):
    play = Play(grace_period=25, stop_waits_for_jobs=is_reload)
    play.deliver("a")
    play.source.has_pending_outcomes = True
    play.event("on_stop_event")
    play.end("a")
    assert (play.wait(24), play.machine.phase) == ([], Phase.DRAINING)
    assert (play.wait(1), play.machine.phase) == ([], Phase.STOPPED)


def test_a_worker_that_stops_for_an_outage_does_not_wait_for_answers():
    play = Play()
    play.source.has_pending_outcomes = True
    assert (play.event("on_error", is_outage=True), play.machine.phase) == (["StopTaking"], Phase.STOPPED)


def test_a_worker_with_a_count_asks_for_no_more_and_then_stops():
    play = Play(concurrency=5, count_max=2)
    assert (play.machine.credit(), play.deliver("ab"), play.machine.credit()) == (2, ["Start a", "Start b"], 0)
    assert play.end("a") + play.end("b") == ["Finish a", "Finish b", "StopTaking"]


def test_the_timeout_counts_from_the_last_job_and_ends_with_one_more_take():
    play = Play(timeout=10)
    assert play.wait(9) + play.deliver("a") + play.wait(60) + play.end("a") + play.wait(9) == ["Start a", "Finish a"]
    assert play.wait(1) == ["TakeOnce"]
    assert play.event("on_taken_once", is_queue_empty=True) == ["StopTaking"]


# -- time limits -------------------------------------------------------------------------------------------------------


def test_a_thread_is_abandoned_at_its_time_limit_and_its_late_end_is_ignored():
    play = Play(time_limit=10, prefetch=1)
    play.deliver("ab")
    assert play.wait(10) == ["Interrupt a", "AbandonAndRetry a", "Start b"]
    assert (play.end("a"), play.wait(9), play.jobs["b"].renewed_until_s) == ([], [], 20)


def test_a_job_that_hangs_in_every_attempt_does_not_stop_the_worker():
    play = Play(time_limit=10)
    for number in range(1, 11):
        assert play.deliver("a", number) + play.wait(10) == ["Start a", "Interrupt a", "AbandonAndRetry a"]
    assert (play.wait(86_400), play.machine.credit(), play.deliver("b")) == ([], 1, ["Start b"])


def test_a_time_limit_applies_during_the_grace_period():
    play = Play(time_limit=10, grace_period=25)
    play.deliver("a")
    play.event("on_signal")
    assert (play.wait(10), play.machine.phase) == (["Interrupt a", "AbandonAndRetry a"], Phase.STOPPED)


def test_a_process_keeps_its_slot_and_its_lock_until_it_has_ended():
    play = Play(time_limit=10, **PROCESSES)
    play.deliver("a")
    assert (play.wait(39), play.machine.credit(), play.jobs["a"].renewed_until_s) == (["Interrupt a"], 0, 40)
    assert play.wait(1) == ["AbandonAndRetry a"]


def test_waiting_for_the_broker_or_for_other_jobs_does_not_count_against_the_limit():
    play = Play(time_limit=10)
    play.deliver("a")
    play.held_up_s = [5]
    assert play.event("on_timed", "a", is_timed=False) + play.wait(100) == []
    assert play.event("on_timed", "a", is_timed=True) + play.wait(14) == []
    assert play.wait(1)[-1] == "AbandonAndRetry a"


@pytest.mark.parametrize("comes_back", [False, True])
def test_a_worker_with_too_many_stuck_threads_fails_unless_one_comes_back(comes_back):
    play = Play(time_limit=1, stuck_timeout=1200)
    for number in range(50):
        words = play.deliver([str(number)]) + play.wait(1)
    assert (words[-1], play.machine.credit(), play.wait(1199)) == ("ReportStuck", 0, [])
    if comes_back:
        play.end("7")
    assert (play.wait(1), play.machine.credit()) == (([], 1) if comes_back else (["Fail"], 0))


# -- which job starts --------------------------------------------------------------------------------------------------


def test_a_job_whose_lock_may_have_expired_does_not_start():
    play = Play(prefetch=1)
    play.deliver("ab", locked_until_s=30)
    assert play.wait(31) + play.end("a") == ["Finish a", "Release b"]


def test_cancelling_interrupts_a_running_job_and_releases_a_waiting_one():
    play = Play(prefetch=1)
    play.deliver("ab")
    for attempt in play.jobs.values():
        play.machine.on_cancelled(attempt)
    assert (play.step(), play.machine.credit()) == (["Interrupt a", "Release b"], 1)


def test_a_suspect_starts_when_its_crash_could_harm_no_other_job():
    play = Play(concurrency=3)
    play.deliver("a")
    play.source.has_pending_outcomes = True
    assert play.deliver("s", is_suspect=True) + play.deliver("b") + play.end("a") == ["Release b", "Finish a"]
    play.source.has_pending_outcomes = False
    assert (play.step(), play.machine.credit()) == (["Start s"], 0)
    assert (play.end("s"), play.machine.credit()) == (["Finish s"], 3)


@pytest.mark.parametrize(("number", "words", "credit"), [(2, ["Start s"], 1), (3, [], 0)])
def test_only_in_its_last_attempt_does_a_suspect_hold_others_up_for_long(number, words, credit):
    play = Play(concurrency=3)
    play.deliver("a")
    play.deliver("s", number, is_suspect=True)
    assert (play.wait(30), play.machine.credit()) == (words, credit)


@pytest.mark.parametrize("number", [2, 3])
@pytest.mark.parametrize("waited_s", [0, 20])
def test_a_suspect_that_has_run_for_thirty_seconds_does_not_hold_up_the_next(number, waited_s):
    play = Play(concurrency=3)
    play.deliver("a")
    play.deliver("s", 2, is_suspect=True)
    assert play.wait(waited_s) + play.end("a") + play.wait(30 - waited_s) == ["Finish a", "Start s"]

    words = play.deliver("t", number, is_suspect=True)
    assert (words == []) == (waited_s > 0)
    assert (words + play.wait(waited_s), play.machine.credit()) == (["Start t"], 0 if number == 3 else 1)
    assert (play.end("t"), play.machine.credit()) == (["Finish t"], 2)


def test_after_thirty_seconds_only_a_last_attempt_waits_for_further_suspects():
    play = Play(concurrency=5)
    assert play.deliver("s", 2, is_suspect=True) + play.wait(30) == ["Start s"]
    assert play.deliver("t", 2, is_suspect=True) + play.deliver("a") == ["Start t", "Start a"]
    assert (play.deliver("b", 3) + play.wait(29), play.machine.credit()) == ([], 1)
    assert play.wait(2) == ["Start b"]
    assert (play.deliver("u", 2, is_suspect=True), play.machine.credit()) == ([], 0)


def test_a_suspect_that_arrives_much_later_runs_alone_again():
    play = Play(concurrency=3)
    assert play.deliver("s", 2, is_suspect=True) + play.wait(60) == ["Start s"]
    assert (play.deliver("t", 2, is_suspect=True), play.machine.credit()) == (["Start t"], 0)


def test_a_prefetched_suspect_does_not_start_without_a_slot():
    play = Play(concurrency=1, prefetch=1)
    assert play.deliver("s", 2, is_suspect=True) + play.wait(30) == ["Start s"]
    assert play.deliver("t", 2, is_suspect=True) + play.wait(30) == ["Release t"]


def test_a_group_whose_job_got_no_slot_has_a_head_start_for_the_next():
    play = Play(other_groups=[("h", ["t"])])
    assert play.deliver("a") + play.deliver("b", group="h") + play.wait(5) == ["Start a", "Release b"]
    play.end("a")
    assert [play.machine.credit(group) for group in "gh"] == [0, 1]
    play.wait(0.1)
    assert [play.machine.credit(group) for group in "gh"] == [1, 1]


@pytest.mark.parametrize(("since_s", "offered"), [(0.01, [1, 1]), (1, [0, 1])])
def test_a_group_that_missed_its_turn_has_a_head_start_unless_it_was_just_served(since_s, offered):
    play = Play(other_groups=[("h", ["t"])])
    play.deliver("a", group="h")
    play.end("a")
    play.deliver("b")
    play.wait(since_s)
    play.machine.on_missed_turn("h", play.now_s)
    play.end("b")
    assert [play.machine.credit(group) for group in "gh"] == offered


# -- any order of events -----------------------------------------------------------------------------------------------


def test_each_job_gets_one_outcome_and_none_starts_after_a_stop():
    for seed in range(200):
        random = Random(seed)
        play = Play(
            concurrency=random.randint(1, 3),
            prefetch=random.choice([0, 2]),
            time_limit=random.choice([None, 5]),
            other_groups=random.choice([[], [("h", ["t"])]]),
            **random.choice([{}, PROCESSES]),
        )
        words, ended = [], set()
        for step in range(60):
            for plan in [plan for plan in play.options.plans if play.machine.credit(plan.group)]:
                words += play.deliver([f"{plan.group}{step}"], group=plan.group, is_suspect=random.random() < 0.1)
            unfinished = [name for name in play.jobs if f"Start {name}" in words and name not in ended]
            if unfinished and random.random() < 0.6:
                ended.add(name := random.choice(unfinished))
                words += play.end(name)
            words += play.event("on_signal") if random.random() < 0.02 else play.wait(random.choice([0, 0.1, 3]))
        words += play.event("on_stop_event") + play.wait(26)

        outcomes = [word.split()[1] for word in words if word.startswith(("Finish", "Release", "Abandon"))]
        assert (sorted(outcomes), play.machine.phase) == (sorted(play.jobs), Phase.STOPPED), seed
        assert not any(word.startswith("Start") for word in words[words.index("StopTaking") :]), seed


def test_deadlines_come_in_order_and_cancelled_ones_take_no_memory():
    deadlines = Deadlines()
    for number in range(10_000):
        deadlines.set(number % 3, 10_000 - number)
    deadlines.set(2, inf)
    assert len(deadlines._heap) < 100
    assert [deadlines.pop_due(2), deadlines.pop_due(2), deadlines.next_s, deadlines.pop_due(3)] == [0, None, 3, 1]


# -- prefetch="auto" ---------------------------------------------------------------------------------------------------


def warmed_up(duration_s=0.002, **options):
    """A worker that has run 50 jobs."""
    play = Play(prefetch="auto", **options)
    for number in range(50):
        play.deliver([str(number)])
        play.wait(duration_s)
        play.end(str(number))
    return play


def offered_count(play):
    offer = play.machine.prefetch_offer("g", play.now_s)
    return 0 if offer is None else offer.count


def deliver_keyed(play, name, after=None):
    """Deliver a prefetched job with a key."""
    record = Record("t", 0, len(play.jobs), name, raw_key=b"ada")
    previous = after and play.jobs[after].record.offset
    fields = {"group": "g", "state": WAITING, "is_prefetched": True, "after": previous}
    play.jobs[name] = Attempt("t", 0, 1, 30_000, 1, 3, False, record, **fields)
    return play.event("on_delivered", name)


def test_the_offer_is_what_starts_within_three_round_trips():
    assert offered_count(Play(prefetch="auto")) == 0
    assert offered_count(warmed_up(duration_s=0.03)) == 0
    assert offered_count(warmed_up(count_max=54)) == 3
    play = warmed_up()
    assert offered_count(play) == 12
    for round_trip_s in (0.021, 5):  # the second is a stall
        play.machine.prefetch.note_round_trip(round_trip_s)
        assert offered_count(play) == 31
    play.wait(1)
    assert offered_count(play) == 0


def test_a_task_that_fails_quickly_does_not_count_as_quick():
    play = Play(prefetch="auto")
    play.deliver("a")
    play.jobs["a"].decide(Outcome.RETRY)
    play.end("a")
    assert offered_count(play) == 0


def test_a_prefetched_job_waits_for_twice_the_window():
    play = warmed_up()
    assert play.deliver("abc", is_prefetched=True) == ["Start a"]
    assert (play.wait(0.049), play.wait(0.002), offered_count(play)) == ([], ["Release b", "Release c"], 0)


def test_a_worker_that_was_frozen_starts_no_prefetched_job():
    play = warmed_up()
    play.deliver("ab", is_prefetched=True)
    play.now_s += 1
    assert play.end("a") == ["Finish a", "Release b"]


def test_a_follower_starts_only_after_the_success_of_the_job_before_it():
    play = warmed_up(concurrency=3)
    assert deliver_keyed(play, "a") + deliver_keyed(play, "b", after="a") == ["Start a"]
    assert play.machine.credit("g") == 2
    assert play.end("a") + play.end("b") == ["Finish a", "Start b", "Finish b"]

    assert deliver_keyed(play, "c", after="b") + deliver_keyed(play, "d", after="c") == ["Start c"]
    play.jobs["c"].decide(Outcome.RETRY)
    assert play.end("c") == ["Finish c", "Release d"]
    assert deliver_keyed(play, "e", after="d") == ["Release e"]


def test_a_cancelled_job_takes_its_followers_along():
    play = warmed_up()
    for name, after in [("a", None), ("b", "a"), ("c", "b")]:
        deliver_keyed(play, name, after)
    play.machine.on_cancelled(play.jobs["b"])
    assert (play.step(), play.end("a")) == (["Release b", "Release c"], ["Finish a"])


def test_the_job_of_another_group_goes_ahead_of_prefetched_ones():
    play = warmed_up(other_groups=[("h", ["t"])])
    play.deliver("ab", is_prefetched=True)
    assert (play.machine.credit("g"), play.machine.credit("h")) == (0, 1)
    assert play.deliver("c", group="h") + play.end("a") == ["Finish a", "Start c", "Release b"]


def test_a_last_attempt_does_not_wait_behind_a_prefetched_job():
    play = warmed_up(other_groups=[("h", ["t"])])
    play.deliver("a", is_prefetched=True)
    assert (play.deliver("b", number=3, group="h"), play.machine.credit("h")) == (["Release b"], 0)
    play.end("a")
    assert (offered_count(play), play.machine.credit("g"), play.machine.credit("h")) == (0, 0, 1)


@pytest.mark.parametrize(("offset", "commands"), [(1, []), (2, ["Start b"])])
def test_a_job_does_not_start_beside_a_batch_that_still_has_it(offset, commands):
    play = Play(concurrency=2)
    play.deliver("a", others=[Record("t", 0, offset, b"")])
    assert play.deliver("b") == commands
