"""The checker of Kafka histories finds each anomaly in a history that has it, and none in a good one."""

from collections.abc import Callable
from copy import deepcopy

import pytest
from tests.faults.history import Commit, History, Message, Partition, Reading, Resumption, message_of, payload_of
from tests.faults.history_checker import Kind, check

P = Partition("t", 0)
COPY = Partition("copy", 0)
A, B, C = (Message("a", number) for number in range(3))
OPEN = Message("a", 3)
"""Sent, but never answered."""
TWICE = Message("again", 0)
UNDONE = Message("tx", 0)


def good() -> History:
    """A valid history with unanswered messages, repeated ones, an aborted transaction, and a group that rebalances."""
    log = [(0, A), (1, B), (2, TWICE), (3, TWICE), (4, UNDONE), (6, C), (7, OPEN)]
    return History(
        sent=dict.fromkeys([A, B, C, OPEN, TWICE, UNDONE], P),
        acknowledged={A: 0, B: 1, TWICE: 3, UNDONE: 4, C: 6},
        repeating={"again"},
        transactions={UNDONE: "tx-1"},
        aborted={"tx-1"},
        readings=[
            Reading("committed", P, True, [(0, A), (1, B), (2, TWICE), (3, TWICE), (6, C)]),
            Reading("uncommitted", P, False, list(log)),
        ],
        group_events=[
            Resumption("g", P, 0),
            Commit("g", P, 2, acknowledged=False),
            Commit("g", P, 2, acknowledged=True),
            Commit("g", P, 4, acknowledged=False),
            Resumption("g", P, 4),  # the commit got through, its answer did not
        ],
        logs={P: log, COPY: [(1, A), (2, B), (4, TWICE), (5, UNDONE), (8, C), (9, OPEN)]},
        copies={COPY: P},
    )


def lose(history: History) -> None:
    history.logs[P].remove((6, C))
    history.logs[COPY].remove((8, C))
    history.readings.clear()


def store_elsewhere(history: History) -> None:
    history.acknowledged[C] = 5


def show_elsewhere(history: History) -> None:
    history.readings = [Reading("r", P, False, [(2, B)])]


def store_twice(history: History) -> None:
    history.logs[P].append((8, A))


def reorder(history: History) -> None:
    history.logs[P][:2] = [(0, B), (1, A)]
    history.acknowledged |= {B: 0, A: 1}
    history.readings.clear()


def invent(history: History) -> None:
    history.logs[P].append((8, Message("nobody", 0)))


def store_in_another_partition(history: History) -> None:
    history.sent[OPEN] = Partition("t", 1)


def show_what_vanishes(history: History) -> None:
    history.readings[1].polled.append((8, Message("a", 4)))
    history.sent[Message("a", 4)] = P


def go_back(history: History) -> None:
    history.readings[1].polled.append((1, B))


def show_again(history: History) -> None:
    history.readings[1].polled.append(history.readings[1].polled[-1])


def skip(history: History) -> None:
    history.readings[1].polled.remove((1, B))


def show_an_aborted_one(history: History) -> None:
    history.readings[0].polled.insert(4, (4, UNDONE))


def forget_a_commit(history: History) -> None:
    history.group_events.append(Resumption("g", P, 1))


def go_on_too_far(history: History) -> None:
    history.group_events.append(Resumption("g", P, 6))


def copy_not(history: History) -> None:
    history.logs[COPY].remove((8, C))


def copy_twice(history: History) -> None:
    history.logs[COPY].append((10, OPEN))


def tear(history: History) -> None:
    history.transactions |= {OPEN: "tx-2", Message("a", 4): "tx-2"}


def lose_a_transaction(history: History) -> None:
    history.transactions[Message("a", 4)] = "tx-2"
    history.committed.add("tx-2")


def leave_a_gap_between_members(history: History) -> None:
    log = history.logs[P]
    history.readings = [Reading("one", P, False, log[:2], "g"), Reading("two", P, False, log[3:], "g")]


@pytest.mark.parametrize(
    ("spoil", "kind"),
    [
        (lose, Kind.LOST),
        (store_elsewhere, Kind.OFFSET_CHANGED),
        (show_elsewhere, Kind.OFFSET_CHANGED),
        (store_twice, Kind.DUPLICATED),
        (reorder, Kind.REORDERED),
        (invent, Kind.FOREIGN),
        (store_in_another_partition, Kind.FOREIGN),
        (show_what_vanishes, Kind.VANISHED),
        (go_back, Kind.NOT_MONOTONIC),
        (show_again, Kind.NOT_MONOTONIC),
        (skip, Kind.SKIPPED),
        (show_an_aborted_one, Kind.ABORTED_READ),
        (forget_a_commit, Kind.COMMIT_LOST),
        (go_on_too_far, Kind.SKIPPED),
        (copy_not, Kind.LOST),
        (copy_twice, Kind.DUPLICATED),
        (tear, Kind.TORN),
        (lose_a_transaction, Kind.LOST),
        (leave_a_gap_between_members, Kind.SKIPPED),
    ],
)
def test_each_kind_of_anomaly_is_detected(spoil: Callable[[History], None], kind: Kind) -> None:
    """It is not reported as any other kind."""
    history = good()
    spoil(history)
    assert {anomaly.kind for anomaly in check(history)} == {kind}


def test_a_good_history_has_no_anomalies() -> None:
    """Unacknowledged and aborted messages are allowed, and so are duplicates of a non-idempotent producer."""
    assert check(good()) == []


@pytest.mark.parametrize(("offset", "kinds"), [(6, set()), (4, {Kind.COMMIT_LOST}), (2, {Kind.COMMIT_LOST})])
def test_a_group_never_goes_on_before_its_last_acknowledged_commit(offset: int, kinds: set[Kind]) -> None:
    """Not even at the offset 4, whose commit has had no answer."""
    history = good()
    history.group_events += [Commit("g", P, 6, acknowledged=False), Commit("g", P, 6, acknowledged=True)]
    history.group_events.append(Resumption("g", P, offset))
    assert {anomaly.kind for anomaly in check(history)} == kinds


def test_every_kind_of_anomaly_has_a_test() -> None:
    (parameters,) = (mark.args[1] for mark in test_each_kind_of_anomaly_is_detected.pytestmark)  # type: ignore[attr-defined]
    assert {kind for _, kind in parameters} == set(Kind)


def test_messages_deleted_by_retention_do_not_count_as_lost() -> None:
    history = deepcopy(good())
    history.logs[P] = history.logs[P][2:]
    history.log_starts[P] = 2
    assert check(history) == []


@pytest.mark.parametrize(
    ("afterwards", "kinds"),
    [
        ([(1, C), (2, OPEN), (3, TWICE)], set()),
        ([(3, TWICE)], {Kind.SKIPPED}),
        ([(0, A), (1, C), (2, OPEN), (3, TWICE)], {Kind.NOT_MONOTONIC}),
    ],
)
def test_after_a_restore_a_reader_continues_where_the_logs_diverge(afterwards: list, kinds: set[Kind]) -> None:
    """B and a commit are lost by design, and C is stored again at another offset. None of that is an anomaly."""
    history = History(sent=dict.fromkeys([A, B, C], P), acknowledged={A: 0, B: 1})
    history.group_events += [Commit("g", P, 3, acknowledged=False), Commit("g", P, 3, acknowledged=True)]
    history.roll_back(safe={A})
    history.group_events += [Commit("g", P, 3, acknowledged=True), Resumption("g", P, 0)]
    history.sent |= dict.fromkeys([OPEN, TWICE], P)
    history.logs[P] = [(0, A), (1, C), (2, OPEN), (3, TWICE)]
    history.readings.append(Reading("r", P, polled=[(0, A), (1, B), (2, C), *afterwards]))
    assert {anomaly.kind for anomaly in check(history)} == kinds


def test_a_restore_excuses_no_other_loss() -> None:
    """It is still an anomaly to lose a message from before the restored point, or one sent after the restore."""
    history = History(sent={A: P}, acknowledged={A: 0}, logs={P: []})
    history.roll_back(history.confirmed())
    history.sent[B], history.acknowledged[B] = P, 1
    assert [anomaly.kind for anomaly in check(history)] == [Kind.LOST, Kind.LOST]


def test_a_payload_identifies_its_message() -> None:
    """A changed or foreign payload is detected."""
    for number in range(50):
        message = Message("exact-1", number)
        payload = payload_of(message)
        assert message_of(payload) == message
        with pytest.raises(AssertionError):
            message_of(payload[:-1] + b"x")
    with pytest.raises(AssertionError):
        message_of(b"hello")
