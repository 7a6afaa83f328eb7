"""Measures what each test costs, and chooses from that the tests of `make test`. `make test-costs` runs this plugin.

Every file keeps its cheapest tests, and at least one, so every feature is tested. `costs.txt` has the result:

    tests/unit/test_a.py 0.42     the file's quick tests take 0.42 s together
      test_large 0                this test is left to `make test-extra`
      test_cases 3                so are the cases of this one, but for the first three

A test that it does not name is quick, so a new one runs at once.
"""

import os
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path

import pytest
from tests import quick_processes

RECORD = Path(__file__).with_name("costs.txt")
FILE_BUDGET_S = 0.4
_WEIGHT_OF_WAITING = 1 / 3
"""A test that waits leaves the processor to others, but still holds up its own process."""

_MARKED = ""
"""Stands for all cases of a file that are marked `quick`. They come on top of its budget."""

_measured: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))


@dataclass(frozen=True)
class Choice:
    """The quick tests of one file."""

    cost_s: float
    case_counts: dict[str, int] = field(default_factory=dict)
    """How many cases of a test are quick, unless all are."""


def choose(costs_s: dict[str, list[float]]) -> Choice:
    """Spend a file's budget on its tests, given the cost of each case. A test's later cases give way to other tests."""
    costs_s = dict(costs_s)
    marked_s = sum(costs_s.pop(_MARKED, ()))
    cases = sorted(
        (running_total_s, cost_s, test)
        for test, of_cases in costs_s.items()
        for running_total_s, cost_s in zip(accumulate(of_cases), of_cases, strict=True)
    )
    spent_s = 0.0
    counts = dict.fromkeys(costs_s, 0)
    for _, cost_s, test in cases:
        if spent_s and spent_s + cost_s > FILE_BUDGET_S:
            break
        spent_s += cost_s
        counts[test] += 1
    return Choice(spent_s + marked_s, {test: count for test, count in counts.items() if count < len(costs_s[test])})


def load() -> dict[str, Choice]:
    choices = {}
    for line in RECORD.read_text().splitlines():
        name, number = line.split()
        if not line.startswith(" "):
            choice = choices[name] = Choice(float(number))
        else:
            choice.case_counts[name] = int(number)
    return choices


def save(choices: dict[str, Choice]) -> None:
    with RECORD.open("w") as record:
        for file, choice in sorted(choices.items()):
            print(f"{file} {choice.cost_s:.2f}", file=record)
            for test, count in sorted(choice.case_counts.items()):
                print(f"  {test} {count}", file=record)


def file_and_test(node_id: str) -> tuple[str, str]:
    file, _, case = node_id.partition("::")
    return file, case.partition("[")[0]


def _processor_time_s() -> float:
    """Of this process and its children. Those that still run, such as a shared broker, count only on Linux."""
    ticks = 0
    for child in list(quick_processes.Popen.started):
        if child.returncode is None:
            with suppress(OSError):
                fields = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()
                ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime; see proc_pid_stat(5)
    ended = os.times()
    return time.process_time() + ended.children_user + ended.children_system + ticks / os.sysconf("SC_CLK_TCK")


@pytest.fixture(autouse=True)
def measure_cost(record_property):
    """Includes the test's own fixtures, but not those that it shares with others."""
    began_s = time.monotonic()
    used_s = _processor_time_s()
    yield
    record_property("cost_s", max(_processor_time_s() - used_s, (time.monotonic() - began_s) * _WEIGHT_OF_WAITING))


def pytest_runtest_logreport(report):
    if cost_s := dict(report.user_properties).get("cost_s"):
        file, test = file_and_test(report.nodeid)
        _measured[file][_MARKED if "quick" in report.keywords else test].append(cost_s)


def pytest_terminal_summary(terminalreporter, exitstatus, config):
    if exitstatus != pytest.ExitCode.OK or hasattr(config, "workerinput"):
        return
    kept = {file: choice for file, choice in load().items() if (config.rootpath / file).exists()}
    choices = kept | {file: choose(costs_s) for file, costs_s in _measured.items()}
    save(choices)
    terminalreporter.line(f"The quick tests now cost {sum(one.cost_s for one in choices.values()):.0f} s together.")
