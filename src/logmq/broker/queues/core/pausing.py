"""Stores the beginning of a key's pause, and its early end by an operator. key_pauses.py has the pauses in force."""

from collections.abc import Sequence

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import KeysPaused
from logmq.broker.queues.state.values import in_pieces
from logmq.limits import PAUSED_KEYS_MAX


def pause_keys(queue: Queue, index: int, offsets: list[int], duration_ms: int) -> None:
    """Pause the keys that these running jobs have in their limits. A key that has a longer pause keeps that."""
    state = queue.state
    rates = queue.gate.rates
    end_ms = queue.context.clock.now_ms() + duration_ms

    keys = state.partitions[index].limit_keys.get_many(sorted(offsets)).values
    for key in sorted(set(keys)):
        if end_ms <= (rates.pauses.end_ms(key) or 0):  # its present pause lasts at least as long
            continue
        if key not in state.key_pauses and len(state.key_pauses) >= PAUSED_KEYS_MAX:
            problem = f"a job could not pause its key, and has only snoozed: {PAUSED_KEYS_MAX} keys are paused already"
            queue.report_problem("paused keys", problem)
            continue
        queue.apply(KeysPaused(state.number, {key: end_ms}))
        rates.adopt_pause(state, key)


def pass_pauses_on(deleted: Queue, queues: Sequence[Queue]) -> None:
    """Before a queue is deleted, store its pauses in another of its group's `queues`, so that they last."""
    pauses = deleted.gate.rates.pauses
    pauses.drop_store(deleted.state)
    others = [queue for queue in queues if queue is not deleted and queue.closed is None]
    if not others:
        return

    # The other queue may have a longer pause of the same key, so the end in force is stored.
    state = others[0].state
    ends_ms = {key: pauses.ends[key].time_ms for key in deleted.state.key_pauses}
    for piece in in_pieces(ends_ms):
        others[0].apply(KeysPaused(state.number, piece))
    for key in ends_ms:
        pauses.add(state, key)


def resume_key(queues: Sequence[Queue], key: int) -> bool:
    """End the pause of a key, given all queues of its group, of which there is one at least.

    Returns whether the key was paused.
    """
    rates = queues[0].gate.rates  # the queues of a group share their gate
    if rates.pauses.end_ms(key) is None:
        return False

    for queue in queues:
        if key in queue.state.key_pauses:
            queue.apply(KeysPaused(queue.state.number, {key: 0}))  # 0 removes the pause
    rates.end_pause(key)
    return True
