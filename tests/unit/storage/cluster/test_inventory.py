"""The commands that look at all objects do not hold their names in memory."""

import os
import subprocess
import sys
import tracemalloc
from collections.abc import Callable, Iterable

import pytest
from tests.needs import ROOT
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.backups import back_up
from tests.unit.storage.cluster.recoveries import clock, link_to, with_topic

from logmq.storage.cluster.formats import SEGMENTS
from logmq.storage.cluster.inspection import _find_garbage
from logmq.storage.cluster.maintenance.inventory import new_inventory
from logmq.storage.cluster.recovery import backup


class Crowded(LinkObjects):
    """Also lists this many thousand segments that nothing needs."""

    page_count = 0
    deleted_count = 0

    async def scan(self, prefix: str, take: Callable[[list[str]], None]) -> None:
        await super().scan(prefix, take)
        for page in range(self.page_count if prefix == SEGMENTS else 0):
            take([f"{SEGMENTS}dead/{1000 * page + number:012d}" for number in range(1000)])

    async def delete(self, names: Iterable[str]) -> None:
        self.deleted_count += sum(name.startswith(SEGMENTS) for name in names)


async def peak_size(command: str, page_count: int) -> int:
    a = await with_topic()
    await a.member.store.maintenance.checkpoint()
    target = World()
    await back_up(a.world, target)
    link = link_to(a.world)
    crowded = Crowded(link if command == "gc" else link_to(target))
    crowded.page_count = page_count

    tracemalloc.start()
    if command == "backup":
        await backup.back_up(link, LinkObjects(link), crowded, ("from", "to"), clock())
    else:
        with new_inventory() as inventory:
            assert await _find_garbage(link, crowded, inventory)
            async for names in inventory.unneeded():
                await crowded.delete(names)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert crowded.deleted_count == 1000 * page_count
    return peak


@pytest.mark.slow
@pytest.mark.parametrize("command", ["gc", "backup"])
def test_ten_times_the_objects_take_no_more_memory(command: str) -> None:
    """Each size gets its own process: tracemalloc also counts the threads and caches that other tests have left."""

    def measure(page_count: int) -> int:
        program = [sys.executable, "-P", __file__, command, str(page_count)]
        return int(subprocess.check_output(program, env=os.environ | {"PYTHONPATH": str(ROOT)}))

    assert measure(30) < 1.5 * measure(3)


if __name__ == "__main__":
    run(peak_size(sys.argv[1], 1))  # what is loaded only once must not count
    print(run(peak_size(sys.argv[1], int(sys.argv[2]))))
