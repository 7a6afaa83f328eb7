"""No job waits while a thread is idle, and few threads are woken."""

import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest
from tests.support.interruptions import interrupted
from tests.support.waiting import until

from logmq.api.worker.slots.handoff import Handoff


@pytest.mark.parametrize("event", ["put", "close"])
def test_a_thread_on_its_way_to_sleep_misses_nothing(event: str) -> None:
    """The event comes before each instruction of `take` in turn. The last round has it during the wait."""

    class Signal(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            waits.append(bool(happened))
            happen()
            assert self.is_set(), "the thread would sleep on"
            return True

    def happen() -> None:
        if not happened:
            happened.append(True)
            handoff.put("job") if event == "put" else handoff.close()

    for instruction in count():
        handoff, happened, waits = Handoff[str](Signal), [], []
        with interrupted(Handoff, lambda number, at=instruction: number == at and happen()):
            assert handoff.take() == ("job" if event == "put" else None)
        if waits == [False]:
            break
    assert instruction > 20


def test_items_wake_one_thread_which_wakes_the_next() -> None:
    class Signal(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            sleeping.append(self)
            return super().wait(timeout) and may_go_on.wait(timeout)

    sleeping, may_go_on = [], threading.Event()
    handoff = Handoff[int](Signal)
    with ThreadPoolExecutor(4) as threads:
        try:
            takes = [threads.submit(handoff.take) for _ in range(4)]
            until(lambda: len(sleeping) == 4)
            for item in range(4):
                handoff.put(item)
            assert sum(signal.is_set() for signal in sleeping) == 1

            may_go_on.set()
            assert sorted(take.result(20) for take in takes) == [0, 1, 2, 3]
        finally:
            may_go_on.set()
            handoff.close()


@pytest.mark.parametrize("was_woken", [False, True])
def test_a_thread_that_dies_in_its_sleep_leaves_the_item_to_another(was_woken: bool) -> None:
    class Signal(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            sleeping.append(self)
            if len(sleeping) == 1:
                return super().wait(timeout)
            if was_woken:
                handoff.put("job")
            raise TimeoutError

    sleeping = []
    handoff = Handoff[str](Signal)
    with ThreadPoolExecutor(1) as threads:
        try:
            other = threads.submit(handoff.take)
            until(lambda: sleeping)
            with pytest.raises(TimeoutError):
                handoff.take()
            if not was_woken:
                handoff.put("job")
            assert other.result(20) == "job"
        finally:
            handoff.close()
