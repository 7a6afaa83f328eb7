"""A seed alone repeats a simulation of a cluster, in any process. Run as a program, it prints a digest of one run."""

import sys
from hashlib import sha256
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from tests.integration.broker import run
from tests.needs import ROOT
from tests.simulation.cluster.campaign import live
from tests.simulation.cluster.world import World
from tests.simulation.interleaving.campaign import run_campaign
from tests.simulation.queues.campaign import run_cluster

SIMULATIONS = {
    "storage": lambda seed, directory: live(seed, 40.0),
    "transactions": lambda seed, directory: run_campaign("cluster", seed, directory),
    "queues": run_cluster,
}


def digest_of(simulation: str, seed: int, directory: Path) -> str:
    """A digest of the objects that are read, and of who draws the random numbers that decide all delays and faults."""
    digest = sha256()
    draw, read = Random.random, World.get

    def random(self: Random) -> float:
        digest.update(sys._getframe(1).f_code.co_name.encode())
        return draw(self)

    def get(self: World, name: str, start: int, size: int) -> bytes:
        digest.update(name.encode())
        return read(self, name, start, size)

    with patch.object(Random, "random", random), patch.object(World, "get", get):
        SIMULATIONS[simulation](seed, directory)
    return digest.hexdigest()


@pytest.mark.slow
@pytest.mark.parametrize("simulation", SIMULATIONS)
def test_a_run_does_not_depend_on_the_hashes_of_strings(simulation: str, tmp_path: Path) -> None:
    digests = set()
    for hash_seed in "12":
        (directory := tmp_path / hash_seed).mkdir()
        command = [sys.executable, "-m", __spec__.name, simulation, "0", str(directory)]
        code, output = run(command, cwd=ROOT, variables={"PYTHONHASHSEED": hash_seed})
        assert code == 0, output
        digests.add(output.split()[-1])
    assert len(digests) == 1


if __name__ == "__main__":
    print(digest_of(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])))
