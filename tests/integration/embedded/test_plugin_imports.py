"""pytest does not compile LogMQ again because of its plugin."""

import subprocess
import sys

import pytest
from tests.integration.broker import environment

TEST = """
import logmq.client.tls

def test_only_the_test_is_rewritten():
    assert "@pytest_ar" in globals()
    assert "@pytest_ar" not in vars(logmq.client.tls)
"""


@pytest.mark.slow
def test_our_modules_are_not_rewritten(tmp_path):
    (tmp_path / "test_it.py").write_text(TEST)
    (tmp_path / "conftest.py").write_text("import pytest\npytest.register_assert_rewrite('logmq')")  # as for a wheel
    subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment({}), check=True)
