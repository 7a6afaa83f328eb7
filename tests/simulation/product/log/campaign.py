"""Runs a generated or stored history on the whole product, and compares every way of reading with the model.

program.py       the steps, drawn from the seed; tiny_limits.py has the limits under which they run
operations.py    what each step does; engines.py has what is not done through a protocol
model.py         what the topic has after each step
readers.py       every way of reading from an offset; connections.py has their raw requests
followers.py     subscribers of keys, which last throughout a history
checks.py        compares those with the model, and also keys, tables, counts, and groups that keep their place
"""

import asyncio
import logging
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

import pytest
from msgspec import structs
from tests.simulation.product.index_files import IndexFiles
from tests.simulation.product.log.checks import GROUPS, Checks
from tests.simulation.product.log.model import Violation
from tests.simulation.product.log.operations import Operations
from tests.simulation.product.log.program import READ_ALL, Program, Step
from tests.simulation.product.log.tiny_limits import tiny_config, tiny_limits
from tests.simulation.product.simulation import Simulation, simulate

from logmq.config import Config

_CLUSTER_EVERY = 5
_MOVING_EVERY = 3
_SCENARIO_CONFIG = Config(retention_check_interval_ms=300, max_compaction_lag_ms=300, delete_retention_ms=1000)

_Steps = Callable[[Simulation, Operations], Iterable[Step]]


class Outcome(NamedTuple):
    story: list[str]
    violations: list[Violation]

    def report(self) -> str:
        """The history, and the first violation of each rule."""
        lines = {}
        for violation in self.violations:
            lines.setdefault(violation.rule, f"This breaks the rule `{violation.rule}`: {violation}")
        return "\n".join([*self.story, *lines.values()])


def run_seed(seed: int, *, in_tunnels: bool = False) -> Outcome:
    broker_count = 2 if seed % _CLUSTER_EVERY == _CLUSTER_EVERY - 1 else 1
    random = Random(seed)  # the timing has another generator, so a change of the product leaves the steps alone
    config = structs.replace(tiny_config(random), websocket_tunnel=in_tunnels)
    groups = [group for group in GROUPS if random.random() < 0.5]  # not always a queue, which holds back compaction

    def steps(simulation: Simulation, operations: Operations) -> Iterator[Step]:
        index_files = IndexFiles(simulation, seed)
        for step in Program(random, operations, moves_keys=seed % _MOVING_EVERY == 0):
            index_files.spoil()
            yield step

    with tiny_limits(seed):
        return _run(steps, groups, Random(f"timing {seed}"), broker_count, config)


def run_scenario(steps: list[Step], limits: Mapping[str, int], timing: int = 0) -> Outcome:
    """Run these steps on one broker, with no other tiny limits than these."""
    with pytest.MonkeyPatch.context() as patches:
        for name, value in limits.items():
            patches.setattr(f"logmq.{name}", value)
        return _run(lambda *_: [*steps, READ_ALL], [], Random(timing), 1, _SCENARIO_CONFIG)


def _run(steps: _Steps, groups: list[str], timing: Random, broker_count: int, config: Config) -> Outcome:
    outcome = Outcome([], [])
    errors = _LoggedErrors(outcome.violations)

    async def main(simulation: Simulation) -> None:
        try:
            await _play(simulation, steps, groups, outcome)
        finally:
            errors.setLevel(logging.CRITICAL + 1)  # the brokers are not stopped in an orderly way

    logs = patch.multiple(logging.getLogger("logmq"), handlers=[errors], propagate=False)
    with TemporaryDirectory() as directory, logs:
        try:
            simulate(main, timing, Path(directory), broker_count=broker_count, config=config)
        except Violation as violation:
            outcome.violations.append(violation)
        except Exception:
            outcome.violations.append(Violation("no_errors", traceback.format_exc()))
    return outcome


async def _play(simulation: Simulation, steps: _Steps, groups: list[str], outcome: Outcome) -> None:
    operations = Operations(simulation)
    checks = Checks(simulation, operations, outcome.violations, groups)
    await operations.let_leaders_settle()

    for step in steps(simulation, operations):
        await asyncio.sleep(0.002)  # so that timestamps tell which of two appends was later
        outcome.story.append(f"{step},  # at {simulation.now_s:.3f} s")
        name, *arguments = step
        if name == "read":
            await checks.run(from_every_offset=step == READ_ALL)
        else:
            await getattr(operations, name)(*arguments)
            await operations.compare_with_storage()
            await checks.run_briefly()
        if outcome.violations:
            return


class _LoggedErrors(logging.Handler):
    """A read or a compaction that the broker's own checks refuse is repeated, so it may show only in its log."""

    def __init__(self, violations: list[Violation]) -> None:
        super().__init__(logging.WARNING)
        self._violations = violations

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info or record.name.endswith((".read_checks", ".compaction", ".erasure")):
            reason = getattr(record, "reason", "")
            self._violations.append(Violation("no_errors", f"{record.name} logged: {self.format(record)} {reason}"))
