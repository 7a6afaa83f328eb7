"""Generated values are stored, received and refused exactly as by 0.10.0, which checked each one without a plan.

A worker's validators are also called with the same values, in the same order.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.integration.cluster.releases import sources_of
from tests.needs import ROOT

pytestmark = [pytest.mark.needs("git-history"), pytest.mark.timeout(1800)]

WITHOUT_PLANS = "294ee3b7"
PROGRAM = Path(__file__).with_name("generated_values.py")
EXPECTED_CASES = [
    r'"\t:1',
    r'"\t: ',
    r'"\t:\t ',
    r'"\t:\t"',
    "is not a valid",
    "would be read back as",
    "changes from",
    "only the current offset",
    "hush",
]
"""The four marks, the kinds of refusals and of warnings, and a secret."""


def outcomes(sources: Path, seeds: range) -> list:
    command = [sys.executable, PROGRAM, str(seeds.start), str(seeds.stop)]
    variables = environment({"PYTHONPATH": str(sources), "PYTHONHASHSEED": "0"})  # for the order of sets
    return [json.loads(line) for line in subprocess.check_output(command, env=variables).splitlines()]


@pytest.mark.parametrize("seeds", [range(200), pytest.param(range(200, 5000), marks=pytest.mark.long)], ids=str)
def test_bytes_values_and_refusals_are_unchanged(tmp_path_factory, seeds):
    before = outcomes(sources_of(WITHOUT_PLANS, tmp_path_factory.getbasetemp()), seeds)
    for old, new in zip(before, outcomes(ROOT / "src", seeds), strict=True):
        assert new == old

    arguments = "\n".join(outcome for _, step, outcome in before if step == "argument")
    assert [case for case in EXPECTED_CASES if case not in arguments] == []
    assert any("Class" in outcome for _, step, outcome in before if step == "validated")
