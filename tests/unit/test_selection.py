"""No test gets lost between the parts."""

import re
import subprocess
import sys

import pytest
from tests.needs import ROOT
from tests.selection import PARTS, QUICK_PATHS


def pytest_prints(*arguments):
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stdout + done.stderr
    return sorted(re.findall(r"tests/\S+::.*", done.stdout))


def test_the_quick_paths_exist():
    assert [path for path in QUICK_PATHS if not (ROOT / path).exists()] == []


@pytest.mark.slow
def test_each_test_is_in_exactly_one_part():
    collect = ["--collect-only", "tests/unit/storage/cluster/test_compaction.py"]
    by_part = [pytest_prints(*collect, f"--part={part}") for part in PARTS]
    assert all(by_part)
    everything = pytest_prints(*collect, *(f"--part={part}" for part in PARTS))
    assert sorted(test for tests in by_part for test in tests) == everything


@pytest.mark.slow
def test_a_quick_run_collects_the_quick_files_of_a_folder():
    collect = ["--collect-only", "--part=quick"]
    quick_file = "tests/compatibility/test_public_names.py"
    assert pytest_prints(*collect, "tests/compatibility") == pytest_prints(*collect, quick_file) != []
