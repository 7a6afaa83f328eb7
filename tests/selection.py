"""A pytest plugin that puts each test into exactly one part, and runs the parts that `--part` names.

    long      marked `long`                                                   make test-long
    release   marked `release`                                                make test-release
    extra     marked `slow` or `alone`, or needs something from `needs.py`    make test-extra
    costly    not marked `quick`, and beyond its file's budget in `costs.py`  make test-extra
    quick     all others                                                      make test

The first row that fits counts, so the parts are the same on every machine. Property tests also run with `long`.
"""

import os
import random
import time
import zlib
from collections import Counter
from functools import cache
from pathlib import Path

import pytest
from tests import costs
from tests.needs import CHECKS, ROOT, SERVER_FIXTURES, why_missing
from tests.simulation import seeds

PARTS = ("quick", "costly", "extra", "release", "long")
_PROCESS_COUNT_MAX = 8
_COLLECTING_A_FILE_S = 0.05
_CHOICES = costs.load()
_BEGAN_S = time.monotonic()
_REQUIRED = os.environ.get("TESTS_REQUIRE", "").split()
"""Names from `needs.py` whose absence fails a test instead of skipping it."""


def pytest_addoption(parser):
    parser.addoption("--part", action="append", choices=PARTS, help="may be repeated (default: all but long)")
    parser.addoption("--divide", action="store_true", help="with -n, give each process its own files to collect")
    parser.addoption("--sample", type=float, metavar="SECONDS", help="start tests in a random order for so long")


def pytest_configure(config):
    seeds.PARTS_ASKED_FOR.update(config.option.part or ())
    if config.option.divide and config.option.numprocesses:
        config.option.dist = "each"  # the only mode in which the processes may collect different tests
        config.pluginmanager.register(_Progress())


def pytest_xdist_auto_num_workers():
    """One more than there are cores fills the time in which a test waits. More would starve brokers and workers."""
    return min((os.cpu_count() or 1) + 1, _PROCESS_COUNT_MAX)


# -- parts -----------------------------------------------------------------------------------------------------------


def needs_of(item) -> list[str]:
    """What a test has declared, by marks and by fixtures."""
    names = {name for mark in item.iter_markers("needs") for name in mark.args}
    if unknown := names - CHECKS.keys():
        raise pytest.UsageError(f"{item.nodeid} needs {sorted(unknown)}, which tests/needs.py does not know")
    return sorted(names | SERVER_FIXTURES.intersection(item.fixturenames))


def _part_of(item, case_counts: Counter) -> str:
    """`case_counts` has the unmarked cases of each test so far, and gains this one."""
    marks = {mark.name for mark in item.iter_markers()}
    if "long" in marks:
        return "long"
    if "release" in marks:
        return "release"
    if needs_of(item) or marks & {"slow", "alone"}:
        return "extra"
    if "quick" in marks:
        return "quick"

    file, test = costs.file_and_test(item.nodeid)
    case_counts[file, test] += 1
    quick_count = _CHOICES[file].case_counts.get(test) if file in _CHOICES else None
    return "quick" if quick_count is None or case_counts[file, test] <= quick_count else "costly"


@pytest.hookimpl(tryfirst=True)  # before cases are reordered or filtered, which would change which are the first
def pytest_collection_modifyitems(config, items):
    parts = config.option.part or set(PARTS) - {"long"}
    case_counts = Counter()
    selected, others = [], []
    for item in items:
        is_long_property_test = "long" in parts and getattr(item.obj, "is_hypothesis_test", False)
        is_wanted = _part_of(item, case_counts) in parts or is_long_property_test
        if is_wanted and not _belongs_to_another_process(item.path, config):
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


# -- `--divide` ------------------------------------------------------------------------------------------------------


def pytest_ignore_collect(collection_path, config):
    if collection_path.suffix == ".py" and _belongs_to_another_process(collection_path, config):
        return True
    return None


def _belongs_to_another_process(path: Path, config) -> bool:
    if not (config.option.divide and hasattr(config, "workerinput")):
        return False
    count = config.workerinput["workercount"]
    owner = _owners(count).get(path, zlib.crc32(path.name.encode()) % count)
    return config.workerinput["workerid"] != f"gw{owner}"


@cache
def _owners(process_count: int) -> dict[Path, int]:
    """The process for each measured file, so that all have about the same work."""
    loads_s = [0.0] * process_count
    owners = {}
    for file, choice in _CHOICES.items():
        owner = owners[ROOT / file] = loads_s.index(min(loads_s))
        loads_s[owner] += choice.cost_s + _COLLECTING_A_FILE_S
    return owners


class _Progress:
    """xdist takes the tests of one process for all of them, in the percentages and in the exit code."""

    def pytest_sessionstart(self, session):
        self._session = session
        self._count = 0

    def pytest_xdist_node_collection_finished(self, ids):
        self._count += len(ids)

    def pytest_runtest_logstart(self):
        self._session.testscollected = self._count
