"""A pytest plugin that prints where the time of a run went, by folder and by file.

The elapsed time includes waiting, and is summed over the processes of the run. The processor time includes the programs
that a test has started, and counts them for the test in which they end.
"""

import os
from collections import defaultdict
from dataclasses import dataclass
from pathlib import PurePosixPath

import pytest

_FOLDER_DEPTH = 3
_SHOWN_FILE_COUNT = 20


@dataclass
class Spent:
    test_count: int = 0
    elapsed_s: float = 0.0
    processor_s: float = 0.0


_by_folder: dict[str, Spent] = defaultdict(Spent)
_by_file: dict[str, Spent] = defaultdict(Spent)
_BEGAN_S = pytest.StashKey[float]()


def _processor_time_s() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    item.stash[_BEGAN_S] = _processor_time_s()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if call.when == "teardown":
        report.processor_s = _processor_time_s() - item.stash[_BEGAN_S]  # xdist sends it along with the report
    return report


def pytest_runtest_logreport(report):
    file = PurePosixPath(report.nodeid.partition("::")[0])
    folder = "/".join(file.parent.parts[:_FOLDER_DEPTH])
    for spent in (_by_folder[folder], _by_file[str(file)]):
        spent.elapsed_s += report.duration
        if report.when == "teardown":
            spent.test_count += 1
            spent.processor_s += report.processor_s


def pytest_terminal_summary(terminalreporter):
    _print_longest(terminalreporter, "time by folder", _by_folder, len(_by_folder))
    _print_longest(terminalreporter, "slowest files", _by_file, _SHOWN_FILE_COUNT)


def _print_longest(terminal, title: str, spent_by_path: dict[str, Spent], count: int) -> None:
    terminal.section(title)
    terminal.line("  elapsed  processor  tests")
    longest_first = sorted(spent_by_path.items(), key=lambda pair: pair[1].elapsed_s, reverse=True)
    for path, spent in longest_first[:count]:
        terminal.line(f"{spent.elapsed_s:7.0f} s {spent.processor_s:8.0f} s {spent.test_count:6}  {path}")
