"""A pytest plugin that divides the tests between `make test` and `make test-extra`, and reports what was skipped.

    --part quick    tests that need nothing from `needs.py`, and are marked neither `slow` nor `alone`
    --part extra    all others

So each test is in exactly one part, and the quick part is the same on every machine.
"""

from __future__ import annotations

import textwrap
from collections import Counter

import pytest
from tests.needs import CHECKS, SERVER_FIXTURES, why_missing

_LEFT_OUT = "left to `make test-extra`: "


def pytest_addoption(parser):
    parser.addoption("--part", choices=["quick", "extra"], help="run only one part of the tests (default: both)")


def needs_of(item) -> list[str]:
    """What a test has declared, by marks and by fixtures."""
    names = {name for mark in item.iter_markers("needs") for name in mark.args}
    if unknown := names - CHECKS.keys():
        raise pytest.UsageError(f"{item.nodeid} needs {sorted(unknown)}, which tests/needs.py does not know")
    return sorted(names | SERVER_FIXTURES.intersection(item.fixturenames))


def _why_extra(item) -> str:
    if names := needs_of(item):
        return "+".join(names)
    if item.get_closest_marker("slow") or item.get_closest_marker("alone"):
        return "slow"
    return ""


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if config.getoption("part") == "extra":
        config.hook.pytest_deselected(items=[item for item in items if not _why_extra(item)])
        items[:] = filter(_why_extra, items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.config.getoption("part") == "quick" and (reason := _why_extra(item)):
        pytest.skip(_LEFT_OUT + reason)
    for name in needs_of(item):
        if reason := why_missing(name):
            pytest.skip(f"needs {name}: {reason}")


def pytest_terminal_summary(terminalreporter):
    reports = terminalreporter.stats.get("skipped", [])
    if not reports:
        return
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in reports)
    left_out = Counter()

    terminalreporter.section("skipped")
    for reason, count in reasons.most_common():
        if reason.startswith(_LEFT_OUT):
            left_out[reason.removeprefix(_LEFT_OUT)] = count
        else:
            terminalreporter.line(f"{count:5} {reason}")
    if slow_count := left_out.pop("slow", 0):
        terminalreporter.line(f"{slow_count:5} {_LEFT_OUT}they are slow")
    if left_out:
        names = sorted({name for reason in left_out for name in reason.split("+")})
        line = f"{left_out.total():5} {_LEFT_OUT}they need {', '.join(names)}"
        terminalreporter.line(textwrap.fill(line, 100, subsequent_indent=" " * 6, break_on_hyphens=False))
