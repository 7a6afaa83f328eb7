"""The parameters of a campaign on one data directory, drawn from its seed."""

from random import Random

from tests.simulation.disk import SimulatedDisk
from tests.simulation.ledger import Ledger
from tests.simulation.small_limits import SmallLimits
from tests.simulation.workload import Workload


class Scenario:
    """Small limits, a workload and an empty disk, with the ledger of everything that was promised."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.limits = SmallLimits.drawn(self.rng)
        self.workload = Workload(self.rng, self.limits)
        self.ledger = Ledger()
        self.trace: list[str] = []
        self.disk = SimulatedDisk(Random(seed + 1), trace=self.trace)
