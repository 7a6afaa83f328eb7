"""The garbage collector's pauses stay short, and everything is looked at when much has piled up."""

import asyncio
import gc
import sys
from collections.abc import Iterator
from weakref import ref

import pytest
from tests.support.moved_time import stepping

from logmq.runtime import loading
from logmq.server import process
from logmq.server.process import collect_when_grown, shorten_pauses


class Node:
    """Refers to itself once `me` is set."""

    me: Node | None = None


@pytest.fixture(autouse=True)
def collector() -> Iterator[None]:
    """Restores the collector's callbacks. What is frozen stays so, as in all tests (conftest.py)."""
    callbacks = list(gc.callbacks)
    shorten_pauses()
    yield
    gc.callbacks[:] = callbacks


@pytest.mark.parametrize("generation", [1, 2], ids=["incremental", "full"])
@pytest.mark.parametrize("is_long", [False, True])
def test_survivors_of_a_long_collection_are_kept(monkeypatch, is_long: bool, generation: int) -> None:
    """The next collection does not look at them; what nobody refers to is still freed."""
    monkeypatch.setattr(process, "thread_time", stepping(0.02 if is_long else 0.005))
    node = Node()
    gc.collect(generation)
    assert any(each is node for each in gc.get_objects()) is not is_long
    freed = ref(node)
    del node
    assert freed() is None


def test_no_collection_visits_a_protocol_that_is_loaded_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "_owns_collector", True)
    with loading.loading():
        module = Node()
        monkeypatch.setitem(sys.modules, "late_protocol", module)
    assert not any(each is module for each in gc.get_objects())


@pytest.mark.slow
async def test_old_cycles_are_collected_in_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Cycles that became garbage late are freed once the number of objects has doubled, and not before."""
    monkeypatch.setattr(process, "thread_time", stepping(0.02))
    old, looks = Node(), 0
    old.me = old
    gc.collect()
    gone = ref(old)
    del old
    much: list[list[int]] = []

    async def sleep(_pause_s: float) -> None:
        nonlocal looks
        looks += 1
        if looks == 2:
            assert gone() is not None
            much.extend([] for _ in range(gc.get_freeze_count() + 510_000))
            gc.collect()
        if looks == 3:
            raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        await collect_when_grown(sleep)
    assert gone() is None
