"""A pytest plugin that puts each test into exactly one part, and runs the parts that `--part` names.

    long      marked `long`                                                   make test-long
    release   marked `release`                                                make test-release
    extra     marked `slow` or `alone`, or needs something from `needs.py`    make test-extra
    quick     in one of `QUICK_PATHS`                                         make test
    extra     all others                                                      make test-extra

The first row that fits counts, so the parts are the same on every machine. Property tests also run with `long`.
"""

import os
import random
import time
from collections import Counter
from functools import cache
from pathlib import Path

import pytest
from tests.needs import CHECKS, ROOT, SERVER_FIXTURES, why_missing
from tests.simulation import seeds

PARTS = ("quick", "extra", "release", "long")
QUICK_PATHS = (
    "tests/unit",
    "tests/lint",
    "tests/compatibility/test_public_names.py",
    # The whole product, once in virtual time and once as real processes.
    "tests/simulation/product/jobs/test_campaign.py",
    "tests/simulation/product/test_budget.py",
    "tests/integration/manual",
)
_PROCESS_COUNT_MAX = 8
_BEGAN_S = time.monotonic()
_REQUIRED = os.environ.get("TESTS_REQUIRE", "").split()
"""Names from `needs.py` whose absence fails a test instead of skipping it."""


def pytest_addoption(parser):
    parser.addoption("--part", action="append", choices=PARTS, help="may be repeated (default: all but long)")
    parser.addoption("--sample", type=float, metavar="SECONDS", help="start tests in a random order for so long")


def pytest_configure(config):
    seeds.PARTS_ASKED_FOR.update(config.option.part or ())


def pytest_xdist_auto_num_workers(config):
    """More processes than cores fill the time in which a test waits. The extra tests wait for half of their time."""
    per_core = 2 if "extra" in (config.option.part or ()) else 1
    return min(per_core * (os.cpu_count() or 1) + 1, _PROCESS_COUNT_MAX)


def needs_of(item) -> list[str]:
    """What a test has declared, by marks and by fixtures."""
    names = {name for mark in item.iter_markers("needs") for name in mark.args}
    if unknown := names - CHECKS.keys():
        raise pytest.UsageError(f"{item.nodeid} needs {sorted(unknown)}, which tests/needs.py does not know")
    return sorted(names | SERVER_FIXTURES.intersection(item.fixturenames))


@cache  # it is asked for each test of a file
def _is_in_quick_paths(path: Path) -> bool:
    return any(path.is_relative_to(ROOT / quick) for quick in QUICK_PATHS)


def _part_of(item) -> str:
    marks = {mark.name for mark in item.iter_markers()}
    if "long" in marks:
        return "long"
    if "release" in marks:
        return "release"
    if needs_of(item) or marks & {"slow", "alone"}:
        return "extra"
    return "quick" if _is_in_quick_paths(item.path) else "extra"


def pytest_ignore_collect(collection_path, config):
    """Spare a run of the quick tests the imports of all others."""
    if config.option.part != ["quick"] or _is_in_quick_paths(collection_path):
        return None
    contains_quick_path = any((ROOT / quick).is_relative_to(collection_path) for quick in QUICK_PATHS)
    return None if contains_quick_path else True


def pytest_collection_modifyitems(config, items):
    parts = config.option.part or set(PARTS) - {"long"}
    selected, others = [], []
    for item in items:
        is_long_property_test = "long" in parts and getattr(item.obj, "is_hypothesis_test", False)
        if _part_of(item) in parts or is_long_property_test:
            selected.append(item)
        else:
            others.append(item)

    if config.option.sample:
        random.Random(seeds.FIRST_FRESH).shuffle(selected)
    config.hook.pytest_deselected(items=others)
    items[:] = selected


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.config.option.sample and time.monotonic() - _BEGAN_S > item.config.option.sample:
        pytest.skip("not in this sample")
    for name in needs_of(item):
        if reason := why_missing(name):
            end_test = pytest.fail if name in _REQUIRED else pytest.skip
            end_test(f"needs {name}: {reason}")


def pytest_terminal_summary(terminalreporter):
    reports = terminalreporter.stats.get("skipped", [])
    if reasons := Counter(report.longrepr[2].removeprefix("Skipped: ") for report in reports):
        terminalreporter.section("skipped")
        for reason, count in reasons.most_common():
            terminalreporter.line(f"{count:5} {reason}")
