"""Generated programs return the same on the last release and today, unless `differences.toml` says why not."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from tests.compatibility.previous_release import DIFFERENCES, releases
from tests.integration.broker import environment
from tests.integration.cluster.releases import sources_of
from tests.needs import ROOT
from tests.simulation.seeds import FIRST_FRESH

pytestmark = [pytest.mark.release, pytest.mark.needs("git-history"), pytest.mark.timeout(600)]

PROGRAM = Path(__file__).with_name("generated_program.py")
SEEDS = range(8)


def run(sources: Path, seeds: Iterable[int]) -> list:
    command = [sys.executable, PROGRAM, *map(str, seeds)]
    output = subprocess.check_output(command, env=environment({"PYTHONPATH": str(sources)}), text=True)
    return [json.loads(line) for line in output.splitlines()]


def compare(path: str, old, new) -> Iterator[tuple[str, str]]:
    """The kind of each difference, such as `status.returned.ended.snoozes added`, and the two values."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name in sorted(old | new):
            if name in old and name in new:
                yield from compare(f"{path}.{name}", old[name], new[name])
            else:
                yield f"{path}.{name} {'added' if name in new else 'removed'}", f"{old.get(name)} -> {new.get(name)}"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from compare(path, *pair)
    elif old != new or type(old) is not type(new):
        yield f"{path} changed", f"{old!r:.200} -> {new!r:.200}"


def differences(old_calls: list, new_calls: list, entries: Iterable[dict] = ()) -> dict[str, str]:
    """The first example of each kind that these entries of `differences.toml` do not explain."""
    found = {}
    taken = set()
    for ((seed, number), step, old), (_, _, new) in zip(old_calls, new_calls, strict=True):
        taken.add((seed, step))
        in_force = [entry for entry in entries if (seed, entry.get("after", step)) in taken]
        explained = [pattern for entry in in_force for pattern in entry.get("kinds", ())]
        for kind, values in compare(step, old, new):
            if not any(fnmatchcase(kind, pattern) for pattern in explained):
                found.setdefault(kind, f"{kind}, first in step {number} of seed {seed}: {values}")
    return found


def test_each_difference_from_the_last_release_has_a_reason(tmp_path_factory):
    commit = releases()[0]
    seeds = [*SEEDS, FIRST_FRESH, FIRST_FRESH + 1]
    old_calls = run(sources_of(commit, tmp_path_factory.getbasetemp()), seeds)
    unexplained = differences(old_calls, run(ROOT / "src", seeds), DIFFERENCES.get(commit, ()))
    assert not unexplained, "\n".join(unexplained.values())

    succeeded = {step for _, step, outcome in old_calls if "returned" in outcome}
    assert succeeded == {step for _, step, _ in old_calls}, "a step that always raises compares nothing"


def test_the_programs_find_what_changed_between_two_earlier_releases(tmp_path_factory):
    """These are 0.9.0 and 0.10.0."""
    calls = [run(sources_of(commit, tmp_path_factory.getbasetemp()), SEEDS) for commit in ("66ef0720", "294ee3b7")]
    assert differences(*calls).keys() >= {
        "work.returned.uuid changed",  # ticks have uuids
        "work.returned changed",  # they are dropped as duplicates
        "list_jobs.returned changed",  # searches find them
        "read_key.raised added",  # with the receipt of another key
        "status.returned.ended.snoozes added",
    }
