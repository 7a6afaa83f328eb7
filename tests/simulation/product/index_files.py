"""The files of the index of keys, on either engine: tiny limits for them, and the harm that they can come to."""

from random import Random

import pytest
from tests.simulation.product.simulation import Simulation
from tests.simulation.product.source_limits import tiny_values

from logmq.storage.key_storage import SUFFIX

PACKAGES = ("broker.consuming.index",)
_CHOSEN = {
    "history._HITS_MAX": [1, 3, 1000],
    "index.fetching._SIZE_MAX": [1, 1 << 20],
    "index.fetching._WASTED_SIZE_MAX": [0, 1 << 14],
    "index.indexing.READ_SIZE": [1, 400, 1 << 20],
    "index.indexing._NOWAIT_SIZE": [1, 400, 1 << 20],
    "index.indexing._PORTION_COUNT": [1, 2, 500],
    "index.memtable.KEY_MEMTABLE_COUNT_MAX": [1, 2, 5],
    "index.memtable.KEY_MEMTABLE_LOG_SIZE_MAX": [300, 1 << 23],
    "index.memtable._INSERTED_COUNT_MAX": [0, 200],
    "index.partition.KEY_INDEXES_SIZE_MAX": [1000, 1 << 20, 1 << 20],
    "index.partition.KEY_MEMTABLE_COUNT_MAX": [2, 8192],
    "index.partition._FAR_BEHIND": [2, 1000, 1000],
    "index.run_reader.KEY_INDEX_CACHE_SIZE_MAX": [0, 1 << 20],
    "index.runs._BLOCK_COUNT": [1, 3, 128],
    "index.runs._STEP_COUNT": [1, 256],
    "index.upkeep.KEY_RUN_COUNT_MAX": [12, 1000],
    "index.upkeep._MERGED_COUNT": [2, 3],
    "index.upkeep._PURGE_INTERVAL_S": [1, 300],
    "key_index._SURVEY_DELAY_S": [1, 60],
}
LIMITS = tiny_values(PACKAGES, {f"broker.consuming.{name}": values for name, values in _CHOSEN.items()})


def shrink_index(patch: pytest.MonkeyPatch, seed: int) -> None:
    for name, values in LIMITS.items():
        patch.setattr(f"logmq.{name}", Random(f"{seed} {name}").choice(values))


class IndexFiles:
    """Changes files behind the brokers' backs."""

    def __init__(self, simulation: Simulation, seed: int = 0) -> None:
        self._simulation = simulation
        self._random = Random(f"index files {seed}")
        self._seen: dict[str, bytes] = {}

    def read(self) -> dict[str, bytes]:
        hosts = self._simulation.hosts
        if len(hosts) > 1:
            objects = self._simulation.services.world.objects
            return {name: objects[name] for name in sorted(objects) if name.endswith(SUFFIX)}
        disk = hosts[0].disk
        return {name: disk.content(name) for name in sorted(disk.names()) if name.endswith(SUFFIX)}

    def write(self, name: str, data: bytes | None) -> None:
        """None deletes the file."""
        hosts = self._simulation.hosts
        if len(hosts) > 1:
            world = self._simulation.services.world
            world.objects.pop(name, None)
            if data is not None:
                world.objects[name] = data
                world.written.setdefault(name, 0)
        elif data is None:
            hosts[0].disk.unlink(name)
        else:
            file = hosts[0].disk.create(name)
            file.truncate(0)
            file.write_at(0, [data])

    def spoil(self) -> None:
        """Lose, cut or damage some files, and bring back some that were deleted, also from before a restore."""
        random = self._random
        present = self.read()
        self._seen = present | self._seen
        for name, data in self._seen.items():
            if not data or random.random() > 0.1:
                continue
            if name not in present:
                self.write(name, data)
                continue
            position = random.randrange(len(data))
            self.write(name, random.choice([None, data[:position], flipped(data, position)]))


def flipped(data: bytes, position: int) -> bytes:
    changed = bytearray(data)
    changed[position] ^= 1
    return bytes(changed)
