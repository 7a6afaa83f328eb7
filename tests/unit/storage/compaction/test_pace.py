"""The pauses of a compaction."""

import pytest

from logmq.diagnostics.metrics import StorageMetrics
from logmq.storage.compaction import pace
from logmq.storage.compaction.pace import Pace, Stopped


class Time:
    """A clock that sleeping moves."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.slept_s: list[float] = []

    def sleep(self, duration_s: float) -> None:
        self.slept_s.append(duration_s)
        self.now_s += duration_s


@pytest.fixture
def time(monkeypatch: pytest.MonkeyPatch) -> Time:
    time = Time()
    monkeypatch.setattr(pace, "perf_counter", lambda: time.now_s)
    monkeypatch.setattr(pace, "sleep", time.sleep)
    return time


def test_compaction_pauses_as_long_as_it_has_worked_while_clients_are_active(time: Time) -> None:
    """Without clients it does not pause."""
    metrics = StorageMetrics()
    pause = Pace(metrics)
    metrics.appends += 1
    for worked_s in (0.0001, 0.001, 0.02, 0.2, 0.02):
        time.now_s += worked_s
        pause()
    assert time.slept_s == pytest.approx([0.0011, 0.02])


def test_idle_time_between_compactions_does_not_count_as_work(time: Time) -> None:
    """After a day without one, the next begins at once, also while clients are active."""
    metrics = StorageMetrics()
    pause = Pace(metrics)
    time.now_s += 86_400
    metrics.reads += 1
    pause()
    assert sum(time.slept_s) <= 0.1


def test_compaction_stops_at_its_next_pause_when_the_store_closes(time: Time) -> None:
    pause = Pace(StorageMetrics())
    pause.is_stopped = True
    time.now_s += 1
    with pytest.raises(Stopped):
        pause()
