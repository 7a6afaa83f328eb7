"""Long work leaves the event loop to others every now and then."""

from tests.unit.other_task import Other

from logmq.runtime.turns import Turns, in_turns


async def test_others_have_a_turn_after_so_many_items() -> None:
    """All items come, in order."""
    other = Other()
    assert [item async for item in in_turns(range(100), 10)] == list(range(100))
    assert await other.leave() >= 9


async def test_a_few_items_are_not_interrupted() -> None:
    """A small request costs no turn."""
    other = Other()
    assert [item async for item in in_turns(range(10), 10)] == list(range(10))
    assert other.turn_count == 0
    await other.leave()


async def test_nested_loops_count_together() -> None:
    """Many short lists are as long as one long list."""
    other, turns = Other(), Turns(10)
    for _ in range(50):
        for _ in range(2):
            await turns.next()
    assert await other.leave() >= 9
