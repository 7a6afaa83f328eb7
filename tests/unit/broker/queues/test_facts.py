"""Every fact in the table is stored, is in snapshots, and lasts as long as it is declared to."""

import msgspec
import pytest

from logmq.broker.queues.state import changes
from logmq.broker.queues.state.facts import FACTS, Lifetime
from logmq.broker.queues.state.job_list import pack_run
from logmq.broker.queues.state.runs import Bookmark
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Destination, Failure, TreePart
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.queues.storing.snapshots import snapshot_of
from logmq.broker.queues.storing.state_log import _replay
from logmq.wire.jobs import JobId

JOB = pack_run([4], 5)
FAILED = changes.Failed(7, 0, {4: Failure(1, "bad", 6)})
BURIED = changes.Buried(7, 0, Destination("dead", 2, 0), JOB)
REVIVED = changes.Buried(7, 0, Destination("dead", 2, 0), JOB, is_revived=True, time_ms=8)
BY_OFFSET = {"bookmarks": {4: Bookmark(b"1", 8, 3, 8)}, "computed_headers": {4: b"headers"}}
LIVING = {Lifetime.UNTIL_FAILED, Lifetime.UNTIL_BURIED, Lifetime.UNTIL_FINISHED}


def queue_with_a_job() -> QueueState:
    state = QueueState(changes.Created(7, "group", "topic", 1, 1))
    state.summary.handler = "handler"
    state.apply(changes.MessagesRead(7, 0, 5, delayed=JOB))
    state.apply(changes.TreesSet(7, [TreePart("root", number=5, unfinished=1)]))
    return state


def give_facts(state: QueueState, lifetimes) -> None:
    for name, fact in FACTS.items():
        if fact.lifetime in lifetimes:
            state.partitions[0].fact(name).update_packed(BY_OFFSET.get(name, JOB))


def facts_of(state: QueueState) -> dict[str, list]:
    return {name: pieces for name in FACTS if (pieces := list(state.partitions[0].fact(name).packed()))}


def reloaded(state: QueueState) -> QueueState:
    queues: dict[int, QueueState] = {}
    for row in snapshot_of(state):
        _replay(queues, decode_row(msgspec.msgpack.encode(row)))
    return queues[7]


def test_a_snapshot_has_every_fact() -> None:
    state = queue_with_a_job()
    give_facts(state, set(Lifetime))
    assert facts_of(state).keys() == FACTS.keys()

    loaded = reloaded(state)
    state.partitions[0].lines.remove([4])  # as it is loaded, it replaces the key in `cleared`
    assert facts_of(loaded) == facts_of(state)


def test_a_snapshot_has_the_reasons_for_which_a_job_waits() -> None:
    state, job = queue_with_a_job(), JobId(0, 4)
    state.apply(changes.Requeued(7, 0, JOB, True, error="bad", is_crash=True, snooze_reason="later"))
    loaded = reloaded(state)
    assert (loaded.errors, loaded.snooze_reasons) == ({job: "bad"}, {job: "later"})


def test_facts_follow_a_job_that_fails_and_is_sent_back() -> None:
    state = queue_with_a_job()
    give_facts(state, LIVING)
    state.apply(FAILED)
    assert facts_of(state).keys() == {"priorities", "conditional", "deadlines", "batch_limits", "members", *BY_OFFSET}

    give_facts(state, {Lifetime.WHILE_FAILED})
    state.apply(BURIED)
    of_dead = {"dead_priorities", "dead_conditional", "dead_kinds", "dead_members", "last_steps", "failed_deadlines"}
    assert facts_of(state).keys() == {*of_dead, *BY_OFFSET}

    state.apply(REVIVED)
    assert facts_of(state).keys() == {"priorities", "conditional", "members", *BY_OFFSET}


@pytest.mark.parametrize("end", [changes.Finished(7, 0, [4]), changes.Purged(7, 0, 5), changes.Sought(7, 0, 0, 2)])
@pytest.mark.parametrize("before", [[], [FAILED], [FAILED, BURIED], [FAILED, BURIED, REVIVED]])
def test_facts_end_with_their_job(before, end) -> None:
    state = queue_with_a_job()
    give_facts(state, LIVING)
    for change in before:
        state.apply(change)
    kept = facts_of(state)

    state.apply(end)
    assert facts_of(state) == ({} if state.partitions[0].state_of(4) is None else kept)
