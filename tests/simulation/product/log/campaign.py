"""Runs the history of one seed on the whole product, and compares every way of reading with the model.

program.py       the steps, drawn from the seed; tiny_limits.py has the limits under which they run
operations.py    what each step does; engines.py has what is not done through a protocol
model.py         what the topic has after each step
readers.py       every way of reading from an offset; connections.py has their raw requests
checks.py        compares those with the model, and also keys, tables, counts, and groups that keep their place
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

from tests.simulation.product.index_files import IndexFiles
from tests.simulation.product.log.checks import Checks
from tests.simulation.product.log.model import Violation
from tests.simulation.product.log.operations import Operations
from tests.simulation.product.log.program import generate
from tests.simulation.product.log.tiny_limits import tiny_config, tiny_limits
from tests.simulation.product.simulation import Simulation, simulate

_CLUSTER_EVERY = 5


class Outcome(NamedTuple):
    seed: int
    story: list[str]
    violations: list[Violation]

    def report(self) -> str:
        """The history, and the first violation of each rule."""
        lines = {}
        for violation in self.violations:
            lines.setdefault(violation.rule, f"Seed {self.seed} breaks the rule `{violation.rule}`: {violation}")
        return "\n".join([*self.story, *lines.values()])


def run_seed(seed: int) -> Outcome:
    outcome = Outcome(seed, [], [])
    broker_count = 2 if seed % _CLUSTER_EVERY == _CLUSTER_EVERY - 1 else 1
    random = Random(seed)  # the timing has another generator, so a change of the product leaves the steps alone
    config = tiny_config(random)
    errors = _LoggedErrors(outcome.violations)

    async def main(simulation: Simulation) -> None:
        try:
            await _play(simulation, random, outcome)
        finally:
            errors.setLevel(logging.CRITICAL + 1)  # the brokers are not stopped in an orderly way

    logs = patch.multiple(logging.getLogger("logmq"), handlers=[errors], propagate=False)
    with TemporaryDirectory() as directory, tiny_limits(seed), logs:
        try:
            simulate(main, Random(f"timing {seed}"), Path(directory), broker_count=broker_count, config=config)
        except Violation as violation:
            outcome.violations.append(violation)
        except Exception:
            outcome.violations.append(Violation("no_errors", traceback.format_exc()))
    return outcome


async def _play(simulation: Simulation, random: Random, outcome: Outcome) -> None:
    operations = Operations(simulation, random, outcome.story)
    checks = Checks(simulation, operations, outcome.violations)
    index_files = IndexFiles(simulation, outcome.seed)
    await operations.let_leaders_settle()
    await operations.create()

    for step in generate(random):
        await asyncio.sleep(0.002)  # so that timestamps tell which of two appends was later
        index_files.spoil()
        if step == "read":
            operations.note("read")
            await checks.run(from_every_offset=False)
        else:
            await getattr(operations, step)()
            await operations.compare_with_storage()
            await checks.run_briefly()
        if outcome.violations:
            return

    operations.note("read from every offset")
    await checks.run(from_every_offset=True)


class _LoggedErrors(logging.Handler):
    """A read or a compaction that the broker's own checks refuse is repeated, so it may show only in its log."""

    def __init__(self, violations: list[Violation]) -> None:
        super().__init__(logging.WARNING)
        self._violations = violations

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info or record.name.endswith((".read_checks", ".compaction", ".erasure")):
            reason = getattr(record, "reason", "")
            self._violations.append(Violation("no_errors", f"{record.name} logged: {self.format(record)} {reason}"))
