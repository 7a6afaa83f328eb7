"""How much time a task gets back because others have blocked the shared event loop. Only the tasks move the clock."""

import asyncio
from collections.abc import Iterator

import pytest
from tests.support.clocks import MovedClock

from logmq.api.worker.shared_loop import loops as event_loop
from logmq.api.worker.shared_loop.loops import Caller, LoopOptions, SharedLoop


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> MovedClock:
    clock = MovedClock()
    monkeypatch.setattr(event_loop, "monotonic", clock.monotonic)
    return clock


@pytest.fixture
def loop(clock: MovedClock) -> Iterator[SharedLoop]:
    loop = SharedLoop()
    yield loop
    loop.is_replaced = True
    loop.call_soon_threadsafe(loop.stop)


def callers_of(loop: SharedLoop, count: int) -> list[Caller]:
    callers = [Caller("task", LoopOptions(time_limit_s=1)) for _ in range(count)]
    for caller in callers:
        caller.use(loop)
    return callers


@pytest.mark.parametrize(("step_s", "step_count"), [(1, 1), (0.6, 1), (0.02, 30), (0.002, 300)])
def test_a_task_gets_back_exactly_the_time_for_which_others_have_blocked(
    loop: SharedLoop, clock: MovedClock, step_s: float, step_count: int
) -> None:
    """Whether they block once or often and briefly. It gets that time once, and nothing for its own steps."""
    callers = callers_of(loop, 4)

    async def block(caller: Caller) -> None:
        event_loop._caller.set(caller)
        await asyncio.sleep(0)  # a step belongs to the caller with which it begins
        for _ in range(step_count):
            clock.advance(step_s)
            await asyncio.sleep(0)

    for future in [asyncio.run_coroutine_threadsafe(block(caller), loop) for caller in callers]:
        future.result()
    assert [caller.take_held_up_s() for caller in callers] == pytest.approx([3 * step_count * step_s] * 4)
    assert [caller.take_held_up_s() for caller in callers] == [0] * 4


def test_a_step_counts_while_it_is_still_blocking(loop: SharedLoop, clock: MovedClock) -> None:
    blocker, other = callers_of(loop, 2)

    async def block() -> tuple[float, float]:
        event_loop._caller.set(blocker)
        await asyncio.sleep(0)
        clock.advance(8)
        return blocker.take_held_up_s(), other.take_held_up_s()

    assert asyncio.run_coroutine_threadsafe(block(), loop).result() == (0, 8)
    assert other.take_held_up_s() == 0
