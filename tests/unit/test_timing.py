"""A run prints where its time went."""

import re
import subprocess
import sys

import pytest
from tests.needs import ROOT

_BUSY_TEST = """
import subprocess, sys

def test_busy():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.6: pass"], check=True)
"""


@pytest.mark.slow
def test_a_folder_is_charged_with_the_programs_of_its_tests_in_another_process(tmp_path, monkeypatch):
    (tmp_path / "busy").mkdir()
    (tmp_path / "busy" / "test_busy.py").write_text(_BUSY_TEST)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-pxdist", "-ptests.timing", "-n1"]
    printed = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert re.search(r"^ +[1-9]\d* s +[1-9] s +1  busy$", printed, re.MULTILINE), printed
