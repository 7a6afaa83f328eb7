"""The conformance suite of the Durable Streams protocol against a real broker.

Its runner is Node's; .ci/durable-streams installs it where $DURABLE_STREAMS_DIR says. Without it these tests skip.
"""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import BrokerProcess
from tests.needs import DURABLE_STREAMS

RUNNER = DURABLE_STREAMS / "node_modules" / ".bin" / "vitest"

SLOW = "TTL Expiration Behavior|Fork - TTL and Expiry|Property-Based Tests"
"""Parts of the suite that wait for seconds or ask thousands of times."""

pytestmark = pytest.mark.needs("conformance-suite")


def run_suite(directory: Path, names: str) -> dict[str, Any]:
    """Run the tests whose names match; returns the runner's report."""
    report = directory / "report.json"
    flags = ["--stream-long-poll-ms=300ms", "--http-allowed-origins=https://example.com", "--sync=never"]
    with BrokerProcess(directory / "data", *flags) as broker:
        command = [str(RUNNER), "run", "--root", str(DURABLE_STREAMS), "--testTimeout=30000", "--reporter=json"]
        command += [f"--outputFile={report}", f"--testNamePattern={names}"]
        variables = os.environ | {"CONFORMANCE_TEST_URL": f"http://127.0.0.1:{broker.port}"}
        done = subprocess.run(command, env=variables, capture_output=True, timeout=150, check=False)
        assert report.exists(), done.stdout.decode() + done.stderr.decode()
    made: dict[str, Any] = json.loads(report.read_text())
    return made


def failures(report: dict[str, Any]) -> list[str]:
    return [
        f"{test['fullName']}: {''.join(test['failureMessages'])[:300]}"
        for file in report["testResults"]
        for test in file["assertionResults"]
        if test["status"] == "failed"
    ]


def test_conformance_suite_passes_without_its_slow_tests(tmp_path: Path) -> None:
    """The long run includes them."""
    report = run_suite(tmp_path, f"^(?!.*({SLOW}))")
    assert failures(report) == []
    assert report["numPassedTests"] >= 280


@pytest.mark.long
def test_the_whole_suite_passes(tmp_path: Path) -> None:
    """Only what the suite itself turns off is left out: subscriptions, an optional part of the protocol."""
    report = run_suite(tmp_path, ".")
    assert failures(report) == []
    assert report["numPassedTests"] >= 332
